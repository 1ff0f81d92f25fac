//! Options from variables of the environment: `MILENA_LOG_RETENTION_MS` is `log.retention.ms`.
//!
//! One `_` stands for a dot, two for an underscore, three for a hyphen, as in the images of Kafka. Only what is an option of this release is
//! taken: an orchestrator that runs a service called `milena` puts `MILENA_PORT` and its kin into the environment of everything it starts.

use std::collections::BTreeSet;

use milena_support::CollectByInsert;

use crate::dynamic::LISTENER_PREFIX;
use crate::properties::Properties;
use crate::security::{self, ALLOW_EVERYONE, DEFAULT_TRUST_STORE, SUPER_USERS};
use crate::{Warning, broker, dynamic, providers};

/// How the variables begin that are options.
pub(crate) const PREFIX: &str = "MILENA_";
const MECHANISMS: [&str; 5] = ["gssapi", "oauthbearer", "plain", "scram-sha-256", "scram-sha-512"];
const LISTENER_LISTS: [&str; 4] = ["listeners", "advertised.listeners", "listener.security.protocol.map", "controller.listener.names"];

impl Properties {
    /// Takes the options among `variables` (name and value); they win over what is there. Returns a warning for each that begins like an
    /// option and is none; other variables are left alone.
    pub fn set_environment(&mut self, variables: impl Iterator<Item = (String, String)>) -> Vec<Warning> {
        let variables: Vec<_> = variables.collect();
        self.set_variables(&variables, &Names::new(self, &variables))
    }

    pub(crate) fn set_variables(&mut self, variables: &[(String, String)], names: &Names) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for (variable, value) in variables {
            let Some(name) = variable.strip_prefix(PREFIX).filter(|name| !name.is_empty()).map(|name| names.option(name)) else { continue };
            if is_option(&name) {
                self.set(name, value);
            } else {
                warnings.push(Warning::NoOption { variable: variable.clone(), name });
            }
        }
        warnings
    }
}

/// Whether the broker reads an option of this name, with or without a row in the table.
pub(crate) fn is_option(name: &str) -> bool {
    broker::row(name).is_some()
        || dynamic::is_for_one_listener(name)
        || dynamic::listener_rest(name).is_some_and(|option| option.ends_with(security::JAAS_FILE))
        || security::is_known(name)
        || crate::registry::has_prefix(name)
        || crate::http_proxy::has_prefix(name)
        || security::is_default_trust_store(name)
        || providers::is_declaration(name)
        || [SUPER_USERS, ALLOW_EVERYONE].contains(&name)
}

/// Maps variable names to option names. It knows the listeners, so their `_` and `-` may be written as one underscore.
pub(crate) struct Names {
    /// In lower case.
    listeners: BTreeSet<String>,
}

impl Names {
    pub(crate) fn new(properties: &Properties, variables: &[(String, String)]) -> Self {
        let is_list = |variable: &str| LISTENER_LISTS.iter().any(|list| option_name(variable).ends_with(list));
        let in_variables = variables.iter().filter(|(variable, _)| is_list(variable)).map(|(_, value)| value.as_str());
        let lists = LISTENER_LISTS.iter().filter_map(|list| properties.get(list)).chain(in_variables);
        Self {
            listeners: lists
                .flat_map(|list| list.split(','))
                .filter_map(|it| Some(it.split(':').next()?.trim().to_lowercase()))
                .collect_by_insert(),
        }
    }

    /// The option for `text`, which is a variable's name without its prefix.
    pub(crate) fn option(&self, text: &str) -> String {
        let literal = option_name(text);
        if let Some((property, _)) = DEFAULT_TRUST_STORE.iter().find(|(property, _)| property.eq_ignore_ascii_case(&literal)) {
            return (*property).to_owned();
        }
        let mut readings = self.listener_options(&literal);
        if readings.contains(&literal) { literal } else { readings.pop().unwrap_or(literal) }
    }

    /// The options of known listeners that differ from `name` at most in their separators.
    fn listener_options(&self, name: &str) -> Vec<String> {
        let dotted = |text: &str| text.replace(['_', '-'], ".");
        let name = dotted(name);
        let scopes = self.listeners.iter().flat_map(|listener| {
            let mechanisms = MECHANISMS.iter().map(move |mechanism| format!("{LISTENER_PREFIX}{listener}.{mechanism}."));
            mechanisms.chain([format!("{LISTENER_PREFIX}{listener}.")])
        });
        let reading = |scope: String| {
            let option = name.strip_prefix(&dotted(&scope))?;
            (broker::row(option).is_some() || option == security::JAAS_FILE || option == security::URL_ENCODE).then(|| scope + option)
        };
        scopes.filter_map(reading).collect()
    }
}

fn option_name(text: &str) -> String {
    text.to_lowercase().replace("___", "-").replace("__", "\0").replace('_', ".").replace('\0', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(variables: &[(&str, &str)], properties: &mut Properties) -> Vec<Warning> {
        properties.set_environment(variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
    }

    #[test]
    fn variables_are_options() {
        let mut properties = Properties::parse(b"log.retention.ms=1\nnum.partitions=2").unwrap();
        let variables = [
            ("MILENA_LOG_RETENTION_MS", "5"),
            ("MILENA_LISTENER_NAME_MY__OWN___ONE_MAX_CONNECTIONS", "6"),
            ("PATH", "x"),
            ("MILENA_", "y"),
        ];
        assert_eq!(set(&variables, &mut properties), []);
        let found: Vec<(&str, &str)> = properties.iter().collect();
        let expected = [("listener.name.my_own-one.max.connections", "6"), ("log.retention.ms", "5"), ("num.partitions", "2")];
        assert_eq!(found, expected);
    }

    #[test]
    fn what_is_no_option_is_told_and_left_alone() {
        let mut properties = Properties::default();
        let warnings = set(&[("MILENA_CACHE", "/x"), ("MILENA_PORT", "tcp://10.0.0.1:9092")], &mut properties);
        let told: Vec<String> = warnings.iter().map(ToString::to_string).collect();
        assert_eq!(
            told,
            [
                "ignoring environment variable MILENA_CACHE: unknown option `cache`",
                "ignoring environment variable MILENA_PORT: unknown option `port`",
            ]
        );
        assert_eq!(properties, Properties::default());
    }
}
