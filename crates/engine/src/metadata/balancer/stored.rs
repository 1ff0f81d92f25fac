//! The balancer's moves in progress, stored as a cluster-wide dynamic option so that they survive a controller failover.
//!
//! ```text
//! moves = move { ";" move }
//! move  = TOPIC-PARTITION FROM>TO REASON LIMIT WRITE_RATE        orders-3 1,2,3>1,2,5 replace 52428800 1000
//! ```
//!
//! Brokers derive their throttles from this list, so a throttle ends with its move. Earlier releases ignore the option.

use std::fmt;

use milena_config::dynamic::BALANCER_MOVES;

use crate::balance::{Move, Reason};
use crate::metadata::{ConfigResource, Image};

/// A reassignment that the balancer started.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OwnedMove {
    pub change: Move,
    /// `milena.balancer.bytes.per.second` on the active controller.
    pub limit: u64,
    /// The partition's write rate, which a new replica must copy in addition to its backlog.
    pub write_rate: u64,
}

impl OwnedMove {
    /// Parses the option's value, and skips what it does not understand.
    pub fn parse_all(text: &str) -> Vec<Self> {
        text.split(';').filter_map(Self::parse).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let ((topic, index), (from, to)) = (words.next()?.rsplit_once('-')?, words.next()?.split_once('>')?);
        let ids = |list: &str| list.split(',').map(|id| id.parse().ok()).collect::<Option<Vec<i32>>>();
        let change =
            Move { topic: topic.into(), index: index.parse().ok()?, from: ids(from)?, to: ids(to)?, reason: Reason::named(words.next()?)? };
        Some(Self { change, limit: words.next()?.parse().ok()?, write_rate: words.next()?.parse().ok()? })
    }
}

impl fmt::Display for OwnedMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { change: Move { topic, index, from, to, reason }, limit, write_rate } = self;
        let ids = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        write!(f, "{topic}-{index} {}>{} {} {limit} {write_rate}", ids(from), ids(to), reason.name())
    }
}

/// `None` if there are no moves.
pub(super) fn encode(moves: &[OwnedMove]) -> Option<String> {
    (!moves.is_empty()).then(|| moves.iter().map(OwnedMove::to_string).collect::<Vec<_>>().join(";"))
}

impl Image {
    /// The reassignments that the balancer started and has not seen end.
    pub fn balancer_moves(&self) -> Vec<OwnedMove> {
        self.cluster_option(BALANCER_MOVES).map(OwnedMove::parse_all).unwrap_or_default()
    }

    pub(super) fn cluster_option(&self, name: &str) -> Option<&str> {
        self.configs(&ConfigResource::cluster())?.get(name).map(String::as_str)
    }
}
