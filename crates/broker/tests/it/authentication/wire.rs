//! What a SASL listener does with raw frames, including hostile ones.

use std::time::Duration;

use milena_os::Os;
use milena_protocol::api::{info, request_header_version};
use milena_protocol::messages::alter_user_scram_credentials_request::{AlterUserScramCredentialsRequest, ScramCredentialUpsertion};
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use milena_protocol::messages::metadata_request::MetadataRequest;
use milena_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use milena_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use milena_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use milena_protocol::{AnyRequest, ApiKey, Encoder, ErrorCode};
use milena_security::sasl::Exchange;
use milena_security::sasl::scram::{Hash, new_salt};
use milena_security::{ClientSecurity, read_file};
use milena_testkit::{Client, TestBroker, batches, requests};
use tokio::time::Instant;

use super::{Authority, listener, sasl, set_key_store, write};

pub(super) const ANN: &[u8] = b"\0ann\0ann-secret";

pub(super) async fn start(options: &[(&str, &str)]) -> TestBroker {
    TestBroker::start_with(Os::simulated(1), &[&listener("SASL_PLAINTEXT"), options].concat()).await
}

pub(super) async fn handshake(client: &mut Client, mechanism: &str, version: i16) -> i16 {
    client.call(&SaslHandshakeRequest { mechanism: mechanism.to_owned() }, version).await.unwrap().error_code
}

pub(super) async fn authenticate(client: &mut Client, message: &[u8]) -> SaslAuthenticateResponse {
    client.call_newest(&SaslAuthenticateRequest { auth_bytes: message.to_vec().into(), ..Default::default() }).await.unwrap()
}

pub(super) async fn after_handshake(broker: &TestBroker, mechanism: &str) -> Client {
    let mut client = broker.client().await;
    assert_eq!(handshake(&mut client, mechanism, 1).await, 0);
    client
}

pub(super) async fn logged_in(broker: &TestBroker) -> Client {
    let mut client = after_handshake(broker, "PLAIN").await;
    assert_eq!(authenticate(&mut client, ANN).await.error_code, 0);
    client
}

fn framed(bytes: &[u8]) -> Vec<u8> {
    [&i32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

pub(super) fn upsertion(user: &str, iterations: i32) -> ScramCredentialUpsertion {
    let salt = new_salt(&[1; 24]);
    let salted_password = Hash::Sha256.salted_password(b"secret", &salt, iterations.unsigned_abs()).into();
    ScramCredentialUpsertion { name: user.to_owned(), mechanism: 1, iterations, salt: salt.into(), salted_password, ..Default::default() }
}

pub(super) async fn upsert(broker: &TestBroker, upsertions: Vec<ScramCredentialUpsertion>) -> Vec<ErrorCode> {
    let response = logged_in(broker).await.call_newest(&AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await;
    response.unwrap().results.iter().map(|result| ErrorCode::from_i16(result.error_code).unwrap()).collect()
}

pub(super) fn scram(user: &str, password: &str) -> Exchange {
    let security = ClientSecurity::load(&sasl("SCRAM-SHA-256", user, password).into_iter().collect(), &read_file).unwrap();
    security.sasl.unwrap().start(0, &[b'n'; 24], &read_file).unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_api_but_api_versions_closes_an_unauthenticated_connection() {
    let controller = [
        ("listeners", "CLIENT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("controller.listener.names", "CONTROLLER"),
        ("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
        ("listener.name.controller.plain.sasl.jaas.config", super::PLAIN_USERS),
    ];
    let broker = start(&controller).await;
    logged_in(&broker).await.call_newest(&requests::create_topic("t", 1, &[])).await.unwrap();
    let (offset, mut refused) = (broker.server().broker().node.image().offset(), 0);
    let keys =
        milena_requests::api::permissions().map(|(key, _)| key).filter(|key| ![ApiKey::ApiVersions, ApiKey::SaslHandshake].contains(key));
    for (key, address) in keys.flat_map(|key| [(key, broker.address()), (key, broker.server().controller_addresses()[0])]) {
        let (version, mut frame) = (info(key).accepts.1, Encoder::new());
        [key.code(), version, 0, 0, -1].into_iter().for_each(|field| frame.i16(field));
        frame.buf.extend((request_header_version(key, version) >= 2).then_some(0));
        AnyRequest::default_of(key).encode(&mut frame, version).unwrap();
        for has_handshake in [false, key != ApiKey::SaslAuthenticate] {
            let mut client = Client::connect(&broker.os().net, address).await.unwrap();
            assert_eq!(client.call(&ApiVersionsRequest::default(), 0).await.unwrap().error_code, 0);
            assert!(!has_handshake || handshake(&mut client, "PLAIN", 1).await == 0);
            client.send_bytes(&framed(&frame.buf)).await.unwrap();
            client.closed().await.unwrap_or_else(|error| panic!("{key:?}: {error}"));
            refused += 1;
        }
    }
    assert_eq!(broker.server().broker().node.metrics.authentications_failed.get(), refused);
    let mut client = broker.client().await;
    client.send(&requests::produce("t", batches::of_values(0, &[b"v"])), 9).await.unwrap();
    client.closed().await.unwrap();
    let fetched = logged_in(&broker).await.call(&requests::fetch("t", 0, 1024), 12).await.unwrap();
    assert_eq!((fetched.responses[0].partitions[0].high_watermark, broker.server().broker().node.image().offset()), (0, offset));
}

#[tokio::test(start_paused = true)]
async fn sasl_requests_out_of_place_are_refused() {
    let broker = start(&[]).await;
    let mut client = broker.client().await;
    let response = client.call(&SaslHandshakeRequest { mechanism: "GSSAPI".to_owned() }, 1).await.unwrap();
    assert_eq!((response.error_code, response.mechanisms.join(",").as_str()), (33, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"));
    client.closed().await.unwrap();

    let plaintext = TestBroker::start_with(Os::simulated(2), &[]).await;
    assert_eq!(handshake(&mut plaintext.client().await, "PLAIN", 1).await, ErrorCode::IllegalSaslState.code());
    for mut client in [plaintext.client().await, logged_in(&broker).await] {
        assert_eq!(authenticate(&mut client, ANN).await.error_code, ErrorCode::IllegalSaslState.code());
        client.call_newest(&MetadataRequest::default()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn after_handshake_version_0_messages_have_no_header() {
    let broker = start(&[]).await;
    assert_eq!(upsert(&broker, vec![upsertion("carol", 4096)]).await, [ErrorCode::None]);
    let (mut client, mut exchange) = (broker.client().await, scram("carol", "secret"));
    assert_eq!(handshake(&mut client, "SCRAM-SHA-256", 0).await, 0);
    let mut next = Some(exchange.first_message().to_vec());
    while let Some(message) = next {
        client.send_bytes(&framed(&message)).await.unwrap();
        next = exchange.step(&client.receive_frame().await.unwrap()).unwrap();
    }
    client.call_newest(&MetadataRequest::default()).await.unwrap();

    let mut client = broker.client().await;
    handshake(&mut client, "PLAIN", 0).await;
    client.send_bytes(&framed(b"\0ann\0wrong")).await.unwrap();
    client.closed().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unknown_user_looks_like_a_wrong_password() {
    let broker = start(&[]).await;
    upsert(&broker, vec![upsertion("carol", 8192)]).await;
    let failure = async |client: &mut Client, message: &[u8]| {
        let sent = Instant::now();
        let response = authenticate(client, message).await;
        let took = sent.elapsed();
        client.closed().await.unwrap();
        assert!(response.error_code == ErrorCode::SaslAuthenticationFailed.code() && took >= Duration::from_millis(100));
        (response, took)
    };
    let (mut failures, mut challenges) = (Vec::new(), Vec::new());
    for user in ["carol", "nobody", "nobody"] {
        let (mut client, mut exchange) = (after_handshake(&broker, "SCRAM-SHA-256").await, scram(user, "wrong"));
        let challenge = authenticate(&mut client, exchange.first_message()).await.auth_bytes;
        challenges.push(String::from_utf8(challenge.to_vec()).unwrap().split_once(',').unwrap().1.to_owned());
        failures.push(failure(&mut client, &exchange.step(&challenge).unwrap().unwrap()).await);
    }
    for message in [&b"\0ann\0wrong"[..], b"\0nobody\0wrong"] {
        failures.push(failure(&mut after_handshake(&broker, "PLAIN").await, message).await);
    }
    assert!(failures.iter().all(|failure| *failure == failures[0]), "{failures:?}");
    assert!(challenges[0] != challenges[1] && challenges[1] == challenges[2], "{challenges:?}");
    assert!(challenges.iter().all(|challenge| challenge.len() == challenges[0].len() && challenge.ends_with(",i=8192")), "{challenges:?}");
}

#[tokio::test(start_paused = true)]
async fn an_altered_or_replayed_scram_nonce_is_refused() {
    let broker = start(&[]).await;
    upsert(&broker, vec![upsertion("carol", 4096)]).await;
    let begin = async || {
        let (mut client, mut exchange) = (after_handshake(&broker, "SCRAM-SHA-256").await, scram("carol", "secret"));
        let challenge = authenticate(&mut client, exchange.first_message()).await.auth_bytes;
        (client, String::from_utf8(exchange.step(&challenge).unwrap().unwrap()).unwrap())
    };
    let ((mut first, recorded), (mut second, _), (mut third, own)) = (begin().await, begin().await, begin().await);
    assert_eq!(authenticate(&mut first, recorded.as_bytes()).await.error_code, 0);
    for (client, message) in [(&mut second, recorded), (&mut third, own.replace(",p=", "x,p="))] {
        assert!(authenticate(client, message.as_bytes()).await.error_message.unwrap().contains("nonce"));
        client.closed().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn unacceptable_credentials_fail_alone() {
    let broker = start(&[]).await;
    let upsertions = vec![
        upsertion("", 4096),
        upsertion("a", 4095),
        ScramCredentialUpsertion { iterations: 16_385, ..upsertion("b", 4096) },
        ScramCredentialUpsertion { salt: Vec::new().into(), ..upsertion("c", 4096) },
        ScramCredentialUpsertion { mechanism: 3, ..upsertion("d", 4096) },
        upsertion("e", 4096),
        upsertion("e", 4096),
        upsertion("f", 4096),
    ];
    let expected = [ErrorCode::UnsupportedSaslMechanism, ErrorCode::DuplicateResource, ErrorCode::None];
    assert_eq!(upsert(&broker, upsertions).await, [&[ErrorCode::UnacceptableCredential; 4][..], &expected].concat());
    assert_eq!(broker.server().broker().node.image().scram_credentials().map(|(user, _)| user.name.clone()).collect::<Vec<_>>(), ["f"]);
}

#[tokio::test(start_paused = true)]
async fn a_session_ends_unless_the_same_principal_logs_in_again() {
    let broker = start(&[("listener.name.client.plain.connections.max.reauth.ms", "1000")]).await;
    let mut renewed = logged_in(&broker).await;
    renewed.call_newest(&requests::create_topic("t", 1, &[])).await.unwrap();
    let (mut producer, mut consumer, mut other_user, mut other_mechanism, mut halfway) =
        (logged_in(&broker).await, logged_in(&broker).await, logged_in(&broker).await, logged_in(&broker).await, logged_in(&broker).await);
    let produce = requests::produce("t", batches::of_values(0, &[b"v"]));
    handshake(&mut halfway, "PLAIN", 1).await;
    halfway.send(&produce, 9).await.unwrap();
    halfway.closed().await.unwrap();
    handshake(&mut other_user, "PLAIN", 1).await;
    assert_eq!(authenticate(&mut other_user, b"\0admin\0admin-secret").await.error_code, ErrorCode::SaslAuthenticationFailed.code());
    assert_eq!(handshake(&mut other_mechanism, "SCRAM-SHA-256", 1).await, ErrorCode::IllegalSaslState.code());

    crate::pause(Duration::from_secs(1)).await;
    producer.send(&produce, 9).await.unwrap();
    consumer.send(&requests::fetch("t", 0, 1024), 12).await.unwrap();
    for client in [producer, consumer, other_user, other_mechanism] {
        client.closed().await.unwrap();
    }
    handshake(&mut renewed, "PLAIN", 1).await;
    assert_eq!(authenticate(&mut renewed, ANN).await.session_lifetime_ms, 1000);
    assert_eq!(renewed.call(&produce, 9).await.unwrap().responses[0].partition_responses[0].base_offset, 0);
}

#[tokio::test(start_paused = true)]
async fn oversized_and_stalled_logins_are_closed_while_others_are_served() {
    let broker = start(&[]).await;
    let sending = async |bytes: &[u8]| {
        let client = broker.client().await;
        client.send_bytes(bytes).await.unwrap();
        client
    };
    let started = Instant::now();
    for size in [(512 << 10) + 1, i32::MAX, -1] {
        sending(&size.to_be_bytes()).await.closed().await.unwrap();
    }
    let mut stalled = vec![sending(&[0]).await, after_handshake(&broker, "PLAIN").await];
    // These take all the memory for large logins.
    for _ in 0..66 {
        stalled.push(sending(&(512_i32 << 10).to_be_bytes()).await);
        crate::pause(Duration::from_millis(1)).await;
    }
    stalled.push(sending(&(512_i32 << 10).to_be_bytes()).await);
    stalled.remove(2).closed().await.unwrap();
    logged_in(&broker).await.call_newest(&MetadataRequest::default()).await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(1));
    for client in stalled {
        client.closed().await.unwrap();
    }
    assert_eq!((started.elapsed().as_secs(), broker.server().broker().node.admission.held()), (10, 0));
}

#[tokio::test(start_paused = true)]
async fn oversized_and_stalled_tls_handshakes_are_closed() {
    let key = Authority::new().issue("broker");
    let options = [("ssl.keystore.key", key.as_str()), ("ssl.keystore.certificate.chain", &key)];
    let broker = TestBroker::start_with(Os::simulated(1), &[&listener("SSL"), &options[..]].concat()).await;
    let (huge_hello, huge_record, plaintext) =
        (b"\x16\x03\x01\0\x04\x01\xff\xff\xff", b"\x16\x03\x01\xff\xff", framed(&[0, 18, 0, 0, 0, 0, 0, 0]));
    for (bytes, seconds) in [(&huge_hello[..], 0), (huge_record, 0), (&plaintext, 0), (b"\x16\x03\x01\x01\0\x01", 10)] {
        let (client, started) = (broker.client().await, Instant::now());
        client.send_bytes(bytes).await.unwrap();
        while client.stream().read(&mut [0; 64]).await.is_ok_and(|count| count > 0) {}
        assert_eq!(started.elapsed().as_secs(), seconds, "{bytes:?}");
    }
    assert_eq!(broker.server().broker().node.metrics.authentications_failed.get(), 4);
}

#[test]
fn ten_thousand_failed_logins_leave_nothing_behind() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let broker = runtime.block_on(start(&[]));
    let round = async |round: usize| {
        let mut clients = Vec::new();
        for number in 0..200 {
            let mut client = after_handshake(&broker, "PLAIN").await;
            let auth_bytes = format!("\0user-{round}-{number}\0wrong").into();
            client.send(&SaslAuthenticateRequest { auth_bytes, ..Default::default() }, 2).await.unwrap();
            clients.push(client);
        }
        let started = Instant::now();
        logged_in(&broker).await.call_newest(&MetadataRequest::default()).await.unwrap();
        assert!(started.elapsed() < Duration::from_millis(100), "another client does not wait for the failures");
        for mut client in clients {
            assert_eq!(client.receive::<SaslAuthenticateRequest>(2).await.unwrap().error_code, ErrorCode::SaslAuthenticationFailed.code());
            client.closed().await.unwrap();
        }
    };
    runtime.block_on(round(0));
    let allocated = allocation_counter::measure(|| (1..50).for_each(|number| runtime.block_on(round(number))));
    assert_eq!(broker.server().broker().node.metrics.authentications_failed.get(), 10_000);
    assert!(allocated.bytes_current < 256 << 10, "{allocated:?}");
}

#[tokio::test(start_paused = true)]
async fn dynamic_options_apply_before_the_first_connection_or_stop_startup() {
    let (os, authority) = (Os::simulated(1), Authority::new());
    let secured = [
        ("listeners", "PLAINTEXT://127.0.0.1:0,CLIENT://127.0.0.1:9093"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CLIENT:SSL"),
        ("ssl.keystore.location", "/static.pem"),
    ];
    ["/static.pem", "/dynamic.pem"].into_iter().for_each(|path| write(&os, path, &authority.issue("broker")));
    let broker = TestBroker::start_with(os.clone(), &secured).await;
    assert_eq!(set_key_store(&mut broker.client().await, "CLIENT", "/dynamic.pem").await, None);
    broker.stop().await;
    TestBroker::start_with(os.clone(), &secured).await.stop().await;
    os.disk.remove_file("/dynamic.pem".as_ref()).unwrap();
    let error = TestBroker::try_start(os, &secured).await.unwrap_err().to_string();
    assert!(error.contains("cannot read /dynamic.pem"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_salt_of_an_unknown_user_does_not_depend_on_a_password() {
    let broker = start(&[]).await;
    let mut salts = Vec::new();
    for iterations in [4096, 8192] {
        assert_eq!(upsert(&broker, vec![upsertion("admin", iterations)]).await, [ErrorCode::None]);
        let response = authenticate(&mut after_handshake(&broker, "SCRAM-SHA-256").await, b"n,,n=nobody,r=nonce").await;
        salts.push(String::from_utf8_lossy(&response.auth_bytes).split(',').nth(1).unwrap().to_owned());
    }
    assert_eq!(salts[0], salts[1]);
}

#[tokio::test(start_paused = true)]
async fn describe_configs_shows_no_secret() {
    let broker = start(&[("ssl.keystore.password", "store-secret"), ("delegation.token.secret.key", "token-secret")]).await;
    let resource =
        DescribeConfigsResource { resource_type: 4, resource_name: "1".to_owned(), configuration_keys: None, ..Default::default() };
    let request = DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
    let described = format!("{:?}", logged_in(&broker).await.call_newest(&request).await.unwrap());
    assert!(described.contains("listener.name.client.plain.sasl.jaas.config") && !described.contains("-secret"));
}

#[tokio::test(start_paused = true)]
async fn an_option_that_cannot_be_honoured_stops_startup() {
    let jaas = "listener.name.client.plain.sasl.jaas.config";
    let cases: [(&[(&str, &str)], &str); 9] = [
        (&[("sasl.enabled.mechanisms", "PLAIN,GSSAPI")], "sasl.enabled.mechanisms: GSSAPI (Kerberos)"),
        (&[("sasl.mechanism.inter.broker.protocol", "GSSAPI")], "sasl.mechanism.inter.broker.protocol: GSSAPI is not in"),
        (&[("sasl.enabled.mechanisms", "OAUTHBEARER")], "jwks.endpoint.url: OAUTHBEARER needs it"),
        (&[(jaas, "")], "PLAIN needs its users"),
        (&[(jaas, "a.PlainLoginModule required password=hunter2")], "JAAS syntax error"),
        (&[(jaas, "a.Module required a=\"${file:x}\" b=hunter2;"), ("config.providers", "file")], "config provider `file`"),
        (&[("listener.name.client.plain.sasl.server.callback.handler.class", "a.Ldap")], "`a.Ldap` needs a JVM"),
        (&[("listener.name.client.principal.builder.class", "a.Builder")], "`a.Builder` needs a JVM"),
        (&[("listener.security.protocol.map", "CLIENT:SASL_SSL")], "a TLS listener needs a key store"),
    ];
    for (options, reason) in cases {
        let os = Os::simulated(1);
        let error = TestBroker::try_start(os.clone(), &[&listener("SASL_PLAINTEXT"), options].concat()).await.unwrap_err().to_string();
        assert!(error.starts_with("listener CLIENT: ") && error.contains(reason) && !error.contains("hunter2"), "{error}");
        assert_eq!(os.sim_disk().unwrap().operations(), 0, "nothing was written");
    }
}
