//! Prepares a stopped node for its return to Kafka, which refuses a `meta.properties` with a list of features (`barrier`).

use std::path::PathBuf;

use milena_config::{BrokerConfig, tiering};
use milena_engine::types::BrokerId;
use milena_os::Os;

use crate::controller::store::stored_image;
use crate::startup::barrier;
use crate::startup::lifecycle::{self, HomeError, JOURNAL_PREFIX, META};

/// Why a node cannot return to Kafka. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum KafkaObstacle {
    #[error("topic {topic} is tiered, and Kafka cannot read its records in the object store; mirror the topics to Kafka instead")]
    Tiered { topic: String },
    #[error("{} may hold records that Kafka cannot read; start this node, and stop it with SIGTERM", path.display())]
    Journal { path: PathBuf },
    #[error("{} is not formatted", path.display())]
    NotFormatted { path: PathBuf },
    #[error(transparent)]
    Home(#[from] HomeError),
}

/// Removes the list of features if Kafka would find every record. Returns whether the node had a list.
///
/// The next start of Milena writes the list again.
pub fn allow_kafka(os: &Os, config: &BrokerConfig) -> Result<bool, KafkaObstacle> {
    let directory = &config.metadata_log_dir;
    if lifecycle::read_meta(os, directory, BrokerId(config.node_id))?.is_none() {
        return Err(KafkaObstacle::NotFormatted { path: directory.clone() });
    }
    let _lock = os.disk.lock(directory).map_err(HomeError::from)?;
    let image = stored_image(os, directory).map_err(HomeError::from)?;
    if let Some(topic) = image.topics().find(|topic| image.topic_configs(&topic.name).is_some_and(|options| tiering::is_enabled(options))) {
        return Err(KafkaObstacle::Tiered { topic: topic.name.to_string() });
    }
    for log_dir in &config.log_dirs {
        let names = os.disk.read_dir(log_dir).map_err(|source| HomeError::Io { path: log_dir.clone(), source })?;
        if let Some(journal) = names.iter().find(|name| name.starts_with(JOURNAL_PREFIX)) {
            return Err(KafkaObstacle::Journal { path: log_dir.join(journal) });
        }
    }
    let path = directory.join(META);
    Ok(barrier::unmark(&os.disk, &path).map_err(|source| HomeError::Io { path, source })?)
}
