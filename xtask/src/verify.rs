//! `cargo xtask verify`: everything that must hold before a commit is handed over. It writes nothing.
//!
//! Tests that drive the binary with third-party clients are in `outside`; `.ci/run` adds a sample of them.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, bail, ensure};

use crate::command::{cargo, cargo_for_all_tests, target_directory};
use crate::one_crate::ANCHOR;
use crate::test_queue::{self, Job, Program};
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

/// The `nice` value of a sweep. At the lowest priority, the sweeps of Streams, which run in real time, would starve and time out.
const SWEEP_NICENESS: u8 = 5;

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
    step("tests and sweeps", || test_with_sweeps(root))?;
    step("test programs", || test_programs(root))
}

/// Runs clippy on every target of every crate.
pub fn clippy(root: &Path) -> Result<()> {
    cargo(root, &[&["clippy"], &LINTED[..], &["--all-targets", "--quiet", "--", "-D", "warnings"]].concat())
}

/// Runs the tests of every crate except the sweeps.
pub fn test(root: &Path) -> Result<()> {
    test_queue::run(root, ordinary_jobs(root, &compile_tests(root)?))
}

/// Runs [`test`] and [`product_sweeps`] from one queue.
pub fn test_with_sweeps(root: &Path) -> Result<()> {
    let programs = compile_tests(root)?;
    let mut jobs = ordinary_jobs(root, &programs);
    jobs.extend(sweep_jobs(&programs, &SWEEPS)?.into_iter().rev());
    test_queue::run(root, jobs)
}

/// The packages whose tests [`product_sweeps`] runs.
pub(crate) fn packages_with_sweeps(root: &Path) -> Result<Vec<String>> {
    let filters: Vec<&str> = SWEEPS.into_iter().flat_map(filters).collect();
    let mut packages = Vec::new();
    for program in compile_tests(root)? {
        if is_selected(&program.test_names()?, &filters) {
            packages.push(program.package_name);
        }
    }
    Ok(packages)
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
    cargo(root, &[&["test", "--no-fail-fast", "--quiet", "--package", ANCHOR], &programs[..]].concat())
}

/// Runs some entries of [`SWEEPS`].
pub fn named_sweeps(root: &Path, names: &[&str]) -> Result<()> {
    if let Some(unknown) = names.iter().find(|name| !SWEEPS.contains(name)) {
        bail!("no sweep is called {unknown}; the sweeps are {}", SWEEPS.join(", "));
    }
    test_queue::run(root, sweep_jobs(&compile_tests(root)?, names)?)
}

/// Naming the kinds of targets leaves out the examples, which clippy checks.
fn compile_tests(root: &Path) -> Result<Vec<Program>> {
    test_queue::compile(root, &[&product_crates()[..], &["--tests"]].concat())
}

fn product_crates() -> Vec<&'static str> {
    ["--workspace"].into_iter().chain(TEST_PROGRAMS.into_iter().flat_map(|package| ["--exclude", package])).collect()
}

/// One job for each program, and one for all doc tests.
fn ordinary_jobs(root: &Path, programs: &[Program]) -> VecDeque<Job> {
    let skips: Vec<&str> = SWEEPS.into_iter().flat_map(filters).flat_map(|filter| ["--skip", filter]).collect();
    let mut jobs = VecDeque::new();
    for program in programs {
        let mut command = program.command(0);
        command.arg("--quiet").args(&skips);
        jobs.push_back(Job { name: program.name.clone(), command });
    }
    let mut command = cargo_for_all_tests();
    command.args(["test", "--no-fail-fast", "--doc", "--quiet"]).args(product_crates()).current_dir(root);
    jobs.push_back(Job { name: "doc tests".to_owned(), command });
    jobs
}

/// One job for each sweep and each program that has tests of that sweep.
fn sweep_jobs(programs: &[Program], sweeps: &[&str]) -> Result<VecDeque<Job>> {
    let test_names = programs.iter().map(Program::test_names).collect::<Result<Vec<_>>>()?;
    let mut jobs = VecDeque::new();
    for sweep in sweeps {
        let filters = filters(sweep);
        let earlier_jobs = jobs.len();
        for (program, names) in programs.iter().zip(&test_names) {
            if is_selected(names, &filters) {
                let mut command = program.command(SWEEP_NICENESS);
                command.arg("--quiet").args(&filters);
                jobs.push_back(Job { name: format!("{} {sweep}", program.name), command });
            }
        }
        ensure!(jobs.len() > earlier_jobs, "the sweep {sweep} selects no test");
    }
    Ok(jobs)
}

fn is_selected(test_names: &[String], filters: &[&str]) -> bool {
    test_names.iter().any(|name| filters.iter().any(|filter| name.contains(filter)))
}

/// Builds every binary with the features that the tests use, so that both share their compiled crates.
pub fn build(root: &Path) -> Result<()> {
    cargo(root, &["build", "--workspace", "--quiet", "--bins"])
}

/// Builds the examples with the features that the tests use, and prints their directory for a script.
pub fn build_examples(root: &Path) -> Result<()> {
    cargo(root, &[&["build", "--quiet", "--examples"], &product_crates()[..]].concat())?;
    println!("{}", root.join(target_directory(root)).join("debug/examples").display());
    Ok(())
}

fn step(name: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let began = Instant::now();
    println!("--- {name}");
    work()?;
    println!("--- {name}: {:.0} s", began.elapsed().as_secs_f64());
    Ok(())
}
