//! Checks that `tests/checks.toml` runs every test program, and every named check of the suites that have no default.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::checks::table::{FILE, Table};

pub(super) fn faults(root: &Path) -> Result<Vec<String>> {
    let table = Table::read(root)?;
    let mut expected = programs(root)?;
    for suite in &table.suites_with_names {
        expected.extend(names(root, suite)?.iter().map(|name| format!("{suite} {name}")));
    }
    let mut faults = compare(&table, &expected);
    faults.extend(missing_paths(root, &table));
    Ok(faults)
}

/// CI cannot remember the pass of a check with a stale path.
fn missing_paths(root: &Path, table: &Table) -> Vec<String> {
    let paths = table.checks.iter().flat_map(|check| check.inputs.iter().flatten()).chain(&table.listed_inputs);
    paths.filter(|path| !root.join(path).exists()).map(|path| format!("{FILE}: the path `{path}` does not exist")).collect()
}

/// Each entry of `expected` is a program, or a program and one of its arguments.
fn compare(table: &Table, expected: &[String]) -> Vec<String> {
    let lines: Vec<&str> = table.scripts().into_iter().flat_map(str::lines).collect();
    let is_run = |entry: &str| {
        let has_word = |line: &str, word: &str| line.split([' ', '(', ')']).any(|found| found == word);
        lines.iter().any(|line| entry.split(' ').all(|word| has_word(line, word)))
    };
    let mut faults = Vec::new();
    for entry in expected {
        if !is_run(entry) && !table.not_checks.contains(entry) {
            faults.push(format!("{FILE}: no check runs `{entry}`; add it to a command, or to `not-checks`"));
        }
    }
    for entry in &table.not_checks {
        if !expected.contains(entry) {
            faults.push(format!("{FILE}: `not-checks` lists `{entry}`, which does not exist"));
        }
    }
    faults
}

/// The executable files under `tests` that git does not ignore.
fn programs(root: &Path) -> Result<Vec<String>> {
    use std::os::unix::fs::PermissionsExt as _;
    let files = output(root, Command::new("git").args(["ls-files", "--cached", "--others", "--exclude-standard", "tests"]))?;
    let is_executable = |file: &&str| root.join(file).metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o111 != 0);
    Ok(files.lines().filter(is_executable).map(str::to_owned).collect())
}

/// The choices that the suite's usage line lists in braces.
fn names(root: &Path, suite: &str) -> Result<Vec<String>> {
    let help = output(root, Command::new(root.join(suite)).arg("--help"))?;
    let choices = help.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
    let (choices, _) = choices.with_context(|| format!("`{suite} --help` does not list its checks"))?;
    Ok(choices.split(',').map(str::to_owned).collect())
}

fn output(root: &Path, command: &mut Command) -> Result<String> {
    let output = command.current_dir(root).output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::table::tests::table;

    #[test]
    fn the_inputs_of_a_check_exist() {
        let table = table(r#"check = [{ name = "a", minutes = 1, inputs = ["tests/link", "tests/gone"], ci = "" }]"#).unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        assert_eq!(missing_paths(root, &table), ["tests/checks.toml: the path `tests/gone` does not exist"]);
    }

    #[test]
    fn a_program_or_name_without_a_level_is_a_fault() {
        let mut table =
            table(r#"release = [{ name = "a", run = "old=$(tests/old)\ntests/a/run first_long\ntests/b/run second" }]"#).unwrap();
        table.not_checks = vec!["tests/record".to_owned(), "tests/gone".to_owned()];
        let covered = ["tests/old", "tests/a/run", "tests/a/run first_long", "tests/record"];
        let missing = ["tests/a/run first", "tests/a/run second", "tests/c/run"];
        let expected: Vec<String> = covered.iter().chain(&missing).map(ToString::to_string).collect();
        let faults = compare(&table, &expected);
        let named: Vec<&str> =
            faults.iter().map(|fault| fault.split('`').find(|part| part.starts_with("tests/") && !part.contains(':')).unwrap()).collect();
        assert_eq!(named, [&missing[..], &["tests/gone"]].concat());
    }
}
