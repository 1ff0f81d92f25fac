//! `cargo xtask simulate [SEEDS]`: the crash and cluster simulations. `release-check` runs the `--quick` sample and `--injected-bugs`.
//!
//! Seeds that are always the same, then some that are new each time (they are printed, and so is the command that repeats a failure), then
//! every bug on purpose until it is found. One optimized build, which can inject those bugs, serves all of them.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::command::{cargo, run, target_directory};

/// Seeds of each world that every run has.
const FIXED: &str = "0..200";
/// The cluster world's fixed seeds.
const FIXED_CLUSTER: u64 = 2000;
/// The link world's.
const FIXED_LINK: u64 = 1000;
/// The tier world's.
const FIXED_TIER: u64 = 1000;
/// Every case of the restore sweep: `milena_sim::restore_world::SEEDS`.
const FIXED_RESTORE: u64 = 2432;
/// Every case of the damage sweep: `milena_sim::damage_world::SEEDS`.
const FIXED_DAMAGE: u64 = 5400;
/// Every subset of the links between three nodes, and a sample for larger clusters.
const FIXED_CUTS: u64 = 500;
/// Each scenario of the leave world with twelve timings.
const FIXED_LEAVE: u64 = 192;
/// Each case of the majority world with three timings.
const FIXED_MAJORITY: u64 = 270;
/// Killed nodes leave about 1.5 MB per seed allocated, so one process runs only this many.
const CLUSTER_SEEDS_PER_PROCESS: u64 = 250;
/// Worlds at once.
const JOBS: &str = "2";

/// `fresh`: how many new seeds.
pub fn simulate(root: &Path, fresh: &str) -> Result<()> {
    let simulator = optimized(root)?;
    run_seeds(root, &simulator, FIXED)?;
    run_cluster_seeds(root, &simulator, "cluster", FIXED_CLUSTER)?;
    run_cluster_seeds(root, &simulator, "link", FIXED_LINK)?;
    run_cluster_seeds(root, &simulator, "tier", FIXED_TIER)?;
    run_cluster_seeds(root, &simulator, "restore", FIXED_RESTORE)?;
    run_cluster_seeds(root, &simulator, "damage", FIXED_DAMAGE)?;
    run_cluster_seeds(root, &simulator, "cuts", FIXED_CUTS)?;
    run_cluster_seeds(root, &simulator, "leave", FIXED_LEAVE)?;
    run_cluster_seeds(root, &simulator, "majority", FIXED_MAJORITY)?;
    random_seeds(root, fresh)?;
    injected_bugs(root)
}

/// A fixed sample of the seeds without the injected bugs.
pub fn quick(root: &Path) -> Result<()> {
    let simulator = optimized(root)?;
    run_seeds(root, &simulator, "0..60")?;
    run_cluster_seeds(root, &simulator, "cluster", 14)?;
    run_cluster_seeds(root, &simulator, "damage", 60)?;
    // Both kinds of cut between three nodes, and both larger layouts.
    ["1..7", "65..71", "128..134"]
        .into_iter()
        .try_for_each(|seeds| run(root, &simulator, &["--jobs", JOBS, "--world", "cuts", "--seeds", seeds]))?;
    run_cluster_seeds(root, &simulator, "leave", 16)?;
    run_cluster_seeds(root, &simulator, "majority", 90)?;
    run_cluster_seeds(root, &simulator, "tier", 12)?;
    run_cluster_seeds(root, &simulator, "restore", 38)?;
    run_cluster_seeds(root, &simulator, "link", 6)
}

/// Runs `count` random seeds in each world. The simulator prints them.
pub fn random_seeds(root: &Path, count: &str) -> Result<()> {
    let simulator = optimized(root)?;
    let worlds: [&[&str]; 4] = [&[], &["--world", "cluster"], &["--world", "link"], &["--world", "tier"]];
    worlds.into_iter().try_for_each(|world| run(root, &simulator, &[&["--jobs", JOBS, "--fresh", count], world].concat()))
}

/// Runs a range of seeds in the single-node worlds.
pub fn single_node_seeds(root: &Path, seeds: &str) -> Result<()> {
    run(root, &optimized(root)?, &["--jobs", JOBS, "--seeds", seeds])
}

/// Checks that the simulation detects every injected bug.
pub fn injected_bugs(root: &Path) -> Result<()> {
    run(root, &optimized(root)?, &["--jobs", JOBS, "--planted-all"])
}

fn run_seeds(root: &Path, simulator: &Path, fixed: &str) -> Result<()> {
    // `--table` also checks that a clean shutdown leaves nothing to repair.
    run(root, simulator, &["--jobs", JOBS, "--seeds", fixed, "--table"])
}

fn run_cluster_seeds(root: &Path, simulator: &Path, world: &str, fixed: u64) -> Result<()> {
    for process in 0..fixed.div_ceil(CLUSTER_SEEDS_PER_PROCESS) {
        let first = process * CLUSTER_SEEDS_PER_PROCESS;
        let seeds = format!("{first}..{}", fixed.min(first + CLUSTER_SEEDS_PER_PROCESS));
        run(root, simulator, &["--jobs", JOBS, "--world", world, "--seeds", &seeds])?;
    }
    Ok(())
}

/// Builds the simulator with the `simulation` profile, and returns its path. An injected bug is off unless a run asks for it.
fn optimized(root: &Path) -> Result<PathBuf> {
    cargo(root, &["build", "--quiet", "--profile=simulation", "--package=milena-sim", "--features=planted"])?;
    Ok(target_directory(root).join("simulation/milena-sim"))
}
