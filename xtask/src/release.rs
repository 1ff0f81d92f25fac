//! `cargo xtask release`: the broker as it is handed out.
//!
//! It is built twice. The first one counts which of its code runs while `milena-bench train` loads it; by that the compiler lays out the second, which
//! appends with a sixth less CPU than a plain release build (docs/decisions/0017). Both use the `dist` profile.
//!
//! Wants rustup's `llvm-tools`, which are installed where they are missing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};

use crate::command::{cargo_with, optimized_helpers, run, run_with, target_directory};

/// Where it is built, in the target directory.
const RELEASED: &str = "released";

/// The one that was built last.
///
/// Errors: there is none, or a source file has changed since it was built.
pub fn last(root: &Path) -> Result<PathBuf> {
    let (host, _) = compiler(root)?;
    let milena = lies_in(&target_directory(root).join(RELEASED), &host);
    ensure!(milena.exists(), "{}: build it with `cargo xtask release`", milena.display());
    ensure_current(&milena)?;
    Ok(milena)
}

/// Compares the binary's age with that of the sources in cargo's dep-info file.
fn ensure_current(binary: &Path) -> Result<()> {
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified());
    let built = modified(binary)?;
    let dep_info = std::fs::read_to_string(binary.with_extension("d"))?.replace("\\ ", "\0");
    for source in dep_info.split_whitespace().skip(1).map(|word| word.replace('\0', " ")) {
        let is_unchanged = modified(Path::new(&source)).is_ok_and(|time| time <= built);
        ensure!(is_unchanged, "{source} has changed since the release binary was built; run `cargo xtask release`");
    }
    Ok(())
}

/// Builds it and gives where it lies.
pub fn release(root: &Path) -> Result<PathBuf> {
    let (host, profdata) = compiler(root)?;
    let target = target_directory(root);
    let counts = target.join("counts");
    if counts.exists() {
        std::fs::remove_dir_all(&counts)?;
    }
    std::fs::create_dir_all(&counts)?;

    let counting = build(root, &host, &target.join("counting"), &format!("-Cprofile-generate={}", counts.display()))?;
    let bench = optimized_helpers(root)?.join("milena-bench");
    let program = counting.to_str().context("the target directory's name is not UTF-8")?;
    let files = counts.join("%p.profraw").display().to_string();
    run_with(root, ("LLVM_PROFILE_FILE", &files), &bench, &["train", program])?;

    // Another name each time: cargo looks at flags, not at what is in the file that they name.
    let merged = counts.join(format!("{}.profdata", UNIX_EPOCH.elapsed()?.as_secs())).display().to_string();
    run(root, &profdata, &["merge", "--sparse", "--output", &merged, &counts.display().to_string()])?;
    let milena = build(root, &host, &target.join(RELEASED), &format!("-Cprofile-use={merged}"))?;
    let counted = std::fs::read(&counting)?;
    let optimized = std::fs::read(&milena)?;
    ensure!(
        !broker_symbols(&counted).is_disjoint(&broker_symbols(&optimized)),
        "the compiler has named functions differently in both builds, so that no count was used"
    );
    Ok(milena)
}

/// The mangled names of the broker's functions in a program. Each has a hash of how the crate was built, so two builds that differ in
/// that hash share no name, whichever functions they have inlined.
fn broker_symbols(program: &[u8]) -> BTreeSet<&str> {
    let texts = program.split(|byte| *byte == 0).filter_map(|bytes| std::str::from_utf8(bytes).ok());
    let symbols = texts.filter(|text| (text.starts_with("_ZN") || text.starts_with("_R")) && text.contains("13milena_broker"));
    // Link-time optimization appends a hash of its own.
    symbols.filter_map(|symbol| symbol.split(".llvm.").next()).collect()
}

/// `--target` is named although it is this machine's: the flag is for the broker, not for what only helps to build it. The profile is the same
/// for both builds, or functions would have other names.
fn build(root: &Path, host: &str, target: &Path, flag: &str) -> Result<PathBuf> {
    let directory = target.to_str().context("the target directory's name is not UTF-8")?;
    let words = ["build", "--profile=dist", "--quiet", "--package", "milena", "--target", host, "--target-dir", directory];
    cargo_with(root, ("CARGO_ENCODED_RUSTFLAGS", flag), &words)?;
    Ok(lies_in(target, host))
}

fn lies_in(target: &Path, host: &str) -> PathBuf {
    target.join(host).join("dist/milena")
}

/// The compiler's name for this machine, and its tool that reads counts.
fn compiler(root: &Path) -> Result<(String, PathBuf)> {
    let host = said(root, &["--print", "host-tuple"])?;
    let tool = PathBuf::from(said(root, &["--print", "sysroot"])?).join("lib/rustlib").join(&host).join("bin/llvm-profdata");
    if !tool.exists() {
        run(root, Path::new("rustup"), &["component", "add", "llvm-tools"])?;
    }
    Ok((host, tool))
}

fn said(root: &Path, arguments: &[&str]) -> Result<String> {
    let output = Command::new("rustc").args(arguments).current_dir(root).output().context("rustc")?;
    ensure!(output.status.success(), "rustc {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::broker_symbols;

    #[test]
    fn builds_share_a_symbol_only_if_their_hashes_agree() {
        let counting = broker_symbols(b"main\0_ZN13milena_broker5begin17h01E\0_ZN13milena_broker3end17h02E\0");
        let inlined = broker_symbols(b"main\0_ZN13milena_broker3end17h02E.llvm.7\0");
        let renamed = broker_symbols(b"main\0_ZN13milena_broker5begin17h03E\0_ZN13milena_broker3end17h04E\0");
        assert!(!counting.is_disjoint(&inlined));
        assert!(counting.is_disjoint(&renamed));
    }
}
