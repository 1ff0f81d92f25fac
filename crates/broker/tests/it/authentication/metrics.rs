//! TLS and logins on the metrics listener.

#![allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "the scraper is an outside client on a real socket")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_os::Os;
use milena_security::tls::ClientTls;

use super::{Authority, PLAIN_USERS, write};
use crate::door;

const USERS: (&str, &str) = (
    "listener.name.metrics.plain.sasl.jaas.config",
    "org.apache.kafka.common.security.plain.PlainLoginModule required user_prometheus=\"a:b\";",
);

/// The response to a GET over TLS, or an empty text if the handshake fails.
fn get(address: SocketAddr, trusted: &str, path: &str, credentials: Option<&str>) -> String {
    let options = [("ssl.truststore.type", "PEM"), ("ssl.truststore.certificates", trusted)].into_iter().collect();
    let mut tls = ClientTls::load(&options, &milena_security::read_file).unwrap().connect("127.0.0.1").unwrap();
    let header = credentials.map(|pair| format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(pair))).unwrap_or_default();
    write!(tls.writer(), "GET {path} HTTP/1.1\r\n{header}\r\n").unwrap();
    let (mut socket, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    while tls.complete_io(&mut socket).is_ok_and(|progress| progress != (0, 0)) && tls.reader().read_to_string(&mut response).is_err() {}
    response
}

#[tokio::test]
async fn metrics_need_tls_and_a_login_but_probes_get_their_status() {
    let (os, authority) = (Os { net: Os::real().net, ..Os::in_memory() }, Authority::new());
    write(&os, "/metrics.pem", &authority.issue("node"));
    let options = [
        ("metrics.listener", "127.0.0.1:0"),
        ("milena.metrics.security.protocol", "SASL_SSL"),
        ("listener.name.metrics.ssl.keystore.type", "PEM"),
        ("listener.name.metrics.ssl.keystore.location", "/metrics.pem"),
        USERS,
    ];
    let (server, _) = door::broker(&os, &options).await;
    let address = server.metrics_address().unwrap();
    let checks = move || {
        let get = |path, credentials| get(address, &authority.certificate, path, credentials);
        assert!(get("/metrics", Some("prometheus:a:b")).contains("\nmilena_partitions "));
        for credentials in [None, Some("prometheus:a"), Some("nobody:a:b"), Some("prometheus"), Some(":")] {
            let started = std::time::Instant::now();
            let response = get("/metrics", credentials);
            assert!(started.elapsed().as_millis() >= 100);
            assert!(response.starts_with("HTTP/1.1 401 ") && !response.contains("milena_"), "{credentials:?}: {response}");
        }
        for path in ["/health", "/ready"] {
            let response = get(path, None);
            assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with("\r\n\r\n"), "{response}");
            assert!(get(path, Some("prometheus:a:b")).contains("serving"));
        }
        let (mut plaintext, mut response) = (TcpStream::connect(address).unwrap(), Vec::new());
        plaintext.write_all(b"GET /health HTTP/1.1\r\n\r\n").unwrap();
        let _ = plaintext.read_to_end(&mut response);
        assert!(!response.starts_with(b"HTTP"));
    };
    tokio::task::spawn_blocking(checks).await.unwrap();
}

#[tokio::test]
async fn a_metrics_listener_that_cannot_be_secured_stops_the_start() {
    for (option, named) in [
        (("milena.metrics.security.protocol", "SSL"), "ssl.keystore.location"),
        (("milena.metrics.security.protocol", "SASL_PLAINTEXT"), USERS.0),
        (USERS, "milena.metrics.security.protocol"),
    ] {
        let config = milena_testkit::broker::config(&[("metrics.listener", "127.0.0.1:0"), ("sasl.jaas.config", PLAIN_USERS), option]);
        let error = milena_broker::server::start(config, Os::in_memory()).await.map(drop).unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
}
