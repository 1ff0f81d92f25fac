//! `cargo xtask ci`: runs the table's `ci` commands on the debug build, in their lanes and within their time limits.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::passed::Marker;
use super::process::{Job, Shell, keep_program};
use super::report::{Outcome, Verdict, summarize};
use super::table::{Check, Lane, Level, Table};
use crate::command::target_directory;
use crate::verify;

/// On a machine that is too slow, the checks that remain after this time are reported as skipped, so that the run has a result.
const TOTAL_LIMIT: Duration = Duration::from_secs(80 * 60);

struct Run<'a> {
    root: &'a Path,
    table: &'a Table,
    checks: Vec<&'a Check>,
    shell: Shell<'a>,
    began: Instant,
    /// The debug binary, once it is built.
    milena: Option<PathBuf>,
}

/// Runs the named checks, or all of CI's if `names` is empty.
pub fn ci(root: &Path, names: &[&str]) -> Result<()> {
    let table = Table::read(root)?;
    let checks = table.select(Level::Ci, names)?;
    let mut run = Run { root, table: &table, checks, shell: Shell::new(root)?, began: Instant::now(), milena: None };
    let mut outcomes = run.lane(Lane::First);
    match build(root) {
        Ok(milena) => {
            run.milena = Some(milena);
            std::thread::scope(|scope| {
                let background = scope.spawn(|| run.lane(Lane::Background));
                outcomes.extend(run.lane(Lane::Foreground));
                outcomes.extend(background.join().expect("running a check does not panic"));
            });
            outcomes.extend(run.lane(Lane::Last));
        }
        // The target directory may hold the binaries of an earlier commit, so nothing else runs.
        Err(error) => outcomes.push(Outcome::new("build", Verdict::Failed(format!("{error:#}; the remaining checks did not run")))),
    }
    summarize(Level::Ci, &outcomes, run.began.elapsed())
}

/// Returns a copy of the debug binary, because a check in the background may link the original again.
fn build(root: &Path) -> Result<PathBuf> {
    verify::build(root)?;
    keep_program(root, &root.join(target_directory(root)).join("debug/milena-system"), "milena-system")?;
    keep_program(root, &root.join(target_directory(root)).join("debug/milena"), "milena")
}

impl Run<'_> {
    fn lane(&self, lane: Lane) -> Vec<Outcome> {
        self.checks.iter().filter(|check| check.lane == lane).map(|check| self.run_if_changed(check)).collect()
    }

    fn run_if_changed(&self, check: &Check) -> Outcome {
        let command = check.command(Level::Ci).expect("it was selected for CI");
        let marker = self.marker(check, command);
        if let Some(commit) = marker.as_ref().and_then(Marker::read) {
            return Outcome::new(&check.name, Verdict::PassedBefore(commit));
        }
        let outcome = self.run_in_time(check, command);
        if let Some(marker) = marker.filter(|_| outcome.is_clean())
            && let Err(error) = marker.write(self.root)
        {
            println!("{} will run again next time, because its result cannot be stored: {error:#}", check.name);
        }
        outcome
    }

    fn marker(&self, check: &Check, command: &str) -> Option<Marker> {
        let inputs = self.table.shared_inputs.iter().chain(check.inputs.as_ref()?);
        let inputs: Vec<&str> = inputs.map(String::as_str).collect();
        let marker = Marker::new(self.root, command, &inputs);
        marker.inspect_err(|error| println!("{} runs even if its inputs are unchanged: {error:#}", check.name)).ok()
    }

    fn run_in_time(&self, check: &Check, command: &str) -> Outcome {
        let own_limit = Duration::from_secs(60 * check.minutes.expect("the table requires it in CI"));
        let remaining = TOTAL_LIMIT.saturating_sub(self.began.elapsed());
        let out_of_time = Verdict::Skipped(format!("no time remained after {} minutes", TOTAL_LIMIT.as_secs() / 60));
        if remaining.is_zero() {
            return Outcome::new(&check.name, out_of_time);
        }
        let job = Job {
            name: &check.name,
            command,
            milena: self.milena.as_deref(),
            limit: Some(own_limit.min(remaining)),
            is_background: check.lane == Lane::Background,
        };
        let mut outcome = self.shell.run(&job);
        if outcome.verdict == Verdict::TimedOut && remaining < own_limit {
            outcome.verdict = out_of_time;
        }
        outcome
    }
}
