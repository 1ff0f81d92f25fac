//! The audit events of the requests that delete groups or change their offsets from outside.

use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use milena_protocol::messages::alter_share_group_offsets_response::AlterShareGroupOffsetsResponse;
use milena_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use milena_protocol::messages::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};
use milena_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use milena_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponse;
use milena_protocol::messages::offset_delete_request::OffsetDeleteRequest;
use milena_protocol::messages::offset_delete_response::OffsetDeleteResponse;
use milena_reports::audit::{Activity, Change, Resource};
use serde_json::json;

use super::{Audited, conclude_by_name, outcome, partition_name};
use crate::api::context::Context;

/// The offset of `group` in a partition or in all of a topic.
fn offset(group: &str, place: &str) -> Resource {
    Resource::new("GroupOffset", format!("{group}/{place}"))
}

/// As [`conclude_by_name`], for resources of [`offset`]. A topic's name has no slash.
fn conclude_by_place(change: &mut Change, results: impl Iterator<Item = (String, i16)>) {
    let group = change.resources.first().and_then(|first| Some(first.name.rsplit_once('/')?.0.to_owned())).unwrap_or_default();
    conclude_by_name(change, results.map(|(place, code)| (format!("{group}/{place}"), code)));
}

impl Audited for DeleteGroupsRequest {
    type Response = DeleteGroupsResponse;

    fn change(&self, _: &Context<'_>) -> Option<Change> {
        Some(Change::new("DeleteGroups", Activity::Delete, self.groups_names.iter().map(|name| Resource::new("Group", name)).collect()))
    }

    fn conclude(response: &DeleteGroupsResponse, change: &mut Change) {
        conclude_by_name(change, response.results.iter().map(|result| (&result.group_id, result.error_code)));
    }

    fn refused(self, _: i16, refusal: Refusal) -> DeleteGroupsResponse {
        let (error_code, message) = (refusal.error.code(), refusal.message);
        let result = |group_id| DeletableGroupResult { group_id, error_code, error_message: message.clone(), ..Default::default() };
        DeleteGroupsResponse { results: self.groups_names.into_iter().map(result).collect(), ..Default::default() }
    }
}

impl Audited for OffsetDeleteRequest {
    type Response = OffsetDeleteResponse;

    fn change(&self, _: &Context<'_>) -> Option<Change> {
        let places = self.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| partition_name(&topic.name, it.partition_index)));
        Some(Change::new("OffsetDelete", Activity::Delete, places.map(|place| offset(&self.group_id, &place)).collect()))
    }

    fn conclude(response: &OffsetDeleteResponse, change: &mut Change) {
        change.outcome = outcome(response.error_code);
        let topics = response.topics.iter();
        let results =
            topics.flat_map(|topic| topic.partitions.iter().map(|it| (partition_name(&topic.name, it.partition_index), it.error_code)));
        conclude_by_place(change, results);
    }

    fn refused(self, _: i16, refusal: Refusal) -> OffsetDeleteResponse {
        OffsetDeleteResponse { error_code: refusal.error.code(), ..Default::default() }
    }
}

impl Audited for AlterShareGroupOffsetsRequest {
    type Response = AlterShareGroupOffsetsResponse;

    fn change(&self, _: &Context<'_>) -> Option<Change> {
        let mut resources = Vec::new();
        for topic in &self.topics {
            for partition in &topic.partitions {
                let place = partition_name(&topic.topic_name, partition.partition_index);
                resources.push(offset(&self.group_id, &place).to(json!({ "start_offset": partition.start_offset })));
            }
        }
        Some(Change::new("AlterShareGroupOffsets", Activity::Update, resources))
    }

    fn conclude(response: &AlterShareGroupOffsetsResponse, change: &mut Change) {
        change.outcome = outcome(response.error_code);
        let topics = response.responses.iter();
        let results = topics
            .flat_map(|topic| topic.partitions.iter().map(|it| (partition_name(&topic.topic_name, it.partition_index), it.error_code)));
        conclude_by_place(change, results);
    }

    fn refused(self, _: i16, refusal: Refusal) -> AlterShareGroupOffsetsResponse {
        AlterShareGroupOffsetsResponse { error_code: refusal.error.code(), error_message: refusal.message, ..Default::default() }
    }
}

impl Audited for DeleteShareGroupOffsetsRequest {
    type Response = DeleteShareGroupOffsetsResponse;

    fn change(&self, _: &Context<'_>) -> Option<Change> {
        let resources = self.topics.iter().map(|topic| offset(&self.group_id, &topic.topic_name));
        Some(Change::new("DeleteShareGroupOffsets", Activity::Delete, resources.collect()))
    }

    fn conclude(response: &DeleteShareGroupOffsetsResponse, change: &mut Change) {
        change.outcome = outcome(response.error_code);
        conclude_by_place(change, response.responses.iter().map(|topic| (topic.topic_name.clone(), topic.error_code)));
    }

    fn refused(self, _: i16, refusal: Refusal) -> DeleteShareGroupOffsetsResponse {
        DeleteShareGroupOffsetsResponse { error_code: refusal.error.code(), error_message: refusal.message, ..Default::default() }
    }
}
