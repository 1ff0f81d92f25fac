//! Prints the logs of in-process nodes, each line prefixed with the virtual time and the node ID.

use std::cell::Cell;
use std::{fmt, io};

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::simulation;

thread_local! {
    static NODE: Cell<Option<i32>> = const { Cell::new(None) };
    static MUTED: Cell<bool> = const { Cell::new(false) };
}

/// Logs to standard error with a filter such as `info,openraft=warn`. Does nothing if the process already has a subscriber.
///
/// A [`TestCluster`](crate::TestCluster) calls this with the value of `MILENA_TEST_LOG`, if that is set.
pub fn to_stderr(filter: &str) {
    let writer = || -> Box<dyn io::Write> { if MUTED.get() { Box::new(io::sink()) } else { Box::new(io::stderr()) } };
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_timer(Prefix).with_writer(writer).try_init();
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
