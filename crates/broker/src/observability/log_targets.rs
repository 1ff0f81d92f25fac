//! Translates logger names to `tracing` targets.
//!
//! A target is the path of the module that logs. Logger names appear in users' configuration, so they stay the same when a module moves.

use std::collections::BTreeMap;

const CRATE: &str = "milena_broker::";

/// Logger name and module path, both relative to the crate. A name may stand for several modules.
const MODULES: &[(&str, &str)] = &[
    ("admission", "runtime::admission"),
    ("adoption", "startup::adoption"),
    ("cleaner", "maintenance::cleaner"),
    ("cold_reads", "replica::cold_reads"),
    ("connection", "network::connection"),
    ("context", "api::context"),
    ("context", "replica::checkpoints"),
    ("directory_failure", "replica::directory_failure"),
    ("disk", "log"),
    ("disk::future", "replica::log_dirs::future"),
    ("disk::log_directory", "replica::log_dirs::log_directory"),
    ("disk::offline", "replica::log_dirs::offline"),
    ("forward", "cluster::forward"),
    ("journal", "replica::journal"),
    ("lifecycle", "startup::lifecycle"),
    ("listener", "network::listener"),
    ("loggers", "observability::loggers"),
    ("metrics", "observability::metrics"),
    ("metrics_listener", "observability::metrics_listener"),
    ("mover", "maintenance::mover"),
    ("options", "runtime::options"),
    ("partition", "replica::partition"),
    ("partition::hosting", "maintenance::hosting"),
    ("producer_ids", "cluster::producer_ids"),
    ("reply", "api::reply"),
    ("retention", "maintenance::retention"),
    ("scrape", "server::scrape"),
    ("stalls", "runtime::io_tracker"),
    ("stalls", "server::disk_watchdog"),
    ("stalls::appends", "replica::append_watchdog"),
    ("storage", "startup::format"),
    ("telemetry", "api::client_telemetry"),
    ("telemetry::otlp", "observability::otlp"),
    ("telemetry::pushed", "observability::pushed"),
];

/// Returns `levels`, which is keyed by logger name, with an entry added for each module that those names stand for.
pub(super) fn by_target<'a>(levels: &BTreeMap<&str, &'a str>) -> BTreeMap<String, &'a str> {
    let mut targets = BTreeMap::new();
    // Names are sorted, so a more specific one overrides its prefix.
    for (logger, level) in levels {
        let Some(logger) = logger.strip_prefix(CRATE) else { continue };
        for (name, module) in MODULES {
            let submodule =
                if name.starts_with(logger) { Some("") } else { logger.strip_prefix(name).filter(|rest| rest.starts_with("::")) };
            if let Some(submodule) = submodule {
                targets.insert(format!("{CRATE}{module}{submodule}"), *level);
            }
        }
    }
    targets.extend(levels.iter().map(|(logger, level)| ((*logger).to_owned(), *level)));
    targets
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_listed_module_exists() {
        for (_, module) in MODULES {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(module.replace("::", "/"));
            assert!(path.is_dir() || path.with_extension("rs").is_file(), "{module}");
        }
    }

    #[test]
    fn the_most_specific_name_sets_the_level() {
        let targets = by_target(&BTreeMap::from([
            ("milena_broker::disk", "DEBUG"),
            ("milena_broker::disk::offline", "OFF"),
            ("milena_broker::journal::found", "INFO"),
        ]));
        let level = |module| targets.get(&format!("{CRATE}{module}")).copied();
        assert_eq!(level("log"), Some("DEBUG"));
        assert_eq!(level("replica::log_dirs::future"), Some("DEBUG"));
        assert_eq!(level("replica::log_dirs::offline"), Some("OFF"));
        assert_eq!(level("replica::journal::found"), Some("INFO"));
        assert_eq!(level("replica::journal"), None);
    }
}
