//! Options from the variables of Kafka's container images: `KAFKA_*` (Apache, Confluent) and `KAFKA_CFG_*` (Bitnami).
//!
//! Launch scripts, clients and orchestrators use the same prefix, so only Kafka's own broker options and `milena.*` are accepted.

use super::merge::Merge;
use super::{bitnami, exposure, images, listeners};
use crate::dynamic::{LISTENER_PREFIX, base_row};
use crate::environment::{self, Names, is_option};
use crate::properties::Properties;
use crate::security::{ALLOW_EVERYONE, URL_ENCODE};
use crate::{broker, jvm, retired};

/// Highest precedence first.
const PREFIXES: [&str; 2] = [bitnami::PREFIX, "KAFKA_"];
/// Their empty value is well-formed, but no node starts with it.
const REQUIRED: [&str; 6] =
    ["inter.broker.listener.name", "log.dir", "log.dirs", "metadata.log.dir", "process.roles", "security.inter.broker.protocol"];

/// Whether the environment variable `variable` may decide who can connect, or what they can do.
pub fn is_security_variable(variable: &str) -> bool {
    let names = Names::new(&Properties::default(), &[]);
    let is_listener_option =
        variable.contains("_LISTENER_NAME_") && ["KAFKA_", environment::PREFIX].iter().any(|it| variable.starts_with(it));
    is_listener_option || is_security(variable, &names) || is_security(variable.trim_end_matches("_FILE"), &names)
}

/// Adds the options that no higher source sets under any name.
pub(super) fn apply(merge: &mut Merge<'_>) {
    let mut remaining = merge.environment();
    for prefix in PREFIXES {
        let higher = merge.properties.clone();
        for (variable, value) in remaining.extract_if(.., |(variable, _)| variable.starts_with(prefix)) {
            let name = merge.names.option(&variable[prefix.len()..]);
            // An empty variable requests nothing, so it must not hide one with a value.
            let has_other_value = merge.variable(&format!("KAFKA_{}", &variable[prefix.len()..])).is_some();
            if is_image_variable(&variable) || jvm::VARIABLES.contains(&variable.as_str()) {
                continue;
            } else if !is_kafka_option(&name) {
                merge.ignore(&variable, "it is not a Kafka broker option");
            } else if value.trim().is_empty() && (has_other_value || !takes_empty(&name)) {
                merge.ignore(&variable, "it is empty");
            } else {
                merge.offer_below(&higher, &variable, &name, &value);
            }
        }
    }
}

/// Whether an image's start script turns `variable` into other options.
pub(super) fn is_image_variable(variable: &str) -> bool {
    images::is_store_variable(variable) || bitnami::is_variable(variable)
}

pub(super) fn is_security(variable: &str, names: &Names) -> bool {
    let name =
        PREFIXES.iter().chain([&environment::PREFIX]).find_map(|prefix| variable.strip_prefix(prefix)).map(|rest| names.option(rest));
    let is_setting = |name: String| exposure::is_security_option(&name) || listeners::OPTIONS.contains(&name.as_str());
    jvm::VARIABLES.contains(&variable) || is_image_variable(variable) || name.is_some_and(is_setting)
}

fn is_kafka_option(name: &str) -> bool {
    match broker::row(name) {
        Some(row) => !row.own || name.starts_with("milena."),
        // Kubernetes sets KAFKA_PORT in every pod of a namespace that has a service named `kafka`.
        None => name != "port" && (retired::find(name).is_some() || is_option(name)),
    }
}

/// Compose substitutes an empty string for a variable that is unset, so an empty value counts only for security options.
pub(super) fn takes_empty(name: &str) -> bool {
    // Numbers, booleans and choices have no empty value.
    let is_invalid = name == ALLOW_EVERYONE || name.ends_with(URL_ENCODE) || base_row(name).is_some_and(|row| row.parse("").is_err());
    // A listener's empty option would hide the value that all listeners share, such as the key store or the expected audience.
    let hides_shared = name.starts_with(LISTENER_PREFIX) && !name.ends_with("ssl.endpoint.identification.algorithm");
    exposure::is_security_option(name) && !is_invalid && !hides_shared && name != broker::PRINCIPAL_BUILDER_CLASS.row.name
}

/// Removes the empty `MILENA_*` variables that would change a default or prevent startup. The others clear the file's value.
pub(super) fn ignore_empty_own(merge: &mut Merge<'_>) {
    for (variable, _) in merge.environment().into_iter().filter(|(_, value)| value.trim().is_empty()) {
        let Some(name) = variable.strip_prefix(environment::PREFIX).map(|rest| merge.names.option(rest)) else { continue };
        let is_required = listeners::OPTIONS.contains(&name.as_str()) || REQUIRED.contains(&name.as_str());
        let clears = base_row(&name).is_some_and(|row| row.parse("").is_ok_and(|empty| row.default_value().is_none_or(|it| it == empty)));
        // An empty address is the documented way to close the metrics listener.
        if is_option(&name) && !(takes_empty(&name) || name == "metrics.listener" || clears && !is_required) {
            merge.variables.remove(&variable);
            merge.ignore(&variable, "it is empty");
        }
    }
}
