//! Programs that the tools start, with their output left to whoever started the tool.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Runs a program in the workspace's folder; an unsuccessful end is an error that names it.
pub(crate) fn run(root: &Path, program: &Path, arguments: &[&str]) -> Result<()> {
    let said = format!("{} {}", program.display(), arguments.join(" "));
    let status = Command::new(program).args(arguments).current_dir(root).status().with_context(|| said.clone())?;
    ensure!(status.success(), "{said}: {status}");
    Ok(())
}

/// The same, with one variable set in its environment.
pub(crate) fn run_with(root: &Path, (name, value): (&str, &str), program: &Path, arguments: &[&str]) -> Result<()> {
    let said = format!("{} {}", program.display(), arguments.join(" "));
    let status = Command::new(program).args(arguments).env(name, value).current_dir(root).status().with_context(|| said.clone())?;
    ensure!(status.success(), "{said}: {status}");
    Ok(())
}

/// The cargo that started this tool.
pub(crate) fn cargo(root: &Path, arguments: &[&str]) -> Result<()> {
    run(root, &own_cargo(), arguments)
}

/// The same, with one variable set in its environment.
pub(crate) fn cargo_with(root: &Path, variable: (&str, &str), arguments: &[&str]) -> Result<()> {
    run_with(root, variable, &own_cargo(), arguments)
}

pub(crate) fn own_cargo() -> PathBuf {
    std::env::var_os("CARGO").map_or_else(|| PathBuf::from("cargo"), PathBuf::from)
}

/// Cargo for the tests of the whole workspace. Unless `CARGO_INCREMENTAL` is set, it does not compile incrementally, so that it reuses the
/// build of `examples/pipe-a-file`.
pub(crate) fn cargo_for_all_tests() -> Command {
    let mut command = Command::new(own_cargo());
    command.env("CARGO_INCREMENTAL", std::env::var_os("CARGO_INCREMENTAL").unwrap_or_else(|| "0".into()));
    command
}

/// What cargo prints, for a tool to read.
pub(crate) fn cargo_output(root: &Path, arguments: &[&str]) -> Result<Vec<u8>> {
    let output = Command::new(own_cargo()).args(arguments).current_dir(root).output().context("cargo")?;
    ensure!(output.status.success(), "cargo {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

/// Builds a package's binary in release and gives where it lies.
pub(crate) fn built(root: &Path, package: &str) -> Result<PathBuf> {
    cargo(root, &["build", "--release", "--quiet", "--package", package])?;
    Ok(target_directory(root).join("release").join(package))
}

/// Builds `milena-bench` and the Streams examples in release mode, and returns the profile's directory.
///
/// Separate commands would select different features, and compile their shared dependencies twice.
pub(crate) fn optimized_helpers(root: &Path) -> Result<PathBuf> {
    let targets = ["--bin=milena-bench", "--example=word_count", "--example=windowed_join", "--example=async_lookup"];
    cargo(root, &[&["build", "--release", "--quiet", "--package=milena-bench", "--package=milena-streams"], &targets[..]].concat())?;
    Ok(target_directory(root).join("release"))
}

/// Where cargo puts what it builds.
pub(crate) fn target_directory(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from)
}
