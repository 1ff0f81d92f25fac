//! `cargo xtask ci`: runs the table's `ci` commands on the debug build, in their lanes and within their time limits.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::passed::{Marker, run_once};
use super::process::{Job, Shell, keep_program};
use super::report::{Outcome, Verdict, summarize};
use super::table::{Check, Lane, Level, Table};
use crate::command::target_directory;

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
}

/// Runs the named checks, or all of CI's if `names` is empty.
pub fn ci(root: &Path, names: &[&str]) -> Result<()> {
    let table = Table::read(root)?;
    let checks = table.select(names)?;
    let began = Instant::now();
    let run = Run { root, table: &table, checks, shell: Shell::new(root)?, deadline: began + TOTAL_LIMIT, milena: None };
    let outcomes = run.all_lanes("$xtask build", keep_binaries);
    summarize(Level::Ci, &outcomes, began.elapsed())
}

/// Returns a copy of the debug binary, because a check in the background may link the original again.
fn keep_binaries(root: &Path) -> Result<PathBuf> {
    keep_program(root, &root.join(target_directory(root)).join("debug/milena-system"), "milena-system")?;
    keep_program(root, &root.join(target_directory(root)).join("debug/milena"), "milena")
}

impl Run<'_> {
    fn all_lanes(mut self, build: &str, keep_binaries: fn(&Path) -> Result<PathBuf>) -> Vec<Outcome> {
        let built = self.shell.run(&Job { name: "build", command: build, milena: None, limit: Some(TOTAL_LIMIT), lane: Lane::Foreground });
        // The target directory may hold the binaries of an earlier commit, so nothing else runs after a failed build.
        if !built.is_clean() {
            return vec![built];
        }
        match keep_binaries(self.root) {
            Ok(milena) => self.milena = Some(milena),
            Err(error) => return vec![Outcome::new("build", Verdict::Failed(format!("{error:#}; no check has run")))],
        }
        let mut outcomes = vec![built];
        std::thread::scope(|scope| {
            let background = scope.spawn(|| self.lane(Lane::Background));
            let second = scope.spawn(|| self.lane(Lane::Second));
            outcomes.extend(self.lane(Lane::Foreground));
            outcomes.extend(second.join().expect("running a check does not panic"));
            outcomes.extend(self.lane(Lane::Alone));
            outcomes.extend(background.join().expect("running a check does not panic"));
        });
        outcomes.extend(self.lane(Lane::Last));
        outcomes
    }

    fn lane(&self, lane: Lane) -> Vec<Outcome> {
        self.checks.iter().filter(|check| check.lane == lane).map(|check| self.run_if_changed(check)).collect()
    }

    fn run_if_changed(&self, check: &Check) -> Outcome {
        let command = &check.ci;
        let Some(own) = &check.inputs else { return self.run_in_time(check, command) };
        let inputs: Vec<&str> = self.table.shared_inputs.iter().chain(own).map(String::as_str).collect();
        run_once(self.root, &check.name, Marker::new(self.root, command, &inputs), || self.run_in_time(check, command))
    }

    fn run_in_time(&self, check: &Check, command: &str) -> Outcome {
        let own_limit = Duration::from_secs(60 * check.minutes);
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Outcome::new(&check.name, Verdict::NotRun);
        }
        let job =
            Job { name: &check.name, command, milena: self.milena.as_deref(), limit: Some(own_limit.min(remaining)), lane: check.lane };
        self.shell.run(&job)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::table::tests::table;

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
        let run = Run { root, table: &table, checks, shell: Shell::without_xtask(root), deadline, milena: None };
        let outcomes = run.all_lanes("true", |_| Ok(PathBuf::from("false")));
        assert_eq!(outcomes.iter().filter(|outcome| outcome.is_clean()).count(), 4, "{outcomes:?}");
    }

    #[test]
    fn a_hang_in_the_background_fails_the_run_and_so_do_the_checks_that_it_leaves_unrun() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let table = table(
            r#"check = [{ name = "self-test-hang", lane = "background", minutes = 85, ci = "sleep 600" },
               { name = "self-test-unrun", lane = "last", minutes = 1, ci = "true" }]"#,
        )
        .unwrap();
        let checks = table.select(&[]).unwrap();
        let deadline = Instant::now() + Duration::from_secs(3);
        let run = Run { root, table: &table, checks, shell: Shell::without_xtask(root), deadline, milena: None };
        let outcomes = run.all_lanes("true", |_| Ok(PathBuf::from("false")));
        assert_eq!(Vec::from_iter(outcomes[1..].iter().map(|outcome| &outcome.verdict)), [&Verdict::TimedOut, &Verdict::NotRun]);
        let error = summarize(Level::Ci, &outcomes, Duration::ZERO).unwrap_err();
        assert_eq!(error.to_string(), "failed: self-test-hang, self-test-unrun");
    }
}
