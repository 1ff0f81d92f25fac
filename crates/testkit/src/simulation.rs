//! Runs a test and the nodes it starts on one thread, in virtual time.
//!
//! The test and each node have their own paused tokio runtime, so a node owns every task it spawns and can be killed or paused as a
//! whole. The scheduler runs each runtime for one step of virtual time, then lets the network deliver what is due. Timers are exact;
//! a message can be up to one step late.

use std::cell::{Cell, RefCell};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use milena_os::entropy::Random;
use milena_os::net::MemoryNet;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::logs;
use crate::process::{Host, State};

/// A test that needs more virtual time than this is stuck.
const TIME_LIMIT: Duration = Duration::from_secs(3600);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Simulation>>> = const { RefCell::new(None) };
}

/// Runs `test` in virtual time. A [`TestCluster`](crate::TestCluster) started inside it behaves the same way for the same `seed`.
///
/// Call it from a plain `#[test]`, not from a runtime. Panics if the test has not ended after an hour of virtual time.
pub fn simulate<T>(seed: u64, test: impl Future<Output = T>) -> T {
    let mut random = Random::new(seed);
    let simulation = Rc::new(Simulation {
        net: MemoryNet::new(random.next_u64() | 1),
        random: RefCell::new(random),
        now: Cell::default(),
        step: Cell::new(Duration::from_millis(1)),
        started: RefCell::default(),
    });
    CURRENT.set(Some(Rc::clone(&simulation)));
    let mut processes = Processes(Vec::new());
    let runtime = paused_runtime();
    let _entered = runtime.enter();
    let mut test = pin!(test);
    loop {
        let step = simulation.step.get();
        logs::set_node(None);
        if let Some(result) = run_for(&runtime, test.as_mut(), step) {
            return result;
        }
        processes.0.append(&mut simulation.started.borrow_mut());
        processes.0.retain_mut(|process| process.step(step));
        simulation.now.set(simulation.now.get() + step);
        simulation.net.advance(simulation.now.get());
        assert!(simulation.now.get() < TIME_LIMIT, "the simulation is still running after {TIME_LIMIT:?} of virtual time");
    }
}

/// Sets the scheduler's step, which is 1 ms at first. Longer steps cost less CPU and add network delay. Panics outside [`simulate`].
pub fn set_step(step: Duration) {
    assert!(step >= Duration::from_millis(1), "tokio's timers have a resolution of 1 ms");
    current().expect("called inside `simulate`").step.set(step);
}

/// The virtual time at the start of the current step, or `None` outside [`simulate`].
pub fn now() -> Option<Duration> {
    current().map(|simulation| simulation.now.get())
}

pub(crate) fn current() -> Option<Rc<Simulation>> {
    CURRENT.with_borrow(Clone::clone)
}

pub(crate) struct Simulation {
    pub(crate) net: Arc<MemoryNet>,
    random: RefCell<Random>,
    now: Cell<Duration>,
    step: Cell<Duration>,
    /// Spawned during the current step.
    started: RefCell<Vec<SimulatedProcess>>,
}

impl Simulation {
    pub(crate) fn next_seed(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }

    pub(crate) fn spawn(&self, host: Host, state: watch::Receiver<State>, main: Pin<Box<dyn Future<Output = ()>>>) {
        self.started.borrow_mut().push(SimulatedProcess { running: Some((paused_runtime(), main)), host, state, missed: Duration::ZERO });
    }
}

/// Ends the simulation when dropped, also after a panic.
struct Processes(Vec<SimulatedProcess>);

impl Drop for Processes {
    fn drop(&mut self) {
        self.0.clear();
        CURRENT.take();
    }
}

type Main = Pin<Box<dyn Future<Output = ()>>>;

struct SimulatedProcess {
    /// Taken when it is dropped.
    running: Option<(Runtime, Main)>,
    host: Host,
    state: watch::Receiver<State>,
    /// How long it has been paused.
    missed: Duration,
}

impl SimulatedProcess {
    /// Returns whether the process is still alive.
    fn step(&mut self, step: Duration) -> bool {
        let Some((runtime, main)) = &mut self.running else { return false };
        logs::set_node(Some(self.host.id));
        let state = *self.state.borrow();
        match state {
            State::Killed => false,
            State::Paused => {
                self.missed += step;
                true
            }
            State::Running => {
                if !self.missed.is_zero() {
                    runtime.block_on(tokio::time::advance(std::mem::take(&mut self.missed)));
                }
                run_for(runtime, main.as_mut(), step).is_none()
            }
        }
    }
}

impl Drop for SimulatedProcess {
    fn drop(&mut self) {
        if let Some((runtime, main)) = self.running.take() {
            self.host.end_process(runtime, main);
        }
    }
}

fn paused_runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime without I/O cannot fail")
}

fn run_for<F: Future + ?Sized>(runtime: &Runtime, main: Pin<&mut F>, step: Duration) -> Option<F::Output> {
    runtime.block_on(async { tokio::time::timeout(step, main).await.ok() })
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Mutex;

    use milena_os::Os;
    use milena_os::clock::Clock;

    use super::*;
    use crate::process::Process;

    #[test]
    fn a_process_owns_its_tasks_and_its_clock_runs_while_it_is_paused() {
        let ticks = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&ticks);
        simulate(1, async {
            let (clock, ms) = (Clock::simulated(0), Duration::from_millis);
            let mut process = Process::spawn(1, Ipv4Addr::LOCALHOST.into(), &Os::simulated(1), async move || {
                drop(tokio::spawn(async move {
                    let clock = Clock::simulated(0);
                    loop {
                        clock.sleep(ms(100)).await;
                        ticks.lock().unwrap().push(clock.monotonic().as_millis());
                    }
                }));
                std::future::pending().await
            });
            clock.sleep(ms(250)).await;
            process.set(State::Paused);
            clock.sleep(ms(1000)).await;
            process.set(State::Running);
            clock.sleep(ms(150)).await;
            process.set(State::Killed);
            process.ended().await;
            clock.sleep(ms(1000)).await;
        });
        // The test runs each step before the process does, so it resumes the process at the start of the step that ends at 1250.
        assert_eq!(*seen.lock().unwrap(), [100, 200, 1249, 1349]);
    }
}
