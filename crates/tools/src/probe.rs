//! A single connection without retries or routing, for tools that must know which step failed or must address one replica.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use milena_client::wire::{self, Header, Login, LoginError, LoginStep, Request};
use milena_config::HostPort;
pub(crate) use milena_config::listener::join_address as address;
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::api_versions_response::ApiVersionsResponse;
use milena_protocol::{ApiKey, Encoder};
use milena_security::kerberos::KerberosError;
use milena_security::sasl::Nonce;
use milena_security::tls::{ClientStream, ClientTls, is_refusal};
use milena_security::{ClientSecurity, Identity, read_file};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

const CLIENT_ID: Bytes = Bytes::from_static(b"milena-tools");
/// The largest ApiVersions response accepted. Real ones are below 1 KiB.
const HANDSHAKE_LIMIT: usize = 64 << 10;
/// The largest other response accepted.
const RESPONSE_LIMIT: usize = 256 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error("expected HOST:PORT")]
    Address,
    #[error("cannot resolve the host name: {0}")]
    Resolve(io::Error),
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("no response within {} ms", .0.as_millis())]
    Silent(Duration),
    #[error("the server closed the connection without a complete response")]
    Closed,
    #[error("the server speaks HTTP, not the Kafka protocol")]
    Http,
    #[error("the server expects TLS, but security.protocol is not SSL or SASL_SSL")]
    Tls,
    #[error("TLS handshake failed: {0}")]
    Handshake(io::Error),
    #[error("cannot obtain credentials: {0}")]
    Credentials(String),
    #[error(transparent)]
    Kerberos(KerberosError),
    #[error(transparent)]
    Login(#[from] LoginError),
    #[error("the response is not in the Kafka protocol: {0}")]
    Malformed(String),
    #[error("the server does not support {}", .0.name())]
    Unsupported(ApiKey),
}

impl Problem {
    /// Whether a broker that is starting or overloaded can cause it.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self, Self::Connect(_) | Self::Silent(_) | Self::Closed)
            || matches!(self, Self::Handshake(error) if !is_refusal(error))
            || matches!(self, Self::Kerberos(error) if error.is_transient())
    }

    /// With TLS 1.3, a server refuses a client's certificate after the client has completed its handshake.
    fn of_transfer(error: io::Error) -> Self {
        if is_refusal(&error) { Self::Handshake(error) } else { Self::Closed }
    }
}

/// The entries of a bootstrap list, without a listener prefix such as `PLAINTEXT://`.
pub(crate) fn addresses(list: &str) -> Vec<String> {
    let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries.map(|entry| entry.split_once("://").map_or(entry, |(_, address)| address).to_owned()).collect()
}

pub(crate) async fn resolve(address: &str, limit: Duration) -> Result<Vec<SocketAddr>, Problem> {
    let HostPort { host, port } =
        HostPort::parse_lenient(address).ok().filter(|address| !address.host.is_empty()).ok_or(Problem::Address)?;
    let resolved = timeout(limit, tokio::net::lookup_host((host, port))).await;
    Ok(resolved.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(Problem::Resolve)?.collect())
}

pub(crate) async fn connect(addresses: &[SocketAddr], limit: Duration) -> Result<TcpStream, Problem> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in addresses {
        match timeout(limit, TcpStream::connect(address)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(Problem::Connect(last))
}

/// Performs the TLS handshake, if `tls` is given.
pub(crate) async fn encrypt(socket: TcpStream, address: &str, tls: Option<&ClientTls>, limit: Duration) -> Result<ClientStream, Problem> {
    socket.set_nodelay(true).map_err(Problem::Connect)?;
    timeout(limit, ClientStream::new(socket, address, tls)).await.map_err(|_| Problem::Silent(limit))?.map_err(Problem::Handshake)
}

/// A connection whose ApiVersions handshake has succeeded.
pub(crate) struct Link {
    stream: ClientStream,
    limit: Duration,
    /// When to log in again, with what, and to which address.
    renewal: Option<(Instant, Identity, String)>,
    correlation_id: i32,
    pub(crate) versions: ApiVersionsResponse,
}

impl Link {
    /// `limit` applies to each step, and to each later request.
    pub(crate) async fn open(address: &str, security: &ClientSecurity, limit: Duration) -> Result<Self, Problem> {
        let socket = connect(&resolve(address, limit).await?, limit).await?;
        let mut link = Self::handshake(encrypt(socket, address, security.tls.as_ref(), limit).await?, limit).await?;
        if let Some(identity) = security.identity() {
            link.log_in(identity, address).await?;
        }
        Ok(link)
    }

    pub(crate) async fn handshake(stream: ClientStream, limit: Duration) -> Result<Self, Problem> {
        let mut link = Self { stream, limit, renewal: None, correlation_id: 0, versions: ApiVersionsResponse::default() };
        // Every broker supports version 0.
        link.versions = link.exchange(&ApiVersionsRequest::default(), 0, HANDSHAKE_LIMIT).await?;
        Ok(link)
    }

    pub(crate) async fn log_in(&mut self, identity: Identity, address: &str) -> Result<(), Problem> {
        let api = self.versions.api_keys.iter().find(|api| api.api_key == ApiKey::SaslAuthenticate.code());
        let version = api.ok_or(Problem::Unsupported(ApiKey::SaslAuthenticate))?.max_version;
        let (mut nonce, limit) = (Nonce::default(), self.limit);
        getrandom::fill(&mut nonce).map_err(|error| Problem::Credentials(error.to_string()))?;
        let (mut login, mut request) = match identity.clone() {
            Identity::Sasl(source) => {
                let start = tokio::task::spawn_blocking(move || source.start(crate::time::now_ms(), &nonce, &read_file));
                let exchange =
                    start.await.expect("obtaining a token does not panic").map_err(|error| Problem::Credentials(error.to_string()))?;
                Login::new(exchange, CLIENT_ID, version)
            }
            Identity::Kerberos(initiator) => {
                let host = HostPort::parse_lenient(address).map_err(|_| Problem::Address)?.host;
                // The library gives up on a silent KDC after about half a minute, with a better message than a timeout here would have.
                Login::with_kerberos(initiator.start(&host, &nonce).await.map_err(Problem::Kerberos)?, CLIENT_ID, version)
            }
        };
        let started = Instant::now();
        loop {
            let frame = timeout(limit, self.transfer(&request, HANDSHAKE_LIMIT)).await.map_err(|_| Problem::Silent(limit))??;
            match login.on_response(&frame)? {
                LoginStep::Send(next) => request = next,
                LoginStep::Done { renew_after } => {
                    self.renewal = renew_after.and_then(|after| started.checked_add(after)).map(|due| (due, identity, address.to_owned()));
                    return Ok(());
                }
            }
        }
    }

    /// Sends `request` in the highest version that both sides support, up to `highest`.
    pub(crate) async fn call<R: Request>(&mut self, request: &R, highest: i16) -> Result<R::Response, Problem> {
        if let Some((_, identity, address)) = self.renewal.take_if(|(due, ..)| Instant::now() >= *due) {
            self.log_in(identity, &address).await?;
        }
        let api = self.versions.api_keys.iter().find(|api| api.api_key == R::KEY.code() && api.min_version <= highest);
        let version = api.ok_or(Problem::Unsupported(R::KEY))?.max_version.min(highest);
        self.exchange(request, version, RESPONSE_LIMIT).await
    }

    async fn exchange<R: Request>(&mut self, request: &R, version: i16, size_limit: usize) -> Result<R::Response, Problem> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = Header { version, correlation_id: self.correlation_id, client_id: CLIENT_ID };
        let mut out = Encoder::new();
        wire::encode_request(&mut out, &header, request).map_err(|_| Problem::Unsupported(R::KEY))?;
        let limit = self.limit;
        let frame = timeout(limit, self.transfer(&out.buf, size_limit)).await.map_err(|_| Problem::Silent(limit))??;
        wire::decode_response::<R>(&frame, &header).map_err(|error| Problem::Malformed(error.to_string()))
    }

    async fn transfer(&mut self, request: &[u8], size_limit: usize) -> Result<Bytes, Problem> {
        self.stream.write_all(request).await.map_err(|_| Problem::Closed)?;
        self.stream.flush().await.map_err(|_| Problem::Closed)?;
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix).await.map_err(Problem::of_transfer)?;
        let size = u32::from_be_bytes(prefix) as usize;
        match prefix {
            [b'H', b'T', b'T', b'P'] | [b'<', b'!', b'D', b'O'] | [b'<', b'h', b't', b'm'] => return Err(Problem::Http),
            [0x15 | 0x16, 3, ..] => return Err(Problem::Tls),
            _ if size > size_limit => return Err(Problem::Malformed(format!("it announces {size} bytes"))),
            _ => {}
        }
        // Grows with the bytes received, not with the announced size.
        let mut frame = Vec::new();
        (&mut self.stream).take(size as u64).read_to_end(&mut frame).await.map_err(|_| Problem::Closed)?;
        if frame.len() < size { Err(Problem::Closed) } else { Ok(frame.into()) }
    }
}
