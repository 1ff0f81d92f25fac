//! The coordinator runtime, and the coordinators that run in it: groups on `__consumer_offsets`, transactions on
//! `__transaction_state`, and the state of share groups on `__share_group_state`. `queues` is the partition leader's side of share groups.
//!
//! A shard is a state machine and the partition that records it, for as long as this broker leads that partition. The runtime appends the
//! machine's decisions like a produce request, replays them at once, and releases replies when the records before them are committed.
//!
//! Deliberately not here: the rules of groups and transactions (`engine/group`, `engine/transaction`), the codes that clients see (`api`, `refusal`).
//!
//! Invariants
//! - B1: an answer leaves after everything that its shard had appended before it is committed.
//! - B2: records are appended in the order in which they were decided: both happen under the shard's lock.
//! - B3: a machine whose partition is in doubt, or whose lock was poisoned, is dropped and loaded anew, not before all that it had appended
//!   is committed; those who waited are told to look for the coordinator again. Nothing is undone by hand.
//! - B5: a decision that cannot be recorded (too large, too few replicas) fails alone: its groups start over, the others do not notice.
//! - B4: a shard that nobody waits on sleeps without a timer, but for the one of retention.
//!
//! Reading order: this file, `machine`, `shards`, `shard`, `load`, `outbox`, `groups`, then `transactions`, `verification`, `markers`,
//! `batcher`, then `share_state`, `share_work` and `queues`.

mod batcher;
mod empty_partitions;
mod errors;
mod groups;
pub mod leaders;
mod load;
mod machine;
pub mod markers;
mod outbox;
pub mod own_writes;
pub mod queues;
mod shard;
mod shards;
pub mod share_state;
pub mod share_work;
pub mod transactions;
pub mod verification;

use std::sync::Arc;

use milena_config::BrokerConfig;
use milena_control::cluster::NodeContext;
use milena_engine::group::{ASSIGNORS, ConsumerOptions, DroppedTopic, GroupShard, Migration, Options, Request, TopicName};
use milena_engine::metadata::{Delta, Image};
use milena_engine::transaction::TransactionShard;
use milena_engine::types::PartitionIndex;
use milena_protocol::hash::coordinator_partition;
use milena_storage::replica::Replicas;
pub use shard::Decided;
pub(crate) use shard::Shard;

use self::batcher::Batcher;
use self::shards::Shards;

/// The topic that holds the state of groups.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic that holds the state of transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The topic that holds the delivery state of share groups.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// Why a shard cannot be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorError {
    #[error("this broker is not the coordinator")]
    NotCoordinator,
    #[error("the coordinator is loading")]
    Loading,
    #[error("the change is too large to be written at once")]
    TooLarge,
    #[error("too few replicas are in sync to write the change")]
    TooFewReplicas,
}

/// The shards whose partitions this broker leads.
#[derive(Debug, Default)]
pub struct Coordinator {
    groups: Shards<GroupShard>,
    transactions: Shards<TransactionShard>,
    marker_requests: Batcher<markers::RemoteMarker>,
    verification_requests: Batcher<verification::RemoteVerification>,
    share_state: share_state::ShareState,
    pub queues: queues::Queues,
}

impl Coordinator {
    /// The shard of a group, if it is here.
    pub fn shard(&self, node: &NodeContext, group: &str) -> Result<Arc<Shard>, CoordinatorError> {
        self.groups.find(node, group)
    }

    /// Every shard that is here, by partition.
    pub fn shards(&self) -> Vec<Arc<Shard>> {
        self.groups.all()
    }

    /// The partition of each shard of any coordinator that is not loaded, and whether its last attempt to load failed.
    pub fn unloaded(&self) -> impl Iterator<Item = (String, bool)> {
        [self.groups.unloaded(), self.transactions.unloaded(), self.share_state.shards.unloaded()].into_iter().flatten()
    }

    /// Follows one published change, after the partitions have: shards come and go with their partitions, deleted topics lose
    /// what was committed for them, and options that changed (the broker's have been published before) count from now on.
    pub fn follow(&self, replicas: &Arc<Replicas>, image: &Image, delta: &Delta, options_changed: bool) {
        if options_changed {
            let options = options(&replicas.node.options.config());
            self.shards().iter().for_each(|shard| _ = shard.with_machine(|machine| machine.set_options(options.clone())));
        }
        let has_shards = |name: &str| name == OFFSETS_TOPIC || name == TRANSACTIONS_TOPIC || name == SHARE_STATE_TOPIC;
        let touched = delta.topics.keys().any(|id| image.topic_or_held(*id).is_some_and(|topic| has_shards(&topic.name)));
        if touched || delta.removed.values().any(|topic| has_shards(&topic.name)) {
            self.follow_partitions(replicas);
        }
        // The offsets of a topic that is still there move to its new name.
        let former = delta.renamed.values().chain(delta.removed.values());
        let dropped: Vec<_> = former.map(|topic| DroppedTopic { name: TopicName::from(&*topic.offsets_name()), id: topic.id }).collect();
        if !dropped.is_empty() {
            self.shards().iter().for_each(|shard| shard.drop_topics(&dropped));
            self.share_state.drop_deleted_topics();
        }
        if has_added_partition(image, delta) {
            self.shards().iter().for_each(|shard| shard.notify(Request::PartitionsAdded));
        }
        if !delta.topics.is_empty() || !dropped.is_empty() || !delta.configs.is_empty() {
            self.queues.recheck();
        }
    }

    /// Starts and retires shards after leadership or the partition table has changed.
    pub fn follow_partitions(&self, replicas: &Arc<Replicas>) {
        self.groups.follow_partitions(replicas);
        self.transactions.follow_partitions(replicas);
        self.share_state.shards.follow_partitions(replicas);
    }

    /// Partitions went out of service: their groups are not here any more.
    pub fn retire_failed(&self) {
        self.groups.retire_failed();
        self.transactions.retire_failed();
        self.share_state.shards.retire_failed();
        self.queues.recheck();
    }

    /// Returns when every shard's task has ended; the broker is stopping.
    pub async fn ended(&self) {
        self.groups.ended().await;
        self.transactions.ended().await;
        self.share_state.shards.ended().await;
    }
}

/// Also true for any later change of such a partition, which `delta` does not tell from its creation.
fn has_added_partition(image: &Image, delta: &Delta) -> bool {
    let last_changed = delta.topics.iter().filter_map(|(id, indexes)| image.topic_by_id(*id)?.partitions.get(indexes.last()?));
    last_changed.into_iter().any(|partition| partition.added_at.is_some())
}

/// The partition that holds the state of a group or transactional ID (rules 56, 131).
pub fn partition_of(topic: &milena_engine::metadata::Topic, key: &str) -> PartitionIndex {
    let count = i32::try_from(topic.partitions.size()).unwrap_or(i32::MAX);
    PartitionIndex(coordinator_partition(key, count))
}

/// What the options say about groups.
pub(crate) fn options(config: &BrokerConfig) -> Options {
    let groups = &config.groups;
    Options {
        min_session_timeout: groups.min_session_timeout,
        max_session_timeout: groups.max_session_timeout,
        initial_rebalance_delay: groups.initial_rebalance_delay,
        max_size: groups.max_size,
        offset_metadata_max: groups.offsets.metadata_max_bytes,
        retention: groups.offsets.retention,
        keeps_offsets: !config.settings.is_given(milena_config::broker::OFFSETS_RETENTION_MINUTES),
        retention_check: groups.offsets.retention_check_interval,
        consumer: consumer_options(config),
    }
}

fn consumer_options(config: &BrokerConfig) -> ConsumerOptions {
    let groups = &config.groups;
    let known = groups.consumer_assignors.iter().filter(|name| ASSIGNORS.contains(&name.as_str()));
    ConsumerOptions {
        settings: Arc::clone(&config.settings),
        max_size: groups.consumer.max_size,
        assignors: known.cloned().collect(),
        migration: match groups.consumer_migration_policy.as_str() {
            "disabled" => Migration::Disabled,
            "upgrade" => Migration::Upgrade,
            "downgrade" => Migration::Downgrade,
            // The option takes these four.
            _ => Migration::Bidirectional,
        },
        regex_refresh: groups.consumer_regex_refresh_interval,
    }
}

#[cfg(test)]
mod tests;
