//! Performs the work that a share group leaves at the share coordinators.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use milena_engine::group::share::{ShareOperation, ShareReply, ShareRequest, StateWork};
use milena_engine::group::{GroupId, Reply, Request};
use milena_engine::share::{Operation, ShareKey};
use milena_engine::types::{Offset, PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_storage::replica::Replicas;
use milena_support::CollectByInsert;

use super::Coordinator;
use super::queues::sessions::TopicPartition;

/// State epoch 0 is below that of any reset, so a late or repeated request cannot undo progress.
const START_OF_ADDED_PARTITION: Operation = Operation::Initialize { state_epoch: 0, start: Offset::ZERO };

/// The partitions at which a [`StateWork`] has failed.
pub type Failures = BTreeMap<TopicPartition, ErrorCode>;

impl Coordinator {
    pub async fn ask_share_group(&self, replicas: &Replicas, group: &GroupId, operation: ShareOperation) -> Result<ShareReply, Refusal> {
        let shard = self.shard(&replicas.node, group.as_str())?;
        match shard.ask(replicas, |waiter| Request::Share(ShareRequest { waiter, group: group.clone(), operation })).await? {
            Reply::Share(result) => Ok(result?),
            other => unreachable!("unexpected reply to a share request: {other:?}"),
        }
    }

    /// Gives the share groups of this coordinator their added partitions, even without members. The next call repeats what has failed.
    pub(crate) async fn initialize_added_partitions(&self, replicas: &Replicas) {
        let image = replicas.node.image();
        for shard in self.shards() {
            for group in shard.with_machine(|machine| machine.share_groups_with_added_partitions(&image)).unwrap_or_default() {
                if let Ok(reply) = self.ask_share_group(replicas, &group, ShareOperation::BeginAdded).await {
                    let _ = self.perform_share_work(replicas, &group, reply.work, &BTreeMap::new()).await;
                }
            }
        }
    }

    /// Performs `work`, and reports what has succeeded to the group coordinator. A partition without an entry in `starts` begins at
    /// offset 0 if it was added to a topic that the group reads, and otherwise where `share.auto.offset.reset` says.
    pub async fn perform_share_work(
        &self,
        replicas: &Replicas,
        group: &GroupId,
        mut work: StateWork,
        starts: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Failures, Refusal> {
        let (image, mut calls) = (replicas.node.image(), Vec::new());
        for (topic, index) in work.initialize.iter().flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index))) {
            let operation = match starts.get(&(topic, index)) {
                Some(start) => Operation::Initialize { state_epoch: work.state_epoch, start: *start },
                None if is_new_to_group(&work, topic) => Operation::Initialize { state_epoch: work.state_epoch, start: Offset::NONE },
                None => START_OF_ADDED_PARTITION,
            };
            calls.push(((topic, index), operation));
        }
        for topic in work.delete.iter().filter_map(|id| image.topic_or_held(*id)) {
            calls.extend(topic.partitions.keys().map(|index| ((topic.id, *index), Operation::Delete)));
        }
        let results = calls.into_iter().map(|((topic, partition), operation)| async move {
            let key = ShareKey { group: group.clone(), topic, partition };
            let keeps_later_state = operation == START_OF_ADDED_PARTITION;
            let error = self.call_share_state(replicas, &key, &operation.into()).await.err()?;
            (!keeps_later_state || error != ErrorCode::FencedStateEpoch).then_some(((topic, partition), error))
        });
        let failures: Failures = join_all(results).await.into_iter().flatten().collect_by_insert();
        for (topic, index) in failures.keys() {
            work.delete.remove(topic);
            if is_new_to_group(&work, *topic) {
                // Otherwise the next heartbeat would take the failed partitions for added ones.
                work.initialize.remove(topic);
            }
            work.initialize.get_mut(topic).map(|indexes| indexes.remove(index));
        }
        self.ask_share_group(replicas, group, ShareOperation::Completed(work)).await?;
        Ok(failures)
    }
}

/// Partitions are added at the end, so a group that lacks state for partition 0 has not read the topic yet.
fn is_new_to_group(work: &StateWork, topic: TopicId) -> bool {
    work.initialize.get(&topic).is_some_and(|indexes| indexes.contains(&PartitionIndex(0)))
}
