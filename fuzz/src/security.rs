//! The parsers of SASL messages, JAAS configurations, principal mapping rules, JSON Web Tokens and JKS stores.

use milena_security::kerberos::NameRules;
use milena_security::oauth::Validator;
use milena_security::sasl::scram::{Challenge, ClientFirst, Hash};
use milena_security::sasl::{oauthbearer, plain};
use milena_security::tls::{ClientTls, MappingRules};
use milena_security::{ClientSecurity, Options, Secret, jaas, read_file};

/// Two messages, separated by a line feed. Every mechanism's server and the SCRAM client read them, and none of them authenticates.
pub fn sasl(input: &[u8]) {
    let mut messages = input.splitn(2, |byte| *byte == b'\n');
    let (first, second) = (messages.next().unwrap_or_default(), messages.next().unwrap_or_default());
    let entries = jaas::parse_entries("module required user_ann=secret;").expect("valid");
    if let Ok(user) = plain::Users::new(&entries[0]).authenticate(first) {
        assert!(user == "ann" && first.ends_with(b"\0ann\0secret"));
    }
    if let Ok(message) = oauthbearer::ClientFirst::parse(first) {
        assert!(!message.token.expose().contains('\x01'));
    }
    if let Ok(message) = ClientFirst::parse(first) {
        let challenge = Challenge::new(Hash::Sha256, message, b"salt", 4096, &[0; 24]);
        assert!(challenge.verify(second, Some(&Hash::Sha256.keys(b"unknown to the fuzzer"))).is_err());
        assert!(challenge.verify(second, None).is_err());
    }
    let options =
        [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "SCRAM-SHA-256"), ("sasl.username", "u"), ("sasl.password", "p")];
    let credentials = ClientSecurity::load(&options.into_iter().collect(), &read_file).expect("valid").sasl.expect("a SASL protocol");
    let mut client = credentials.start(0, &[0; 24], &read_file).expect("SCRAM needs no token");
    if client.step(first).is_ok() {
        assert!(client.step(second).is_err(), "a server that does not know the password is never accepted");
    }
}

/// A JAAS file, or the value of `sasl.jaas.config`. What parses as entries parses the same inside a section.
pub fn jaas(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let _ = jaas::parse_file(&text);
    if let Ok(entries) = jaas::parse_entries(&text) {
        assert_eq!(jaas::parse_file(&format!("Section {{ {text}\n}};")).expect("valid")["Section"], entries);
    }
}

/// A subject and mapping rules, separated by a line feed. A final `DEFAULT` changes only what no rule matches.
pub fn mapping_rules(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (subject, rules) = text.split_once('\n').unwrap_or(("", &text));
    if let (Ok(parsed), Ok(with_default)) = (rules.parse::<MappingRules>(), format!("{rules},DEFAULT").parse::<MappingRules>()) {
        assert_eq!(with_default.apply(subject), parsed.apply(subject).or(Some(subject.to_owned())));
    }
}

/// A key set and a token, separated by a line feed.
pub fn token(input: &[u8]) {
    const NOW_MS: i64 = 1_000_000;
    let text = String::from_utf8_lossy(input);
    let (keys, token) = text.split_once('\n').unwrap_or((&text, ""));
    let options = [("sasl.oauthbearer.jwks.endpoint.url", "file:keys")].into_iter().collect();
    let Ok(validator) = Validator::load(NOW_MS, &options, &Options::default(), &|_| Ok(keys.into())) else { return };
    if let Ok(subject) = validator.validate(NOW_MS, &Secret::new(token)) {
        assert!(!subject.name.is_empty() && subject.expires_at_ms > NOW_MS);
    }
}

/// A principal and Kerberos name rules, separated by a line feed. A user name is never empty, and has no realm or instance.
pub fn kerberos_rules(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (principal, rules) = text.split_once('\n').unwrap_or(("", &text));
    if let Ok(Ok(user)) = NameRules::parse(rules, Some("HOME".to_owned())).map(|rules| rules.apply(principal)) {
        assert!(!user.is_empty() && !user.contains(['/', '@']));
    }
}

/// A JKS trust store, whose checksum is not verified without a password.
pub fn java_key_store(input: &[u8]) {
    let options = [("ssl.truststore.location", "store")].into_iter().collect();
    let _ = ClientTls::load(&options, &|_| Ok(input.to_vec()));
}
