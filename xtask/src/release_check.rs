//! `cargo xtask release-check [PART...]`: the suites that are too long for every commit. Their figures go to docs/measured.md.
//!
//! Every part runs even if an earlier one failed.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, Result, bail};

use crate::command::{built, cargo, cargo_with, run, target_directory};
use crate::{fuzz, outside, package, release, simulate, verify};

/// Kills of the real process at random moments.
const KILLS: &str = "30";
/// Power cuts in the life of one broker.
const CUTS: &str = "100";
/// Faults injected into one three-node cluster.
const FAULT_ROUNDS: &str = "60";
/// Seeds of the simulation, each a world of its own.
const SEEDS: &str = "0..1000";

type Part = (&'static str, fn(&Path) -> Result<()>);

const PARTS: &[Part] = &[
    ("verify", verify::run),
    ("lint", |root| run(root, &root.join(".ci/lint"), &[])),
    ("clients", |root| outside::compat(root, &[])),
    ("kafka-tools", |root| outside::tools(root, &[])),
    ("own-tools", |root| outside::tools(root, &["--own-tools"])),
    ("kafka-storage", |root| outside::storage(root, &[])),
    ("java-logins", outside::security),
    ("librdkafka", |root| outside::librdkafka(root, &[])),
    ("client", |root| client(root, &["mixed", "outside"])),
    ("client-on-kafka", |root| client(root, &["--kafka", "suite", "mixed"])),
    ("client-failover", |root| {
        cargo_with(root, ("MILENA_TEST_RECORDS", "5000000"), &["test", "--package", "milena-client", "--test", "it", "failover::"])
    }),
    ("client-speed", |root| client(root, &["speed"])),
    ("power-cuts", |root| outside::system(root, &["--kills", KILLS, "--cuts", CUTS])),
    ("cluster", |root| outside::cluster(root, &["--rounds", FAULT_ROUNDS])),
    ("connect", |root| run(root, &root.join("tests/connect/run"), &["failover", "exactly_once", "outage", "tls", "rest", "mirror"])),
    ("change-capture", |root| {
        let checks = ["postgres", "postgres_failures", "postgres_memory", "mariadb", "mariadb_failures", "mariadb_memory"];
        run(root, &root.join("tests/connect/run"), &checks)
    }),
    ("object-sink", |root| run(root, &root.join("tests/connect/run"), &["objects_directory", "objects_s3"])),
    ("streams", |root| run(root, &root.join("tests/streams/run"), &["kafka", "memory"])),
    ("streams-kills", |root| with_word_count(root, &[])),
    ("soak", |root| with_word_count(root, &["soak"])),
    ("streams-recordings", |root| run(root, &root.join("tests/streams/record"), &["--check"])),
    ("streams-group", |root| run(root, &root.join("tests/streams/groups"), &[])),
    ("engines", |root| run(root, &root.join("tests/engines/run"), &[])),
    ("simulation", |root| run(root, &built(root, "milena-sim")?, &["--seeds", SEEDS])),
    ("debug-simulation", |root| simulate::simulate(root, "20")),
    ("fuzz", |root| fuzz::fuzz(root, None)),
    ("release", |root| release::release(root).map(drop)),
    ("deploy", |root| run(root, &root.join("tests/deploy/run"), &[])),
    ("library-packages", package::libraries),
    ("portable", portable),
    ("rate", |root| bench(root, &["--pairs", "5", "--seconds", "5", "--split", "rate"])),
    ("bench", |root| bench(root, &["--pairs", "7", "--seconds", "10"])),
    ("bench-power-safe", |root| bench(root, &["--power-safe", "--pairs", "7", "--seconds", "10", "w1", "w2", "rate", "cold"])),
    ("queue-speed", share_groups_speed),
    ("million", |root| bench(root, &["--power-safe", "--seconds", "60", "million"])),
];

/// Runs every part in turn and ends with the names of those that failed.
pub fn release_check(root: &Path) -> Result<()> {
    run_parts(root, PARTS)
}

/// Runs only the named parts, in the order given.
pub fn only(root: &Path, names: &[&str]) -> Result<()> {
    let find = |name: &&str| {
        let known = || PARTS.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        PARTS.iter().find(|(part, _)| part == name).copied().with_context(|| format!("no part is called {name}; the parts are {}", known()))
    };
    run_parts(root, &names.iter().map(find).collect::<Result<Vec<Part>>>()?)
}

fn run_parts(root: &Path, parts: &[Part]) -> Result<()> {
    let mut failed = Vec::new();
    for &(name, part) in parts {
        let began = Instant::now();
        println!("=== {name}");
        match part(root) {
            Ok(()) => println!("=== {name}: {:.0} s", began.elapsed().as_secs_f64()),
            Err(error) => {
                println!("=== {name}: FAILED: {error:#}");
                failed.push(name);
            }
        }
    }
    if failed.is_empty() { Ok(()) } else { bail!("failed: {}", failed.join(", ")) }
}

/// Runs cluster scenarios that need the Streams example.
fn with_word_count(root: &Path, scenarios: &[&str]) -> Result<()> {
    cargo(root, &["build", "--release", "--quiet", "--package", "milena-streams", "--example", "word_count"])?;
    let example = target_directory(root).join("release/examples/word_count");
    let example = example.to_str().context("the target directory's name is not UTF-8")?;
    outside::cluster(root, &[&["--word-count", example], scenarios].concat())
}

/// The fallbacks that other systems use, on Linux.
fn portable(root: &Path) -> Result<()> {
    cargo(root, &["test", "--quiet", "--package", "milena-os", "--package", "milena", "--features", "milena/portable"])?;
    let milena = target_directory(root).join("debug/milena");
    outside::system(root, &["--milena", &milena.display().to_string(), "--kills", "5", "--cuts", "5"])
}

fn share_groups_speed(root: &Path) -> Result<()> {
    let milena = release::last(root)?;
    run(
        root,
        &root.join("tests/system/cluster/queue_bench"),
        &["--milena", milena.to_str().context("the target directory's name is not UTF-8")?],
    )
}

fn client(root: &Path, words: &[&str]) -> Result<()> {
    run(root, &root.join("tests/client/run"), words)
}

/// What is handed out is what is measured.
fn bench(root: &Path, words: &[&str]) -> Result<()> {
    let milena = release::last(root)?;
    let milena = milena.to_str().context("the target directory's name is not UTF-8")?;
    outside::bench(root, &[&["--milena", milena], words].concat())
}
