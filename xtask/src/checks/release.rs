//! `cargo xtask release-check` and `cargo xtask run`: run parts of release checks in lanes, and commands in turn, on an optimized binary.
//!
//! Most parts wait for real processes, so several run at once, the longest first, while the compilers use the remaining CPU time.
//! Parts that assert a time or a memory limit follow, each alone.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result};

use super::ci::TOTAL_LIMIT;
use super::inputs::Workspace;
use super::process::{Job, Shell, scratch_directory};
use super::record::{self, Binary, Grade, Record, Row, Tree};
use super::report::{Outcome, Verdict, summarize};
use super::table::{Lane, Level, Part, ReleaseLane, Table};
use super::{due, frozen, history};
use crate::command::{cargo, target_directory};
use crate::release;

/// With `--long`, this name builds the shipped binary.
const BUILD: &str = "release";
/// The number of parts of the shared lane that run at once.
const WORKERS: usize = 3;

/// What a run consists of.
#[derive(Default)]
struct Selection<'a> {
    parts: Vec<Part<'a>>,
    /// Names and command lines. A command is run for its output, so its result is not recorded.
    commands: Vec<(&'a str, &'a str)>,
}

struct Run<'a> {
    root: &'a Path,
    shell: Shell<'a>,
    binary: Binary,
    /// The value of `$milena`, if a command needs it.
    milena: Option<PathBuf>,
    /// The state of the clone from which `milena` was built. `None` if git finds no commit.
    source: Option<Source>,
    record_lock: Mutex<()>,
}

struct Source {
    commit: String,
    /// A file that differed from the commit.
    uncommitted: Option<String>,
}

/// Runs the named checks, parts and commands on a plain release build, or every release check if `names` is empty.
pub fn release_check(root: &Path, names: &[&str]) -> Result<()> {
    let table = Table::read(root)?;
    run_plain(root, &table, &Selection::new(&table, names)?)
}

/// Runs the parts that have no pass from the candidate commit or a later one.
pub fn release_check_changed(root: &Path) -> Result<()> {
    let table = Table::read(root)?;
    let parts = due::parts(root, &table)?;
    println!("selected {} of {} parts; `--report` gives the reasons", parts.len(), table.parts().len());
    run_plain(root, &table, &Selection { parts, commands: Vec::new() })
}

/// As [`release_check`], on a binary that is already built.
pub fn release_check_of(root: &Path, milena: &Path, names: &[&str]) -> Result<()> {
    let table = Table::read(root)?;
    let milena = std::fs::canonicalize(milena).with_context(|| milena.display().to_string())?;
    let selection = Selection::new(&table, names)?;
    Run::prepare(root, Shell::new(root)?, &selection, Binary::Given, || Ok(milena))?.all(&selection)
}

/// Runs the named checks and commands on the shipped binary, which the name `release` builds. Without names, it builds that binary, and
/// runs every release check and then every command.
pub fn release_check_long(root: &Path, names: &[&str]) -> Result<()> {
    let table = Table::read(root)?;
    let others: Vec<&str> = names.iter().copied().filter(|name| *name != BUILD).collect();
    let mut selection = if names == [BUILD] { Selection::default() } else { Selection::new(&table, &others)? };
    if names.is_empty() {
        selection.commands.extend(table.commands.iter().map(|command| (command.name.as_str(), command.run.as_str())));
    }
    if names.is_empty() || names.contains(&BUILD) {
        release::release(root)?;
    }
    Run::prepare(root, Shell::new(root)?, &selection, Binary::Shipped, || release::last(root))?.all(&selection)
}

fn run_plain(root: &Path, table: &Table, selection: &Selection<'_>) -> Result<()> {
    let directory = scratch_directory(root)?.join("frozen");
    let sources = || Ok(Workspace::read(root)?.sources_of_binary(table)?.into_iter().map(str::to_owned).collect());
    let milena = || frozen::binary(root, &directory, sources, || install(root));
    Run::prepare(root, Shell::new(root)?, selection, Binary::Plain, milena)?.all(selection)
}

/// Builds the binary with the README's command.
fn install(root: &Path) -> Result<PathBuf> {
    let prefix = root.join(target_directory(root)).join("installed");
    let prefix_text = prefix.to_str().context("the target directory's name is not UTF-8")?;
    cargo(root, &["install", "--quiet", "--locked", "--force", "--path", "crates/cli", "--root", prefix_text])?;
    Ok(prefix.join("bin/milena"))
}

impl<'a> Selection<'a> {
    fn new(table: &'a Table, names: &[&'a str]) -> Result<Self> {
        if names.is_empty() {
            return Ok(Self { parts: table.parts(), commands: Vec::new() });
        }
        let mut selection = Self::default();
        for name in names {
            let mut parts = table.parts_named(name);
            if parts.is_empty() {
                selection.commands.push((name, table.command_named(name)?));
            }
            parts.retain(|part| !selection.parts.contains(part));
            selection.parts.extend(parts);
        }
        Ok(selection)
    }

    fn needs_binary(&self) -> bool {
        let mut scripts = self.parts.iter().map(|part| part.command).chain(self.commands.iter().map(|(_, command)| *command));
        scripts.any(|script| script.contains("$milena"))
    }
}

impl Source {
    fn read(root: &Path) -> Result<Self> {
        let commit = history::head(root)?;
        let uncommitted = history::changed_since(root, &commit)?.pop();
        Ok(Self { commit, uncommitted })
    }

    /// A file that differed from the commit when this was read, or that differs now.
    fn changed_file(&self, root: &Path) -> Result<Option<String>> {
        Ok(self.uncommitted.clone().or(history::changed_since(root, &self.commit)?.pop()))
    }
}

impl<'a> Run<'a> {
    fn prepare(
        root: &'a Path,
        shell: Shell<'a>,
        selection: &Selection<'_>,
        binary: Binary,
        build: impl FnOnce() -> Result<PathBuf>,
    ) -> Result<Self> {
        let source = Source::read(root).inspect_err(|error| println!("no result is recorded, because git finds no commit: {error:#}"));
        let mut source = source.ok();
        let milena = selection.needs_binary().then(build).transpose()?;
        if let Some(source) = &mut source {
            source.uncommitted = source.changed_file(root)?;
        }
        Ok(Self { root, shell, binary, milena, source, record_lock: Mutex::default() })
    }

    fn all(&self, selection: &Selection<'_>) -> Result<()> {
        let began = Instant::now();
        let mut outcomes = self.all_lanes(&selection.parts)?;
        for (name, command) in &selection.commands {
            outcomes.push(self.shell.run(&Job { name, command, milena: self.milena.as_deref(), limit: None, lane: Lane::Foreground }));
        }
        summarize(Level::Release, &outcomes, began.elapsed())
    }

    /// Returns the outcomes in the order of `parts`.
    fn all_lanes(&self, parts: &[Part<'_>]) -> Result<Vec<Outcome>> {
        let record = Record::read(self.root)?;
        // A compiler at the lowest priority can hold Cargo's lock for an hour, so the parts that need that lock precede the compilers.
        let (with_cargo, shared) =
            longest_first(&record, parts, ReleaseLane::Shared).into_iter().partition(|it| it.command.contains("$xtask"));
        let (with_cargo, shared) = (Mutex::new(with_cargo), Mutex::new(shared));
        let background = Mutex::new(longest_first(&record, parts, ReleaseLane::Background));
        let alone = Mutex::new(longest_first(&record, parts, ReleaseLane::Alone));
        // The output of a single part is printed as it appears.
        let shared_lane = if parts.len() == 1 { Lane::Foreground } else { Lane::Second };
        let mut outcomes: Vec<Outcome> = std::thread::scope(|scope| {
            let compile = || self.drain(&with_cargo, shared_lane).into_iter().chain(self.drain(&background, Lane::Background)).collect();
            let mut workers = vec![scope.spawn(compile)];
            workers.extend((0..WORKERS).map(|_| scope.spawn(|| self.drain(&shared, shared_lane))));
            workers.into_iter().flat_map(|worker| worker.join().expect("running a check does not panic")).collect()
        });
        outcomes.extend(self.drain(&alone, Lane::Alone));
        outcomes.sort_by_key(|outcome| parts.iter().position(|part| part.name == outcome.name));
        Ok(outcomes)
    }

    fn drain(&self, queue: &Mutex<VecDeque<&Part<'_>>>, lane: Lane) -> Vec<Outcome> {
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        let run = |part: &Part<'_>| {
            let outcome = self.run_and_record(part, lane);
            outcome.unwrap_or_else(|error| Outcome::new(&part.name, Verdict::Failed(format!("recording its result: {error:#}"))))
        };
        std::iter::from_fn(next).map(run).collect()
    }

    fn run_and_record(&self, part: &Part<'_>, lane: Lane) -> Result<Outcome> {
        let name = &part.name;
        // A compiler in the background may get little CPU time for as long as the other lanes run.
        let limit = if lane == Lane::Background { 2 * TOTAL_LIMIT } else { TOTAL_LIMIT };
        let job = Job { name, command: part.command, milena: self.milena.as_deref(), limit: Some(limit), lane };
        let Some(source) = &self.source else { return Ok(self.shell.run(&job)) };
        let at_start = Source::read(self.root)?;
        let outcome = self.shell.run(&job);
        let changed_file = source.uncommitted.clone().or(at_start.changed_file(self.root)?);
        if let Some(file) = &changed_file {
            println!("a pass of {name} does not count in {}, because {file} differed from the commit", record::FILE);
        }
        let Some(grade) = Grade::of(&outcome) else { return Ok(outcome) };
        let row = Row {
            grade,
            commit: source.commit.clone(),
            seconds: outcome.elapsed.as_secs(),
            cpu_seconds: outcome.cpu_time.map(|time| time.as_secs()),
            binary: self.binary,
            tree: if changed_file.is_some() { Tree::Dirty } else { Tree::Clean },
        };
        let _exclusive = self.record_lock.lock().unwrap_or_else(PoisonError::into_inner);
        // The record is read again, because another lane or another run may have written it meanwhile.
        let mut record = Record::read(self.root)?;
        record.note(name, row);
        record.keep_only(&Table::read(self.root)?.parts());
        record.write(self.root)?;
        Ok(outcome)
    }
}

/// The parts of one lane. Those without a complete recorded run come first, in the table's order.
fn longest_first<'a, 'b>(record: &Record, parts: &'a [Part<'b>], lane: ReleaseLane) -> VecDeque<&'a Part<'b>> {
    let mut queue: Vec<&Part<'_>> = parts.iter().filter(|part| part.lane == lane).collect();
    let seconds = |part: &Part<'_>| record.row(&part.name).filter(|row| row.grade == Grade::Passed).map_or(u64::MAX, |row| row.seconds);
    queue.sort_by_key(|part| Reverse(seconds(part)));
    queue.into()
}

#[cfg(test)]
mod tests;
