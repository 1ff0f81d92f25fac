//! The REST API's sockets.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::Request;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::guard::{Users, guard, without_trailing_slash};
use crate::runtime::Shared;
use crate::{Config, Error, OwnedTask, Result};

const DEFAULT_LISTENER: &str = "http://127.0.0.1:8083";
/// Further connections wait in the listen backlog.
const MAX_CONNECTIONS: usize = 256;
/// The limit on a TLS handshake, on the head of a request, and on the idle time between requests.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_HEAD_BYTES: usize = 64 << 10;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Bound, but not yet serving.
pub(crate) struct Listeners {
    pub(crate) url: String,
    /// The advertised `host:port`.
    pub(crate) worker_id: String,
    users: Users,
    public: Vec<Listener>,
    /// `None` serves `/admin` on the public listeners.
    admin: Option<Vec<Listener>>,
}

struct Listener {
    socket: TcpListener,
    tls: Option<TlsAcceptor>,
}

impl Listeners {
    pub(crate) async fn bind(config: &Config) -> Result<Self> {
        let users = Users::load(config)?;
        let urls = Some(config.list("listeners")).filter(|urls| !urls.is_empty()).unwrap_or_else(|| vec![DEFAULT_LISTENER]);
        let public = bind_all(config, "listeners", &urls, &users).await?;
        let admin = bind_all(config, "admin.listeners", &config.list("admin.listeners"), &users).await?;
        let address = public[0].socket.local_addr().map_err(Error::failed)?;
        let host = match config.get("rest.advertised.host.name") {
            Some(host) => host.to_owned(),
            None if address.ip().is_unspecified() => host_name(),
            None => address.ip().to_string(),
        };
        let port = if config.get("rest.advertised.port").is_some() { config.number("rest.advertised.port")? } else { address.port() };
        let url = format!("{}://{address}", if public[0].tls.is_some() { "https" } else { "http" });
        Ok(Self { url, worker_id: format!("{host}:{port}"), users, public, admin: config.exact("admin.listeners").map(|_| admin) })
    }

    pub(crate) fn serve(self, shared: &Arc<Shared>) -> Vec<OwnedTask<()>> {
        let routes = if self.admin.is_some() { super::connector_routes() } else { super::connector_routes().merge(super::admin_routes()) };
        let public = self.public.into_iter().map(|listener| (listener, routes.clone()));
        let admin = self.admin.into_iter().flatten().map(|listener| (listener, super::admin_routes()));
        let guarded =
            |routes: Router<_>| routes.layer(axum::middleware::from_fn_with_state(self.users.clone(), guard)).with_state(shared.clone());
        public.chain(admin).map(|(listener, routes)| OwnedTask::spawn(listener.accept(guarded(routes)))).collect()
    }
}

pub(crate) fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").map_or_else(|_| "localhost".to_owned(), |name| name.trim().to_owned())
}

async fn bind_all(config: &Config, option: &str, urls: &[&str], users: &Users) -> Result<Vec<Listener>> {
    let mut listeners = Vec::new();
    for url in urls {
        let invalid = || config.invalid(option, "URLs such as http://127.0.0.1:8083 or https://:8443");
        let (scheme, address) = url.split_once("://").ok_or_else(invalid)?;
        let (host, port) = address.trim_end_matches('/').rsplit_once(':').ok_or_else(invalid)?;
        let port: u16 = port.parse().map_err(|_| invalid())?;
        let tls = match scheme.to_lowercase().as_str() {
            "http" => None,
            "https" => Some(acceptor(config, option)?),
            _ => return Err(invalid()),
        };
        let host = if host.is_empty() { "0.0.0.0" } else { host.trim_matches(['[', ']']) };
        let socket =
            TcpListener::bind((host, port)).await.map_err(|error| Error::failed(format_args!("cannot listen on {url}: {error}")))?;
        if users.is_open() && !socket.local_addr().is_ok_and(|address| address.ip().is_loopback()) {
            tracing::warn!(url, "rest_listener_without_password");
        }
        listeners.push(Listener { socket, tls });
    }
    Ok(listeners)
}

/// As in Kafka, the `listeners.https.ssl.*` options replace all `ssl.*` options if there is any.
fn acceptor(config: &Config, option: &str) -> Result<TlsAcceptor> {
    let sections = [format!("{option}.https."), "listeners.https.".to_owned()].map(|prefix| config.section(&prefix));
    let chosen = sections.iter().find(|section| section.iter().next().is_some()).unwrap_or(config);
    let mut options = milena_security::Options::default();
    chosen.iter().filter(|(name, _)| name.starts_with("ssl.")).for_each(|(name, value)| options.set(name, value));
    let tls = milena_security::tls::ServerTls::load(&options, &milena_security::read_file);
    Ok(tls.map_err(|error| Error::config(error).context(option))?.config().into())
}

impl Listener {
    async fn accept(self, routes: Router) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                Some(_) = connections.join_next() => {}
                accepted = self.socket.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                    Ok((stream, _)) => drop(connections.spawn(connect(stream, self.tls.clone(), routes.clone()))),
                    Err(error) => {
                        tracing::warn!(%error, "rest_accept_failed");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
    }
}

async fn connect(stream: TcpStream, tls: Option<TlsAcceptor>, routes: Router) {
    let Some(tls) = tls else { return serve(Box::new(stream), routes).await };
    match tokio::time::timeout(HEAD_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => serve(Box::new(stream), routes).await,
        Ok(Err(error)) => tracing::debug!(%error, "rest_handshake_failed"),
        Err(_) => tracing::debug!("rest_handshake_timed_out"),
    }
}

/// Boxing the stream compiles the HTTP server once.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

async fn serve(stream: Box<dyn Stream>, routes: Router) {
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(move |mut request: Request<hyper::body::Incoming>| {
        if let Some(uri) = without_trailing_slash(request.uri()) {
            *request.uri_mut() = uri;
        }
        routes.call(request)
    });
    let mut server = hyper::server::conn::http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(MAX_HEAD_BYTES);
    if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "rest_connection_failed");
    }
}
