//! How long a fetcher waits for a response before it opens a new connection.
//!
//! A firewall that has lost its state drops the packets of established connections only, so the first timeout is short. It doubles with
//! each expiry, so a large response on a slow link still arrives.

use std::time::Duration;

use milena_engine::types::Monotonic;

/// The timeout halves again after this long without an expiry.
const CALM: Duration = Duration::from_secs(300);
const DOUBLINGS_MAX: u32 = 8;

#[derive(Debug)]
pub(crate) struct Patience {
    /// `None` if stalls are not detected.
    stall: Option<Duration>,
    doublings: u32,
    changed_at: Monotonic,
}

impl Patience {
    pub(crate) fn new(stall: Option<Duration>) -> Self {
        Self { stall, doublings: 0, changed_at: Monotonic::default() }
    }

    pub(crate) fn timeout(&mut self, now: Monotonic) -> Duration {
        if self.is_raised() && now - self.changed_at >= CALM {
            (self.doublings, self.changed_at) = (self.doublings - 1, now);
        }
        self.stall.map_or(Duration::MAX, |stall| stall * (1 << self.doublings))
    }

    pub(crate) fn on_timeout(&mut self, now: Monotonic) {
        (self.doublings, self.changed_at) = ((self.doublings + u32::from(self.stall.is_some())).min(DOUBLINGS_MAX), now);
    }

    /// Whether a fetch has timed out recently.
    pub(crate) fn is_raised(&self) -> bool {
        self.doublings > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_doubles_at_each_expiry_and_recovers_slowly() {
        let (mut patience, at) = (Patience::new(Some(Duration::from_secs(2))), |seconds| Monotonic(Duration::from_secs(seconds)));
        assert_eq!(patience.timeout(at(0)).as_secs(), 2);
        [2, 6].into_iter().for_each(|seconds| patience.on_timeout(at(seconds)));
        assert_eq!([10, 306, 400, 606, 2000].map(|seconds| patience.timeout(at(seconds)).as_secs()), [8, 4, 4, 2, 2]);
    }
}
