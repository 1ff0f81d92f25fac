//! The storage requests of `milena cluster restore-stray`.

use std::sync::Arc;

use milena_engine::metadata::RestoreTopic;
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::Uuid;
use milena_reports::storage::{StorageReport, StrayReport};
use milena_storage::replica::Replicas;
use milena_storage::replica::log_dirs::strays::StrayLog;

/// A stray's name holds at least this much of its topic's.
const WHOLE_NAME_MAX: usize = 200;

pub(super) async fn describe(replicas: &Arc<Replicas>, topic: &str) -> Result<StorageReport, Refusal> {
    let listing = Arc::clone(replicas);
    let strays =
        replicas.background.run(move || listing.log_directories.stray_logs()).await.and_then(Result::ok).ok_or_else(Refusal::storage)?;
    let is_wanted = |stray: &&StrayLog| stray.topic == topic || (stray.topic.len() > WHOLE_NAME_MAX && topic.starts_with(&stray.topic));
    let mut report = StorageReport::default();
    for stray in strays.iter().filter(is_wanted) {
        let mut log = StrayReport::default();
        (log.path, log.topic_id, log.partition) = (path_of(replicas, stray), Uuid(stray.topic_id.0).to_string(), stray.index.get());
        (log.last_epoch, log.end, log.bytes) = (stray.last_epoch.get(), stray.note.map_or(0, |note| note.end.get()), stray.bytes);
        report.stray_logs.push(log);
    }
    Ok(report)
}

/// Accepts only a `path` that [`describe`] lists.
pub(super) async fn stage(replicas: &Arc<Replicas>, path: String, partition: (TopicId, PartitionIndex)) -> StorageReport {
    let staging = Arc::clone(replicas);
    let stage = move || {
        let strays = staging.log_directories.stray_logs().map_err(|error| error.to_string())?;
        let stray = strays.iter().find(|stray| path_of(&staging, stray) == path).ok_or("the broker has no such stray directory")?;
        staging.log_directories.stage(&stray.folder, partition).map_err(|error| error.to_string())
    };
    report_of(replicas.background.run(stage).await.unwrap_or_else(|| Err("the disk does not respond".to_owned())))
}

pub(super) async fn restore(replicas: &Replicas, ask: RestoreTopic) -> StorageReport {
    report_of(replicas.node.cluster.call_extension(ask).await.unwrap_or_else(|error| Err(error.to_string())))
}

fn path_of(replicas: &Replicas, stray: &StrayLog) -> String {
    replicas.node.os.disk.absolute(&stray.folder).display().to_string()
}

fn report_of(result: Result<(), String>) -> StorageReport {
    StorageReport { refusal: result.err(), ..StorageReport::default() }
}
