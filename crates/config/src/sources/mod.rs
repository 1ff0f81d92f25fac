//! Merges the sources of a broker's static configuration.
//!
//! Precedence, highest first: `--override`, `MILENA_*`, the file, `KAFKA_CFG_*`, `KAFKA_*`, JVM flags, the variables of Kafka's container
//! images, the defaults. A file that starts with [`DEFAULTS_MARKER`] supplies only defaults.
//! The first three replace each other name by name, as in Kafka. The others also yield to any synonym from a higher source.
//! Input that is ignored, or that probably does not mean what its author intended, produces a [`Notice`].
//!
//! Invariant: a security setting is honoured or produces a [`Refusal`], unless `--override` or a `MILENA_*` variable replaces it.
//!
//! Reading order: this file, `merge`, `kafka_variables`, `images`, `bitnami`, `defaults`, `exposure`.

mod bitnami;
mod defaults;
mod exposure;
mod file;
mod images;
mod kafka_variables;
mod listeners;
mod merge;
mod migration;
mod notice;
#[cfg(test)]
mod security_tests;
mod synonyms;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::merge::Merge;
use crate::broker::METRICS_SECURITY_PROTOCOL;
use crate::broker_config::{Fault, Faults};
use crate::environment::{Names, is_option};
use crate::properties::{Properties, PropertiesError};
use crate::providers::{self, Host, Providers, Secrets};
use crate::{BrokerConfig, Levels, Loaded, Warning, retired};

pub use bitnami::ScramUser;
pub use file::parse as parse_file;
pub use kafka_variables::is_security_variable;
pub use notice::Notice;

/// The first line of a file whose options rank below every environment variable, as those of the container image do.
pub const DEFAULTS_MARKER: &str = "#milena:defaults";

/// The raw configuration input of a process.
#[derive(Clone, Copy, Default)]
pub struct Sources<'a> {
    /// The contents of `server.properties`, if a file was named.
    pub file: Option<&'a [u8]>,
    /// Environment variables, as name and value.
    pub environment: &'a [(String, String)],
    /// `name=value` pairs from the command line.
    pub overrides: &'a [String],
}

/// What the sources yield.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Merged {
    /// The configuration.
    pub loaded: Loaded,
    /// The SCRAM credentials with which a new cluster starts.
    pub scram_users: Vec<ScramUser>,
}

/// Why the sources do not yield a configuration.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    File(PropertiesError),
    #[error("--override: {0}")]
    Override(PropertiesError),
    #[error(transparent)]
    Invalid(#[from] Faults),
}

/// Why [`Sources::load_with`] fails.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// The input is malformed, or an option is invalid.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// Settings cannot be honoured.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Refused(Vec<Refusal>),
}

/// A setting that cannot be honoured, and the remedy. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(String);

impl Sources<'_> {
    /// As [`Sources::load_with`], but input that needs a file to be read is refused.
    ///
    /// `read_meta` returns the `meta.properties` of a data directory, or `None` if it has none.
    pub fn load(&self, read_meta: impl Fn(&Path) -> Option<Properties>, notices: &mut Vec<Notice>) -> Result<Loaded, SourceError> {
        let fault = |refusal: Refusal| Fault::Refused { option: "configuration", value: refusal.0, why: "it is refused" };
        match self.merge(&WithoutFiles(self.environment), &read_meta, notices) {
            Ok(merged) => Ok(merged.loaded),
            Err(LoadError::Source(error)) => Err(error),
            Err(LoadError::Refused(refusals)) => Err(Faults(refusals.into_iter().map(fault).collect()).into()),
        }
    }

    /// Merges the sources, resolves placeholders and validates the result.
    ///
    /// `notices` is extended on failure too, since it names the variables that an invalid value may have come from.
    pub fn load_with(&self, host: &dyn Host, notices: &mut Vec<Notice>) -> Result<Merged, LoadError> {
        self.merge(host, &|directory| Properties::parse(&host.read(&directory.join("meta.properties")).ok()?).ok(), notices)
    }

    fn merge(
        &self,
        host: &dyn Host,
        read_meta: &dyn Fn(&Path) -> Option<Properties>,
        notices: &mut Vec<Notice>,
    ) -> Result<Merged, LoadError> {
        let file = file::parse(self.file.unwrap_or_default(), notices)?;
        let is_defaults = self.file.is_some_and(|bytes| bytes.starts_with(DEFAULTS_MARKER.as_bytes()));
        let (own_file, defaults) = if is_defaults { (Properties::default(), file) } else { (file, Properties::default()) };
        let mut merge = Merge::new(self, own_file, host, notices)?;
        kafka_variables::apply(&mut merge);
        let host_is_given = merge.properties.get("host.name").is_some();
        if is_defaults {
            defaults::apply_image(&defaults, &mut merge);
        } else if self.file.is_none() {
            defaults::apply_built_in(&mut merge.properties, merge.notices);
        } else {
            defaults::apply_below_file(&mut merge, read_meta);
        }
        merge.notices.extend(synonyms::shadowed(&merge.properties));
        merge.notices.extend(notice::literal_values(&merge.properties, host));
        let secrets = resolve_placeholders(&mut merge);
        images::apply_jvm_flags(&mut merge);
        images::apply_store_variables(&mut merge);
        let is_bitnami = bitnami::is_used(&merge) && (is_defaults || self.file.is_none());
        let scram_users = bitnami::apply(&mut merge, is_bitnami);
        exposure::refuse_weakened(&mut merge);
        let (properties, ignored_variables) = merge.finish().map_err(LoadError::Refused)?;

        let mut loaded = BrokerConfig::load(&properties).map_err(|faults| redacted(faults, &secrets))?;
        migration::check_directories(self, &loaded.config, &properties, read_meta, notices)
            .map_err(|refusal| LoadError::Refused(vec![refusal]))?;
        Arc::make_mut(&mut loaded.config.settings).secrets = secrets;
        check_client_trust(&loaded.config, is_bitnami)?;
        loaded.warnings.retain(|warning| host_is_given || !matches!(warning, Warning::TakenOver { name: "host.name", .. }));
        loaded.warnings.extend(ignored_variables);
        Ok(Merged { loaded, scram_users })
    }

    /// Applies `MILENA_*` and `--override`. Returns a warning for each variable that names no option.
    fn apply_overrides(&self, properties: &mut Properties, names: &Names) -> Result<Vec<Warning>, SourceError> {
        let warnings = properties.set_variables(self.environment, names);
        for pair in self.overrides {
            properties.set_pair(pair).map_err(SourceError::Override)?;
        }
        Ok(warnings)
    }
}

/// Skips the options of plug-ins, which nothing reads.
fn resolve_placeholders(merge: &mut Merge<'_>) -> Secrets {
    let (raw, mut secrets) = (merge.properties.clone(), Secrets::default());
    let providers = Providers::new(raw.iter(), merge.host);
    for (name, value) in
        raw.iter().filter(|(name, _)| (is_option(name) || retired::find(name).is_some()) && !providers::is_declaration(name))
    {
        match providers.resolve(name, value, merge.host, &mut secrets) {
            Ok(resolved) => merge.properties.set(name, resolved),
            Err(error) => merge.refuse(error),
        }
    }
    for overridden in &mut merge.overridden {
        if let Ok(resolved) = providers.resolve(&overridden.name, &overridden.value, merge.host, &mut Secrets::default()) {
            overridden.value = resolved;
        }
    }
    secrets
}

fn redacted(faults: Faults, secrets: &Secrets) -> LoadError {
    match secrets.options().next() {
        None => SourceError::Invalid(faults).into(),
        Some(_) => LoadError::Refused(faults.0.iter().map(|fault| Refusal(secrets.redact(&fault.to_string()))).collect()),
    }
}

/// Kafka starts without a trust store, but Bitnami's image does not.
fn check_client_trust(config: &BrokerConfig, is_bitnami: bool) -> Result<(), LoadError> {
    let levels = Levels::of_file(Arc::clone(&config.settings));
    let metrics_protocol = listeners::parse_protocol(&config.settings.get(METRICS_SECURITY_PROTOCOL));
    let metrics = config.metrics_listener.as_ref().map(|_| (listeners::METRICS, metrics_protocol));
    let mut all = config.listeners.iter().map(|listener| (listener.name.as_str(), listener.protocol)).chain(metrics);
    if let Some(fault) = all.find_map(|(name, protocol)| levels.check_client_trust(name, protocol).err()) {
        let other_remedy = if is_bitnami { ", or set KAFKA_TLS_CLIENT_AUTH=none (its default is required)" } else { "" };
        return Err(LoadError::Refused(vec![Refusal(format!("{fault}{other_remedy}"))]));
    }
    Ok(())
}

struct WithoutFiles<'a>(&'a [(String, String)]);

impl Host for WithoutFiles<'_> {
    fn read(&self, _: &Path) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn canonicalize(&self, _: &Path) -> io::Result<PathBuf> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.0.iter().find(|(variable, _)| variable == name).map(|(_, value)| value.clone())
    }
}
