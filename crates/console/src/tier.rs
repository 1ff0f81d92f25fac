//! The size of a tiered topic in the object store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_admin::storage::{StorageRequest, call};
use milena_client::admin::{Admin, ConfigResource, TopicDescription};
use milena_support::ByInsert;

use crate::failure::only;

/// A broker that does not respond must not delay the page until the client's timeout.
const TIMEOUT: Duration = Duration::from_secs(5);

/// `false` too if the user may not read the topic's options.
pub(crate) async fn is_tiered(admin: &Admin, topic: &str) -> bool {
    let Ok(described) = admin.describe_configs(&[ConfigResource::topic(topic)]).await else { return false };
    only(described).is_ok_and(|entries| entries.iter().any(|it| it.name == "remote.storage.enable" && it.value.as_deref() == Some("true")))
}

/// `None` unless every partition's leader reports its size, which needs Describe on the cluster.
pub(crate) async fn stored_bytes(admin: &Admin, topic: &TopicDescription) -> Option<u64> {
    let collect = async {
        let mut sizes = BTreeMap::new();
        for leader in topic.partitions.iter().map(|partition| partition.leader).collect::<Option<Vec<_>>>().map(BTreeSet::by_insert)? {
            let report = call(admin, leader, &StorageRequest::DescribeTier).await.ok()?.tier?;
            sizes.extend(report.partitions.into_iter().filter(|it| it.topic == topic.name).map(|it| (it.partition, it.stored_bytes)));
        }
        topic.partitions.iter().map(|partition| *sizes.get(&partition.index)?).sum()
    };
    tokio::time::timeout(TIMEOUT, collect).await.ok()?
}
