//! `milena group seek` with `--live` or `--skip`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_admin::live_seek::{self, Destination, Mismatch, Outcome, Positions, Problem, Report, Seek};
use milena_admin::offset_reset::{self, Activity, GroupKind, Target};
use milena_admin::partitions::{Offsets, look_up, whole_topics};
use milena_client::TopicPartition;
use milena_client::admin::{Admin, OffsetSpec};
use milena_operations::changes;
use milena_operations::changes::groups::{self, Skip};
use milena_support::{ByInsert, CollectByInsert};
use serde_json::json;

use super::{Arguments, TopicChoice, reset};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected, usage};
use crate::plans;
use crate::signals::Signals;
use crate::table::{Table, or_dash, untrusted_cell};
use crate::units;

/// Longer than the default session timeout, after which a crashed member is gone.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);
const OTHER_ACTIONS: [&str; 6] = ["list", "describe", "delete", "delete_offsets", "validate_regex", "export"];
const DRY_RUN: &str = "This was a dry run, so no offset was committed.";
const PAUSE: &str = "a member that does not poll pauses all partitions of this group until its rebalance timeout \
                     (max.poll.interval.ms, five minutes by default)";

type Destinations = BTreeMap<TopicPartition, Destination>;

// A doc comment would replace the tool's description.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub(super) struct Flags {
    /// Move past the record at this offset, if it is the next one that the group would receive.
    #[arg(long, value_name = "OFFSET", conflicts_with_all = OTHER_ACTIONS, conflicts_with_all = ["Scenario", "all_topics"])]
    skip: Option<i64>,
    /// Move a group while its consumers run. The coordinator takes the partitions away in a rebalance, and then gives them back.
    #[arg(long, conflicts_with_all = OTHER_ACTIONS)]
    live: bool,
    /// How long the members have to release the partitions [default: 60s].
    #[arg(long, value_name = "DURATION", value_parser = timeout, requires = "live", conflicts_with_all = OTHER_ACTIONS)]
    live_timeout: Option<Duration>,
    /// After that time, remove the members that have not responded, and wait once more.
    #[arg(long, requires = "live", conflicts_with_all = OTHER_ACTIONS)]
    remove_late: bool,
}

fn timeout(text: &str) -> std::result::Result<Duration, &'static str> {
    let duration = units::millis(text).and_then(|ms| u64::try_from(ms).ok()).map(Duration::from_millis);
    duration.filter(|duration| !duration.is_zero() && *duration <= MAX_TIMEOUT).ok_or("expected a duration of up to 1h, such as 90s")
}

impl Flags {
    pub(super) fn skips(&self) -> bool {
        self.skip.is_some()
    }

    pub(super) fn is_given(&self) -> bool {
        self.live || self.skips()
    }
}

pub(super) async fn run(arguments: &Arguments, flags: &Flags, admin: &Admin, topics: &[TopicChoice], context: &mut Context) -> Result<()> {
    let group = &arguments.group[0];
    let is_live = flags.live && is_running(admin, group).await?;
    if !is_live && !flags.skips() {
        return reset::run(arguments, admin, &BTreeSet::by_insert([group.clone()]), topics, context).await;
    }
    arguments.reset.warn_of_implicit_dry_run(context);
    let mut pauses = false;
    if is_live {
        pauses = live_seek::check(admin, group, std::iter::empty()).await.map_err(failure)?;
    } else if let Some(obstacle) = reset::obstacle(admin, group, context).await? {
        return rejected(obstacle);
    }
    let committed = reset::committed_offsets(admin, group).await?;
    let destinations = match flags.skip {
        Some(record) => {
            let partition = skipped_partition(admin, topics, &committed).await?;
            if !is_live {
                let skip = Skip { group: group.clone(), kind: GroupKind::Consumer, partition, record };
                return skip_stopped(arguments, admin, skip, committed, context).await;
            }
            live_seek::check_skip(admin, &partition, record, committed.get(&partition).copied()).await.map_err(mismatch)?;
            Destinations::by_insert([(partition, Destination::Past(record))])
        }
        None => plan(arguments, admin, topics, &committed, context).await?,
    };
    if arguments.reset.execute {
        let timeout = flags.live_timeout.unwrap_or(DEFAULT_TIMEOUT);
        let id = getrandom::u64().map_err(|error| Failure::Setup(format!("cannot draw a random number: {error}")))?;
        let seek = Seek { group: group.clone(), id, destinations, timeout, removes_late: flags.remove_late };
        return move_live(admin, &seek, pauses, arguments.output.is_json(), context).await;
    }
    live_seek::check(admin, group, destinations.keys()).await.map_err(failure)?;
    let positions = Positions::by_insert(committed.iter().map(|(partition, offset)| (partition.clone(), Some(*offset))));
    let offsets = live_seek::resolve(admin, &destinations, &positions).await.map_err(mismatch)?;
    reset::print_moves(
        &BTreeMap::by_insert([(group, offsets)]),
        &BTreeMap::by_insert([(group, committed)]),
        arguments.output.is_json(),
        context,
    );
    if pauses {
        context.warn(format!("the seek rebalances the group, and {PAUSE}"));
    }
    context.note(DRY_RUN);
    Ok(())
}

async fn skip_stopped(arguments: &Arguments, admin: &Admin, skip: Skip, committed: Offsets, context: &mut Context) -> Result<()> {
    let group = &arguments.group[0];
    let offsets = Offsets::by_insert([(skip.partition.clone(), skip.record.saturating_add(1))]);
    let plan = plans::approve(admin, skip, context).await?;
    if arguments.reset.execute {
        plan.perform(admin).await?;
    }
    reset::print_moves(
        &BTreeMap::by_insert([(group, offsets)]),
        &BTreeMap::by_insert([(group, committed)]),
        arguments.output.is_json(),
        context,
    );
    if arguments.reset.execute {
        plans::conclude(plan.review(), context)
    } else {
        context.note(DRY_RUN)
    }
    Ok(())
}

/// The calls for consumer groups report a share group as missing.
async fn is_running(admin: &Admin, group: &str) -> Result<bool> {
    Ok(match offset_reset::activity(admin, group, GroupKind::Consumer).await? {
        Activity::Active { .. } => true,
        Activity::Empty => false,
        Activity::Missing(_) => admin.describe_share_group(group).await.is_ok_and(|it| !it.members.is_empty()),
    })
}

async fn skipped_partition(admin: &Admin, topics: &[TopicChoice], committed: &Offsets) -> Result<TopicPartition> {
    let partitions = match topics {
        [] => whole_topics(admin, &Vec::from_iter(committed.keys().cloned())).await?,
        _ => reset::chosen_partitions(admin, topics).await?,
    };
    let [partition] = partitions.as_slice() else {
        let topic = partitions.first().map_or("TOPIC", TopicPartition::topic);
        return usage(format!("--skip needs the record's partition, as in --topics {topic}:0"));
    };
    Ok(partition.clone())
}

async fn plan(
    arguments: &Arguments,
    admin: &Admin,
    topics: &[TopicChoice],
    committed: &Offsets,
    context: &mut Context,
) -> Result<Destinations> {
    let group = &arguments.group[0];
    reset::require_scope(arguments, admin, group, context.mode).await?;
    let target = arguments.reset.target(context.mode)?;
    let offsets = arguments.reset.offsets(admin, &BTreeSet::by_insert([group.clone()]), group, topics, context).await?;
    if offsets.is_empty() {
        return rejected(format!("group '{group}' has committed no offset yet that this user may see; name its topics with --topics"));
    }
    let starts = look_up(admin, &Vec::from_iter(offsets.keys().cloned()), OffsetSpec::Earliest).await?;
    let destination = |partition: &TopicPartition, offset: i64| match (target, committed.get(partition), starts.get(partition)) {
        (Some(Target::Latest), ..) => Destination::End,
        (Some(Target::Shift(1..)), Some(from), _) => Destination::Forward { from: *from, to: offset },
        (Some(Target::Shift(shift)), _, Some(start)) => Destination::Back { count: shift.saturating_neg(), log_start: *start },
        (Some(Target::Current), Some(_), Some(start)) => Destination::Back { count: 0, log_start: *start },
        _ => Destination::Offset(offset),
    };
    Ok(offsets.iter().map(|(partition, offset)| (partition.clone(), destination(partition, *offset))).collect_by_insert())
}

async fn move_live(admin: &Admin, seek: &Seek, pauses: bool, is_json: bool, context: &mut Context) -> Result<()> {
    if context.is_for_person() {
        context.note(format!("Waiting up to {} s for the members to release the partitions.", seek.timeout.as_secs_f64()));
    }
    let mut signals = Signals::install()?;
    let mut interruption = Ok(());
    let cancelled = async { interruption = signals.unless_stopped(std::future::pending()).await };
    let report = live_seek::run(admin, seek, cancelled).await.map_err(failure)?;
    if is_json {
        context.json(&document(&seek.group, &report));
    } else {
        print(&seek.group, &report, context);
    }
    let is_skip = seek.destinations.values().any(|destination| matches!(destination, Destination::Past(_)));
    if is_skip && report.partitions.values().all(|own| own.outcome == Outcome::Moved && own.released == own.offset) {
        context.note("The group had already committed that record, so its offset has not changed.");
    }
    for member in &report.removed {
        context.warn(format!("{member} was removed; if it still runs, restart it, because it may keep and commit its old position"));
    }
    let Some(problem) = &report.problem else {
        warn_of_unread(&report, context);
        advise_restart(&report, is_json, context);
        return Ok(());
    };
    if pauses && matches!(problem, Problem::Late { members, .. } if !members.is_empty()) {
        context.warn(PAUSE);
    }
    let text = format!("{problem}{}", remedy(problem, seek));
    if interruption.is_err() {
        context.error(&text);
    }
    interruption?;
    Err(if matches!(problem, Problem::Unconfirmed | Problem::NotReceived(_)) { Failure::Unchecked(text) } else { Failure::Rejected(text) })
}

/// Some clients finish a rebalance while their handler still holds a record, and the coordinator cannot see that.
fn advise_restart(report: &Report, is_json: bool, context: &mut Context) {
    let receivers = report.partitions.values().filter_map(|own| own.receiver.as_ref());
    let clients = BTreeSet::by_insert(receivers.map(|member| format!("{} on {}", untrusted_cell(&member.client_id), member.host)));
    let subject = match clients.first() {
        Some(client) if clients.len() == 1 => client,
        Some(_) => "a client",
        None => return,
    };
    let advice = format!("The new position is stored. If {subject} does not go on, restart it; do not move the group again.");
    if is_json {
        context.note(advice);
    } else {
        outln!(context, "\n{advice}");
    }
}

/// A complete seek has a receiver for each partition that a member subscribes to. Any other topic may have been named by mistake.
fn warn_of_unread(report: &Report, context: &mut Context) {
    let unread = report.partitions.iter().filter(|(_, own)| own.receiver.is_none()).map(|(partition, _)| partition.topic());
    for topic in BTreeSet::by_insert(unread) {
        context.warn(format!("the offsets of '{topic}' were stored, but no member of the group subscribes to that topic now"));
    }
}

fn remedy(problem: &Problem, seek: &Seek) -> String {
    match problem {
        Problem::Late { members, .. } if members.is_empty() || seek.removes_late => {
            "; repeat the command with a longer --live-timeout".to_owned()
        }
        Problem::Late { .. } => "; raise --live-timeout if that client is only slow, or else restart it or add --remove-late".to_owned(),
        Problem::Ended | Problem::Coordinator(_) => "; repeat the command".to_owned(),
        Problem::Mismatch(mismatch) => groups::remedy(mismatch),
        _ => String::new(),
    }
}

fn mismatch(mismatch: Mismatch) -> Failure {
    changes::Error::from(mismatch).into()
}

fn failure(error: live_seek::Error) -> Failure {
    match error {
        live_seek::Error::Coordinator(error) => error.into(),
        other => Failure::Rejected(other.to_string()),
    }
}

/// The first columns are those of a seek without `--live`.
fn print(group: &str, report: &Report, context: &mut Context) {
    let mut table = Table::narrow(&["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET", "RELEASED-AT", "MOVED", "ASSIGNED-TO", "HOST"]);
    for (partition, own) in &report.partitions {
        let moved = match own.outcome {
            Outcome::Moved => "yes",
            Outcome::NotMoved => "no",
            Outcome::Unknown => "unknown",
        };
        let receiver = own.receiver.as_ref();
        table.row(&[
            &group,
            &partition.topic(),
            &partition.partition(),
            &or_dash(own.offset),
            &or_dash(own.released),
            &moved,
            &untrusted_cell(receiver.map_or("", |member| &member.client_id)),
            &or_dash(receiver.map(|member| &member.host)),
        ]);
    }
    table.print_spaced(context);
}

fn document(group: &str, report: &Report) -> serde_json::Value {
    let rows = report.partitions.iter().map(|(partition, own)| {
        json!({
            "group": group, "topic": partition.topic(), "partition": partition.partition(), "offset": own.offset,
            "previous_offset": own.released, "outcome": own.outcome, "assigned_to": own.receiver,
        })
    });
    rows.collect()
}
