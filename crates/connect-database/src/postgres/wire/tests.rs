//! Connects to a scripted server. `tests/connect` covers SCRAM and replication against PostgreSQL.

use milena_connect_api::ErrorKind;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::*;
use crate::postgres::replication::Replication;
use crate::transport::mock::Server;

fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

fn logged_in() -> Vec<u8> {
    [message(b'R', &[0; 4]), message(b'S', b"server_version\x0017.0\0"), message(b'Z', b"I")].concat()
}

async fn body(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut body = vec![0; stream.read_u32().await.unwrap() as usize - 4];
    stream.read_exact(&mut body).await.unwrap();
    body
}

async fn expect(stream: &mut (impl AsyncRead + Unpin), tag: u8) -> Vec<u8> {
    assert_eq!(stream.read_u8().await.unwrap(), tag);
    body(stream).await
}

async fn until_handshake(server: &Server, response: &[u8]) -> TcpStream {
    let mut stream = server.accept().await;
    assert_eq!(body(&mut stream).await, 80_877_103_u32.to_be_bytes());
    stream.write_all(response).await.unwrap();
    stream
}

async fn until_login(server: &Server, response: &[u8]) -> impl AsyncRead + AsyncWrite + Unpin + use<> {
    let mut stream = server.tls.accept(until_handshake(server, b"S").await).await.unwrap();
    assert!(body(&mut stream).await.ends_with(b"replication\0database\0\0"));
    stream.write_all(response).await.unwrap();
    stream
}

async fn open(endpoint: &Endpoint) -> Connection {
    Connection::open(endpoint).await.unwrap()
}

async fn assert_fails(endpoint: &Endpoint, server: impl Future, kind: ErrorKind, reason: &str) {
    let error = tokio::join!(Replication::connect(endpoint), server).0.err().unwrap();
    assert!(error.kind() == kind && error.to_string().contains(reason), "{error:?}");
}

#[tokio::test]
async fn queries_streams_and_confirms() {
    let server = Server::new("127.0.0.1", TlsMode::VerifyFull).await;
    let script = async {
        let mut stream = until_login(&server, &logged_in()).await;
        assert_eq!(expect(&mut stream, b'Q').await, b"IDENTIFY_SYSTEM\0");
        stream.write_all(&[message(b'D', b"\0\x02\0\0\0\x0242\xff\xff\xff\xff"), message(b'Z', b"I")].concat()).await.unwrap();
        expect(&mut stream, b'Q').await;
        for byte in [message(b'W', &[0; 3]), message(b'N', b"Mnotice\0\0"), message(b'd', b"change"), message(b'c', b"")].concat() {
            stream.write_u8(byte).await.unwrap();
            tokio::task::yield_now().await;
        }
        let update = expect(&mut stream, b'd').await;
        assert_eq!((update[0], &update[1..25], &update[33..]), (b'r', &7_u64.to_be_bytes().repeat(3)[..], &[1][..]));
        expect(&mut stream, b'X').await;
    };
    let client = async {
        let mut connection = open(&server.endpoint).await;
        assert_eq!(connection.query("IDENTIFY_SYSTEM").await.unwrap(), ["42", ""]);
        connection.start("START_REPLICATION").await.unwrap();
        assert_eq!(connection.next().await.unwrap(), "change");
        connection.confirm(7, true).await.unwrap();
        assert_eq!(connection.next().await.unwrap_err().kind(), ErrorKind::Retriable);
    };
    tokio::join!(client, script);
}

#[tokio::test]
async fn verify_ca_accepts_another_host_name_and_password_logins() {
    let server = Server::new("other.example", TlsMode::VerifyCa).await;
    for (request, password) in [(&b"\0\0\0\x03"[..], "secret".to_owned()), (b"\0\0\0\x05salt", md5_hash(b"capture", b"secret", *b"salt"))] {
        let script = async {
            let mut stream = until_login(&server, &message(b'R', request)).await;
            assert_eq!(expect(&mut stream, b'p').await, format!("{password}\0").as_bytes());
            stream.write_all(&logged_in()).await.unwrap();
        };
        tokio::join!(open(&server.endpoint), script);
    }
}

#[tokio::test]
async fn refused_certificate_is_fatal_and_explained() {
    let (server, other) = (Server::new("db.example", TlsMode::VerifyFull).await, Server::new("other", TlsMode::VerifyCa).await);
    let script = || async { server.tls.accept(until_handshake(&server, b"S").await).await.unwrap_err() };
    assert_fails(&server.endpoint, script(), ErrorKind::Failed, r#""CN=db.example" is not valid for name "127.0.0.1""#).await;
    let untrusting = Endpoint { port: server.endpoint.port, ..other.endpoint.clone() };
    assert_fails(&untrusting, script(), ErrorKind::Failed, "neither in the trust store").await;
}

#[tokio::test]
async fn server_without_tls_receives_no_login() {
    let server = Server::new("127.0.0.1", TlsMode::VerifyFull).await;
    let script = async { assert_eq!(until_handshake(&server, b"N").await.read(&mut [0]).await.unwrap(), 0) };
    assert_fails(&server.endpoint, script, ErrorKind::Failed, "does not offer TLS").await;
}

#[tokio::test]
async fn bytes_before_the_handshake_are_not_part_of_the_session() {
    let server = Server::new("127.0.0.1", TlsMode::VerifyFull).await;
    let script = async { server.tls.accept(until_handshake(&server, &[b"S".to_vec(), logged_in()].concat()).await).await.unwrap_err() };
    assert_fails(&server.endpoint, script, ErrorKind::Retriable, "corrupt message").await;
}

#[tokio::test]
async fn login_failures_are_classified() {
    let server = Server::new("127.0.0.1", TlsMode::VerifyFull).await;
    let cases = [
        (message(b'E', b"C28P01\0Mwrong password\0\0"), ErrorKind::Failed, "wrong password (SQLSTATE 28P01)"),
        (message(b'E', b"C57P03\0Mstarting up\0Dwait\0\0"), ErrorKind::Retriable, "starting up: wait"),
        (message(b'R', &[0, 0, 0, 7]), ErrorKind::Failed, "authentication method"),
        // The server must prove that it knows the password before it accepts the login.
        ([message(b'R', b"\0\0\0\x0aSCRAM-SHA-256\0\0"), logged_in()].concat(), ErrorKind::Retriable, "during the login"),
        (b"d\x50\0\0\0".to_vec(), ErrorKind::Retriable, "1342177281 bytes exceeds the limit"),
    ];
    for (response, kind, reason) in cases {
        assert_fails(&server.endpoint, until_login(&server, &response), kind, reason).await;
    }
}

#[tokio::test]
async fn the_warning_about_a_missing_publication_ends_the_stream_before_the_next_keepalive() {
    let server = Server::new("127.0.0.1", TlsMode::VerifyFull).await;
    let warning = |routine: &str| message(b'N', format!("VWARNING\0C55000\0Mtext\0R{routine}\0\0").as_bytes());
    let messages = [logged_in(), warning("other"), message(b'd', b"change"), warning("LoadPublications"), message(b'd', b"k")].concat();
    let (mut connection, _stream) = tokio::join!(open(&server.endpoint), until_login(&server, &messages));
    assert_eq!(connection.next().await.unwrap(), "change");
    let error = connection.next().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Failed && error.to_string().contains("changes may be missing"), "{error:?}");
}
