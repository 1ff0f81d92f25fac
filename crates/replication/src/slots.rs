//! The partitions of one fetcher: what each asks of the leader, and what each does with its part of a response.
//!
//! A request considers only the active partitions, which are those with a recent response or unfinished work. A sweep over all of them,
//! once per `replica.fetch.wait.max.ms`, finds the changes that no response announces.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_config::broker_config::ReplicationConfig;
use milena_config::throttle::Throttle as Side;
use milena_engine::disk::Writer;
use milena_engine::journal::Key;
use milena_engine::log::Epochs;
use milena_engine::replica::follower::{self, Fetched, InvalidRecords};
use milena_engine::replica::transit::RESPONSE_BYTES_MAX;
use milena_engine::types::{BrokerId, LeaderEpoch, Monotonic, Offset, PartitionIndex, Timestamp, TopicId, Waiter};
use milena_node::runtime::YIELD_BYTES;
use milena_protocol::extensions;
use milena_protocol::messages::fetch_request::{FetchPartition, FetchRequest};
use milena_protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use milena_protocol::{ErrorCode, Records};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::following::{Position, Readiness, Response};
use milena_storage::replica::partition::turn::Turns;
use milena_storage::replica::peers::{Action, Peers};
use milena_storage::replica::pipeline::{start_in, written_field};
use tokio::task::JoinSet;

use super::backoff::Backoff;
use super::claims::{Assigned, Claim, Departures, HandOver};
use super::lane::RouteSet;
use super::route::{Route, Routes};
use super::session::Session;

/// How soon a partition that is throttled or flushing is considered again.
const RECHECK: Duration = Duration::from_millis(50);
/// Further reports wait for the next failed fetch.
const REPORTS_MAX: usize = 8;

pub(crate) struct Slots {
    replicas: Arc<Replicas>,
    leader: BrokerId,
    config: ReplicationConfig,
    /// What a partition asks for unless it is throttled.
    unthrottled_max_bytes: i32,
    waiter: Waiter,
    slots: BTreeMap<Key, Slot>,
    active: BTreeSet<Key>,
    swept_at: Monotonic,
    is_catch_up_paused: bool,
    /// As of the last sweep and the partitions added since.
    has_majority: bool,
    /// As of the last request.
    routes: Routes,
    route: Route,
    /// The other routes that its partitions belong on, as of the last sweep and the requests since.
    awaited: RouteSet,
    departures: Departures,
    /// The partitions that were appended to and may not be durable yet.
    flushing: BTreeSet<Key>,
    turns: Turns,
    applied_since_yield: usize,
    /// Reports of invalid batches that are on their way to the leader.
    reports: JoinSet<()>,
}

struct Slot {
    partition: Arc<Partition>,
    claim: Claim,
    /// The leader epoch of its first request. A later epoch replaces the slot.
    leader_epoch: Option<LeaderEpoch>,
    /// The position that the leader knows. `None` while the partition is left out.
    sent: Option<Position>,
    /// The number of the first request with that position.
    sent_in: u64,
    /// The log end, which is beyond `sent` while pipelined appends are not acknowledged.
    appended_to: Offset,
    is_throttled: bool,
    backoff: Backoff,
}

/// The request that is being built.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Next {
    pub(crate) number: u64,
    /// The leader continues after what it has sent, so partitions that are flushing stay in the session.
    pub(crate) continues: bool,
}

/// What follows from a request.
#[derive(Debug, Default)]
pub(crate) struct Prepared {
    /// When a partition that it leaves out is due.
    pub(crate) recheck: Option<Monotonic>,
    /// It includes a partition whose last append it cannot acknowledge yet.
    pub(crate) owes_acknowledgement: bool,
}

/// What became of a response's records.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    pub(crate) has_appended: bool,
    /// Some of those records count for a commit before they are durable.
    pub(crate) has_written: bool,
    /// The leader must not continue after this response.
    pub(crate) has_discarded: bool,
}

#[derive(Debug, thiserror::Error)]
enum PartitionError {
    #[error("the leader responded with {}", error_name(*.0))]
    Refused(i16),
    #[error(transparent)]
    Records(#[from] InvalidRecords),
    #[error("the leader refused the fetch offset without naming an earlier one, or lacks committed records")]
    Inconsistent,
    #[error("this broker's disk is full")]
    DiskFull,
}

pub(crate) fn error_name(code: i16) -> &'static str {
    ErrorCode::from_i16(code).map_or("an unknown error", |error| error.name())
}

impl Slots {
    /// `waiter` is woken when a partition has finished flushing.
    pub(crate) fn new(replicas: Arc<Replicas>, leader: BrokerId, waiter: Waiter, route: Route) -> Self {
        let config = replicas.node.config.replication();
        Self {
            leader,
            unthrottled_max_bytes: match route {
                Route::Direct | Route::Bulk | Route::CatchUp => config.fetch_max_bytes,
                // One response must hold all that arrives in an interval.
                Route::Store => config.fetch_max_bytes.max(RESPONSE_BYTES_MAX),
            },
            config,
            waiter,
            slots: BTreeMap::new(),
            active: BTreeSet::new(),
            swept_at: Monotonic::default(),
            is_catch_up_paused: false,
            has_majority: false,
            routes: Routes::default(),
            route,
            awaited: RouteSet::default(),
            departures: Departures::default(),
            flushing: BTreeSet::new(),
            turns: Turns::of(&replicas),
            applied_since_yield: 0,
            reports: JoinSet::new(),
            replicas,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether a partition's commits count what this follower has only written.
    pub(crate) fn has_majority(&self) -> bool {
        self.has_majority
    }

    /// The next request includes `partition`. Returns `false` if it replaces a slot, in which case the caller resets the session: the
    /// leader would not repeat what it has told the former slot.
    pub(crate) fn add(&mut self, Assigned { partition, claim }: Assigned) -> bool {
        // A partition that was queued before its truncation may arrive after its replacement.
        if partition.is_out_of_service() {
            return true;
        }
        let key = Key { topic: partition.topic_id, partition: partition.index };
        self.has_majority |= partition.commits_by_majority();
        claim.set_on_end(None);
        let backoff = Backoff::default();
        let slot =
            Slot { partition, claim, leader_epoch: None, sent: None, sent_in: 0, appended_to: Offset::NONE, is_throttled: false, backoff };
        self.active.insert(key);
        self.slots.insert(key, slot).is_none()
    }

    /// See [`Departures::release`].
    pub(crate) fn release_departed(&mut self, oldest_in_flight: Option<u64>) {
        self.departures.release(oldest_in_flight);
    }

    /// The routes that its partitions wait for. Those on the bulk and catch-up routes keep the direct one open, to be able to return to it.
    pub(crate) fn awaited(&self) -> RouteSet {
        if self.slots.is_empty() {
            return RouteSet::default();
        }
        let mut awaited = self.awaited;
        if matches!(self.route, Route::Bulk | Route::CatchUp) {
            awaited.insert(Route::Direct);
        }
        awaited
    }

    /// Whether an append is not durable yet.
    pub(crate) fn is_flushing(&mut self) -> bool {
        while let Some(key) = self.flushing.last() {
            let readiness = self.slots.get(key).map(|slot| slot.partition.readiness(&self.replicas, self.leader, self.waiter));
            if matches!(readiness, Some(Readiness::Flushing(_))) {
                return true;
            }
            self.flushing.pop_last();
        }
        false
    }

    /// Makes [`Slots::is_flushing`] ignore the appends so far.
    pub(crate) fn forget_flushes(&mut self) {
        self.flushing.clear();
    }

    /// Whether a directory has begun to pause the replicas that catch up. No response announces that to those that wait for their turn.
    fn catch_up_begins_pause(&mut self) -> bool {
        let pauses = self.replicas.log_directories.journals().any(|journal| journal.has_backlog_of(Writer::CatchUp));
        !std::mem::replace(&mut self.is_catch_up_paused, pauses) && pauses
    }

    /// Adds what has changed to `request`, and drops the partitions that are gone or belong on another route.
    pub(crate) fn prepare(&mut self, session: &mut Session, request: &mut FetchRequest, next: Next, routes: Routes) -> Prepared {
        let needs_sweep = self.catch_up_begins_pause() || routes != self.routes;
        self.routes = routes;
        let Self { replicas, leader, config, unthrottled_max_bytes, waiter, slots, active, swept_at, routes, departures, .. } = self;
        let (now, mut prepared) = (replicas.node.monotonic(), Prepared::default());
        let is_first = !session.is_open();
        let sweeps = is_first || needs_sweep || now - *swept_at >= config.fetch_wait_max;
        let mut awaited = if sweeps { RouteSet::default() } else { self.awaited };
        // Returns whether the partition stays active, or `None` if it is gone.
        let mut update = |key: Key, slot: &mut Slot, was_active: bool| {
            let is_on_route = slot.stays_on_route(routes, &mut awaited);
            if !was_active && !is_first && is_on_route && slot.is_unchanged() {
                return Some(false);
            }
            let readiness = slot.watch_readiness(replicas, *leader, *waiter);
            if readiness == Readiness::Gone || !is_on_route {
                session.update(request, key, None);
                slot.claim.set_on_end((readiness != Readiness::Gone).then(|| slot.hand_over(replicas)));
                departures.add(next.number, slot.claim.clone());
                return None;
            }
            let allowance = replicas.allowance(Side::Follower, &slot.partition, replicas.node.id());
            let (sent, due) = match readiness {
                Readiness::Ready(_) if slot.backoff.until() > now => (None, Some(slot.backoff.until())),
                Readiness::Ready(position) if allowance != Some(0) => (Some(position), None),
                Readiness::Flushing(position) if next.continues && slot.sent.is_some() => (Some(position), None),
                _ => (None, Some(now + RECHECK)),
            };
            let is_ahead = sent.is_some() && matches!(readiness, Readiness::Flushing(_));
            // An in-sync replica always fetches once it has flushed. Replicas that catch up are too many for that.
            let may_pause = is_ahead || (next.continues && sent.is_some() && slot.partition.writer() == Writer::CatchUp);
            let is_paused = may_pause && (allowance == Some(0) || slot.partition.pause().is_some());
            let due = due.or((is_paused && !is_ahead).then_some(now + RECHECK));
            prepared.recheck = prepared.recheck.into_iter().chain(due).min();
            prepared.owes_acknowledgement |= is_ahead;
            if was_active || slot.sent != sent || is_first || is_paused {
                let limit = if allowance.is_some() { config.fetch_max_bytes } else { *unthrottled_max_bytes };
                let max_bytes = if is_paused { 0 } else { limit };
                session.update(request, key, sent.map(|position| slot.wanted(position, max_bytes, is_ahead)));
            }
            if slot.sent != sent {
                (slot.sent, slot.sent_in) = (sent, next.number);
            }
            slot.appended_to = if is_ahead { slot.appended_to } else { Offset::NONE };
            slot.is_throttled = allowance.is_some();
            Some(sent.is_none() || is_ahead || is_paused || slot.is_throttled)
        };
        if sweeps {
            let were_active = std::mem::take(active);
            *swept_at = now;
            slots.retain(|key, slot| {
                let stays_active = update(*key, slot, were_active.contains(key));
                active.extend((stays_active == Some(true)).then_some(*key));
                stays_active.is_some()
            });
            self.has_majority = slots.values().any(|slot| slot.partition.commits_by_majority());
        } else {
            active.retain(|key| {
                let stays_active = slots.get_mut(key).and_then(|slot| update(*key, slot, true));
                if stays_active.is_none() {
                    slots.remove(key);
                }
                stays_active == Some(true)
            });
        }
        self.awaited = awaited;
        prepared
    }

    /// Applies the response to the request with `number`. `frame` holds its records. Not cancel-safe.
    ///
    /// It yields between the partitions of a large response. It holds no append turn then, and each partition checks its own position.
    pub(crate) async fn apply(&mut self, number: u64, response: &FetchResponse, frame: &[u8]) -> Applied {
        let mut applied = Applied::default();
        for topic in &response.responses {
            for data in &topic.partitions {
                self.yield_if_due(frame).await;
                self.applied_since_yield += records_of(data).len();
                let key = Key { topic: TopicId(topic.topic_id.0), partition: PartitionIndex(data.partition_index) };
                let result = self.apply_to(key, number, data, frame);
                let has_appended = matches!(result, Ok(true));
                applied.has_appended |= has_appended;
                // The leader forgets its cursor with a partition that has departed.
                let Some(slot) = self.slots.get_mut(&key) else { continue };
                applied.has_discarded |= !has_appended && !records_of(data).is_empty();
                self.active.insert(key);
                if has_appended {
                    self.flushing.insert(key);
                    applied.has_written |= slot.partition.commits_by_majority();
                }
                match result {
                    Ok(_) if data.error_code != 0 => {}
                    Ok(_) => slot.backoff = Backoff::default(),
                    Err(error) => {
                        slot.sent = None;
                        if slot.backoff.fail(self.replicas.node.monotonic(), self.config.fetch_backoff) {
                            let (topic, partition) = (&*slot.partition.topic, data.partition_index);
                            tracing::warn!(leader = self.leader.get(), topic, partition, %error, "replica_fetch_failed");
                        }
                    }
                }
            }
        }
        self.turns.perform(frame, &self.replicas);
        self.yield_if_due(frame).await;
        applied
    }

    async fn yield_if_due(&mut self, frame: &[u8]) {
        if self.applied_since_yield >= YIELD_BYTES {
            self.applied_since_yield = 0;
            self.turns.perform(frame, &self.replicas);
            tokio::task::yield_now().await;
        }
    }

    /// Returns whether it appended records.
    fn apply_to(&mut self, key: Key, number: u64, data: &PartitionData, frame: &[u8]) -> Result<bool, PartitionError> {
        let Self { replicas, slots, turns, .. } = self;
        let Some((named, slot)) = slots.get_mut(&key).and_then(|slot| Some((slot.sent?, slot))) else { return Ok(false) };
        let sent = named.extended_to(slot.appended_to);
        if data.error_code != 0 || data.diverging_epoch.end_offset >= 0 {
            // It may concern an earlier position. The leader repeats it in every response.
            let is_outdated = sent != named || number < slot.sent_in;
            return if is_outdated { Ok(false) } else { slot.on_refusal(replicas, sent, data).map(|()| false) };
        }
        if offset_in_extension(data).is_some_and(|purged_to| slot.partition.on_leader_purged(replicas, purged_to)) {
            return Ok(false);
        }
        let bytes = records_of(data);
        let applies = match start_in(&data.unknown_tagged_fields) {
            Some(start) => start == sent.fetch_offset && slot.partition.is_at(sent),
            None => bytes.is_empty() || (sent == named && number >= slot.sent_in),
        };
        if !applies {
            return Ok(false);
        }
        if let Some(compacted_to) = compaction_in(data) {
            slot.partition.on_leader_compacted(replicas, compacted_to);
        }
        let verified = Fetched::verify(bytes, sent.leader_epoch);
        if verified.is_err() {
            slot.report_invalid(replicas, self.leader, sent.fetch_offset, &mut self.reports);
        }
        let records = verified?;
        let is_stalled = records.is_some() && !slot.partition.takes_copies();
        let records = records.filter(|_| !is_stalled);
        if let Some(records) = records {
            replicas.node.metrics.replication_fetched_bytes.add(bytes.len() as u64);
            slot.appended_to = records.end;
        }
        if slot.is_throttled {
            replicas.throttles.charge(Side::Follower, bytes.len() as u64);
        }
        let (high_watermark, log_start) = (Offset(data.high_watermark), Offset(data.log_start_offset));
        let response = Response { records, frame, high_watermark, log_start, arrived: arrival_in(data) };
        consistent(slot.partition.copy(replicas, (replicas.node.now(), self.waiter), (sent, response), &epochs_in(data), turns))?;
        if is_stalled {
            slot.partition.on_stalled(replicas);
            return Err(PartitionError::DiskFull);
        }
        Ok(records.is_some())
    }
}

fn consistent(has_effect: bool) -> Result<(), PartitionError> {
    if has_effect { Ok(()) } else { Err(PartitionError::Inconsistent) }
}

fn records_of(data: &PartitionData) -> &[u8] {
    if let Records::Bytes(bytes) = &data.records { bytes } else { &[] }
}

/// The bytes of records that `response` has for each topic with records.
pub(crate) fn bytes_by_topic(response: &FetchResponse) -> Vec<(TopicId, usize)> {
    let bytes_of = |topic: &FetchableTopicResponse| topic.partitions.iter().map(|data| records_of(data).len()).sum();
    let parts = response.responses.iter().map(|topic| (TopicId(topic.topic_id.0), bytes_of(topic)));
    parts.filter(|(_, bytes)| *bytes > 0).collect()
}

/// The offset that a Milena leader adds to a partition's response.
fn offset_in_extension(data: &PartitionData) -> Option<Offset> {
    Some(Offset(i64::from_be_bytes(extensions::CONTINUATION.find(&data.unknown_tagged_fields)?[..].try_into().ok()?)))
}

fn compaction_in(data: &PartitionData) -> Option<Offset> {
    Some(Offset(i64::from_be_bytes(extensions::COMPACTED_TO.find(&data.unknown_tagged_fields)?[..].try_into().ok()?)))
}

pub fn arrival_in(data: &PartitionData) -> Option<Timestamp> {
    Some(Timestamp(i64::from_be_bytes(extensions::ARRIVED_AT.find(&data.unknown_tagged_fields)?[..].try_into().ok()?)))
}

/// Empty unless the records are compacted.
fn epochs_in(data: &PartitionData) -> Epochs {
    extensions::COMPACTED_EPOCHS.find(&data.unknown_tagged_fields).and_then(|text| Epochs::parse(text).ok()).unwrap_or_default()
}

impl Slot {
    /// Adds the route that the partition belongs on to `awaited`, if it has to stay on another one.
    fn stays_on_route(&self, routes: &Routes, awaited: &mut RouteSet) -> bool {
        let current = self.claim.route();
        let wanted = routes.wanted_by(&self.partition);
        let stays = routes.states.choose(current, wanted) == current;
        if stays && wanted != current {
            awaited.insert(wanted);
        }
        stays
    }

    fn hand_over(&self, replicas: &Arc<Replicas>) -> HandOver {
        let replicas = Arc::clone(replicas);
        let partition = Arc::clone(&self.partition);
        Box::new(move || replicas.replication.to_follow.push(partition))
    }

    /// A partition in a later leader epoch is gone from this slot.
    fn watch_readiness(&mut self, replicas: &Replicas, leader: BrokerId, waiter: Waiter) -> Readiness {
        match self.partition.watch_readiness(replicas, leader, waiter) {
            Readiness::Ready(at) | Readiness::Flushing(at) if *self.leader_epoch.get_or_insert(at.leader_epoch) != at.leader_epoch => {
                Readiness::Gone
            }
            readiness => readiness,
        }
    }

    /// Another fetcher or the lag check may have marked the partition as quiet, but only in a later leader epoch.
    fn is_unchanged(&self) -> bool {
        self.partition.is_quiet() && self.leader_epoch == Some(self.partition.leader_epoch())
    }

    /// Handles an error or a divergence.
    fn on_refusal(&self, replicas: &Replicas, sent: Position, data: &PartitionData) -> Result<(), PartitionError> {
        let (log_start, high_watermark) = (Offset(data.log_start_offset), Offset(data.high_watermark));
        let reported = (sent, log_start, high_watermark);
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return consistent(
                self.partition.truncate(replicas, reported, |log| follower::after_out_of_range(log, log_start, high_watermark)),
            );
        }
        if let Some(continues_at) = offset_in_extension(data).filter(|_| data.error_code == ErrorCode::OffsetMovedToTieredStorage.code()) {
            self.partition.on_moved_to_tier(replicas, sent, (log_start, continues_at));
        }
        if data.error_code != 0 {
            return Err(PartitionError::Refused(data.error_code));
        }
        let (epoch, end) = (LeaderEpoch(data.diverging_epoch.epoch), Offset(data.diverging_epoch.end_offset));
        consistent(self.partition.truncate(replicas, reported, |log| follower::after_divergence(log, epoch, end)))
    }

    /// Asks `leader` to check its segment at `offset`.
    fn report_invalid(&self, replicas: &Replicas, leader: BrokerId, offset: Offset, reports: &mut JoinSet<()>) {
        while reports.try_join_next().is_some() {}
        if reports.len() < REPORTS_MAX {
            let mut peers = Peers::of(&replicas.node, &self.partition);
            reports.spawn(async move { drop(peers.call(leader, Action::Suspect { offset: offset.get() }).await) });
        }
    }

    /// `is_ahead`: the log has records beyond `position` that are not durable yet.
    fn wanted(&self, position: Position, max_bytes: i32, is_ahead: bool) -> FetchPartition {
        let written = is_ahead.then(|| self.partition.written()).flatten();
        FetchPartition {
            partition: self.partition.index.get(),
            current_leader_epoch: position.leader_epoch.get(),
            fetch_offset: position.fetch_offset.get(),
            last_fetched_epoch: position.last_epoch.get(),
            log_start_offset: position.log_start.get(),
            partition_max_bytes: max_bytes,
            replica_directory_id: written.map(written_field).unwrap_or_default(),
            ..FetchPartition::default()
        }
    }
}
