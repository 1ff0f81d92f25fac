//! The result of each check, and the summary of a run.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::table::Level;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    /// The check did not run, because it passed with the same inputs at this commit.
    PassedBefore(String),
    Failed(String),
    TimedOut,
    /// The time limit of the whole run had passed before the check could start.
    NotRun,
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) name: String,
    pub(super) verdict: Verdict,
    pub(super) elapsed: Duration,
    /// The CPU time of the processes that the check waited for. `None` if it was not measured.
    pub(super) cpu_time: Option<Duration>,
    pub(super) skipped_parts: Vec<String>,
}

impl Outcome {
    pub(super) fn new(name: &str, verdict: Verdict) -> Self {
        Self { name: name.to_owned(), verdict, elapsed: Duration::ZERO, cpu_time: None, skipped_parts: Vec::new() }
    }

    /// Whether every part ran and passed.
    pub(super) fn is_clean(&self) -> bool {
        self.verdict == Verdict::Passed && self.skipped_parts.is_empty()
    }

    fn has_failed(&self) -> bool {
        matches!(self.verdict, Verdict::Failed(_) | Verdict::TimedOut | Verdict::NotRun)
    }

    fn is_incomplete(&self) -> bool {
        !self.has_failed() && !self.skipped_parts.is_empty()
    }

    pub(super) fn print(&self) {
        let name = &self.name;
        let cpu_time = self.cpu_time.map(|time| format!(", {} CPU-s", time.as_secs())).unwrap_or_default();
        let times = format!("{} s{cpu_time}", self.elapsed.as_secs());
        match &self.verdict {
            Verdict::Passed if self.is_incomplete() => println!("partial   {name} ({times})"),
            Verdict::Passed => println!("passed    {name} ({times})"),
            Verdict::PassedBefore(commit) => println!("unchanged {name}: the same inputs passed at {commit}"),
            Verdict::Failed(why) => println!("FAILED    {name} ({times}): {why}"),
            Verdict::TimedOut => println!("FAILED    {name} ({times}): it exceeded its time limit"),
            Verdict::NotRun => println!("FAILED    {name}: no time remained to run it"),
        }
        self.skipped_parts.iter().for_each(|part| println!("  skipped {part}"));
    }
}

/// Prints the results. Fails if a check failed, and outside CI also if one skipped a part.
pub(super) fn summarize(level: Level, outcomes: &[Outcome], elapsed: Duration) -> Result<()> {
    println!("\n=== summary after {} s", elapsed.as_secs());
    outcomes.iter().for_each(Outcome::print);
    let names = |wanted: fn(&Outcome) -> bool| -> Vec<&str> {
        outcomes.iter().filter(|outcome| wanted(outcome)).map(|outcome| outcome.name.as_str()).collect()
    };
    let failed = names(Outcome::has_failed);
    let incomplete = names(Outcome::is_incomplete);
    let skipped: usize = outcomes.iter().map(|outcome| outcome.skipped_parts.len()).sum();
    println!("checks: {} passed, {} failed; parts skipped: {skipped}", outcomes.len() - failed.len(), failed.len());
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    ensure!(level == Level::Ci || incomplete.is_empty(), "a release check must run in full, but these did not: {}", incomplete.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_fails_a_release_check_and_a_failure_fails_every_level() {
        let partial = || Outcome { skipped_parts: vec!["b".to_owned()], ..Outcome::new("a", Verdict::Passed) };
        let cases = [
            (Outcome::new("a", Verdict::Passed), [true, true]),
            (partial(), [true, false]),
            (Outcome::new("a", Verdict::NotRun), [false, false]),
            (Outcome::new("a", Verdict::TimedOut), [false, false]),
            (Outcome::new("a", Verdict::Failed(String::new())), [false, false]),
        ];
        for (outcome, expected) in cases {
            let outcomes = [outcome, Outcome::new("other", Verdict::Passed)];
            assert_eq!(
                [Level::Ci, Level::Release].map(|level| summarize(level, &outcomes, Duration::ZERO).is_ok()),
                expected,
                "{outcomes:?}"
            );
        }
        assert!(!partial().is_clean());
    }
}
