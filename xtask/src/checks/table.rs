//! Reads `tests/checks.toml`, whose header explains each key.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

pub(crate) const FILE: &str = "tests/checks.toml";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Table {
    pub(crate) components: Vec<String>,
    pub(crate) listed_inputs: Vec<String>,
    pub(crate) suites_with_names: Vec<String>,
    pub(crate) not_checks: Vec<String>,
    #[serde(default, rename = "check")]
    pub(crate) checks: Vec<Check>,
    #[serde(default, rename = "release")]
    pub(crate) release_checks: Vec<ReleaseCheck>,
    #[serde(default, rename = "command")]
    pub(crate) commands: Vec<NamedCommand>,
}

/// A check of CI.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Check {
    pub(crate) name: String,
    pub(crate) minutes: u64,
    pub(crate) inputs: Option<Vec<String>>,
    #[serde(default)]
    pub(crate) crates: Vec<String>,
    #[serde(default)]
    pub(crate) ignores: Vec<String>,
    #[serde(default)]
    pub(crate) lane: Lane,
    pub(crate) ci: String,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Lane {
    First,
    #[default]
    Foreground,
    Second,
    Sweeps,
    Alone,
    Background,
}

/// It has either one command or named parts.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReleaseCheck {
    pub(crate) name: String,
    #[serde(default)]
    lane: ReleaseLane,
    run: Option<String>,
    #[serde(default)]
    pub(crate) parts: BTreeMap<String, String>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ReleaseLane {
    #[default]
    Shared,
    Background,
    Alone,
}

/// One command of a release check, which is scheduled and recorded by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part<'a> {
    /// `CHECK/PART`, or `CHECK` for a check with one command.
    pub(crate) name: String,
    pub(crate) command: &'a str,
    pub(crate) lane: ReleaseLane,
}

/// A benchmark, a soak test, a fuzzer, or a check that only a platform or an outside version affects. It runs on request.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NamedCommand {
    pub(crate) name: String,
    pub(crate) run: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Level {
    Ci,
    Release,
}

impl ReleaseCheck {
    pub(crate) fn parts(&self) -> Vec<Part<'_>> {
        let whole = self.run.iter().map(|command| (self.name.clone(), command));
        let named = self.parts.iter().map(|(part, command)| (format!("{}/{part}", self.name), command));
        whole.chain(named).map(|(name, command)| Part { name, command, lane: self.lane }).collect()
    }
}

impl Table {
    pub(crate) fn read(root: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(root.join(FILE)).context(FILE)?;
        Self::parse(&text).context(FILE)
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        let table: Self = toml::from_str(text)?;
        let mut names = BTreeSet::new();
        for Check { name, inputs, crates, ignores, lane, .. } in &table.checks {
            ensure!(names.insert(name), "two checks of CI are called {name}");
            ensure!(inputs.is_some() || crates.is_empty() && ignores.is_empty(), "{name} always runs, because it has no `inputs`");
            ensure!(inputs.is_none() || *lane != Lane::First, "{name} always runs, because it is in the first lane");
        }
        let mut names = BTreeSet::new();
        for ReleaseCheck { name, run, parts, .. } in &table.release_checks {
            ensure!(names.insert(name), "two release checks are called {name}");
            ensure!(run.is_some() == parts.is_empty(), "{name} needs either `run` or `parts`");
        }
        for NamedCommand { name, .. } in &table.commands {
            ensure!(names.insert(name), "the command {name} has the name of a release check or of another command");
        }
        Ok(table)
    }

    /// The checks of CI with these names in the order given, or all if `names` is empty.
    pub(crate) fn select(&self, names: &[&str]) -> Result<Vec<&Check>> {
        if names.is_empty() {
            return Ok(self.checks.iter().collect());
        }
        let known: Vec<&str> = self.checks.iter().map(|check| check.name.as_str()).collect();
        let find = |name: &&str| {
            let found = self.checks.iter().find(|check| check.name == *name);
            found.with_context(|| format!("CI has no check called {name}; it has {}", known.join(", ")))
        };
        names.iter().map(find).collect()
    }

    /// The parts of all release checks.
    pub(crate) fn parts(&self) -> Vec<Part<'_>> {
        self.release_checks.iter().flat_map(ReleaseCheck::parts).collect()
    }

    /// The parts that `CHECK` or `CHECK/PART` names. Empty if there is no such release check.
    pub(crate) fn parts_named(&self, name: &str) -> Vec<Part<'_>> {
        match self.release_checks.iter().find(|check| check.name == name) {
            Some(check) => check.parts(),
            None => self.parts().into_iter().filter(|part| part.name == name).collect(),
        }
    }

    /// The command with this name, or else the check of CI.
    pub(crate) fn command_named(&self, name: &str) -> Result<&str> {
        let command = self.commands.iter().find(|command| command.name == name).map(|command| command.run.as_str());
        let check = self.checks.iter().find(|check| check.name == name).map(|check| check.ci.as_str());
        command.or(check).with_context(|| format!("no check, part or command is called {name}; `cargo xtask checks` lists them"))
    }

    /// Every command line of the table.
    pub(crate) fn scripts(&self) -> Vec<&str> {
        let of_ci = self.checks.iter().map(|check| check.ci.as_str());
        let of_release = self.parts().into_iter().map(|part| part.command);
        of_ci.chain(of_release).chain(self.commands.iter().map(|command| command.run.as_str())).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn table(entries: &str) -> Result<Table> {
        Table::parse(&format!("components = []\nlisted-inputs = []\nsuites-with-names = []\nnot-checks = []\n{entries}"))
    }

    #[test]
    fn a_name_selects_a_release_check_or_one_of_its_parts() {
        let table = table(
            r#"check = [{ name = "a", minutes = 1, ci = "a1" }]
               release = [{ name = "b", parts = { x = "b1", y = "b2" } }, { name = "c", run = "c1" }]"#,
        )
        .unwrap();
        let commands = |name| Vec::from_iter(table.parts_named(name).into_iter().map(|part| part.command));
        assert_eq!(["b", "b/y", "c", "a", "b/z"].map(commands), [vec!["b1", "b2"], vec!["b2"], vec!["c1"], vec![], vec![]]);
        assert_eq!(table.command_named("a").unwrap(), "a1");
        assert!(table.command_named("b/z").is_err());
        assert_eq!(table.select(&["b"]).unwrap_err().to_string(), "CI has no check called b; it has a");
    }

    #[test]
    fn a_row_that_would_be_ignored_is_refused() {
        for (entries, reason) in [
            (r#"check = [{ name = "a", ci = "x" }]"#, "missing field `minutes`"),
            (r#"check = [{ name = "a", minutes = 1, ci = "x", release = "y" }]"#, "unknown field `release`"),
            (r#"check = [{ name = "a", minutes = 1, ci = "x", crates = ["b"] }]"#, "it has no `inputs`"),
            (r#"check = [{ name = "a", minutes = 1, ci = "x", inputs = [], lane = "first" }]"#, "it is in the first lane"),
            (r#"release = [{ name = "a" }]"#, "either `run` or `parts`"),
            (r#"release = [{ name = "a", run = "x", parts = { b = "y" } }]"#, "either `run` or `parts`"),
            (r#"release = [{ name = "a", run = "x", lane = "first" }]"#, "unknown variant `first`"),
            (r#"release = [{ name = "a", run = "x" }, { name = "a", run = "y" }]"#, "two release checks"),
            ("release = [{ name = 'a', run = 'x' }]\ncommand = [{ name = 'a', run = 'y' }]", "has the name of a release check"),
        ] {
            let error = table(entries).unwrap_err().to_string();
            assert!(error.contains(reason), "{entries}: {error}");
        }
    }
}
