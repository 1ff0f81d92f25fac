//! The way of log lines to standard error: a queue in memory, and the one thread that writes.
//!
//! Who reads the log may stop reading and stay: a pager, a terminal on Ctrl-S, a log driver that is stuck. A write then returns when he goes on,
//! and everybody who logs meanwhile would wait behind it. So nobody else writes there, and lines for which the queue has no room are dropped and
//! counted.
//!
//! Not here: what a line looks like (`logging`).

use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_os::process;
use milena_os::thread::spawn_named;
use milena_support::lock;

/// Bytes that may wait: some thousand lines.
const ROOM: usize = 1 << 20;
/// How long an end of the process waits for lines that are still to be written.
const MOMENT: Duration = Duration::from_secs(1);

/// That of this process.
pub(crate) static QUEUE: LogQueue = LogQueue::new(ROOM);

/// See the head of this file.
#[derive(Debug)]
pub(crate) struct LogQueue {
    room: usize,
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug)]
struct Waiting {
    /// Whole lines, in their order.
    lines: Vec<u8>,
    /// Lines that found no room, and of which nobody has been told.
    dropped: u64,
    /// There is a thread that writes.
    served: bool,
    /// It writes what it has taken out.
    writing: bool,
}

impl LogQueue {
    const fn new(room: usize) -> Self {
        let waiting = Waiting { lines: Vec::new(), dropped: 0, served: false, writing: false };
        Self { room, waiting: Mutex::new(waiting), changed: Condvar::new() }
    }

    /// From now on what is put in goes to standard error.
    pub(crate) fn start(&'static self) -> io::Result<()> {
        spawn_named("log", || self.serve(io::stderr()))?;
        self.lock().served = true;
        Ok(())
    }

    fn serve(&self, mut to: impl Write) {
        loop {
            let is_idle = |waiting: &mut Waiting| waiting.lines.is_empty();
            let mut waiting = self.changed.wait_while(self.lock(), is_idle).unwrap_or_else(PoisonError::into_inner);
            let (lines, dropped) = (std::mem::take(&mut waiting.lines), std::mem::take(&mut waiting.dropped));
            waiting.writing = true;
            drop(waiting);
            if dropped > 0 {
                // It is put in here, right behind what came before the gap.
                tracing::warn!(lines = dropped, "log_lines_dropped");
            }
            // Whoever read the log may have gone, and there is no other place to tell of it.
            let _ = to.write_all(&lines);
            self.lock().writing = false;
            self.changed.notify_all();
        }
    }

    /// Puts whole lines in, or drops them. Never waits for who reads them.
    pub(crate) fn put(&self, lines: &[u8]) {
        let mut waiting = self.lock();
        if waiting.lines.is_empty() || waiting.lines.len() + lines.len() <= self.room {
            waiting.lines.extend_from_slice(lines);
            self.changed.notify_all();
        } else {
            waiting.dropped += 1;
        }
    }

    /// Returns once everything is written that was put in, or after [`MOMENT`].
    pub(crate) fn settle(&self) {
        let is_busy = |waiting: &mut Waiting| waiting.writing || !waiting.lines.is_empty();
        drop(self.changed.wait_timeout_while(self.lock(), MOMENT, is_busy));
    }

    /// Tells a person why the process ends, behind everything that was logged.
    pub(crate) fn tell_end(&self, why: &str) {
        let prefix = crate::journal::prefix(tracing::Level::ERROR);
        let line = format!("{prefix}milena: {}\n", why.replace('\n', &format!("\n{prefix}")));
        let mut waiting = self.lock();
        if waiting.served {
            // Room or not: no line follows.
            waiting.lines.extend_from_slice(line.as_bytes());
            drop(waiting);
            self.changed.notify_all();
            self.settle();
        } else {
            // Nobody may be there to read it, and the exit code tells all the same.
            let _ = io::stderr().write_all(line.as_bytes());
        }
    }

    /// Ends the process with `code` as it stands, but for what was logged.
    pub(crate) fn end_process(&self, code: i32) -> ! {
        self.settle();
        process::end(code)
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        lock(&self.waiting)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    impl Write for &LogQueue {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.put(line);
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A pipe whose reader takes a write when he likes to.
    struct Pipe {
        written: Sender<String>,
        taken: Receiver<()>,
    }

    impl Write for Pipe {
        fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
            let _ = self.written.send(String::from_utf8_lossy(lines).into_owned());
            let _ = self.taken.recv();
            Ok(lines.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn what_nobody_reads_is_dropped_and_counted() {
        let queue: &'static LogQueue = Box::leak(Box::new(LogQueue::new(12)));
        let (written, reads) = channel();
        let (take, taken) = channel();
        let subscriber = tracing_subscriber::fmt().without_time().with_ansi(false).with_target(false).with_writer(move || queue).finish();
        let serve = move || tracing::subscriber::with_default(subscriber, || queue.serve(Pipe { written, taken }));
        spawn_named("log", serve).unwrap();
        let next = || reads.recv_timeout(Duration::from_secs(20)).expect("it writes");
        queue.put(b"first\n");
        assert_eq!(next(), "first\n");
        for line in ["second\n", "third\n", "4th\n", "fifth\n"] {
            queue.put(line.as_bytes());
        }
        take.send(()).unwrap();
        assert_eq!(next(), "second\n4th\n", "what finds room is kept, in its order");
        take.send(()).unwrap();
        assert_eq!(next(), " WARN log_lines_dropped lines=2\n");
        take.send(()).unwrap();
        queue.settle();
        assert!(!queue.lock().writing);
    }

    #[test]
    fn an_end_waits_for_a_moment_only() {
        let queue = LogQueue::new(ROOM);
        queue.put(b"to nobody\n");
        queue.settle();
        assert_eq!(queue.lock().lines, b"to nobody\n");
    }
}
