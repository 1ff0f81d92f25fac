//! Formats a container's empty directories from the variables of Kafka's images.

use milena_config::BrokerConfig;
use milena_control::startup::format::info;
use milena_engine::metadata::{ScramCredential, ScramUser};
use milena_os::Os;

use super::{is_image, kafka_variable, variable};

/// The ID that Apache's image uses when none is set. Its Compose files rely on all nodes agreeing on it.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const CLUSTER_ID_ALIASES: [&str; 2] = ["KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];
const INITIAL_CONTROLLERS: &str = "KAFKA_INITIAL_CONTROLLERS";
const FURTHER_FLAGS: &str = "STORAGE_FORMAT_ARGS";

/// Whether `name` has the prefix of the broker's options, but is read by the image's start-up.
pub(crate) fn is_variable(name: &str) -> bool {
    is_image() && (CLUSTER_ID_ALIASES.contains(&name) || name == INITIAL_CONTROLLERS)
}

/// Formats the directories that are still empty, if the variables say how.
pub(crate) fn format(config: &BrokerConfig, credentials: &[(ScramUser, ScramCredential)]) -> anyhow::Result<()> {
    // A script that calls Kafka's start script has formatted the directories in its own way.
    let is_start_script = std::env::args_os().take(2).any(|word| word.to_string_lossy().contains("kafka-server-start"));
    let Some(cluster_id) = (is_image() && !is_start_script).then(|| cluster_id(config)).flatten() else { return Ok(()) };
    let mut flags = vec!["--ignore-formatted".to_owned(), format!("--cluster-id={cluster_id}")];
    flags.extend(variable("ADD_SCRAM").map(|credential| format!("--add-scram={credential}")));
    flags.extend(variable(INITIAL_CONTROLLERS).map(|voters| format!("--initial-controllers={voters}")));
    flags.extend(variable(FURTHER_FLAGS).unwrap_or_default().split_whitespace().map(str::to_owned));
    let report = crate::storage::format_with_flags(config, &flags, credentials)?;
    if report.formatted.is_empty() && variable("ADD_SCRAM").is_some() {
        let reason = "ADD_SCRAM applies only to a new cluster; change a password with `milena user update`";
        tracing::info!(reason, "add_scram_ignored");
    }
    for formatted in report.formatted {
        tracing::info!(directory = %formatted.path.display(), cluster_id, "directory_formatted");
    }
    Ok(())
}

fn cluster_id(config: &BrokerConfig) -> Option<String> {
    if let Some(id) = variable("CLUSTER_ID") {
        return Some(id);
    }
    let stored = info(&Os::real(), config).metadata.map(|mut meta| meta.remove("cluster.id").unwrap_or_default());
    let has_quorum =
        kafka_variable("CONTROLLER_QUORUM_VOTERS").or_else(|| variable(FURTHER_FLAGS)).or_else(|| variable(INITIAL_CONTROLLERS));
    match (CLUSTER_ID_ALIASES.into_iter().find_map(variable), stored) {
        // A node that formatted itself has a random ID, and must keep starting.
        (Some(alias), Some(stored)) if alias != stored => {
            let reason =
                format!("ignoring {}: the node is already formatted with another cluster ID, {stored}", CLUSTER_ID_ALIASES.join(" and "));
            tracing::warn!(reason, "configuration_warning");
            None
        }
        (None, None) if has_quorum.is_some() => Some(DEFAULT_CLUSTER_ID.to_owned()),
        (alias, _) => alias,
    }
}
