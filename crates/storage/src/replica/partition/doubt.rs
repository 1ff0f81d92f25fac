//! A replica that should not attract clients: its broker is cut off and may have been replaced, or its disk is slow.
//!
//! A replica in doubt keeps its role and serves its followers and its committed records. It refuses writes, and readers at its end.

use std::time::Duration;

use milena_engine::metadata::{ImpairedReplica, Impairment, Partition as Published, Topic};
use milena_engine::types::{BrokerId, Monotonic, PartitionIndex, Waiter};

use super::Partition;
use crate::replica::Replicas;

/// How long each replica is named as the leader of a partition in doubt.
const TURN: Duration = Duration::from_millis(1500);
/// How long a replica whose disk was slow leads only if no other can.
const SLOW_FOR: Duration = Duration::from_secs(300);

impl Partition {
    /// See [`milena_engine::replica::state::Replica::may_be_replaced`].
    pub fn may_be_replaced(&self, now: Monotonic, silence: Duration, published: &Published) -> bool {
        self.lock().is_ok_and(|state| state.replica.may_be_replaced(now, silence, published))
    }

    /// Whether newer records may exist that this replica will not get. A follower whose leader is gone soon has a new one, and a consumer
    /// that it sent away meanwhile would wait for the lost leader until its own timeout.
    pub fn is_cut_off(&self, replicas: &Replicas) -> bool {
        let is_cut = |leader: BrokerId| replicas.node.cluster.is_lastingly_cut_from(leader);
        if self.is_leader() { self.is_in_doubt() } else { self.following().is_some_and(is_cut) }
    }

    /// Waiters to wake are added to `woken`.
    pub fn set_doubt(&self, is_in_doubt: bool, woken: &mut Vec<Waiter>) {
        if !self.status.replace_doubt(is_in_doubt)
            && is_in_doubt
            && let Ok(mut guard) = self.lock()
        {
            let state = &mut *guard;
            state.released.clear();
            state.replica.wake_acks(&mut state.released);
            woken.append(&mut state.released.wake);
        }
    }

    /// The number of consecutive calls at which this leader's disk has held the partition back.
    pub fn check_disk(&self) -> u32 {
        self.lock().map_or(0, |mut guard| {
            let state = &mut *guard;
            state.replica.on_disk_check(&state.log)
        })
    }
}

impl Replicas {
    /// The leader to name to a client.
    ///
    /// For a partition in doubt, that is each replica in turn, and this one last. Whichever the client reaches has newer metadata, with
    /// a leader epoch that outranks this broker's. If it reaches none, it can still read what this replica has.
    pub fn leader_for_clients(&self, topic: &Topic, index: PartitionIndex, published: &Published) -> Option<BrokerId> {
        let me = self.node.id();
        let Some(since) = self.replication.doubted_since().filter(|_| published.leader == Some(me)) else { return published.leader };
        let hosted = self.partitions.hosted();
        if !hosted.by_id(topic.id).and_then(|it| it.partition(index)).is_some_and(|partition| partition.is_in_doubt()) {
            return published.leader;
        }
        let turn = usize::try_from((self.node.monotonic() - since).as_millis() / TURN.as_millis()).unwrap_or(0);
        let others = published.isr.iter().chain(&published.elr).copied().filter(|id| *id != me);
        others.clone().chain([me]).nth(turn % (others.count() + 1))
    }

    /// Asks the controller to move the leadership of `partition` away.
    pub fn note_slow(&self, partition: &Partition, now: Monotonic) {
        let mut slow = self.replication.slow();
        if slow.insert(partition.key(), now + SLOW_FOR).is_none() {
            if slow.len() == 1 {
                let hint = "its followers store records faster; leadership moves to them";
                tracing::warn!(topic = %partition.topic, partition = partition.index.get(), hint, "leader_disk_slow");
            }
            self.node.cluster.heartbeat_now();
        }
    }

    /// The replicas whose disks were slow recently.
    pub fn slow_replicas(&self) -> Vec<ImpairedReplica> {
        let (mut slow, now) = (self.replication.slow(), self.node.monotonic());
        slow.retain(|_, until| now < *until);
        slow.keys().map(|key| (key.topic, key.partition, Impairment::Slow)).collect()
    }
}
