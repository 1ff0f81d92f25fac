//! A distributed worker's options from the environment: `CONNECT_GROUP_ID` is `group.id`, as in Confluent's and Debezium's images.

use std::collections::BTreeMap;
use std::path::Path;

use milena_support::CollectByInsert;

use super::read_properties;
use crate::runtime::settings::{Mode, is_option};
use crate::{Error, Properties, Result};

const PREFIX: &str = "CONNECT_";
const DEFAULT_PORT: &str = "8083";
/// The variables that Debezium's image takes without the prefix. They count only without a file, because their names are common.
const UNPREFIXED: &[(&str, &str)] = &[
    ("ADVERTISED_HOST_NAME", "rest.advertised.host.name"),
    ("ADVERTISED_PORT", "rest.advertised.port"),
    ("BOOTSTRAP_SERVERS", "bootstrap.servers"),
    ("CONFIG_STORAGE_TOPIC", "config.storage.topic"),
    ("GROUP_ID", "group.id"),
    ("KEY_CONVERTER", "key.converter"),
    ("OFFSET_FLUSH_INTERVAL_MS", "offset.flush.interval.ms"),
    ("OFFSET_FLUSH_TIMEOUT_MS", "offset.flush.timeout.ms"),
    ("OFFSET_STORAGE_TOPIC", "offset.storage.topic"),
    ("REST_HOST_NAME", "rest.host.name"),
    ("REST_PORT", "rest.port"),
    ("SHUTDOWN_TIMEOUT", "task.shutdown.graceful.timeout.ms"),
    ("STATUS_STORAGE_TOPIC", "status.storage.topic"),
    ("VALUE_CONVERTER", "value.converter"),
];
/// What the users of that image leave out. It has one replica of each topic, where these take the broker's default.
const UNPREFIXED_DEFAULTS: &[(&str, &str)] = &[
    ("config.storage.replication.factor", "-1"),
    ("group.id", "1"),
    ("key.converter", "JsonConverter"),
    ("offset.storage.replication.factor", "-1"),
    ("status.storage.replication.factor", "-1"),
    ("status.storage.topic", "connect-status"),
    ("value.converter", "JsonConverter"),
];

/// The options of `file`, overridden by those among `variables`. In a container, a worker without a file listens on all interfaces.
pub fn worker_properties(file: Option<&Path>, variables: &BTreeMap<String, String>, is_container: bool) -> Result<Properties> {
    let mut properties = file.map_or_else(|| Ok(unprefixed(variables)), read_properties)?;
    for (variable, value) in variables {
        let Some(name) = variable.strip_prefix(PREFIX).map(option_name) else { continue };
        if is_option(Mode::Distributed, &name) || file.is_none() && ["rest.host.name", "rest.port"].contains(&name.as_str()) {
            properties.insert(name, value.clone());
        } else {
            tracing::warn!(option = variable, "worker_option_ignored");
        }
    }
    if file.is_some() {
        return Ok(properties);
    }
    if !properties.contains_key("bootstrap.servers") {
        return Err(Error::config("name the worker's properties file, or set its options as variables such as CONNECT_BOOTSTRAP_SERVERS"));
    }
    let host = properties.remove("rest.host.name").unwrap_or_else(|| if is_container { "" } else { "127.0.0.1" }.to_owned());
    let port = properties.remove("rest.port").unwrap_or_else(|| DEFAULT_PORT.to_owned());
    properties.entry("listeners".to_owned()).or_insert_with(|| format!("http://{host}:{port}"));
    Ok(properties)
}

fn unprefixed(variables: &BTreeMap<String, String>) -> Properties {
    if !variables.contains_key("BOOTSTRAP_SERVERS") {
        return Properties::new();
    }
    let given = UNPREFIXED.iter().filter_map(|(variable, name)| Some((*name, variables.get(*variable)?.as_str())));
    UNPREFIXED_DEFAULTS.iter().copied().chain(given).map(|(name, value)| (name.to_owned(), value.to_owned())).collect_by_insert()
}

/// One underscore stands for a dot, two for an underscore, and three for a hyphen.
fn option_name(text: &str) -> String {
    let parts = text.to_lowercase().replace("___", "-");
    Vec::from_iter(parts.split("__").map(|part| part.replace('_', "."))).join("_")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::properties;

    #[test]
    fn variables_override_the_file_and_only_options_are_taken() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "group.id=file\nbootstrap.servers=b:1").unwrap();
        let variables = properties(&[
            ("CONNECT_GROUP_ID", "own"),
            ("CONNECT_CONFIG_PROVIDERS_MY__OWN___ONE_CLASS", "c"),
            ("CONNECT_PORT", "tcp://10.0.0.1:8083"),
            ("BOOTSTRAP_SERVERS", "other:1"),
        ]);
        let expected = properties(&[("bootstrap.servers", "b:1"), ("config.providers.my_own-one.class", "c"), ("group.id", "own")]);
        assert_eq!(worker_properties(Some(file.path()), &variables, true), Ok(expected));
    }

    #[test]
    fn without_a_file_only_a_container_listens_beyond_loopback() {
        let listeners = |more: &[(&str, &str)], is_container| {
            let variables = properties(&[&[("CONNECT_BOOTSTRAP_SERVERS", "b:1")], more].concat());
            worker_properties(None, &variables, is_container).unwrap()["listeners"].clone()
        };
        assert_eq!(listeners(&[], false), "http://127.0.0.1:8083");
        assert_eq!(listeners(&[("CONNECT_REST_PORT", "28083")], true), "http://:28083");
        assert_eq!(listeners(&[("CONNECT_LISTENERS", "https://a:1")], true), "https://a:1");
        assert!(worker_properties(None, &properties(&[("GROUP_ID", "1")]), true).is_err());
    }

    #[test]
    fn debeziums_variables_have_its_defaults() {
        let variables = properties(&[("BOOTSTRAP_SERVERS", "b:1"), ("KEY_CONVERTER", "String"), ("CONNECT_KEY_CONVERTER", "Long")]);
        let found = worker_properties(None, &variables, true).unwrap();
        assert_eq!(["key.converter", "value.converter", "group.id"].map(|name| &*found[name]), ["Long", "JsonConverter", "1"]);
    }
}
