//! Remembers in `$TEST_CACHE/passed` which checks of CI have passed, by a hash of their command and input files.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::report::{Outcome, Verdict};

/// Hashes its first argument, and the name, executable bit and content of each file that the other ones name.
const HASH_INPUTS: &str = r#"
    { echo "$1" && stat --format=%A -- "${@:2}" | cut -c 4 && sha256sum -- "${@:2}"; } | sha256sum | cut -d ' ' -f 1"#;

/// The file that exists if a command has passed with certain inputs.
pub(super) struct Marker(PathBuf);

impl Marker {
    pub(super) fn new(root: &Path, command: &str, inputs: &[&str]) -> Result<Self> {
        let default = || Some(std::env::home_dir()?.join(".cache/milena"));
        let cache = std::env::var_os("TEST_CACHE").map(PathBuf::from).or_else(default).context("neither TEST_CACHE nor HOME is set")?;
        Ok(Self(cache.join("passed").join(hash_inputs(root, command, inputs)?)))
    }

    /// The commit at which the command passed.
    fn read(&self) -> Option<String> {
        std::fs::read_to_string(&self.0).ok()
    }

    fn write(&self, root: &Path) -> Result<()> {
        let commit = output(root, "git", &["rev-parse", "--short", "HEAD"]).unwrap_or_else(|_| "an unknown commit".to_owned());
        std::fs::create_dir_all(self.0.parent().context("a marker is in a directory")?)?;
        Ok(std::fs::write(&self.0, commit)?)
    }
}

/// Calls `run` unless the check has passed before, and remembers a pass in which no part was skipped.
pub(super) fn run_once(root: &Path, name: &str, marker: Result<Marker>, run: impl FnOnce() -> Outcome) -> Outcome {
    let marker = marker.inspect_err(|error| println!("{name} runs even if its inputs are unchanged: {error:#}")).ok();
    if let Some(commit) = marker.as_ref().and_then(Marker::read) {
        return Outcome::new(name, Verdict::PassedBefore(commit));
    }
    let outcome = run();
    if let Some(marker) = marker.filter(|_| outcome.is_clean())
        && let Err(error) = marker.write(root)
    {
        println!("{name} will run again next time, because its result cannot be stored: {error:#}");
    }
    outcome
}

/// A hash of `text` and of the files `inputs`. It fails if there is none.
pub(super) fn hash_inputs(root: &Path, text: &str, inputs: &[&str]) -> Result<String> {
    output(root, "bash", &[&["-euo", "pipefail", "-c", HASH_INPUTS, "bash", text], inputs].concat())
}

pub(super) fn output(root: &Path, program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program).args(arguments).current_dir(root).output().with_context(|| program.to_owned())?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::process::scratch_directory;

    #[test]
    fn a_check_is_repeated_until_it_has_passed_in_full() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let path = scratch_directory(root).unwrap().join(format!("self-test-marker-{}", std::process::id()));
        let run = |outcome| run_once(root, "a", Ok(Marker(path.clone())), || outcome).verdict;
        assert_eq!(run(Outcome::new("a", Verdict::TimedOut)), Verdict::TimedOut);
        assert_eq!(run(Outcome { skipped_parts: vec!["b".to_owned()], ..Outcome::new("a", Verdict::Passed) }), Verdict::Passed);
        assert_eq!(run(Outcome::new("a", Verdict::Passed)), Verdict::Passed);
        assert!(matches!(run(Outcome::new("a", Verdict::TimedOut)), Verdict::PassedBefore(_)));
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn a_check_runs_if_its_inputs_cannot_be_read() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        for inputs in [&[][..], &["Cargo.toml", "no-such-file"]] {
            let marker = Marker::new(root, "true", inputs);
            assert!(marker.is_err(), "{inputs:?}");
            assert_eq!(run_once(root, "a", marker, || Outcome::new("a", Verdict::TimedOut)).verdict, Verdict::TimedOut);
        }
    }
}
