//! `cargo xtask release-check`: the suites that are too long for every commit. Their figures go to docs/measured.md.
//!
//! The default form tests a plain release build and takes about three hours on two cores. The long form takes most of a day; its parts
//! that call `with_release` or `release::last` test the shipped binary, which its part `release` builds. Every part runs even if an
//! earlier one failed.

use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};

use crate::command::{built, cargo, cargo_with, optimized_helpers, run, run_with, target_directory};
use crate::one_crate::test_command;
use crate::{features, fuzz, outside, package, release, simulate, verify};

/// Kills of the real process at random moments.
const KILLS: &str = "30";
/// Power cuts in the life of one broker.
const CUTS: &str = "100";
/// Faults injected into one three-node cluster.
const FAULT_ROUNDS: &str = "60";
/// Seeds of the simulation, each a world of its own.
const SEEDS: &str = "0..1000";

type Part = (&'static str, fn(&Path) -> Result<()>);

/// The default form. It does not repeat what `.ci/run` checks in full on every machine.
const SHORT_PARTS: &[Part] = &[
    ("features", features::all),
    ("released-api", |root| run(root, &root.join("tests/semver/run"), &[])),
    ("outside", |root| run(root, &root.join("tests/outside/run"), &[])),
    ("random-seeds", random_seeds),
    ("release", |root| built(root, "milena").map(drop)),
    ("clients", |root| outside::compat(root, &[])),
    ("kafka-storage", |root| outside::storage(root, &[])),
    ("java-logins", outside::security),
    ("jaas-verdicts", |root| with_plain(root, "tests/compat/jaas_verdicts.py", &[])),
    ("mechanism-verdicts", |root| with_plain(root, "tests/compat/mechanism_verdicts.py", &[])),
    ("tiered-tools", |root| with_plain(root, "tests/compat/tiered.py", &[])),
    ("hidden-topics", |root| with_plain(root, "tests/compat/hidden_topics.py", &[])),
    ("permissions", |root| with_plain(root, "tests/system/cluster/run", &["permission_sweep", "outage_sweep", "listing_sweep"])),
    ("repair-commands", |root| with_plain(root, "tests/system/cluster/run", &["repair_sweep"])),
    ("power-cuts", |root| outside::system(root, &["--kills", "10", "--cuts", "10"])),
    ("cluster", |root| outside::cluster(root, &["--rounds", "10"])),
    ("connect", |root| with_plain(root, "tests/connect/run", &["exactly_once", "outage", "tls", "rest", "mirror", "objects_directory"])),
    ("pipelines", |root| with_plain(root, "tests/connect/run", &["objects_parquet", "objects_multipart", "mirror_products"])),
    ("change-capture", |root| with_plain(root, "tests/connect/run", &["postgres", "mariadb", "mariadb_privileges"])),
    ("debezium", |root| with_plain(root, "tests/connect/run", &["postgres_takeover", "postgres_incremental", "postgres_slot"])),
    ("mysql", |root| with_plain(root, "tests/connect/run", &["mysql_cases", "mysql_records", "mysql_takeover", "mysql_incremental"])),
    ("connect-limits", |root| with_plain(root, "tests/connect/run", &["objects_avro", "postgres_timeouts", "mysql_shutdown"])),
    ("registry", |root| with_plain(root, "tests/registry/run", &["commands", "python", "javascript", "kills", "kafka", "load"])),
    ("converters", |root| with_plain(root, "tests/connect/run", &["postgres_schemas"])),
    ("link", |root| with_plain(root, "tests/link/run", &["migrate_single", "secured"])),
    ("simulation", |root| simulate::single_node_seeds(root, "0..200")),
];

/// The long form.
const PARTS: &[Part] = &[
    ("verify", verify::run),
    ("random-seeds", random_seeds),
    ("lint", |root| run(root, &root.join(".ci/lint"), &[])),
    ("features", features::all),
    ("released-api", |root| run(root, &root.join("tests/semver/run"), &[])),
    ("outside", |root| run(root, &root.join("tests/outside/run"), &[])),
    ("release", |root| release::release(root).map(drop)),
    ("clients", |root| with_release(root, outside::compat, &[])),
    ("kafka-tools", |root| with_release(root, outside::tools, &[])),
    ("own-tools", |root| with_release(root, outside::tools, &["--own-tools"])),
    ("kafka-storage", |root| with_release(root, outside::storage, &[])),
    ("java-logins", |root| run(root, &root.join("tests/compat/security.py"), &[text(&release::last(root)?)?])),
    ("verdicts", |root| run(root, &root.join("tests/compat/verdicts.py"), &[text(&release::last(root)?)?])),
    ("jaas-verdicts", |root| run(root, &root.join("tests/compat/jaas_verdicts.py"), &["--milena", text(&release::last(root)?)?])),
    ("kerberos", |root| run(root, &root.join("tests/kerberos/run"), &["--milena", text(&release::last(root)?)?])),
    ("link", |root| run(root, &root.join("tests/link/run"), &["--milena", text(&release::last(root)?)?])),
    ("librdkafka", |root| with_release(root, outside::librdkafka, &[])),
    ("client", |root| client(root, &["mixed", "outside"])),
    ("client-on-kafka", |root| client(root, &["--kafka", "suite", "mixed"])),
    ("client-failover", |root| {
        cargo_with(
            root,
            ("MILENA_TEST_RECORDS", "5000000"),
            &[&test_command("milena-client")[..], &["--test", "it", "failover::"]].concat(),
        )
    }),
    ("client-speed", |root| with_release(root, client, &["speed"])),
    ("power-cuts", |root| with_release(root, outside::system, &["--kills", KILLS, "--cuts", CUTS])),
    ("cluster", |root| with_release(root, outside::cluster, &["--rounds", FAULT_ROUNDS])),
    ("upgrade", upgrade),
    ("connect", |root| run(root, &root.join("tests/connect/run"), &["failover", "exactly_once", "outage", "tls", "rest", "mirror"])),
    ("change-capture", |root| {
        let checks = [
            "postgres",
            "postgres_failures",
            "postgres_memory",
            "mariadb",
            "mariadb_failures",
            "mariadb_memory",
            "postgres_takeover",
            "postgres_incremental",
            "postgres_failover",
            "postgres_connections",
            "postgres_slot",
            "postgres_money",
            "postgres_signals",
            "postgres_skipping",
            "postgres_records",
            "postgres_upgrade",
            "postgres_sink",
            "postgres_configurations",
            "postgres_tls",
            "mariadb_tls",
        ];
        run(root, &root.join("tests/connect/run"), &checks)
    }),
    ("mysql", |root| {
        let both = ["sink", "cases", "records", "failover", "takeover", "incremental"];
        let both = both.map(|check| ["mysql", "mariadb"].map(|server| format!("{server}_{check}"))).concat();
        let checks: Vec<&str> = both.iter().map(String::as_str).chain(["mysql_unlocked", "mysql_configurations"]).collect();
        run(root, &root.join("tests/connect/run"), &checks)
    }),
    ("pipelines", |root| run(root, &root.join("tests/connect/run"), &["objects_parquet", "objects_multipart", "mirror_products"])),
    ("object-sink", |root| run(root, &root.join("tests/connect/run"), &["objects_directory", "objects_s3"])),
    ("connect-limits", |root| run(root, &root.join("tests/connect/run"), &["objects_avro", "postgres_timeouts", "mysql_shutdown"])),
    ("streams", |root| {
        let examples = optimized_helpers(root)?.join("examples");
        run(root, &root.join("tests/streams/run"), &["--examples", text(&examples)?, "kafka", "memory", "kills", "kills-kafka", "upgrade"])
    }),
    ("streams-kills", |root| with_word_count(root, &[])),
    ("soak", |root| with_word_count(root, &["soak"])),
    ("streams-recordings", |root| run(root, &root.join("tests/streams/record"), &["--check"])),
    ("streams-group", |root| run(root, &root.join("tests/streams/groups"), &[])),
    ("engines", |root| run(root, &root.join("tests/engines/run"), &[])),
    ("simulation", |root| simulate::single_node_seeds(root, SEEDS)),
    ("debug-simulation", |root| simulate::simulate(root, "20")),
    ("fuzz", |root| fuzz::fuzz(root, None)),
    ("deploy", |root| with_release(root, |root, words| run(root, &root.join("tests/deploy/run"), words), &[])),
    ("cargo-install", cargo_install),
    ("library-packages", package::libraries),
    ("portable", portable),
    ("rate", |root| bench(root, &["--pairs", "5", "--seconds", "5", "--split", "rate"])),
    ("bench", |root| bench(root, &["--pairs", "3", "--seconds", "3", "--gib", "2"])),
    ("bench-power-safe", |root| bench(root, &["--power-safe", "--pairs", "3", "--seconds", "3", "--gib", "2", "w1", "w2", "rate", "cold"])),
    ("queue-speed", |root| with_release(root, |root, words| run(root, &root.join("tests/system/cluster/queue_bench"), words), &[])),
    ("million", |root| bench(root, &["--power-safe", "--seconds", "60", "million"])),
];

/// Runs the default form, and fails with the names of the parts that failed.
pub fn release_check(root: &Path) -> Result<()> {
    run_parts(root, SHORT_PARTS)
}

/// As [`release_check`], for the long form.
pub fn long(root: &Path) -> Result<()> {
    run_parts(root, PARTS)
}

/// Runs only the named parts of the long form, in the order given.
pub fn only(root: &Path, names: &[&str]) -> Result<()> {
    run_parts(root, &select(PARTS, names)?)
}

/// As [`only`], for the default form. Without names, it runs every part.
pub fn only_short(root: &Path, names: &[&str]) -> Result<()> {
    if names.is_empty() { release_check(root) } else { run_parts(root, &select(SHORT_PARTS, names)?) }
}

fn select(parts: &[Part], names: &[&str]) -> Result<Vec<Part>> {
    let find = |name: &&str| {
        let known = || parts.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        parts.iter().find(|(part, _)| part == name).copied().with_context(|| format!("no part is called {name}; the parts are {}", known()))
    };
    names.iter().map(find).collect()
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

/// Runs the property tests and the simulations with new seeds. CI uses only fixed ones.
fn random_seeds(root: &Path) -> Result<()> {
    let seed = RandomState::new().hash_one(()).to_string();
    println!("PROPTEST_RNG_SEED={seed}");
    cargo_with(root, ("PROPTEST_RNG_SEED", &seed), &["test", "--workspace", "--quiet", "--tests"])?;
    simulate::random_seeds(root, "20")
}

/// Runs a suite on the binary that `cargo xtask release` built last.
fn with_release(root: &Path, suite: fn(&Path, &[&str]) -> Result<()>, words: &[&str]) -> Result<()> {
    suite(root, &[&["--milena", text(&release::last(root)?)?], words].concat())
}

/// Runs a script on the plain release build.
fn with_plain(root: &Path, script: &str, words: &[&str]) -> Result<()> {
    run(root, &root.join(script), &[&["--milena", text(&built(root, "milena")?)?], words].concat())
}

/// Runs cluster scenarios that need the Streams example.
fn with_word_count(root: &Path, scenarios: &[&str]) -> Result<()> {
    let example = optimized_helpers(root)?.join("examples/word_count");
    with_release(root, outside::cluster, &[&["--word-count", text(&example)?], scenarios].concat())
}

/// Upgrades a node and a cluster of the last release.
fn upgrade(root: &Path) -> Result<()> {
    let built = Command::new(root.join("tests/system/cluster/build-release")).stderr(Stdio::inherit()).output()?;
    ensure!(built.status.success(), "the last release does not build");
    let old = String::from_utf8(built.stdout)?;
    with_release(root, outside::cluster, &["--old-milena", old.trim_end(), "rolling_upgrade", "mixed_retention", "grow_earlier_release"])
}

/// Checks that the committed files suffice for `cargo install --git`. The debug profile reuses the compiled dependencies.
fn cargo_install(root: &Path) -> Result<()> {
    let (source, target) = (format!("--git=file://{}", text(root)?), target_directory(root));
    let prefix = target.join("installed");
    let directories = ["--target-dir", text(&target)?, "--root", text(&prefix)?];
    cargo(root, &[&["install", "--quiet", "--locked", "--debug", "--force", &source, "milena"], &directories[..]].concat())?;
    run_with(root, ("MILENA", text(&prefix.join("bin/milena"))?), &root.join("examples/pipe-a-file"), &[])
}

/// The fallbacks that other systems use, on Linux.
fn portable(root: &Path) -> Result<()> {
    cargo(root, &["test", "--quiet", "--package", "milena-os", "--package", "milena", "--features", "milena/portable"])?;
    let milena = target_directory(root).join("debug/milena");
    // These scenarios need Linux's non-blocking reads and ext4's error counters; see "Other systems" in docs/manual/installing.md.
    let linux_only = ["--except", "reads_hang", "--except", "failed_write_back"];
    outside::system(root, &[&["--milena", text(&milena)?, "--kills", "5", "--cuts", "5"], &linux_only[..]].concat())
}

fn client(root: &Path, words: &[&str]) -> Result<()> {
    run(root, &root.join("tests/client/run"), words)
}

fn bench(root: &Path, words: &[&str]) -> Result<()> {
    with_release(root, outside::bench, words)
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))
}
