//! Translates librdkafka's TLS and SASL properties into Java's, and refuses those that cannot be honoured.
//!
//! A file may serve both clients, so a Java property takes precedence over librdkafka's for the same setting.

use std::io;
use std::path::Path;

use milena_config::listener::SecurityProtocol;

use crate::{ConfigError, Options, ReadFile};

const MECHANISM: &str = "sasl.mechanism";
const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";
const TRUST: [&str; 2] = ["ssl.truststore.location", "ssl.truststore.certificates"];
const KEY: [&str; 3] = ["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.keystore.location"];

/// librdkafka's name, Java's, and the other Java properties that replace it.
const ALIASES: &[(&str, &str, &[&str])] = &[
    ("sasl.mechanisms", MECHANISM, &[]),
    ("sasl.oauthbearer.assertion.jwt.template.file", "sasl.oauthbearer.assertion.template.file", &[]),
    ("sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id", &[]),
    ("sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret", &[]),
    ("ssl.ca.location", TRUST[0], &TRUST),
    ("ssl.ca.pem", TRUST[1], &TRUST),
    ("ssl.certificate.location", KEY[1], &KEY),
    ("ssl.certificate.pem", KEY[1], &KEY),
    ("ssl.crl.location", "milena.ssl.crl.location", &[]),
    ("ssl.key.location", KEY[0], &KEY),
    ("ssl.key.pem", KEY[0], &KEY),
];

/// A property, the values that ask for nothing unusual, and the remedy for any other value.
type Refusal = (&'static str, &'static [&'static str], &'static str);

const REFUSED_WITH_TLS: &[Refusal] = &[
    ("enable.ssl.certificate.verification", &["true", "t", "1"], "certificates are always verified; name the CA in ssl.ca.location"),
    ("ssl.curves.list", &[], "the curves cannot be restricted; remove the option, and restrict them on the broker"),
    ("ssl.engine.location", &[], "OpenSSL engines cannot be loaded; use ssl.key.location"),
    ("ssl.providers", &["default"], "OpenSSL providers cannot be loaded; remove the option"),
    ("ssl.sigalgs.list", &[], "the signature algorithms cannot be restricted; remove the option, and restrict them on the broker"),
];

const ENDPOINT_TRUST: &str = "set ssl.truststore.location in the entry of sasl.jaas.config instead";
const REFUSED_WITH_OAUTH: &[Refusal] = &[
    (
        "enable.sasl.oauthbearer.unsecure.jwt",
        &["false", "f", "0"],
        "unsigned tokens are not created; set sasl.oauthbearer.token.endpoint.url",
    ),
    ("https.ca.location", &["probe"], ENDPOINT_TRUST),
    ("https.ca.pem", &[], ENDPOINT_TRUST),
    ("sasl.oauthbearer.assertion.private.key.pem", &[], "use sasl.oauthbearer.assertion.private.key.file instead"),
    (
        "sasl.oauthbearer.config",
        &[],
        "no token callback reads it; remove it, and use the Rust client's oauth_callback or set sasl.oauthbearer.token.endpoint.url",
    ),
    ("sasl.oauthbearer.extensions", &[], "set extension_NAME=\"VALUE\" in the entry of sasl.jaas.config instead"),
    ("sasl.oauthbearer.metadata.authentication.type", &["none"], "set sasl.oauthbearer.token.endpoint.url to a file: URL with the token"),
];

/// `given` with Java's names added. Only the properties that `protocol` uses are read or refused.
pub(crate) fn translate(given: &Options, protocol: SecurityProtocol, read: ReadFile<'_>) -> Result<Options, ConfigError> {
    let mut options = given.clone();
    for (alias, java, value) in aliases(given).filter(|(alias, ..)| protocol.has_tls() || alias.starts_with("sasl.")) {
        match alias {
            // The system's certificates, which are the default.
            "ssl.ca.location" if value == "probe" => {}
            "ssl.ca.location" if read(Path::new(value)).is_err_and(|error| error.kind() == io::ErrorKind::IsADirectory) => {
                return Err(ConfigError::new(alias, "it is a directory; name one PEM file, or `probe` for the system's certificates"));
            }
            "ssl.certificate.location" | "ssl.key.location" => {
                let bytes = given.file(alias, read)?.unwrap_or_default();
                options.set(java, milena_config::encoding::decode_lossy(&bytes));
            }
            _ => options.set(java, value),
        }
    }
    if given.get(IDENTIFICATION).is_some_and(|value| value.eq_ignore_ascii_case("none")) {
        options.set(IDENTIFICATION, "");
    }
    if protocol.has_tls() {
        refuse(given, REFUSED_WITH_TLS)?;
        if options.get(KEY[0]).is_some() != options.get(KEY[1]).is_some() && KEY.iter().all(|java| given.get(java).is_none()) {
            return Err(ConfigError::new("ssl.key.location", "set it together with ssl.certificate.location, or their .pem forms"));
        }
    }
    if protocol.has_sasl() && options.get(MECHANISM).is_some_and(|name| name.eq_ignore_ascii_case("OAUTHBEARER")) {
        refuse(given, REFUSED_WITH_OAUTH)?;
        translate_grant(&mut options)?;
    }
    Ok(options)
}

/// Whether the property `upper` replaces the differently named property `lower` of a lower layer of configuration.
///
/// Code that merges layers must remove such a property. Otherwise a Java name in the lower layer would win over librdkafka's in the upper.
pub fn replaces_property(upper: &str, lower: &str) -> bool {
    let Some((_, java, others)) = ALIASES.iter().find(|(alias, ..)| *alias == upper) else { return false };
    match ALIASES.iter().find(|(alias, ..)| *alias == lower) {
        Some((_, other, _)) => lower != upper && (other == java || TRUST.contains(java) && TRUST.contains(other)),
        None => lower == *java || others.contains(&lower),
    }
}

/// Renames the option of an error about a translated property to the name that the user wrote.
pub(crate) fn as_given(given: &Options, error: ConfigError) -> ConfigError {
    match aliases(given).find(|(_, java, _)| *java == error.option()) {
        Some((alias, ..)) => ConfigError::new(alias, error.reason()),
        None => error,
    }
}

/// The name, Java name and value of each alias that applies.
fn aliases(given: &Options) -> impl Iterator<Item = (&'static str, &'static str, &str)> {
    let applicable = ALIASES.iter().filter(|(_, java, others)| others.iter().chain([java]).all(|name| given.get(name).is_none()));
    applicable.filter_map(|(alias, java, _)| Some((*alias, *java, given.get(alias)?)))
}

fn refuse(given: &Options, refusals: &[Refusal]) -> Result<(), ConfigError> {
    let is_refused = |(name, allowed, _): &&Refusal| {
        given.get(name).is_some_and(|value| !allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(value)))
    };
    refusals.iter().find(is_refused).map_or(Ok(()), |(name, _, remedy)| Err(ConfigError::new(name, remedy)))
}

fn translate_grant(options: &mut Options) -> Result<(), ConfigError> {
    const GRANT: &str = "sasl.oauthbearer.grant.type";
    const BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
    const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
    match options.get(GRANT).filter(|_| options.get(RETRIEVER).is_none()) {
        None | Some("client_credentials") => {}
        Some(BEARER) => options.set(RETRIEVER, "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever"),
        Some(other) => return Err(ConfigError::new(GRANT, format_args!("`{other}` is neither client_credentials nor {BEARER}"))),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClientSecurity;

    fn translated(protocol: SecurityProtocol, properties: &[(&str, &str)]) -> Result<Options, ConfigError> {
        let read = |path: &Path| Ok(format!("contents of {}", path.display()).into_bytes());
        translate(&properties.iter().copied().collect(), protocol, &read)
    }

    #[test]
    fn tls_files_become_java_properties_unless_those_are_set() {
        let files =
            [("ssl.ca.location", "ca"), ("ssl.key.location", "key"), ("ssl.certificate.location", "cert"), (IDENTIFICATION, "none")];
        let options = translated(SecurityProtocol::Ssl, &files).unwrap();
        let found = [TRUST[0], KEY[0], KEY[1], IDENTIFICATION].map(|name| options.verbatim(name));
        assert_eq!(found, ["ca", "contents of key", "contents of cert", ""].map(Some));
        let both = translated(SecurityProtocol::Ssl, &[&files[..], &[(TRUST[1], "pem"), (KEY[2], "store")]].concat()).unwrap();
        assert_eq!([TRUST[0], KEY[0], KEY[1]].map(|name| both.get(name)), [None; 3]);
        assert!(translated(SecurityProtocol::Ssl, &files[..2]).is_err());
    }

    #[test]
    fn a_directory_of_certificates_is_refused_with_a_remedy() {
        let given = [("ssl.ca.location", env!("CARGO_MANIFEST_DIR"))].into_iter().collect();
        assert!(translate(&given, SecurityProtocol::Ssl, &crate::read_file).unwrap_err().reason().contains("one PEM file"));
    }

    #[test]
    fn an_alias_replaces_only_its_own_setting() {
        for lower in [TRUST[0], TRUST[1], "ssl.ca.pem"] {
            assert!(replaces_property("ssl.ca.location", lower), "{lower}");
        }
        assert!(replaces_property("ssl.key.location", KEY[2]) && replaces_property("sasl.mechanisms", MECHANISM));
        for lower in ["ssl.certificate.location", "ssl.key.location", "ssl.key.password", TRUST[0]] {
            assert!(!replaces_property("ssl.key.location", lower), "{lower}");
        }
    }

    #[test]
    fn a_property_is_refused_only_where_it_would_apply() {
        for (name, ..) in REFUSED_WITH_TLS.iter().chain(REFUSED_WITH_OAUTH) {
            let properties = [("sasl.mechanisms", "OAUTHBEARER"), (name, "other")];
            assert_eq!(translated(SecurityProtocol::SaslSsl, &properties).unwrap_err().option(), *name);
            assert!(translated(SecurityProtocol::Plaintext, &properties).is_ok());
            assert!(ClientSecurity::PROPERTIES.contains(name), "{name}");
        }
        assert!(ALIASES.iter().all(|(alias, ..)| ClientSecurity::PROPERTIES.contains(alias)));
    }
}
