//! Pipelined replication: a follower with a distant leader or a slow disk keeps several fetches in flight.
//!
//! The fetch offset remains the acknowledgement of durable records. The leader keeps a [`Cursor`] per partition and continues after
//! what it has already sent. The follower measures the [`RoundTrip`] and spreads its requests over it.

use std::time::Duration;

use super::fetch_session::Want;
use crate::types::{LeaderEpoch, Offset};

/// Requests per round trip. Each adds to the CPU time, and records wait for the next one.
pub const REQUESTS_PER_ROUND_TRIP: u32 = 8;
/// Below this round trip, one request in flight is as fast and costs less CPU time.
const PIPELINED_FROM: Duration = Duration::from_millis(4);
/// A nearby follower sends a request when a write completes, so this only bounds the cost of a missed wake-up.
const NEARBY_PACE: Duration = Duration::from_millis(20);
const SAMPLES: usize = 8;

/// What a leader has sent of one partition beyond the follower's fetch offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Cursor {
    /// Nothing.
    #[default]
    AtFetchOffset,
    /// Everything below `end`, in `leader_epoch`. The last record has `last_epoch`.
    SentTo { leader_epoch: i32, end: Offset, last_epoch: LeaderEpoch },
    /// Records from `start` up to a size limit, so the leader does not know where they end.
    SentFrom { leader_epoch: i32, start: Offset },
}

/// The end of what a follower has written, which it reports for a topic with `durability=majority` while that is not durable yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    pub end: Offset,
    /// The epoch of the last written record.
    pub last_epoch: LeaderEpoch,
}

impl Cursor {
    /// The cursor once the follower has reported `written`, which shows where the records end that it got last.
    pub fn with(self, written: Written) -> Self {
        match self {
            Self::SentFrom { leader_epoch, start } if written.end > start => {
                Self::SentTo { leader_epoch, end: written.end, last_epoch: written.last_epoch }
            }
            Self::AtFetchOffset | Self::SentTo { .. } | Self::SentFrom { .. } => self,
        }
    }

    /// What to read for a follower that has acknowledged `want`. A `max_bytes` of 0 means nothing, not even one batch.
    pub fn next(self, want: Want) -> Want {
        match self {
            Self::SentTo { leader_epoch, end, last_epoch } if leader_epoch == want.current_leader_epoch && end > want.fetch_offset => {
                Want { fetch_offset: end, last_fetched_epoch: last_epoch.get(), ..want }
            }
            Self::SentFrom { leader_epoch, start } if leader_epoch == want.current_leader_epoch && start >= want.fetch_offset => {
                Want { max_bytes: 0, ..want }
            }
            Self::AtFetchOffset | Self::SentTo { .. } | Self::SentFrom { .. } => want,
        }
    }
}

/// The network's share of a follower's latest fetches.
#[derive(Debug, Default)]
pub struct RoundTrip {
    samples: [Duration; SAMPLES],
    next: usize,
}

impl RoundTrip {
    /// Records a fetch that took `elapsed`, of which the leader held it for `held`.
    pub fn on_response(&mut self, elapsed: Duration, held: Duration) {
        self.samples[self.next] = elapsed.saturating_sub(held);
        self.next = (self.next + 1) % SAMPLES;
    }

    /// The shortest recent round trip, which excludes queueing. It is zero until there are enough samples.
    pub fn get(&self) -> Duration {
        self.samples.iter().copied().min().unwrap_or_default()
    }

    /// Only a leader that supports pipelining provides samples.
    pub fn is_known(&self) -> bool {
        self.samples.iter().any(|sample| !sample.is_zero())
    }

    pub fn is_worth_pipelining(&self) -> bool {
        self.get() >= PIPELINED_FROM
    }

    /// The pause between two pipelined requests.
    pub fn pace(&self) -> Duration {
        if self.is_worth_pipelining() { self.get() / REQUESTS_PER_ROUND_TRIP } else { NEARBY_PACE }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn want(offset: i64, leader_epoch: i32) -> Want {
        Want { fetch_offset: Offset(offset), max_bytes: 100, current_leader_epoch: leader_epoch, last_fetched_epoch: 1 }
    }

    #[test]
    fn a_leader_continues_only_where_it_knows_the_end() {
        let sent_to = Cursor::SentTo { leader_epoch: 3, end: Offset(20), last_epoch: LeaderEpoch(2) };
        let sent_from = Cursor::SentFrom { leader_epoch: 3, start: Offset(10) };
        for (cursor, acknowledged, expected) in [
            (Cursor::AtFetchOffset, want(5, 3), want(5, 3)),
            (sent_to, want(5, 3), Want { last_fetched_epoch: 2, ..want(20, 3) }),
            (sent_to, want(20, 3), want(20, 3)),
            (sent_to, want(5, 4), want(5, 4)),
            (sent_from, want(5, 3), Want { max_bytes: 0, ..want(5, 3) }),
            (sent_from, want(10, 3), Want { max_bytes: 0, ..want(10, 3) }),
            (sent_from, want(11, 3), want(11, 3)),
            (sent_from, want(10, 4), want(10, 4)),
        ] {
            assert_eq!(cursor.next(acknowledged), expected, "{cursor:?}");
        }
    }

    #[test]
    fn one_fast_response_ends_pipelining() {
        let (mut round_trip, ms) = (RoundTrip::default(), Duration::from_millis);
        for _ in 0..SAMPLES {
            assert!(!round_trip.is_worth_pipelining());
            round_trip.on_response(ms(540), ms(500));
        }
        assert_eq!((round_trip.is_worth_pipelining(), round_trip.pace()), (true, ms(5)));
        round_trip.on_response(ms(501), ms(500));
        assert!(!round_trip.is_worth_pipelining());
    }
}
