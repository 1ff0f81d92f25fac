//! Keeps the last connection to each broker, for work that visits many partitions in turn. Otherwise, each visit would cost a login.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use milena_engine::types::BrokerId;

use super::{Address, Peer};

/// A firewall may have forgotten an older connection, and a request on it would then wait for its timeout.
const IDLE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Idle {
    peer: Peer,
    since: Duration,
}

/// At most one idle connection for each broker.
#[derive(Debug, Default)]
pub(crate) struct IdlePeers(Mutex<BTreeMap<BrokerId, Idle>>);

impl IdlePeers {
    /// The other end may have closed the connection meanwhile.
    pub(crate) fn take(&self, broker: BrokerId, address: &Address) -> Option<Peer> {
        let Idle { peer, since } = self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&broker)?;
        let is_recent = peer.dialer.os().clock.monotonic() < since + IDLE_MAX;
        (is_recent && peer.address == *address).then_some(peer)
    }

    pub(crate) fn keep(&self, broker: BrokerId, mut peer: Peer) {
        peer.buffer = bytes::Bytes::new();
        let since = peer.dialer.os().clock.monotonic();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(broker, Idle { peer, since });
    }
}
