//! Lists, undeletes and purges the deleted topics that a cluster holds.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use milena_client::admin::Admin;
use milena_support::CollectByInsert;

use crate::extension::{Error, Request, Response, call};
use crate::storage::{self, StorageRequest};

pub use milena_reports::deleted::*;

pub async fn list(admin: &Admin) -> Result<DeletedTopics, Error> {
    match call(admin, &Request::ListDeleted).await? {
        Response::Deleted(deleted) => Ok(deleted),
        _ => Err(Error::InvalidResponse),
    }
}

/// Makes the topic visible again as `name`.
pub async fn undelete(admin: &Admin, topic_id: [u8; 16], name: &str) -> Result<(), Error> {
    call(admin, &Request::Undelete { topic_id, name: name.to_owned() }).await.map(drop)
}

/// As [`undelete`]. A live topic that has the name is deleted in the same step, and held.
pub async fn replace(admin: &Admin, topic_id: [u8; 16], name: &str) -> Result<(), Error> {
    call(admin, &Request::Replace { topic_id, name: name.to_owned() }).await.map(drop)
}

/// Erases the topic.
pub async fn purge(admin: &Admin, topic_id: [u8; 16]) -> Result<(), Error> {
    call(admin, &Request::Purge { topic_id }).await.map(drop)
}

/// The bytes that all replicas of each topic take on disk. `None` if one of its brokers has not reported, for example because the user
/// lacks Describe on the cluster.
pub async fn sizes(admin: &Admin, topics: &[DeletedTopic]) -> Vec<Option<u64>> {
    let brokers: std::collections::BTreeSet<i32> = topics.iter().flat_map(|topic| topic.brokers.iter().copied()).collect_by_insert();
    let report = async |broker: i32| Some((broker, storage::call(admin, broker, &StorageRequest::Describe).await.ok()?.held_bytes));
    let reports: BTreeMap<_, _> = join_all(brokers.into_iter().map(report)).await.into_iter().flatten().collect_by_insert();
    let size = |topic: &DeletedTopic| topic.brokers.iter().map(|broker| reports.get(broker)?.get(&topic.id()).copied()).sum();
    topics.iter().map(size).collect()
}
