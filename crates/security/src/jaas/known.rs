//! The options that the entries of PLAIN, SCRAM and OAUTHBEARER may have. `kerberos::settings` checks those of GSSAPI.
//!
//! Another option may be a check that a Java plug-in performs, and ignoring it would admit clients that the plug-in refuses.

use super::Entry;
use crate::sasl::Mechanism;

/// Common in the entries of every module, and without effect in Kafka too.
const WITHOUT_EFFECT: [&str; 2] = ["debug", "serviceName"];
/// The options of strimzi-kafka-oauth, and their equivalents.
const STRIMZI: [(&str, &str); 14] = [
    ("oauth.jwks.endpoint.uri", "sasl.oauthbearer.jwks.endpoint.url"),
    ("oauth.jwks.refresh.seconds", "sasl.oauthbearer.jwks.endpoint.refresh.ms"),
    ("oauth.valid.issuer.uri", "sasl.oauthbearer.expected.issuer"),
    ("oauth.check.audience", "sasl.oauthbearer.expected.audience"),
    ("oauth.username.claim", "sasl.oauthbearer.sub.claim.name"),
    ("oauth.token.endpoint.uri", "sasl.oauthbearer.token.endpoint.url"),
    ("oauth.client.id", "sasl.oauthbearer.client.credentials.client.id"),
    ("oauth.client.secret", "sasl.oauthbearer.client.credentials.client.secret"),
    ("oauth.scope", "sasl.oauthbearer.scope"),
    ("oauth.connect.timeout.seconds", "sasl.login.connect.timeout.ms"),
    ("oauth.read.timeout.seconds", "sasl.login.read.timeout.ms"),
    ("oauth.ssl.truststore.location", "ssl.truststore.location in the entry"),
    ("oauth.ssl.truststore.password", "ssl.truststore.password in the entry"),
    ("oauth.ssl.truststore.type", "ssl.truststore.type in the entry"),
];

/// Whether `module` is that of PLAIN or SCRAM.
pub(super) fn has_passwords(module: &str) -> bool {
    module == Mechanism::Plain.login_module() || module.ends_with(".ScramLoginModule")
}

/// Returns the reason if `entry` has an unknown option. It contains no value.
pub(super) fn check_options(entry: &Entry) -> Result<(), String> {
    let is_known: fn(&str) -> bool = match entry.module.as_str() {
        module if has_passwords(module) => is_password_option,
        module if module == Mechanism::OAuthBearer.login_module() => is_oauth_option,
        _ => return Ok(()),
    };
    let unknown = entry.options.with_prefix("").map(|(name, _)| name).filter(|name| !is_known(name) && !WITHOUT_EFFECT.contains(name));
    let describe = |name: &str| match STRIMZI.iter().find(|(known, _)| *known == name) {
        Some((_, equivalent)) => format!("unknown option `{name}` (set {equivalent} instead)"),
        None => format!("unknown option `{name}` (it has no equivalent; remove it if nothing relies on it)"),
    };
    let reasons: Vec<String> = unknown.map(describe).collect();
    let module = entry.module.rsplit('.').next().unwrap_or_default();
    if reasons.is_empty() { Ok(()) } else { Err(format!("{module}: {}", reasons.join("; "))) }
}

fn is_password_option(name: &str) -> bool {
    ["username", "password", "tokenauth"].contains(&name) || name.starts_with("user_")
}

/// Kafka's listeners need an `unsecuredLogin*` option to start, even if they validate signed tokens.
fn is_oauth_option(name: &str) -> bool {
    let is_tls = (name.starts_with("ssl.") || name.starts_with("milena.ssl.")) && milena_config::security::is_known(name);
    is_tls
        || ["accessToken", "clientId", "clientSecret", "scope"].contains(&name)
        || name.starts_with("extension_")
        || name.starts_with("unsecuredLogin")
}
