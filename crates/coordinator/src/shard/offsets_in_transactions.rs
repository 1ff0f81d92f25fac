//! Transactional writes to a group shard: pending offsets, and the markers that commit or discard them.
//!
//! Both take the shard's lock, so that the state machine sees them in log order (B2).

use milena_control::cluster::NodeContext;
use milena_engine::group::records::Written;
use milena_engine::group::{CommitOffsets, GroupShard, Reply};
use milena_engine::log::transactions::Verification;
use milena_engine::transaction::Identity;
use milena_engine::types::{Offset, ProducerId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::batch::BatchOptions;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::LeaderAppendError;
use milena_storage::replica::partition::transactions::IncomingMarker;
use milena_storage::replica::partition::turn::Turns;

use super::{Refused, Shard, Writer};
use crate::CoordinatorError;

impl Shard<GroupShard> {
    /// Writes offsets in the transaction of `producer`, and waits until the write is committed.
    pub async fn commit_in_transaction(
        &self,
        replicas: &Replicas,
        (producer, verification): (Identity, Verification),
        offsets: CommitOffsets,
    ) -> Result<Reply, Refusal> {
        let mut turns = Turns::of(replicas);
        let reply = self.append_pending(replicas, (producer, verification), offsets, &mut turns);
        turns.perform(&[], replicas);
        self.read(|_| ()).await?;
        reply
    }

    fn append_pending(
        &self,
        replicas: &Replicas,
        (producer, verification): (Identity, Verification),
        offsets: CommitOffsets,
        turns: &mut Turns,
    ) -> Result<Reply, Refusal> {
        let now = replicas.node.now();
        let mut stage = self.lock();
        let active = stage.active()?;
        active.machine.see(replicas.node.image());
        let mut decision = active.machine.commit_offsets_in_transaction(now, offsets);
        active.wake_task_if_too_late(&self.signal);
        if !decision.records.is_empty() {
            let (producer_id, producer_epoch) = (producer.id.get(), producer.epoch.get());
            let batch = BatchOptions { producer_id, producer_epoch, base_sequence: 0, transactional: true, ..active.batch };
            // Deciding on offsets changes no soft state, so a failed append leaves nothing to take back.
            self.append_as(active, replicas, now, (&decision.records, Writer { batch, verification }), turns).map_err(refusal_of)?;
        }
        decision.records.into_iter().for_each(|record| active.machine.replay(record, Written::InTransactionOf(producer.id)));
        Ok(decision.replies.pop().expect("a commit has one reply").1)
    }

    /// Appends a marker and applies it to the pending offsets. Returns the offset after it.
    pub(crate) fn append_marker(&self, node: &NodeContext, incoming: IncomingMarker, turns: &mut Turns) -> Result<Offset, Refusal> {
        let now = node.now();
        let mut stage = self.lock();
        let active = stage.active()?;
        active.end = self.partition.append_marker(now, incoming, turns)?;
        active.machine.replay_end_of_transaction(ProducerId(incoming.marker.producer_id), incoming.marker.committed);
        Ok(active.end)
    }
}

fn refusal_of(refused: Refused) -> Refusal {
    use milena_engine::log::transactions::TransactionError::Unverified;
    match refused {
        Refused::Append(LeaderAppendError::Transaction(error)) if error != Unverified => error.into(),
        refused => refused.of_the_decision_alone().unwrap_or(CoordinatorError::NotCoordinator).into(),
    }
}
