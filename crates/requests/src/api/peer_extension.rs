//! Serves the requests of other replicas, which arrive in a tagged field of OffsetForLeaderEpoch (`replica/peers`).

use std::sync::Arc;

use milena_engine::journal::Key;
use milena_engine::types::{Offset, PartitionIndex, Timestamp, TopicId};
use milena_storage::maintenance::Maintenance;
use milena_storage::replica::peers::{Action, PeerRequest, PeerResponse};

/// A larger request is ignored.
const REQUEST_BYTES_MAX: usize = 4096;

/// `None` if the request is invalid or the replica is unavailable. The caller has checked ClusterAction.
pub(super) async fn handle(maintenance: &Maintenance, body: &[u8]) -> Option<PeerResponse> {
    let request: PeerRequest = serde_json::from_slice(Some(body).filter(|body| body.len() <= REQUEST_BYTES_MAX)?).ok()?;
    let replicas = &*maintenance.replicas;
    let partition = replicas.partition(Key { topic: TopicId(request.topic_id), partition: PartitionIndex(request.partition) });
    match request.action {
        Action::Clock => Some(PeerResponse { now_ms: replicas.node.now().wall.get(), ..PeerResponse::default() }),
        Action::Expired { cutoff_ms } => {
            let judged = async { partition?.judge_expiry(replicas, Timestamp(cutoff_ms)).await }.await;
            Some(judged.unwrap_or_else(|| PeerResponse { lacks_replica: true, ..PeerResponse::default() }))
        }
        Action::Witness { probe } => partition?.peer_status(Offset(probe)),
        Action::Scrub => {
            partition?.change_integrity(replicas, |integrity, _| integrity.on_scrubbed(Timestamp::default())).ok()?;
            maintenance.scrub.look_again();
            Some(PeerResponse::default())
        }
        Action::Digest { offsets } => {
            let partition = partition?;
            let (reading, wanted) = (Arc::clone(&partition), Offset(offsets.start)..Offset(offsets.end));
            let run = replicas.cold_reads.run(partition.site().files.folder(), move |_| reading.first_run(wanted)).await.ok().flatten();
            let run = run.map(|run| (run.offsets.start.get()..run.offsets.end.get(), run.digest));
            Some(PeerResponse { run, ..partition.peer_status(Offset::NONE)? })
        }
        Action::Status => partition?.peer_status(Offset::NONE),
        Action::Suspect { offset } => {
            let partition = partition?;
            partition.suspect(replicas, Offset(offset));
            partition.peer_status(Offset::NONE)
        }
        Action::Read { offsets, probe } => {
            let partition = partition?;
            let (reading, wanted) = (Arc::clone(&partition), Offset(offsets.start)..Offset(offsets.end));
            let read = replicas.cold_reads.run(partition.site().files.folder(), move |_| reading.read_intact(&wanted));
            let piece = read.await.ok()?;
            if piece.is_damaged {
                partition.suspect(replicas, piece.covers_to);
            }
            let (covers_to, resumes_at) = (piece.covers_to.get(), piece.resumes_at.map(Offset::get));
            Some(PeerResponse { covers_to, resumes_at, batches: piece.bytes.into(), ..partition.peer_status(Offset(probe))? })
        }
    }
}
