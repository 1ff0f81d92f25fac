//! `consumer-groups --describe`: offsets, members or state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_admin::lag::{GroupLag, survey};
use milena_admin::partitions::Offsets;
use milena_client::admin::{Admin, GroupDescription, GroupMember, GroupOffset};
use milena_client::{ErrorCode, TopicPartition};
use milena_support::{ByInsert, CollectByInsert};
use serde_json::{Value, json};

use super::causes::{self, Samples};
use super::{Arguments, Extension, overview, rebalances};
use crate::arguments::{join, part_was, plural};
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result};
use crate::table::{Table, or_dash};
use crate::time::now_ms;

const LAG_TIMEOUT: Duration = Duration::from_secs(30);
/// A person waits less long for a figure that they have not asked for.
const OVERVIEW_LAG_TIMEOUT: Duration = Duration::from_secs(5);

/// A partition that the group has an offset for or is assigned, or a member without any.
#[derive(Default)]
struct OffsetRow<'a> {
    partition: Option<TopicPartition>,
    leader_epoch: Option<i32>,
    committed: Option<i64>,
    end: Option<i64>,
    member: Option<&'a GroupMember>,
    /// `None` if it is unknown.
    lag_seconds: Option<f64>,
}

impl OffsetRow<'_> {
    fn lag(&self) -> Option<i64> {
        self.end?.checked_sub(self.committed?)
    }
}

pub(super) async fn run(arguments: &Arguments, admin: &Admin, groups: &BTreeSet<String>, context: &mut Context) -> Result<()> {
    let (mut documents, mut missing) = (Vec::new(), 0);
    let has_offsets = !arguments.members && arguments.state.is_none();
    let is_plain = arguments.verbose || arguments.output.is_given();
    let extension: Extension = context.extension()?;
    let is_overview = has_offsets && (extension.wide || context.is_for_person() && !is_plain);
    let explains = is_overview || arguments.lag_seconds && arguments.output.is_json() && context.mode == Mode::Milena;
    let samples = if explains && !extension.no_causes { Some(Samples::take(admin, groups).await) } else { None };
    let is_timed = has_offsets && (arguments.lag_seconds || is_overview || arguments.output.is_json());
    let timing = is_timed.then_some(if arguments.lag_seconds { LAG_TIMEOUT } else { OVERVIEW_LAG_TIMEOUT });
    let mut surveyed = survey(admin, &Vec::from_iter(groups.iter().cloned()), timing).await;
    for id in groups {
        let (described, measured) = match surveyed.remove(id) {
            Some((group, lag)) => (Ok(group.description), Some((group.offsets, lag))),
            None => (admin.describe_group(id).await, None),
        };
        let is_unknown = described.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::GroupIdNotFound));
        if is_overview
            && is_unknown
            && let Ok(group) = admin.describe_share_group(id).await
        {
            crate::commands::share_groups::describe::print_overview(admin, &group, context).await?;
            continue;
        }
        let streams = if is_overview && is_unknown { admin.describe_streams_group(id).await.ok() } else { None };
        let group = match streams.map_or(described, |group| Ok(group.to_consumer_group())) {
            Err(error) if groups.len() > 1 && error.code() == Some(ErrorCode::GroupIdNotFound) => {
                context.problem(format!("\nError: cannot describe group '{id}': {}", context.explain(&error)));
                missing += 1;
                continue;
            }
            group => group?,
        };
        let mut offsets = None;
        let mut lag = GroupLag::default();
        if has_offsets {
            let committed;
            (committed, lag) = match measured {
                Some(measured) => measured,
                None => measure(admin, &group, timing).await?,
            };
            warn_of_commits_ahead(id, &lag, context);
            if is_overview {
                print_overview(admin, &group, &lag, samples.as_ref(), context).await?;
                continue;
            }
            warn_of_omissions(id, group.members.len(), &lag, context);
            offsets = Some(offset_rows(&group, &committed, &lag));
        }
        if arguments.output.is_json() {
            let mut document = document(&group, offsets.as_deref(), &lag, arguments.lag_seconds);
            if context.mode == Mode::Milena {
                document["rebalances"] = json!(rebalances::load(admin, &group, context).await);
            }
            if let Some(samples) = &samples {
                document["causes"] = json!(samples.causes(admin, &group, &lag).await?);
            }
            documents.push(document);
            continue;
        }
        print_table(arguments, &group, offsets, context);
    }
    if arguments.output.is_json() {
        context.json(&documents.into());
    }
    if missing == 0 { Ok(()) } else { Err(Failure::Partial(format!("{} not found", part_was(missing, groups.len(), "group")))) }
}

async fn print_overview(
    admin: &Admin,
    group: &GroupDescription,
    lag: &GroupLag,
    samples: Option<&Samples>,
    context: &mut Context,
) -> Result<()> {
    overview::print(group, lag, context);
    // The causes may take a few seconds.
    context.flush()?;
    if let Some(samples) = samples {
        causes::print(group, lag, &samples.causes(admin, group, lag).await?, context);
    }
    let rebalances = rebalances::load(admin, group, context).await;
    rebalances::print(group, &rebalances.unwrap_or_default(), context);
    Ok(())
}

fn print_table(arguments: &Arguments, group: &GroupDescription, offsets: Option<Vec<OffsetRow<'_>>>, context: &mut Context) {
    let id = &group.id;
    match group.state.as_str() {
        "Empty" => context.note(format!("\nConsumer group '{id}' has no active members.")),
        "Stable" => {}
        _ => context.note(format!("\nWarning: Consumer group '{id}' is rebalancing.")),
    }
    let table = match offsets {
        Some(rows) if rows.is_empty() => return,
        Some(rows) => offset_table(id, &rows, arguments),
        None if arguments.members => member_table(group, arguments.verbose),
        None => state_table(group, arguments.verbose),
    };
    outln!(context);
    table.print(context);
}

/// The group's topics are those that it has an offset in or is assigned.
async fn measure(
    admin: &Admin,
    group: &GroupDescription,
    timing: Option<Duration>,
) -> Result<(BTreeMap<TopicPartition, GroupOffset>, GroupLag)> {
    let committed = admin.list_group_offsets(&group.id).await?;
    let offsets = Offsets::by_insert(committed.iter().map(|(partition, it)| (partition.clone(), it.offset)));
    let assigned = group.members.iter().flat_map(|member| &member.assignment).map(|partition| partition.topic().to_owned());
    let mut lag = GroupLag::measure(admin, &offsets, assigned.collect_by_insert()).await?;
    if let Some(limit) = timing {
        lag.add_backlogs(admin, limit).await;
    }
    Ok((committed, lag))
}

fn warn_of_commits_ahead(group: &str, lag: &GroupLag, context: &mut Context) {
    let ahead = lag.partitions.iter().filter(|(_, own)| own.progress().is_some_and(|progress| progress.is_ahead()));
    let names = Vec::from_iter(ahead.map(|(partition, _)| partition.to_string()));
    if !names.is_empty() && context.mode != Mode::Kafka {
        let remedy = format!("stop its consumers, and run `milena group seek {group} --to start`");
        context
            .warn(format!("the offset of group '{group}' is beyond the end of {}, so it can skip new records; {remedy}", names.join(", ")));
    }
}

/// Kafka's table has no lag for a partition without a commit, and counts deleted records as lag.
fn warn_of_omissions(group: &str, members: usize, lag: &GroupLag, context: &mut Context) {
    if context.mode == Mode::Kafka {
        return;
    }
    for (topic, total) in lag.by_topic(now_ms()) {
        let partitions = || lag.partitions.iter().filter(|(partition, _)| partition.topic() == topic).map(|(_, own)| own);
        let uncommitted = partitions().filter(|own| own.committed.is_none());
        let waiting: Option<i64> = uncommitted.map(|own| own.records()).sum();
        if waiting != Some(0) {
            let (count, all) = (total.uncommitted_partitions, partitions().count());
            let share = if members > 0 { "up to" } else { "their" };
            let omitted = waiting.map_or_else(|| "their records".to_owned(), |records| format!("{share} {records} records"));
            context.warn(format!("group '{group}' has no offset in {count} of the {all} partitions of '{topic}', so LAG omits {omitted}"));
        }
        if total.missed > 0 {
            context
                .warn(format!("group '{group}' has missed {} records of '{topic}', which were deleted before it read them", total.missed));
        }
        if total.unknown_partitions > 0 {
            let count = total.unknown_partitions;
            context.warn(format!("the lag of group '{group}' is unknown in {count} partition{} of '{topic}'", plural(count)));
        }
    }
}

fn offset_rows<'a>(group: &'a GroupDescription, committed: &BTreeMap<TopicPartition, GroupOffset>, lag: &GroupLag) -> Vec<OffsetRow<'a>> {
    let mut rows: BTreeMap<TopicPartition, OffsetRow<'a>> = BTreeMap::new();
    for (partition, it) in committed {
        rows.insert(partition.clone(), OffsetRow { committed: Some(it.offset), leader_epoch: it.leader_epoch, ..Default::default() });
    }
    for member in &group.members {
        member.assignment.iter().for_each(|partition| rows.entry(partition.clone()).or_default().member = Some(member));
    }
    let now_ms = now_ms();
    for (row, own) in rows.iter_mut().filter_map(|(partition, row)| Some((row, lag.partitions.get(partition)?))) {
        row.end = own.log.as_ref().map(|log| log.end);
        row.lag_seconds = own.seconds(now_ms);
    }
    let idle = group.members.iter().filter(|member| member.assignment.is_empty());
    let idle = idle.map(|member| OffsetRow { member: Some(member), ..Default::default() });
    rows.into_iter().map(|(partition, row)| OffsetRow { partition: Some(partition), ..row }).chain(idle).collect()
}

#[rustfmt::skip]
fn offset_table(group: &str, rows: &[OffsetRow<'_>], arguments: &Arguments) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("LEADER-EPOCH", 15), ("CURRENT-OFFSET", 15), ("LOG-END-OFFSET", 15), ("LAG", 15),
        ("LAG-SECONDS", 15), ("CONSUMER-ID", 15), ("HOST", 15), ("CLIENT-ID", 0),
    ]).only_if(arguments.verbose, &["LEADER-EPOCH"]).only_if(arguments.lag_seconds, &["LAG-SECONDS"]);
    for row in rows {
        let (partition, member) = (row.partition.as_ref(), row.member);
        table.row(&[
            &group, &or_dash(partition.map(TopicPartition::topic)), &or_dash(partition.map(TopicPartition::partition)),
            &or_dash(row.leader_epoch), &or_dash(row.committed), &or_dash(row.end), &or_dash(row.lag()), &or_dash(row.lag_seconds),
            &or_dash(member.map(|it| &it.id)), &or_dash(member.map(|it| &it.host)), &or_dash(member.map(|it| &it.client_id)),
        ]);
    }
    table
}

#[rustfmt::skip]
fn member_table(group: &GroupDescription, verbose: bool) -> Table {
    let mixed = [true, false].iter().all(|upgraded| group.members.iter().any(|member| member.upgraded == Some(*upgraded)));
    let mut table = Table::new(&[
        ("GROUP", 15), ("CONSUMER-ID", 15), ("GROUP-INSTANCE-ID", 17), ("HOST", 15), ("CLIENT-ID", 15), ("#PARTITIONS", 15),
        ("CURRENT-EPOCH", 15), ("CURRENT-ASSIGNMENT", 20), ("TARGET-EPOCH", 15), ("TARGET-ASSIGNMENT", 20), ("UPGRADED", 0),
    ])
    .only_if(group.members.iter().any(|member| member.instance_id.is_some()), &["GROUP-INSTANCE-ID"])
    .only_if(verbose, &["CURRENT-EPOCH", "CURRENT-ASSIGNMENT", "TARGET-EPOCH", "TARGET-ASSIGNMENT"])
    .only_if(verbose && mixed, &["UPGRADED"]);
    for member in &group.members {
        table.row(&[
            &group.id, &member.id, &or_dash(member.instance_id.as_ref()), &member.host, &member.client_id, &member.assignment.len(),
            &or_dash(member.epoch), &or_dash(Some(assignment(&member.assignment))), &or_dash(group.target_assignment_epoch),
            &or_dash(member.target_assignment.as_deref().map(assignment)), &or_dash(member.upgraded),
        ]);
    }
    table
}

#[rustfmt::skip]
fn state_table(group: &GroupDescription, verbose: bool) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15), ("COORDINATOR (ID)", 25), ("ASSIGNMENT-STRATEGY", 20), ("STATE", 20), ("GROUP-EPOCH", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25), ("#MEMBERS", 0),
    ]).only_if(verbose, &["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"]);
    let node = &group.coordinator;
    table.row(&[
        &group.id, &format!("{}:{}  ({})", node.host, node.port, node.id), &or_dash(Some(&group.assignor)), &group.state,
        &or_dash(group.epoch), &or_dash(group.target_assignment_epoch), &group.members.len(),
    ]);
    table
}

pub(crate) fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<&str, Vec<i32>> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    partitions.iter().for_each(|partition| topics.entry(partition.topic()).or_default().push(partition.partition()));
    topics
}

/// `a:0,1;b:2`
pub(crate) fn assignment(partitions: &[TopicPartition]) -> String {
    join(by_topic(partitions).iter().map(|(topic, indexes)| format!("{topic}:{}", join(indexes, ","))), ";")
}

fn document(group: &GroupDescription, offsets: Option<&[OffsetRow<'_>]>, lag: &GroupLag, has_seconds: bool) -> Value {
    let members = group.members.iter().map(|member| {
        json!({
            "member_id": member.id, "instance_id": member.instance_id, "client_id": member.client_id, "host": member.host,
            "epoch": member.epoch, "assignment": by_topic(&member.assignment), "target_assignment": member.target_assignment.as_deref().map(by_topic),
        })
    });
    let mut document = json!({
        "group": group.id, "type": group.group_type, "state": group.state, "assignor": group.assignor, "coordinator": group.coordinator.id,
        "epoch": group.epoch, "members": members.collect::<Value>(),
    });
    if let Some(rows) = offsets {
        let rows = rows.iter().filter_map(|row| {
            let partition = row.partition.as_ref()?;
            let mut entry = json!({
                "topic": partition.topic(), "partition": partition.partition(), "offset": row.committed, "leader_epoch": row.leader_epoch,
                "end_offset": row.end, "lag": row.lag(), "member_id": row.member.map(|member| &member.id),
            });
            if has_seconds {
                entry["lag_seconds"] = row.lag_seconds.into();
            }
            Some(entry)
        });
        document["offsets"] = rows.collect();
        let topics = lag.by_topic(now_ms()).into_iter().map(|(topic, total)| {
            let mut entry = json!({
                "topic": topic, "lag": total.exact_records(), "missed": total.missed, "uncommitted_partitions": total.uncommitted_partitions,
            });
            if has_seconds {
                entry["lag_seconds"] = total.exact_seconds().into();
            }
            entry
        });
        document["topics"] = topics.collect();
    }
    document
}
