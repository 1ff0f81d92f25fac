//! What the preview of a reversal says about the records that it deletes, and about those that it copies.

use std::collections::BTreeMap;

use milena_admin::deleted;
use milena_admin::link::LinkStatus;
use milena_admin::partitions::Offsets;
use milena_client::TopicPartition;
use milena_client::admin::Admin;
use milena_support::CollectByInsert;

use super::filter_of;
use crate::arguments::join;
use crate::commands::link::saving::{self, Flags};
use crate::context::Context;
use crate::time::age;

/// Says how to save what the source has beyond the copies. `ends` are the source's.
pub(super) async fn print_saving(source: &Admin, flags: &Flags, ended: &LinkStatus, ends: &Offsets, context: &mut Context) {
    if !saving::print_commands(flags, ended, ends, context) {
        return;
    }
    if let Some(held) = deleted::list(source).await.ok().filter(|held| held.period_ms > 0) {
        outln!(
            context,
            "The source also holds the deleted topics for {}, unless a disk is over 80 % full. Until then, \
             `milena topics undelete TOPIC --as TOPIC-old` makes one readable there.",
            age(held.period_ms as f64 / 1000.0)
        );
    }
}

/// Prints how much the new link copies, and warns of the topics that may get fewer replicas than they have.
pub(super) async fn print_copying(source: &Admin, own: &Admin, ended: &LinkStatus, topics: &[String], context: &mut Context) {
    match stored_bytes(own, ended).await {
        Some(bytes) => outln!(context, "The new link copies {:.1} MB, and any records in the object store.", bytes as f64 / 1e6),
        None => outln!(context, "The size of the topics that the new link copies is unknown."),
    }
    if topics.is_empty() {
        return;
    }
    let (Some(theirs), Some(ours)) = (replica_counts(source, topics).await, replica_counts(own, topics).await) else { return };
    let thinner = join(ours.iter().filter(|(name, count)| theirs.get(*name) > Some(count)).map(|(name, _)| name), ", ");
    if !thinner.is_empty() {
        context.warn(format_args!(
            "these topics have fewer replicas here than in the source, whose new ones get that number or its default.replication.factor: \
             {thinner}"
        ));
    }
}

/// The size of one replica of each partition that the new link selects.
async fn stored_bytes(own: &Admin, ended: &LinkStatus) -> Option<u64> {
    let filter = filter_of(ended).ok()?;
    let topics = own.list_topics().await.ok()?;
    let is_copied = |name: &str| filter.selects(name) && !topics.iter().any(|topic| topic.internal && topic.name == name);
    let mut sizes = BTreeMap::<TopicPartition, u64>::new();
    for node in own.describe_cluster().await.ok()?.nodes {
        for replica in own.describe_log_dirs(node.id).await.ok()?.into_iter().flat_map(|directory| directory.replicas) {
            let size = sizes.entry(replica.partition).or_default();
            *size = replica.size.unsigned_abs().max(*size);
        }
    }
    Some(sizes.iter().filter(|(partition, _)| is_copied(partition.topic())).map(|(_, size)| size).sum())
}

async fn replica_counts(admin: &Admin, topics: &[String]) -> Option<BTreeMap<String, usize>> {
    let described = admin.describe_topics(topics).await.ok()?.into_iter();
    Some(
        described
            .filter_map(|(name, topic)| Some((name, topic.ok()?.partitions.iter().map(|it| it.replicas.len()).min()?)))
            .collect_by_insert(),
    )
}
