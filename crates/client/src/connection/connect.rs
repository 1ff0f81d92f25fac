//! Opens a socket, performs the TLS handshake, negotiates API versions (KIP-35, KIP-511) and logs in.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicI32;

use bytes::Bytes;
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::api_versions_response::ApiVersionsResponse;
use milena_protocol::{ApiKey, Encoder, ErrorCode};
use milena_security::ClientSecurity;
use milena_security::tls::{ClientStream, is_refusal};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::driver::Driver;
use super::frames::Frames;
use super::login::{Authenticator, Next};
use super::renewal::Renewal;
use super::{Connection, Shared};
use crate::backoff::deadline_after;
use crate::wire::{self, Header};
use crate::{ClientConfig, Error, ErrorKind, Result};

/// An ApiVersions response takes about 1 KiB.
const HANDSHAKE_BYTES: usize = 1 << 20;

impl Connection {
    /// Connects to `address` (`host:port`) within `socket.connection.setup.timeout.ms`.
    pub(crate) async fn open(address: &str, config: &ClientConfig, security: &ClientSecurity) -> Result<Self> {
        let deadline = deadline_after(config.connect_timeout);
        let client_id = Bytes::from(config.client_id.clone());
        let reachable = config.address_map.get(address).map_or(address, String::as_str);
        let socket = connect(reachable, config, deadline).await.map_err(|error| error.context(address))?;
        let mut awaited = "TLS handshake";
        let prepare = async {
            let mut stream = ClientStream::new(socket, address, security.tls.as_ref()).await.map_err(handshake_failed)?;
            awaited = "ApiVersions response";
            let versions = negotiate(&mut stream, &client_id).await?;
            awaited = "SASL login";
            let renewal = match security.identity() {
                Some(identity) => log_in(&mut stream, Authenticator::new(identity, address, config, &versions)?).await?,
                None => Renewal::default(),
            };
            Ok((stream, versions, renewal))
        };
        let prepared = timeout_at(deadline, Box::pin(prepare)).await.unwrap_or_else(|_| {
            let waited = config.connect_timeout.as_millis();
            Err(Error::new(ErrorKind::Timeout, format!("connected, but got no {awaited} in {waited} ms; is this a Kafka listener?")))
        });
        let subject = security.tls.as_ref().and_then(|tls| tls.subject()).filter(|_| awaited != "SASL login");
        let (stream, versions, renewal) =
            prepared.map_err(|error| match subject.filter(|_| error.kind() == ErrorKind::Authentication) {
                Some(subject) => error.context(format_args!("{address}, with the client certificate {subject}")),
                None => error.context(address),
            })?;
        let (commands, receiver) = mpsc::unbounded_channel();
        let address: Arc<str> = address.into();
        let driver = Driver::new(receiver, Frames::new(config.max_response_bytes).within(config.budget.clone()), renewal, config.max_idle);
        tokio::spawn(driver.run(stream, address.clone()));
        Ok(Self(Arc::new(Shared { address, client_id, versions, next_correlation_id: AtomicI32::new(1), commands })))
    }
}

/// Tries every IP address of the host, giving each an equal share of the remaining time.
async fn connect(address: &str, config: &ClientConfig, deadline: Instant) -> Result<TcpStream> {
    let failed = |message: String| Error::new(ErrorKind::Connection, message);
    let resolved = timeout_at(deadline, tokio::net::lookup_host(address)).await.map_err(|_| failed("the DNS lookup timed out".into()))?;
    let resolved: Vec<SocketAddr> = resolved.map_err(|error| failed(format!("cannot resolve the host: {error}")))?.collect();
    let mut last = failed("the host has no IP address".into());
    for (index, ip) in resolved.iter().enumerate() {
        let share = deadline.saturating_duration_since(Instant::now()) / u32::try_from(resolved.len() - index).unwrap_or(u32::MAX);
        last = match tokio::time::timeout(share, connect_ip(*ip, config)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failed(format!("cannot connect: {error}")),
            Err(_) => failed(format!("cannot connect: no answer in {} ms", share.as_millis())),
        };
    }
    Err(last)
}

async fn connect_ip(address: SocketAddr, config: &ClientConfig) -> std::io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_keepalive(true)?;
    if let Some(size) = config.send_buffer_bytes {
        socket.set_send_buffer_size(size)?;
    }
    if let Some(size) = config.receive_buffer_bytes {
        socket.set_recv_buffer_size(size)?;
    }
    let stream = socket.connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn handshake_failed(error: std::io::Error) -> Error {
    match is_refusal(&error) {
        true => Error::new(ErrorKind::Authentication, format!("TLS handshake failed: {error}")),
        false => Error::new(ErrorKind::Connection, format!("TLS handshake failed: {error}; is this a TLS listener?")),
    }
}

async fn log_in(stream: &mut ClientStream, authenticator: Authenticator) -> Result<Renewal> {
    let ((mut attempt, mut request), mut frames) = (authenticator.clone().begin().await?, Frames::new(HANDSHAKE_BYTES));
    loop {
        write(stream, &request).await?;
        match attempt.on_response(&frames.read(stream).await.map_err(|error| error.context("SASL login"))?)? {
            Next::Send(next) => request = next,
            Next::Done(due) => return Ok(Renewal::new(authenticator, due)),
        }
    }
}

async fn write(stream: &mut ClientStream, frame: &[u8]) -> Result<()> {
    let written = async { stream.write_all(frame).await.and(stream.flush().await) }.await;
    written.map_err(|error| Error::new(ErrorKind::Connection, format!("cannot write: {error}")))
}

async fn negotiate(stream: &mut ClientStream, client_id: &Bytes) -> Result<ApiVersionsResponse> {
    let request = ApiVersionsRequest {
        client_software_name: env!("CARGO_PKG_NAME").into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let mut header = Header { version: <ApiVersionsRequest as wire::Request>::HIGHEST, correlation_id: 0, client_id: client_id.clone() };
    let mut frames = Frames::new(HANDSHAKE_BYTES);
    let mut encoder = Encoder::new();
    loop {
        wire::encode_request(&mut encoder, &header, &request).map_err(Error::encode)?;
        write(stream, &encoder.buf).await?;
        let frame = frames.read(stream).await.map_err(|error| match error.kind() {
            ErrorKind::Protocol => error.context("not a plaintext Kafka listener").permanent(),
            ErrorKind::Authentication => error,
            _ => error.context("no ApiVersions response"),
        })?;
        // A server that does not know the request's version responds in version 0, with the versions it does know.
        let rejected = frame.get(4..6) == Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes());
        let response = wire::decode_response::<ApiVersionsRequest>(
            &frame,
            &Header { version: if rejected { 0 } else { header.version }, ..header.clone() },
        )
        .map_err(|error| Error::new(ErrorKind::Protocol, format!("not a plaintext Kafka listener: {error}")).permanent())?;
        if !rejected || header.version == 0 {
            return Error::check(response.error_code, None).map(|()| response);
        }
        let theirs = response.api_keys.iter().find(|entry| entry.api_key == ApiKey::ApiVersions.code());
        header.version = theirs.map_or(0, |entry| entry.max_version).clamp(0, header.version - 1);
    }
}
