//! Tells Milena's own requests from the Kafka APIs in whose tagged fields they travel, for the client table.

use milena_control::cluster::NodeContext;
use milena_node::observability::client_table::RequestKind;
use milena_protocol::api::ApiKey;
use milena_protocol::extensions;
use milena_protocol::messages::create_topics_request::CreateTopicsRequest;
use milena_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;

use super::limits;

/// The encoding of an empty array in a version with tagged fields.
const EMPTY_ARRAY: &[u8] = &[1];

pub fn of(node: &NodeContext, key: ApiKey, version: i16, body: &[u8]) -> RequestKind {
    let cursor = || limits::cursor(node, body);
    let is_own = match key {
        ApiKey::CreateTopics if body.starts_with(EMPTY_ARRAY) => {
            CreateTopicsRequest::decode(&mut cursor(), version).is_ok_and(|it| extensions::TOPICS.find(&it.unknown_tagged_fields).is_some())
        }
        ApiKey::DescribeLogDirs => DescribeLogDirsRequest::decode(&mut cursor(), version)
            .is_ok_and(|it| extensions::STORAGE.find(&it.unknown_tagged_fields).is_some()),
        _ => false,
    };
    if is_own { RequestKind::OWN } else { key.into() }
}
