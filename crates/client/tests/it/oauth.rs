//! Logins with tokens from the application's callback, against a broker that validates them.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use milena_client::admin::Admin;
use milena_client::{ClientConfig, ErrorKind, OAuthToken, Producer, ProducerRecord, Result};
use milena_os::Os;
use milena_protocol::{AnyRequest, ApiKey};
use milena_testkit::TestBroker;
use rcgen::{KeyPair, SigningKey};

use crate::fixture::{warnings, within};
use crate::proxy::Proxy;

const HOUR: Duration = Duration::from_secs(3600);

static KEY: LazyLock<KeyPair> = LazyLock::new(|| KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap());

async fn start() -> TestBroker {
    let os = Os { net: Os::real().net, ..Os::in_memory() };
    let public = URL_SAFE_NO_PAD.encode(KEY.public_key_raw());
    let keys = format!(r#"{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": "{public}"}}]}}"#);
    os.disk.write_atomically(Path::new("/keys.json"), keys.as_bytes()).unwrap();
    let options = [
        ("listeners", "CLIENT://127.0.0.1:0"),
        ("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT"),
        ("inter.broker.listener.name", "CLIENT"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("listener.name.client.sasl.oauthbearer.jwks.endpoint.url", "file:/keys.json"),
        ("listener.name.client.sasl.oauthbearer.expected.audience", "kafka"),
        ("listener.name.client.sasl.oauthbearer.expected.issuer", "idp"),
    ];
    TestBroker::start_with(os, &options).await
}

/// A signed token that expires at the first whole second after `lifetime`.
fn issue(lifetime: Duration) -> OAuthToken {
    let expiry = (UNIX_EPOCH.elapsed().unwrap() + lifetime).as_secs() + 1;
    let claims = format!(r#"{{"sub": "ann", "aud": "kafka", "iss": "idp", "iat": 0, "exp": {expiry}}}"#);
    let signed = [r#"{"alg": "EdDSA", "kid": "1"}"#, &claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = URL_SAFE_NO_PAD.encode(KEY.sign(signed.as_bytes()).unwrap());
    OAuthToken::new(format!("{signed}.{signature}"), UNIX_EPOCH + Duration::from_secs(expiry))
}

fn sasl(address: impl ToString) -> ClientConfig {
    ClientConfig::new(address.to_string()).set("security.protocol", "sasl_plaintext").unwrap()
}

/// A configuration whose callback passes the number of its earlier calls to `supply`, and the count of the calls.
fn counting(config: ClientConfig, supply: fn(usize) -> Result<OAuthToken, &'static str>) -> (ClientConfig, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = calls.clone();
    let config = config.oauth_callback(move || {
        let number = counter.fetch_add(1, Ordering::Relaxed);
        async move {
            tokio::task::yield_now().await;
            Ok(supply(number)?)
        }
    });
    (config, calls)
}

async fn log_in(config: &ClientConfig) -> Result<()> {
    within(Admin::new(config.clone())?.describe_cluster()).await.map(drop)
}

#[tokio::test]
async fn clients_share_a_token_and_send_its_extensions() {
    let broker = start().await;
    let proxy = Proxy::start(&broker.address().to_string());
    let (config, calls) = counting(sasl(&proxy.address), |_| Ok(issue(HOUR).extension("logicalCluster", "lkc-1")));
    tokio::try_join!(log_in(&config), log_in(&config)).unwrap();
    assert_eq!(calls.load(Ordering::Relaxed), 1);
    let AnyRequest::SaslAuthenticate(request) = proxy.seen(ApiKey::SaslAuthenticate).remove(0).request else { unreachable!() };
    assert!(request.auth_bytes.ends_with(b"\x01logicalCluster=lkc-1\x01\x01"));
    assert!(!format!("{:?}", OAuthToken::new("secret", UNIX_EPOCH).extension("name", "secret")).contains("secret"));
    broker.stop().await;
}

#[tokio::test]
async fn a_producer_outlives_its_first_token() {
    let broker = start().await;
    let (config, calls) = counting(sasl(broker.address()), |number| Ok(issue(if number == 0 { Duration::from_secs(3) } else { HOUR })));
    let producer = Producer::new(config.into()).unwrap();
    let send = async || within(producer.send_and_wait(ProducerRecord::new("orders").value("paid"))).await.unwrap();
    send().await;
    let expired_at = SystemTime::now() + Duration::from_secs(4);
    while SystemTime::now() < expired_at {
        send().await;
    }
    send().await;
    assert_eq!(calls.load(Ordering::Relaxed), 2);
    broker.stop().await;
}

#[tokio::test]
async fn a_failed_call_is_repeated() {
    let broker = start().await;
    let (config, calls) = counting(sasl(broker.address()), |number| match number {
        0 => Err("the provider is restarting"),
        1 => Ok(OAuthToken::new("old", UNIX_EPOCH)),
        _ => Ok(issue(HOUR)),
    });
    assert_eq!(warnings(&["the provider is restarting"]), 0);
    log_in(&config).await.unwrap();
    assert_eq!(calls.load(Ordering::Relaxed), 3);
    assert_eq!(warnings(&["oauth_callback_failed", "the provider is restarting"]), 1);
    broker.stop().await;
}

#[tokio::test]
async fn a_callback_that_hangs_or_returns_an_invalid_token_is_reported() {
    let broker = start().await;
    let impatient = sasl(broker.address()).set("socket.connection.setup.timeout.ms", "4000").unwrap();
    let hanging = impatient.oauth_callback(std::future::pending);
    assert_eq!(warnings(&["did not return within 2000 ms"]), 0);
    tokio::select! {
        biased;
        result = log_in(&hanging) => panic!("{result:?}"),
        () = crate::fixture::until(|| warnings(&["oauth_callback_failed", "did not return within 2000 ms"]) == 1) => {}
    }

    let tokens = [
        (OAuthToken::new("", SystemTime::now() + HOUR), "the token is empty"),
        (OAuthToken::new("a\x01b", SystemTime::now() + HOUR), "characters that no token has"),
        (issue(HOUR).extension("auth", "x"), "the extension \"auth\""),
        (issue(HOUR).extension("pool", "\x01"), "the extension \"pool\""),
        (OAuthToken::new("unsigned", SystemTime::now() + HOUR), "invalid token"),
    ];
    for (token, reason) in tokens {
        let error = log_in(&sasl(broker.address()).oauth_callback(move || std::future::ready(Ok(token.clone())))).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Authentication && error.to_string().contains(reason), "{error}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn properties_that_contradict_a_callback_are_refused() {
    let create = |name, value| Admin::new(sasl("127.0.0.1:1").set(name, value)?.oauth_callback(std::future::pending)).map(drop);
    create("sasl.mechanisms", "OAUTHBEARER").unwrap();
    let contradictions = [
        ("security.protocol", "PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", "x"),
        ("sasl.oauthbearer.token.endpoint.url", "file:/token"),
        ("sasl.oauthbearer.extensions", "a=b"),
    ];
    for (name, value) in contradictions {
        let error = create(name, value).unwrap_err();
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(name), "{error}");
    }
}
