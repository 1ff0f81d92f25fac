//! What reaches a client from outside its properties: config providers, JVM flags and the JVM's default trust store.

use std::collections::BTreeMap;

use milena_config::jvm::{self, Flags, Unsupported};
use milena_config::providers::{self, Host};
use milena_config::security::{DEFAULT_TRUST_STORE, JAAS_FILE};

use crate::{ConfigError, Options};

/// Adds what the JVM flags in the environment set, unless `properties` has it or its protocol does not need it. Returns the security
/// flags that a secured client cannot honour.
pub fn apply_jvm_flags(properties: &mut BTreeMap<String, String>, host: &dyn Host) -> Vec<Unsupported> {
    let protocol = properties.get("security.protocol").map(|name| name.trim().to_ascii_uppercase()).unwrap_or_default();
    if !protocol.contains("SSL") && !protocol.contains("SASL") {
        return Vec::new();
    }
    let environment: Vec<_> = jvm::VARIABLES.iter().filter_map(|name| Some(((*name).to_owned(), host.variable(name)?))).collect();
    let flags = Flags::read(&environment, properties);
    for option in flags.options.into_iter().filter(|option| option.name != JAAS_FILE || protocol.contains("SASL")) {
        properties.entry(option.name.to_owned()).or_insert(option.value);
    }
    flags.unsupported
}

impl Options {
    /// Fails if a value still has a placeholder, which would otherwise become a password.
    pub fn require_resolved(&self) -> Result<(), ConfigError> {
        self.with_prefix("").try_for_each(|(name, value)| providers::require_resolved(value).map_err(|error| ConfigError::new(name, error)))
    }

    /// These options, with the default trust store that `defaults` names if they have none of their own.
    pub(crate) fn or_default_trust_store(mut self, defaults: &Self) -> Self {
        let has_own = self.get("ssl.truststore.location").or(self.get("ssl.truststore.certificates")).is_some();
        if !has_own && defaults.get(DEFAULT_TRUST_STORE[0].0).is_some() {
            DEFAULT_TRUST_STORE.iter().for_each(|(property, option)| self.set(*option, defaults.verbatim(property).unwrap_or_default()));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::sasl::Mechanism;
    use crate::{ClientSecurity, jaas};

    #[test]
    fn a_placeholder_is_not_a_password() {
        let entry = "org.apache.kafka.common.security.plain.PlainLoginModule required username=a password=\"${vault:a}\";";
        let read = |_: &Path| Ok(format!("KafkaClient {{ {entry} }};").into_bytes());
        for credential in [("sasl.jaas.config", entry), ("sasl.password", "${vault:a}"), (JAAS_FILE, "/jaas")] {
            let options = [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.username", "a"), credential];
            let error = ClientSecurity::load(&options.into_iter().collect(), &read).unwrap_err().to_string();
            assert!(error.starts_with(credential.0) && error.contains("placeholder"), "{error}");
        }
    }

    #[test]
    fn oauth_endpoints_use_the_default_trust_store_unless_their_entry_has_one() {
        let trust_store = |entry: &str| {
            let options = [("javax.net.ssl.trustStore", "/company"), ("ssl.truststore.location", "/listener"), ("sasl.jaas.config", entry)];
            let found = jaas::find(&options.into_iter().collect(), Mechanism::OAuthBearer, &[], &crate::read_file).unwrap().unwrap();
            found.options.get("ssl.truststore.location").unwrap().to_owned()
        };
        let module = Mechanism::OAuthBearer.login_module();
        let entries = [String::new(), format!("{module} required;"), format!("{module} required ssl.truststore.location=\"/own\";")];
        assert_eq!(entries.map(|entry| trust_store(&entry)), ["/company", "/company", "/own"]);
    }
}
