//! Reads the broker's configuration sources for `milena_config::sources` and formats its errors.

use std::path::Path;

use anyhow::{Context, anyhow};
use milena_config::Loaded;
use milena_config::properties::Properties;
use milena_config::sources::{Notice, SourceError, Sources};
use milena_os::disk::Disk;
use milena_os::process;

/// Loads the configuration. The caller must show the notices to the operator.
pub(crate) fn load(
    file: Option<&Path>,
    overrides: &[String],
    environment: impl Iterator<Item = (String, String)>,
) -> anyhow::Result<(Loaded, Vec<Notice>)> {
    let bytes = file.map(|file| Disk::Real.read(file).with_context(|| format!("cannot read {}", file.display()))).transpose()?;
    let environment: Vec<_> = environment.collect();
    let mut notices: Vec<Notice> = process::non_utf8_variables()
        .filter(|variable| variable.starts_with("MILENA_") || variable.starts_with("KAFKA_"))
        .map(|variable| Notice::VariableIgnored { variable, reason: "its value is not valid UTF-8" })
        .collect();
    let sources = Sources { file: bytes.as_deref(), environment: &environment, overrides };
    match (sources.load(read_meta, &mut notices), file) {
        (Ok(loaded), _) => Ok((loaded, notices)),
        (Err(SourceError::Invalid(faults)), _) => {
            let faults = faults.0.iter().map(|fault| format!("\n  {fault}"));
            let notes = notices.iter().map(|notice| format!("\n  note: {notice}"));
            Err(anyhow!("cannot start with these options:{}", faults.chain(notes).collect::<String>()))
        }
        (Err(error @ (SourceError::Encoding(_) | SourceError::File(_))), Some(file)) => Err(anyhow!("{}: {error}", file.display())),
        (Err(error), _) => Err(error.into()),
    }
}

/// Logs a notice: as information if a variable was applied, otherwise as a warning.
pub(crate) fn log(notice: &Notice) {
    if let Notice::VariableApplied { variable, name } = notice {
        tracing::info!(variable, option = name, "option_from_environment");
    } else {
        tracing::warn!(reason = %notice, "configuration_warning");
    }
}

fn read_meta(directory: &Path) -> Option<Properties> {
    Properties::parse(&Disk::Real.read(&directory.join("meta.properties")).ok()?).ok()
}
