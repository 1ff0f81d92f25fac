//! The requests that share groups send to other brokers. A state request names one group, and has one topic entry for each call.

use std::time::Duration;

use milena_client::wire::Request;
use milena_control::cluster::NodeContext;
use milena_engine::share::{Change, Operation, ShareKey, Stored, Summary};
use milena_engine::types::{BrokerId, LeaderEpoch, Offset};
use milena_engine::{from_state_batch, to_state_batch};
use milena_protocol::extensions;
use milena_protocol::messages::list_offsets_request::ListOffsetsRequest;
use milena_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_protocol::messages::{
    delete_share_group_state_request as delete, initialize_share_group_state_request as initialize, read_share_group_state_request as read,
    read_share_group_state_summary_request as summary, write_share_group_state_request as write,
};
use milena_protocol::{ErrorCode, Uuid};

use super::{StateCall, write_timeout};
use crate::Coordinator;
use crate::batcher::{Batcher, Call};

#[derive(Debug, Default)]
pub(crate) struct Requests {
    initialize: Batcher<Entry<initialize::PartitionData>>,
    read: Batcher<Entry<read::PartitionData>>,
    write: Batcher<Entry<write::PartitionData>>,
    delete: Batcher<Entry<delete::PartitionData>>,
    summary: Batcher<Entry<summary::PartitionData>>,
    list_offsets: Batcher<Whole<ListOffsetsRequest>>,
    pub(crate) leaders: Batcher<Whole<OffsetForLeaderEpochRequest>>,
    pub(crate) produce: Batcher<Whole<ProduceRequest>>,
}

/// One partition of a state request.
#[derive(Debug)]
struct Entry<P>(ShareKey, P);

/// A request that is sent as it is.
#[derive(Debug)]
pub(crate) struct Whole<R>(pub(crate) R);

impl Requests {
    pub(super) async fn call(&self, node: &NodeContext, to: BrokerId, key: ShareKey, call: StateCall) -> Result<Stored, ErrorCode> {
        let partition = key.partition.get();
        let result = match call.operation {
            Operation::Initialize { state_epoch, start } => {
                let data = initialize::PartitionData { partition, state_epoch, start_offset: start.get(), ..Default::default() };
                self.initialize.call(node, to, Entry(key, data)).await
            }
            Operation::Read { leader_epoch } => {
                let field = |from: Offset| extensions::REUSED_FROM.with(from.get().to_be_bytes().to_vec());
                let unknown_tagged_fields = call.reused_from.map(field).into_iter().collect();
                let data = read::PartitionData { partition, leader_epoch: leader_epoch.get(), unknown_tagged_fields };
                self.read.call(node, to, Entry(key, data)).await
            }
            Operation::Write { state_epoch, leader_epoch, start, changes } => {
                let state_batches = changes.into_iter().map(|change| to_state_batch!(write::StateBatch, change)).collect();
                let (leader_epoch, start_offset) = (leader_epoch.get(), start.get());
                let data = write::PartitionData { partition, state_epoch, leader_epoch, start_offset, state_batches, ..Default::default() };
                self.write.call(node, to, Entry(key, data)).await
            }
            Operation::Delete => self.delete.call(node, to, Entry(key, delete::PartitionData { partition, ..Default::default() })).await,
            Operation::Restate { .. } => unreachable!("only a shard's own broker prunes it"),
        };
        result.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    pub(super) async fn summary(&self, node: &NodeContext, to: BrokerId, key: ShareKey) -> Result<Option<Summary>, ErrorCode> {
        let data = summary::PartitionData { partition: key.partition.get(), leader_epoch: -1, ..Default::default() };
        self.summary.call(node, to, Entry(key, data)).await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }
}

impl Coordinator {
    /// Makes one attempt.
    pub async fn list_offsets_at(
        &self,
        node: &NodeContext,
        leader: BrokerId,
        request: ListOffsetsRequest,
    ) -> Option<<ListOffsetsRequest as Request>::Response> {
        self.share_state.requests.list_offsets.call(node, leader, Whole(request)).await
    }
}

pub fn reused_from(asked: &read::PartitionData) -> Option<Offset> {
    let field = asked.unknown_tagged_fields.iter().find(|field| field.tag == extensions::REUSED_FROM.tag)?;
    Some(Offset(i64::from_be_bytes(field.data[..].try_into().ok()?)))
}

pub(crate) fn result_of(code: i16) -> Result<(), ErrorCode> {
    if code == 0 { Ok(()) } else { Err(ErrorCode::from_i16(code).unwrap_or(ErrorCode::UnknownServerError)) }
}

/// Longer than the other broker waits for its own write.
fn timeout(node: &NodeContext) -> Duration {
    write_timeout(node).max(node.config.groups.offsets.commit_timeout) + Duration::from_secs(1)
}

macro_rules! state_call {
    ($module:ident::{$request:ident, $topic:ident}, version $version:literal, |$found:ident| -> $value:ty $body:block) => {
        impl Call for Entry<$module::PartitionData> {
            type Request = $module::$request;
            type Result = Result<$value, ErrorCode>;
            const VERSION: i16 = $version;
            const CLIENT_ID: &'static str = "share-groups";
            const FAILED: &'static str = "share_request_failed";

            fn joins(&self, other: &Self) -> bool {
                self.0.group == other.0.group
            }

            fn timeout(node: &NodeContext) -> Duration {
                timeout(node)
            }

            fn request(calls: Vec<Self>) -> Self::Request {
                let group_id = calls.first().map(|call| call.0.group.to_string()).unwrap_or_default();
                let topic = |Self(key, data)| $module::$topic { topic_id: Uuid(key.topic.0), partitions: vec![data], ..Default::default() };
                $module::$request { group_id, topics: calls.into_iter().map(topic).collect(), ..Default::default() }
            }

            fn results(response: <Self::Request as Request>::Response) -> Vec<Self::Result> {
                let all = response.results.into_iter().flat_map(|topic| topic.partitions);
                all.map(|$found| result_of($found.error_code).map(|()| $body)).collect()
            }
        }
    };
}

state_call!(initialize::{InitializeShareGroupStateRequest, InitializeStateData}, version 0, |found| -> Stored { Stored::default() });
state_call!(write::{WriteShareGroupStateRequest, WriteStateData}, version 1, |found| -> Stored { Stored::default() });
state_call!(delete::{DeleteShareGroupStateRequest, DeleteStateData}, version 0, |found| -> Stored { Stored::default() });
state_call!(read::{ReadShareGroupStateRequest, ReadStateData}, version 0, |found| -> Stored {
    let changes: Vec<Change> = found.state_batches.iter().filter_map(|batch| from_state_batch!(batch)).collect();
    Stored { state_epoch: found.state_epoch, start: Offset(found.start_offset), changes, rest: None }
});
state_call!(summary::{ReadShareGroupStateSummaryRequest, ReadStateSummaryData}, version 1, |found| -> Option<Summary> {
    let (leader_epoch, finished) = (LeaderEpoch(found.leader_epoch), found.delivery_complete_count.max(0).into());
    Some(Summary { state_epoch: found.state_epoch, leader_epoch, start: Offset(found.start_offset), finished })
});

macro_rules! whole_call {
    ($request:ident, version $version:literal) => {
        impl Call for Whole<$request> {
            type Request = $request;
            type Result = <$request as Request>::Response;
            const VERSION: i16 = $version;
            const CLIENT_ID: &'static str = "share-groups";
            const FAILED: &'static str = "share_request_failed";

            fn joins(&self, _: &Self) -> bool {
                false
            }

            fn timeout(node: &NodeContext) -> Duration {
                timeout(node)
            }

            fn request(mut calls: Vec<Self>) -> $request {
                calls.pop().expect("a request has a call").0
            }

            fn results(response: Self::Result) -> Vec<Self::Result> {
                vec![response]
            }
        }
    };
}

whole_call!(ListOffsetsRequest, version 6);
whole_call!(OffsetForLeaderEpochRequest, version 4);
whole_call!(ProduceRequest, version 13);
