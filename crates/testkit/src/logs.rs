//! Prints or captures the logs of in-process nodes, each line prefixed with the virtual time and the node ID.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::{fmt, io};

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::util::SubscriberInitExt;

use crate::simulation;

thread_local! {
    static NODE: Cell<Option<i32>> = const { Cell::new(None) };
    static CAPTURED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static MUTED: Cell<bool> = const { Cell::new(false) };
}

/// Logs to standard error with a filter such as `info,openraft=warn`. Does nothing if the process already has a subscriber.
///
/// A [`TestCluster`](crate::TestCluster) calls this with the value of `MILENA_TEST_LOG`, if that is set.
pub fn to_stderr(filter: &str) {
    let writer = || -> Box<dyn io::Write> { if MUTED.get() { Box::new(io::sink()) } else { Box::new(io::stderr()) } };
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_timer(Prefix).with_writer(writer).try_init();
}

/// Collects what this thread logs at the level INFO until it is dropped. In a simulation, that is the log of all nodes.
#[derive(Debug)]
pub struct Capture {
    _subscribers: [Box<dyn Any>; 2],
}

impl Capture {
    /// Call it before [`simulate`](crate::simulate), on the same thread.
    pub fn start() -> Self {
        CAPTURED.take();
        // While there is only one subscriber, `tracing` disables for all threads an event that a thread without it reaches first.
        let outer = tracing_subscriber::fmt().with_writer(io::sink).set_default();
        let inner = tracing_subscriber::fmt().with_ansi(false).with_timer(Prefix).with_writer(|| CaptureWriter).set_default();
        Self { _subscribers: [Box::new(inner), Box::new(outer)] }
    }

    /// The lines since the previous call that contain `text`.
    pub fn take(&self, text: &str) -> Vec<String> {
        String::from_utf8_lossy(&CAPTURED.take()).lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
    }
}

struct CaptureWriter;

impl io::Write for CaptureWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        CAPTURED.with_borrow_mut(|captured| captured.extend_from_slice(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Attributes this thread's log lines to a node, or to the test.
pub(crate) fn set_node(id: Option<i32>) {
    NODE.set(id);
}

/// Discards what `work` logs.
pub(crate) fn muted(work: impl FnOnce()) {
    MUTED.set(true);
    work();
    MUTED.set(false);
}

struct Prefix;

impl FormatTime for Prefix {
    fn format_time(&self, line: &mut Writer<'_>) -> fmt::Result {
        if let Some(now) = simulation::now() {
            write!(line, "{:8.3} ", now.as_secs_f64())?;
        }
        match NODE.get() {
            Some(id) => write!(line, "node-{id}"),
            None => write!(line, "test  "),
        }
    }
}
