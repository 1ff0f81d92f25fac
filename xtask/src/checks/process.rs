//! Runs the command of one check, and reads from its output what it skipped.

use std::fs::File;
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::report::{Outcome, Verdict};
use super::table::Lane;
use crate::command::target_directory;

/// The exit code of `timeout` when the limit has passed.
const TIMED_OUT: i32 = 124;
/// A part may be skipped only if its reason has one of these phrases, which stand for a missing privilege and a full disk.
const ACCEPTED_REASONS: [&str; 2] = ["this process may not", "not enough disk space"];
/// Runs its arguments after the first, and writes their user and system seconds to the file that the first names.
const TIMED: &str = r#"TIMEFORMAT='%0U %0S'; { time "${@:2}" 2>&3 3>&-; } 3>&2 2>"$1""#;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One run of a check's command.
pub(super) struct Job<'a> {
    pub(super) name: &'a str,
    pub(super) command: &'a str,
    /// The value of `$milena`.
    pub(super) milena: Option<&'a Path>,
    pub(super) limit: Option<Duration>,
    /// A job in the background lane has the lowest priority.
    pub(super) lane: Lane,
}

impl Job<'_> {
    /// The name of a part has a slash.
    fn file_name(&self, extension: &str) -> String {
        format!("{}.{extension}", self.name.replace('/', "."))
    }

    /// The output of such a job is printed in one piece when the job ends.
    fn runs_beside_the_foreground(&self) -> bool {
        matches!(self.lane, Lane::Second | Lane::Sweeps | Lane::Background)
    }
}

/// Where the checks keep their logs and their copies of programs.
pub(super) fn scratch_directory(root: &Path) -> Result<PathBuf> {
    let directory = root.join(target_directory(root)).join("checks");
    std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    Ok(directory)
}

/// Copies a program to a path that later builds do not replace.
pub(super) fn keep_program(root: &Path, program: &Path, name: &str) -> Result<PathBuf> {
    let copy = scratch_directory(root)?.join(name);
    copy_program(program, &copy)?;
    Ok(copy)
}

pub(super) fn copy_program(program: &Path, copy: &Path) -> Result<()> {
    // A rename succeeds even while a process runs the previous copy. Runs that start at once each write their own file.
    let partial = copy.with_extension(format!("partial-{}", std::process::id()));
    std::fs::copy(program, &partial).with_context(|| program.display().to_string())?;
    Ok(std::fs::rename(&partial, copy)?)
}

/// Starts commands with the variables that the table's header describes.
pub(super) struct Shell<'a> {
    root: &'a Path,
    xtask: PathBuf,
}

impl<'a> Shell<'a> {
    pub(super) fn new(root: &'a Path) -> Result<Self> {
        let xtask = keep_program(root, &std::env::current_exe()?, "xtask")?;
        Ok(Self { root, xtask })
    }

    #[cfg(test)]
    pub(super) fn without_xtask(root: &'a Path) -> Self {
        Self { root, xtask: PathBuf::from("false") }
    }

    pub(super) fn run(&self, job: &Job<'_>) -> Outcome {
        let began = Instant::now();
        let mut outcome = match self.execute(job) {
            Ok((status, output)) => judge(job, status, &output),
            Err(error) => Outcome::new(job.name, Verdict::Failed(format!("{error:#}"))),
        };
        outcome.elapsed = began.elapsed();
        outcome.cpu_time = self.cpu_time(job);
        outcome
    }

    fn times_file(&self, job: &Job<'_>) -> Result<PathBuf> {
        Ok(scratch_directory(self.root)?.join(job.file_name("times")))
    }

    fn cpu_time(&self, job: &Job<'_>) -> Option<Duration> {
        let text = std::fs::read_to_string(self.times_file(job).ok()?).ok()?;
        let (user, system) = text.lines().last()?.split_once(' ')?;
        Some(Duration::from_secs(user.parse::<u64>().ok()? + system.parse::<u64>().ok()?))
    }

    /// The output goes through a file, because a server that outlives the command would keep a pipe open.
    fn execute(&self, job: &Job<'_>) -> Result<(ExitStatus, String)> {
        let path = scratch_directory(self.root)?.join(job.file_name("log"));
        let log = File::create(&path)?;
        let mut unread = File::open(&path)?;
        let mut child = self.command(job)?.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn().context("starting bash")?;
        if !job.runs_beside_the_foreground() {
            println!("\n=== {}", job.name);
            while child.try_wait()?.is_none() {
                std::io::copy(&mut unread, &mut std::io::stdout())?;
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        let status = child.wait()?;
        let mut stdout = std::io::stdout().lock();
        if job.runs_beside_the_foreground() {
            writeln!(stdout, "\n=== {} (in another lane)", job.name)?;
        }
        std::io::copy(&mut unread, &mut stdout)?;
        writeln!(stdout, "=== end of {}", job.name)?;
        unread.rewind()?;
        let mut output = Vec::new();
        std::io::copy(&mut unread, &mut output)?;
        Ok((status, String::from_utf8_lossy(&output).into_owned()))
    }

    fn command(&self, job: &Job<'_>) -> Result<Command> {
        let mut command = Command::new("bash");
        command.args(["-c", TIMED, "timed"]).arg(self.times_file(job)?);
        command.args(["nice", "-n", if job.lane == Lane::Background { "19" } else { "0" }]);
        if let Some(limit) = job.limit {
            // To `timeout`, zero means no limit.
            command.args(["timeout", "--kill-after=30", &format!("{:.3}", limit.as_secs_f64() + 0.001)]);
        }
        command.args(["bash", "-euo", "pipefail", "-c", job.command]).current_dir(self.root);
        command.env("xtask", &self.xtask).env("target", self.root.join(target_directory(self.root))).env("PYTHONUNBUFFERED", "1");
        // A check compiles each state of the sources once, so incremental state would only cost time and disk space.
        command.env("CARGO_INCREMENTAL", "0");
        match job.milena {
            Some(milena) => command.env("milena", milena),
            None => command.env_remove("milena"),
        };
        Ok(command)
    }
}

fn judge(job: &Job<'_>, status: ExitStatus, output: &str) -> Outcome {
    let skipped_parts = Vec::from_iter(output.lines().filter_map(|line| line.strip_prefix("skip ")).map(str::to_owned));
    let is_accepted = |part: &&String| ACCEPTED_REASONS.iter().any(|reason| part.contains(reason));
    let ignored: usize = output.lines().filter_map(ignored_tests).sum();
    let verdict = match (status.code(), skipped_parts.iter().find(|part| !is_accepted(part))) {
        (Some(0), Some(part)) => Verdict::Failed(format!("only a missing privilege or disk space may skip a part, but it skipped {part}")),
        (Some(0), None) if ignored > skipped_parts.len() => Verdict::Failed("a Rust test was ignored without a `skip` line".to_owned()),
        (Some(0), None) => Verdict::Passed,
        (Some(TIMED_OUT), _) if job.limit.is_some() => Verdict::TimedOut,
        _ => Verdict::Failed(status.to_string()),
    };
    Outcome { skipped_parts, ..Outcome::new(job.name, verdict) }
}

/// Reads a line such as `test result: ok. 3 passed; 0 failed; 2 ignored; 0 measured`.
fn ignored_tests(line: &str) -> Option<usize> {
    let counts = line.strip_prefix("test result: ")?;
    counts.split("; ").find_map(|count| count.strip_suffix(" ignored")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(name: &str, command: &str, limit: Option<Duration>) -> Outcome {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        Shell::without_xtask(root).run(&Job { name, command, milena: None, limit, lane: Lane::Foreground })
    }

    #[test]
    fn a_failure_anywhere_in_a_command_fails_the_check() {
        for command in ["false\ntrue", "false | cat", "old=$(false)\ntrue", "test -n \"$milena\" 2>&-"] {
            assert!(matches!(run("self-test-failure", &format!("exec 2>&-\n{command}"), None).verdict, Verdict::Failed(_)), "{command}");
        }
        assert_eq!(run("self-test-failure", "sleep 60", Some(Duration::ZERO)).verdict, Verdict::TimedOut);
        assert_eq!(run("self-test-failure", "true", Some(Duration::from_secs(60))).verdict, Verdict::Passed);
    }

    #[test]
    fn waiting_takes_no_cpu_time() {
        let outcome = run("self-test-times", "sleep 1", None);
        assert!(outcome.elapsed >= Duration::from_secs(1));
        assert_eq!(outcome.cpu_time, Some(Duration::ZERO));
    }

    #[test]
    fn only_a_missing_privilege_or_disk_space_may_skip_a_part() {
        let job = Job { name: "a", command: "", milena: None, limit: None, lane: Lane::Foreground };
        let one_ignored = "test result: ok. 1 passed; 0 failed; 1 ignored; 0 measured\n";
        for (output, passes, skipped) in [
            ("ok b\ntest result: ok. 1 passed; 0 failed; 0 ignored; 0 measured\n", true, 0),
            ("skip b: this process may not mount\nskip c: not enough disk space\n", true, 2),
            (&format!("skip b: this process may not use FUSE\n{one_ignored}"), true, 1),
            ("skip b: this process may not mount\nskip c: pass --old-milena\n", false, 2),
            (one_ignored, false, 0),
        ] {
            let outcome = judge(&job, ExitStatus::default(), output);
            assert_eq!(outcome.verdict == Verdict::Passed, passes, "{output}");
            assert_eq!(outcome.skipped_parts.len(), skipped, "{output}");
        }
    }
}
