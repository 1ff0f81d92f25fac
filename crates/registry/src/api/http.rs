//! Translates between HTTP and the routes.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Response, StatusCode, header};
use milena_admin::audit::User;
use milena_gateway::EncodingError;
use milena_http::server::{Event, IncomingRequest, Mode, PeerCertificate, Server, service_fn};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use super::Call;
use super::reply::{self, Reply};
use super::route::Route;
use crate::access::{Authority, Session};
use crate::failure::{Code, Failure, Result};
use crate::rules::Query;
use crate::{App, health, metrics, subject};

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const REQUEST_TYPES: [&str; 4] = [CONTENT_TYPE, "application/vnd.schemaregistry+json", "application/json", "application/octet-stream"];
/// Room for the largest schema with every character escaped once.
const MAX_BODY_BYTES: usize = 2 * milena_schema::MAX_SCHEMA_BYTES + (100 << 10);
/// Bodies beyond this size wait until all of them together have at most `MAX_BUFFERED_BYTES`.
const SMALL_BODY_BYTES: usize = 32 << 10;
pub(crate) const MAX_BUFFERED_BYTES: usize = 8 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn serve(socket: TcpListener, app: Arc<App>, stop: impl Future<Output = ()>) {
    let mut server = Server::new(Mode::Persistent, log);
    if let Some(certificate) = app.certificate.clone() {
        server = server.reloading_tls(move || certificate.config());
    }
    let service = service_fn(move |request: IncomingRequest| {
        let app = Arc::clone(&app);
        async move {
            if request.method() == "GET" && request.uri().path() == "/metrics" {
                return Ok(response(Ok(metrics::render(&app).await.into()), "text/plain; version=0.0.4"));
            }
            let deletes_context =
                request.method() == "DELETE" && matches!(segments(request.uri().path()).as_deref(), Ok([first, _]) if first == "contexts");
            let mut response = response(Box::pin(handle(&app, request)).await, CONTENT_TYPE);
            if deletes_context && response.status() == StatusCode::OK {
                (*response.status_mut(), *response.body_mut()) = (StatusCode::NO_CONTENT, Body::empty());
            }
            app.metrics.count_response(response.status().as_u16());
            Ok::<_, Infallible>(response)
        }
    });
    server.serve_until(socket, service, stop).await;
}

fn log(event: Event) {
    match event {
        Event::AcceptFailed(error) => tracing::warn!(%error, "registry_accept_failed"),
        Event::Closed { peer, reason } => tracing::debug!(%peer, error = %reason, "registry_connection_failed"),
    }
}

async fn handle(app: &Arc<App>, request: IncomingRequest) -> Result<Body> {
    let (parts, body) = request.into_parts();
    let segments = segments(parts.uri.path())?;
    // The body is read first, because closing a connection with unread data can discard the response.
    let (body, _permit) = read_body(app, Body::new(body), &parts).await?;
    // Health probes need no login.
    if segments == ["health"] && (parts.method == "GET" || parts.method == "HEAD") {
        return health::check(app).await.map(|()| "{}".into());
    } else if segments.is_empty() && parts.method == "OPTIONS" {
        return Ok("{}".into());
    }
    let caller = app.gateways.caller(&parts).map_err(|error| Code::BadRequest.because(error))?;
    let address = Some(caller);
    let session = if segments.is_empty() { Ok(None) } else { authenticate(app, &parts, caller).await };
    if let Some(failure) = session.as_ref().err().filter(|_| parts.headers.contains_key(header::AUTHORIZATION)) {
        app.note_refusal(User::new(None, address), None, failure).await;
    }
    let session = session?;
    let user = User::new(session.as_ref().map(|session| session.user.trim_start_matches("User:")), address);
    let user = user.acting_for(milena_http::on_behalf::user(&parts.headers));
    check_headers(&parts, &body)?;
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let (context, path) = match &segments[..] {
        ["contexts", name, rest @ ..] if !rest.is_empty() => (subject::prefix_of(name), rest),
        path => (String::new(), path),
    };
    let method = if parts.method == "HEAD" { "GET" } else { parts.method.as_str() };
    let route = Route::parse(method, &context, path, &body)?;
    drop(body);
    let parameters = form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
    let client = text(&parts, header::HeaderName::from_static("confluent-client-version")).unwrap_or_default();
    let query = Query { parameters, context, skips_map_entries: client.starts_with("javascript/") };
    let is_text = route.is_text();
    let changes = matches!(route, Route::Mutate(_));
    match app.respond(Call { route, query, user }, session.as_ref()).await? {
        // A change has taken effect, so it must not be reported as refused.
        Reply::Json(value) if changes => Ok(value.to_string().into()),
        Reply::Json(Value::String(text)) if is_text => reply::of_text(&app.responses, text),
        Reply::Json(value) => reply::of_text(&app.responses, value.to_string()),
        Reply::Entries(versions) => Ok(reply::of_entries(&app.responses, versions)),
    }
}

/// `None` if everyone may do everything. A password or token takes precedence over a certificate.
async fn authenticate(app: &App, parts: &Parts, address: IpAddr) -> Result<Option<Session>> {
    let authorization = text(parts, header::AUTHORIZATION);
    let certificate = parts.extensions.get::<PeerCertificate>();
    let authority = match (&app.logins, &app.certificate_logins) {
        (Some(logins), Some(_)) if authorization.is_some() || certificate.is_none() => {
            Authority::Cluster(logins.authenticate(authorization, address).await?)
        }
        (Some(logins), None) => Authority::Cluster(logins.authenticate(authorization, address).await?),
        (_, Some(logins)) => Authority::Acls(logins.authenticate(certificate).await?),
        (None, None) => return Ok(None),
    };
    Ok(Some(Session::new(authority, address, Arc::clone(&app.topic))))
}

/// The permit stands for the body's memory until the response is ready.
async fn read_body<'a>(app: &'a App, body: Body, parts: &Parts) -> Result<(Bytes, SemaphorePermit<'a>)> {
    let is_gzip = milena_gateway::is_gzip(parts);
    let permits = |bytes: usize| if bytes <= SMALL_BODY_BYTES { 0 } else { bytes };
    let declared = body
        .size_hint()
        .upper()
        .filter(|_| is_gzip != Ok(true))
        .and_then(|bytes| usize::try_from(bytes).ok())
        .unwrap_or(usize::MAX)
        .min(MAX_BODY_BYTES);
    let permit = timeout(BODY_TIMEOUT, app.bodies.acquire_many(permits(declared).try_into().expect("it is at most the limit"))).await;
    let mut permit = permit.ok().and_then(|it| it.ok()).ok_or_else(super::busy)?;
    let body = timeout(BODY_TIMEOUT, to_bytes(body, MAX_BODY_BYTES)).await;
    let body = body.map_err(|_| Code::RequestTimeout.because("The request body did not arrive in time"))?;
    let body =
        body.map_err(|_| Code::TooLarge.because(format_args!("The request body is incomplete or has more than {MAX_BODY_BYTES} bytes")))?;
    let body =
        if is_gzip.map_err(undecodable)? { milena_gateway::gunzip(&body, MAX_BODY_BYTES).map_err(undecodable)?.into() } else { body };
    // A chunked or compressed body has no declared length.
    drop(permit.split(permit.num_permits().saturating_sub(permits(body.len()))));
    Ok((body, permit))
}

fn undecodable(error: EncodingError) -> Failure {
    match error {
        EncodingError::Unsupported => Code::UnsupportedMediaType.because(error),
        EncodingError::Malformed => Code::BadRequest.because(error),
        EncodingError::TooLarge(_) => Code::TooLarge.because(error),
    }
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

fn response(result: Result<Body>, content_type: &'static str) -> Response<Body> {
    let (status, body) = match result {
        Ok(body) => (200, body),
        Err(failure) => {
            (failure.code.status(), json!({ "error_code": failure.code as u16, "message": failure.message }).to_string().into())
        }
    };
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).expect("every code starts with a status");
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Serializers call rarely, and their idle connections would use up the server's limit.
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    if status == 401 {
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"schema-registry\""));
    }
    response
}
