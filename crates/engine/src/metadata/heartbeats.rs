//! Heartbeats, fencing and controlled shutdown (rules 39, 101).
//!
//! A controlled shutdown is one decision: it fences the broker, moves its leaderships and takes it out of every ISR. The broker stays
//! fenced until it registers again.

use crate::metadata::partitions::Draft;
use crate::metadata::{Broker, BrokerChange, DirectoryId, Image, LogPosition, Metadata, Record, Reply};
use crate::types::{BrokerId, Monotonic, Offset};

/// A broker's periodic report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    pub broker: BrokerId,
    pub broker_epoch: i64,
    /// The last metadata entry that the broker has applied.
    pub metadata_offset: Offset,
    pub wanted: WantedState,
    /// Log directories that have failed since the broker registered.
    pub offline_directories: Vec<DirectoryId>,
    /// Log directories that take no new replicas (KIP-1066).
    pub cordoned_directories: Vec<DirectoryId>,
    /// The broker's replicas of partitions that have no leader.
    pub positions: Vec<LogPosition>,
}

/// The state that a broker asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WantedState {
    /// It is still starting.
    Fenced,
    Serving,
    ShutDown,
}

/// A broker's state after its heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerStatus {
    pub is_caught_up: bool,
    pub is_fenced: bool,
    pub should_shut_down: bool,
}

/// What a controller observed on its own connection to a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionLoss {
    Closed,
    /// The connection closed and the broker's address refuses new ones.
    Refused,
}

/// The sender of a request is not the registered incarnation of its broker.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BrokerEpochError {
    #[error("broker {broker} is not registered")]
    NotRegistered { broker: BrokerId },
    #[error("stale epoch {asked} for broker {broker}: it is registered with epoch {current}")]
    Stale { broker: BrokerId, asked: i64, current: i64 },
}

impl Image {
    pub(super) fn check_broker_epoch(&self, broker: BrokerId, asked: i64) -> Result<&Broker, BrokerEpochError> {
        let registered = self.broker(broker).ok_or(BrokerEpochError::NotRegistered { broker })?;
        if registered.epoch == asked { Ok(registered) } else { Err(BrokerEpochError::Stale { broker, asked, current: registered.epoch }) }
    }
}

impl Metadata {
    pub(super) fn heartbeat(&mut self, now: Monotonic, ask: Heartbeat) -> (Vec<Record>, Reply) {
        let broker = match self.image.check_broker_epoch(ask.broker, ask.broker_epoch) {
            Ok(broker) => broker.clone(),
            Err(error) => return (vec![], Reply::Heartbeat(Err(error))),
        };
        let should_shut_down = ask.wanted == WantedState::ShutDown || broker.in_controlled_shutdown;
        let was_unheard = self.sessions.is_unheard(broker.id);
        let is_caught_up = self.sessions.is_caught_up(broker.id, ask.metadata_offset);
        let is_stalled = self.stalls.on_heartbeat(now, &self.image, broker.id, ask.metadata_offset) >= self.session_timeout();
        let is_fenced = should_shut_down || ask.wanted == WantedState::Fenced || is_stalled || (broker.fenced && !is_caught_up);
        if should_shut_down {
            self.sessions.remove(broker.id);
        } else {
            self.sessions.on_heartbeat(now, &self.image, broker.id);
        }
        if is_fenced && !broker.fenced {
            self.sessions.note_fenced(broker.id, self.image.offset().plus(1));
        }
        let change = BrokerChange {
            fenced: (is_fenced != broker.fenced).then_some(is_fenced),
            in_controlled_shutdown: (should_shut_down && !broker.in_controlled_shutdown).then_some(true),
            directories: remaining_directories(&broker, &ask.offline_directories),
            ..unchanged(&broker)
        };
        if !broker.directories.is_empty() && broker.directories.iter().all(|id| ask.cordoned_directories.contains(id)) {
            self.cordoned.insert(broker.id);
        } else {
            self.cordoned.remove(&broker.id);
        }
        self.positions.replace(now, &self.image, &broker, ask.positions);
        let has_changed = change != unchanged(&broker);
        let affected = if has_changed { self.affected_by(&[broker.id]) } else { self.take_pending(&[broker.id]) };
        let mut draft = self.draft();
        self.apply_impairments(&broker, &mut draft);
        if has_changed {
            draft.push(Record::BrokerChange(change));
        }
        draft.reconcile(affected, None);
        if was_unheard {
            self.resume_reassignments(broker.id, &mut draft);
        }
        self.recover_partitions(broker.id, &mut draft);
        (draft.records, Reply::Heartbeat(Ok(BrokerStatus { is_caught_up, is_fenced, should_shut_down })))
    }

    /// Ignores a loss that concerns an earlier incarnation.
    pub(super) fn lose_connection(&mut self, now: Monotonic, broker: BrokerId, epoch: i64, loss: ConnectionLoss) -> (Vec<Record>, Reply) {
        if self.image.check_broker_epoch(broker, epoch).is_ok() {
            match loss {
                ConnectionLoss::Closed => self.sessions.on_disconnected(broker),
                ConnectionLoss::Refused => self.sessions.on_dead(broker),
            }
        }
        let ended = self.end_sessions(now);
        let affected = self.affected_by(&ended);
        let mut draft = self.draft();
        draft.fence(&ended);
        draft.reconcile(affected, None);
        (draft.records, Reply::ConnectionLost)
    }

    /// Returns the unfenced brokers whose sessions have ended. The caller fences them in this decision.
    pub(super) fn end_sessions(&mut self, now: Monotonic) -> Vec<BrokerId> {
        let mut ended = self.sessions.take_ended(now);
        ended.retain(|id| self.image.broker(*id).is_some_and(|broker| !broker.fenced));
        for broker in &ended {
            self.sessions.note_fenced(*broker, self.image.offset().plus(1));
        }
        ended
    }
}

impl Draft<'_> {
    /// Fences those of `brokers` that are not fenced yet. The caller reconciles the partitions.
    pub(super) fn fence(&mut self, brokers: &[BrokerId]) {
        let unfenced = brokers.iter().filter_map(|id| self.image.broker(*id)).filter(|broker| !broker.fenced);
        let changes: Vec<_> = unfenced.map(|broker| BrokerChange { fenced: Some(true), ..unchanged(broker) }).collect();
        changes.into_iter().for_each(|change| self.push(Record::BrokerChange(change)));
    }
}

pub(super) fn unchanged(broker: &Broker) -> BrokerChange {
    BrokerChange { broker: broker.id, broker_epoch: broker.epoch, fenced: None, in_controlled_shutdown: None, directories: None }
}

/// The broker's directories without `lost`; `None` if that changes nothing. The last one stays, because a broker without any stops.
pub(super) fn remaining_directories(broker: &Broker, lost: &[DirectoryId]) -> Option<Vec<DirectoryId>> {
    let left: Vec<DirectoryId> = broker.directories.iter().copied().filter(|id| !lost.contains(id)).collect();
    (!left.is_empty() && left.len() < broker.directories.len()).then_some(left)
}
