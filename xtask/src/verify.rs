//! `cargo xtask verify`: everything that must hold before a commit is handed over. It writes nothing.
//!
//! Tests that drive the binary with third-party clients are in `outside`; `.ci/run` adds a sample of them.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Result, bail, ensure};

use crate::command::cargo;
use crate::one_crate::ANCHOR;
use crate::{codegen, docs, tidy};

/// Linting the oracle would compile its large dependency a second time.
const LINTED: [&str; 3] = ["--workspace", "--exclude", "milena-oracle"];

/// The packages outside `crates` that test or measure the product. Their own tests run with the sweeps.
const TEST_PROGRAMS: [&str; 4] = ["milena-bench", "milena-fuzz", "milena-oracle", "milena-system"];

/// Filters for the tests that take long because they run many seeds or crash points, or simulate whole clusters.
const SWEEPS: [&str; 18] = [
    "_world::tests::",
    "a_crash_at_any_",
    "a_power_loss_in_any_operation",
    "power_safe::a_topic_made_again",
    "any_schedule_keeps_owners_apart",
    "cut_short_anywhere",
    "healthy_operation_reports",
    "model::crashes::",
    "model::distribution::",
    "no_committed_change_is_missing",
    "nothing_acknowledged_is_lost_under_faults",
    "only_durable_records_are_acknowledged",
    "only_what_a_request_has_removed",
    "reference::output_equals_javas",
    "repair::",
    "the_newest_frames_are_written_over",
    "tiering::",
    "undelete::model::",
];

/// The entries of [`SWEEPS`] that stand only for their tests in [`SLOW_TESTS`]. The other tests of these modules are ordinary tests.
const PARTLY_SLOW: [&str; 2] = ["repair::", "tiering::"];

/// The names of integration tests, one on each line.
const SLOW_TESTS: &str = include_str!("slow_tests.txt");

/// The filters that select the tests of an entry of [`SWEEPS`].
fn filters(sweep: &str) -> Vec<&str> {
    if PARTLY_SLOW.contains(&sweep) { SLOW_TESTS.lines().filter(|test| test.starts_with(sweep)).collect() } else { vec![sweep] }
}

/// Runs every step in order and ends with the first that fails.
pub fn run(root: &Path) -> Result<()> {
    step("format", || cargo(root, &["fmt", "--all", "--check"]))?;
    step("tidy", || tidy::run(root))?;
    step("generated code", || codegen::run(root, true))?;
    step("printed pages", || docs::check_facts(root))?;
    step("clippy", || clippy(root))?;
    step("tests", || test(root))?;
    step("sweeps", || sweeps(root))
}

/// Runs clippy on every target of every crate.
pub fn clippy(root: &Path) -> Result<()> {
    cargo(root, &[&["clippy"], &LINTED[..], &["--all-targets", "--quiet", "--", "-D", "warnings"]].concat())
}

/// Runs the tests of every crate except the sweeps. Cargo reports its progress, because the first build takes minutes.
pub fn test(root: &Path) -> Result<()> {
    let skips: Vec<&str> = SWEEPS.into_iter().flat_map(filters).flat_map(|filter| ["--skip", filter]).collect();
    // Naming the kinds of targets leaves out the examples, which clippy checks.
    let run = |targets| test_crates(root, &[&[targets, "--", "--quiet"], &skips[..]].concat());
    let tests = run("--tests");
    let doc_tests = run("--doc");
    tests.and(doc_tests)
}

/// Compiles what [`test`] runs, except the doc tests.
pub fn build_tests(root: &Path) -> Result<()> {
    test_crates(root, &["--tests", "--quiet", "--no-run"])
}

/// Runs the tests that [`test`] leaves out.
pub fn sweeps(root: &Path) -> Result<()> {
    test_programs(root)?;
    product_sweeps(root)
}

/// Runs every entry of [`SWEEPS`].
pub fn product_sweeps(root: &Path) -> Result<()> {
    named_sweeps(root, &SWEEPS)
}

/// Runs the tests of [`TEST_PROGRAMS`].
pub fn test_programs(root: &Path) -> Result<()> {
    let programs: Vec<&str> = TEST_PROGRAMS.into_iter().flat_map(|package| ["--package", package]).collect();
    cargo_test(root, &[&["--quiet", "--package", ANCHOR], &programs[..]].concat())
}

/// Runs some entries of [`SWEEPS`], two at a time, because most entries are a single test that uses one core.
pub fn named_sweeps(root: &Path, names: &[&str]) -> Result<()> {
    if let Some(unknown) = names.iter().find(|name| !SWEEPS.contains(name)) {
        bail!("no sweep is called {unknown}; the sweeps are {}", SWEEPS.join(", "));
    }
    let next = AtomicUsize::new(0);
    let take_next = || names.get(next.fetch_add(1, Ordering::Relaxed)).copied();
    let run_remaining = || -> Vec<&str> { std::iter::from_fn(take_next).filter(|sweep| run_sweep(root, sweep).is_err()).collect() };
    let failed = std::thread::scope(|scope| {
        let second = scope.spawn(run_remaining);
        [run_remaining(), second.join().expect("running a sweep does not panic")].concat()
    });
    ensure!(failed.is_empty(), "these sweeps failed: {}", failed.join(", "));
    Ok(())
}

/// Each sweep has its own command, because the test programs that use `libtest-mimic` accept only one filter.
fn run_sweep(root: &Path, sweep: &str) -> Result<()> {
    let targets: &[&str] = if PARTLY_SLOW.contains(&sweep) { &["--test", "it"] } else { &["--tests"] };
    test_crates(root, &[targets, &["--quiet", "--"], &filters(sweep)].concat())
}

fn test_crates(root: &Path, arguments: &[&str]) -> Result<()> {
    let excluded: Vec<&str> = TEST_PROGRAMS.into_iter().flat_map(|package| ["--exclude", package]).collect();
    cargo_test(root, &[&["--workspace"], &excluded[..], arguments].concat())
}

fn cargo_test(root: &Path, arguments: &[&str]) -> Result<()> {
    cargo(root, &[&["test", "--no-fail-fast"], arguments].concat())
}

/// Builds every binary with the features that the tests use, so that both share their compiled crates.
pub fn build(root: &Path) -> Result<()> {
    cargo(root, &["build", "--workspace", "--quiet", "--bins"])
}

fn step(name: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let began = Instant::now();
    println!("--- {name}");
    work()?;
    println!("--- {name}: {:.0} s", began.elapsed().as_secs_f64());
    Ok(())
}
