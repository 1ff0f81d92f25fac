//! `cargo xtask release-check` and `cargo xtask run`: run commands of the table one after the other, on an optimized binary.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};

use super::ci::TOTAL_LIMIT;
use super::passed::{Marker, digest, run_once};
use super::process::{Job, Shell};
use super::report::{Outcome, Verdict, summarize};
use super::table::{Lane, Level, Table};
use crate::command::built;
use crate::release;

/// The check that builds the binary.
const BUILD: &str = "release";

/// Runs the named checks and commands on a plain release build, or every `release` command if `names` is empty.
pub fn release_check(root: &Path, names: &[&str]) -> Result<()> {
    let table = Table::read(root)?;
    let names = if names.is_empty() { release_level(&table) } else { names.to_vec() };
    run(root, &table, &names, |root| built(root, "milena"))
}

/// As [`release_check`], on a binary that is already built.
pub fn release_check_of(root: &Path, milena: &Path, names: &[&str]) -> Result<()> {
    let table = Table::read(root)?;
    let milena = std::fs::canonicalize(milena).with_context(|| milena.display().to_string())?;
    let names = if names.is_empty() { release_level(&table).into_iter().filter(|name| *name != BUILD).collect() } else { names.to_vec() };
    run(root, &table, &names, |_| Ok(milena.clone()))
}

/// Runs the named checks and commands on the shipped binary, which the name `release` builds. Without names, it runs every `release`
/// command and then every benchmark, soak test and fuzzer.
pub fn release_check_long(root: &Path, names: &[&str]) -> Result<()> {
    let table = Table::read(root)?;
    let mut names = names.to_vec();
    if names.is_empty() {
        names = release_level(&table);
        names.extend(table.commands.iter().map(|command| command.name.as_str()));
    }
    if names.contains(&BUILD) {
        release::release(root)?;
        names.retain(|name| *name != BUILD);
    }
    run(root, &table, &names, release::last)
}

fn release_level(table: &Table) -> Vec<&str> {
    table.checks.iter().filter(|check| check.command(Level::Release).is_some()).map(|check| check.name.as_str()).collect()
}

fn run(root: &Path, table: &Table, names: &[&str], binary: impl Fn(&Path) -> Result<PathBuf>) -> Result<()> {
    let began = Instant::now();
    let commands: Vec<&str> = names.iter().map(|name| table.named(name)).collect::<Result<_>>()?;
    let shell = Shell::new(root)?;
    let mut outcomes = Vec::new();
    for (name, command) in names.iter().zip(commands) {
        outcomes.push(match command.contains("$milena").then(|| binary(root)).transpose() {
            Ok(milena) => {
                let is_check = table.checks.iter().any(|check| check.name == *name);
                let job = Job { name, command, milena: milena.as_deref(), limit: is_check.then_some(TOTAL_LIMIT), lane: Lane::Foreground };
                // A benchmark or a fuzzer is run for its output, so it is never left out.
                if is_check { run_once(root, name, marker(root, &job), || shell.run(&job)) } else { shell.run(&job) }
            }
            Err(error) => Outcome::new(name, Verdict::Failed(format!("{error:#}"))),
        });
    }
    summarize(Level::Release, &outcomes, began.elapsed())
}

/// A result holds for one binary and one state of the whole repository.
fn marker(root: &Path, job: &Job<'_>) -> Result<Marker> {
    let binary = job.milena.map(|milena| digest(root, milena)).transpose()?.unwrap_or_default();
    Marker::new(root, &format!("{binary} {}", job.command), &["."])
}
