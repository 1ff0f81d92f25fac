//! `cargo xtask release-check`: runs the table's `release` or `long` commands one after the other, on an optimized binary.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Result;

use super::process::{Job, Shell};
use super::report::{Outcome, Verdict, summarize};
use super::table::{Check, Level, Table};
use crate::command::built;
use crate::release;

/// Runs the named checks on a plain release build, or all that have a `release` command if `names` is empty.
pub fn release_check(root: &Path, names: &[&str]) -> Result<()> {
    run(root, Level::Release, names, |root| built(root, "milena"))
}

/// Runs the named checks at full length, or all if `names` is empty. They test the binary that the check `release` built last.
pub fn release_check_long(root: &Path, names: &[&str]) -> Result<()> {
    run(root, Level::Long, names, release::last)
}

fn run(root: &Path, level: Level, names: &[&str], binary: fn(&Path) -> Result<PathBuf>) -> Result<()> {
    let began = Instant::now();
    let table = Table::read(root)?;
    let shell = Shell::new(root)?;
    let run_check = |check: &Check| {
        let command = check.command(level).expect("it was selected for this level");
        match command.contains("$milena").then(|| binary(root)).transpose() {
            Ok(milena) => shell.run(&Job { name: &check.name, command, milena: milena.as_deref(), limit: None, is_background: false }),
            Err(error) => Outcome::new(&check.name, Verdict::Failed(format!("{error:#}"))),
        }
    };
    let outcomes: Vec<Outcome> = table.select(level, names)?.into_iter().map(run_check).collect();
    summarize(level, &outcomes, began.elapsed())
}
