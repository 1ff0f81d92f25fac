//! The commands of cluster links, as `milena link` sends them.

use milena_admin::link::{LinkRequest, LinkResponse, Selection, SourceSettings};
use milena_protocol::RawTaggedField;
use milena_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use milena_protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;

use crate::cluster::EXTENSION_TAG;

/// Links everything in the cluster at `bootstrap_servers`.
pub fn create(name: &str, bootstrap_servers: &str) -> LinkRequest {
    let source = SourceSettings { bootstrap_servers: bootstrap_servers.to_owned(), ..SourceSettings::default() };
    LinkRequest::Create { name: name.to_owned(), source, selection: Selection::default(), bytes_per_second: 0 }
}

/// One attempt at a promotion that accepts no obstacle.
pub fn promote(name: &str) -> LinkRequest {
    LinkRequest::Promote { name: name.to_owned(), dry_run: false, fence_source: false, accepted: Default::default() }
}

/// The message that carries `request`, for version 2 and later.
pub fn encode(request: &LinkRequest) -> DescribeLogDirsRequest {
    let data = serde_json::to_vec(request).expect("the request has only string keys").into();
    DescribeLogDirsRequest { topics: Some(Vec::new()), unknown_tagged_fields: vec![RawTaggedField { tag: EXTENSION_TAG, data }] }
}

/// `None` if the broker refused the message.
pub fn decode(response: &DescribeLogDirsResponse) -> Option<LinkResponse> {
    serde_json::from_slice(&response.unknown_tagged_fields.iter().find(|field| field.tag == EXTENSION_TAG)?.data).ok()
}
