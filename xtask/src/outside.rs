//! `cargo xtask compat | system | bench`: builds the binary in release and hands it to what looks at it from outside.
//!
//! Words after the command go to that program as they are; its own help says which it knows.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::command::{built, optimized_helpers, run};

/// Real clients: `tests/compat/run`.
pub fn compat(root: &Path, words: &[&str]) -> Result<()> {
    judge(root, &root.join("tests/compat/run"), words)
}

/// Kafka's own command-line tools: `tests/compat/tools/run`.
pub fn tools(root: &Path, words: &[&str]) -> Result<()> {
    judge(root, &root.join("tests/compat/tools/run"), words)
}

/// librdkafka's own suite: `tests/compat/librdkafka/run`.
pub fn librdkafka(root: &Path, words: &[&str]) -> Result<()> {
    judge(root, &root.join("tests/compat/librdkafka/run"), words)
}

/// On-disk compatibility: Kafka's dump tool reads Milena's segments, and a Kafka data directory is adopted and handed back.
pub fn storage(root: &Path, words: &[&str]) -> Result<()> {
    let milena = match words {
        [] => built(root, "milena")?,
        ["--milena", path] => PathBuf::from(path),
        _ => bail!("usage: cargo xtask compat storage [--milena FILE]"),
    };
    let milena = milena.to_str().context("the target directory's name is not UTF-8")?;
    run(root, &root.join("tests/compat/dump_log.py"), &[milena])?;
    run(root, &root.join("tests/compat/adopt.py"), &[milena])?;
    run(root, &root.join("tests/compat/adopt.py"), &[milena, "--kill"])
}

/// The Java client by every SASL mechanism and kind of key store: `tests/compat/security.py`.
pub fn security(root: &Path) -> Result<()> {
    let milena = built(root, "milena")?;
    run(root, &root.join("tests/compat/security.py"), &[milena.to_str().context("the target directory's name is not UTF-8")?])
}

/// Kills, power cuts, failing disks, crowds: the crate `tests/system`.
pub fn system(root: &Path, words: &[&str]) -> Result<()> {
    judge(root, &built(root, "milena-system")?, words)
}

/// Fault rounds and scenarios on a cluster of real processes.
pub fn cluster(root: &Path, words: &[&str]) -> Result<()> {
    judge(root, &root.join("tests/system/cluster/run"), words)
}

/// Measures a three-node cluster and Apache Kafka.
pub fn cluster_bench(root: &Path, words: &[&str]) -> Result<()> {
    judge(root, &root.join("tests/system/cluster/bench"), words)
}

/// Builds the load generator and the Streams examples, and prints their directory for a script.
pub fn print_optimized_helpers(root: &Path) -> Result<()> {
    println!("{}", optimized_helpers(root)?.display());
    Ok(())
}

fn judge(root: &Path, program: &Path, words: &[&str]) -> Result<()> {
    // Whoever names a broker or a binary wants that one.
    let named = words.iter().any(|word| matches!(*word, "--milena" | "--broker"));
    if named {
        return run(root, program, words);
    }
    let milena = built(root, "milena")?;
    let milena = milena.to_str().context("the target directory's name is not UTF-8")?;
    run(root, program, &[&["--milena", milena], words].concat())
}
