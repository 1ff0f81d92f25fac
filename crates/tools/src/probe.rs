//! A single connection without retries or routing, for tools that must know which step failed or must address one replica.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use milena_client::wire::{self, Header, Request};
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::api_versions_response::ApiVersionsResponse;
use milena_protocol::{ApiKey, Encoder};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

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
    #[error("the server expects TLS, which these tools do not support")]
    Tls,
    #[error("the response is not in the Kafka protocol: {0}")]
    Malformed(String),
    #[error("the server does not support {}", .0.name())]
    Unsupported(ApiKey),
}

impl Problem {
    /// Whether a broker that is starting or overloaded can cause it.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self, Self::Connect(_) | Self::Silent(_) | Self::Closed)
    }
}

/// The entries of a bootstrap list, without a listener prefix such as `PLAINTEXT://`.
pub(crate) fn addresses(list: &str) -> Vec<String> {
    let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries.map(|entry| entry.split_once("://").map_or(entry, |(_, address)| address).to_owned()).collect()
}

pub(crate) fn address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(crate) async fn resolve(address: &str, limit: Duration) -> Result<Vec<SocketAddr>, Problem> {
    let (host, port) = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).ok_or(Problem::Address)?;
    let port: u16 = port.parse().map_err(|_| Problem::Address)?;
    let resolved = timeout(limit, tokio::net::lookup_host((host.trim_matches(['[', ']']), port))).await;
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

/// A connection whose ApiVersions handshake has succeeded.
pub(crate) struct Link {
    stream: TcpStream,
    limit: Duration,
    correlation_id: i32,
    pub(crate) versions: ApiVersionsResponse,
}

impl Link {
    /// `limit` applies to each step, and to each later request.
    pub(crate) async fn open(address: &str, limit: Duration) -> Result<Self, Problem> {
        Self::handshake(connect(&resolve(address, limit).await?, limit).await?, limit).await
    }

    pub(crate) async fn handshake(stream: TcpStream, limit: Duration) -> Result<Self, Problem> {
        stream.set_nodelay(true).map_err(Problem::Connect)?;
        let mut link = Self { stream, limit, correlation_id: 0, versions: ApiVersionsResponse::default() };
        // Every broker supports version 0.
        link.versions = link.exchange(&ApiVersionsRequest::default(), 0, HANDSHAKE_LIMIT).await?;
        Ok(link)
    }

    /// Sends `request` in the highest version that both sides support, up to `highest`.
    pub(crate) async fn call<R: Request>(&mut self, request: &R, highest: i16) -> Result<R::Response, Problem> {
        let api = self.versions.api_keys.iter().find(|api| api.api_key == R::KEY.code() && api.min_version <= highest);
        let version = api.ok_or(Problem::Unsupported(R::KEY))?.max_version.min(highest);
        self.exchange(request, version, RESPONSE_LIMIT).await
    }

    async fn exchange<R: Request>(&mut self, request: &R, version: i16, size_limit: usize) -> Result<R::Response, Problem> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = Header { version, correlation_id: self.correlation_id, client_id: Bytes::from_static(b"milena-tools") };
        let mut out = Encoder::new();
        wire::encode_request(&mut out, &header, request).map_err(|_| Problem::Unsupported(R::KEY))?;
        let limit = self.limit;
        let frame = timeout(limit, self.transfer(&out.buf, size_limit)).await.map_err(|_| Problem::Silent(limit))??;
        wire::decode_response::<R>(&frame, &header).map_err(|error| Problem::Malformed(error.to_string()))
    }

    async fn transfer(&mut self, request: &[u8], size_limit: usize) -> Result<Bytes, Problem> {
        self.stream.write_all(request).await.map_err(|_| Problem::Closed)?;
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix).await.map_err(|_| Problem::Closed)?;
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
