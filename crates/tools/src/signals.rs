//! SIGTERM and SIGINT for the commands that must flush or leave a group before they exit.

use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::failure::{Failure, Result};

/// How long a tool may take to stop. It may be blocked on a full pipe or an unreachable broker.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A signal this soon after a stop request is a copy of it.
const REPEAT_WINDOW: Duration = Duration::from_millis(500);

/// The signal of a stop request. The value is its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopSignal {
    /// SIGTERM
    Terminate = 15,
    /// SIGINT
    Interrupt = 2,
}

/// Stop requests by SIGTERM or SIGINT. While and after this exists, neither signal ends the process by itself.
///
/// GNU `timeout` signals its child and then the child's process group, so one request can arrive twice. Such a copy is ignored.
#[derive(Debug)]
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    last_request: Option<Instant>,
    /// Whether a copy of the last request may be pending.
    is_unread: bool,
}

impl StopSignals {
    /// Must be called inside a tokio runtime.
    pub fn listen() -> io::Result<Self> {
        let (terminate, interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        Ok(Self { terminate, interrupt, last_request: None, is_unread: false })
    }

    /// Waits for the next request. It is cancel-safe and uses no timer, so it works while the runtime's workers are blocked.
    pub async fn next(&mut self) -> StopSignal {
        // On a loaded machine, the caller may return for the second request only after the window has passed.
        if std::mem::take(&mut self.is_unread) {
            let _ = poll_fn(|context| Poll::Ready((self.terminate.poll_recv(context), self.interrupt.poll_recv(context)))).await;
        }
        loop {
            let signal = tokio::select! {
                biased;
                _ = self.terminate.recv() => StopSignal::Terminate,
                _ = self.interrupt.recv() => StopSignal::Interrupt,
            };
            if self.last_request.is_none_or(|last| last.elapsed() >= REPEAT_WINDOW) {
                (self.last_request, self.is_unread) = (Some(Instant::now()), true);
                return signal;
            }
        }
    }
}

pub(crate) struct Signals(watch::Receiver<Option<u8>>);

impl Signals {
    /// From now on, the first signal is left to the tool. A second one, or the timeout, ends the process.
    pub(crate) fn install() -> Result<Self> {
        let mut requests = StopSignals::listen().map_err(|error| Failure::Setup(format!("cannot handle signals: {error}")))?;
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(async move {
            let number = requests.next().await as u8;
            sender.send_replace(Some(number));
            let _ = tokio::time::timeout(STOP_TIMEOUT, requests.next()).await;
            let _ = io::Write::write_all(&mut io::stderr(), b"exiting before the shutdown has completed\n");
            std::process::exit(128 + i32::from(number));
        });
        Ok(Self(receiver))
    }

    /// Runs `work` unless a signal arrives first.
    pub(crate) async fn unless_stopped<T>(&mut self, work: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            Ok(number) = self.0.wait_for(Option::is_some) => Err(Failure::Signal(number.unwrap_or_default())),
            done = work => Ok(done),
        }
    }
}
