//! Keeps one release binary for all checks, for as long as its sources are unchanged.
//!
//! The binary embeds the commit, so Cargo alone would link a new one after every commit, even of a document.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::passed::hash_inputs;
use super::process::copy_program;

/// Returns the binary in `directory`, and calls `build` first if the files `sources` or the compiler's settings have changed.
pub(super) fn binary(
    root: &Path,
    directory: &Path,
    sources: impl Fn() -> Result<Vec<String>>,
    build: impl FnOnce() -> Result<PathBuf>,
) -> Result<PathBuf> {
    std::fs::create_dir_all(directory)?;
    let binary = directory.join("milena");
    let key_file = directory.join("sources");
    let key = sources_key(root, sources());
    if key.is_some() && binary.exists() && std::fs::read_to_string(&key_file).ok() == key {
        return Ok(binary);
    }
    std::fs::write(&key_file, "")?;
    copy_program(&build()?, &binary)?;
    // If a file changed during the build, the binary belongs to neither state of the sources.
    if let Some(key) = key.filter(|key| sources_key(root, sources()).as_ref() == Some(key)) {
        std::fs::write(&key_file, key)?;
    }
    Ok(binary)
}

fn sources_key(root: &Path, sources: Result<Vec<String>>) -> Option<String> {
    let is_setting = |name: &str| name.ends_with("RUSTFLAGS") || name.starts_with("CARGO_PROFILE_") || name == "RUSTUP_TOOLCHAIN";
    let variables = std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_setting));
    let mut settings: Vec<String> = variables.map(|(name, value)| format!("{}={}", name.display(), value.display())).collect();
    settings.sort();
    let key = sources.and_then(|files| hash_inputs(root, &settings.join(" "), &Vec::from_iter(files.iter().map(String::as_str))));
    key.inspect_err(|error| println!("the binary is built again, because its sources cannot be hashed: {error:#}")).ok()
}
