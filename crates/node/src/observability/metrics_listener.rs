//! Serves `/metrics`, `/health` and `/ready` over HTTP/1.1, on a listener of their own.
//!
//! It answers GET and HEAD, one request per connection.
//! Not here: what is measured (`metrics`). [`Mode::SingleRequest`] sets the limits on connections, request size and time.

use std::convert::Infallible;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use milena_config::HostPort;
use milena_engine::types::Monotonic;
use milena_http::prometheus;
use milena_http::server::{CloseReason, Event, IncomingRequest, Mode, Server, service_fn};
use milena_os::Os;
use milena_os::clock::Clock;
use milena_os::net::{BindError, ListenOptions, Listener};
use milena_reports::health::Finding;
use milena_security::tls;
use milena_support::lock;
use milena_support::{Counts, Limiter};

use super::http_stream::HttpListener;
use crate::runtime::security::MetricsGuard;

const MODE: Mode = Mode::SingleRequest;
/// Slows down password guessing.
const UNAUTHORIZED_DELAY: Duration = Duration::from_millis(100);

/// How the broker fares, for who watches it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Health {
    /// It loads its data; connections wait.
    #[default]
    Starting,
    Serving,
    /// It was told to stop.
    Stopping,
    /// It cannot go on; why.
    Failed(String),
}

/// The text of all metrics, when it is made; `None`: it cannot be.
pub type Scrape = Pin<Box<dyn Future<Output = Option<String>> + Send>>;

/// A node's verdict on itself.
#[derive(Debug, Default)]
pub struct Readiness {
    /// Why the node is not ready; empty if it is.
    pub obstacles: Vec<Finding>,
    /// Everything that the node can see in the cluster.
    pub findings: Vec<Finding>,
}

/// Resolves to `None` if the check could not run.
pub(crate) type ReadinessCheck = Pin<Box<dyn Future<Output = Option<Readiness>> + Send>>;

/// What is served.
#[derive(Default)]
pub struct Exposed {
    health: Mutex<Health>,
    /// Not before there is something to measure.
    scrape: OnceLock<Box<dyn Fn() -> Scrape + Send + Sync>>,
    readiness: OnceLock<Box<dyn Fn() -> ReadinessCheck + Send + Sync>>,
}

#[derive(Debug, thiserror::Error)]
pub enum MetricsListenerError {
    #[error("metrics.listener={place}: cannot resolve the host: {error}")]
    NoAddress { place: HostPort, error: io::Error },
    #[error("metrics.listener: {0}; use another port, or port 0 for any free one")]
    Bind(#[from] BindError),
}

impl Exposed {
    /// `scrape`: called for each request of `/metrics` from now on. The first one stays.
    pub fn scrape_by(&self, scrape: impl Fn() -> Scrape + Send + Sync + 'static) {
        self.scrape.get_or_init(|| Box::new(scrape));
    }

    async fn metrics(&self) -> Option<String> {
        self.scrape.get()?().await
    }

    /// `check` is called for each request of `/ready` while the node is serving.
    pub fn check_readiness_by(&self, check: impl Fn() -> ReadinessCheck + Send + Sync + 'static) {
        self.readiness.get_or_init(|| Box::new(check));
    }

    pub fn set_health(&self, health: Health) {
        *lock(&self.health) = health;
    }

    pub fn health(&self) -> Health {
        lock(&self.health).clone()
    }
}

impl fmt::Debug for Exposed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exposed").field("health", &self.health()).finish_non_exhaustive()
    }
}

/// Opens the listener. An empty host is every interface.
pub async fn bind(os: &Os, place: &HostPort) -> Result<Listener, MetricsListenerError> {
    let host = Some(place.host.as_str()).filter(|host| !host.is_empty());
    let no_address = |error| MetricsListenerError::NoAddress { place: place.clone(), error };
    let address = os.net.place(host, place.port).await.map_err(no_address)?;
    Ok(os.net.bind(address, ListenOptions::default())?)
}

/// Serves until its task is dropped.
pub async fn serve(os: Os, listener: Listener, exposed: Arc<Exposed>) {
    serve_guarded(os, listener, exposed, MetricsGuard::default()).await;
}

/// As [`serve`], with the TLS and the login that `guard` requires.
pub async fn serve_guarded(os: Os, listener: Listener, exposed: Arc<Exposed>, guard: MetricsGuard) {
    let refusals = Arc::new(Refusals { clock: os.clock.clone(), limiter: Limiter::default() });
    let reported = Arc::clone(&refusals);
    let mut server = Server::reporting(MODE, move |event| log(event, &reported));
    if let Some(current) = guard.tls() {
        server = server.reloading_tls(current);
    }
    let service = service_fn(move |request: IncomingRequest| {
        let (exposed, refusals, request) = (Arc::clone(&exposed), Arc::clone(&refusals), request.into_parts().0);
        let is_admitted = guard.admits(request.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes));
        async move {
            let response = if is_admitted { answer(request, &exposed).await } else { answer_stranger(request, &exposed, &refusals).await };
            Ok::<_, Infallible>(response)
        }
    });
    server.serve(HttpListener { listener, clock: os.clock }, service).await;
}

/// Logs refused logins and TLS handshakes, at most one a second.
struct Refusals {
    clock: Clock,
    limiter: Limiter<1>,
}

impl Refusals {
    fn log(&self, peer: SocketAddr, reason: &str) {
        let now = Monotonic(self.clock.monotonic());
        let Some(Counts { suppressed, .. }) = self.limiter.admit_at(now.0, ()) else { return };
        tracing::info!(%peer, listener = "metrics", reason, suppressed, "authentication_failed");
    }
}

/// Probes carry no credentials, so they get the status code of `/health` and `/ready`, without the reasons.
async fn answer_stranger(request: Parts, exposed: &Exposed, refusals: &Refusals) -> Response<String> {
    let is_probe = matches!(request.uri.path(), "/health" | "/ready") && !request.headers.contains_key(AUTHORIZATION);
    let mut response = Response::new(String::new());
    if is_probe {
        *response.status_mut() = answer(request, exposed).await.status();
    } else {
        if let Some(peer) = request.extensions.get().filter(|_| request.headers.contains_key(AUTHORIZATION)) {
            refusals.log(*peer, "invalid user name or password");
        }
        refusals.clock.sleep(UNAUTHORIZED_DELAY).await;
        *response.status_mut() = StatusCode::UNAUTHORIZED;
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"metrics\", charset=\"UTF-8\""));
    }
    response
}

fn log(event: Event, refusals: &Refusals) {
    match event {
        Event::AcceptFailed(error) => tracing::warn!(%error, "metrics_accept_failed"),
        Event::Closed { peer, reason } => match reason {
            CloseReason::TooManyConnections => tracing::debug!(%peer, limit = MODE.max_connections(), "metrics_connection_refused"),
            CloseReason::ExchangeTimedOut => tracing::debug!(%peer, "metrics_request_timed_out"),
            // Other kinds mean that the peer closed the connection, as a TCP probe does.
            CloseReason::HandshakeFailed(error) if error.kind() == io::ErrorKind::InvalidData => {
                refusals.log(peer, &format!("TLS handshake failed: {}", tls::explanation(&error).unwrap_or_else(|| error.to_string())));
            }
            error => tracing::debug!(%peer, %error, "metrics_request_failed"),
        },
    }
}

async fn answer(request: Parts, exposed: &Exposed) -> Response<String> {
    let (status, kind, body) = match (&request.method, request.uri.path()) {
        (&Method::GET | &Method::HEAD, "/metrics") => match exposed.metrics().await {
            Some(text) => (StatusCode::OK, prometheus::CONTENT_TYPE, text),
            None => (StatusCode::SERVICE_UNAVAILABLE, "text/plain", "The metrics could not be collected.\n".to_owned()),
        },
        (&Method::GET | &Method::HEAD, "/health") => health(&exposed.health()),
        (&Method::GET | &Method::HEAD, "/ready") => ready(exposed).await,
        (&Method::GET | &Method::HEAD, _) => {
            (StatusCode::NOT_FOUND, "text/plain", "Available paths: /metrics, /health and /ready.\n".to_owned())
        }
        _ => (StatusCode::METHOD_NOT_ALLOWED, "text/plain", "Only GET and HEAD are allowed.\n".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

fn health(health: &Health) -> (StatusCode, &'static str, String) {
    let (status, body) = match health {
        Health::Serving => (StatusCode::OK, r#"{"status":"serving"}"#.to_owned()),
        Health::Starting => (StatusCode::SERVICE_UNAVAILABLE, r#"{"status":"starting"}"#.to_owned()),
        Health::Stopping => (StatusCode::SERVICE_UNAVAILABLE, r#"{"status":"stopping"}"#.to_owned()),
        Health::Failed(why) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!(r#"{{"status":"failed","reason":{}}}"#, serde_json::Value::from(why.as_str())))
        }
    };
    (status, "application/json", body + "\n")
}

async fn ready(exposed: &Exposed) -> (StatusCode, &'static str, String) {
    let (status, readiness) = match (exposed.health(), exposed.readiness.get()) {
        (Health::Serving, Some(check)) => ("serving", check().await),
        (Health::Serving, None) => ("serving", None),
        (Health::Starting, _) => ("starting", None),
        (Health::Stopping, _) => ("stopping", None),
        (Health::Failed(_), _) => ("failed", None),
    };
    let is_ready = readiness.as_ref().is_some_and(|readiness| readiness.obstacles.is_empty());
    let Readiness { obstacles, findings } = readiness.unwrap_or_default();
    let body = serde_json::json!({"ready": is_ready, "status": status, "obstacles": obstacles, "findings": findings});
    (if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, "application/json", format!("{body}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    use milena_os::net::Stream;
    use tokio::task::JoinSet;

    struct World {
        os: Os,
        exposed: Arc<Exposed>,
        address: SocketAddr,
        _server: JoinSet<()>,
    }

    async fn world() -> World {
        world_of(Os::in_memory()).await
    }

    async fn world_of(os: Os) -> World {
        let metrics = Arc::new(crate::observability::metrics::Metrics::default());
        let exposed = Arc::new(Exposed::default());
        exposed.scrape_by(move || {
            metrics.partitions.set(5);
            let text = metrics.text();
            Box::pin(async move { Some(text) })
        });
        let listener = bind(&os, &HostPort { host: "127.0.0.1".to_owned(), port: 0 }).await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut server = JoinSet::new();
        server.spawn(serve(os.clone(), listener, Arc::clone(&exposed)));
        World { os, exposed, address, _server: server }
    }

    /// Sends `request`, reads until the end.
    async fn ask(world: &World, request: &[u8]) -> String {
        let stream = world.os.net.connect(world.address).await.unwrap();
        stream.write_all(request).await.unwrap();
        let (mut answer, mut piece) = (Vec::new(), [0; 4096]);
        loop {
            match stream.read(&mut piece).await {
                Ok(0) | Err(_) => return String::from_utf8(answer).unwrap(),
                Ok(read) => answer.extend_from_slice(&piece[..read]),
            }
        }
    }

    #[tokio::test]
    async fn metrics_are_fresh_at_each_scrape() {
        let world = world().await;
        let answer = ask(&world, b"GET /metrics?x=1 HTTP/1.1\r\nHost: x\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        assert!(answer.contains("\nmilena_partitions 5\n"), "{answer}");
        let length: usize = answer.split("Content-Length: ").nth(1).unwrap().split('\r').next().unwrap().parse().unwrap();
        assert_eq!(answer.split("\r\n\r\n").nth(1).unwrap().len(), length);
    }

    #[tokio::test]
    async fn health_tells_what_the_broker_is_about() {
        let world = world().await;
        let cases = [
            (Health::Starting, "HTTP/1.1 503 ", "{\"status\":\"starting\"}\n"),
            (Health::Serving, "HTTP/1.1 200 ", "{\"status\":\"serving\"}\n"),
            (Health::Stopping, "HTTP/1.1 503 ", "{\"status\":\"stopping\"}\n"),
            (Health::Failed("disk \"a\"".to_owned()), "HTTP/1.1 503 ", "{\"status\":\"failed\",\"reason\":\"disk \\\"a\\\"\"}\n"),
        ];
        for (health, status, body) in cases {
            world.exposed.set_health(health);
            let answer = ask(&world, b"GET /health HTTP/1.0\r\n\r\n").await;
            assert!(answer.replace("HTTP/1.0", "HTTP/1.1").starts_with(status) && answer.ends_with(body), "{answer}");
        }
    }

    #[tokio::test]
    async fn only_a_serving_node_without_obstacles_is_ready() {
        let (world, request) = (world().await, b"GET /ready HTTP/1.1\r\n\r\n");
        world.exposed.check_readiness_by(|| Box::pin(async { Some(Readiness::default()) }));
        for (health, status) in [(Health::Starting, "503"), (Health::Serving, "200"), (Health::Stopping, "503")] {
            world.exposed.set_health(health);
            let response = ask(&world, request).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
            assert_eq!(response.contains(r#""ready":true"#), status == "200", "{response}");
        }
    }

    #[tokio::test]
    async fn what_is_no_request_for_a_page_is_refused() {
        let world = world().await;
        assert!(ask(&world, b"GET / HTTP/1.1\r\n\r\n").await.starts_with("HTTP/1.1 404 "));
        assert!(ask(&world, b"POST /metrics HTTP/1.1\r\n\r\n").await.starts_with("HTTP/1.1 405 "));
        assert!(ask(&world, b"HEAD /health HTTP/1.1\r\n\r\n").await.ends_with("\r\n\r\n"));
        assert!(ask(&world, b"nonsense\r\n\r\n").await.starts_with("HTTP/1.1 400 "));
        let oversized = ask(&world, &[b'x'; MODE.max_head_bytes() + 1024]).await;
        assert!(oversized.is_empty() || oversized.starts_with("HTTP/1.1 431 "), "{oversized}");
    }

    /// The end of the stream: bytes are an error, and so is anything but the end.
    async fn ends(stream: &Stream) -> bool {
        matches!(stream.read(&mut [0; 16]).await, Ok(0) | Err(_))
    }

    #[tokio::test]
    async fn one_connection_too_many_is_closed_and_the_next_is_served_when_one_has_ended() {
        let world = world().await;
        let mut silent = Vec::new();
        for _ in 0..MODE.max_connections() {
            silent.push(world.os.net.connect(world.address).await.unwrap());
        }
        let refused = world.os.net.connect(world.address).await.unwrap();
        assert!(ends(&refused).await);
        let last = silent.pop().unwrap();
        last.write_all(b"GET /health HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(!ends(&last).await, "it was let in, and is answered");
        while !ends(&last).await {}
        // Its place is free as soon as its task has been joined; until then a newcomer is refused.
        while ask(&world, b"GET /health HTTP/1.1\r\n\r\n").await.is_empty() {}
    }

    #[tokio::test]
    async fn who_says_nothing_is_cut_off() {
        let Clock::Manual(clock) = Clock::manual(0) else { panic!("a manual clock") };
        let world = world_of(Os { clock: Clock::Manual(Arc::clone(&clock)), ..Os::in_memory() }).await;
        let silent = world.os.net.connect(world.address).await.unwrap();
        silent.write_all(b"GET /metr").await.unwrap();
        // A request that is answered shows that the silent one, which came before it, has been let in.
        assert!(!ask(&world, b"GET /health HTTP/1.1\r\n\r\n").await.is_empty());
        clock.advance(MODE.timeout());
        assert!(ends(&silent).await);
    }
}
