//! The share coordinator: runs `engine/share/state` in the coordinator runtime, and routes calls to the broker that has the shard.

mod machine;
mod pruning;
pub mod remote;

use std::sync::Arc;
use std::time::Duration;

use milena_config::broker as options;
use milena_control::cluster::NodeContext;
use milena_engine::share::{Operation, Request, ShareKey, StateError, Stored, Summary};
use milena_engine::types::{BrokerId, Offset};
use milena_node::runtime::waiters::Signal;
use milena_protocol::ErrorCode;
use milena_storage::replica::Replicas;
use milena_support::Backoff;

use self::machine::{StateMachine, StateRequest};
use super::shards::Shards;
use super::transactions::{code_of, duration};
use super::{Coordinator, SHARE_STATE_TOPIC, Shard, partition_of};

const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const LAST_BACKOFF: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct ShareState {
    pub(crate) shards: Shards<StateMachine>,
    pub(crate) requests: remote::Requests,
    /// Starts the timer for pruning.
    written: Signal,
}

/// An operation on the state of one share partition.
#[derive(Debug, Clone)]
pub struct StateCall {
    pub operation: Operation,
    /// For a `Read`: the first offset that an unclean election has given to another record than the one that the state describes.
    pub reused_from: Option<Offset>,
}

impl From<Operation> for StateCall {
    fn from(operation: Operation) -> Self {
        Self { operation, reused_from: None }
    }
}

impl ShareState {
    pub(crate) fn drop_deleted_topics(&self) {
        self.shards.all().iter().for_each(|shard| shard.notify(StateRequest::DropDeletedTopics));
    }
}

impl Coordinator {
    /// Performs `call` at the share coordinator of `key`, wherever it is. While there is none, it is repeated for
    /// `share.coordinator.write.timeout.ms`.
    pub(crate) async fn call_share_state(&self, replicas: &Replicas, key: &ShareKey, call: &StateCall) -> Result<Stored, ErrorCode> {
        retry(&replicas.node, || async {
            match coordinator_of(&replicas.node, key)? {
                id if id == replicas.node.id() => self.serve_share_state(replicas, key.clone(), call.clone()).await,
                id => Box::pin(self.share_state.requests.call(&replicas.node, id, key.clone(), call.clone())).await,
            }
        })
        .await
    }

    /// As [`Coordinator::call_share_state`]. `None` if the share partition has no state.
    pub async fn call_share_summary(&self, node: &NodeContext, key: &ShareKey) -> Result<Option<Summary>, ErrorCode> {
        if node.image().topic(SHARE_STATE_TOPIC).is_none() {
            return Ok(None);
        }
        retry(node, || async {
            match coordinator_of(node, key)? {
                id if id == node.id() => self.serve_share_summary(node, key).await,
                id => Box::pin(self.share_state.requests.summary(node, id, key.clone())).await,
            }
        })
        .await
    }

    /// Performs `call` as the share coordinator, and waits until the result is committed.
    pub async fn serve_share_state(&self, replicas: &Replicas, key: ShareKey, call: StateCall) -> Result<Stored, ErrorCode> {
        let shard = self.share_shard(&replicas.node, &key)?;
        self.share_state.written.raise();
        let request = |waiter| StateRequest::Operation(Request { waiter, key, operation: call.operation }, call.reused_from);
        shard.ask(replicas, request).await.map_err(code_of)?.map_err(|error| match error {
            StateError::Uninitialized => ErrorCode::InvalidRequest,
            StateError::FencedStateEpoch { .. } => ErrorCode::FencedStateEpoch,
            StateError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        })
    }

    pub async fn serve_share_summary(&self, node: &NodeContext, key: &ShareKey) -> Result<Option<Summary>, ErrorCode> {
        self.share_shard(node, key)?.read(|machine| machine.state.summary(key)).await.map_err(code_of)
    }

    /// Up to `limit` of the share partitions that this broker coordinates, and how many there are. May show uncommitted state.
    pub fn share_summaries(&self, limit: usize) -> (Vec<(ShareKey, Summary)>, usize) {
        let (mut summaries, mut total) = (Vec::new(), 0);
        for shard in self.share_state.shards.all() {
            shard.with_machine(|machine| {
                total += machine.state.summaries().count();
                let room = limit - summaries.len();
                summaries.extend(machine.state.summaries().take(room).map(|(key, summary)| (key.clone(), summary)));
            });
        }
        (summaries, total)
    }

    fn share_shard(&self, node: &NodeContext, key: &ShareKey) -> Result<Arc<Shard<StateMachine>>, ErrorCode> {
        let shard = self.share_state.shards.find(node, &key.to_string()).map_err(code_of)?;
        let exists = node.image().topic_or_held(key.topic).is_some_and(|topic| topic.partitions.contains_key(&key.partition));
        if exists { Ok(shard) } else { Err(ErrorCode::UnknownTopicOrPartition) }
    }
}

pub(crate) fn write_timeout(node: &NodeContext) -> Duration {
    duration(node, options::SHARE_COORDINATOR_WRITE_TIMEOUT_MS)
}

fn coordinator_of(node: &NodeContext, key: &ShareKey) -> Result<BrokerId, ErrorCode> {
    let image = node.image();
    let partition = image.topic(SHARE_STATE_TOPIC).and_then(|topic| topic.partitions.get(&partition_of(topic, &key.to_string())));
    partition.and_then(|partition| partition.leader).ok_or(ErrorCode::CoordinatorNotAvailable)
}

async fn retry<T, F: Future<Output = Result<T, ErrorCode>>>(node: &NodeContext, attempt: impl Fn() -> F) -> Result<T, ErrorCode> {
    // The coordinator's metadata may lack a partition that has just been created.
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator, UnknownTopicOrPartition};
    let (deadline, mut backoff) = (node.monotonic() + write_timeout(node), FIRST_BACKOFF);
    loop {
        match attempt().await {
            Err(CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator | UnknownTopicOrPartition) => {}
            result => return result,
        }
        if node.monotonic() + backoff > deadline {
            return Err(CoordinatorNotAvailable);
        }
        node.os.clock.sleep(backoff).await;
        backoff = Backoff::new(FIRST_BACKOFF, LAST_BACKOFF).after(backoff);
    }
}
