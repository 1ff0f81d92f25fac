//! A runtime that stands in for an operating system process: it can be paused and killed together with all its tasks.
//!
//! Inside [`simulate`](crate::simulate) the scheduler runs it. Otherwise it has a thread and runs in real time.

use std::net::IpAddr;
use std::pin::Pin;
use std::time::Duration;

use milena_os::Os;
use milena_os::disk::sim::Crash;
use milena_os::net::Net;
use milena_os::thread::{pause, spawn_named};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::{logs, simulation};

/// Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Process {
    state: watch::Sender<State>,
    /// Closed when the process has released its disk and sockets.
    alive: watch::Receiver<()>,
    /// The state that the process's thread has acted on; `None` in a simulation, where a change applies at once.
    applied: Option<watch::Receiver<State>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Running,
    Paused,
    Killed,
}

impl Process {
    /// Runs `main` on a new runtime. The process ends when `main` returns.
    pub(crate) fn spawn<F: Future<Output = ()> + 'static>(id: i32, ip: IpAddr, os: &Os, main: impl FnOnce() -> F + Send + 'static) -> Self {
        let (state, watched) = watch::channel(State::Running);
        let (_alive, alive) = watch::channel(());
        let host = Host { id, ip, os: os.clone(), _alive };
        if let Some(simulation) = simulation::current() {
            simulation.spawn(host, watched, Box::pin(main()));
            return Self { state, alive, applied: None };
        }
        let (apply, applied) = watch::channel(State::Running);
        let run = move || run_on_this_thread(&host, watched, &apply, Box::pin(main()));
        spawn_named(&format!("node-{id}"), run).expect("cannot start a thread");
        Self { state, alive, applied: Some(applied) }
    }

    /// Pausing and resuming have taken effect when this returns; for a kill, wait with [`Process::ended`].
    pub(crate) fn set(&self, state: State) {
        self.state.send_replace(state);
        while state != State::Killed && !self.has_ended() && self.applied.as_ref().is_some_and(|applied| *applied.borrow() != state) {
            pause(Duration::from_millis(1));
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        *self.state.borrow() == State::Paused
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.alive.has_changed().is_err()
    }

    pub(crate) async fn ended(&mut self) {
        let _ = self.alive.changed().await;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.set(State::Killed);
    }
}

/// The machine that a process runs on.
pub(crate) struct Host {
    pub(crate) id: i32,
    ip: IpAddr,
    os: Os,
    _alive: watch::Sender<()>,
}

impl Host {
    /// Closes the sockets, drops the tasks, then releases the files and locks that outlived them.
    pub(crate) fn end_process(&self, runtime: Runtime, main: Pin<Box<dyn Future<Output = ()>>>) {
        // A killed process runs no destructors, so they must not reach the disk.
        self.os.sim_disk().inspect(|disk| disk.power_off_after(1));
        // tokio drops tasks in an order that depends on process-wide task IDs. Each close draws a network delay, so it must not follow that order.
        if let Net::Memory(net) = &self.os.net {
            net.close_sockets(self.ip);
        }
        logs::muted(|| {
            let entered = runtime.enter();
            drop(main);
            drop(entered);
            runtime.shutdown_background();
        });
        self.os.sim_disk().map(|disk| disk.crash(Crash::Process));
    }
}

fn run_on_this_thread(
    host: &Host,
    mut state: watch::Receiver<State>,
    applied: &watch::Sender<State>,
    mut main: Pin<Box<dyn Future<Output = ()>>>,
) {
    logs::set_node(Some(host.id));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("cannot build a runtime");
    runtime.block_on(async {
        let killed = async {
            loop {
                let wanted = *state.borrow_and_update();
                applied.send_replace(wanted);
                match wanted {
                    State::Running => _ = state.changed().await,
                    // Blocks the runtime's only thread, and so every task.
                    State::Paused => pause(Duration::from_millis(1)),
                    State::Killed => return,
                }
            }
        };
        tokio::select! {
            biased;
            () = killed => {}
            () = &mut main => {}
        }
    });
    host.end_process(runtime, main);
}
