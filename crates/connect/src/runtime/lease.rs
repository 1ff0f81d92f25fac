//! The time for which a worker may assume that no other worker runs its jobs.
//!
//! A frozen or isolated worker learns only later that it was replaced. Its jobs therefore stand still once its last confirmed heartbeat is
//! older than the session timeout. They go on if the coordinator confirms the membership, and otherwise end without a flush.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use milena_support::lock;
use tokio::time::{Instant, sleep_until};

use crate::{Error, Result};

/// How often a job that stands still checks the lease.
const RENEWAL_POLL: Duration = Duration::from_millis(20);
/// How often a running job notes that its thread is not frozen.
const TICK: Duration = Duration::from_secs(1);

/// That of a worker without a group never expires.
#[derive(Default)]
pub(crate) struct Lease(Mutex<State>);

#[derive(Default, Clone, Copy)]
struct State {
    /// It increases whenever the worker loses its jobs.
    term: u64,
    expires_at: Option<Instant>,
    duration: Option<Duration>,
}

/// One job's share of the lease.
pub(super) struct Tenure<'a> {
    pub(super) lease: &'a Lease,
    /// The term in which the job was started.
    pub(super) term: u64,
    /// How long a sink's thread may stand still before its consumer can have lost its partitions.
    pub(super) max_pause: Option<Duration>,
}

impl Lease {
    /// The coordinator has answered a request that was `sent` then.
    pub(super) fn renew(&self, sent: Instant, duration: Duration) {
        let mut state = lock(&self.0);
        state.expires_at = Some(sent + duration);
        state.duration = Some(duration);
    }

    pub(super) fn revoke(&self) {
        let mut state = lock(&self.0);
        state.term += 1;
        state.expires_at = Some(Instant::now());
    }

    pub(super) fn term(&self) -> u64 {
        lock(&self.0).term
    }

    pub(super) fn duration(&self) -> Option<Duration> {
        lock(&self.0).duration
    }
}

impl Tenure<'_> {
    /// Runs `work`, and with it the other tasks of this thread's runtime, only while the lease holds.
    pub(super) async fn guard(&self, work: impl Future<Output = Result<()>>, is_stopping: impl Fn() -> bool) -> Result<()> {
        let mut work = pin!(work);
        let mut checked_at = Instant::now();
        let mut timer = pin!(sleep_until(checked_at));
        poll_fn(|context| {
            self.hold(&mut checked_at, &is_stopping)?;
            if let Poll::Ready(result) = work.as_mut().poll(context) {
                return Poll::Ready(result);
            }
            // The clients send what `work` has queued only after this poll.
            let expires_at = self.hold(&mut checked_at, &is_stopping)?;
            while timer.as_mut().poll(context).is_ready() {
                let tick = Instant::now() + TICK;
                timer.as_mut().reset(expires_at.filter(|at| *at > Instant::now()).map_or(tick, |at| at.min(tick)));
            }
            Poll::Pending
        })
        .await
    }

    /// Blocks the thread while the lease has expired, and returns when it will expire next.
    fn hold(&self, checked_at: &mut Instant, is_stopping: impl Fn() -> bool) -> Result<Option<Instant>> {
        loop {
            let State { term, expires_at, .. } = *lock(&self.lease.0);
            let now = Instant::now();
            let has_expired = expires_at.is_some_and(|at| now >= at);
            if term != self.term || has_expired && is_stopping() {
                return Err(Error::retriable("the worker's membership has expired, so the task discarded what it had not written"));
            }
            if self.max_pause.is_some_and(|limit| now - *checked_at > limit) {
                let pause = (now - *checked_at).as_secs();
                return Err(Error::retriable(format_args!("the task stood still for {pause} s, so another may have its partitions")));
            }
            if !has_expired {
                *checked_at = now;
                return Ok(expires_at);
            }
            std::thread::sleep(RENEWAL_POLL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    const SHORT: Duration = Duration::from_millis(50);

    /// Runs a job that queues a write and is then frozen beyond its lease. Returns its result, and whether the write was sent.
    fn freeze(max_pause: Option<Duration>, meanwhile: impl FnOnce(&Lease) + Send) -> (Result<()>, bool) {
        let lease = Lease::default();
        lease.renew(Instant::now(), Duration::from_secs(60));
        let tenure = Tenure { lease: &lease, term: lease.term(), max_pause };
        let is_sent = Arc::new(AtomicBool::new(false));
        let (thawed, thaw) = std::sync::mpsc::channel();
        let work = async {
            let is_sent = is_sent.clone();
            let write = tokio::spawn(async move { is_sent.store(true, Ordering::SeqCst) });
            lease.renew(Instant::now(), SHORT);
            std::thread::sleep(SHORT * 2);
            thawed.send(()).unwrap();
            write.await.map_err(Error::failed)
        };
        let result = std::thread::scope(|scope| {
            let lease = &lease;
            scope.spawn(move || thaw.recv().map(|()| meanwhile(lease)));
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(tenure.guard(work, || false))
        });
        (result, is_sent.load(Ordering::SeqCst))
    }

    #[test]
    fn a_job_goes_on_only_if_its_lease_is_renewed() {
        let renew = |lease: &Lease| lease.renew(Instant::now(), Duration::from_secs(60));
        assert_eq!(freeze(None, renew), (Ok(()), true));
        let rejoin = |lease: &Lease| {
            lease.revoke();
            renew(lease);
        };
        assert!(matches!(freeze(None, rejoin), (Err(_), false)));
        assert!(matches!(freeze(Some(SHORT), renew), (Err(_), false)));
    }
}
