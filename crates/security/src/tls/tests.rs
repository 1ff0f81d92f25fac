mod paths;
mod revocation;

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::*;

type Pairs = Vec<(&'static str, String)>;

/// Paths are relative to `tests/stores`.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    crate::read_file(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stores").join(path))
}

fn pairs(list: &[(&'static str, &str)]) -> Pairs {
    list.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
}

fn options(parts: &[&Pairs]) -> Options {
    parts.iter().copied().flatten().cloned().collect()
}

/// Returns the user that the server sees, or the first error of either side.
fn handshake(server: &[&Pairs], client: &[&Pairs], host: &str) -> Result<Option<String>, String> {
    let tls = ServerTls::load(&options(server), &read).unwrap();
    let mut ends = [ClientTls::load(&options(client), &read).unwrap().connect(host).unwrap(), tls.accept().unwrap()];
    while let Some(from) = ends.iter().position(|end| end.wants_write()) {
        let mut bytes = Vec::new();
        ends[from].write_tls(&mut bytes).unwrap();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            ends[1 - from].read_tls(&mut rest).unwrap();
            ends[1 - from].process_new_packets().map_err(|error| format!("{error:?}: {}", explain(io::Error::other(error.clone()))))?;
        }
    }
    assert!(ends.iter().all(|end| !end.is_handshaking()));
    tls.user_of(&ends[1]).map_err(|error| error.to_string())
}

struct Party {
    issuer: Issuer<'static, KeyPair>,
    /// The options with which it presents itself, and those with which others trust it.
    key: Pairs,
    trust: Pairs,
}

fn party(name: &str, issuer: Option<&Party>, edit: impl FnOnce(&mut CertificateParams)) -> Party {
    let (mut params, key) = (CertificateParams::new(["host".to_owned()]).unwrap(), KeyPair::generate().unwrap());
    params.distinguished_name.push(DnType::CommonName, name);
    edit(&mut params);
    let pem = issuer.map_or_else(|| params.self_signed(&key), |issuer| params.signed_by(&key, &issuer.issuer)).unwrap().pem();
    // Without line breaks, as in a properties file.
    let own =
        pairs(&[("ssl.keystore.key", &key.serialize_pem().replace('\n', " ")), ("ssl.keystore.certificate.chain", &pem.replace('\n', ""))]);
    Party { issuer: Issuer::new(params, key), key: own, trust: pairs(&[("ssl.truststore.certificates", &pem)]) }
}

fn as_authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn expired(params: &mut CertificateParams) {
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
}

fn required() -> Pairs {
    pairs(&[("ssl.client.auth", "required")])
}

#[test]
fn every_store_format_gives_the_subject_that_java_gives() {
    let store = |file, password, key_password| {
        pairs(&[("ssl.keystore.location", file), ("ssl.keystore.password", password), ("ssl.key.password", key_password)])
    };
    let trust = |file, password| pairs(&[("ssl.truststore.location", file), ("ssl.truststore.password", password)]);
    let subject = String::from_utf8(read(Path::new("subject.txt")).unwrap()).unwrap();
    let cases = [
        (store("key.jks", "störe-secret", "key-secret"), trust("trust.jks", "störe-secret")),
        (store("key.jks", "störe-secret", "key-secret"), trust("trust.jks", "")),
        (store("key.p12", "store-secret", ""), trust("trust.p12", "store-secret")),
        (store("legacy.p12", "store-secret", ""), trust("ca.pem", "")),
        (store("encrypted.pem", "", "key-secret"), trust("ca.pem", "")),
        (store("legacy.pem", "", "key-secret"), trust("ca.pem", "")),
    ];
    for ((key, trust), version) in cases.iter().zip(["TLSv1.2", "TLSv1.3"].into_iter().cycle()) {
        // The certificate is of version 1, so only its common name names the host.
        let side = [key, trust, &required(), &pairs(&[("ssl.enabled.protocols", version)])];
        assert_eq!(handshake(&side, &side, "localhost").unwrap().unwrap(), subject.trim_end(), "{key:?}");
        assert!(handshake(&side, &side, "other").unwrap_err().contains("NotValidForName"));
    }
    let impostor = party("Test CA", None, as_authority);
    assert!(handshake(&[&cases[0].0], &[&impostor.trust], "localhost").unwrap_err().contains("UnknownIssuer"));
}

#[test]
fn certificates_are_checked_for_issuer_dates_and_host() {
    let (ca, other) = (party("ca", None, as_authority), party("other", None, as_authority));
    let (good, old, foreign) = (party("named", Some(&ca), |_| {}), party("old", Some(&ca), expired), party("x", Some(&other), |_| {}));
    let unchecked = pairs(&[("ssl.endpoint.identification.algorithm", "")]);
    assert_eq!(handshake(&[&good.key], &[&ca.trust], "host"), Ok(None));
    assert_eq!(handshake(&[&good.key], &[&ca.trust, &unchecked], "elsewhere"), Ok(None));
    for host in ["elsewhere", "named", "127.0.0.1"] {
        assert!(handshake(&[&good.key], &[&ca.trust], host).unwrap_err().contains("NotValidForName"), "{host}");
    }
    for (bad, reason) in [(&old, "Expired"), (&foreign, "UnknownIssuer")] {
        assert!(handshake(&[&bad.key], &[&ca.trust, &unchecked], "host").unwrap_err().contains(reason));
        assert!(handshake(&[&good.key, &ca.trust, &required()], &[&ca.trust, &bad.key], "host").unwrap_err().contains(reason));
    }
    assert!(handshake(&[&good.key, &ca.trust, &required()], &[&ca.trust], "host").unwrap_err().contains("NoCertificatesPresented"));
    let requested = pairs(&[("ssl.client.auth", "requested"), ("ssl.principal.mapping.rules", "RULE:CN=n(.*)/$1/U")]);
    assert_eq!(handshake(&[&good.key, &ca.trust, &requested], &[&ca.trust], "host"), Ok(None));
    assert_eq!(handshake(&[&good.key, &ca.trust, &requested], &[&ca.trust, &good.key], "host"), Ok(Some("AMED".to_owned())));
    assert!(handshake(&[&good.key, &ca.trust, &requested], &[&ca.trust, &ca.key], "host").unwrap_err().contains("no rule"));
}

#[test]
fn a_trusted_end_certificate_is_accepted_while_current_but_cannot_issue() {
    let (server, ann, old) = (party("server", None, as_authority), party("ann", None, |_| {}), party("old", None, expired));
    let connect =
        |trusted: &Party, client: &Party| handshake(&[&server.key, &trusted.trust, &required()], &[&server.trust, &client.key], "host");
    assert_eq!(connect(&ann, &ann), Ok(Some("CN=ann".to_owned())));
    assert!(connect(&old, &old).unwrap_err().contains("Expired"));
    assert!(connect(&ann, &party("admin", Some(&ann), |_| {})).unwrap_err().contains("UnknownIssuer"));
}

#[test]
fn options_that_cannot_be_honoured_are_named_without_secrets() {
    let valid =
        pairs(&[("ssl.keystore.location", "key.jks"), ("ssl.keystore.password", "störe-secret"), ("ssl.key.password", "key-secret")]);
    let cases = [
        ("ssl.keystore.password", "hunter2", "store password is wrong"),
        ("ssl.keystore.password", "", "store password is wrong"),
        ("ssl.key.password", "hunter2", "check ssl.key.password"),
        ("ssl.keystore.location", "key.p12", "store password is wrong"),
        ("ssl.keystore.location", "trust.jks", "no private key"),
        ("ssl.keystore.location", "subject.txt", "not in PEM, PKCS12 or JKS"),
        ("ssl.keystore.location", "-----BEGIN hunter2", "not PEM text"),
        ("ssl.keystore.location", "missing", "cannot read missing"),
        ("ssl.keystore.location", "", "needs a key store"),
        ("ssl.keystore.key", "hunter2", "ssl.keystore.key"),
        ("ssl.keystore.type", "PKCS11", "not supported"),
        ("ssl.enabled.protocols", "TLSv1.1", "must include"),
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA", "none is supported"),
        ("ssl.provider", "BCFIPS", "needs a JVM"),
        ("ssl.client.auth", "true", "not required"),
    ];
    for (name, value, reason) in cases {
        let error = ServerTls::load(&options(&[&valid, &pairs(&[(name, value)])]), &read).unwrap_err().to_string();
        assert!(error.contains(reason) && !error.contains("hunter2") && !error.contains("-secret"), "{name}: {error}");
    }
    let (one, two) = (party("a", None, |_| {}), party("a", None, |_| {}));
    let mismatched = ServerTls::load(&options(&[&vec![one.key[0].clone(), two.key[1].clone()]]), &read);
    assert!(mismatched.unwrap_err().to_string().contains("no certificate for the private key"));
}

#[test]
fn an_unsupported_key_encryption_is_named_instead_of_the_password() {
    for (file, reason) in [("md5-des.key", "with PBE-MD5-DES"), ("rc4.key", "with PBE-SHA1-RC4-128"), ("encrypted.pem", "ssl.key.password")]
    {
        let options = options(&[&pairs(&[("ssl.keystore.location", file), ("ssl.key.password", "hunter2")])]);
        let error = ServerTls::load(&options, &read).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn truncated_or_corrupt_stores_are_errors() {
    for (file, password) in [("key.jks", "störe-secret"), ("key.p12", "store-secret"), ("trust.jks", "")] {
        let intact = read(Path::new(file)).unwrap();
        let options = options(&[&pairs(&[("ssl.truststore.location", file), ("ssl.truststore.password", password)])]);
        for length in (0..intact.len() - 20).step_by(37) {
            assert!(ClientTls::load(&options, &|_| Ok(intact[..length].to_vec())).is_err(), "{file} cut at {length}");
        }
    }
}

#[test]
fn cipher_suites_are_restricted_by_their_java_names() {
    let server = party("server", None, |_| {});
    let suites = |list| pairs(&[("ssl.cipher.suites", list)]);
    let offered = suites("TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384");
    let connect = |list| handshake(&[&server.key, &offered], &[&server.trust, &suites(list)], "host");
    assert!(connect("TLS_AES_128_GCM_SHA256").is_ok() && connect("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384").is_ok());
    assert!(connect("TLS_AES_256_GCM_SHA384").unwrap_err().contains("NoCipherSuitesInCommon"));
}

#[test]
fn a_replacement_keeps_its_names_unless_changes_are_allowed() {
    let load = |party: Party| ServerTls::load(&options(&[&party.key]), &read).unwrap();
    let old = load(party("a", None, |_| {}));
    assert_eq!(load(party("a", None, |_| {})).check_replaces(&old, &Options::default()), Ok(()));
    let (renamed, without_host) = (load(party("b", None, |_| {})), load(party("a", None, |params| params.subject_alt_names.clear())));
    for (new, option) in [(renamed, "ssl.allow.dn.changes"), (without_host, "ssl.allow.san.changes")] {
        assert!(new.check_replaces(&old, &Options::default()).unwrap_err().to_string().starts_with(option));
        assert_eq!(new.check_replaces(&old, &options(&[&pairs(&[(option, "true")])])), Ok(()));
    }
}
