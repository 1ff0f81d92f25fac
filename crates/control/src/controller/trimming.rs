//! Takes snapshots of the metadata and deletes the log before them.
//!
//! One snapshot interval of entries stays before the snapshot, so a node that is only slightly behind does not need the whole snapshot.

use std::convert::Infallible;
use std::time::Duration;

use super::quorum::{Quorum, QuorumStopped, stopped};
use super::types::end_of;

const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);

pub(super) async fn run(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    let (options, files) = (&quorum.config.quorum, quorum.store.files());
    let snapshot_end = || end_of(quorum.store.snapshot().and_then(|snapshot| snapshot.state.log_id));
    let mut applied = quorum.applied.clone();
    let mut deadline = None;
    loop {
        let last = applied.borrow_and_update().log_id;
        let has_news = end_of(last) > snapshot_end();
        deadline = deadline.or_else(|| options.snapshot_after.map(|after| quorum.now().saturating_add(after))).filter(|_| has_news);
        let bytes = files.bytes_from(snapshot_end()).saturating_sub(files.bytes_from(end_of(last)));
        if bytes < options.snapshot_after_bytes && deadline.is_none_or(|deadline| quorum.now() < deadline) {
            tokio::select! {
                biased;
                changed = applied.changed() => changed.map_err(|_| quorum.failure())?,
                () = quorum.sleep_until(deadline.unwrap_or_default()), if deadline.is_some() => {}
            }
            continue;
        }
        deadline = None;
        quorum.raft.trigger().snapshot().await.map_err(stopped)?;
        // openraft drops the request while it builds a snapshot for the scrub.
        if quorum.within(SNAPSHOT_RETRY, quorum.wait_for_progress(|metrics| metrics.snapshot >= last)).await.transpose()?.is_none() {
            continue;
        }
        tracing::debug!(end_offset = snapshot_end(), "metadata_snapshot_written");
        if let Some(start) = files.trim_point(snapshot_end(), options.snapshot_after_bytes) {
            assert!(start <= snapshot_end(), "a snapshot includes the purged entries");
            quorum.raft.trigger().purge_log(start - 1).await.map_err(stopped)?;
        }
    }
}
