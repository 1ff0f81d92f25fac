//! `cargo xtask ci`: runs the table's `ci` commands on the debug build, in their lanes and within their time limits.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use super::inputs::Workspace;
use super::passed::{Marker, run_once};
use super::process::{Job, Shell, keep_program};
use super::report::{Outcome, Verdict, summarize};
use super::table::{Check, Lane, Level, Table};
use crate::command::target_directory;
use crate::verify;

/// The run fails at this time, so that it has a result even if a check hangs.
pub(super) const TOTAL_LIMIT: Duration = Duration::from_secs(85 * 60);

struct Run<'a> {
    root: &'a Path,
    table: &'a Table,
    checks: Vec<&'a Check>,
    shell: Shell<'a>,
    deadline: Instant,
    /// The debug binary, once it is built.
    milena: Option<PathBuf>,
    /// It is read after the build. Without it, every check runs.
    workspace: Result<Workspace>,
}

/// Runs the named checks, or all of CI's if `names` is empty.
pub fn ci(root: &Path, names: &[&str]) -> Result<()> {
    let table = Table::read(root)?;
    let checks = table.select(names)?;
    let began = Instant::now();
    let outcomes = Run::new(root, &table, checks, Shell::new(root)?, began + TOTAL_LIMIT).all_lanes("$xtask build", keep_binaries);
    summarize(Level::Ci, &outcomes, began.elapsed())
}

/// Returns a copy of the debug binary, because a check in the background may link the original again.
fn keep_binaries(root: &Path) -> Result<PathBuf> {
    keep_program(root, &root.join(target_directory(root)).join("debug/milena-system"), "milena-system")?;
    keep_program(root, &root.join(target_directory(root)).join("debug/milena"), "milena")
}

fn read_workspace(root: &Path) -> Result<Workspace> {
    let rule = root.join(target_directory(root)).join("debug/milena.d");
    Workspace::read(root)?.with_included_files(root, &std::fs::read_to_string(&rule).with_context(|| rule.display().to_string())?)
}

impl<'a> Run<'a> {
    fn new(root: &'a Path, table: &'a Table, checks: Vec<&'a Check>, shell: Shell<'a>, deadline: Instant) -> Self {
        Self { root, table, checks, shell, deadline, milena: None, workspace: Err(anyhow!("the binary is not built yet")) }
    }

    fn all_lanes(mut self, build: &str, keep_binaries: fn(&Path) -> Result<PathBuf>) -> Vec<Outcome> {
        let mut outcomes = self.lane(Lane::First);
        outcomes.iter().for_each(Outcome::print);
        let limit = Some(self.deadline.saturating_duration_since(Instant::now()));
        let mut built = self.shell.run(&Job { name: "build", command: build, milena: None, limit, lane: Lane::Foreground });
        // The target directory may hold the binaries of an earlier commit, so nothing else runs after a failed build.
        if built.is_clean() {
            match keep_binaries(self.root) {
                Ok(milena) => self.milena = Some(milena),
                Err(error) => built.verdict = Verdict::Failed(format!("{error:#}; no further check has run")),
            }
        }
        outcomes.push(built);
        if self.milena.is_none() {
            return outcomes;
        }
        self.workspace = read_workspace(self.root);
        std::thread::scope(|scope| {
            let second = scope.spawn(|| self.lane(Lane::Second));
            let foreground = scope.spawn(|| self.lane(Lane::Foreground));
            // The sweeps need Cargo's lock at their start, so the compilers follow them.
            outcomes.extend(self.lane(Lane::Sweeps));
            let background = scope.spawn(|| self.lane(Lane::Background));
            outcomes.extend(foreground.join().expect("running a check does not panic"));
            outcomes.extend(second.join().expect("running a check does not panic"));
            outcomes.extend(self.lane(Lane::Alone));
            outcomes.extend(background.join().expect("running a check does not panic"));
        });
        outcomes
    }

    fn lane(&self, lane: Lane) -> Vec<Outcome> {
        self.checks.iter().filter(|check| check.lane == lane).map(|check| self.run_if_changed(check)).collect()
    }

    fn run_if_changed(&self, check: &Check) -> Outcome {
        match check.inputs {
            Some(_) => run_once(self.root, &check.name, self.marker(check), || self.run_in_time(check)),
            None => self.run_in_time(check),
        }
    }

    fn marker(&self, check: &Check) -> Result<Marker> {
        let workspace = self.workspace.as_ref().map_err(|error| anyhow!("{error:#}"))?;
        let tested = if check.lane == Lane::Sweeps { verify::packages_with_sweeps(self.root)? } else { Vec::new() };
        Marker::new(self.root, &check.ci, &workspace.inputs(self.table, check, &tested)?)
    }

    fn run_in_time(&self, check: &Check) -> Outcome {
        let own_limit = Duration::from_secs(60 * check.minutes);
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Outcome::new(&check.name, Verdict::NotRun);
        }
        let job = Job {
            name: &check.name,
            command: &check.ci,
            milena: self.milena.as_deref(),
            limit: Some(own_limit.min(remaining)),
            lane: check.lane,
        };
        self.shell.run(&job)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::table::tests::table;

    #[test]
    fn the_first_lane_reports_first_even_if_the_build_fails() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let table = table(
            r#"check = [{ name = "self-test-later", minutes = 1, ci = "true" },
               { name = "self-test-tests", lane = "first", minutes = 1, ci = '[ "$CARGO_INCREMENTAL" = 0 ]' }]"#,
        )
        .unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        let run = Run::new(root, &table, table.select(&[]).unwrap(), Shell::without_xtask(root), deadline);
        let outcomes = run.all_lanes("false", |_| Ok(PathBuf::from("false")));
        let results = Vec::from_iter(outcomes.iter().map(|outcome| (outcome.name.as_str(), outcome.is_clean())));
        assert_eq!(results, [("self-test-tests", true), ("build", false)]);
    }

    #[test]
    fn the_second_lane_runs_beside_the_first_and_ends_before_the_checks_that_run_alone() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let table = table(
            r#"check = [{ name = "self-test-alone", lane = "alone", minutes = 1, ci = 'rm "$target"/checks/self-test-{first,second}.done' },
               { name = "self-test-second", lane = "second", minutes = 1, ci = """cd "$target/checks"
                   until [ -e self-test-first.done ]; do sleep 0.05; done; sleep 0.3; touch self-test-second.done""" },
               { name = "self-test-first", minutes = 1, ci = 'touch "$target/checks/self-test-first.done"' }]"#,
        )
        .unwrap();
        let checks = table.select(&[]).unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        let run = Run::new(root, &table, checks, Shell::without_xtask(root), deadline);
        let outcomes = run.all_lanes("true", |_| Ok(PathBuf::from("false")));
        assert_eq!(outcomes.iter().filter(|outcome| outcome.is_clean()).count(), 4, "{outcomes:?}");
    }

    #[test]
    fn a_hang_in_the_background_fails_the_run_and_so_do_the_checks_that_it_leaves_unrun() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let table = table(
            r#"check = [{ name = "self-test-hang", lane = "background", minutes = 85, ci = "sleep 600" },
               { name = "self-test-unrun", lane = "background", minutes = 1, ci = "true" }]"#,
        )
        .unwrap();
        let checks = table.select(&[]).unwrap();
        let deadline = Instant::now() + Duration::from_secs(3);
        let run = Run::new(root, &table, checks, Shell::without_xtask(root), deadline);
        let outcomes = run.all_lanes("true", |_| Ok(PathBuf::from("false")));
        assert_eq!(Vec::from_iter(outcomes[1..].iter().map(|outcome| &outcome.verdict)), [&Verdict::TimedOut, &Verdict::NotRun]);
        let error = summarize(Level::Ci, &outcomes, Duration::ZERO).unwrap_err();
        assert_eq!(error.to_string(), "failed: self-test-hang, self-test-unrun");
    }
}
