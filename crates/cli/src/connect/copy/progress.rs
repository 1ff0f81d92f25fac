//! Renders the status of `milena copy`, and decides which of its lines are worth printing.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::Duration;

use milena_connect::copy::{OutdatedTable, Outlook, Problem, Side, State, Status, Trouble};
use milena_support::CollectByInsert;

/// A line whose numbers alone have changed waits this long, and one whose time alone has changed for `IDLE_REPEAT`.
const REPEAT: Duration = Duration::from_secs(10);
const IDLE_REPEAT: Duration = Duration::from_secs(60);
/// A migration causes problems that end by themselves within this time.
const SETTLING_TIME: Duration = Duration::from_secs(3);
const MAX_NAMED_TABLES: usize = 5;

pub(super) struct Reporter {
    has_new_slot: bool,
    /// The problems that exist, each with the time at which it is due. That is `None` once it has been printed.
    problems: BTreeMap<String, Option<Duration>>,
    printed: Option<Printed>,
}

struct Printed {
    state: State,
    read: u64,
    backlog: u64,
    at: Duration,
}

impl Reporter {
    pub(super) fn new(has_new_slot: bool) -> Self {
        Self { has_new_slot, problems: BTreeMap::new(), printed: None }
    }

    /// `now` is the time since the start. A run that `has_goal` prints "Up to date" only as its last line.
    pub(super) fn lines(&mut self, status: &Status, now: Duration, has_goal: bool) -> Vec<String> {
        let due_at = |line: String| {
            let due_at = self.problems.get(&line).copied().unwrap_or(Some(now + SETTLING_TIME));
            (line, due_at)
        };
        self.problems = status.problems.iter().map(describe).map(due_at).collect_by_insert();
        let due = self.problems.iter_mut().filter_map(|(line, due_at)| due_at.take_if(|at| now >= *at).map(|_| line.clone()));
        let mut lines = Vec::from_iter(due);
        let is_quiet = match &status.state {
            State::Stuck => self.problems.values().all(Option::is_some),
            State::Starting | State::Behind(_) => now < REPEAT,
            State::UpToDate => has_goal,
            State::Copying(_) => false,
        };
        if !is_quiet && (!lines.is_empty() || self.printed.as_ref().is_none_or(|printed| printed.is_outworn(status, now))) {
            lines.push(self.summary(status));
            self.printed = Some(Printed { state: status.state.clone(), read: status.read, backlog: status.backlog, at: now });
        }
        lines
    }

    fn summary(&self, status: &Status) -> String {
        let mut work = format!("{} read from the source", counted(status.read, "record"));
        if status.backlog > 0 {
            work += &format!(", about {} yet to be written", status.backlog);
        }
        let as_of = status.as_of_ms.map(|time_ms| format!(" The copy has all changes until {}.", time(time_ms))).unwrap_or_default();
        let count = |tables: &[String]| counted(tables.len() as u64, "table");
        match &status.state {
            State::UpToDate => up_to_date(status),
            State::Starting if self.has_new_slot && status.read == 0 => {
                "Not up to date: waiting for the source to read its log. A new slot first waits for its open transactions.".to_owned()
            }
            State::Starting => format!("Not up to date: reading the source's log, {work}."),
            State::Stuck => format!("Not up to date, because of {} above: {work}.{as_of}", counted(self.problems.len() as u64, "problem")),
            State::Copying(tables) => format!("{} out of date and being copied ({}): {work}.{as_of}", count(tables), first_names(tables)),
            State::Behind(tables) => format!("Not up to date, with {} behind ({}): {work}.{as_of}", count(tables), first_names(tables)),
        }
    }
}

impl Printed {
    fn is_outworn(&self, status: &Status, now: Duration) -> bool {
        let has_new_table = match (&self.state, &status.state) {
            (State::Copying(named), State::Copying(tables)) => tables.iter().any(|table| !named.contains(table)),
            _ => false,
        };
        let is_idle = self.state == status.state && self.read == status.read && self.backlog == status.backlog;
        discriminant(&self.state) != discriminant(&status.state)
            || has_new_table
            || now >= self.at + if is_idle { IDLE_REPEAT } else { REPEAT }
    }
}

pub(super) fn up_to_date(status: &Status) -> String {
    let time_ms = status.as_of_ms.expect("a copy that is up to date has a time");
    format!("Up to date as of {}: {}.", time(time_ms), counted(status.tables.len() as u64, "table"))
}

fn describe(problem: &Problem) -> String {
    match problem {
        Problem::Table(_, OutdatedTable { table, cause, outlook: Outlook::NeedsRepair }) => {
            format!("Out of date: {table}: {cause}; start the copy with --again for it")
        }
        Problem::Table(_, OutdatedTable { table, cause, outlook }) => format!("Out of date: {table}: {cause}; {outlook}"),
        Problem::Task(Side::Source, trouble) => format!("Retrying: source: {trouble}"),
        // A worker would offer to skip the record. A new copy of the table loses no row.
        Problem::Task(Side::Target, Trouble { error, partition, .. }) if error.remedy().is_some() => {
            let topic = partition.as_ref().map(|partition| format!("{}: ", partition.topic())).unwrap_or_default();
            let remedy = "--target-option sets an option. After correcting the source's row, start with --again TABLE.";
            format!("Retrying: target: {topic}{}. {remedy}", error.problem())
        }
        Problem::Task(Side::Target, trouble) => format!("Retrying: target: {trouble}"),
        Problem::Unmeasured(error) => format!("Retrying: {error}"),
    }
}

fn first_names(tables: &[String]) -> String {
    let more = if tables.len() > MAX_NAMED_TABLES { ", ..." } else { "" };
    format!("{}{more}", tables[..tables.len().min(MAX_NAMED_TABLES)].join(", "))
}

/// It is rounded down, so that it stays true.
fn time(time_ms: i64) -> String {
    chrono::DateTime::from_timestamp_millis(time_ms).unwrap_or_default().format("%Y-%m-%dT%H:%M:%SZ").to_string()
}

pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
