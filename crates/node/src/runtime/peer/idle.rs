//! Keeps the last connection to each broker, for work that visits many partitions in turn. Otherwise, each visit would cost a login.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use milena_engine::types::BrokerId;
use milena_support::lock;

use super::{Address, Peer};

/// A firewall may have forgotten an older connection, and a request on it would then wait for its timeout.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// A connection between two uses.
#[derive(Debug)]
pub struct Idle {
    peer: Peer,
    since: Duration,
}

impl Idle {
    pub fn new(peer: Peer) -> Self {
        Self { since: peer.dialer.os().clock.monotonic(), peer }
    }

    /// The connection, if it leads to `address` and is recent enough to trust. The other end may still have closed it.
    pub fn reuse(self, address: &Address) -> Option<Peer> {
        let is_recent = self.peer.dialer.os().clock.monotonic() < self.since + IDLE_MAX;
        (is_recent && self.peer.address == *address).then_some(self.peer)
    }
}

/// At most one idle connection for each broker.
#[derive(Debug, Default)]
pub struct IdlePeers(Mutex<BTreeMap<BrokerId, Idle>>);

impl IdlePeers {
    /// The other end may have closed the connection meanwhile.
    pub fn take(&self, broker: BrokerId, address: &Address) -> Option<Peer> {
        lock(&self.0).remove(&broker)?.reuse(address)
    }

    pub fn keep(&self, broker: BrokerId, mut peer: Peer) {
        peer.buffer = bytes::Bytes::new();
        lock(&self.0).insert(broker, Idle::new(peer));
    }
}
