//! `cargo xtask release-check`: what is too long for every commit. Run it before an issue is called resolved; its figures go to docs/measured.md.
//!
//! Every part is run, also after one has failed: one run should tell everything. Takes about three hours on two cores.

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

/// Runs every part in turn and ends with the names of those that failed.
pub fn release_check(root: &Path) -> Result<()> {
    type Part = (&'static str, fn(&Path) -> Result<()>);
    let parts: &[Part] = &[
        ("verify", verify::run),
        ("lint", |root| run(root, &root.join(".ci/lint"), &[])),
        ("clients", |root| outside::compat(root, &[])),
        ("Kafka's tools", |root| outside::tools(root, &[])),
        ("our tools", |root| outside::tools(root, &["--own-tools"])),
        ("Kafka's storage", |root| outside::storage(root, &[])),
        ("Java logins", outside::security),
        ("librdkafka", |root| outside::librdkafka(root, &[])),
        ("Rust client", |root| client(root, &["mixed", "outside"])),
        ("Rust client on Kafka", |root| client(root, &["--kafka", "suite", "mixed"])),
        ("Rust client through failovers", |root| {
            cargo_with(root, ("MILENA_TEST_RECORDS", "5000000"), &["test", "--package", "milena-client", "--test", "it", "failover::"])
        }),
        ("Rust client speed", |root| client(root, &["speed"])),
        ("kills and power cuts", |root| outside::system(root, &["--kills", KILLS, "--cuts", CUTS])),
        ("cluster faults, transactions and share groups", |root| outside::cluster(root, &["--rounds", FAULT_ROUNDS])),
        ("Connect", |root| run(root, &root.join("tests/connect/run"), &["failover", "exactly_once", "outage", "tls", "rest", "mirror"])),
        ("change capture", |root| {
            let checks = ["postgres", "postgres_failures", "postgres_memory", "mariadb", "mariadb_failures", "mariadb_memory"];
            run(root, &root.join("tests/connect/run"), &checks)
        }),
        ("Connect object sink", |root| run(root, &root.join("tests/connect/run"), &["objects_directory", "objects_s3"])),
        ("Streams on Kafka and in bounded memory", |root| run(root, &root.join("tests/streams/run"), &["kafka", "memory"])),
        ("Streams under kills", streams_under_kills),
        ("Streams recordings", |root| run(root, &root.join("tests/streams/record"), &["--check"])),
        ("Java streams group", |root| run(root, &root.join("tests/streams/groups"), &[])),
        ("Spark, Flink and Storm", |root| run(root, &root.join("tests/engines/run"), &[])),
        ("simulation", |root| run(root, &built(root, "milena-sim")?, &["--seeds", SEEDS])),
        ("debug simulation and injected bugs", |root| simulate::simulate(root, "20")),
        ("fuzz", |root| fuzz::fuzz(root, None)),
        ("release", |root| release::release(root).map(drop)),
        ("packages and deployments", |root| run(root, &root.join("tests/deploy/run"), &[])),
        ("library packages", package::libraries),
        ("portable system calls", portable),
        ("rate", |root| bench(root, &["--pairs", "5", "--seconds", "5", "--split", "rate"])),
        ("bench", |root| bench(root, &["--pairs", "7", "--seconds", "10"])),
        ("bench, power-safe", |root| bench(root, &["--power-safe", "--pairs", "7", "--seconds", "10", "w1", "w2", "rate", "cold"])),
        ("share groups speed", share_groups_speed),
        ("a million a second", |root| bench(root, &["--power-safe", "--seconds", "60", "million"])),
    ];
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

fn streams_under_kills(root: &Path) -> Result<()> {
    cargo(root, &["build", "--release", "--quiet", "--package", "milena-streams", "--example", "word_count"])?;
    let example = target_directory(root).join("release/examples/word_count");
    outside::cluster(root, &["--word-count", example.to_str().context("the target directory's name is not UTF-8")?])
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
