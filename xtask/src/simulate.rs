//! `cargo xtask simulate [SEEDS]`: the crash and cluster simulations. CI runs the `--quick` sample.
//!
//! Seeds that are always the same, then some that are new each time (they are printed, and so is the command that repeats a failure), then
//! every bug on purpose until it is found. Those take a build of their own: a line in the engine asks for them.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::command::{cargo, run, target_directory};
use crate::verify;

/// Seeds of each world that every run has.
const FIXED: &str = "0..200";
/// The cluster world's fixed seeds.
const FIXED_CLUSTER: u64 = 2000;
/// Killed nodes leave about 1.5 MB per seed allocated, so one process runs only this many.
const CLUSTER_SEEDS_PER_PROCESS: u64 = 250;
/// Worlds at once.
const JOBS: &str = "2";

/// `fresh`: how many new seeds.
pub fn simulate(root: &Path, fresh: &str) -> Result<()> {
    run_seeds(root, FIXED, fresh)?;
    run_cluster_seeds(root, FIXED_CLUSTER, fresh)?;
    injected_bugs(root)
}

/// A sample of the seeds, without the injected bugs and their separate build.
pub fn quick(root: &Path) -> Result<()> {
    run_seeds(root, "0..50", "10")?;
    run_cluster_seeds(root, 12, "2")
}

/// Runs a range of seeds in the single-node worlds.
pub(crate) fn single_node_seeds(root: &Path, seeds: &str) -> Result<()> {
    verify::build(root)?;
    run(root, &simulator(root), &["--jobs", JOBS, "--seeds", seeds])
}

/// Checks that the simulation detects every injected bug.
fn injected_bugs(root: &Path) -> Result<()> {
    cargo(root, &["build", "--quiet", "--package", "milena-sim", "--features", "planted"])?;
    run(root, &simulator(root), &["--jobs", JOBS, "--planted-all"])
}

fn run_seeds(root: &Path, fixed: &str, fresh: &str) -> Result<()> {
    verify::build(root)?;
    // `--table` also checks that a clean shutdown leaves nothing to repair.
    run(root, &simulator(root), &["--jobs", JOBS, "--seeds", fixed, "--table"])?;
    run(root, &simulator(root), &["--jobs", JOBS, "--fresh", fresh])
}

fn run_cluster_seeds(root: &Path, fixed: u64, fresh: &str) -> Result<()> {
    for process in 0..fixed.div_ceil(CLUSTER_SEEDS_PER_PROCESS) {
        let first = process * CLUSTER_SEEDS_PER_PROCESS;
        let seeds = format!("{first}..{}", fixed.min(first + CLUSTER_SEEDS_PER_PROCESS));
        run(root, &simulator(root), &["--jobs", JOBS, "--world", "cluster", "--seeds", &seeds])?;
    }
    run(root, &simulator(root), &["--jobs", JOBS, "--world", "cluster", "--fresh", fresh])
}

/// The debug build, which has overflow checks.
fn simulator(root: &Path) -> PathBuf {
    target_directory(root).join("debug/milena-sim")
}
