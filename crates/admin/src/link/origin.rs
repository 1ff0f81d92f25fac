//! Asks a broker whether a topic is a copy that a link has made.

use milena_client::admin::Admin;

use crate::extension::{Error, Request, Response, call};

pub use milena_reports::link::origin::*;

/// Needs Describe on the topic. A broker that does not know the topic yet refuses with UNKNOWN_TOPIC_ID.
pub async fn describe(admin: &Admin, topic_id: [u8; 16]) -> Result<Origin, Error> {
    match call(admin, &Request::DescribeOrigin { topic_id }).await? {
        Response::Origin(origin) => Ok(origin),
        _ => Err(Error::InvalidResponse),
    }
}

/// Whether a link is known to have created the topic that has this name.
pub async fn is_copy(admin: &Admin, topic: &str) -> bool {
    let Ok(described) = admin.describe_topic(topic).await else { return false };
    describe(admin, described.id.0).await.is_ok_and(|origin| origin != Origin::Own)
}
