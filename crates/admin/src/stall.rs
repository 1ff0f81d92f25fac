//! Explains why a group does not advance. `milena group describe` and the console share it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_client::TopicPartition;
use milena_client::admin::{Admin, TransactionFilter};
use milena_reports::health::wording::list;
use milena_support::{ByInsert, CollectByInsert};
use serde::Serialize;

const MAX_NAMED: usize = 5;
const REBALANCING_STATES: [&str; 4] = ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
/// A healthy transactional producer always has a transaction open, so younger ones are not reported.
const MIN_TRANSACTION_SECONDS: f64 = 5.0;
/// Several times the default `auto.commit.interval.ms`.
pub const MIN_STUCK: Duration = Duration::from_secs(60);

/// What is known of a group.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    pub state: String,
    pub is_share: bool,
    pub is_empty: bool,
    pub partitions: BTreeMap<TopicPartition, Standing>,
    /// For a caller without a history: the time between its two samples of the committed offsets.
    pub sampled_for: Option<Duration>,
}

/// What is known of a group in one partition.
#[derive(Debug, Clone, Default)]
pub struct Standing {
    pub committed: Option<i64>,
    pub is_behind: bool,
    /// Whether the committed offset is beyond the end of the log.
    pub is_ahead: bool,
    pub is_offline: bool,
    pub has_owner: bool,
    /// The offsets that were deleted before the group had read them.
    pub missed: i64,
    /// How long records are known to have waited.
    pub waited_seconds: f64,
    /// Whether records have waited for [`MIN_STUCK`], and the committed offset was not seen to move.
    pub is_stuck: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Cause {
    pub title: &'static str,
    pub detail: String,
    /// The partitions in which a member may be failing at a record. Only the cause "Not committing" has any.
    #[serde(skip)]
    pub stuck: Vec<TopicPartition>,
}

impl Cause {
    fn new(title: &'static str, detail: impl Into<String>) -> Self {
        Self { title, detail: detail.into(), stuck: Vec::new() }
    }
}

impl Standing {
    /// Whether records wait in a partition in which the group has no offset.
    fn lacks_commit(&self) -> bool {
        self.committed.is_none() && self.is_behind
    }
}

/// The causes that apply to `group`, the most fundamental first. `transactions` is the result of [`open_transactions`].
pub fn causes(group: &Observed, transactions: Vec<(TopicPartition, Cause)>) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(offline) = named(group, |it| it.is_offline) {
        causes.push(Cause::new("Offline partition", format!("No broker leads {offline}. Start a broker that has a replica.")));
    }
    if group.is_empty && group.partitions.values().any(|it| it.is_behind) {
        causes.push(Cause::new("No members", "Records are waiting, but no consumer has joined the group. Start the application."));
    }
    if REBALANCING_STATES.contains(&group.state.as_str()) {
        let detail = "The group is reassigning partitions. If this lasts, a member is not polling, or members keep joining and leaving.";
        causes.push(Cause::new("Rebalancing", detail));
    }
    if group.state == "NotReady" {
        let detail = "A topic of the topology is missing, or has the wrong number of partitions. The application's log names it.";
        causes.push(Cause::new("Not ready", detail));
    }
    let left = left_topics(group);
    let unowned = unowned_partitions(group);
    let is_blocked = |partition: &TopicPartition| transactions.iter().any(|(blocked, _)| blocked == partition);
    let stuck = group.partitions.iter().filter(|(_, it)| it.is_stuck && it.is_behind && !it.lacks_commit()).map(|(partition, _)| partition);
    let stuck = stuck
        .filter(|partition| !left.contains(partition.topic()) && !unowned.contains(partition) && !is_blocked(partition))
        .cloned()
        .collect();
    let not_committing = not_committing(group, stuck).filter(|_| causes.is_empty());
    causes.extend(transactions.into_iter().take(MAX_NAMED).map(|(_, cause)| cause));
    causes.extend(not_committing);
    if let Some(topics) = list(left.into_iter().map(str::to_owned).collect()) {
        let detail = format!(
            "No member reads {topics}, so the group's old offsets there count as lag. If that is intended, remove them with \
             `milena group delete-offsets GROUP --topic TOPIC`."
        );
        causes.push(Cause::new("Unread topic", detail));
    }
    if let Some(partitions) = list(unowned.iter().map(ToString::to_string).collect()) {
        let detail = format!("No member has {partitions}. Clients notice added partitions at their next metadata refresh or rebalance.");
        causes.push(Cause::new("No owner", detail));
    }
    // A healthy member that has started at the end has no commit either.
    if let Some(uncommitted) = named(group, |it| it.lacks_commit() && group.is_empty) {
        let detail = format!("The group has committed nothing in {uncommitted}, so all records there count as its lag.");
        causes.push(Cause::new("No committed offset", detail));
    }
    if let Some(ahead) = named(group, |it| it.is_ahead) {
        let detail = format!("The group's offset in {ahead} is beyond the last record, so it can skip new records. Reset its offsets.");
        causes.push(Cause::new("Offset beyond the end", detail));
    }
    if let Some(overtaken) = named(group, |it| it.missed > 0) {
        let missed: i64 = group.partitions.values().map(|it| it.missed).sum();
        causes.push(Cause::new("Missed records", format!("{missed} records of {overtaken} were deleted before the group had read them.")));
    }
    causes
}

fn not_committing(group: &Observed, stuck: Vec<TopicPartition>) -> Option<Cause> {
    let names = list(stuck.iter().map(ToString::to_string).collect())?;
    let evidence = match group.sampled_for {
        Some(time) => format!("did not move in {} s, although a record there is over a minute old", time.as_secs()),
        None => "has not moved for over a minute".to_owned(),
    };
    let hint = if group.is_share { "Its oldest record may be delayed, or a member may hold it." } else { "Check the application's log." };
    Some(Cause { title: "Not committing", detail: format!("The group's offset in {names} {evidence}. {hint}"), stuck })
}

/// The open transactions that the group has reached. Empty if the user may not describe producers.
pub async fn open_transactions(admin: &Admin, group: &Observed) -> Vec<(TopicPartition, Cause)> {
    let waiting = group.partitions.iter().filter(|(_, it)| it.waited_seconds >= MIN_TRANSACTION_SECONDS);
    let waiting: Vec<TopicPartition> = waiting.map(|(partition, _)| partition.clone()).collect();
    let mut blocking = Vec::new();
    for (partition, producers) in admin.describe_producers(&waiting).await.unwrap_or_default() {
        let open = producers.into_iter().flatten().filter_map(|producer| Some((producer.transaction_start?, producer.id))).min();
        let standing = &group.partitions[&partition];
        // The committed offset may point at the marker of the previous transaction, or further back at several of them.
        let has_reached = |start: i64| start - 1 <= standing.committed.unwrap_or(0) || standing.is_stuck;
        blocking.extend(open.filter(|(start, _)| has_reached(*start)).map(|(start, producer)| (partition, start, producer)));
    }
    let mut causes = Vec::new();
    for (partition, start, producer) in blocking {
        let mut owner = format!("producer {producer}");
        if causes.len() < MAX_NAMED {
            let listed = admin.list_transactions(&TransactionFilter::default().producer_id(producer)).await.unwrap_or_default();
            owner = listed.first().map_or(owner, |it| format!("transactional ID {}", it.id));
        }
        let detail = format!(
            "A transaction of {owner} is open in {partition} from offset {start}. Consumers with isolation.level=read_committed wait \
             there until it commits, aborts or times out."
        );
        causes.push((partition, Cause::new("Open transaction", detail)));
    }
    causes
}

/// The topics in which records wait, although the members of a stable group have only partitions of other topics.
fn left_topics(group: &Observed) -> BTreeSet<&str> {
    let topics_with = |condition: fn(&Standing) -> bool| -> BTreeSet<&str> {
        group.partitions.iter().filter(|(_, standing)| condition(standing)).map(|(partition, _)| partition.topic()).collect_by_insert()
    };
    let assigned = topics_with(|it| it.has_owner);
    if group.state != "Stable" || group.is_share || assigned.is_empty() {
        return BTreeSet::new();
    }
    &topics_with(|it| it.is_behind) - &assigned
}

/// The partitions that no member of a stable group has, in the topics that its members read.
fn unowned_partitions(group: &Observed) -> BTreeSet<&TopicPartition> {
    let (owned, unowned): (Vec<_>, Vec<_>) = group.partitions.iter().partition(|(_, standing)| standing.has_owner);
    let read = BTreeSet::by_insert(owned.into_iter().map(|(partition, _)| partition.topic()));
    let is_settled = group.state == "Stable" && !group.is_share;
    unowned
        .into_iter()
        .map(|(partition, _)| partition)
        .filter(|partition| is_settled && read.contains(partition.topic()))
        .collect_by_insert()
}

/// Lists the partitions for which `condition` holds, if there are any.
fn named(group: &Observed, condition: impl Fn(&Standing) -> bool) -> Option<String> {
    list(group.partitions.iter().filter(|(_, standing)| condition(standing)).map(|(name, _)| name.to_string()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn titles(state: &str, partitions: &[(&str, Standing)], transactions: Vec<(TopicPartition, Cause)>) -> Vec<&'static str> {
        let partitions = partitions.iter().map(|(topic, standing)| (TopicPartition::new(*topic, 0), standing.clone())).collect();
        let group = Observed { state: state.to_owned(), is_empty: state == "Empty", partitions, ..Observed::default() };
        causes(&group, transactions).iter().map(|cause| cause.title).collect()
    }

    fn stuck() -> Standing {
        Standing { committed: Some(1), is_behind: true, is_stuck: true, ..Standing::default() }
    }

    #[test]
    fn a_topic_that_the_group_has_left_is_no_stall_and_hides_none() {
        for (is_behind, expected) in [(false, &["Unread topic"][..]), (true, &["Not committing", "Unread topic"])] {
            assert_eq!(
                titles("Stable", &[("old", stuck()), ("new", Standing { is_behind, has_owner: true, ..stuck() })], vec![]),
                expected
            );
        }
    }

    #[test]
    fn an_added_partition_without_an_owner_is_named_and_is_no_stall() {
        let owned = Standing { has_owner: true, ..Standing::default() };
        let partitions = [(TopicPartition::new("orders", 0), owned), (TopicPartition::new("orders", 1), stuck())].into();
        let found = causes(&Observed { state: "Stable".to_owned(), partitions, ..Observed::default() }, vec![]);
        assert!(matches!(&found[..], [only] if only.detail.starts_with("No member has orders-1.")), "{found:?}");
    }

    #[test]
    fn an_open_transaction_explains_only_its_own_partition() {
        let open = || vec![(TopicPartition::new("a", 0), Cause::new("Open transaction", ""))];
        assert_eq!(titles("Stable", &[("a", stuck())], open()), ["Open transaction"]);
        assert_eq!(titles("Stable", &[("a", stuck()), ("b", stuck())], open()), ["Open transaction", "Not committing"]);
    }

    #[test]
    fn each_stall_has_its_cause() {
        let behind = Standing { is_stuck: false, ..stuck() };
        let uncommitted = Standing { committed: None, ..behind.clone() };
        for (state, standing, expected) in [
            ("Stable", behind.clone(), &[][..]),
            ("Empty", Standing::default(), &[]),
            ("Empty", stuck(), &["No members"]),
            ("Reconciling", behind, &["Rebalancing"]),
            ("Stable", Standing { is_offline: true, ..Standing::default() }, &["Offline partition"]),
            ("Stable", Standing { committed: None, ..stuck() }, &[]),
            ("Stable", Standing { waited_seconds: 61.0, ..uncommitted.clone() }, &[]),
            ("Empty", uncommitted, &["No members", "No committed offset"]),
            ("Empty", Standing { missed: 5, ..Standing::default() }, &["Missed records"]),
            ("Stable", Standing { is_ahead: true, ..Standing::default() }, &["Offset beyond the end"]),
            ("Stable", stuck(), &["Not committing"]),
        ] {
            assert_eq!(titles(state, &[("t", standing.clone())], vec![]), expected, "{state} {standing:?}");
        }
    }
}
