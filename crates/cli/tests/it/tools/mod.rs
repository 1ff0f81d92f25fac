//! The command-line tools: bad input, and what they add to Kafka's. `tests/compat/tools` compares their regular output with Kafka's.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "these tests drive real processes, files and sockets")]

mod bad_servers;
mod clients;
mod cluster;
mod console;
mod declared;
mod fields;
mod files;
mod following;
mod input;
mod interruptions;
mod json;
mod lag;
mod links;
mod live_seek;
mod partial_failures;
mod profiles;
mod queues;
mod ranges;
mod records;
mod short_forms;
mod stalls;
mod streams_groups;
mod streams_reset;
mod supervision;
mod transactions;
mod undoing;

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use tempfile::TempDir;

use super::text;

const MILENA: &str = env!("CARGO_BIN_EXE_milena");
/// Every command of these tests must end within this time.
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Ended {
    code: Option<i32>,
    bytes: Vec<u8>,
    stdout: String,
    stderr: String,
}

impl Ended {
    #[track_caller]
    fn succeeded(self) -> Self {
        assert_eq!(self.code, Some(0), "{}", self.stderr);
        self
    }

    #[track_caller]
    fn failed(&self, code: i32, reason: &str) {
        assert_eq!(self.code, Some(code), "{}", self.stderr);
        assert!(self.stderr.contains(reason), "no {reason:?} in {:?}", self.stderr);
    }

    fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {}", self.stdout))
    }
}

/// `line` is split at spaces.
fn command(program: impl AsRef<Path>, line: &str) -> Command {
    let mut command = super::isolated(program.as_ref());
    command.args(line.split_whitespace()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn run(command: &mut Command, input: &[u8]) -> Ended {
    let mut child = command.spawn().unwrap();
    let (mut stdin, input) = (child.stdin.take().unwrap(), input.to_vec());
    // A tool that fails does not read all of its input.
    std::thread::spawn(move || stdin.write_all(&input));
    wait(child)
}

fn wait(child: Child) -> Ended {
    let (pid, (sender, receiver)) = (child.id(), mpsc::channel());
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    let output = receiver.recv_timeout(DEADLINE).inspect_err(|_| signal(pid, "KILL")).expect("the command ends in time").unwrap();
    let ended = Ended { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr), bytes: output.stdout };
    assert!(!ended.stderr.contains("panicked"), "{}", ended.stderr);
    ended
}

#[track_caller]
fn until(condition: impl Fn() -> bool) {
    let deadline = std::time::Instant::now() + DEADLINE;
    while !condition() {
        assert!(std::time::Instant::now() < deadline, "timed out");
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
}

fn signal(pid: u32, name: &str) {
    assert!(Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status().unwrap().success());
}

/// A broker on a free port with the topic `t`, and a directory in which the tools run.
struct Broker {
    process: Child,
    address: String,
    directory: TempDir,
}

impl Broker {
    fn start() -> Self {
        let broker = Self::start_with(tempfile::tempdir().unwrap(), MILENA.into(), "server");
        broker.tool("topics --create --topic t --partitions 1").succeeded();
        broker
    }

    fn start_with(directory: TempDir, program: PathBuf, line: &str) -> Self {
        let options = [
            "listeners=PLAINTEXT://127.0.0.1:0",
            "log.format=json",
            "offsets.topic.num.partitions=1",
            "group.initial.rebalance.delay.ms=0",
        ];
        let mut server = command(program, line);
        let mut process = server.args(options.map(|option| format!("--override={option}"))).current_dir(&directory).spawn().unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines().map_while(Result::ok);
        let mut seen = Vec::new();
        let mut events = log.by_ref().inspect(|line| seen.push(line.clone())).filter_map(|line| serde_json::from_str(&line).ok());
        let listening = events.find(|event: &serde_json::Value| event["message"] == "listening");
        std::thread::spawn(move || log.count());
        let mut broker = Self { process, address: String::new(), directory };
        let listening = listening.unwrap_or_else(|| panic!("the broker did not start:\n{}", seen.join("\n")));
        broker.address = listening["address"].as_str().unwrap().to_owned();
        broker
    }

    /// Runs a tool on a pseudo-terminal, whose output includes standard error.
    fn on_terminal(&self, line: &str, typed: &str) -> Ended {
        let line = format!("'{MILENA}' {line} --bootstrap-server {}", self.address);
        run(command("script", "--quiet --return /dev/null --command").arg(line).current_dir(&self.directory), typed.as_bytes())
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command(MILENA, &format!("{line} --bootstrap-server {}", self.address));
        command.current_dir(&self.directory);
        command
    }

    fn tool(&self, line: &str) -> Ended {
        self.pipe(line, b"")
    }

    fn pipe(&self, line: &str, input: &[u8]) -> Ended {
        run(&mut self.command(line), input)
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        std::fs::write(self.directory.path().join(name), contents).unwrap();
    }

    fn end_offset(&self) -> i64 {
        self.tool("offsets --topic t --output json").succeeded().json()[0]["offset"].as_i64().unwrap()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
