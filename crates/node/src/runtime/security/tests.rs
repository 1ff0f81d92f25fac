//! Key set refreshes against a provider that stalls.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "the provider is a real socket")]

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::*;

#[tokio::test]
async fn a_stalled_key_set_endpoint_does_not_delay_reloads() {
    let provider = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut properties = BrokerConfig::without_file();
    for (name, value) in [
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:0"),
        ("inter.broker.listener.name", "SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("sasl.oauthbearer.expected.audience", "kafka"),
        ("sasl.oauthbearer.allow.unverified.issuer", "true"),
        ("sasl.oauthbearer.jwks.endpoint.url", &format!("http://{}/keys", provider.local_addr().unwrap())),
    ] {
        properties.set(name, value);
    }
    let config = BrokerConfig::load(&properties).unwrap().config;
    let serve = async {
        let mut lines = BufReader::new(provider.accept().await.unwrap().0).lines();
        while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
        let keys = format!(r#"{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "kid": "old", "x": "{}"}}]}}"#, "A".repeat(43));
        let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{keys}", keys.len());
        lines.get_mut().write_all(response.as_bytes()).await.unwrap();
    };
    let os = Os::real();
    let (security, ()) = tokio::join!(async { Security::load(&os, &config).await.unwrap() }, serve);
    let loaded = security.of_listener("SASL_PLAINTEXT").await.unwrap();
    let Verifier::OAuthBearer(validator) = &loaded.mechanisms[0].verifier else { panic!("another mechanism") };
    // Its header is {"alg":"EdDSA","kid":"new"}.
    let token = Secret::new("eyJhbGciOiJFZERTQSIsImtpZCI6Im5ldyJ9.e30.AA");
    let ((), _stalled) = tokio::join!(security.refresh_keys(validator, &token), provider.accept());
    tokio::time::timeout(Duration::from_secs(3), security.apply_dynamic_options()).await.unwrap().unwrap();
    assert_eq!(lock(&security.0.refreshes).iter().filter_map(Weak::upgrade).count(), 1, "the refresh is still in flight");
}
