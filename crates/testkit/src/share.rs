//! Requests of a share consumer, and the decoding of its responses.
#![expect(missing_docs, reason = "this file predates the lint")]

use milena_protocol::batch::{self, BatchBuilder, BatchOptions};
use milena_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic, ShareFetchRequest};
use milena_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use milena_protocol::{Records, Uuid};

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// A record with a text key, value and headers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Message {
    /// Ignored when it is produced.
    pub offset: i64,
    pub key: Option<String>,
    pub value: Option<String>,
    pub headers: Vec<(String, String)>,
}

impl Message {
    /// The last header of that name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().rfind(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }
}

pub fn batch(options: BatchOptions, timestamp: i64, messages: &[Message]) -> Records {
    let mut builder = BatchBuilder::new(options);
    for Message { key, value, headers, .. } in messages {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))).collect();
        builder.append(timestamp, key.as_deref().map(str::as_bytes), value.as_deref().map(str::as_bytes), &headers).expect("a small batch");
    }
    Records::Bytes(builder.build().into())
}

/// Panics if a batch is corrupt.
pub fn messages(records: &Records) -> Vec<Message> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (mut messages, mut scratch) = (Vec::new(), Vec::new());
    for raw in batch::batches(records.bytes().map_or(&[][..], |bytes| &bytes[..])).map(|raw| raw.expect("a batch")) {
        assert!(raw.checksum_matches(), "CRC mismatch in the batch at offset {}", raw.first_field());
        for record in raw.records(1 << 24, &mut scratch).expect("records").map(|record| record.expect("a record")) {
            let headers = record.headers.iter().map(|(name, value)| (text(name), value.map(text).unwrap_or_default())).collect();
            messages.push(Message { offset: record.offset, key: record.key.map(text), value: record.value.map(text), headers });
        }
    }
    messages
}

pub fn configure(group: &str, options: &[(&str, &str)]) -> IncrementalAlterConfigsRequest {
    let set =
        |(name, value): &(&str, &str)| AlterableConfig { name: (*name).to_owned(), value: Some((*value).to_owned()), ..Default::default() };
    let (resource_name, configs) = (group.to_owned(), options.iter().map(set).collect());
    let resources = vec![AlterConfigsResource { resource_type: 32, resource_name, configs, ..Default::default() }];
    IncrementalAlterConfigsRequest { resources, ..Default::default() }
}

pub fn heartbeat(group: &str, member: &str, member_epoch: i32, topic: &str) -> ShareGroupHeartbeatRequest {
    let (group_id, member_id, subscribed_topic_names) = (group.to_owned(), member.to_owned(), Some(vec![topic.to_owned()]));
    ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, subscribed_topic_names, ..Default::default() }
}

/// Acknowledges single offsets of one partition, and fetches up to 500 records without waiting.
pub fn fetch(
    group: &str,
    member: &str,
    epoch: i32,
    (topic_id, partition_index): (Uuid, i32),
    acknowledged: &[(i64, i8)],
) -> ShareFetchRequest {
    let one = |(offset, kind): &(i64, i8)| AcknowledgementBatch {
        first_offset: *offset,
        last_offset: *offset,
        acknowledge_types: vec![*kind],
        ..Default::default()
    };
    let partition =
        FetchPartition { partition_index, acknowledgement_batches: acknowledged.iter().map(one).collect(), ..Default::default() };
    ShareFetchRequest {
        group_id: Some(group.to_owned()),
        member_id: Some(member.to_owned()),
        share_session_epoch: epoch,
        min_bytes: 1,
        max_records: 500,
        topics: vec![FetchTopic { topic_id, partitions: vec![partition], ..Default::default() }],
        ..Default::default()
    }
}

pub fn describe_offsets(group: &str) -> DescribeShareGroupOffsetsRequest {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.to_owned(), topics: None, ..Default::default() }];
    DescribeShareGroupOffsetsRequest { groups, ..Default::default() }
}
