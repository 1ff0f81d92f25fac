//! Translates between HTTP and the operations.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Response, StatusCode, header};
use milena_http::prometheus;
use milena_http::server::{Event, IncomingRequest, Mode, Server, service_fn};
use milena_support::Limiter;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::access::Access;
use crate::body::{self, Received};
use crate::callers::Clients;
use crate::failure::{Code, Failure, Result};
use crate::format::{Format, Media, PLAIN_JSON, V2};
use crate::route::{self, Names, Operation};
use crate::{App, consume, metadata, metrics, origin, produce};

/// Each waiting fetch holds a connection. Further connections wait in the listen backlog.
const MAX_CONNECTIONS: usize = 4096;
/// A load balancer must be the one that closes an idle connection, or its next request can fail. Most of them do so after 60 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Of the path and of the reason in a log line, which a caller can influence.
const MAX_LOGGED_BYTES: usize = 400;

/// A request with its body, from a caller who is logged in.
pub(crate) struct Call {
    pub(crate) names: Names,
    pub(crate) query: String,
    /// `None` if the request has no such header.
    pub(crate) content_type: Option<Media>,
    pub(crate) accepted: Vec<Media>,
    pub(crate) body: Received,
    pub(crate) clients: Arc<Clients>,
    pub(crate) access: Access,
    pub(crate) arrived: Instant,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    /// `None` for the general type of the request's API.
    pub(crate) content_type: Option<&'static str>,
    pub(crate) text: Bytes,
}

impl Reply {
    pub(crate) const EMPTY: Self = Self { status: 204, content_type: None, text: Bytes::new() };

    pub(crate) fn of_text(content_type: &'static str, text: impl Into<Bytes>) -> Self {
        Self { status: 200, content_type: Some(content_type), text: text.into() }
    }
}

impl From<Value> for Reply {
    fn from(value: Value) -> Self {
        Self { status: 200, content_type: None, text: value.to_string().into() }
    }
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Self {
        Self { status: failure.code.status(), content_type: None, text: failure.to_json().to_string().into() }
    }
}

/// Returns when `stop` has completed and the requests in progress are answered.
pub(crate) async fn serve(socket: TcpListener, app: Arc<App>, stop: impl Future<Output = ()>) {
    let mut server = Server::new(Mode::Persistent, log).max_connections(MAX_CONNECTIONS).idle_timeout(IDLE_TIMEOUT);
    if let Some(certificate) = app.settings.certificate.clone() {
        server = server.reloading_tls(move || certificate.config());
    }
    let service = service_fn(move |request: IncomingRequest| {
        let app = Arc::clone(&app);
        async move { Ok::<_, Infallible>(Box::pin(exchange(&app, request)).await) }
    });
    server.serve_until(socket, service, stop).await;
}

fn log(event: Event) {
    match event {
        Event::AcceptFailed(error) => tracing::warn!(%error, "http_proxy_accept_failed"),
        Event::Closed { peer, reason } => tracing::debug!(%peer, error = %reason, "http_proxy_connection_failed"),
    }
}

async fn exchange(app: &Arc<App>, request: IncomingRequest) -> Response<Body> {
    let (request, body) = request.into_parts();
    let mut body = Body::new(body);
    let reply =
        handle(app, &request, &mut body).await.inspect_err(|failure| log_refused_webhook(&request, failure)).unwrap_or_else(Reply::from);
    // A client that expects `100 Continue` sends no body unless the server reads it.
    if !request.headers.contains_key(header::EXPECT) {
        body::discard(&mut body).await;
    }
    app.metrics.count_response(reply.status);
    response(&request, reply)
}

/// A sender may never repeat a refused event. The query is left out, because some senders put a secret there.
fn log_refused_webhook(request: &Parts, failure: &Failure) {
    static BY_STATUS: LazyLock<Limiter<60, 5>> = LazyLock::new(Limiter::default);
    let path = request.uri.path();
    let status = failure.code.status();
    if path.starts_with("/webhooks/")
        && let Some(counts) = BY_STATUS.admit(status)
    {
        let [path, error] = [path, &failure.message].map(|text| &text[..text.floor_char_boundary(MAX_LOGGED_BYTES)]);
        tracing::warn!(?path, status, ?error, suppressed = counts.suppressed, "http_proxy_webhook_refused");
    }
}

async fn handle(app: &Arc<App>, request: &Parts, body: &mut Body) -> Result<Reply> {
    origin::check(app, request)?;
    let (operation, names) = route::find(request.method.as_str(), request.uri.path())?;
    let result = perform(app, operation, names, request, body).await;
    if operation.produces() && result.is_err() {
        metrics::add(&app.metrics.failed, 1);
    }
    match result {
        // The senders of webhooks repeat a request only after a status of 5xx or 429.
        Err(failure) if operation == Operation::Webhook && failure.code == Code::RequestTimeout => {
            Err(Code::Unavailable.because(failure.message))
        }
        result => result,
    }
}

async fn perform(app: &Arc<App>, operation: Operation, names: Names, request: &Parts, body: &mut Body) -> Result<Reply> {
    let arrived = Instant::now();
    let call = async {
        let address = app.settings.gateways.caller(request).map_err(|error| Code::BadRequest.because(error))?;
        let (clients, access) = app.callers.authenticate(text(request, header::AUTHORIZATION), address).await?;
        if let Some(needed) = operation.on_topic() {
            access.require_topic(&clients, needed, &names.topic).await?;
        }
        // A webhook's record has the bytes that were signed.
        let is_gzip = operation != Operation::Webhook && milena_gateway::is_gzip(request)?;
        let limit = if operation.produces() { body::MAX_RECORDS_BYTES } else { body::MAX_COMMAND_BYTES };
        let body = app.bodies.read(body, limit).await?;
        let body = if is_gzip { app.bodies.gunzip(body, limit).await? } else { body };
        let query = request.uri.query().unwrap_or_default().to_owned();
        Ok::<_, Failure>(Call {
            names,
            query,
            content_type: content_type(request),
            accepted: accepted(request),
            body,
            clients,
            access,
            arrived,
        })
    };
    match operation {
        Operation::Root => Ok(serde_json::json!({}).into()),
        Operation::Health => app.health.check().await.map(|()| serde_json::json!({}).into()),
        Operation::Metrics => Ok(Reply::of_text(prometheus::CONTENT_TYPE, metrics::render(app))),
        Operation::OpenApi => Ok(Reply::of_text(PLAIN_JSON, route::OPENAPI)),
        Operation::Clusters => metadata::clusters(&call.await?.clients.admin, &base_url(app, request)).await,
        Operation::Describe(description) => metadata::describe(description, &call.await?).await,
        // In a task, so that a caller who disconnects does not leave half of a request sent, and its memory uncharged.
        Operation::Produce => tokio::spawn(produce::v2::handle(call.await?, Arc::clone(app))).await?,
        Operation::ProduceV3 => tokio::spawn(produce::v3::handle(call.await?, Arc::clone(app))).await?,
        Operation::Webhook => tokio::spawn(produce::webhook::handle(call.await?, request.headers.clone(), Arc::clone(app))).await?,
        Operation::CreateInstance => consume::create(&app.instances, &call.await?, &base_url(app, request)),
        Operation::Instance(operation) => consume::call(&app.instances, operation, call.await?).await,
    }
}

fn text(request: &Parts, name: HeaderName) -> Option<&str> {
    request.headers.get(name)?.to_str().ok()
}

fn content_type(request: &Parts) -> Option<Media> {
    text(request, header::CONTENT_TYPE).map(Media::parse)
}

fn accepted(request: &Parts) -> Vec<Media> {
    text(request, header::ACCEPT).into_iter().flat_map(|list| list.split(',')).map(Media::parse).collect()
}

/// The start of the URLs in responses, without a trailing slash.
fn base_url(app: &App, request: &Parts) -> String {
    let scheme = app.settings.gateways.scheme(request).unwrap_or(app.settings.scheme());
    match (&app.settings.advertised_url, origin::host(request)) {
        (Some(url), _) => url.to_string().trim_end_matches('/').to_owned(),
        (None, Some(host)) => format!("{scheme}://{host}"),
        (None, None) => format!("{scheme}://{}", app.address),
    }
}

/// Plain JSON for API v3, for webhooks and for callers who use that type.
fn general_type(request: &Parts) -> &'static str {
    let accepted = accepted(request);
    let is_plain = accepted.contains(&Media::PlainJson) || content_type(request) == Some(Media::PlainJson);
    let has_plain_route = ["/v3", "/webhooks"].iter().any(|start| request.uri.path().starts_with(start));
    if has_plain_route || (is_plain && !accepted.contains(&Media::V2)) { PLAIN_JSON } else { V2 }
}

/// The type of a response with records in `format`. Fails if the caller accepts only another format.
pub(crate) fn records_type(accepted: &[Media], format: Format) -> Result<&'static str> {
    if accepted.contains(&Media::Records(format)) {
        return Ok(format.media_type());
    }
    if accepted.iter().any(|media| matches!(media, Media::Records(_))) {
        return Err(Code::WrongFormat.because(format_args!("The instance has another format; send Accept: {}", format.media_type())));
    }
    Ok(if accepted.contains(&Media::PlainJson) { PLAIN_JSON } else { format.media_type() })
}

fn response(request: &Parts, reply: Reply) -> Response<Body> {
    let mut response = Response::new(Body::from(reply.text));
    *response.status_mut() = StatusCode::from_u16(reply.status).expect("every reply has a valid status");
    let headers = response.headers_mut();
    if reply.status != 204 {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(reply.content_type.unwrap_or_else(|| general_type(request))));
    }
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // A fetch is a GET whose response must never be served again.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    match reply.status {
        401 => headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"http-proxy\"")),
        405 => headers.insert(header::ALLOW, route::methods_of(request.uri.path()).try_into().expect("method names are valid in a header")),
        429 | 503 => headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1")),
        _ => None,
    };
    response
}
