//! Explains why a group does not advance.

use std::collections::BTreeSet;

use milena_client::TopicPartition;
use milena_client::admin::{Admin, TransactionFilter};
use milena_operations::dead_letters::is_progress_group;
use serde::Serialize;

use super::{Group, Position};

const REBALANCING_STATES: [&str; 4] = ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
/// A healthy transactional producer always has a transaction open, so younger ones are not reported.
const MIN_TRANSACTION_SECONDS: f64 = 5.0;
/// Several times the default `auto.commit.interval.ms`.
const MIN_STUCK_MS: i64 = 60_000;
const MAX_NAMED: usize = 5;

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Cause {
    title: &'static str,
    detail: String,
}

/// The causes that apply to `group`, the most fundamental first. `transactions` is the result of [`open_transactions`].
pub(crate) fn causes(group: &Group, transactions: Vec<Cause>) -> Vec<Cause> {
    if is_progress_group(&group.id) {
        return Vec::new();
    }
    let mut causes = Vec::new();
    if let Some(offline) = named(group, |position| position.offline) {
        let detail = format!("No broker leads {offline}. Start a broker that has a replica.");
        causes.push(Cause { title: "Offline partition", detail });
    }
    if group.is_empty() && group.partitions.values().any(Position::is_behind) {
        let detail = "Records are waiting, but no consumer has joined the group. Start the application.".to_owned();
        causes.push(Cause { title: "No members", detail });
    }
    if REBALANCING_STATES.contains(&group.state.as_str()) {
        let detail = "The group is reassigning partitions. If this lasts, a member is not polling, or members keep joining and leaving.";
        causes.push(Cause { title: "Rebalancing", detail: detail.to_owned() });
    }
    causes.extend(transactions);
    let left = left_topics(group);
    let is_stuck = |it: &Position| it.stuck_ms >= MIN_STUCK_MS && it.is_behind() && !it.lacks_commit();
    let stuck = group.partitions.iter().filter(|(partition, it)| is_stuck(it) && !left.contains(partition.topic()));
    if let Some(stuck) = list(stuck.map(|(partition, _)| partition.to_string()).collect()).filter(|_| causes.is_empty()) {
        let hint =
            if group.is_share() { "Its oldest record may be delayed, or a member may hold it." } else { "Check the application's log." };
        let detail = format!("The group's offset in {stuck} has not moved for over a minute. {hint}");
        causes.push(Cause { title: "Not committing", detail });
    }
    if let Some(topics) = list(left.into_iter().map(str::to_owned).collect()) {
        let detail = format!(
            "No member reads {topics}, so the group's old offsets there count as lag. If that is intended, remove them with \
             `milena group delete-offsets GROUP --topic TOPIC`."
        );
        causes.push(Cause { title: "Unread topic", detail });
    }
    // A healthy member that has started at the end has no commit either.
    if let Some(uncommitted) = named(group, |it| it.lacks_commit() && group.is_empty()) {
        let detail = format!("The group has committed nothing in {uncommitted}, so all records there count as its lag.");
        causes.push(Cause { title: "No committed offset", detail });
    }
    if let Some(ahead) = named(group, |position| position.progress().is_some_and(|progress| progress.is_ahead())) {
        let detail = format!("The group's offset in {ahead} is beyond the last record, so it can skip new records. Reset its offsets.");
        causes.push(Cause { title: "Offset beyond the end", detail });
    }
    if let Some(overtaken) = named(group, |position| position.missed > 0) {
        let detail = format!("{} records of {overtaken} were deleted before the group had read them.", group.missed());
        causes.push(Cause { title: "Missed records", detail });
    }
    causes
}

/// The open transactions that the group has reached. Empty if the user may not describe producers.
pub(crate) async fn open_transactions(admin: &Admin, group: &Group) -> Vec<Cause> {
    let is_waiting = |it: &Position| it.lag_seconds.unwrap_or(0.0).max(it.stuck_ms as f64 / 1000.0) >= MIN_TRANSACTION_SECONDS;
    let waiting: Vec<TopicPartition> = group.partitions.iter().filter(|(_, it)| is_waiting(it)).map(|(name, _)| name.clone()).collect();
    let mut blocking = Vec::new();
    for (partition, producers) in admin.describe_producers(&waiting).await.unwrap_or_default() {
        let open = producers.into_iter().flatten().filter_map(|producer| Some((producer.transaction_start?, producer.id))).min();
        let position = &group.partitions[&partition];
        // The committed offset may point at the marker of the previous transaction, or further back at several of them.
        let has_reached = |start: i64| start - 1 <= position.committed.unwrap_or(0) || position.stuck_ms >= MIN_STUCK_MS;
        blocking.extend(open.filter(|(start, _)| has_reached(*start)).map(|(start, producer)| (partition, start, producer)));
    }
    blocking.truncate(MAX_NAMED);
    let mut causes = Vec::new();
    for (partition, start, producer) in blocking {
        let listed = admin.list_transactions(&TransactionFilter::default().producer_id(producer)).await.unwrap_or_default();
        let owner = listed.first().map_or_else(|| format!("producer {producer}"), |it| format!("transactional ID {}", it.id));
        let detail = format!(
            "A transaction of {owner} is open in {partition} from offset {start}. Consumers with isolation.level=read_committed wait \
             there until it commits, aborts or times out."
        );
        causes.push(Cause { title: "Open transaction", detail });
    }
    causes
}

/// The topics in which records wait, although the members of a stable group have only partitions of other topics.
fn left_topics(group: &Group) -> BTreeSet<&str> {
    let topics_with = |condition: fn(&Position) -> bool| -> BTreeSet<&str> {
        group.partitions.iter().filter(|(_, position)| condition(position)).map(|(partition, _)| partition.topic()).collect()
    };
    let assigned = topics_with(|position| !position.owners.is_empty());
    if group.state != "Stable" || group.is_share() || assigned.is_empty() {
        return BTreeSet::new();
    }
    &topics_with(Position::is_behind) - &assigned
}

/// Lists the partitions for which `condition` holds, if there are any.
fn named(group: &Group, condition: impl Fn(&Position) -> bool) -> Option<String> {
    list(group.partitions.iter().filter(|(_, position)| condition(position)).map(|(name, _)| name.to_string()).collect())
}

fn list(names: Vec<String>) -> Option<String> {
    match names.len() {
        0 => None,
        1..=MAX_NAMED => Some(names.join(", ")),
        count => Some(format!("{} and {} more", names[..MAX_NAMED].join(", "), count - MAX_NAMED)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_the_group_has_left_is_no_stall_and_hides_none() {
        let old = Position { committed: Some(1), lag: Some(3), stuck_ms: MIN_STUCK_MS, ..Position::default() };
        for (lag, expected) in [(0, &["Unread topic"][..]), (3, &["Not committing", "Unread topic"])] {
            let new = Position { lag: Some(lag), owners: vec!["app".to_owned()], ..old.clone() };
            let partitions = [(TopicPartition::new("old", 0), old.clone()), (TopicPartition::new("new", 0), new)].into();
            let group = Group { state: "Stable".to_owned(), partitions, ..Group::default() };
            assert_eq!(causes(&group, Vec::new()).iter().map(|cause| cause.title).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn each_stall_has_its_cause() {
        let behind = Position { committed: Some(1), lag: Some(3), ..Position::default() };
        let stuck = Position { stuck_ms: MIN_STUCK_MS, ..behind.clone() };
        for (state, position, expected) in [
            ("Stable", behind.clone(), &[][..]),
            ("Empty", Position { lag: Some(0), ..Position::default() }, &[]),
            ("Empty", stuck.clone(), &["No members"]),
            ("Reconciling", behind, &["Rebalancing"]),
            ("Stable", Position { offline: true, ..Position::default() }, &["Offline partition"]),
            ("Stable", Position { committed: None, ..stuck.clone() }, &[]),
            ("Stable", Position { lag: Some(3), lag_seconds: Some(61.0), ..Position::default() }, &[]),
            ("Stable", Position { lag: Some(3), lag_seconds: Some(2.0), ..Position::default() }, &[]),
            ("Empty", Position { lag: Some(3), ..Position::default() }, &["No members", "No committed offset"]),
            ("Empty", Position { lag: Some(0), missed: 5, ..Position::default() }, &["Missed records"]),
            ("Stable", stuck, &["Not committing"]),
        ] {
            let group = Group { state: state.to_owned(), partitions: [(TopicPartition::new("t", 0), position)].into(), ..Group::default() };
            assert_eq!(causes(&group, Vec::new()).iter().map(|cause| cause.title).collect::<Vec<_>>(), expected, "{group:?}");
        }
    }
}
