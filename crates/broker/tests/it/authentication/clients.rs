//! `milena-client` against secured listeners.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use milena_client::admin::{ConfigChange, ConfigResource, NewTopic};
use milena_client::{
    ClientConfig, Consumer, ConsumerConfig, ErrorCode, OffsetReset, Producer, ProducerConfig, ProducerRecord, TopicPartition,
};
use rcgen::{CertificateRevocationListParams, KeyPair, RevokedCertParams, SigningKey};
use serde_json::json;

use super::{Authority, admin, config, log_in, on_loopback, plain, sasl, write};
use crate::authorization::AUTHORIZER;

const KEY_STORE: (&str, &str) = ("ssl.keystore.location", "/broker.pem");

fn trusting(authority: &Authority) -> [(&str, &str); 2] {
    [("security.protocol", "SSL"), ("ssl.truststore.certificates", &authority.certificate)]
}

fn presenting(key: &str) -> [(&str, &str); 2] {
    [("ssl.keystore.key", key), ("ssl.keystore.certificate.chain", key)]
}

async fn round_trip(config: ClientConfig, topic: &str, acks: &str, values: &[Vec<u8>]) {
    let producer = Producer::new(ProducerConfig::from(config.clone()).set("acks", acks).unwrap()).unwrap();
    for value in values {
        producer.send(ProducerRecord::new(topic).value(&value[..])).await.unwrap();
    }
    producer.flush().await.unwrap();
    let mut consumer = Consumer::new(ConsumerConfig::from(config).auto_offset_reset(OffsetReset::Earliest)).unwrap();
    consumer.assign([TopicPartition::new(topic, 0)]).unwrap();
    for value in values {
        let record = tokio::time::timeout(Duration::from_secs(60), consumer.recv()).await.unwrap().unwrap();
        assert!(record.value() == Some(&value[..]), "offset {}", record.offset());
    }
}

#[tokio::test]
async fn records_of_every_size_pass_through_tls() {
    let authority = Authority::new();
    let broker =
        on_loopback("SASL_SSL", &[("/broker.pem", &authority.issue("broker"))], &[KEY_STORE, ("socket.send.buffer.bytes", "8192")]).await;
    let sizes = [1, 16_300, 16_384, 70_000, 131_072, 300_000, 900_000, 5];
    let values: Vec<Vec<u8>> = sizes.iter().map(|size| (0..*size).map(|index: u32| (index % 251) as u8).collect()).collect();
    for (version, acks) in [("TLSv1.2", "all"), ("TLSv1.3", "0")] {
        let tls = [("security.protocol", "SASL_SSL"), ("ssl.enabled.protocols", version), ("send.buffer.bytes", "8192")];
        round_trip(config(&broker, &[&plain("ann")[..], &trusting(&authority), &tls].concat()), version, acks, &values).await;
    }
}

#[tokio::test]
async fn a_client_certificate_names_the_principal() {
    let authority = Authority::new();
    let options = [
        KEY_STORE,
        AUTHORIZER,
        ("super.users", "User:ann"),
        ("listener.name.client.ssl.client.auth", "required"),
        ("ssl.truststore.certificates", &authority.certificate),
        ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/L"),
    ];
    let broker = on_loopback("SSL", &[("/broker.pem", &authority.issue("broker"))], &options).await;
    let create = async |name: &str| {
        let admin = admin(&broker, &[trusting(&authority), presenting(&authority.issue(name))].concat());
        admin.try_create_topics(&[NewTopic::new(name)]).await.unwrap().remove(name).unwrap().map(drop).map_err(|error| error.code())
    };
    assert_eq!((create("Ann").await, create("Bob").await), (Ok(()), Err(Some(ErrorCode::TopicAuthorizationFailed))));

    let expired = authority.issue_with("Ann", |params| params.not_after = rcgen::date_time_ymd(2001, 1, 1));
    assert!(log_in(&broker, &[trusting(&authority), presenting(&expired)].concat()).await.unwrap_err().contains("CertificateExpired"));
    assert!(log_in(&broker, &trusting(&authority)).await.unwrap_err().contains("CertificateRequired"));
    let by_name = config(&broker, &trusting(&authority)).bootstrap_servers(format!("localhost:{}", broker.address().port()));
    let refused = milena_client::admin::Admin::new(by_name).unwrap().describe_cluster().await.unwrap_err();
    assert!(refused.to_string().contains("not valid for name"), "{refused}");
    assert!(admin(&broker, &[]).describe_cluster().await.unwrap_err().to_string().contains("responded with TLS"));
}

#[tokio::test]
async fn a_replaced_revocation_list_refuses_new_connections() {
    let (authority, issued) = (Authority::new(), rcgen::date_time_ymd(2020, 1, 1));
    let list = |serial: u64| {
        let entry = RevokedCertParams { serial_number: serial.into(), revocation_time: issued, reason_code: None, invalidity_date: None };
        let params = CertificateRevocationListParams {
            this_update: issued,
            next_update: rcgen::date_time_ymd(2100, 1, 1),
            crl_number: serial.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![entry],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        params.signed_by(&authority.issuer).unwrap().pem().unwrap()
    };
    let options = [
        KEY_STORE,
        ("ssl.client.auth", "required"),
        ("ssl.truststore.certificates", &authority.certificate),
        ("listener.name.client.milena.ssl.crl.location", "/lists.pem"),
    ];
    let broker = on_loopback("SSL", &[("/broker.pem", &authority.issue("broker")), ("/lists.pem", &list(1))], &options).await;
    let [ann, bob] = [1_u64, 2].map(|serial| authority.issue_with("user", |params| params.serial_number = Some(serial.into())));
    let log_in_as = async |key: &str| log_in(&broker, &[trusting(&authority), presenting(key)].concat()).await;
    let refused = log_in_as(&ann).await.unwrap_err();
    assert!(refused.contains(r#"the client certificate "CN=user""#) && refused.contains("it is revoked"), "{refused}");
    log_in_as(&bob).await.unwrap();
    write(broker.os(), "/lists.pem", &list(2));
    let noticed = async {
        while log_in_as(&bob).await.is_ok() {
            crate::pause(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), noticed).await.unwrap();
    log_in_as(&ann).await.unwrap();
}

#[tokio::test]
async fn certificates_are_replaced_without_a_restart() {
    let [first, second, third] = [(); 3].map(|()| Authority::new());
    let files = [("/broker.pem", &*first.issue("broker")), ("/third.pem", &third.issue("broker")), ("/renamed.pem", &third.issue("other"))];
    let broker = on_loopback("SSL", &files, &[KEY_STORE]).await;
    let everyone = [&first, &second, &third].map(|authority| authority.certificate.as_str()).concat();
    let operator = admin(&broker, &[("security.protocol", "SSL"), ("ssl.truststore.certificates", &everyone)]);
    let point_to = async |path: &str| {
        operator.alter_configs(&ConfigResource::broker(1), &[ConfigChange::set("listener.name.client.ssl.keystore.location", path)]).await
    };
    for (path, reason) in [("/missing.pem", "cannot read /missing.pem"), ("/renamed.pem", "ssl.allow.dn.changes")] {
        assert!(point_to(path).await.unwrap_err().to_string().contains(reason));
    }
    write(broker.os(), "/broker.pem", &second.issue("broker"));
    let noticed = async {
        while log_in(&broker, &trusting(&second)).await.is_err() {
            crate::pause(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), noticed).await.unwrap();
    point_to("/third.pem").await.unwrap();
    log_in(&broker, &trusting(&third)).await.unwrap();

    point_to("/third.pem").await.unwrap();
    write(broker.os(), "/third.pem", "-----BEGIN CERTIFICATE-----\nhalf");
    log_in(&broker, &trusting(&third)).await.unwrap();
}

#[tokio::test]
async fn scram_users_are_managed_through_the_admin_api() {
    let broker = on_loopback("SASL_PLAINTEXT", &[], &[]).await;
    let admin = admin(&broker, &plain("admin"));
    for (mechanism, iterations) in [("SCRAM-SHA-256", None), ("SCRAM-SHA-512", Some(8192))] {
        let carol = sasl(mechanism, "carol,=é", "pässword");
        assert!(log_in(&broker, &carol).await.unwrap_err().contains("invalid user name or password"));
        admin.set_scram_password("carol,=é", mechanism, "pässword", iterations).await.unwrap();
        log_in(&broker, &carol).await.unwrap();
    }
    let described = admin.describe_scram_credentials(None).await.unwrap();
    assert_eq!(described["carol,=é"].iter().map(|credential| credential.iterations).collect::<Vec<_>>(), [4096, 8192]);
    admin.delete_scram_credential("carol,=é", "SCRAM-SHA-256").await.unwrap();
    assert_eq!(admin.delete_scram_credential("carol,=é", "SCRAM-SHA-256").await.unwrap_err().code(), Some(ErrorCode::ResourceNotFound));
    assert!(log_in(&broker, &sasl("SCRAM-SHA-256", "carol,=é", "pässword")).await.is_err());
}

#[tokio::test]
async fn plain_users_come_from_a_jaas_file_that_is_reloaded() {
    let file = |user: &str| {
        format!("KafkaServer {{ org.apache.kafka.common.security.plain.PlainLoginModule required user_{user}={user}-secret; }};")
    };
    let options = [("listener.name.client.plain.sasl.jaas.config", ""), ("java.security.auth.login.config", "/jaas.conf")];
    let broker = on_loopback("SASL_PLAINTEXT", &[("/jaas.conf", &file("ann"))], &options).await;
    log_in(&broker, &plain("ann")).await.unwrap();
    write(broker.os(), "/jaas.conf", &file("bob"));
    let noticed = async {
        while log_in(&broker, &plain("bob")).await.is_err() {
            crate::pause(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), noticed).await.unwrap();
    assert!(log_in(&broker, &plain("ann")).await.is_err());
}

#[tokio::test]
async fn an_emptied_jaas_section_does_not_activate_the_users_that_it_overrides() {
    let entry = |user: &str| format!("org.apache.kafka.common.security.plain.PlainLoginModule required user_{user}={user}-secret;");
    let (own, general) = (format!("client.KafkaServer {{ {} }};", entry("ann")), format!("KafkaServer {{ {} }};", entry("bob")));
    let stale = entry("bob");
    let options = [
        ("listener.name.client.plain.sasl.jaas.config", ""),
        ("java.security.auth.login.config", "/jaas.conf"),
        ("sasl.jaas.config", &stale),
    ];
    let broker = on_loopback("SASL_PLAINTEXT", &[("/jaas.conf", &format!("{own}\n{general}"))], &options).await;
    for rest in [general.as_str(), ""] {
        write(broker.os(), "/jaas.conf", rest);
        crate::pause(Duration::from_secs(3)).await;
        assert!(log_in(&broker, &plain("bob")).await.is_err());
        log_in(&broker, &plain("ann")).await.unwrap();
    }
}

#[tokio::test]
async fn the_client_renews_its_session_on_the_same_connection() {
    let broker = on_loopback("SASL_PLAINTEXT", &[], &[("connections.max.reauth.ms", "500")]).await;
    let (admin, metrics) = (admin(&broker, &plain("ann")), &broker.server().broker().node.metrics);
    // A stalled test machine can let a session end, so it waits for one renewal that went as it should.
    let renewed = async {
        loop {
            let (connections, logins) = (metrics.connections_accepted.get(), metrics.authentications.get());
            crate::pause(Duration::from_millis(500)).await;
            let (one, two) = tokio::join!(admin.describe_cluster(), admin.list_topics());
            one.and(two).unwrap();
            if metrics.connections_accepted.get() == connections && metrics.authentications.get() > logins {
                return;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), renewed).await.unwrap();
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "the client reads its token from a real file")]
async fn oauth_tokens_are_checked_against_the_current_key_set() {
    let [old, new] = [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap());
    let key_set = |id: &str, key: &KeyPair| {
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": id, "x": URL_SAFE_NO_PAD.encode(key.public_key_raw())}]}).to_string()
    };
    let options = [
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("listener.name.client.sasl.oauthbearer.jwks.endpoint.url", "file:/keys.json"),
        ("listener.name.client.oauthbearer.sasl.oauthbearer.expected.audience", "kafka"),
        ("listener.name.client.sasl.oauthbearer.expected.issuer", "idp"),
    ];
    let broker = on_loopback("SASL_PLAINTEXT", &[("/keys.json", &key_set("old", &old))], &options).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let log_in_with = async |algorithm: &str, id: &str, key: &KeyPair, audience: &str| {
        let parts = [
            json!({"alg": algorithm, "kid": id}),
            json!({"sub": "ann", "iss": "idp", "aud": audience, "iat": 0, "exp": 99_999_999_999_i64}),
        ];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = if algorithm == "none" { Vec::new() } else { key.sign(signed.as_bytes()).unwrap() };
        std::fs::write(&file, format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))).unwrap();
        let url = format!("file:{}", file.path().display());
        log_in(&broker, &[&sasl("OAUTHBEARER", "", "")[..], &[("sasl.oauthbearer.token.endpoint.url", &url)]].concat()).await
    };
    log_in_with("EdDSA", "old", &old, "kafka").await.unwrap();
    for (algorithm, key, audience) in [("none", &old, "kafka"), ("EdDSA", &old, "other"), ("EdDSA", &new, "kafka")] {
        assert!(log_in_with(algorithm, "old", key, audience).await.unwrap_err().ends_with("invalid token"));
    }
    write(broker.os(), "/keys.json", &key_set("new", &new));
    log_in_with("EdDSA", "new", &new, "kafka").await.unwrap();
    assert!(log_in_with("EdDSA", "old", &old, "kafka").await.is_err());
}

/// Controllers keep such a connection to notice when the broker dies. An accepted socket looks readable before it has any input.
#[tokio::test]
async fn a_silent_connection_to_the_inter_broker_listener_is_not_a_stalled_login() {
    let broker = on_loopback("SASL_PLAINTEXT", &[], &[("milena.request.stall.timeout.ms", "50")]).await;
    let silent = broker.os().net.connect(broker.address()).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(500), silent.read(&mut [0])).await.is_err(), "it stays open");
    silent.write_all(&[0]).await.unwrap();
    assert!(matches!(silent.read(&mut [0]).await, Ok(0) | Err(_)), "the first byte starts the limit");
}
