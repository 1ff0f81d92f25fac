//! `cargo xtask features`: checks that every crate compiles without warnings with no default feature, and with each feature alone.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::command::{cargo, cargo_output};

/// Checks every crate that has default features.
pub fn all(root: &Path) -> Result<()> {
    let text = cargo_output(root, &["metadata", "--format-version=1", "--no-deps", "--offline"])?;
    let metadata: Value = serde_json::from_slice(&text).context("cargo metadata")?;
    for package in metadata["packages"].as_array().context("cargo metadata lists packages")? {
        let name = package["name"].as_str().context("a package has a name")?;
        let features = package["features"].as_object().context("a package has a table of features")?;
        if features.contains_key("default") {
            let each = features.keys().map(String::as_str).filter(|feature| *feature != "default");
            std::iter::once("").chain(each).try_for_each(|feature| check(root, name, feature))?;
        }
    }
    Ok(())
}

/// Checks only the binary: without features, and with those of the README's faster build.
pub fn minimal(root: &Path) -> Result<()> {
    check(root, "milena", "")?;
    check(root, "milena", "console,registry,tiering,http-proxy")
}

fn check(root: &Path, package: &str, feature: &str) -> Result<()> {
    println!("features: {package} [{feature}]");
    cargo(root, &["clippy", "--quiet", "--package", package, "--no-default-features", "--features", feature, "--", "-D", "warnings"])
}
