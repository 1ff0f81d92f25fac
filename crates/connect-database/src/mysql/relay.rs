//! Runs the driver's connection through Milena's TLS, because the driver accepts neither a verifier nor a stream.
//!
//! The driver connects without TLS to a Unix socket in a private directory, which is removed as soon as it has connected.
//! The relay adds the SSLRequest packet, which shifts the sequence numbers of the login by one. After the login it copies bytes.
//!
//! Invariants
//! - R1: the only bytes sent without TLS are the SSLRequest. The driver trusts a Unix socket with the plaintext password.
//! - R2: the only bytes that the driver receives without TLS are the server's first packet.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use milena_connect_api::{Error, Result};
use milena_security::tls::ClientStream;
use mysql_async::{Conn, OptsBuilder};
use mysql_common::constants::CapabilityFlags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::HandshakePacket;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

use super::client;
use crate::endpoint::{CONNECT_TIMEOUT, Endpoint};
use crate::transport;

const MAX_LOGIN_PACKET_BYTES: usize = 64 << 10;
const BUFFER_BYTES: usize = 64 << 10;
/// An SSLRequest is the start of the handshake response, up to the user name.
const SSL_REQUEST_BYTES: usize = 32;
const OK: u8 = 0x00;
const ERR: u8 = 0xff;

/// A listening socket that only the worker's user can reach. Dropping it removes its directory.
struct PrivateSocket {
    listener: UnixListener,
    path: PathBuf,
    _directory: TempDir,
}

struct Packet {
    sequence: u8,
    payload: Vec<u8>,
}

/// Logs in through a relay, which ends when the driver or the server closes the connection. The caller sets the deadline.
pub(super) async fn connect(options: OptsBuilder, endpoint: &Endpoint) -> Result<Conn> {
    let socket = PrivateSocket::new()?;
    let path = socket.path.to_str().ok_or_else(|| Error::file(&socket.path, "the path of the temporary directory is not UTF-8"))?;
    let mut login = Conn::new(options.socket(Some(path)));
    let mut relay = Box::pin(run(socket, endpoint.clone()));
    let connection = tokio::select! {
        biased;
        // The relay's error is the cause of the closed socket that the driver would report.
        ended = &mut relay => return ended.map(|()| login)?.await.map_err(client::error),
        connection = &mut login => connection.map_err(client::error)?,
    };
    // The task has no owner, because the driver moves its socket into a binlog stream, or into a task of its own to disconnect.
    let (host, port) = (endpoint.host.clone(), endpoint.port);
    tokio::spawn(async move {
        if let Err(error) = relay.await {
            tracing::warn!(host, port, %error, "database_connection_lost");
        }
    });
    Ok(connection)
}

async fn run(socket: PrivateSocket, endpoint: Endpoint) -> Result<()> {
    let mut driver = socket.accept().await.map_err(transport::error)?;
    let Some(server) = negotiate(&mut driver, &endpoint).await? else { return Ok(()) };
    let ((from_driver, to_driver), (from_server, mut to_server)) = (driver.split(), tokio::io::split(server));
    let ended = tokio::select! {
        biased;
        ended = copy_responses(from_server, to_driver) => ended,
        ended = copy_requests(from_driver, &mut to_server) => ended,
    };
    if ended.is_ok() {
        // Sends TLS's closing alert. The server may have closed the connection already.
        drop(tokio::time::timeout(CONNECT_TIMEOUT, async { tokio::join!(to_server.shutdown(), driver.shutdown()) }).await);
    }
    ended.map_err(transport::error)
}

/// Returns the encrypted stream once it has carried the handshake response, or `None` if the server sent an error instead of a greeting.
async fn negotiate(driver: &mut UnixStream, endpoint: &Endpoint) -> Result<Option<ClientStream>> {
    let mut server = transport::connect(endpoint).await.map_err(transport::error)?;
    let greeting = Packet::read(&mut server).await.map_err(transport::error)?;
    if greeting.payload.first() == Some(&ERR) {
        return greeting.write(driver).await.map(|()| None).map_err(transport::error);
    }
    let parsed = ParseBuf(&greeting.payload).parse::<HandshakePacket<'_>>(());
    let capabilities = parsed.map_err(|error| Error::retriable(error).context("malformed greeting from the server"))?.capabilities();
    if !capabilities.contains(CapabilityFlags::CLIENT_SSL | CapabilityFlags::CLIENT_PROTOCOL_41) {
        return Err(transport::no_tls());
    }
    greeting.write(driver).await.map_err(transport::error)?;
    let Packet { sequence, mut payload } = Packet::read(driver).await.map_err(transport::error)?;
    let request = payload.get_mut(..SSL_REQUEST_BYTES).ok_or_else(|| Error::failed("the driver's handshake response is too short"))?;
    request.iter_mut().zip(CapabilityFlags::CLIENT_SSL.bits().to_le_bytes()).for_each(|(byte, flag)| *byte |= flag);
    Packet { sequence, payload: request.to_vec() }.write(&mut server).await.map_err(transport::error)?;
    let mut server = transport::encrypt(server, endpoint).await?;
    Packet { sequence: sequence.wrapping_add(1), payload }.write(&mut server).await.map_err(transport::error)?;
    Ok(Some(server))
}

/// The login ends with the server's OK or ERR packet.
async fn copy_responses(server: impl AsyncRead + Unpin, mut driver: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut server = BufReader::with_capacity(BUFFER_BYTES, server);
    loop {
        let mut packet = Packet::read(&mut server).await?;
        packet.sequence = packet.sequence.wrapping_sub(1);
        packet.write(&mut driver).await?;
        match packet.payload.first() {
            Some(&OK) => break,
            Some(&ERR) => return Ok(()),
            _ => {}
        }
    }
    loop {
        let bytes = server.fill_buf().await?;
        let count = bytes.len();
        // A driver that is dropped in the middle of a stream closes its socket, which is not a failure.
        if count == 0 || driver.write_all(bytes).await.is_err() {
            return Ok(());
        }
        server.consume(count);
    }
}

/// The login has ended when the driver sends a command, which starts again at sequence number 0.
async fn copy_requests(mut driver: impl AsyncRead + Unpin, mut server: impl AsyncWrite + Unpin) -> io::Result<()> {
    let (mut buffer, mut is_login) = (vec![0; BUFFER_BYTES], true);
    while is_login {
        let Ok(mut packet) = Packet::read(&mut driver).await else { return Ok(()) };
        is_login = packet.sequence != 0;
        packet.sequence = packet.sequence.wrapping_add(is_login.into());
        packet.write(&mut server).await?;
    }
    while let Ok(count @ 1..) = driver.read(&mut buffer).await {
        server.write_all(&buffer[..count]).await?;
        server.flush().await?;
    }
    Ok(())
}

impl PrivateSocket {
    fn new() -> Result<Self> {
        let failed = |error| Error::file(&std::env::temp_dir(), format_args!("cannot create a socket for TLS (set TMPDIR): {error}"));
        let directory = tempfile::Builder::new().prefix("milena-").permissions(Permissions::from_mode(0o700)).tempdir().map_err(failed)?;
        let path = directory.path().join("socket");
        let listener = UnixListener::bind(&path).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => failed(error),
            // For example, the process has no free file descriptor.
            _ => transport::error(error),
        })?;
        Ok(Self { listener, path, _directory: directory })
    }

    async fn accept(self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }
}

impl Packet {
    /// Reads no byte beyond the packet (R2).
    async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let closed = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "the connection was closed during the login"),
            _ => error,
        };
        let [low, middle, high, sequence] = stream.read_u32_le().await.map_err(closed)?.to_le_bytes();
        let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
        if length > MAX_LOGIN_PACKET_BYTES {
            return Err(io::Error::other(format!("a login packet of {length} bytes exceeds the limit of {MAX_LOGIN_PACKET_BYTES}")));
        }
        let mut payload = vec![0; length];
        stream.read_exact(&mut payload).await.map_err(closed)?;
        Ok(Self { sequence, payload })
    }

    async fn write(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        stream.write_all(&self.encode()).await?;
        stream.flush().await
    }

    fn encode(&self) -> Vec<u8> {
        [&self.payload.len().to_le_bytes()[..3], &[self.sequence], &self.payload].concat()
    }
}

#[cfg(test)]
mod tests;
