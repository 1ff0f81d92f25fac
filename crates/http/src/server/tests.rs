//! The limits of persistent connections, in virtual time. The broker's metrics listener tests the other mode.

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout};

use super::*;

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\n\r\n";

struct Backlog(Mutex<mpsc::UnboundedReceiver<io::Result<DuplexStream>>>);

impl Listener for Backlog {
    async fn next_connection(&self) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        let stream = self.0.lock().await.recv().await.unwrap()?;
        Ok((Box::new(stream), SocketAddr::from(([127, 0, 0, 1], 1))))
    }

    fn timer(&self, duration: Duration) -> impl Future<Output = ()> + Send + use<> {
        tokio::time::sleep(duration)
    }
}

struct Running(mpsc::UnboundedSender<io::Result<DuplexStream>>);

impl Running {
    fn start(tls: Option<Tls>) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        let service = service_fn(|_| async { Ok(Response::new(String::new())) });
        tokio::spawn(Server::new(Mode::Persistent, drop).tls(tls).serve(Backlog(Mutex::new(receiver)), service));
        Self(sender)
    }

    fn connect(&self) -> DuplexStream {
        let (client, server) = tokio::io::duplex(1 << 20);
        self.0.send(Ok(server)).unwrap();
        client
    }
}

/// The start of the response; empty if the server closed the connection.
async fn exchange(stream: &mut DuplexStream, request: &[u8]) -> String {
    stream.write_all(request).await.unwrap();
    let mut response = [0; 1024];
    let length = stream.read(&mut response).await.unwrap();
    String::from_utf8_lossy(&response[..length.min(12)]).into_owned()
}

#[tokio::test(start_paused = true)]
async fn a_busy_connection_outlives_the_timeout_and_an_idle_one_does_not() {
    let server = Running::start(None);
    let mut stream = server.connect();
    for _ in 0..3 {
        assert_eq!(exchange(&mut stream, REQUEST).await, "HTTP/1.1 200");
        tokio::time::advance(Mode::Persistent.timeout() * 2 / 3).await;
    }
    assert_eq!(exchange(&mut stream, b"GET / HT").await, "");
}

#[tokio::test(start_paused = true)]
async fn a_connection_beyond_the_limit_waits_for_a_free_place() {
    let server = Running::start(None);
    let mut open: Vec<_> = (0..Mode::Persistent.max_connections()).map(|_| server.connect()).collect();
    let mut waiting = server.connect();
    assert!(timeout(Duration::from_secs(1), exchange(&mut waiting, REQUEST)).await.is_err());
    open.pop();
    assert_eq!(timeout(Duration::from_secs(1), exchange(&mut waiting, b"")).await.unwrap(), "HTTP/1.1 200");
}

#[tokio::test(start_paused = true)]
async fn an_oversized_head_and_a_failed_accept_do_not_stop_the_server() {
    let server = Running::start(None);
    server.0.send(Err(io::ErrorKind::OutOfMemory.into())).unwrap();
    let oversized = format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(2 * Mode::Persistent.max_head_bytes()));
    assert_eq!(exchange(&mut server.connect(), oversized.as_bytes()).await, "HTTP/1.1 431");
    assert_eq!(exchange(&mut server.connect(), REQUEST).await, "HTTP/1.1 200");
}

#[tokio::test(start_paused = true)]
async fn a_tls_listener_serves_no_plaintext_and_closes_a_stalled_handshake() {
    let certificates = Arc::new(rustls::server::ResolvesServerCertUsingSni::new());
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth().with_cert_resolver(certificates);
    let server = Running::start(Some(Arc::new(config)));
    assert!(!exchange(&mut server.connect(), REQUEST).await.starts_with("HTTP"));
    let started = Instant::now();
    assert_eq!(exchange(&mut server.connect(), b"").await, "");
    assert_eq!(started.elapsed().as_secs(), Mode::Persistent.timeout().as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_stop_closes_idle_connections_and_finishes_requests() {
    let seconds = Duration::from_secs;
    let (sender, receiver) = mpsc::unbounded_channel();
    let service = service_fn(move |_| async move {
        tokio::time::sleep(seconds(10)).await;
        Ok(Response::new(String::new()))
    });
    let server = Server::new(Mode::Persistent, drop).idle_timeout(seconds(120));
    let started = Instant::now();
    let serving = tokio::spawn(server.serve_until(Backlog(Mutex::new(receiver)), service, tokio::time::sleep(seconds(80))));
    let server = Running(sender);
    let _idle = server.connect();
    let mut busy = server.connect();
    assert_eq!(exchange(&mut busy, REQUEST).await, "HTTP/1.1 200");
    tokio::time::sleep(seconds(65)).await;
    assert_eq!(exchange(&mut busy, REQUEST).await, "HTTP/1.1 200");
    serving.await.unwrap();
    assert_eq!(started.elapsed().as_secs(), 85);
}
