//! An outbound connection to another node, with one request in flight. `pipelined` allows several.
//!
//! It uses `os::net`, so the simulator can delay and cut it. It logs in when it connects, and again before its SASL session expires.
//! Retries and routing belong to the caller.

mod identity;
mod idle;
mod pipelined;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use milena_client::wire::{self, Header, LoginStep, Request, ResponseError};
use milena_engine::types::BrokerId;
use milena_protocol::{EncodeError, Encoder};

use self::identity::Identity;
pub use self::idle::{Idle, IdlePeers};
pub use self::pipelined::Pipelined;
use super::Compiled;
use super::dial::{LastAddresses, dial};
use super::resolver::{Resolver, is_name};
use super::security::Dialer;
use super::transport::Transport;

/// A response buffer grows by at most this much beyond the bytes received, so a wrong size prefix cannot exhaust memory.
const READ_STEP_BYTES: usize = 4 << 20;
/// A smaller response releases the buffer, so that an idle connection holds no memory.
const REUSED_FROM_BYTES: usize = 1024;
/// The API key of a request that a voter relays to the active controller (`controller/relay`). It is in the range of the quorum's keys.
const RELAY_KEY: i16 = 32_021;
/// The key, the version, the correlation ID, a null client ID and the timeout in milliseconds.
const RELAY_HEADER_BYTES: usize = 2 + 2 + 4 + 2 + 4;

/// The host and port of another node's listener.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Why a call has no response.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The request was not sent.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("connection lost: {0}")]
    Io(#[from] io::Error),
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    #[error("invalid response size {0}")]
    FrameSize(i32),
    #[error("cannot encode the request: {0}")]
    Encode(#[from] EncodeError),
    #[error(transparent)]
    Response(#[from] ResponseError),
}

impl PeerError {
    /// Whether bytes have arrived that are no response to the request.
    pub fn is_invalid_response(&self) -> bool {
        match self {
            Self::FrameSize(_) | Self::Response(_) => true,
            Self::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            Self::Connect(_) | Self::TimedOut(_) | Self::Encode(_) => false,
        }
    }

    fn into_io(self) -> io::Error {
        if let Self::Io(error) = self { error } else { io::Error::other(self) }
    }
}

/// Connects on first use, and again after a failed or cancelled call.
#[derive(Debug)]
pub struct Peer {
    resolver: Resolver,
    dialer: Dialer,
    address: Address,
    /// Checked on each new connection, if the address is a name.
    identity: Option<Identity>,
    /// The call in progress, or the one that was cancelled, has no connection yet.
    is_dialing: bool,
    /// `address` is that of a voter which relays the requests to the active controller.
    is_relay: bool,
    client_id: Bytes,
    stream: Option<Transport>,
    /// When the SASL session of `stream` must be renewed, on the monotonic clock.
    renew_at: Option<Duration>,
    correlation_id: i32,
    encoder: Encoder,
    /// The buffer of the last response, reused once the caller has dropped it. Zeroing and faulting in a new one costs as much as the copy.
    buffer: Bytes,
}

impl Peer {
    pub fn new(resolver: Resolver, dialer: Dialer, address: Address, client_id: &str) -> Self {
        let client_id = Bytes::copy_from_slice(client_id.as_bytes());
        Self {
            resolver,
            dialer,
            address,
            identity: None,
            is_dialing: false,
            is_relay: false,
            client_id,
            stream: None,
            renew_at: None,
            correlation_id: 0,
            encoder: Encoder::new(),
            buffer: Bytes::new(),
        }
    }

    /// Refuses a connection on which another node than `node` of `cluster_id` responds.
    pub fn expecting(self, cluster_id: &str, node: BrokerId) -> Self {
        Self { identity: is_name(&self.address.host).then(|| Identity { cluster_id: cluster_id.to_owned(), node }), ..self }
    }

    /// Sends every request to the active controller, through the voter at this peer's address.
    pub fn relaying(self) -> Self {
        Self { is_relay: true, ..self }
    }

    pub fn is_relay(&self) -> bool {
        self.is_relay
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    pub fn is_connected(&self) -> bool {
        self.stream.is_some()
    }

    /// Connects and logs in now, for a caller that must tell that step from the wait for a response.
    pub(crate) async fn open(&mut self, timeout: Duration) -> Result<(), PeerError> {
        let clock = self.dialer.os().clock.clone();
        let stream = clock.timeout(timeout, self.log_in(None)).await;
        let stream = stream.unwrap_or_else(|| Err(self.resolver.timed_out(&self.address.host, timeout)));
        self.stream = Some(stream.inspect_err(|error| self.dialer.report(&self.address, error)).map_err(PeerError::Connect)?);
        Ok(())
    }

    /// The IP address at which the expected node responds. It does not log in.
    #[inline(never)]
    pub fn locate(&self) -> Compiled<'_, io::Result<SocketAddr>> {
        Box::pin(async { self.connect().await?.stream.peer_addr() })
    }

    /// Sends `request` and waits for its response. `timeout` includes connecting. Cancel-safe: a dropped call closes the connection.
    pub async fn call<R: Request>(&mut self, request: &R, version: i16, timeout: Duration) -> Result<R::Response, PeerError> {
        Ok(self.call_with_frame(request, version, timeout).await?.0)
    }

    /// As [`Peer::call`], and also returns the frame that the response's byte fields point into.
    pub async fn call_with_frame<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<(R::Response, Bytes), PeerError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = Header { version, correlation_id: self.correlation_id, client_id: self.client_id.clone() };
        wire::encode_request(&mut self.encoder, &header, request)?;
        let clock = self.dialer.os().clock.clone();
        let exchanged = clock.timeout(timeout, self.exchange(timeout)).await;
        let (stream, frame) = exchanged.ok_or_else(|| self.timed_out(timeout))??;
        let response = wire::decode_response::<R>(&frame, &header)?;
        self.stream = Some(stream);
        Ok((response, frame))
    }

    /// The error for a name says whether the lookup or its addresses were too slow.
    fn timed_out(&self, timeout: Duration) -> PeerError {
        if self.is_dialing && is_name(&self.address.host) {
            PeerError::Connect(self.resolver.timed_out(&self.address.host, timeout))
        } else {
            PeerError::TimedOut(timeout)
        }
    }

    async fn exchange(&mut self, timeout: Duration) -> Result<(Transport, Bytes), PeerError> {
        let mut stream = match self.stream.take() {
            Some(stream) if self.renew_at.is_none_or(|at| self.dialer.os().clock.monotonic() < at) => stream,
            open => {
                let stream = self.log_in(open).await;
                stream.inspect_err(|error| self.dialer.report(&self.address, error)).map_err(PeerError::Connect)?
            }
        };
        let wrapped = self.is_relay.then(|| wrap_for_relay(&self.encoder.buf, self.correlation_id, timeout));
        stream.write_all(wrapped.as_deref().unwrap_or(&self.encoder.buf)).await?;
        let mut buffer = std::mem::take(&mut self.buffer).try_into_mut().unwrap_or_default();
        let length = read_frame(&mut stream, &mut buffer).await;
        // With TLS 1.3, a server refuses a client's certificate after the client has completed its handshake.
        if let Err(PeerError::Io(error)) = &length {
            self.dialer.report(&self.address, error);
        }
        let length = length?;
        let buffer = buffer.freeze();
        let frame = buffer.slice(..length);
        if length >= REUSED_FROM_BYTES {
            self.buffer = buffer;
        }
        Ok((stream, frame))
    }

    /// Authenticates on `open`, or on a new connection.
    #[inline(never)]
    fn log_in(&mut self, open: Option<Transport>) -> Compiled<'_, io::Result<Transport>> {
        Box::pin(self.connect_and_log_in(open))
    }

    async fn connect_and_log_in(&mut self, open: Option<Transport>) -> io::Result<Transport> {
        let mut stream = match open {
            Some(stream) => stream,
            None => {
                self.is_dialing = true;
                let connected = self.connect().await;
                self.is_dialing = false;
                connected?
            }
        };
        let started = self.dialer.start_login(&self.address.host, self.client_id.clone()).await?;
        let Some((mut login, mut request)) = started else { return Ok(stream) };
        let started = self.dialer.os().clock.monotonic();
        loop {
            stream.write_all(&request).await?;
            let mut response = BytesMut::new();
            read_frame(&mut stream, &mut response).await.map_err(PeerError::into_io)?;
            match login.on_response(&response.freeze()).map_err(|error| io::Error::new(io::ErrorKind::PermissionDenied, error))? {
                LoginStep::Send(next) => request = next,
                LoginStep::Done { renew_after } => {
                    self.renew_at = renew_after.map(|after| started.saturating_add(after));
                    return Ok(stream);
                }
            }
        }
    }

    async fn connect(&self) -> io::Result<Transport> {
        let complete = |stream| async move {
            let mut stream = self.dialer.encrypt(stream, &self.address.host).await?;
            if let Some(identity) = &self.identity {
                identity.check(self, &mut stream).await?;
            }
            Ok(stream)
        };
        let last_addresses = if self.identity.is_some() { LastAddresses::AtOnce } else { LastAddresses::AsFallback };
        dial(&self.resolver, &self.address, last_addresses, complete).await
    }
}

/// Wraps `frame`, which starts with its size, in a request to relay it. The response is that of the wrapped request.
fn wrap_for_relay(frame: &[u8], correlation_id: i32, timeout: Duration) -> Vec<u8> {
    let (mut out, inner) = (Encoder::new(), frame.get(4..).unwrap_or_default());
    out.i32(i32::try_from(RELAY_HEADER_BYTES + inner.len()).unwrap_or(i32::MAX));
    out.i16(RELAY_KEY);
    out.i16(0);
    out.i32(correlation_id);
    out.i16(-1);
    out.i32(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX));
    [&out.buf[..], inner].concat()
}

/// The timeout and the wrapped frame, if `frame` is a request to relay one. Neither frame starts with its size.
pub fn unwrap_for_relay(frame: &[u8]) -> Option<(Duration, &[u8])> {
    let (header, inner) = frame.split_first_chunk::<RELAY_HEADER_BYTES>()?;
    let timeout_ms = u32::from_be_bytes(*header.last_chunk()?);
    (header[..2] == RELAY_KEY.to_be_bytes() && header[2..4] == [0, 0]).then_some((Duration::from_millis(timeout_ms.into()), inner))
}

/// For requests that are not part of Kafka's protocol.
impl Peer {
    /// As [`Peer::call`]. `encode` gets the correlation id and writes the frame after its size. Returns what follows the correlation id.
    pub async fn call_encoded(
        &mut self,
        encode: impl FnOnce(&mut Encoder, i32) -> io::Result<()>,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        self.encoder = Encoder::new();
        self.encoder.i32(0);
        encode(&mut self.encoder, self.correlation_id)?;
        let size = i32::try_from(self.encoder.buf.len() - 4).unwrap_or(i32::MAX);
        self.encoder.buf[..4].copy_from_slice(&size.to_be_bytes());
        let clock = self.dialer.os().clock.clone();
        let exchanged = clock.timeout(timeout, self.exchange(timeout)).await;
        let (stream, frame) = exchanged.ok_or_else(|| self.timed_out(timeout))??;
        let (expected, found) = (self.correlation_id, frame.first_chunk().map(|id| i32::from_be_bytes(*id)));
        if found != Some(expected) {
            return Err(ResponseError::Correlation { expected, found: found.unwrap_or(-1) }.into());
        }
        self.stream = Some(stream);
        Ok(frame.slice(4..))
    }

    /// Returns when the idle connection has closed, or at once if there is none.
    pub async fn closed(&mut self) {
        if let Some(mut stream) = self.stream.take() {
            drop(stream.read_exact(&mut [0]).await);
        }
    }
}

/// Reads a frame into the front of `buffer`, and returns its length.
async fn read_frame(stream: &mut Transport, buffer: &mut BytesMut) -> Result<usize, PeerError> {
    let mut size = [0; 4];
    stream.read_exact(&mut size).await?;
    let size = i32::from_be_bytes(size);
    let length = usize::try_from(size).map_err(|_| PeerError::FrameSize(size))?;
    for start in (0..length).step_by(READ_STEP_BYTES) {
        let end = length.min(start + READ_STEP_BYTES);
        buffer.resize(end.max(buffer.len()), 0);
        stream.read_exact(&mut buffer[start..end]).await?;
    }
    Ok(length)
}
