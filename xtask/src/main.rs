//! The tools of who builds Milena: `cargo xtask <command>`.

use xtask::{checks, codegen, docs, features, fix, fuzz, one_crate, outside, package, release, simulate, tidy, verify};

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};

const USAGE: &str = "usage: cargo xtask <command>
  test                runs the tests of every crate, except the seeded sweeps
  test --with-sweeps  runs those tests and the sweeps of the product from one queue
  sweeps [NAME...]    runs the seeded sweeps, the simulated clusters and the tests of the test programs, or the named sweeps
  sweeps --product, sweeps --test-programs
                      the two halves of that
  check               runs clippy on every crate
  verify              checks formatting, layering and generated files, then runs check, test and sweeps; modifies nothing
  test CRATE [ARGS]   tests one crate with the workspace's build; ARGS, such as a filter or --lib, go to `cargo test`
  check CRATE         runs clippy on one crate with the workspace's build
  build               builds all debug binaries with the workspace's build
  build --examples    builds the examples with the workspace's build, and prints their directory
  build --optimized-helpers
                      builds the load generator and the Streams examples in release mode, and prints their directory
  fix                 formats the code and updates generated files
  features [--minimal]
                      checks each crate with no default feature and with each feature alone; --minimal: only the binary, with none
                      and with those of the README's faster build
  tidy                checks dependencies between crates and layers, names and function lengths
  docs [--check]      generates docs/reference from the message schemas, options and metrics; --check: lists stale pages
  docs --check-facts  lists stale pages among those of the message schemas, which needs no build
  codegen [--check]   generates crates/protocol from its message schemas; --check: lists stale files
  compat [ARGS]       real clients against the binary (tests/compat/run)
  compat tools [ARGS] Kafka's own command-line tools against the binary (tests/compat/tools/run)
  compat librdkafka [ARGS]
                      librdkafka's own tests against the binary (tests/compat/librdkafka/run)
  compat security     the Java client by every SASL mechanism and key store (tests/compat/security.py)
  compat storage [--milena FILE]
                      on-disk compatibility with Apache Kafka (tests/compat/dump_log.py and adopt.py)
  system [ARGS]       kill -9, power cuts, failing disks, crowds (tests/system)
  system cluster [ARGS]
                      faults on three nodes under load (tests/system/cluster/run)
  simulate [SEEDS]    the crash and cluster simulations: fixed seeds, SEEDS (400) new ones, and every injected bug
  simulate --quick    a sample of a few minutes: fixed seeds of each world, no injected bugs
  simulate --injected-bugs
                      checks that the simulations detect every injected bug
  simulate --random N N new seeds of each world
  simulate --single-node FROM..TO
                      these seeds of the single-node worlds
  bench cluster [ARGS]
                      stalls, overload and failover time of three nodes, beside Apache Kafka (tests/system/cluster/bench)
  fuzz [SECONDS]      every fuzz target in turn, five minutes or so many seconds each
  package [--milena FILE]
                      a tarball, a Debian package, a wheel and npm packages of a release build, or of FILE
  package --libraries packages the publishable crates, and builds each from its package
  checks              lists the checks and commands of tests/checks.toml
  ci [CHECK...]       CI's checks, or only the named ones, on the debug build
  release-check [CHECK[/PART]...]
                      after CI: the release checks, or only the named ones, on a plain release build; a skipped part fails it
  release-check --candidate COMMIT
                      names the commit from which passes count
  release-check --changed
                      only the parts that have no pass from the candidate or a later commit
  release-check --report
                      prints each part's last verdict, commit and times, and whether --changed would run it
  release-check --milena FILE [NAME...]
                      the same on a binary that is already built
  run NAME...         the commands of tests/checks.toml, such as benchmarks, on a plain release build
  release-check --long [NAME...]
                      release-check and then every command of `run`, on the shipped binary
  release             builds the release binary with profile-guided optimization";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match run(&words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(words: &[&str]) -> Result<()> {
    let root = root()?;
    match words {
        ["codegen"] => codegen::run(&root, false),
        ["codegen", "--check"] => codegen::run(&root, true),
        ["docs"] => docs::run(&root),
        ["docs", "--check"] => docs::check(&root),
        ["docs", "--check-facts"] => docs::check_facts(&root),
        ["fix"] => fix::run(&root),
        ["tidy"] => tidy::run(&root),
        ["verify"] => verify::run(&root),
        ["test"] => verify::test(&root),
        ["test", "--with-sweeps"] => verify::test_with_sweeps(&root),
        ["sweeps"] => verify::sweeps(&root),
        ["sweeps", "--product"] => verify::product_sweeps(&root),
        ["sweeps", "--test-programs"] => verify::test_programs(&root),
        ["sweeps", names @ ..] => verify::named_sweeps(&root, names),
        ["check"] => verify::clippy(&root),
        ["test", name, rest @ ..] => one_crate::test(&root, name, rest),
        ["check", name] => one_crate::check(&root, name),
        ["features"] => features::all(&root),
        ["features", "--minimal"] => features::minimal(&root),
        ["build"] => verify::build(&root),
        ["build", "--examples"] => verify::build_examples(&root),
        ["build", "--optimized-helpers"] => outside::print_optimized_helpers(&root),
        ["compat", "security"] => outside::security(&root),
        ["compat", "storage", rest @ ..] => outside::storage(&root, rest),
        ["compat", "tools", rest @ ..] => outside::tools(&root, rest),
        ["compat", "librdkafka", rest @ ..] => outside::librdkafka(&root, rest),
        ["compat", rest @ ..] => outside::compat(&root, rest),
        ["system", "cluster", rest @ ..] => outside::cluster(&root, rest),
        ["system", rest @ ..] => outside::system(&root, rest),
        ["simulate"] => simulate::simulate(&root, "400"),
        ["simulate", "--quick"] => simulate::quick(&root),
        ["simulate", "--injected-bugs"] => simulate::injected_bugs(&root),
        ["simulate", "--random", count] => simulate::random_seeds(&root, count),
        ["simulate", "--single-node", seeds] => simulate::single_node_seeds(&root, seeds),
        ["simulate", seeds] => simulate::simulate(&root, seeds),
        ["fuzz"] => fuzz::fuzz(&root, None),
        ["fuzz", seconds] => fuzz::fuzz(&root, Some(seconds)),
        ["release"] => release::release(&root).map(|milena| println!("{}", milena.display())),
        ["package"] => package::package(&root, None),
        ["package", "--milena", milena] => package::package(&root, Some(milena)),
        ["package", "--libraries"] => package::libraries(&root),
        ["checks"] => checks::list(&root),
        ["ci", names @ ..] => checks::ci(&root, names),
        ["release-check", "--milena", milena, names @ ..] | ["run", "--milena", milena, names @ ..] => {
            checks::release_check_of(&root, Path::new(milena), names)
        }
        ["release-check", "--changed"] => checks::release_check_changed(&root),
        ["release-check", "--candidate", commit] => checks::name_candidate(&root, commit),
        ["release-check", "--report"] => checks::release_report(&root),
        ["release-check", "--long", names @ ..] => checks::release_check_long(&root, names),
        ["release-check", "--short", names @ ..] | ["release-check", names @ ..] => checks::release_check(&root, names),
        ["run", names @ ..] if !names.is_empty() => checks::release_check(&root, names),
        ["bench", "cluster", rest @ ..] => outside::cluster_bench(&root, rest),
        _ => bail!("{USAGE}"),
    }
}

/// The folder of the workspace.
fn root() -> Result<PathBuf> {
    let own = std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    own.parent().map(Path::to_path_buf).context("xtask lies in the workspace")
}
