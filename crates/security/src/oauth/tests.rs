mod requests;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self, EcdsaKeyPair, KeyPair as _, RsaKeyPair, RsaPublicKeyComponents};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use proptest::prelude::*;
use rcgen::{KeyPair, SigningKey};
use serde_json::{Value, json};

use super::*;
use crate::{Options, Secret, read_file};

const NOW_MS: i64 = 1_000_000;

fn key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap()
}

fn key_set(id: &str, key: &KeyPair) -> Vec<u8> {
    let signing = json!({"kty": "OKP", "crv": "Ed25519", "kid": id, "x": URL_SAFE_NO_PAD.encode(key.public_key_raw())});
    json!({"keys": [{"kty": "future"}, {"kty": "oct", "kid": id, "k": "c2VjcmV0"}, signing]}).to_string().into()
}

fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> Secret {
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    Secret::new(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(sign(signed.as_bytes()))))
}

fn claims() -> Value {
    json!({"sub": "ann", "aud": ["other", "kafka"], "iss": "idp", "iat": 900, "exp": 1100})
}

fn signed(id: &str, key: &KeyPair, claims: &Value) -> Secret {
    token(&json!({"alg": "EdDSA", "kid": id}), claims, |bytes| key.sign(bytes).unwrap())
}

fn validator(key: &KeyPair, audience: &str) -> Validator {
    let options = [
        ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys"),
        ("sasl.oauthbearer.expected.audience", audience),
        ("sasl.oauthbearer.expected.issuer", "idp"),
    ];
    Validator::load(NOW_MS, &options.into_iter().collect(), &Options::default(), &|_| Ok(key_set("1", key))).unwrap()
}

#[test]
fn every_claim_is_checked() {
    let key = key();
    let validator = validator(&key, "kafka");
    let subject = Subject { name: "ann".to_owned(), expires_at_ms: 1_100_000, groups: Vec::new() };
    assert_eq!(validator.validate(NOW_MS, &signed("1", &key, &claims())), Ok(subject));
    let cases = [
        ("aud", json!("other"), TokenError::Audience),
        ("aud", Value::Null, TokenError::Audience),
        ("iss", json!("other"), TokenError::Issuer),
        ("iss", Value::Null, TokenError::Issuer),
        ("iss", json!(["idp"]), TokenError::Issuer),
        ("iat", Value::Null, TokenError::NoIssueTime),
        ("exp", json!(990), TokenError::Expired),
        ("exp", Value::Null, TokenError::Expired),
        ("nbf", json!(1031), TokenError::NotYetValid),
        ("sub", json!(" "), TokenError::NoSubject),
    ];
    for (name, value, error) in cases {
        let mut claims = claims();
        claims[name] = value;
        assert_eq!(validator.validate(NOW_MS, &signed("1", &key, &claims)), Err(error), "{claims}");
    }
    assert_eq!(self::validator(&key, "").validate(NOW_MS, &signed("1", &key, &claims())), Err(TokenError::Audience));
}

#[test]
fn only_a_signature_by_a_listed_private_key_counts() {
    let validator = validator(&key(), "kafka");
    let hmac =
        |bytes: &[u8]| aws_lc_rs::hmac::sign(&aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, b"secret"), bytes).as_ref().to_vec();
    let cases = [
        (token(&json!({"alg": "none", "kid": "1"}), &claims(), |_| Vec::new()), TokenError::Malformed),
        (token(&json!({"alg": "HS256", "kid": "1"}), &claims(), hmac), TokenError::Malformed),
        (token(&json!({"alg": "EdDSA"}), &claims(), |_| Vec::new()), TokenError::Signature),
        (token(&json!({"alg": "RS256", "kid": "1"}), &claims(), |_| vec![0; 256]), TokenError::UnknownKey),
        (signed("1", &key(), &claims()), TokenError::Signature),
        (Secret::new("[".repeat(1 << 20)), TokenError::Malformed),
    ];
    for (token, error) in cases {
        assert_eq!(validator.validate(NOW_MS, &token), Err(error));
    }
}

#[test]
fn an_unknown_key_refreshes_the_set_at_a_bounded_rate() {
    let (old, new) = (key(), key());
    let (validator, known, rotated) = (validator(&old, "kafka"), signed("1", &old, &claims()), signed("2", &new, &claims()));
    assert!(!validator.claim_refresh(NOW_MS, &known));
    assert_eq!([0, 9_999, 10_000].map(|ms| validator.claim_refresh(NOW_MS + ms, &rotated)), [true, false, true]);
    assert!(validator.refresh(NOW_MS, &|_| Ok(b"{}".to_vec())).is_err() && validator.validate(NOW_MS, &known).is_ok());
    validator.refresh(NOW_MS, &|_| Ok(key_set("2", &new))).unwrap();
    assert!(validator.validate(NOW_MS, &rotated).is_ok());
    assert_eq!(validator.validate(NOW_MS, &known), Err(TokenError::UnknownKey));
    assert!(validator.claim_refresh(NOW_MS + 3_600_000, &rotated));
}

#[test]
fn an_empty_key_set_withdraws_every_key() {
    let key = key();
    let (validator, token) = (validator(&key, "kafka"), signed("1", &key, &claims()));
    validator.refresh(NOW_MS, &|_| Ok(br#"{"keys":[]}"#.to_vec())).unwrap();
    assert_eq!(validator.validate(NOW_MS, &token), Err(TokenError::UnknownKey));
    assert!(validator.claim_refresh(NOW_MS, &token));
}

#[test]
fn only_ascii_space_is_trimmed_from_the_subject() {
    let key = key();
    for (subject, name) in [("admin\u{a0}", "admin\u{a0}"), ("\u{3000}admin", "\u{3000}admin"), (" admin\t", "admin")] {
        let mut claims = claims();
        claims["sub"] = subject.into();
        assert_eq!(validator(&key, "kafka").validate(NOW_MS, &signed("1", &key, &claims)).unwrap().name, name);
    }
}

/// The key of one of the test certificates.
fn fixture(name: &str) -> Vec<u8> {
    read_file(format!("{}/tests/certificates/{name}.pem", env!("CARGO_MANIFEST_DIR")).as_ref()).unwrap()
}

fn rsa_key() -> RsaKeyPair {
    RsaKeyPair::from_pkcs8(crate::tls::private_key("", &fixture("rsa-2048"), None).unwrap().secret_der()).unwrap()
}

fn rsa_jwk() -> Value {
    json!({"kty": "RSA", "n": URL_SAFE_NO_PAD.encode(RsaPublicKeyComponents::<Vec<u8>>::from(rsa_key().public_key()).n), "e": "AQAB"})
}

fn ecdsa_jwk(curve: &str, key: &EcdsaKeyPair) -> Value {
    let point = &key.public_key().as_ref()[1..];
    let (x, y) = point.split_at(point.len() / 2);
    json!({"kty": "EC", "crv": curve, "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)})
}

fn is_verified(jwk: &Value, token: &str) -> bool {
    jwt::Key::parse(jwk).and_then(|key| key.verifies(&jwt::Token::parse(token)?)) == Some(true)
}

#[test]
fn keys_are_read_as_kafka_reads_them() {
    let sign = |bytes: &[u8]| {
        let mut signature = vec![0; 256];
        rsa_key().sign(&signature::RSA_PKCS1_SHA256, &SystemRandom::new(), bytes, &mut signature).map(|()| signature).unwrap()
    };
    let (rs256, modulus) =
        (token(&json!({"alg": "RS256"}), &claims(), sign), URL_SAFE_NO_PAD.decode(rsa_jwk()["n"].as_str().unwrap()).unwrap());
    let cases = [
        ("n", json!(URL_SAFE_NO_PAD.encode([&[0], &modulus[..]].concat())), true),
        ("n", json!(STANDARD.encode(&modulus)), true),
        ("key_ops", json!(["verify"]), true),
        ("key_ops", json!(["encrypt"]), false),
        ("key_ops", json!("verify"), false),
        ("use", json!("enc"), false),
        ("alg", json!("RS512"), false),
    ];
    for (name, value, expected) in cases {
        let mut jwk = rsa_jwk();
        jwk[name] = value;
        assert_eq!(is_verified(&jwk, rs256.expose()), expected, "{jwk}");
    }
    let key = EcdsaKeyPair::generate(&signature::ECDSA_P521_SHA512_FIXED_SIGNING).unwrap();
    for (algorithm, expected) in [("ES512", true), ("ES256", false), ("RS512", false)] {
        let token = token(&json!({"alg": algorithm}), &claims(), |bytes| key.sign(&SystemRandom::new(), bytes).unwrap().as_ref().to_vec());
        assert_eq!(is_verified(&ecdsa_jwk("P-521", &key), token.expose()), expected, "{algorithm}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_altered_token_is_refused(position: prop::sample::Index, removed in 0..3_usize, inserted in "[.=A-Za-z0-9_é-]{0,2}") {
        let key = key();
        let original = signed("1", &key, &claims());
        let (mut altered, start) = (original.expose().to_owned(), position.index(original.expose().len() - 1));
        altered.replace_range(start..start + removed, &inserted);
        prop_assert_eq!(validator(&key, "kafka").validate(NOW_MS, &Secret::new(&altered)).is_ok(), altered == original.expose());
    }
}

/// Serves one response per connection. Returns its URL, and a thread that ends with the requests.
fn endpoint(responses: Vec<(u16, &'static str)>) -> (String, std::thread::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/token", listener.local_addr().unwrap());
    let serve = move |(status, body): (u16, &str)| {
        let (mut stream, mut request) = (BufReader::new(listener.accept().unwrap().0), String::new());
        while stream.read_line(&mut request).unwrap() > 2 {}
        let length = request.to_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
        stream.by_ref().take(length).read_to_string(&mut request).unwrap();
        write!(stream.get_mut(), "HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len()).unwrap();
        request
    };
    (url, std::thread::spawn(move || responses.into_iter().map(serve).collect()))
}

#[test]
fn a_token_is_cached_renewed_and_kept_while_the_endpoint_fails() {
    let (first, second) = (r#"{"access_token":"one","expires_in":100}"#, r#"{"access_token":"two","expires_in":100}"#);
    let (url, server) = endpoint(vec![(503, ""), (200, first), (500, ""), (200, second), (401, "hunter2")]);
    let options = [("sasl.oauthbearer.token.endpoint.url", url.as_str()), ("sasl.login.retry.backoff.ms", "1")].into_iter().collect();
    let module = [("clientId", "id"), ("clientSecret", "hunter2"), ("scope", "a&b")].into_iter().collect();
    let source = TokenSource::load(&options, &module, &read_file).unwrap();
    let token_at = |seconds: i64| source.token(seconds * 1000, &read_file).map(|(token, _)| token.expose().to_owned());
    assert_eq!([0, 79, 80, 81, 90].map(|seconds| token_at(seconds).unwrap()), ["one", "one", "one", "one", "two"]);
    let refused = token_at(190).unwrap_err();
    assert_eq!((refused.to_string().as_str(), refused.is_transient()), ("sasl.oauthbearer.token.endpoint.url: HTTP status 401", false));
    let request = &server.join().unwrap()[0];
    assert!(request.contains("Basic aWQ6aHVudGVyMg==") && request.ends_with("grant_type=client_credentials&scope=a%26b"), "{request}");
}

#[test]
fn a_token_file_holds_one_token() {
    let options = [("sasl.oauthbearer.token.endpoint.url", "file:token")].into_iter().collect();
    let source = TokenSource::load(&options, &Options::default(), &read_file).unwrap();
    assert_eq!(source.token(0, &|_| Ok("\u{feff}a.b.c\r\n".into())).unwrap().0.expose(), "a.b.c");
    assert!(source.token(0, &|_| Ok("a\x01b=c".into())).is_err() && source.token(0, &|_| Ok(Vec::new())).is_err());
}

#[test]
fn a_refused_token_is_replaced_at_once_if_it_has_worked_and_otherwise_after_a_pause() {
    let bodies = ["one", "two", "three"].map(|name| (200, &*format!(r#"{{"access_token":"{name}","expires_in":3600}}"#).leak()));
    let (url, server) = endpoint(vec![bodies[0], bodies[1], (503, ""), bodies[2]]);
    let options = [("sasl.oauthbearer.token.endpoint.url", url.as_str())].into_iter().collect();
    let source = TokenSource::load(&options, &[("clientId", "id"), ("clientSecret", "s")].into_iter().collect(), &read_file).unwrap();
    let logins = [(0, true), (1, false), (1, false), (10, false), (11, false), (20, false), (21, true), (99, true)];
    let tokens = logins.map(|(seconds, is_accepted)| {
        let (token, verdicts) = source.token(seconds * 1000, &read_file).unwrap();
        verdicts.note(is_accepted);
        token.expose().to_owned()
    });
    assert_eq!(tokens, ["one", "one", "two", "two", "two", "two", "three", "three"]);
    assert_eq!(server.join().unwrap().len(), 4);
}

fn validator_with(key: &KeyPair, options: &[(&str, &str)]) -> Validator {
    let options = options.iter().copied().chain([("sasl.oauthbearer.jwks.endpoint.url", "file:///keys")]).collect();
    Validator::load(NOW_MS, &options, &Options::default(), &|_| Ok(key_set("1", key))).unwrap()
}

#[test]
fn groups_come_only_from_the_named_claim() {
    let key = key();
    let reading = validator_with(&key, &[("sasl.oauthbearer.expected.audience", "kafka"), ("milena.oauth.groups.claim.name", "a.b/teams")]);
    let cases = [
        (json!(["x", "/y"]), Ok(vec!["x".to_owned(), "/y".to_owned()])),
        (json!("x y"), Ok(vec!["x y".to_owned()])),
        (Value::Null, Ok(Vec::new())),
        (json!(["x", 1]), Err(TokenError::Groups)),
        (json!({"x": true}), Err(TokenError::Groups)),
        (json!(vec!["x"; 1001]), Err(TokenError::Groups)),
    ];
    for (claim, expected) in cases {
        let mut claims = claims();
        claims["a.b/teams"] = claim;
        claims["groups"] = json!(["other"]);
        let token = signed("1", &key, &claims);
        assert_eq!(reading.validate(NOW_MS, &token).map(|subject| subject.groups), expected);
        assert!(validator(&key, "kafka").validate(NOW_MS, &token).unwrap().groups.is_empty());
    }
    let mut nested = claims();
    nested["a"] = json!({"b/teams": ["z"]});
    assert_eq!(reading.validate(NOW_MS, &signed("1", &key, &nested)).unwrap().groups, ["z"]);
}

#[test]
fn an_expected_audience_or_issuer_overrides_its_opt_out() {
    let key = key();
    let opt_outs = [("sasl.oauthbearer.allow.unverified.audience", "true"), ("sasl.oauthbearer.allow.unverified.issuer", "true")];
    let verdict = |option| validator_with(&key, &[opt_outs[0], opt_outs[1], option]).validate(NOW_MS, &signed("1", &key, &claims())).err();
    assert_eq!(verdict(("sasl.oauthbearer.expected.issuer", "idp")), None);
    assert_eq!(verdict(("sasl.oauthbearer.expected.issuer", "x")), Some(TokenError::Issuer));
    assert_eq!(verdict(("sasl.oauthbearer.expected.audience", "x")), Some(TokenError::Audience));
    let lacks = [validator_with(&key, &[]), validator_with(&key, &opt_outs), validator(&key, "kafka")].map(|it| it.lacks_issuer());
    assert_eq!(lacks, [true, false, false]);
}

#[test]
fn a_node_starts_whatever_the_provider_responds() {
    let keys: &str = String::from_utf8(key_set("1", &key())).unwrap().leak();
    for outage in [(503, ""), (404, ""), (200, "<html>Maintenance</html>")] {
        let (url, _) = endpoint(vec![outage, outage, (200, keys)]);
        let options = [("sasl.oauthbearer.jwks.endpoint.url", url.as_str())].into_iter().collect();
        let validator = Validator::load_despite_outage(NOW_MS, &options, &Options::default(), &read_file).unwrap();
        assert!(validator.refresh(NOW_MS, &read_file).is_err() && validator.missing_keys().is_some());
        validator.refresh(NOW_MS, &read_file).unwrap();
        assert_eq!(validator.missing_keys(), None);
    }
}

#[test]
fn an_empty_key_set_counts_as_missing() {
    let keys: &str = String::from_utf8(key_set("1", &key())).unwrap().leak();
    let (url, _) = endpoint(vec![(200, keys), (200, r#"{"keys": []}"#), (200, keys)]);
    let options = [("sasl.oauthbearer.jwks.endpoint.url", url.as_str())].into_iter().collect();
    let validator = Validator::load_despite_outage(NOW_MS, &options, &Options::default(), &read_file).unwrap();
    for is_missing in [true, false] {
        validator.refresh(NOW_MS, &read_file).unwrap();
        assert_eq!(validator.missing_keys().is_some(), is_missing);
    }
}
