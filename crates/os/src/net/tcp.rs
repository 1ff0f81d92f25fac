//! The kernel's sockets.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use rustix::net::{RecvFlags, Shutdown, sockopt};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::ListenOptions;
use crate::sys;

/// Load balancers and NAT gateways forget a connection that is silent for a few minutes, as that of a worker is during a long job.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);

/// Every address of this machine; a kernel without IPv6 has no sockets of it.
pub(super) fn everywhere() -> IpAddr {
    if TcpSocket::new_v6().is_ok() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

pub(super) fn bind(address: SocketAddr, options: ListenOptions) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // For both families, whatever the machine's default (`net.ipv6.bindv6only`) is.
        rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
    }
    // Before the listen: what is accepted inherits it, and the window scale is settled in the handshake.
    if let Some(bytes) = options.send_buffer {
        socket.set_send_buffer_size(bytes)?;
    }
    if let Some(bytes) = options.receive_buffer {
        socket.set_recv_buffer_size(bytes)?;
    }
    socket.bind(address)?;
    socket.listen(options.backlog)
}

/// Sets the options of a new connection. Keepalive detects peers that vanished without closing it.
pub(super) fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    if sockopt::tcp_keepidle(stream).is_ok_and(|system| system.is_zero() || system > KEEPALIVE_TIME) {
        sockopt::set_tcp_keepidle(stream, KEEPALIVE_TIME)?;
    }
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

/// One `recv(2)` if the socket is readable. A short one has emptied the socket, so the next look waits for the kernel's word instead of
/// asking in vain: one system call less a request.
pub(super) fn try_read(stream: &TcpStream, bytes: &mut [u8]) -> io::Result<usize> {
    let wanted = bytes.len();
    let mut short = None;
    let read = stream.try_io(Interest::READABLE, || {
        let (read, _) = rustix::net::recv(stream, &mut *bytes, RecvFlags::empty())?;
        if read > 0 && read < wanted {
            short = Some(read);
            // Takes back the readiness that was seen before this read, and no later one.
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(read)
    });
    short.map_or(read, Ok)
}

/// One `send(2)` with `MSG_MORE` if the socket is writable.
pub(super) fn try_write_more(stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    stream.try_io(Interest::WRITABLE, || Ok(rustix::net::send(stream, bytes, sys::SEND_MORE)?))
}

/// One `sendfile(2)` if the socket is writable.
pub(super) fn try_send_file(stream: &TcpStream, file: &std::fs::File, position: u64, len: u64) -> io::Result<usize> {
    let count = usize::try_from(len).unwrap_or(usize::MAX);
    stream.try_io(Interest::WRITABLE, || sys::send_file(stream, file, position, count))
}

pub(super) fn shutdown(stream: &TcpStream) -> io::Result<()> {
    match rustix::net::shutdown(stream, Shutdown::Write) {
        // The peer has gone already.
        Ok(()) | Err(rustix::io::Errno::NOTCONN) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::{Listener, Net, Stream};

    #[tokio::test]
    async fn both_ends_of_a_connection_use_keepalive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connected = Net::Tcp.connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = Listener::Tcp(listener).accept().await.unwrap();
        for stream in [connected, accepted] {
            let Stream::Tcp(stream) = stream else { panic!("expected a TCP stream") };
            assert!(rustix::net::sockopt::socket_keepalive(&stream).unwrap());
            assert!(stream.nodelay().unwrap());
        }
    }

    #[tokio::test]
    async fn keepalive_begins_after_a_minute_unless_the_socket_has_a_shorter_time() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (before, after) in [(7200, 60), (10, 10)] {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            sockopt::set_tcp_keepidle(&stream, Duration::from_secs(before)).unwrap();
            configure(&stream).unwrap();
            assert_eq!((sockopt::socket_keepalive(&stream), sockopt::tcp_keepidle(&stream)), (Ok(true), Ok(Duration::from_secs(after))));
        }
    }
}
