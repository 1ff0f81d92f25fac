//! Options from the variables of Kafka's container images: `KAFKA_*` (Apache, Confluent) and `KAFKA_CFG_*` (Bitnami).
//!
//! Launch scripts, clients and orchestrators use the same prefix, so only Kafka's own broker options are accepted.

use super::{Notice, synonyms};
use crate::environment::option_name;
use crate::properties::Properties;
use crate::security::{JAAS_FILE, JVM_VARIABLE, jaas_file_in};
use crate::{broker, dynamic, retired};

/// Highest precedence first.
const PREFIXES: [&str; 2] = ["KAFKA_CFG_", "KAFKA_"];

/// Adds the options that `properties` does not set under any name, and reports what happened to each variable.
pub(super) fn apply(environment: &[(String, String)], properties: &mut Properties, notices: &mut Vec<Notice>) {
    let mut remaining: Vec<_> = environment.iter().collect();
    remaining.sort();
    let jaas_file = |(variable, value): &(String, String)| jaas_file_in(value).filter(|_| variable == JVM_VARIABLE).map(str::to_owned);
    if properties.get(JAAS_FILE).is_none()
        && let Some(path) = environment.iter().find_map(jaas_file)
    {
        properties.set(JAAS_FILE, path);
        notices.push(Notice::VariableApplied { variable: JVM_VARIABLE.to_owned(), name: JAAS_FILE.to_owned() });
        remaining.retain(|(variable, _)| variable != JVM_VARIABLE);
    }
    for prefix in PREFIXES {
        let higher = properties.clone();
        for (variable, value) in remaining.extract_if(.., |(variable, _)| variable.starts_with(prefix)) {
            let name = option_name(&variable[prefix.len()..]);
            let variable = variable.clone();
            notices.push(if !is_kafka_option(&name) {
                Notice::VariableIgnored { variable, reason: "it is not a Kafka broker option" }
            } else if value.trim().is_empty() {
                // Compose substitutes an empty string for a variable that is unset.
                Notice::VariableIgnored { variable, reason: "it is empty" }
            } else if let Some(by) = synonyms::find_set(&higher, &name) {
                Notice::VariableOverridden { variable, by: by.to_owned() }
            } else {
                properties.set(&name, value);
                Notice::VariableApplied { variable, name }
            });
        }
    }
}

fn is_kafka_option(name: &str) -> bool {
    match broker::row(name) {
        Some(row) => !row.own,
        // Kubernetes sets KAFKA_PORT in every pod of a namespace that has a service named `kafka`.
        None => name != "port" && (retired::find(name).is_some() || dynamic::is_for_one_listener(name)),
    }
}
