//! Resolves `${provider:path:key}` placeholders (KIP-297), which keep secrets out of the config topic and the REST API.

use milena_config::providers::{self, Secrets};
use milena_security::SystemHost;

use super::Properties;
use crate::{Config, Error, Result};

/// The providers that the worker's `config.providers` names.
#[derive(Debug, Default)]
pub(crate) struct Providers(providers::Providers);

impl Providers {
    pub(crate) fn new(worker: &Properties) -> Result<Self> {
        let providers = providers::Providers::new(worker.iter().map(|(name, value)| (name.as_str(), value.as_str())), &SystemHost);
        providers.check().map_err(Error::config)?;
        Ok(Self(providers))
    }

    /// Replaces the placeholders of known providers. Others, such as `${topic}`, stay as they are, but are refused in a password.
    pub(crate) fn resolve(&self, raw: &Properties) -> Result<Config> {
        let (mut values, mut secrets) = (Properties::new(), Secrets::default());
        for (name, value) in raw {
            let value = self.0.resolve(name, value, &SystemHost, &mut secrets).map_err(Error::config)?;
            if name.contains("password") || name.contains("secret") {
                providers::require_resolved(&value).map_err(|error| Error::config(format_args!("{name}: {error}")))?;
            }
            values.insert(name.clone(), value);
        }
        Ok(Config::with_secrets(values, secrets.values().map(str::to_owned).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::clients::ClientProperties;
    use crate::config::properties;

    #[test]
    fn placeholders_resolve_only_under_the_allowed_paths() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        std::fs::create_dir(format!("{root}/allowed")).unwrap();
        std::fs::write(format!("{root}/allowed/db"), "\u{feff}pass=hunter2\r\n").unwrap();
        std::fs::write(format!("{root}/other"), "pass=x").unwrap();
        let providers = Providers::new(&properties(&[
            ("config.providers", "file"),
            ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
            ("config.providers.file.param.allowed.paths", &format!("{root}/allowed")),
        ]))
        .unwrap();
        let resolve = |value: String| providers.resolve(&properties(&[("url", &value)]));

        let config = resolve(format!("a:${{file:{root}/allowed/db:pass}}@${{topic}}${{")).unwrap();
        assert_eq!(config.get("url"), Some("a:hunter2@${topic}${"));
        assert_eq!(config.redact("login with hunter2 failed"), "login with [hidden] failed");
        assert!(resolve(format!("${{file:{root}/allowed/../other:pass}}")).unwrap_err().to_string().contains("allowed.paths"));
        assert!(resolve(format!("${{file:{root}/allowed/db:user}}")).unwrap_err().to_string().contains("user is missing"));
        std::os::unix::fs::symlink(format!("{root}/other"), format!("{root}/allowed/link")).unwrap();
        assert!(resolve(format!("${{file:{root}/allowed/link:pass}}")).unwrap_err().to_string().contains("allowed.paths"));
        assert!(providers.resolve(&properties(&[("database.password", "${vault:a}")])).unwrap_err().to_string().contains("`vault`"));
    }

    #[test]
    fn a_connector_cannot_declare_a_provider_for_its_clients() {
        let overrides =
            [("config.providers", "env"), ("config.providers.env.class", "EnvVarConfigProvider"), ("metadata.max.age.ms", "${env:A}")];
        let client = overrides.into_iter().fold(ClientProperties::default(), |client, (name, value)| client.set(name, value));
        for error in [client.client_config().err(), client.producer_config().err(), client.consumer_config().err()] {
            assert!(error.unwrap().to_string().contains("${env:A}"));
        }
    }
}
