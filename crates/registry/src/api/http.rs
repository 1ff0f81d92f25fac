//! Translates between HTTP and the routes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Response, StatusCode, header};
use milena_http::server::{Event, IncomingRequest, Mode, Server, Tls, service_fn};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::Call;
use super::route::Route;
use crate::failure::{Code, Result};
use crate::rules::Query;
use crate::{App, subject};

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const REQUEST_TYPES: [&str; 4] = [CONTENT_TYPE, "application/vnd.schemaregistry+json", "application/json", "application/octet-stream"];
/// Room for the largest schema with every character escaped once.
const MAX_BODY_BYTES: usize = 2 * milena_schema::MAX_SCHEMA_BYTES + (100 << 10);
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn serve(socket: TcpListener, tls: Option<Tls>, app: Arc<App>) {
    let service = service_fn(move |request: IncomingRequest| {
        let app = Arc::clone(&app);
        async move { Ok::<_, Infallible>(response(Box::pin(handle(&app, request)).await)) }
    });
    Server::new(Mode::Persistent, log).tls(tls).serve(socket, service).await;
}

fn log(event: Event) {
    match event {
        Event::AcceptFailed(error) => tracing::warn!(%error, "registry_accept_failed"),
        Event::Closed { peer, reason } => tracing::debug!(%peer, error = %reason, "registry_connection_failed"),
    }
}

async fn handle(app: &Arc<App>, request: IncomingRequest) -> Result<String> {
    let (parts, body) = request.into_parts();
    let segments = segments(parts.uri.path())?;
    // The body is read first, because closing a connection with unread data can discard the response.
    let body = tokio::time::timeout(BODY_TIMEOUT, to_bytes(Body::new(body), MAX_BODY_BYTES)).await;
    let body = body.map_err(|_| Code::RequestTimeout.because("The request body did not arrive in time"))?;
    let body =
        body.map_err(|_| Code::TooLarge.because(format_args!("The request body is incomplete or has more than {MAX_BODY_BYTES} bytes")))?;
    let session = match &app.logins {
        // Health probes need no login.
        Some(logins) if !segments.is_empty() => Some(logins.authenticate(text(&parts, header::AUTHORIZATION)).await?),
        Some(_) | None => None,
    };
    check_headers(&parts, &body)?;
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let (context, path) = match &segments[..] {
        ["contexts", name, rest @ ..] if !rest.is_empty() => (subject::prefix_of(name), rest),
        path => (String::new(), path),
    };
    let method = if parts.method == "HEAD" { "GET" } else { parts.method.as_str() };
    let route = Route::parse(method, &context, path, &body)?;
    let parameters = form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
    let is_text = route.is_text();
    Ok(match app.respond(Call { route, query: Query { parameters, context } }, session.as_deref()).await? {
        Value::String(text) if is_text => text,
        value => value.to_string(),
    })
}

/// Leading and trailing slashes are ignored. An empty segment inside the path is kept, so it matches no subject.
fn segments(path: &str) -> Result<Vec<String>> {
    let decode = |segment| {
        percent_decode_str(segment).decode_utf8().map(String::from).map_err(|_| Code::BadRequest.because("The path is not UTF-8"))
    };
    path.trim_matches('/').split_terminator('/').map(decode).collect()
}

fn text(parts: &Parts, name: header::HeaderName) -> Option<&str> {
    parts.headers.get(name)?.to_str().ok()
}

fn check_headers(parts: &Parts, body: &[u8]) -> Result<()> {
    // Browsers send Origin with every request that could change something. A web page must not reach a registry on a private network.
    if parts.headers.contains_key(header::ORIGIN) && parts.method != "GET" {
        return Err(Code::Forbidden.because("Web pages cannot change the registry"));
    }
    let declared = text(parts, header::CONTENT_TYPE).and_then(|value| value.split(';').next()).map(|name| name.trim().to_ascii_lowercase());
    match declared {
        Some(name) if !body.is_empty() && !REQUEST_TYPES.contains(&name.as_str()) => {
            Err(Code::UnsupportedMediaType.because(format_args!("HTTP 415 Unsupported Media Type; send Content-Type: {CONTENT_TYPE}")))
        }
        Some(_) | None => Ok(()),
    }
}

fn response(result: Result<String>) -> Response<Body> {
    let (status, text) = match result {
        Ok(text) => (200, text),
        Err(failure) => (failure.code.status(), json!({ "error_code": failure.code as u16, "message": failure.message }).to_string()),
    };
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = StatusCode::from_u16(status).expect("every code starts with a status");
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Serializers call rarely, and their idle connections would use up the server's limit.
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    if status == 401 {
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"schema-registry\""));
    }
    response
}
