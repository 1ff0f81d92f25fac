//! An HTTP/1.1 server with optional TLS, and with limits on connections, request heads and waiting time.
//!
//! The server does not log. It passes [`Event`]s to its owner, which logs them under its own event names.

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use http::Request;
use http::Response;
pub use http::request::Parts;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
pub use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
pub use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// The pause after a failed `accept`, which most often means that the process has no free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A request as a service receives it.
pub type IncomingRequest = Request<Incoming>;

/// The TLS configuration of a listener.
pub type Tls = Arc<rustls::ServerConfig>;

/// The verified certificate of a request's client, in DER. A request has it as an extension if the client presented one.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PeerCertificate(pub Arc<[u8]>);

/// A connection. It is boxed, so that hyper is compiled once for each service.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A source of connections, with the clock that times them. The broker implements it for its simulated network.
pub trait Listener: Send + Sync + 'static {
    /// Returns the next connection and its peer. It must be cancel-safe.
    fn next_connection(&self) -> impl Future<Output = io::Result<(Box<dyn Stream>, SocketAddr)>> + Send;

    /// Returns a future that completes `duration` after this call.
    fn timer(&self, duration: Duration) -> impl Future<Output = ()> + Send + use<Self>;
}

impl Listener for TcpListener {
    async fn next_connection(&self) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        let (stream, peer) = self.accept().await?;
        // A streamed response has small parts, which must not wait for an acknowledgement. A failure only adds latency.
        let _ = stream.set_nodelay(true);
        // A socket for both families reports an IPv4 client as `::ffff:192.0.2.1`.
        let peer = if peer.ip().to_canonical().is_ipv4() { SocketAddr::new(peer.ip().to_canonical(), peer.port()) } else { peer };
        Ok((Box::new(stream), peer))
    }

    fn timer(&self, duration: Duration) -> impl Future<Output = ()> + Send + use<> {
        tokio::time::sleep(duration)
    }
}

/// How a server treats its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// For APIs and pages. Connections are persistent, and those beyond the limit wait in the listen backlog. The timeout applies to
    /// the TLS handshake, to each request head and to the idle time between requests.
    Persistent,
    /// For scrapes and health probes. A connection carries one request, and one beyond the limit is closed at once. The timeout
    /// applies to the whole exchange. The server reads no clock other than the listener's.
    SingleRequest,
}

impl Mode {
    /// The limit on open connections.
    pub const fn max_connections(self) -> usize {
        match self {
            Self::Persistent => 256,
            Self::SingleRequest => 16,
        }
    }

    /// The limit on a request line with its headers.
    pub const fn max_head_bytes(self) -> usize {
        match self {
            Self::Persistent => 64 << 10,
            Self::SingleRequest => 8 << 10,
        }
    }

    /// See the variants for what it applies to.
    pub const fn timeout(self) -> Duration {
        match self {
            Self::Persistent => Duration::from_secs(30),
            // Prometheus's default scrape timeout.
            Self::SingleRequest => Duration::from_secs(10),
        }
    }

    fn protocol(self, idle_timeout: Duration) -> http1::Builder {
        let mut protocol = http1::Builder::new();
        protocol.max_buf_size(self.max_head_bytes());
        match self {
            Self::Persistent => protocol.timer(TokioTimer::new()).header_read_timeout(idle_timeout),
            // The Date header would read the system's clock.
            Self::SingleRequest => {
                protocol.keep_alive(false).half_close(true).header_read_timeout(None).auto_date_header(false).title_case_headers(true)
            }
        };
        protocol
    }
}

/// A failure of the listener or of one connection. The server continues after each.
#[derive(Debug)]
pub enum Event {
    AcceptFailed(io::Error),
    Closed { peer: SocketAddr, reason: CloseReason },
}

/// Why the server closed a connection.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CloseReason {
    /// Only in [`Mode::SingleRequest`].
    #[error("too many connections")]
    TooManyConnections,
    #[error(transparent)]
    HandshakeFailed(io::Error),
    /// Only in [`Mode::Persistent`].
    #[error("the TLS handshake timed out")]
    HandshakeTimedOut,
    /// Only in [`Mode::SingleRequest`].
    #[error("the exchange timed out")]
    ExchangeTimedOut,
    /// The request was malformed, its head was late or too large, or the connection broke.
    #[error(transparent)]
    Failed(hyper::Error),
}

/// The settings of one listener.
#[derive(Clone)]
pub struct Server {
    mode: Mode,
    max_connections: usize,
    idle_timeout: Duration,
    tls: Option<Arc<dyn Fn() -> Tls + Send + Sync>>,
    report: Arc<dyn Fn(Event) + Send + Sync>,
}

impl Server {
    /// A plaintext server that passes its events to `report`.
    pub fn new(mode: Mode, report: fn(Event)) -> Self {
        Self::reporting(mode, report)
    }

    /// As [`Server::new`], for a `report` that has state.
    pub fn reporting(mode: Mode, report: impl Fn(Event) + Send + Sync + 'static) -> Self {
        Self { mode, max_connections: mode.max_connections(), idle_timeout: mode.timeout(), tls: None, report: Arc::new(report) }
    }

    /// Replaces the mode's limit on open connections.
    #[must_use]
    pub fn max_connections(self, max_connections: usize) -> Self {
        Self { max_connections, ..self }
    }

    /// Replaces the time that a connection in [`Mode::Persistent`] waits for the complete head of its next request.
    #[must_use]
    pub fn idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { idle_timeout, ..self }
    }

    /// Serves HTTPS if `tls` is given.
    #[must_use]
    pub fn tls(self, tls: Option<Tls>) -> Self {
        match tls {
            Some(tls) => self.reloading_tls(move || Arc::clone(&tls)),
            None => Self { tls: None, ..self },
        }
    }

    /// Serves HTTPS with the configuration that `current` returns for each new connection.
    #[must_use]
    pub fn reloading_tls(self, current: impl Fn() -> Tls + Send + Sync + 'static) -> Self {
        Self { tls: Some(Arc::new(current)), ..self }
    }

    /// Serves until the future is dropped, which closes every connection. Each request has the peer's `SocketAddr` as an extension.
    pub async fn serve<S, B>(self, listener: impl Listener, service: S)
    where
        S: Service<IncomingRequest, Response = Response<B>, Error = Infallible, Future: Send> + Clone + Send + 'static,
        B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        self.serve_until(listener, service, std::future::pending()).await;
    }

    /// As [`Server::serve`], until `stop` completes. The server then closes the listener and the idle connections, and returns when it
    /// has answered the requests in progress.
    pub async fn serve_until<S, B>(self, listener: impl Listener, service: S, stop: impl Future<Output = ()>)
    where
        S: Service<IncomingRequest, Response = Response<B>, Error = Infallible, Future: Send> + Clone + Send + 'static,
        B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        let mut stop = std::pin::pin!(stop);
        // It has no permits. Closing it wakes every connection.
        let stopping = Arc::new(Semaphore::new(0));
        let mut connections = JoinSet::new();
        loop {
            let is_full = connections.len() >= self.max_connections;
            let accepted = tokio::select! {
                biased;
                () = &mut stop => break,
                Some(_) = connections.join_next() => continue,
                accepted = listener.next_connection(), if !is_full || self.mode == Mode::SingleRequest => accepted,
            };
            match accepted {
                Ok((_, peer)) if is_full => (self.report)(Event::Closed { peer, reason: CloseReason::TooManyConnections }),
                Ok((stream, peer)) => {
                    let (report, service) = (Arc::clone(&self.report), service.clone());
                    let with_peer = service_fn(move |mut request: IncomingRequest| {
                        request.extensions_mut().insert(peer);
                        service.call(request)
                    });
                    let served = self.clone().connection(stream, with_peer, listener.timer(self.mode.timeout()), Arc::clone(&stopping));
                    connections.spawn(async move { served.await.unwrap_or_else(|reason| report(Event::Closed { peer, reason })) });
                }
                Err(error) => {
                    (self.report)(Event::AcceptFailed(error));
                    listener.timer(ACCEPT_PAUSE).await;
                }
            }
        }
        drop(listener);
        stopping.close();
        while connections.join_next().await.is_some() {}
    }

    async fn connection<S, B>(
        self,
        stream: Box<dyn Stream>,
        service: S,
        timeout: impl Future<Output = ()>,
        stopping: Arc<Semaphore>,
    ) -> Result<(), CloseReason>
    where
        S: Service<IncomingRequest, Response = Response<B>, Error = Infallible>,
        B: Body<Error: Into<Box<dyn std::error::Error + Send + Sync>>> + 'static,
    {
        let mut timeout = std::pin::pin!(timeout);
        let is_single = self.mode == Mode::SingleRequest;
        let mut certificate = None;
        let stream: Box<dyn Stream> = match &self.tls {
            None => stream,
            Some(tls) => tokio::select! {
                biased;
                accepted = TlsAcceptor::from(tls()).accept(stream) => {
                    let stream = accepted.map_err(CloseReason::HandshakeFailed)?;
                    let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                    certificate = leaf.map(|leaf| PeerCertificate(Arc::from(&leaf[..])));
                    Box::new(stream)
                }
                () = &mut timeout => return Err(if is_single { CloseReason::ExchangeTimedOut } else { CloseReason::HandshakeTimedOut }),
                _ = stopping.acquire() => return Ok(()),
            },
        };
        let service = service_fn(move |mut request: IncomingRequest| {
            if let Some(certificate) = &certificate {
                request.extensions_mut().insert(certificate.clone());
            }
            service.call(request)
        });
        let mut exchanges = std::pin::pin!(self.mode.protocol(self.idle_timeout).serve_connection(TokioIo::new(stream), service));
        let mut is_closing = false;
        loop {
            tokio::select! {
                biased;
                result = &mut exchanges => return result.map_err(CloseReason::Failed),
                () = &mut timeout, if is_single => return Err(CloseReason::ExchangeTimedOut),
                _ = stopping.acquire(), if !is_closing => exchanges.as_mut().graceful_shutdown(),
            }
            is_closing = true;
        }
    }
}
