//! A timer for waits of a millisecond or less. The runtime's own timers round each wait up by as much as two milliseconds.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_support::lock;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;

use crate::clock::Clock;

/// Started by any thread, and awaited by one task.
#[derive(Debug)]
pub struct Timer(Kind);

#[derive(Debug)]
enum Kind {
    Kernel(AsyncFd<OwnedFd>),
    Simulated(Simulated),
}

/// Follows a simulated clock, which rounds each wait up to a whole millisecond.
#[derive(Debug)]
struct Simulated {
    clock: Clock,
    deadline: Mutex<Option<Duration>>,
    started: Notify,
}

impl Timer {
    /// Returns `None` on a system without such timers.
    ///
    /// Errors: the process has no descriptor left. Panics outside a runtime.
    pub fn new() -> io::Result<Option<Self>> {
        let Some(descriptor) = crate::sys::timer()? else { return Ok(None) };
        // SAFETY: the registration owns the descriptor, hands it out unchanged and closes it when it is dropped.
        let registered = unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE)? };
        Ok(Some(Self(Kind::Kernel(registered))))
    }

    pub(crate) fn simulated(clock: Clock) -> Self {
        Self(Kind::Simulated(Simulated { clock, deadline: Mutex::new(None), started: Notify::new() }))
    }

    /// Makes the timer expire once after `delay`, which replaces an earlier start. `delay` must not be zero.
    pub fn start(&self, delay: Duration) -> io::Result<()> {
        assert!(!delay.is_zero(), "a zero delay would stop the timer");
        match &self.0 {
            Kind::Kernel(descriptor) => crate::sys::start_timer(descriptor.get_ref(), delay),
            Kind::Simulated(timer) => {
                *timer.deadline() = Some(timer.clock.monotonic() + delay);
                timer.started.notify_one();
                Ok(())
            }
        }
    }

    /// Returns once the timer has expired since the last return. Cancel-safe.
    pub async fn expired(&self) -> io::Result<()> {
        match &self.0 {
            // Each start resets the descriptor's count, so the descriptor need not be read.
            Kind::Kernel(descriptor) => descriptor.readable().await?.clear_ready(),
            Kind::Simulated(timer) => timer.expired().await,
        }
        Ok(())
    }
}

impl Simulated {
    fn deadline(&self) -> MutexGuard<'_, Option<Duration>> {
        lock(&self.deadline)
    }

    async fn expired(&self) {
        loop {
            let deadline = *self.deadline();
            match deadline {
                None => self.started.notified().await,
                Some(deadline) if deadline > self.clock.monotonic() => _ = self.clock.timeout_at(deadline, self.started.notified()).await,
                Some(_) => {
                    *self.deadline() = None;
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_simulated_timer_expires_once_after_its_latest_start() {
        let clock = Clock::simulated(0);
        let timer = Timer::simulated(clock.clone());
        timer.start(Duration::from_millis(5)).expect("a valid delay");
        assert!(clock.timeout(Duration::from_millis(3), timer.expired()).await.is_none());
        timer.start(Duration::from_millis(5)).expect("a valid delay");
        timer.expired().await.expect("an expiry");
        assert_eq!(clock.monotonic(), Duration::from_millis(8));
        assert!(clock.timeout(Duration::from_secs(1), timer.expired()).await.is_none());
    }

    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    #[tokio::test]
    async fn each_start_expires_once() {
        let timer = Timer::new().expect("a descriptor").expect("Linux has timers");
        let delay = Duration::from_micros(300);
        for _ in 0..3 {
            let began = std::time::Instant::now();
            timer.start(delay).expect("a valid delay");
            timer.expired().await.expect("an expiry");
            assert!(began.elapsed() >= delay);
            assert!(tokio::time::timeout(Duration::from_millis(5), timer.expired()).await.is_err());
        }
    }
}
