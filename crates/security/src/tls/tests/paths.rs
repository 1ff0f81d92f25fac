//! The verdict on each certificate of `tests/certificates`, and host names.

use super::*;
use crate::tls::trust::MAX_CHAIN_LENGTH;

const ADMITTED: &[&str] = &[
    "any-purpose",
    "below-expired-root",
    "below-first-twin",
    "below-intermediate",
    "below-second-twin",
    "below-version-1-root",
    "critical-policies",
    "ed25519",
    "inhibit-any-policy",
    "issuer-for-servers",
    "marked-as-ca",
    "named-like-issuer",
    "no-subject",
    "ordinary",
    "p-521",
    "pinned",
    "pss-longest-salt",
    "rsa-2048",
    "sha-512",
    "unknown-noncritical",
    "version-1",
    "version-1-below-intermediate",
    "within-directory",
    "within-dns",
    "within-uri",
];
const REFUSED: &[(&str, &str)] = &[
    ("below-leaf", r#""CN=admin" depends on the certificate "CN=app", which is not a CA"#),
    ("below-pinned", r#""CN=pinned", which is not a CA"#),
    ("below-version-1-leaf", r#""CN=app", which is not a CA"#),
    ("encryption-only", r#""CN=app" may not sign a TLS handshake"#),
    ("expired", r#""CN=app" expired on Jan  1 00:00:00 2021"#),
    ("forged", r#""CN=app" has a signature that the key of its issuer "CN=root" did not make"#),
    ("issuer-expired", r#""CN=lapsed", which expired"#),
    ("issuer-may-not-sign", "lacks keyCertSign"),
    ("issuer-rsa-1024", r#""CN=weak", which has a key that is not"#),
    ("named-like-impostor", "neither in the trust store"),
    ("no-subject-noncritical", "app.example)\" has neither a subject nor critical alternative names"),
    ("not-yet-valid", "is not valid before"),
    ("outside-directory", r#""CN=app,O=Other" has a name that the name constraints"#),
    ("outside-dns", "name constraints"),
    ("outside-uri", "name constraints"),
    ("path-too-long", r#""CN=last", which allows fewer CAs"#),
    ("path-too-long-for-root", r#""CN=short-root", which allows fewer CAs"#),
    ("policy-missing", "explicit policy"),
    ("pss-sha-1", "is signed with SHA-1"),
    ("root-may-not-sign", "lacks keyCertSign"),
    ("self-signed", r#""CN=app" was issued by "CN=app", which is neither in the trust store"#),
    ("sha-1", r#""CN=app" is signed with SHA-1"#),
    ("unknown-critical", "critical extension"),
    ("untrusted", r#""CN=foreign", which is neither in the trust store"#),
];

fn store(name: &str) -> Pairs {
    pairs(&[("ssl.keystore.location", &format!("../certificates/{name}.pem"))])
}

/// The outcome with `name` as the client's certificate, and as the server's.
fn verdicts(name: &str, version: &str) -> [Result<Option<String>, String>; 2] {
    let common = pairs(&[
        ("ssl.truststore.location", "../certificates/roots.crt"),
        ("ssl.endpoint.identification.algorithm", ""),
        ("ssl.client.auth", "required"),
        ("ssl.enabled.protocols", version),
    ]);
    let (own, other) = ([&common, &store(name)], [&common, &store("ordinary")]);
    [handshake(&other, &own, "host"), handshake(&own, &other, "host")]
}

#[test]
fn safe_certificates_are_admitted_in_both_roles() {
    for (name, version) in ADMITTED.iter().flat_map(|name| [(name, "TLSv1.2"), (name, "TLSv1.3")]) {
        assert!(verdicts(name, version).iter().all(Result::is_ok), "{name} with {version}: {:?}", verdicts(name, version));
    }
    assert_eq!(verdicts("no-subject", "TLSv1.3")[0], Ok(Some(String::new())));
}

#[test]
fn a_refusal_names_the_subject_and_the_reason() {
    let is_right = |name: &str, reason: &str| verdicts(name, "TLSv1.3").iter().all(|it| it.as_ref().is_err_and(|it| it.contains(reason)));
    let wrong: Vec<_> =
        REFUSED.iter().filter(|(name, reason)| !is_right(name, reason)).map(|(it, _)| (it, verdicts(it, "TLSv1.3"))).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_certificate_serves_only_its_purpose() {
    for (name, admitted, role) in [("client-purpose", 0, "server"), ("server-purpose", 1, "client"), ("netscape-server", 1, "client")] {
        let verdicts = verdicts(name, "TLSv1.3");
        assert!(verdicts[admitted].is_ok(), "{name}: {verdicts:?}");
        assert!(verdicts[1 - admitted].as_ref().unwrap_err().contains(&format!("is not for a TLS {role}")), "{name}: {verdicts:?}");
    }
}

#[test]
fn a_certificate_is_useless_without_its_key() {
    let (ca, provider) = (party("ca", None, as_authority), rustls::crypto::aws_lc_rs::default_provider());
    let load = |party: &Party| stores::own_key(&options(&[&party.key]), &provider, &read).unwrap().unwrap().0;
    let (server, mut stolen) = (party("server", Some(&ca), |_| {}), load(&party("ann", Some(&ca), |_| {})));
    stolen.key = load(&server).key;
    for version in ["TLSv1.2", "TLSv1.3"] {
        let options = options(&[&server.key, &ca.trust, &required(), &pairs(&[("ssl.enabled.protocols", version)])]);
        let (tls, honest) = (ServerTls::load(&options, &read).unwrap(), ClientTls::load(&options, &read).unwrap());
        let connect = |resolver| {
            let mut config = ClientConfig::clone(&honest.config);
            config.client_auth_cert_resolver = resolver;
            config.dangerous().set_certificate_verifier(Arc::new(ServerVerifier {
                trust: load_trust(&options, &provider, &read).unwrap().0,
                checks_host: false,
            }));
            tls.accepts(&ClientTls { config: Arc::new(config), ..honest.clone() })
        };
        assert!(connect(Arc::clone(&honest.config.client_auth_cert_resolver)));
        assert!(!connect(Arc::new(SingleCertAndKey::from(stolen.clone()))), "{version}");
    }
}

#[test]
fn a_chain_is_bounded_in_length_and_size() {
    let root = party("root", None, as_authority);
    let connect = |length: usize, padding: usize| {
        let mut chain: Vec<Party> = Vec::new();
        for index in 0..length {
            chain.push(party(&format!("level {index}"), chain.last().or(Some(&root)), |params| {
                as_authority(params);
                params.custom_extensions.push(rcgen::CustomExtension::from_oid_content(&[1, 2, 3], vec![0; padding]));
            }));
        }
        let certificates: String = chain.iter().map(|link| link.key[1].1.as_str()).collect();
        handshake(&[&chain[length - 1].key, &pairs(&[("ssl.keystore.certificate.chain", &certificates)])], &[&root.trust], "host")
    };
    assert_eq!(connect(MAX_CHAIN_LENGTH, 1), Ok(None));
    for refused in [connect(MAX_CHAIN_LENGTH + 1, 1), connect(2, 25_000)] {
        assert!(refused.unwrap_err().contains("comes in a chain of more than 10 certificates or 49152 bytes"));
    }
}

#[test]
fn host_names_follow_wildcards_and_name_constraints() {
    let ca = party("ca", None, as_authority);
    let names = |params: &mut CertificateParams| *params = CertificateParams::new(["*.example.org".to_owned(), "::1".to_owned()]).unwrap();
    let server = party("", Some(&ca), names);
    for (host, is_valid) in
        [("A_b.Example.org.", true), ("[::1]", true), ("example.org", false), ("a.b.example.org", false), ("::2", false)]
    {
        assert_eq!(handshake(&[&server.key], &[&ca.trust], host).is_ok(), is_valid, "{host}");
    }
    let error = handshake(&[&server.key], &[&ca.trust], "other").unwrap_err();
    assert!(error.ends_with(r#"is not valid for name "other"; its alternative names are [*.example.org, ::1]"#), "{error}");

    let constrained = party("constrained", None, |params| {
        as_authority(params);
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("example.org".to_owned())];
        params.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    let both = pairs(&[("ssl.truststore.certificates", &format!("{}{}", ca.trust[0].1, constrained.trust[0].1))]);
    for (issuer, is_valid) in [(&ca, true), (&constrained, false)] {
        let server = party("broker", Some(issuer), |params| params.subject_alt_names.clear());
        assert_eq!(handshake(&[&server.key], &[&both], "broker").is_ok(), is_valid);
    }
    let namesake = party("constrained", Some(&constrained), |_| {});
    assert!(handshake(&[&namesake.key], &[&both], "host").is_err(), "the name of its issuer does not exempt it from the constraints");
}

#[test]
fn no_altered_certificate_is_trusted() {
    use rustls::server::danger::ClientCertVerifier;
    let certificates = |name: &str| pem_certificates(&read(&Path::new("../certificates").join(name)).unwrap()).unwrap();
    let trust = Trust::new(&certificates("roots.crt"), None, &rustls::crypto::aws_lc_rs::default_provider());
    let (verifier, chain) = (ClientVerifier::new(trust, true), certificates("within-uri.pem"));
    let is_trusted =
        |chain: &[CertificateDer<'_>]| verifier.verify_client_cert(&chain[0], &chain[1..], rustls::pki_types::UnixTime::now()).is_ok();
    assert!(is_trusted(&chain));
    for (link, position) in (0..2).flat_map(|link| (0..chain[link].len()).map(move |position| (link, position))) {
        let (mut altered, mut bytes) = (chain.clone(), chain[link].to_vec());
        bytes[position] ^= 0x10;
        altered[link] = bytes.into();
        assert!(!is_trusted(&altered), "byte {position} of certificate {link}");
    }
}

#[test]
fn a_wildcard_does_not_cover_a_top_level_domain() {
    let server = party("", None, |params| *params = CertificateParams::new(["*.com".to_owned()]).unwrap());
    assert!(handshake(&[&server.key], &[&server.trust], "example.com").unwrap_err().contains("is not valid for name"));
}

#[test]
fn a_certificate_in_the_trust_store_needs_no_key_usage() {
    let own = party("own", None, |params| params.key_usages = vec![rcgen::KeyUsagePurpose::KeyEncipherment]);
    let side = [&own.key, &own.trust, &required()];
    assert_eq!(handshake(&side, &side, "host"), Ok(Some("CN=own".to_owned())));
}

#[test]
fn an_outdated_issuer_serial_and_a_stray_path_length_have_their_own_reasons() {
    let ca = party("ca", None, |params| {
        as_authority(params);
        params.serial_number = Some(2.into());
    });
    let verdict = |extension: u64, content: &[u8]| {
        let extension = rcgen::CustomExtension::from_oid_content(&[2, 5, 29, extension], content.to_vec());
        handshake(&[&party("app", Some(&ca), |params| params.custom_extensions.push(extension)).key], &[&ca.trust], "host")
    };
    // An authority key identifier with only a serial number, and basic constraints with only a path length.
    assert_eq!(verdict(35, &[0x30, 3, 0x82, 1, 2]), Ok(None));
    let (renewed, limited) = (verdict(35, &[0x30, 3, 0x82, 1, 1]).unwrap_err(), verdict(19, &[0x30, 3, 2, 1, 0]).unwrap_err());
    assert!(renewed.contains(r#"that its issuer "CN=ca" does not have"#), "{renewed}");
    assert!(limited.contains("has a path length in its basic constraints"), "{limited}");
}
