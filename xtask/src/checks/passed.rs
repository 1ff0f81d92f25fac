//! Remembers in `$TEST_CACHE/passed` which checks have passed in CI, by a hash of their command and input files.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Hashes its first argument and the files below the other ones. It fails if one of those paths has no file.
const HASH_INPUTS: &str = r#"
    { echo "$1" && git ls-files -z --error-unmatch --cached --others --exclude-standard -- "${@:2}" | xargs -0 sha256sum; } |
        sha256sum | cut -d ' ' -f 1"#;

/// The file that exists if a command has passed with certain inputs.
pub(super) struct Marker(PathBuf);

impl Marker {
    pub(super) fn new(root: &Path, command: &str, inputs: &[&str]) -> Result<Self> {
        let cache = std::env::var_os("TEST_CACHE").context("TEST_CACHE is not set")?;
        let key = output(root, "bash", &[&["-euo", "pipefail", "-c", HASH_INPUTS, "bash", command], inputs].concat())?;
        Ok(Self(Path::new(&cache).join("passed").join(key)))
    }

    /// The commit at which the command passed.
    pub(super) fn read(&self) -> Option<String> {
        std::fs::read_to_string(&self.0).ok()
    }

    pub(super) fn write(&self, root: &Path) -> Result<()> {
        let commit = output(root, "git", &["rev-parse", "--short", "HEAD"])?;
        std::fs::create_dir_all(self.0.parent().context("a marker is in a directory")?)?;
        Ok(std::fs::write(&self.0, commit)?)
    }
}

fn output(root: &Path, program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program).args(arguments).current_dir(root).output().with_context(|| program.to_owned())?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
