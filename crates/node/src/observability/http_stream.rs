//! Adapts an `os::net` listener and its streams to the HTTP server.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use milena_http::server;
use milena_os::clock::Clock;
use milena_os::net::{Listener, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct HttpListener {
    pub(super) listener: Listener,
    pub(super) clock: Clock,
}

impl server::Listener for HttpListener {
    async fn next_connection(&self) -> io::Result<(Box<dyn server::Stream>, SocketAddr)> {
        let (stream, peer) = self.listener.accept().await?;
        Ok((Box::new(HttpStream(stream)), peer))
    }

    fn timer(&self, duration: Duration) -> impl Future<Output = ()> + Send + use<> {
        let clock = self.clock.clone();
        let deadline = clock.monotonic() + duration;
        async move { clock.sleep_until(deadline).await }
    }
}

struct HttpStream(Stream);

impl AsyncRead for HttpStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.0.poll_readable(context))?;
            match self.0.try_read(buffer.initialize_unfilled()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result.map(|read| buffer.advance(read))),
            }
        }
    }
}

impl AsyncWrite for HttpStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.0.poll_writable(context))?;
            match self.0.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.shutdown())
    }
}
