//! Calls to a disk that do not return: a log directory whose reads, writes or syncs hang has failed, as one that answers EIO has.
//!
//! - Whoever reads, writes or syncs for longer than a copy into the page cache takes says so; that costs a look at the clock and two atomics.
//! - One task a directory looks whether a call has lasted for `milena.disk.stall.timeout.ms`. It has a timer while there are calls, and once more
//!   after the last of them: an idle broker has none. All of them have a thread of their own: connections' threads may be those that hang.
//! - The thread that hangs is left behind. Others take over what it did for all directories, and who waited for it goes on.
//! - Threads of connections cannot be replaced, nor their append turns taken. Where none of them is left, or one has a turn in a sound directory, the broker
//!   stops: it would take requests and never answer them.
//!
//! Not here: what becomes of the directory (`directory_failure`); how appends are watched (`append_watchdog`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use milena_engine::disk::Work;
use milena_os::clock::Clock;
use milena_os::thread::{JobLost, Worker};
use tokio::sync::Notify;

use crate::runtime::disk_turns::{DiskTurn, DiskTurns};
use crate::runtime::watch;

/// Who looks so much later than he wanted to was stopped, with the whole process or machine; and so were those whose calls have ended since.
pub const LATE: Duration = Duration::from_secs(1);

/// Calls of one directory that are looked after at once; who comes when there are more hangs no longer than those.
const CALLS_MAX: usize = 16;

/// The calls under way in one directory.
#[derive(Debug)]
pub struct Calls {
    clock: Clock,
    /// The moment at which each began, in milliseconds and never 0; 0: there is none.
    began: [AtomicU64; CALLS_MAX],
    /// The task has a timer, or is about to set one.
    watched: AtomicBool,
    stir: Notify,
    /// An append has lasted too long.
    pub append_hangs: Notify,
    /// The disk hangs, and its partitions are out of service.
    pub given_up: watch::Sender<bool>,
    pub turns: DiskTurns,
}

/// A call, until this is dropped.
#[derive(Debug)]
pub struct UnderWay {
    calls: Arc<Calls>,
    /// `None`: there were too many.
    place: Option<usize>,
}

impl UnderWay {
    /// Waits for a turn on the disk between two calls of a job. The wait does not count as a call.
    pub fn turn(&self, work: Work, wanted: usize) -> DiskTurn<'_> {
        self.calls.turns.take(work, wanted, || self.again())
    }

    /// The call has returned, and the next one of the same job follows.
    pub fn again(&self) {
        if let Some(began) = self.place.and_then(|place| self.calls.began.get(place)) {
            began.store(self.calls.now_ms(), Ordering::SeqCst);
        }
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        if let Some(began) = self.place.and_then(|place| self.calls.began.get(place)) {
            began.store(0, Ordering::Release);
        }
    }
}

impl Calls {
    pub fn new(clock: Clock) -> Self {
        Self {
            turns: DiskTurns::new(clock.clone()),
            clock,
            began: [const { AtomicU64::new(0) }; CALLS_MAX],
            watched: AtomicBool::new(false),
            stir: Notify::new(),
            append_hangs: Notify::new(),
            given_up: watch::Sender::new(false),
        }
    }

    /// A call to the disk follows.
    pub fn begin(self: &Arc<Self>) -> UnderWay {
        let now = self.now_ms();
        let is_taken = |began: &AtomicU64| began.compare_exchange(0, now, Ordering::SeqCst, Ordering::Relaxed).is_ok();
        let under_way = UnderWay { calls: Arc::clone(self), place: self.began.iter().position(is_taken) };
        if !self.watched.load(Ordering::SeqCst) && !self.watched.swap(true, Ordering::SeqCst) {
            self.stir.notify_one();
        }
        under_way
    }

    /// Whether the disk is known to hang: its partitions are out of service, and no call to it is to be begun or waited for.
    pub fn is_given_up(&self) -> bool {
        *self.given_up.borrow()
    }

    /// Returns when that is so.
    pub async fn given_up(&self) {
        // The sender is here.
        let _ = self.given_up.subscribe().wait_for(|given_up| *given_up).await;
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.clock.now().1.as_millis()).unwrap_or(u64::MAX).max(1)
    }

    /// When the call began that has lasted longest; `None`: there is none, and the next one stirs.
    pub fn oldest(&self) -> Option<Duration> {
        let look = || self.began.iter().map(|began| began.load(Ordering::SeqCst)).filter(|began| *began > 0).min();
        let oldest = look().or_else(|| {
            self.watched.store(false, Ordering::SeqCst);
            // One that began in between may have found itself watched.
            look().filter(|_| !self.watched.swap(true, Ordering::SeqCst))
        });
        oldest.map(Duration::from_millis)
    }

    /// Returns when a call has lasted for `limit`.
    pub async fn stalled(&self, limit: Duration) {
        loop {
            self.stir.notified().await;
            // Most calls are over soon, and the next one begins at once: to look each time would cost more than the calls.
            let mut look_at = self.clock.now().1 + limit;
            loop {
                self.clock.sleep_until(look_at).await;
                let now = self.clock.now().1;
                match self.oldest() {
                    None => break,
                    Some(_) if now >= look_at + LATE => look_at = now + LATE / 2,
                    Some(began) if now >= began + limit => return,
                    Some(began) => look_at = began + limit,
                }
            }
        }
    }
}

/// As [`Worker::run`], for who has `worker` to himself. `None`: `given_up` came first; the job may go on at any time, and `worker` has another thread.
pub async fn run_unless<T: Send + 'static>(
    given_up: impl Future<Output = ()>,
    worker: &Worker,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<Option<T>, JobLost> {
    tokio::select! {
        biased;
        () = given_up => {
            replace_thread(worker);
            Ok(None)
        }
        done = worker.run(job) => done.map(Some),
    }
}

/// Leaves a thread behind that may hang.
pub fn replace_thread(worker: &Worker) {
    if let Err(error) = worker.replace_thread() {
        tracing::error!(%error, "thread_not_replaced");
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn only_a_call_that_lasts_counts() {
        let clock = Clock::simulated(0);
        let calls = Arc::new(Calls::new(clock.clone()));
        let watching = Arc::clone(&calls);
        let stalled = tokio::spawn(async move {
            watching.stalled(LIMIT).await;
            watching.clock.now().1
        });
        let sleep = async |seconds| clock.sleep_until(clock.now().1 + Duration::from_secs(seconds)).await;
        sleep(1).await;
        for _ in 0..20 {
            let _under_way = calls.begin();
            sleep(7).await;
        }
        {
            let job = calls.begin();
            for _ in 0..20 {
                sleep(7).await;
                job.again();
            }
        }
        assert!(!stalled.is_finished(), "none of them took long");
        sleep(100).await;
        assert!(!calls.watched.load(Ordering::SeqCst), "nothing is under way: there is no timer");
        let began = clock.now().1;
        let _hangs = calls.begin();
        for _ in 0..20 {
            let _others = calls.begin();
            sleep(2).await;
        }
        let found = stalled.await.expect("no panic") - began;
        assert!(found >= LIMIT && found < LIMIT + Duration::from_secs(1), "{found:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_was_stopped_takes_no_call_for_one_that_hangs() {
        let clock = Clock::simulated(0);
        let calls = Arc::new(Calls::new(clock.clone()));
        let watching = Arc::clone(&calls);
        let stalled = tokio::spawn(async move { watching.stalled(LIMIT).await });
        let under_way = calls.begin();
        clock.sleep(Duration::from_secs(1)).await;
        tokio::time::advance(10 * LIMIT).await;
        clock.sleep(Duration::from_millis(10)).await;
        assert!(!stalled.is_finished());
        drop(under_way);
        clock.sleep(LIMIT).await;
        assert!(!stalled.is_finished());
        let _hangs = calls.begin();
        clock.sleep(2 * LIMIT).await;
        assert!(stalled.is_finished());
    }

    #[test]
    fn more_calls_than_are_looked_after_do_no_harm() {
        let calls = Arc::new(Calls::new(Clock::Real));
        let many: Vec<_> = (0..2 * CALLS_MAX).map(|_| calls.begin()).collect();
        assert!(calls.oldest().is_some());
        drop(many);
        assert!(calls.oldest().is_none() && calls.began.iter().all(|began| began.load(Ordering::SeqCst) == 0));
    }
}
