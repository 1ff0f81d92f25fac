//! `consumer-groups --reset-offsets`. The offsets of all groups are computed before the first is committed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use milena_admin::lag::GroupLag;
use milena_admin::offset_reset::{self, Activity, Adjustment, CommitError, GroupKind, Plan, PlanError, Target};
use milena_admin::partitions::{Offsets, all_partitions, whole_topics};
use milena_client::TopicPartition;
use milena_client::admin::Admin;
use milena_support::{ByInsert, CollectByInsert};
use serde_json::json;

use super::{Arguments, TopicChoice};
use crate::arguments::{join, part_was};
use crate::commands::group_type::{self, GroupType};
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result, rejected, usage};
use crate::table::{Table, or_dash};
use crate::{files, time};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Print the new offsets without committing them. This is the default.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Commit the new offsets.
    #[arg(long)]
    pub(crate) execute: bool,
    /// Print the new offsets as CSV, which --from-file reads.
    #[arg(long, conflicts_with = "output")]
    export: bool,
    #[command(flatten)]
    scenario: Scenario,
}

#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
#[group(multiple = false)]
pub(crate) struct Scenario {
    /// Move to the first record.
    #[arg(long)]
    to_earliest: bool,
    /// Move to the end.
    #[arg(long)]
    to_latest: bool,
    /// Keep the committed offsets; partitions without one move to the end.
    #[arg(long)]
    to_current: bool,
    /// Move to this offset, or to the nearest one that exists.
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// What `group seek --to OFFSET` becomes. It refuses an offset beyond the end. Its name makes no abbreviation ambiguous.
    #[arg(long, hide = true)]
    up_to_offset: Option<i64>,
    /// Move by this many records; a negative number moves back.
    #[arg(long, value_name = "COUNT")]
    shift_by: Option<i64>,
    /// Move to the first record at or after this time, such as 2025-03-01T12:00:00.000 (UTC unless it has an offset).
    /// `milena` also takes a date alone.
    #[arg(long, value_name = "TIME")]
    to_datetime: Option<String>,
    /// Move back to the first record of the last DURATION, such as PT30M or P1DT12H. `milena` also takes 30m or 1d12h.
    #[arg(long, value_name = "DURATION")]
    by_duration: Option<String>,
    /// Move to the offsets in a CSV file with the rows topic,partition,offset or group,topic,partition,offset.
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
}

impl Options {
    /// `topic_flags` names the flags that choose topics.
    pub(crate) fn check(&self, has_topics: bool, topic_flags: &str) -> Result<()> {
        if !self.has_target() {
            return usage(
                "--reset-offsets requires one of --to-earliest, --to-latest, --to-current, --to-offset, --shift-by, --to-datetime, \
                 --by-duration and --from-file",
            );
        }
        if !has_topics && self.scenario.from_file.is_none() {
            return usage(format!("--reset-offsets requires {topic_flags}"));
        }
        Ok(())
    }

    pub(crate) fn has_target(&self) -> bool {
        self.scenario != Scenario::default()
    }

    pub(crate) fn warn_of_implicit_dry_run(&self, context: &mut Context) {
        if !self.dry_run && !self.execute {
            context.warn("this is a dry run; add --execute to commit the offsets, or --dry-run to silence this warning");
        }
    }

    pub(super) fn target(&self, mode: Mode) -> Result<Option<Target>> {
        if self.reads_file() { Ok(None) } else { self.scenario.target(mode).map(Some) }
    }

    pub(crate) fn reads_file(&self) -> bool {
        self.scenario.from_file.is_some()
    }

    /// The new offsets of one of `groups`. A file may list only partitions of `topics`.
    pub(crate) async fn offsets(
        &self,
        admin: &Admin,
        groups: &BTreeSet<String>,
        group: &str,
        topics: &[TopicChoice],
        context: &mut Context,
    ) -> Result<Offsets> {
        let Some(path) = &self.scenario.from_file else { return plan(&self.scenario, admin, group, topics, context).await };
        let listed = read_plan(path, groups)?.remove(group);
        let offsets = listed.ok_or_else(|| files::invalid(path, format!("it has no offsets for group '{group}'")))?;
        match offsets.keys().find(|partition| !is_chosen(topics, partition)) {
            Some(outside) => Err(files::invalid(path, format!("{outside} is not among the chosen input topics of group '{group}'"))),
            None => within_log(admin, group, &offsets, context).await,
        }
    }

    /// CSV rows omit the group if the command line `names_one_group`.
    pub(crate) fn print(&self, plans: &BTreeMap<&String, Offsets>, is_json: bool, names_one_group: bool, context: &mut Context) {
        let rows =
            plans.iter().flat_map(|(group, offsets)| offsets.iter().map(move |(it, offset)| (*group, it.topic(), it.partition(), offset)));
        if is_json {
            context.json(
            &rows
                .map(|(group, topic, partition, offset)| json!({"group": group, "topic": topic, "partition": partition, "offset": offset}))
                .collect(),
        );
        } else if self.export {
            let mut writer = csv::Writer::from_writer(Vec::new());
            for (group, topic, partition, offset) in rows {
                let cells = [group.clone(), topic.to_owned(), partition.to_string(), offset.to_string()];
                writer.write_record(&cells[usize::from(names_one_group)..]).expect("writing to memory cannot fail");
            }
            context.write(&writer.into_inner().expect("writing to memory cannot fail"));
            outln!(context);
        } else {
            let mut table = Table::new(&[("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("NEW-OFFSET", 0)]);
            rows.for_each(|(group, topic, partition, offset)| table.row(&[group, &topic, &partition, offset]));
            outln!(context);
            table.print(context);
        }
    }
}

impl Scenario {
    pub(crate) fn latest() -> Self {
        Self { to_latest: true, ..Self::default() }
    }

    pub(crate) fn or_earliest(&self) -> Self {
        Self { to_earliest: self.to_earliest || *self == Self::default(), ..self.clone() }
    }

    /// The new offsets of `group` for all partitions of `topics`. A file must have a row for each of them.
    pub(crate) async fn offsets(&self, admin: &Admin, group: &str, topics: &[String], context: &mut Context) -> Result<Offsets> {
        if topics.is_empty() {
            return Ok(Offsets::new());
        }
        let mut offsets = plan(self, admin, group, &Vec::from_iter(topics.iter().map(|topic| (topic.clone(), None))), context).await?;
        let Some(path) = &self.from_file else { return Ok(offsets) };
        let listed = read_plan(path, &BTreeSet::by_insert([group.to_owned()]))?.remove(group).unwrap_or_default();
        for (partition, offset) in &mut offsets {
            *offset = *listed.get(partition).ok_or_else(|| files::invalid(path, format!("it has no offset for {partition}")))?;
        }
        within_log(admin, group, &offsets, context).await
    }

    /// `--from-file` has no single target, and counts as `--to-latest` here.
    fn target(&self, mode: Mode) -> Result<Target> {
        Ok(match self {
            Self { to_earliest: true, .. } => Target::Earliest,
            Self { to_current: true, .. } => Target::Current,
            Self { to_offset: Some(offset), .. } | Self { up_to_offset: Some(offset), .. } => Target::Offset(*offset),
            Self { shift_by: Some(shift), .. } => Target::Shift(*shift),
            Self { to_datetime: Some(text), .. } => Target::Timestamp(time::datetime_ms(text, mode)?),
            Self { by_duration: Some(text), .. } => Target::Timestamp((time::now_ms() - time::duration_ms(text, mode)?).max(0)),
            _ => Target::Latest,
        })
    }
}

pub(super) async fn run(
    arguments: &Arguments,
    admin: &Admin,
    groups: &BTreeSet<String>,
    topics: &[TopicChoice],
    context: &mut Context,
) -> Result<()> {
    let options = &arguments.reset;
    options.warn_of_implicit_dry_run(context);
    let from_file = options.scenario.from_file.as_deref().map(|path| read_plan(path, groups)).transpose()?;
    if let Some(path) = &options.scenario.from_file
        && context.mode == Mode::Milena
        && from_file.as_ref().is_some_and(BTreeMap::is_empty)
    {
        return Err(files::invalid(path, "the file has no offsets; expected rows of topic,partition,offset"));
    }
    let mut listed = from_file.iter().flatten().filter(|(group, _)| groups.contains(*group)).flat_map(|(_, offsets)| offsets.keys());
    if let Some(outside) = listed.find(|partition| !is_chosen(topics, partition)) {
        return rejected(format!("the file has an offset for {outside}, which --topic excludes; remove that row or the flag"));
    }
    let mut plans = BTreeMap::new();
    for group in groups {
        if let Some(obstacle) = obstacle(admin, group, context).await? {
            context.problem(format!("\nError: {obstacle}"));
            continue;
        }
        require_scope(arguments, admin, group, context.mode).await?;
        match from_file.as_ref().map(|plans| plans.get(group)) {
            Some(None) => context.problem(format!("\nError: the file has no offsets for group '{group}'")),
            Some(Some(offsets)) => drop(plans.insert(group, within_log(admin, group, offsets, context).await?)),
            None => drop(plans.insert(group, plan(&options.scenario, admin, group, topics, context).await?)),
        }
    }
    if context.mode == Mode::Milena && !arguments.all_groups {
        let unmoved = plans.iter().filter(|(_, offsets)| offsets.is_empty()).map(|(group, _)| group);
        let remedy = if context.verb == Some("seek") { "name them with --topics" } else { "name a --topic" };
        context.gaps.extend(unmoved.map(|group| format!("group '{group}' has no offsets in topics that this user may describe; {remedy}")));
    }
    let is_seek = context.verb == Some("seek") && !options.export;
    let mut previous = BTreeMap::new();
    for group in plans.keys().filter(|_| is_seek) {
        previous.insert(*group, committed_offsets(admin, group).await?);
    }
    let mut failed = Vec::new();
    for (group, offsets) in plans.iter().filter(|_| options.execute) {
        match commit(admin, group, offsets, context).await {
            // The table must show the groups that were reset, or a second run would shift them again.
            Err(failure) if plans.len() > 1 => {
                context.problem(format!("\nError: {failure}"));
                failed.push(*group);
            }
            committed => committed?,
        }
    }
    plans.retain(|group, _| !failed.contains(group));
    if is_seek {
        print_moves(&plans, &previous, arguments.output.is_json(), context);
        if !options.execute {
            context.note("This was a dry run, so no offset was committed.");
        }
    } else {
        options.print(&plans, arguments.output.is_json(), arguments.group.len() == 1, context);
    }
    match groups.len() - plans.len() {
        0 => Ok(()),
        skipped => Err(Failure::Partial(format!("{} not reset", part_was(skipped, groups.len(), "group")))),
    }
}

/// Only `seek` with an offset or a count may omit the topics, and only if that leaves one partition.
pub(super) async fn require_scope(arguments: &Arguments, admin: &Admin, group: &str, mode: Mode) -> Result<()> {
    if arguments.all_topics || !arguments.topic.is_empty() || arguments.reset.reads_file() {
        return Ok(());
    }
    let shifts = matches!(arguments.reset.scenario.target(mode)?, Target::Shift(_));
    let mut partitions = GroupLag::measure(admin, &committed_offsets(admin, group).await?, BTreeSet::new()).await?.partitions;
    partitions.retain(|_, lag| !shifts || lag.committed.is_some());
    let furthest_behind = partitions.iter().rev().max_by_key(|(_, lag)| lag.records());
    let Some((example, _)) = furthest_behind.filter(|_| partitions.len() > 1) else { return Ok(()) };
    let (topic, index) = (example.topic(), example.partition());
    usage(format!("the group has several partitions; name one, as in --topics {topic}:{index}, or move each with --all-topics"))
}

/// The previous offsets come last, so that the other columns are where `reset-offsets` has them.
pub(super) fn print_moves(plans: &BTreeMap<&String, Offsets>, previous: &BTreeMap<&String, Offsets>, is_json: bool, context: &mut Context) {
    let mut table = Table::new(&[("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("NEW-OFFSET", 15), ("PREVIOUS-OFFSET", 0)]);
    let mut documents = Vec::new();
    for (group, offsets) in plans {
        for (partition, offset) in offsets {
            let before = previous[group].get(partition);
            let (topic, index) = (partition.topic(), partition.partition());
            table.row(&[group, &topic, &index, offset, &or_dash(before)]);
            documents.push(json!({"group": group, "topic": topic, "partition": index, "offset": offset, "previous_offset": before}));
        }
    }
    if is_json {
        context.json(&documents.into());
    } else if !documents.is_empty() {
        outln!(context);
        table.print(context);
    }
}

/// Why the offsets of `group` cannot be reset.
pub(super) async fn obstacle(admin: &Admin, group: &str, context: &mut Context) -> Result<Option<String>> {
    Ok(match offset_reset::activity(admin, group, GroupKind::Consumer).await? {
        Activity::Active { state } => {
            let refusal = format!("group '{group}' is {state}; stop its consumers before you reset its offsets");
            Some(refusal + if context.mode == Mode::Milena { ", or add --live to move it while they run" } else { "" })
        }
        Activity::Missing(_) if context.mode == Mode::Milena => {
            let mismatch = group_type::mismatch(admin, group, GroupType::Consumer, context.mode).await;
            if mismatch.is_none() {
                context.warn(format!("group '{group}' does not exist; committing offsets for it creates it"));
            }
            mismatch
        }
        Activity::Missing(_) | Activity::Empty => None,
    })
}

/// No `topics` means all.
fn is_chosen(topics: &[TopicChoice], partition: &TopicPartition) -> bool {
    let has_index = |indexes: &Vec<i32>| indexes.contains(&partition.partition());
    topics.is_empty() || topics.iter().any(|(topic, indexes)| topic == partition.topic() && indexes.as_ref().is_none_or(has_index))
}

pub(crate) async fn commit(admin: &Admin, group: &str, offsets: &Offsets, context: &mut Context) -> Result<()> {
    let Err(error) = offset_reset::commit(admin, group, GroupKind::Consumer, offsets).await else { return Ok(()) };
    let (partition, error) = first_commit_error(group, error, context);
    let what = partition.map_or_else(String::new, |partition| format!("{partition} of "));
    rejected(format!("cannot reset {what}group '{group}': {}", context.explain(&error)))
}

/// After a partial commit, also warns with both sets of partitions: a second run would shift those that were reset again.
pub(crate) fn first_commit_error(group: &str, error: CommitError, context: &mut Context) -> (Option<TopicPartition>, milena_client::Error) {
    match error {
        CommitError::Client(error) => (None, error),
        CommitError::Partitions { mut failed, reset } => {
            if !reset.is_empty() {
                let unchanged = join(failed.iter().map(|(partition, _)| partition), ", ");
                context.warn(format!("group '{group}' was reset in {}, but not in {unchanged}", join(reset, ", ")));
            }
            let (partition, error) = failed.swap_remove(0);
            (Some(partition), error)
        }
    }
}

/// The new offsets of one group. No `topics` means all that it has offsets in.
async fn plan(scenario: &Scenario, admin: &Admin, group: &str, topics: &[TopicChoice], context: &mut Context) -> Result<Offsets> {
    let committed = committed_offsets(admin, group).await?;
    let target = scenario.target(context.mode)?;
    let partitions = match topics {
        [] => partitions_of_group(admin, group, &committed, target, context).await?,
        _ => chosen_partitions(admin, topics).await?,
    };
    let plan = offset_reset::plan(admin, &partitions, &committed, target).await;
    // Such a number is more likely a date or a time, and moving to the end would skip every waiting record.
    if let (Some(offset), Ok(plan)) = (scenario.up_to_offset, &plan)
        && let Some(end) = plan.values().map(|new| new.log_end).max().filter(|end| offset > *end)
    {
        return usage(format!("offset {offset} is beyond the end, which is {end}; use --to end, or a time such as 2025-03-01"));
    }
    planned_offsets(group, plan, context)
}

pub(super) async fn committed_offsets(admin: &Admin, group: &str) -> Result<Offsets> {
    Ok(admin.list_group_offsets(group).await?.into_iter().map(|(partition, it)| (partition, it.offset)).collect_by_insert())
}

/// `seek` moves every partition of the group's topics. Kafka's `--all-topics` means only those with a commit.
async fn partitions_of_group(
    admin: &Admin,
    group: &str,
    committed: &Offsets,
    target: Target,
    context: &mut Context,
) -> Result<Vec<TopicPartition>> {
    let own = Vec::from_iter(committed.keys().cloned());
    let all = whole_topics(admin, &own).await?;
    let needs_commit = matches!(target, Target::Shift(_) | Target::Current);
    if context.verb == Some("seek") && !needs_commit {
        return Ok(all);
    }
    let omitted = Vec::from_iter(all.iter().filter(|partition| !committed.contains_key(partition)));
    if let Some(first) = omitted.first().filter(|_| target != Target::Current) {
        let remedy = if needs_commit { String::new() } else { format!("; --topic {} includes them", first.topic()) };
        let (count, total) = (omitted.len(), all.len());
        context.warn(format!("group '{group}' has no offset in {count} of its {total} partitions, which are not reset{remedy}"));
    }
    Ok(own)
}

pub(crate) async fn chosen_partitions(admin: &Admin, topics: &[TopicChoice]) -> Result<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for (topic, indexes) in topics {
        match indexes {
            Some(indexes) => partitions.extend(indexes.iter().map(|index| TopicPartition::new(topic.as_str(), *index))),
            None => partitions.extend(all_partitions(admin, topic).await?),
        }
    }
    Ok(partitions)
}

/// Moves each offset that is outside its log to the nearest end.
async fn within_log(admin: &Admin, group: &str, offsets: &Offsets, context: &mut Context) -> Result<Offsets> {
    planned_offsets(group, offset_reset::plan_offsets(admin, offsets).await, context)
}

/// Warns of each offset that is not the requested one.
pub(crate) fn planned_offsets(group: &str, plan: std::result::Result<Plan, PlanError>, context: &mut Context) -> Result<Offsets> {
    let plan = plan.map_err(|error| match error {
        PlanError::NothingToShift(partition) => {
            Failure::Rejected(format!("group '{group}' has no offset for {partition} that could be shifted; give the new offset instead"))
        }
        PlanError::UnknownBounds(_) => Failure::Rejected(error.to_string()),
        PlanError::Offline(ref partitions) => {
            let example = format!("--topic {}:PARTITION,...", partitions[0].topic());
            Failure::Rejected(format!("group '{group}' was not reset: {error}, with {example}"))
        }
        PlanError::Client(error) => Failure::Client(error),
    })?;
    let mut late = Vec::new();
    for (partition, new) in &plan {
        match new.adjustment {
            Some(Adjustment::OutOfRange { requested }) => context.warn(format!(
                "offset {requested} is outside {partition}, which has {} to {}; using {}",
                new.log_start, new.log_end, new.offset
            )),
            Some(Adjustment::AfterLastRecord) => late.push(partition),
            None => {}
        }
    }
    if !late.is_empty() {
        context.warn(format!("no record at or after that time in {}; using the end of the log", join(late, ", ")));
    }
    Ok(plan.into_iter().map(|(partition, new)| (partition, new.offset)).collect_by_insert())
}

fn read_plan(path: &Path, groups: &BTreeSet<String>) -> Result<BTreeMap<String, Offsets>> {
    parse_plan(&files::text(path)?, groups).map_err(|problem| files::invalid(path, problem))
}

fn parse_plan(text: &str, groups: &BTreeSet<String>) -> std::result::Result<BTreeMap<String, Offsets>, String> {
    let mut plans: BTreeMap<String, Offsets> = BTreeMap::new();
    for (index, (line, cells)) in files::csv_rows(text).map_err(|error| error.to_string())?.into_iter().enumerate() {
        let (group, topic, partition, offset) = match (cells.as_slice(), groups.first().filter(|_| groups.len() == 1)) {
            ([group, topic, partition, offset], _) | ([topic, partition, offset], Some(group)) => (group, topic, partition, offset),
            ([_, _, _], None) => return Err(format!("line {line}: with several groups, each row must be group,topic,partition,offset")),
            _ => return Err(format!("line {line}: expected topic,partition,offset, found '{}'", cells.join(","))),
        };
        // `t,0,1,234` would be read as an offset of the group `t`, and skipped.
        if cells.len() == 4 && !groups.contains(group) && topic.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(format!("line {line}: '{}' is ambiguous; write numbers without separators", cells.join(",")));
        }
        let is_heading = |cell: &str, word: &str| cell.to_lowercase().ends_with(word);
        if index == 0 && is_heading(topic, "topic") && is_heading(partition, "partition") && is_heading(offset, "offset") {
            continue;
        }
        let number = partition.parse().map_err(|_| format!("line {line}: the partition '{partition}' is not an integer"))?;
        let offset = offset.parse().map_err(|_| format!("line {line}: the offset '{offset}' is not an integer"))?;
        if plans.entry(group.clone()).or_default().insert(TopicPartition::new(topic.as_str(), number), offset).is_some() {
            return Err(format!("line {line}: {topic}-{number} is listed more than once"));
        }
    }
    Ok(plans)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str) -> std::result::Result<BTreeMap<String, Offsets>, String> {
        parse_plan(text, &BTreeSet::from(["g".to_owned()]))
    }

    #[test]
    fn spreadsheet_variants_read_the_same() {
        let clean = parse("t,0,3\nt,1,2\n").unwrap();
        assert_eq!(clean["g"][&TopicPartition::new("t", 1)], 2);
        for text in
            ["t;0;3\r\n;;\r\nt;1;2", "\n\"t\", 0 ,3,\rt,1,2,\r", "TOPIC\tPARTITION\tNEW-OFFSET\nt\t0\t3\nt\t1\t2", "g,t,0,3\ng,t,1,2"]
        {
            assert_eq!(parse(text).unwrap(), clean, "{text:?}");
        }
    }

    #[test]
    fn errors_name_the_line() {
        assert_eq!(parse("t,0,3\n\nt,1,1.5").unwrap_err(), "line 3: the offset '1.5' is not an integer");
        assert_eq!(parse("t,0,3\nt,0,4").unwrap_err(), "line 2: t-0 is listed more than once");
        // A thousands separator must not turn the row into one of another group.
        assert!(parse("t,0,1,234").is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn a_plan_has_at_most_one_offset_per_line(text in "[tg01,;\t\"\r\n é-]{0,40}") {
            let offsets: usize = parse(&text).unwrap_or_default().values().map(BTreeMap::len).sum();
            prop_assert!(offsets <= text.split(['\r', '\n']).count());
        }
    }
}
