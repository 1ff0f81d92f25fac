//! Reads the configuration sources of the broker and of its own clients, and formats their errors.

use std::path::Path;

use anyhow::{Context, anyhow, bail};
use milena_config::providers::Secrets;
use milena_config::sources::{LoadError, Merged, Notice, SourceError, Sources, is_security_variable};
use milena_os::disk::Disk;
use milena_os::process;
use milena_security::SystemHost;
use milena_support::CollectByInsert;

use crate::deployment::{self, DIRECTORY_VARIABLE, Input};
use crate::startup_topics;

/// Loads the configuration. The caller must show the notices to the operator.
pub(crate) fn load(
    file: Option<&Path>,
    overrides: &[String],
    environment: impl Iterator<Item = (String, String)>,
) -> anyhow::Result<(Merged, Vec<Notice>)> {
    let bytes = file.map(|file| Disk::Real.read(file).with_context(|| format!("cannot read {}", file.display()))).transpose()?;
    let mut environment: Vec<_> = environment.filter(|(name, _)| !is_for_another_reader(name)).collect();
    let default_directory = Input::new(bytes.as_deref(), overrides, &environment).default_directory()?;
    if let Some(directory) = &default_directory {
        environment.push((DIRECTORY_VARIABLE.to_owned(), directory.display().to_string()));
    }
    if let Some(variable) = process::non_utf8_variables().find(|variable| is_security_variable(variable)) {
        bail!("the value of {variable} is not valid UTF-8, and a security setting cannot be ignored; convert it to UTF-8");
    }
    let mut notices: Vec<Notice> = process::non_utf8_variables()
        .filter(|variable| (variable.starts_with("MILENA_") || variable.starts_with("KAFKA_")) && !is_for_another_reader(variable))
        .map(|variable| Notice::VariableIgnored { variable, reason: "its value is not valid UTF-8" })
        .collect();
    let sources = Sources { file: bytes.as_deref(), environment: &environment, overrides };
    let merged = sources.load_with(&SystemHost, &mut notices);
    if default_directory.is_some() {
        notices.retain(|notice| !matches!(notice, Notice::VariableApplied { variable, .. } if variable == DIRECTORY_VARIABLE));
    }
    match (merged, file) {
        (Ok(merged), _) => Ok((merged, notices)),
        (Err(error @ (LoadError::Refused(_) | LoadError::Source(SourceError::Invalid(_)))), _) => {
            let faults = error.to_string().replace('\n', "\n  ");
            let notes: String = notices.iter().map(|notice| format!("\n  note: {notice}")).collect();
            Err(anyhow!("cannot start with these options:\n  {faults}{notes}"))
        }
        (Err(error @ LoadError::Source(SourceError::File(_))), Some(file)) => Err(anyhow!("{}: {error}", file.display())),
        (Err(error), _) => Err(error.into()),
    }
}

/// Whether `variable` has the prefix of the broker's options, but is meant for the tools, the build or the image.
fn is_for_another_reader(variable: &str) -> bool {
    milena_tools::is_client_variable(variable)
        || matches!(variable, "MILENA_COMMIT" | deployment::IMAGE_VARIABLE)
        || matches!(variable, startup_topics::VARIABLE | startup_topics::SEPARATOR_VARIABLE)
        || deployment::image_format::is_variable(variable)
}

/// The client properties in `file`, with placeholders resolved and JVM flags applied, and the values that providers supplied.
#[cfg(any(feature = "console", feature = "http-proxy", feature = "registry"))]
pub(crate) fn read_client_file(file: Option<&Path>) -> anyhow::Result<(std::collections::BTreeMap<String, String>, Secrets)> {
    use milena_config::properties::Properties;
    use milena_config::providers;
    use milena_security::apply_jvm_flags;

    let Some(file) = file else { return Ok(Default::default()) };
    let context = || format!("cannot read {}", file.display());
    let read = Properties::parse(&Disk::Real.read(file).with_context(context)?).with_context(context)?;
    let mut properties = read.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect_by_insert();
    let secrets = providers::resolve_all(&mut properties, &SystemHost)?;
    apply_jvm_flags(&mut properties, &SystemHost).iter().for_each(|flag| eprintln!("milena: {flag}"));
    Ok((properties, secrets))
}

/// `error` and its causes, without `secrets`.
pub(crate) fn redacted(error: &anyhow::Error, secrets: &Secrets) -> anyhow::Error {
    anyhow!(secrets.redact(&format!("{error:#}")))
}

/// Logs a notice: as information if a variable was applied, otherwise as a warning.
pub(crate) fn log(notice: &Notice) {
    if let Notice::VariableApplied { variable, name } = notice {
        tracing::info!(variable, option = name, "option_from_environment");
    } else {
        tracing::warn!(reason = %notice, "configuration_warning");
    }
}
