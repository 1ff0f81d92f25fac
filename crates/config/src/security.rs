//! Resolves the TLS and SASL options of one listener. The security crate interprets them.

use std::collections::BTreeMap;

use crate::broker;
use crate::dynamic::{LISTENER_PREFIX, Level, Levels, base_row};
use crate::listener::SecurityProtocol;
use crate::option::Update;
use crate::value::Value;

/// The Java system property that names a JAAS file. It is accepted as an option too.
pub const JAAS_FILE: &str = "java.security.auth.login.config";
/// The Java system property that names the Kerberos configuration. It is accepted as an option too.
pub const KRB5_FILE: &str = "java.security.krb5.conf";
/// The environment variable in which Kafka's scripts take JVM flags.
pub const JVM_VARIABLE: &str = "KAFKA_OPTS";

/// The Java system properties of the default trust store, each with the option that it stands in for. They are accepted as options too.
pub const DEFAULT_TRUST_STORE: [(&str, &str); 3] = [
    ("javax.net.ssl.trustStore", "ssl.truststore.location"),
    ("javax.net.ssl.trustStorePassword", "ssl.truststore.password"),
    ("javax.net.ssl.trustStoreType", "ssl.truststore.type"),
];
pub(crate) const CLIENT_AUTH: &str = "ssl.client.auth";
pub(crate) const SUPER_USERS: &str = "super.users";
pub(crate) const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

const PREFIXES: [&str; 5] = ["ssl.", "sasl.", "delegation.token.", "milena.ssl.", "milena.oauth."];
const NAMES: [&str; 3] = ["connections.max.reauth.ms", "principal.builder.class", "security.providers"];
/// Kafka reads it without defining it as a broker option.
pub(crate) const URL_ENCODE: &str = "sasl.oauthbearer.header.urlencode";

/// Whether `name` is a TLS, SASL or delegation token option, with or without a listener prefix.
pub fn is_known(name: &str) -> bool {
    name == JAAS_FILE || name == KRB5_FILE || name.ends_with(URL_ENCODE) || base_row(name).is_some_and(|row| is_security(row.name))
}

/// Whether `name`, with or without a listener prefix, is a security option that only the file may set.
pub(crate) fn is_read_only(name: &str) -> bool {
    let is_fixed = base_row(name).is_some_and(|row| is_security(row.name) && row.update == Update::ReadOnly);
    is_fixed || name.ends_with(JAAS_FILE) || name.ends_with(KRB5_FILE) || name.ends_with(URL_ENCODE)
}

/// Whether `name` is a property of the default trust store.
pub(crate) fn is_default_trust_store(name: &str) -> bool {
    DEFAULT_TRUST_STORE.iter().any(|(property, _)| *property == name)
}

/// The JAAS file that the JVM flags `flags` name.
pub fn jaas_file_in(flags: &str) -> Option<&str> {
    let path = flags.split_whitespace().rev().find_map(|flag| flag.strip_prefix("-D")?.strip_prefix(JAAS_FILE)?.strip_prefix('='))?;
    // With `==`, Java ignores its other JAAS files.
    let path = path.trim_start_matches('=').trim_matches(['"', '\'']);
    Some(path.strip_prefix("file:").unwrap_or(path))
}

/// See [`Levels::check_client_trust`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "listener {listener} authenticates clients by certificate but has no trust store, so it would admit the certificates of every CA \
     that this system trusts; set ssl.truststore.location to your own CA"
)]
pub struct NoTrustStore {
    listener: String,
}

impl Levels {
    /// The security options that are set for `listener`, without their prefixes. One for the listener's `mechanism` overrides one for the
    /// listener, which overrides an unprefixed one.
    pub fn security_options(&self, listener: &str, mechanism: Option<&str>) -> BTreeMap<String, String> {
        let mut options = BTreeMap::new();
        for name in broker::rows().map(|row| row.name).filter(|name| is_security(name)).chain([JAAS_FILE, KRB5_FILE, URL_ENCODE]) {
            let in_file = || match broker::row(name).and_then(|row| self.file.given(row)) {
                Some(Value::Password(secret)) => Some(secret.reveal().to_owned()),
                _ => self.at(Level::File, name),
            };
            let value = self.broker.get(name).or(self.cluster.get(name)).filter(|_| !is_read_only(name)).cloned().or_else(in_file);
            options.extend(value.map(|value| (name.to_owned(), value)));
        }
        options.extend(self.prefixed_options(listener));
        options.extend(mechanism.into_iter().flat_map(|mechanism| self.prefixed_options(&format!("{listener}.{mechanism}"))));
        self.add_default_trust_store(&mut options);
        options
    }

    /// Fails if `listener` would admit the client certificates of every CA that the system trusts, because it has no trust store.
    pub fn check_client_trust(&self, listener: &str, protocol: SecurityProtocol) -> Result<(), NoTrustStore> {
        let options = self.security_options(listener, None);
        let is_set = options.get(CLIENT_AUTH).is_some_and(|value| !["", "none"].contains(&value.trim().to_lowercase().as_str()));
        let applies = protocol.has_tls() && (!protocol.has_sasl() || self.prefixed_options(listener).contains_key(CLIENT_AUTH));
        if is_set && applies && !has_trust_store(&options) { Err(NoTrustStore { listener: listener.to_owned() }) } else { Ok(()) }
    }

    /// The properties themselves are added too, for the OAuth endpoints.
    fn add_default_trust_store(&self, options: &mut BTreeMap<String, String>) {
        let is_needed = !has_trust_store(options) && self.file.others().contains_key(DEFAULT_TRUST_STORE[0].0);
        for (property, option) in DEFAULT_TRUST_STORE {
            let value = self.file.others().get(property).cloned();
            options.remove(property);
            if is_needed {
                options.remove(option);
                options.extend(value.clone().map(|value| (option.to_owned(), value)));
            }
            options.extend(value.map(|value| (property.to_owned(), value)));
        }
    }

    /// Whether `listener.name.SCOPE.OPTION` is set with a prefix in lower case, which is the only spelling that Kafka reads.
    pub fn is_set_as_for_kafka(&self, scope: &str, option: &str) -> bool {
        let name = format!("{LISTENER_PREFIX}{}.{option}", scope.to_lowercase());
        self.file.others().contains_key(&name) || self.cluster.contains_key(&name) || self.broker.contains_key(&name)
    }

    /// The options that are written as `listener.name.SCOPE.OPTION`, by `OPTION`.
    pub fn prefixed_options(&self, scope: &str) -> BTreeMap<String, String> {
        let prefix = format!("{LISTENER_PREFIX}{scope}.");
        let mut options = BTreeMap::new();
        let dynamic = self.cluster.iter().chain(self.broker.iter()).map(|entry| (entry, true));
        for ((name, value), is_dynamic) in self.file.others().iter().map(|entry| (entry, false)).chain(dynamic) {
            let split = name.split_at_checked(prefix.len()).filter(|(start, _)| start.eq_ignore_ascii_case(&prefix));
            if let Some((_, option)) = split.filter(|(_, option)| !(is_dynamic && is_read_only(option))) {
                options.insert(option.to_owned(), value.clone());
            }
        }
        options
    }
}

fn has_trust_store(options: &BTreeMap<String, String>) -> bool {
    ["ssl.truststore.location", "ssl.truststore.certificates"].iter().any(|name| options.get(*name).is_some_and(|it| !it.trim().is_empty()))
}

fn is_security(option: &str) -> bool {
    NAMES.contains(&option) || PREFIXES.iter().any(|prefix| option.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::dynamic::{DynamicConfigError, Whose, check_each};
    use crate::properties::Properties;
    use crate::{BrokerConfig, Loaded};

    fn load(text: &str) -> Loaded {
        BrokerConfig::load(&Properties::parse(text.as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn the_most_specific_option_wins() {
        let loaded = load(
            "ssl.key.password=all\nconnections.max.reauth.ms=1\nlistener.name.a.connections.max.reauth.ms=2\n\
             listener.name.a.plain.connections.max.reauth.ms=3\nlistener.name.a.ssl.keystore.location=file\n",
        );
        assert_eq!(loaded.warnings, []);
        let dynamic = BTreeMap::from([("listener.name.a.ssl.keystore.location".to_owned(), "dynamic".to_owned())]);
        let levels = Levels { broker: Arc::new(dynamic), ..Levels::of_file(loaded.config.settings) };
        for (listener, mechanism, reauth) in [("B", Some("PLAIN"), "1"), ("A", None, "2"), ("A", Some("PLAIN"), "3")] {
            let options = levels.security_options(listener, mechanism);
            assert_eq!((options["connections.max.reauth.ms"].as_str(), options["ssl.key.password"].as_str()), (reauth, "all"));
            assert_eq!(options.get("ssl.keystore.location").map(String::as_str), (listener == "A").then_some("dynamic"));
        }
    }

    #[test]
    fn a_prefix_does_not_make_a_read_only_option_dynamic() {
        for name in
            ["listener.name.a.ssl.principal.mapping.rules", "listener.name.a.oauthbearer.sasl.oauthbearer.jwks.endpoint.url", JAAS_FILE]
        {
            let dynamic = BTreeMap::from([(name.to_owned(), "DEFAULT".to_owned())]);
            assert!(matches!(check_each(&dynamic, Whose::OneBroker), Err(DynamicConfigError::ReadOnly { .. })), "{name}");
            let levels = Levels { broker: Arc::new(dynamic), ..Levels::of_file(load("").config.settings) };
            assert!(
                !levels
                    .security_options("A", Some("OAUTHBEARER"))
                    .keys()
                    .any(|option| !option.starts_with("oauthbearer.") && name.ends_with(option)),
                "{name}"
            );
        }
    }

    #[test]
    fn a_mistyped_listener_option_is_reported() {
        let warnings = load("listener.name.a.ssl.client.aut=required").warnings;
        assert!(warnings[0].to_string().ends_with("did you mean `ssl.client.auth`?"), "{warnings:?}");
    }

    #[test]
    fn the_jaas_file_is_found_among_jvm_flags() {
        assert_eq!(jaas_file_in("-Xmx1g -Djava.security.auth.login.config=/etc/jaas.conf -Da=b"), Some("/etc/jaas.conf"));
        assert_eq!(jaas_file_in("-Djava.security.auth.login.config==file:/jaas"), Some("/jaas"));
        assert_eq!(jaas_file_in("-Djava.security.auth.login.configuration=x"), None);
    }
}
