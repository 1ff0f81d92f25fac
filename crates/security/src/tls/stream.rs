//! A client's socket on tokio, with or without TLS.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::ClientTls;

/// With TLS, written bytes may stay in a buffer until the next flush.
#[derive(Debug)]
pub enum ClientStream {
    Plain(TcpStream),
    #[cfg(feature = "tls")]
    Tls(Box<tokio_rustls::client::TlsStream<TcpStream>>),
}

impl ClientStream {
    /// Performs the handshake if `tls` is given. `address` is the `host:port` that `stream` was connected to.
    pub async fn new(stream: TcpStream, address: &str, tls: Option<&ClientTls>) -> io::Result<Self> {
        match tls {
            Some(tls) => tls.handshake(stream, address.rsplit_once(':').map_or(address, |(host, _)| host)).await,
            None => Ok(Self::Plain(stream)),
        }
    }

    /// The socket of a plaintext stream. An encrypted stream is returned as the error.
    pub fn into_plain(self) -> Result<TcpStream, Self> {
        match self {
            Self::Plain(stream) => Ok(stream),
            #[cfg(feature = "tls")]
            encrypted @ Self::Tls(_) => Err(encrypted),
        }
    }

    /// The negotiated protocol version and cipher suite.
    pub fn tls_parameters(&self) -> Option<String> {
        match self {
            Self::Plain(_) => None,
            #[cfg(feature = "tls")]
            Self::Tls(stream) => {
                let (_, connection) = stream.get_ref();
                let version = connection.protocol_version()?.as_str()?.replace('_', ".");
                Some(format!("{version}, {}", connection.negotiated_cipher_suite()?.suite().as_str()?.replace("TLS13_", "TLS_")))
            }
        }
    }
}

macro_rules! delegate {
    ($stream:ident.$method:ident($($argument:expr),*)) => {
        match $stream.get_mut() {
            Self::Plain(stream) => Pin::new(stream).$method($($argument),*),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for ClientStream {
    /// Kafka's frames have lengths, so a close without TLS's closing alert is an ordinary end of the stream.
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match delegate!(self.poll_read(context, buffer)) {
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            other => other.map_err(super::explain),
        }
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(context, bytes))
    }

    fn poll_write_vectored(self: Pin<&mut Self>, context: &mut Context<'_>, slices: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(context))
    }
}
