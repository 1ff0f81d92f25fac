//! The tools of who builds Milena: `cargo xtask <command>`.

use xtask::{codegen, docs, features, fix, fuzz, outside, package, release, release_check, simulate, tidy, verify};

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};

const USAGE: &str = "usage: cargo xtask <command>
  verify              all that must hold before a commit is handed over: format, generated code, lints, tests
  build               builds all debug binaries, reusing the crates compiled for the tests
  fix                 formats, and writes anew what is generated or printed
  features [--minimal]
                      checks each crate with no default feature and with each feature alone; --minimal: only the binary with none
  tidy                who uses whom, names, and how long functions and files are
  docs [--check]      writes docs/reference from the facts, and from the rows of options and metrics; --check: says what is stale
  codegen [--check]   writes crates/protocol from its fact files; --check: says what is stale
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
  simulate --quick    the sample that CI runs: 60 single-node and 14 cluster seeds, no injected bugs
  bench [ARGS]        what it costs beside a bare loop (bench)
  bench cluster [ARGS]
                      CPU, stalls and failover time of three nodes, beside Apache Kafka (tests/system/cluster/bench)
  fuzz [SECONDS]      every fuzz target in turn, five minutes or so many seconds each
  package [--milena FILE]
                      a tarball and a Debian package of a release build, or of FILE
  release-check       after CI: the further suites that fit in two hours, on a plain release build
  release-check --long
                      every suite at full length on the shipped binary: 100 power cuts, the soak test, fuzzing, benchmarks
  release-check [--short] PART...
                      only the named parts of the long form, or with --short of the default form
  release             the broker as it is handed out: built twice, the second time by what the first one did under load";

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
        ["fix"] => fix::run(&root),
        ["tidy"] => tidy::run(&root),
        ["verify"] => verify::run(&root),
        ["features"] => features::all(&root),
        ["features", "--minimal"] => features::minimal(&root),
        ["build"] => verify::build(&root),
        ["compat", "security"] => outside::security(&root),
        ["compat", "storage", rest @ ..] => outside::storage(&root, rest),
        ["compat", "tools", rest @ ..] => outside::tools(&root, rest),
        ["compat", "librdkafka", rest @ ..] => outside::librdkafka(&root, rest),
        ["compat", rest @ ..] => outside::compat(&root, rest),
        ["system", "cluster", rest @ ..] => outside::cluster(&root, rest),
        ["system", rest @ ..] => outside::system(&root, rest),
        ["simulate"] => simulate::simulate(&root, "400"),
        ["simulate", "--quick"] => simulate::quick(&root),
        ["simulate", seeds] => simulate::simulate(&root, seeds),
        ["fuzz"] => fuzz::fuzz(&root, None),
        ["fuzz", seconds] => fuzz::fuzz(&root, Some(seconds)),
        ["release"] => release::release(&root).map(|milena| println!("{}", milena.display())),
        ["package"] => package::package(&root, None),
        ["package", "--milena", milena] => package::package(&root, Some(milena)),
        ["release-check"] => release_check::release_check(&root),
        ["release-check", "--long"] => release_check::long(&root),
        ["release-check", "--short", parts @ ..] => release_check::only_short(&root, parts),
        ["release-check", "--long", parts @ ..] | ["release-check", parts @ ..] => release_check::only(&root, parts),
        ["bench", "cluster", rest @ ..] => outside::cluster_bench(&root, rest),
        ["bench", rest @ ..] => outside::bench(&root, rest),
        _ => bail!("{USAGE}"),
    }
}

/// The folder of the workspace.
fn root() -> Result<PathBuf> {
    let own = std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    own.parent().map(Path::to_path_buf).context("xtask lies in the workspace")
}
