//! A broker's life as a process: it starts, tells where it is, says how it fares, and ends when it is told to.

#![allow(clippy::disallowed_types, reason = "a test outside the process talks through real sockets")]
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::text;

/// A broker on free ports with its data under `directory`; killed if the test ends before it.
struct Broker {
    child: Child,
    lines: Box<dyn BufRead + Send>,
}

impl Broker {
    fn start(directory: &Path, more: &[&str]) -> Self {
        let mut command = super::isolated(env!("CARGO_BIN_EXE_milena"));
        command.args(["server", "--override", "listeners=PLAINTEXT://127.0.0.1:0", "--override", "log.format=json"]);
        for pair in more {
            command.args(["--override", pair]);
        }
        let mut child = command.current_dir(directory).stdin(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
        let lines = Box::new(BufReader::new(child.stderr.take().expect("it is piped")));
        Self { child, lines }
    }

    /// The next line of the log with this event; the end of the log fails the test.
    fn event(&mut self, event: &str) -> serde_json::Value {
        let mut seen = String::new();
        loop {
            let mut line = String::new();
            assert!(self.lines.read_line(&mut line).expect("its log is text") > 0, "no {event} in:\n{seen}");
            let value: serde_json::Value = serde_json::from_str(&line).unwrap_or_default();
            if value["message"] == event {
                return value;
            }
            seen.push_str(&line);
        }
    }

    fn signal(&self, name: &str) {
        let done = Command::new("sh").args(["-c", &format!("kill {name} {}", self.child.id())]).status().expect("kill is everywhere");
        assert!(done.success());
    }

    /// With which code it ends by itself, soon.
    #[allow(clippy::disallowed_methods, reason = "who waits for a process has no deadline of its own")]
    fn exit_code(mut self) -> Option<i32> {
        let (tell, told) = std::sync::mpsc::channel();
        std::thread::spawn(move || tell.send(self.child.wait()));
        told.recv_timeout(Duration::from_secs(20)).expect("it ends").expect("it was started here").code()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the metrics listener");
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n").as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn it_starts_tells_how_it_fares_and_stops_when_told() {
    let directory = tempfile::tempdir().unwrap();
    for signal in ["-TERM", "-INT"] {
        let mut broker = Broker::start(directory.path(), &[]);
        let metrics = broker.event("metrics_listening")["address"].as_str().unwrap().to_owned();
        let address = broker.event("listening")["address"].as_str().unwrap().to_owned();
        let _client = TcpStream::connect(address).expect("it listens");
        // The first connection stands in the backlog until the loop of the listener takes it: the health says when all is up.
        while !get(&metrics, "/health").starts_with("HTTP/1.1 200 ") {}
        assert!(get(&metrics, "/metrics").contains("\nmilena_build_info{version="));
        broker.signal(signal);
        broker.event("stopped");
        assert_eq!(broker.child.wait().unwrap().code(), Some(0));
    }
}

#[test]
fn a_directory_in_use_and_a_port_in_use_name_their_holder() {
    let directory = tempfile::tempdir().unwrap();
    let mut first = Broker::start(directory.path(), &[]);
    let address = first.event("listening")["address"].as_str().unwrap().to_owned();
    let holder = format!("process {} (milena", first.child.id());
    let refused = |more: &str| {
        let words =
            ["server", "--override", more, "--override", &format!("listeners=PLAINTEXT://{address}"), "--override", "metrics.listener="];
        let output = super::isolated(env!("CARGO_BIN_EXE_milena")).args(words).current_dir(directory.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        text(&output.stderr)
    };
    let same_directory = refused("log.dirs=milena-data");
    assert!(same_directory.contains(&holder), "{same_directory}");
    let same_port = refused("log.dirs=other");
    assert!(same_port.contains(&holder) && same_port.contains(&address), "{same_port}");
}

#[cfg(feature = "registry")]
#[test]
fn the_registry_waits_for_the_port_of_a_process_that_is_ending() {
    let (directory, holder) = (tempfile::tempdir().unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let mut broker = Broker::start(directory.path(), &[&format!("registry.listener={}", holder.local_addr().unwrap())]);
    milena_os::thread::pause(Duration::from_millis(300));
    drop(holder);
    broker.event("server_ready");
}

#[test]
fn clients_are_served_when_nobody_reads_the_log_any_more() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = Broker::start(directory.path(), &[]);
    let address = broker.event("listening")["address"].as_str().unwrap().to_owned();
    broker.lines = Box::new(std::io::empty());
    // Each ends in a line of the log.
    for _ in 0..5 {
        let mut stranger = TcpStream::connect(&address).expect("it listens");
        stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        let _closed_or_reset = stranger.read_to_end(&mut Vec::new());
    }
    ask(&address);
}

/// Sends ApiVersions, version 0, with correlation id 7, and waits for its answer.
fn ask(address: &str) {
    let mut client = TcpStream::connect(address).expect("it listens");
    client.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff]).unwrap();
    let mut head = [0; 8];
    client.read_exact(&mut head).expect("an answer");
    assert_eq!(head[4..], [0, 0, 0, 7]);
}

#[test]
fn a_request_is_a_line_of_the_log_for_who_asks_for_that() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = Broker::start(directory.path(), &["log.level=debug"]);
    ask(broker.event("listening")["address"].as_str().unwrap());
    let told = broker.event("request_answered");
    assert_eq!((&told["api"], &told["version"], &told["correlation_id"]), (&"ApiVersions".into(), &0.into(), &7.into()));
    assert!(!told["took_us"].is_null(), "{told}");
}

/// Fills what a pipe holds many times over.
#[test]
fn clients_are_served_when_the_log_is_open_and_nobody_reads_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = Broker::start(directory.path(), &[]);
    let address = broker.event("listening")["address"].as_str().unwrap().to_owned();
    for _ in 0..2_000 {
        let mut stranger = TcpStream::connect(&address).expect("it listens");
        stranger.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        let end = stranger.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert_ne!(end, Err(std::io::ErrorKind::WouldBlock), "nobody answers");
    }
    broker.signal("-TERM");
    let _unread = std::mem::replace(&mut broker.lines, Box::new(std::io::empty()));
    assert_eq!(broker.exit_code(), Some(0));
}

/// A file that is there, and never read to its end: nobody writes into it.
fn endless(path: &Path) {
    assert!(Command::new("mkfifo").arg(path).status().expect("mkfifo is everywhere").success());
}

#[test]
fn a_signal_ends_a_start_that_takes_long() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("meta.properties");
    endless(&file);
    let broker = Broker::start(directory.path(), &["log.dirs=."]);
    // Returns when the broker opens it too.
    let _unwritten = std::fs::OpenOptions::new().write(true).open(&file).unwrap();
    broker.signal("-TERM");
    assert_eq!(broker.exit_code(), Some(1));
}

#[test]
fn a_listener_without_a_host_serves_both_families() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = Broker::start(directory.path(), &["listeners=PLAINTEXT://:0"]);
    let address = broker.event("listening")["address"].as_str().unwrap().to_owned();
    let port = address.rsplit_once(':').unwrap().1;
    // Where the machine has no IPv6 it is one family.
    let there = |host: &&str| std::net::TcpListener::bind(format!("{host}:0")).is_ok();
    for host in ["127.0.0.1", "[::1]"].into_iter().filter(there) {
        let mut stranger = TcpStream::connect(format!("{host}:{port}")).expect("it listens");
        stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        assert_eq!(broker.event("connection_closed")["peer"], stranger.local_addr().unwrap().to_string());
    }
}

#[test]
fn a_start_that_takes_long_says_so() {
    let directory = tempfile::tempdir().unwrap();
    Broker::start(directory.path(), &["log.dirs=."]).event("listening");
    endless(&directory.path().join("cleaner-offset-checkpoint"));
    let mut broker = Broker::start(directory.path(), &["log.dirs=."]);
    let metrics = broker.event("metrics_listening")["address"].as_str().unwrap().to_owned();
    let health = get(&metrics, "/health");
    assert!(health.starts_with("HTTP/1.1 503 ") && health.contains("starting"), "{health}");
    assert!(get(&metrics, "/metrics").starts_with("HTTP/1.1 503 "));
    broker.signal("-TERM");
    assert_eq!(broker.exit_code(), Some(1));
}

#[test]
fn a_logger_name_selects_the_events_of_its_module() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker =
        Broker::start(directory.path(), &["log.level=off,milena_broker::server=info,milena_broker::network::connection=debug"]);
    let mut client = TcpStream::connect(broker.event("listening")["address"].as_str().unwrap()).unwrap();
    // ApiVersions v0 without a client id.
    client.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255]).unwrap();
    client.read_exact(&mut [0; 4]).unwrap();
    broker.signal("-TERM");
    let mut log = String::new();
    broker.lines.read_to_string(&mut log).unwrap();
    assert!(log.lines().any(|line| line.contains("DEBUG") && line.contains("::connection")), "{log}");
}

#[test]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[allow(clippy::disallowed_methods, reason = "reads the state of a real process")]
fn transparent_huge_pages_are_disabled() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = Broker::start(directory.path(), &["metrics.listener="]);
    broker.event("listening");
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.child.id())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}

#[test]
fn a_new_directory_may_hold_harmless_files_but_no_data() {
    let (directory, disk) = (tempfile::tempdir().unwrap(), milena_os::disk::Disk::Real);
    let start = || Broker::start(directory.path(), &["metrics.listener=", "log.dirs=."]);
    let files = [".gitkeep", ".keep", "._data", "README.md", "clusterID", "zookeeper.properties"].map(|name| directory.path().join(name));
    let directories = [".snapshot", ".Trash-1000"].map(|name| directory.path().join(name));
    files.iter().for_each(|path| disk.write_atomically(path, b"").unwrap());
    directories.iter().for_each(|path| disk.create_dir_all(path).unwrap());
    for name in ["orders-0", ".orders-0", ".orders-0.1f-delete", ".kafka_cleanshutdown", "milena-journal.0", "data/meta.properties"] {
        disk.create_dir_all(&directory.path().join(name)).unwrap();
        assert_eq!(start().exit_code(), Some(1), "{name}");
        disk.remove_dir_all(&directory.path().join(name)).unwrap();
    }
    start().event("listening");
    start().event("listening");
    assert!(files.iter().chain(&directories).all(|path| disk.exists(path).unwrap()));
}

#[test]
fn log_dir_is_obeyed_unless_the_default_directory_holds_data() {
    let directory = tempfile::tempdir().unwrap();
    let start = |pair| Broker::start(directory.path(), &["metrics.listener=", pair]);
    let exists = |name| milena_os::disk::Disk::Real.exists(&directory.path().join(name)).unwrap();
    start("log.dir=first").event("listening");
    assert!(exists("first/meta.properties") && !exists("milena-data"));

    start("node.id=1").event("listening");
    assert_eq!(start("log.dir=second").exit_code(), Some(1));
    assert!(!exists("second"));
    start("log.dirs=second").event("listening");
    assert!(exists("second/meta.properties"));
}
