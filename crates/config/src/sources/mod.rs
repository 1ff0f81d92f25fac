//! Merges the sources of a broker's static configuration.
//!
//! Precedence, highest first: `--override`, `MILENA_*`, the file, `KAFKA_CFG_*`, `KAFKA_*`, the defaults for running without a file.
//! The first three replace each other name by name, as in Kafka. The last three also yield to any synonym from a higher source.
//! Input that is ignored, or that probably does not mean what its author intended, produces a [`Notice`].

mod existing_data;
mod file;
mod kafka_variables;
mod notice;
mod synonyms;
#[cfg(test)]
mod tests;

use std::path::Path;

use crate::broker_config::Faults;
use crate::properties::{Properties, PropertiesError};
use crate::{BrokerConfig, Loaded, Warning};

pub use crate::encoding::EncodingError;
pub use file::parse as parse_file;
pub use notice::Notice;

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

/// Why the sources do not yield a configuration.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    #[error(transparent)]
    File(PropertiesError),
    #[error("--override: {0}")]
    Override(PropertiesError),
    #[error(transparent)]
    Invalid(#[from] Faults),
}

impl Sources<'_> {
    /// Merges the sources and validates the result.
    ///
    /// `read_meta` returns the `meta.properties` of a data directory, or `None` if it has none.
    /// `notices` is extended on failure too, since it names the variables that an invalid value may have come from.
    pub fn load(&self, read_meta: impl Fn(&Path) -> Option<Properties>, notices: &mut Vec<Notice>) -> Result<Loaded, SourceError> {
        let mut properties = file::parse(self.file.unwrap_or_default(), notices)?;
        let ignored_variables = self.apply_overrides(&mut properties)?;
        kafka_variables::apply(self.environment, &mut properties, notices);
        let host_is_given = properties.get("host.name").is_some();
        if self.file.is_none() {
            apply_defaults(&mut properties, notices);
        }
        notices.extend(synonyms::shadowed(&properties));
        notices.extend(notice::literal_values(&properties));
        let mut loaded = BrokerConfig::load(&properties)?;
        if existing_data::protect(self, &loaded.config, &mut properties, read_meta, notices) {
            loaded = BrokerConfig::load(&properties)?;
        }
        loaded.warnings.retain(|warning| host_is_given || !matches!(warning, Warning::TakenOver { name: "host.name", .. }));
        loaded.warnings.extend(ignored_variables);
        Ok(loaded)
    }

    /// Applies `MILENA_*` and `--override`. Returns a warning for each variable that names no option.
    fn apply_overrides(&self, properties: &mut Properties) -> Result<Vec<Warning>, SourceError> {
        let warnings = properties.set_environment(self.environment.iter().cloned());
        for pair in self.overrides {
            properties.set_pair(pair).map_err(SourceError::Override)?;
        }
        Ok(warnings)
    }
}

fn apply_defaults(properties: &mut Properties, notices: &mut Vec<Notice>) {
    if properties.get("listeners").is_none() && properties.get("host.name").is_none() {
        // `port` alone would bind every interface; choosing a port must not expose the broker.
        if properties.get("port").is_some() {
            properties.set("host.name", "127.0.0.1");
        }
        if synonyms::find_set(properties, "advertised.listeners").is_some() {
            notices.push(Notice::LoopbackOnly);
        }
    }
    for (name, value) in BrokerConfig::without_file().iter() {
        if synonyms::find_set(properties, name).is_none() {
            properties.set(name, value);
        }
    }
}
