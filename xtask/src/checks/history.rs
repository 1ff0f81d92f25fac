//! Asks git about commits, and how the working tree differs from one. The record of results never counts as a difference.

use std::path::Path;

use anyhow::{Context, Result};

use super::passed::output;
use super::record;

/// The full hash of the commit that `name` stands for.
pub(super) fn resolve(root: &Path, name: &str) -> Result<String> {
    let commit = output(root, "git", &["rev-parse", "--verify", "--end-of-options", &format!("{name}^{{commit}}")]);
    commit.with_context(|| format!("this clone has no commit `{name}`"))
}

/// The full hash of the commit that is checked out.
pub(super) fn head(root: &Path) -> Result<String> {
    resolve(root, "HEAD")
}

/// Whether `commit` is `ancestor` or descends from it.
pub(super) fn is_at_or_after(root: &Path, commit: &str, ancestor: &str) -> bool {
    output(root, "git", &["merge-base", "--is-ancestor", ancestor, commit]).is_ok()
}

/// The files that differ from `commit`, including untracked ones and both names of a renamed one.
pub(super) fn changed_since(root: &Path, commit: &str) -> Result<Vec<String>> {
    let tracked = output(root, "git", &["diff", "--name-only", "--no-renames", "-z", commit, "--"])?;
    let untracked = output(root, "git", &["ls-files", "--others", "--exclude-standard", "-z"])?;
    let paths = tracked.split('\0').chain(untracked.split('\0'));
    Ok(paths.filter(|path| !path.is_empty() && *path != record::FILE).map(str::to_owned).collect())
}
