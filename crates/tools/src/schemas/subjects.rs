//! Reads a subject's versions and settings from any registry that has Confluent's REST API.

use milena_schema::client::{Method, RegistryClient};
use milena_schema::level::Level;
use milena_schema::{Definition, ErrorKind};
use serde_json::{Value, json};

use super::failure;
use crate::arguments::join;
use crate::failure::{Failure, Result, rejected};
use crate::table::printable;

/// The response of `GET /config`. It is null for a subject without a config.
pub(crate) struct Config(pub(super) Value);

impl Config {
    pub(crate) fn level(&self) -> Option<Level> {
        Level::parse(self.0["compatibilityLevel"].as_str()?)
    }

    pub(crate) fn alias(&self) -> Option<&str> {
        self.0["alias"].as_str().filter(|alias| !alias.is_empty())
    }
}

/// The subject that a reference in a schema of `referrer` means. It is in the context of `referrer`, unless it names one.
pub(crate) fn qualified(referrer: &str, subject: &str) -> String {
    let context = referrer.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or("", |end| &referrer[..end + 3]);
    let full = if subject.starts_with(":.") { subject.to_owned() } else { format!("{context}{subject}") };
    full.strip_prefix(":.:").unwrap_or(&full).to_owned()
}

/// The version of `subject` that is `definition`.
pub(crate) fn registered_version(client: &RegistryClient, subject: &str, definition: &Definition, normalize: bool) -> Result<Option<i32>> {
    let query: &[_] = if normalize { &[("normalize", "true")] } else { &[] };
    let entry = if_found(client.request(Method::POST, &["subjects", subject], query, Some(&json!(definition))))?;
    Ok(entry["version"].as_i64().and_then(|version| version.try_into().ok()))
}

/// Registers `definition`, and returns its version.
pub(crate) fn register(client: &RegistryClient, subject: &str, definition: &Definition) -> Result<i32> {
    client.register(subject, definition, false).map_err(failure)?;
    match registered_version(client, subject, definition, false)? {
        Some(version) => Ok(version),
        None => rejected(format!("the registry does not show {subject}, although it has just registered it")),
    }
}

/// The number of the next version, which follows the soft-deleted ones too.
pub(super) fn next_version(client: &RegistryClient, subject: &str) -> Result<i32> {
    let numbers = if_found(client.request(Method::GET, &["subjects", subject, "versions"], &[("deleted", "true")], None))?;
    let numbers = numbers.as_array().into_iter().flatten().filter_map(|number| i32::try_from(number.as_i64()?).ok());
    Ok(numbers.max().unwrap_or(0).saturating_add(1))
}

/// Without what the subject inherits.
pub(crate) fn own_config(client: &RegistryClient, subject: &str) -> Result<Config> {
    if_found(client.request(Method::GET, &["config", subject], &[], None)).map(Config)
}

/// The settings that apply to a new version of `subject`.
pub(super) fn effective_config(client: &RegistryClient, subject: &str) -> Result<Config> {
    let of = |subject: &str| if_found(client.request(Method::GET, &["config", subject], &[("defaultToGlobal", "true")], None)).map(Config);
    let config = of(subject)?;
    let config = match config.alias() {
        Some(alias) => of(&qualified(subject, alias))?,
        None => config,
    };
    // Some registries ignore `defaultToGlobal`.
    if config.level().is_some() { Ok(config) } else { client.request(Method::GET, &["config"], &[], None).map(Config).map_err(failure) }
}

/// The level that applies to a new version of `subject`.
pub(crate) fn level(client: &RegistryClient, subject: &str) -> Result<Level> {
    let unknown = || Failure::Rejected(format!("the registry names no known compatibility level for {subject}"));
    effective_config(client, subject)?.level().ok_or_else(unknown)
}

/// Why the mode of `subject` allows no new version. `None` also from a registry that does not report modes.
pub(crate) fn mode_obstacle(client: &RegistryClient, subject: &str) -> Result<Option<String>> {
    let response = match client.request(Method::GET, &["mode", subject], &[("defaultToGlobal", "true")], None) {
        Err(error) if matches!(error.kind(), ErrorKind::Registry(_)) || error.to_string().contains("HTTP 404") => return Ok(None),
        response => response.map_err(failure)?,
    };
    let mode = response["mode"].as_str().filter(|mode| *mode != "READWRITE");
    Ok(mode.map(|mode| format!("the registry accepts no new version in the mode {}; see `milena schemas mode`", printable(mode))))
}

/// The version that version `number` renumbers. A serializer that counts map entries among the nested messages stores such a copy.
pub(super) fn without_map_entries(client: &RegistryClient, subject: &str, number: i32) -> Result<Option<i32>> {
    let mut definition = client.version(subject, Some(number)).map_err(failure)?.definition;
    let Some(text) = client.parse(&definition).ok().and_then(|schema| schema.text_without_map_entries()) else { return Ok(None) };
    definition.text = text;
    registered_version(client, subject, &definition, true)
}

/// The warning for a file that equals `version`, if the subject has `later` versions. Registering the file again changes nothing.
pub(crate) fn superseded(subject: &str, version: i32, later: &[i32]) -> Option<String> {
    let latest = later.last()?;
    let commands = join(later.iter().rev().map(|number| format!("`milena schemas delete {} {number}`", printable(subject))), ", ");
    let remedy = format!(
        "to restore version {version} as the latest, stop the producers of the later ones, and with Delete permission run {commands}"
    );
    Some(format!("the file equals version {version}, but the latest is version {latest}, which differs; {remedy}"))
}

/// Each reason on a line of its own.
pub(crate) fn indented(reasons: &[String]) -> String {
    String::from_iter(reasons.iter().map(|reason| format!("\n  {reason}")))
}

/// Null if the registry lacks the subject, the schema or the config.
fn if_found(response: milena_schema::Result<Value>) -> Result<Value> {
    match response {
        Err(error) if matches!(error.kind(), ErrorKind::Registry(40400..40500)) => Ok(Value::Null),
        response => response.map_err(failure),
    }
}
