//! Chooses the brokers and topics that `reassign` throttles, and reports those whose throttle could not be changed.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::throttle::{self, ThrottleError, Transfer, Transfers};
use milena_client::TopicPartition;
use milena_client::admin::{Admin, Reassignment};
use milena_support::CollectByInsert;

use super::plan::{self, Moves, Plan, Replicas};
use crate::arguments::{join, plural};
use crate::context::Context;
use crate::failure::Result;

/// Includes the reassignments in progress, because setting a topic's lists replaces their entries.
pub(super) fn transfers(ongoing: &BTreeMap<TopicPartition, Reassignment>, current: &Replicas, plan: &Plan) -> Transfers {
    let mut transfers: Transfers = ongoing.iter().map(|(partition, it)| (partition.clone(), Transfer::in_progress(it))).collect_by_insert();
    for (partition, placement) in plan {
        transfers.entry(partition.clone()).or_insert_with(|| Transfer::from_replicas(&current[partition])).move_to(&placement.replicas);
    }
    transfers
}

pub(super) async fn limit_replication(admin: &Admin, transfers: &Transfers, rate: u64, context: &mut Context) -> Result<()> {
    report_set(throttle::limit_replication(admin, transfers, &BTreeSet::new(), rate, None).await, context)
}

pub(super) async fn limit_directory_moves(admin: &Admin, moves: &Moves, rate: u64, context: &mut Context) -> Result<()> {
    report_set(throttle::limit_log_dir_moves(admin, &moves.keys().copied().collect_by_insert(), rate).await, context)
}

pub(super) async fn clear(admin: &Admin, plan: &Plan, context: &mut Context) -> Result<()> {
    let mut brokers: BTreeSet<i32> = admin.describe_cluster().await?.nodes.iter().map(|node| node.id).collect_by_insert();
    brokers.extend(plan.values().flat_map(|placement| &placement.replicas));
    outln!(context, "Clearing broker-level throttles on broker{} {}", plural(brokers.len()), join(&brokers, ","));
    report_cleared(throttle::clear_brokers(admin, &brokers).await, context)?;

    let topics = plan::topics(plan);
    outln!(context, "Clearing topic-level throttles on topic{} {}", plural(topics.len()), topics.join(","));
    report_cleared(throttle::clear_topics(admin, &topics).await, context)
}

fn report_set(result: std::result::Result<Vec<ThrottleError>, ThrottleError>, context: &mut Context) -> Result<()> {
    result.map_err(|error| error.into_parts().1)?.iter().for_each(|skipped| context.warn(skipped));
    Ok(())
}

/// Fails with the first error, as Kafka's tool does, and warns of the others. An offline broker is always only a warning.
fn report_cleared(unchanged: Vec<ThrottleError>, context: &mut Context) -> Result<()> {
    let mut result = Ok(());
    for error in unchanged {
        if result.is_err() || matches!(error, ThrottleError::BrokerOffline { .. }) {
            context.warn(error);
        } else {
            result = Err(error.into_parts().1.into());
        }
    }
    result
}
