//! Runs test programs from one queue, one program for each core, because Cargo runs them in turn and most sweeps use a single core.
//!
//! The queue has the ordinary tests at its front and the sweeps at its back. One worker takes from the front and the others from the back,
//! so the longest jobs of both kinds start first. Sweeps run at a lower priority, so they hardly delay the tests that depend on timing.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::command::{cargo_for_all_tests, target_directory};

/// Each program also runs one test for each core, so more workers would only use more memory.
const MAX_WORKERS: usize = 4;

/// A compiled test target.
pub(crate) struct Program {
    /// The directory of its package and the name of its target, such as `broker/it`.
    pub(crate) name: String,
    executable: PathBuf,
    pub(crate) package_name: String,
    package_directory: PathBuf,
}

/// One run of a test program.
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) command: Command,
}

/// The fields that Cargo prints for a compiled target.
#[derive(Deserialize)]
struct Artifact {
    /// Ends with `#NAME@VERSION`, or with `#VERSION` if the package has the name of its directory.
    package_id: String,
    manifest_path: PathBuf,
    target: Target,
    profile: Profile,
    executable: PathBuf,
}

#[derive(Deserialize)]
struct Target {
    name: String,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Runs `cargo test --no-run` with these arguments, and returns the programs. Cargo reports its progress and errors as usual.
pub(crate) fn compile(root: &Path, arguments: &[&str]) -> Result<Vec<Program>> {
    let mut cargo = cargo_for_all_tests();
    cargo.args(["test", "--no-run", "--message-format=json-render-diagnostics"]).args(arguments);
    let output = cargo.current_dir(root).stderr(Stdio::inherit()).output().context("cargo")?;
    ensure!(output.status.success(), "compiling the tests: {}", output.status);
    let messages = String::from_utf8(output.stdout)?;
    let artifacts = messages.lines().filter_map(|line| serde_json::from_str::<Artifact>(line).ok());
    let mut programs = artifacts.filter(|artifact| artifact.profile.test).map(Program::new).collect::<Result<Vec<_>>>()?;
    ensure!(!programs.is_empty(), "Cargo named no test program");
    programs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(programs)
}

impl Program {
    fn new(artifact: Artifact) -> Result<Self> {
        let package_directory = artifact.manifest_path.parent().context("a manifest is in a directory")?.to_owned();
        let folder = package_directory.file_name().context("a package's directory has a name")?.display().to_string();
        let name_and_version = artifact.package_id.rsplit_once('#').and_then(|(_, fragment)| fragment.split_once('@'));
        let package_name = name_and_version.map_or(folder.as_str(), |(name, _)| name).to_owned();
        Ok(Self { name: format!("{folder}/{}", artifact.target.name), executable: artifact.executable, package_name, package_directory })
    }

    /// The program in the directory and with the variables that Cargo gives it, at this `nice` value.
    pub(crate) fn command(&self, niceness: u8) -> Command {
        let mut command = Command::new("nice");
        command.args(["-n", &niceness.to_string()]).arg(&self.executable).current_dir(&self.package_directory);
        command.env("CARGO_MANIFEST_DIR", &self.package_directory).env("CARGO_PKG_NAME", &self.package_name);
        command
    }

    pub(crate) fn test_names(&self) -> Result<Vec<String>> {
        let output = self.command(0).args(["--list", "--format=terse"]).output().with_context(|| self.name.clone())?;
        ensure!(output.status.success(), "listing the tests of {}: {}", self.name, output.status);
        Ok(String::from_utf8(output.stdout)?.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}

/// Runs every job, even after one has failed. The output of a job is printed in one piece when the job ends.
pub(crate) fn run(root: &Path, jobs: VecDeque<Job>) -> Result<()> {
    let logs = root.join(target_directory(root)).join("test-output");
    std::fs::create_dir_all(&logs).with_context(|| logs.display().to_string())?;
    let queue = Mutex::new(jobs);
    let failed = Mutex::new(Vec::new());
    let work = |worker: usize| {
        let log = logs.join(format!("{}-{worker}.log", std::process::id()));
        let take = if worker == 0 { VecDeque::pop_front } else { VecDeque::pop_back };
        let next = || take(&mut queue.lock().expect("no worker panics"));
        while let Some(job) = next() {
            let name = job.name.clone();
            if let Err(error) = run_job(job, &log) {
                failed.lock().expect("no worker panics").push(format!("{name} ({error:#})"));
            }
        }
    };
    let workers = std::thread::available_parallelism().map_or(1, NonZero::get).min(MAX_WORKERS);
    std::thread::scope(|scope| {
        for worker in 0..workers {
            scope.spawn(move || work(worker));
        }
    });
    let failed = failed.into_inner().expect("no worker panics");
    ensure!(failed.is_empty(), "tests failed in {}", failed.join(", "));
    Ok(())
}

/// The output goes through a file, because a server that outlives its test would keep a pipe open.
fn run_job(mut job: Job, log: &Path) -> Result<()> {
    let began = Instant::now();
    println!("starting {}", job.name);
    let file = File::create(log)?;
    let status = job.command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).status()?;
    let mut stdout = std::io::stdout().lock();
    writeln!(stdout, "\n--- {}: {} s", job.name, began.elapsed().as_secs())?;
    std::io::copy(&mut File::open(log)?, &mut stdout)?;
    std::fs::remove_file(log)?;
    ensure!(status.success(), "{status}");
    Ok(())
}
