//! Resolves the placeholders in a listener's dynamic options, with the providers of the static configuration only.
//!
//! A client with AlterConfigs sees the errors of its changes, so they must not reveal what a provider has read.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_config::providers::{self, Host, Secrets};
use milena_config::topic_config::Overrides;
use milena_config::{Levels, broker, security};
use milena_os::Os;
use milena_os::disk::Disk;
use milena_security::{ConfigError, SystemHost};

const JAAS: &str = "sasl.jaas.config";

/// Calls `load` with `levels` resolved for `listener`, and removes resolved values from its error. Blocks.
pub(super) fn with_resolved<T>(
    os: &Os,
    listener: &str,
    levels: &Levels,
    load: impl FnOnce(&Levels) -> Result<T, ConfigError>,
) -> Result<T, ConfigError> {
    let (host, prefix) = (OsHost(os), format!("listener.name.{}.", listener.to_lowercase()));
    let is_own = |name: &str| security::is_known(name) && (!name.starts_with("listener.name.") || name.to_lowercase().starts_with(&prefix));
    let (mut dynamic, mut secrets) = (Overrides::clone(&levels.broker), Secrets::default());
    for (name, value) in dynamic.iter_mut().filter(|(name, value)| is_own(name) && providers::require_resolved(value).is_err()) {
        let resolved = levels.file.providers(&host).resolve(name, value, &host, &mut secrets);
        *value = resolved.map_err(|error| ConfigError::new(providers::OPTION, error))?;
    }
    let redact = |error: &ConfigError| {
        let option = error.option();
        // Kerberos errors quote parts of a JAAS entry, under several option names. Those of other options stay readable if the entry is
        // static, because a client cannot then choose how the value is split.
        let has_entry = |secrets: &Secrets| secrets.options().any(|name| is_own(name) && name.ends_with(JAAS));
        let is_of_login = option.ends_with(JAAS) || option.starts_with("sasl.kerberos.") || option == "sasl.mechanism";
        if has_entry(&secrets) || is_of_login && has_entry(levels.file.secrets()) {
            let reason = format_args!("it is invalid; the reason is withheld because a config provider supplies a value in {JAAS}");
            return ConfigError::new(if security::is_known(option) { option } else { JAAS }, reason);
        }
        // The errors of passwords quote nothing and those of paths the whole value, but others may quote any part.
        let quotes_parts = !option.ends_with(".location") && broker::row(option).is_none_or(|row| !row.sensitive());
        if quotes_parts && secrets.options().any(|name| name.ends_with(option)) {
            return ConfigError::new(option, "it is invalid with the value that its config provider supplies");
        }
        ConfigError::new(option, secrets.redact(&levels.file.secrets().redact(error.reason())))
    };
    load(&Levels { broker: Arc::new(dynamic), ..levels.clone() }).map_err(|error| redact(&error).transient(error.is_transient()))
}

struct OsHost<'a>(&'a Os);

impl Host for OsHost<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match &self.0.disk {
            Disk::Real => SystemHost.read(path),
            disk @ Disk::Sim(_) => disk.read(path),
        }
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        match &self.0.disk {
            Disk::Real => SystemHost.canonicalize(path),
            disk @ Disk::Sim(_) => disk.metadata(path).map(|_| disk.absolute(path)),
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        SystemHost.variable(name)
    }
}
