//! Runs the checks of `tests/checks.toml`, for `.ci/run` and `cargo xtask release-check`.
//!
//! Every check runs even if an earlier one failed. A check that hangs or finds no time left fails. CI accepts a part that was skipped for
//! lack of a privilege or of disk space, because a contributor's machine may lack them. A release check accepts no skip.
//!
//! Reading order: `table` (the file), `ci` and `release` (the two schedules), `process` (one command), `report` (the verdict),
//! `inputs` (the files that a check uses), `passed` (CI's memory of earlier runs). The release check remembers through `record` (its
//! results), `due` (which results count), `history` (what git knows) and `frozen` (its binary).

mod ci;
mod due;
mod frozen;
mod history;
mod inputs;
mod passed;
mod process;
mod record;
mod release;
mod report;
pub(crate) mod table;

use std::path::Path;

use anyhow::Result;

pub use self::ci::ci;
pub use self::due::{name_candidate, release_report};
pub use self::release::{release_check, release_check_changed, release_check_long, release_check_of};
use self::table::Table;

/// Prints each check of CI, each release check with its parts, and each command.
pub fn list(root: &Path) -> Result<()> {
    let table = Table::read(root)?;
    for check in &table.checks {
        println!(".ci/run {}", check.name);
    }
    for check in &table.release_checks {
        let parts: Vec<&str> = check.parts.keys().map(String::as_str).collect();
        let parts = if parts.is_empty() { String::new() } else { format!("[/{}]", parts.join("|")) };
        println!("cargo xtask release-check {}{parts}", check.name);
    }
    for command in &table.commands {
        println!("cargo xtask run {}", command.name);
    }
    Ok(())
}
