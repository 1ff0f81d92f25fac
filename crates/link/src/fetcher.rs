//! Copies partitions from one broker of a link's source, as a `read_uncommitted` consumer.
//!
//! Before the first fetch in each of the source's leader epochs, and on each new connection, OffsetForLeaderEpoch confirms that the source
//! still has the copy's last record. Fetches name that epoch, so no election goes unnoticed. A search by timestamp also confirms
//! that the source has not written other records in the same epoch.
//!
//! Budget per round: as for a follower, and one lock for the observations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_config::transfer::Platform;
use milena_engine::journal::Key;
use milena_engine::link::stall::Stall;
use milena_engine::replica::follower::Fetched;
use milena_engine::replica::link::{CopyError, CopyPosition};
use milena_engine::types::{LeaderEpoch, Monotonic, Offset, PartitionIndex, TopicId};
use milena_node::runtime::waiters::{Registration, Signal};
use milena_protocol::messages::fetch_request::{FetchPartition, FetchRequest};
use milena_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use milena_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use milena_protocol::{ApiKey, ErrorCode, Records, Uuid};
use milena_replication::session::Session;
use milena_replication::slots::arrival_in;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::following::Response;
use milena_storage::replica::partition::linked::LinkReadiness;
use milena_storage::replica::partition::turn::Turns;
use milena_support::CollectByInsert;

use super::copier::Shared;
use super::lookup::{EARLIEST, Probe, find_replaced, list_offsets};
use super::observations::Problem;
use super::source::{Connection, Route, SourceError, check, platform_of};

/// Kafka 2.1's. It has the current leader epoch and allows zstd.
const LOWEST_VERSION: i16 = 10;
/// The first with topic IDs.
const ID_VERSION: i16 = 13;
const FETCH_WAIT: Duration = Duration::from_millis(400);
/// How often the partitions are compared with the table and the routes.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How soon a partition that waits for its disk or followers is considered again.
const RECHECK: Duration = Duration::from_millis(10);
const FLUSH_WAIT: Duration = Duration::from_millis(200);

pub(crate) struct Fetcher {
    shared: Arc<Shared>,
    replicas: Arc<Replicas>,
    broker: i32,
    connection: Connection,
    session: Session,
    slots: BTreeMap<Key, Slot>,
    turns: Turns,
    signal: Arc<Signal>,
    registration: Registration,
}

struct Slot {
    partition: Arc<Partition>,
    route: Route,
    /// This cluster's leader epoch at which the source's history was checked.
    checked: Option<LeaderEpoch>,
    source_start: Offset,
    /// `None` until the source has continued the copy.
    source_end: Option<Offset>,
    /// The log end before the last append. Followers must reach it before the next fetch, so that they stay in sync.
    previous_end: Offset,
    /// Its position, if it takes part in this round.
    sent: Option<CopyPosition>,
    retry_at: Monotonic,
    stall: Stall,
}

impl Fetcher {
    pub(crate) fn new(shared: Arc<Shared>, broker: i32, connection: Connection) -> Self {
        let (replicas, signal) = (Arc::clone(&shared.environment.replicas), Arc::new(Signal::default()));
        let (turns, registration) = (Turns::of(&replicas), replicas.waiters.register(Arc::clone(&signal)));
        Self { shared, replicas, broker, connection, session: Session::default(), slots: BTreeMap::new(), turns, signal, registration }
    }

    pub(crate) async fn run(mut self) {
        let (node, mut reconcile_at) = (Arc::clone(&self.replicas.node), Monotonic::default());
        loop {
            if node.monotonic() >= reconcile_at {
                self.reconcile();
                reconcile_at = node.monotonic() + RECONCILE_INTERVAL;
            }
            let recheck = self.select().await;
            if self.slots.values().all(|slot| slot.sent.is_none()) {
                self.session.reset();
                node.os.clock.sleep_until(recheck.map_or(reconcile_at, |at| at.min(reconcile_at)).0).await;
            } else if let Err(error) = self.round(recheck).await {
                self.session.reset();
                let is_stale_session = [ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch].map(ErrorCode::code);
                if !matches!(error, SourceError::Refused(code) if is_stale_session.contains(&code)) {
                    let sent = self.slots.values_mut().filter(|slot| slot.sent.is_some());
                    sent.for_each(|slot| slot.fail(&self.shared, error.clone().into()));
                }
                node.os.clock.sleep(RECHECK).await;
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Keeps a slot for each partition that this broker leads here and the source's broker leads there.
    fn reconcile(&mut self) {
        let (hosted, routes, mut before) = (self.replicas.partitions.hosted(), self.shared.routes.load(), std::mem::take(&mut self.slots));
        for (key, route) in routes.iter().filter(|(_, route)| route.leader == self.broker) {
            let Some(partition) = hosted.by_id(key.topic).and_then(|topic| topic.led(key.partition).ok()) else { continue };
            let kept = before.remove(key).filter(|slot| slot.route == *route && Arc::ptr_eq(&slot.partition, partition));
            if kept.is_none() {
                // The source reports a partition again only if it has changed, or is new to the session.
                self.session.reset();
            }
            self.slots.insert(*key, kept.unwrap_or_else(|| Slot::new(Arc::clone(partition), *route)));
        }
        if !before.is_empty() {
            self.session.reset();
        }
    }

    /// Chooses the partitions of the next round, after waiting briefly for the last appends. Returns when another one is due.
    async fn select(&mut self) -> Option<Monotonic> {
        let (node, waiter) = (&self.replicas.node, self.registration.waiter());
        let (deadline, mut recheck) = (node.monotonic() + FLUSH_WAIT, None);
        for slot in self.slots.values_mut() {
            let mut readiness = slot.partition.link_readiness(&self.replicas, slot.source_start, waiter);
            while readiness == LinkReadiness::Flushing && node.monotonic() < deadline {
                node.os.clock.timeout_at(deadline.0, self.signal.raised()).await;
                readiness = slot.partition.link_readiness(&self.replicas, slot.source_start, waiter);
            }
            let due = slot.select(&self.shared, readiness);
            recheck = recheck.into_iter().chain(due).min();
        }
        recheck
    }

    async fn round(&mut self, recheck: Option<Monotonic>) -> Result<(), SourceError> {
        if !self.connection.is_open() {
            self.slots.values_mut().for_each(|slot| slot.checked = None);
        }
        let has_ids = self.slots.values().all(|slot| slot.route.topic_id != TopicId::NONE);
        let version = self.connection.version(ApiKey::Fetch, LOWEST_VERSION..=if has_ids { ID_VERSION } else { ID_VERSION - 1 }).await?;
        let is_unchecked = |slot: &Slot| slot.sent.is_some_and(|sent| slot.checked != Some(sent.leader_epoch));
        let unchecked: Vec<Key> = self.slots.iter().filter(|(_, slot)| is_unchecked(slot)).map(|(key, _)| *key).collect();
        self.check_histories().await?;
        self.check_identities(unchecked).await;
        let (request, topics) = self.request(recheck, version);
        let (response, frame) = self.connection.call_with_frame(&request, version..=version).await?;
        check(response.error_code)?;
        self.session.on_response(response.session_id);
        let out_of_range = self.apply(&response, &frame, &topics);
        let is_half_empty = i32::try_from(frame.len()).is_ok_and(|bytes| bytes < request.max_bytes / 2);
        self.note_progress(response.throttle_time_ms > 0, is_half_empty);
        self.check_ranges(out_of_range).await?;
        let node = &self.replicas.node;
        let throttled = node.monotonic() + Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
        let allowed_at = self.shared.charge(node.monotonic(), frame.len()).max(throttled);
        if allowed_at > node.monotonic() {
            node.os.clock.sleep_until(allowed_at.0).await;
        }
        Ok(())
    }

    async fn check_identities(&mut self, keys: Vec<Key>) {
        let (mut probed, mut probes) = (Vec::new(), Vec::new());
        for key in keys {
            let slot = &self.slots[&key];
            let known = slot.partition.look(|log, _| {
                let newest = log.largest_timestamp().filter(|it| it.timestamp.get() >= 0 && log.find_largest_behind_start().is_none());
                newest.map(|newest| (newest, log.options().compact))
            });
            if let (Some(position), Ok(Some((newest, is_compacted)))) = (slot.sent, known) {
                probed.push(key);
                // Without topic IDs, this search is the only check for a new topic, which outweighs a rare needless stop.
                let has_id = slot.route.topic_id != TopicId::NONE;
                let compacted_below = if has_id { slot.partition.compacted_below() } else { Offset::ZERO };
                let place = (&*slot.partition.topic, key.partition, slot.route.epoch);
                probes.push(Probe { place, position, newest, is_compacted, compacted_below });
            }
        }
        let results = find_replaced(&mut self.connection, &probes).await;
        for (key, result) in probed.into_iter().zip(results) {
            let slot = self.slots.get_mut(&key).expect("slots change between rounds");
            match result {
                Ok(false) => {}
                Ok(true) => slot.stop(&self.shared, CopyError::Replaced),
                Err(error) => slot.fail(&self.shared, error.into()),
            }
        }
    }

    async fn check_histories(&mut self) -> Result<(), SourceError> {
        let mut unchecked: BTreeMap<(Arc<str>, i32), (&mut Slot, CopyPosition)> = BTreeMap::new();
        for slot in self.slots.values_mut() {
            match slot.sent.filter(|sent| slot.checked != Some(sent.leader_epoch)) {
                Some(sent) if sent.last_epoch == LeaderEpoch::NONE => slot.checked = Some(sent.leader_epoch),
                Some(sent) => drop(unchecked.insert((slot.partition.topic.shared(), slot.partition.index.get()), (slot, sent))),
                None => {}
            }
        }
        if unchecked.is_empty() {
            return Ok(());
        }
        let mut topics: BTreeMap<String, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
        for ((topic, partition), (slot, sent)) in &unchecked {
            let (partition, current_leader_epoch, leader_epoch) = (*partition, slot.route.epoch, sent.last_epoch.get());
            let asked = OffsetForLeaderPartition { partition, current_leader_epoch, leader_epoch, ..Default::default() };
            topics.entry(topic.to_string()).or_default().push(asked);
        }
        let topics = topics.into_iter().map(|(topic, partitions)| OffsetForLeaderTopic { topic, partitions, ..Default::default() });
        let mut request = OffsetForLeaderEpochRequest { topics: topics.collect(), ..Default::default() };
        let version = self.connection.version(ApiKey::OffsetForLeaderEpoch, 2..=4).await?;
        if version >= 3 {
            request.replica_id = -1;
        }
        for topic in self.connection.call(&request, version..=version).await?.topics {
            let name: Arc<str> = topic.topic.into();
            for found in topic.partitions {
                let Some((slot, sent)) = unchecked.remove(&(Arc::clone(&name), found.partition)) else { continue };
                match check(found.error_code).map(|()| sent.check_history(LeaderEpoch(found.leader_epoch), Offset(found.end_offset))) {
                    Ok(Ok(())) => slot.checked = Some(sent.leader_epoch),
                    // A new leader may not know its epochs yet.
                    Ok(Err(error)) if found.end_offset < 0 => slot.fail(&self.shared, stopped(error)),
                    Ok(Err(error)) => slot.stop(&self.shared, error),
                    Err(error) => slot.fail(&self.shared, error.into()),
                }
            }
        }
        unchecked.into_values().for_each(|(slot, _)| slot.fail(&self.shared, SourceError::NoLeader.into()));
        Ok(())
    }

    /// Also returns this cluster's ID of each topic, by what a response calls it.
    fn request(&mut self, recheck: Option<Monotonic>, version: i16) -> (FetchRequest, BTreeMap<(Arc<str>, Uuid), TopicId>) {
        let (node, mut request) = (&self.replicas.node, FetchRequest::default());
        let (config, rate) = (node.config.replication(), self.shared.link.spec.bytes_per_second);
        let mut names = BTreeMap::new();
        self.session.begin(&mut request);
        for (key, slot) in &self.slots {
            let wanted = slot.sent.map(|sent| FetchPartition {
                partition: key.partition.get(),
                current_leader_epoch: slot.route.epoch,
                fetch_offset: sent.fetch_offset(slot.source_start).get(),
                partition_max_bytes: config.fetch_max_bytes,
                ..FetchPartition::default()
            });
            self.session.update(&mut request, *key, wanted);
            let by_id = || (Arc::from(""), Uuid(slot.route.topic_id.0));
            names
                .entry(key.topic)
                .or_insert_with(|| if version >= ID_VERSION { by_id() } else { (slot.partition.topic.shared(), Uuid::default()) });
        }
        let named = request.topics.iter_mut().map(|topic| (&mut topic.topic, &mut topic.topic_id));
        for (name, id) in named.chain(request.forgotten_topics_data.iter_mut().map(|topic| (&mut topic.topic, &mut topic.topic_id))) {
            let theirs = &names[&TopicId(id.0)];
            (*name, *id) = (theirs.0.to_string(), theirs.1);
        }
        let wait = recheck.map_or(FETCH_WAIT, |at| FETCH_WAIT.min(at - node.monotonic()));
        let limit = i32::try_from(rate).ok().filter(|rate| *rate > 0).unwrap_or(i32::MAX);
        request.max_wait_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
        (request.min_bytes, request.max_bytes) = (1, config.fetch_response_max_bytes.min(limit));
        (request, names.into_iter().map(|(own, theirs)| (theirs, own)).collect_by_insert())
    }

    /// Returns the partitions whose fetch offset was out of range, with their positions.
    fn apply(&mut self, response: &FetchResponse, frame: &[u8], topics: &BTreeMap<(Arc<str>, Uuid), TopicId>) -> Vec<(Key, CopyPosition)> {
        let mut out_of_range = Vec::new();
        for topic in &response.responses {
            let Some(id) = topics.get(&(Arc::from(topic.topic.as_str()), topic.topic_id)) else { continue };
            for data in &topic.partitions {
                let key = Key { topic: *id, partition: PartitionIndex(data.partition_index) };
                let Some((sent, slot)) = self.slots.get_mut(&key).and_then(|slot| Some((slot.sent?, slot))) else { continue };
                if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                    (slot.sent, slot.source_end) = (None, None);
                    out_of_range.push((key, sent));
                } else if let Err(problem) = slot.append(&self.shared, (sent, data, frame), (&self.registration, &mut self.turns)) {
                    slot.fail(&self.shared, problem);
                }
            }
        }
        self.turns.perform(frame, &self.replicas);
        out_of_range
    }

    /// A throttled response may be empty although the source has more records.
    fn note_progress(&mut self, is_throttled: bool, is_half_empty: bool) {
        let (now, mut observations) = (self.replicas.node.now().wall, self.shared.environment.links.observations.lock());
        // Kafka keeps an empty batch where compaction has removed a partition's last record. Redpanda keeps only the end offset.
        let may_stall = platform_of(&self.shared.link) == Platform::Redpanda && is_half_empty && !is_throttled;
        let monotonic = self.replicas.node.monotonic();
        for (key, slot) in &mut self.slots {
            let (Some(sent), Some(source_end)) = (slot.sent, slot.source_end) else { continue };
            let seen = observations.entry(*key).or_default();
            seen.verified = Some((sent.leader_epoch, slot.route.epoch));
            let copy_end = slot.partition.log_end();
            seen.problem = slot.stall.on_response(monotonic, copy_end, source_end, may_stall).then(|| stalled(copy_end, source_end));
            if !is_throttled && (Offset::ZERO..=copy_end).contains(&source_end) {
                seen.caught_up_at = Some(now);
            }
        }
    }

    /// Kafka does not say on which side of its log an offset lies.
    async fn check_ranges(&mut self, refused: Vec<(Key, CopyPosition)>) -> Result<(), SourceError> {
        let asked =
            refused.iter().map(|(key, _)| &self.slots[key]).map(|slot| (&*slot.partition.topic, slot.partition.index, slot.route.epoch));
        let starts = list_offsets(&mut self.connection, &Vec::from_iter(asked), EARLIEST).await;
        for ((key, sent), start) in refused.into_iter().zip(starts) {
            let slot = self.slots.get_mut(&key).expect("slots change between rounds");
            let fetched = sent.fetch_offset(slot.source_start);
            // Kafka Streams deletes the records of such a topic as soon as it has processed them.
            let may_restart = self.replicas.node.image().is_first_copy(key.topic) || slot.partition.topic.ends_with("-repartition");
            match start.map(|start| sent.check_out_of_range(fetched, start).map(|()| start)) {
                Ok(Ok(start)) => slot.source_start = start,
                Ok(Err(CopyError::Outrun { source_start, .. })) if may_restart => {
                    slot.restart(&self.shared, sent, source_start);
                }
                Ok(Err(error)) => slot.stop(&self.shared, error),
                Err(error) => slot.fail(&self.shared, error.into()),
            }
        }
        Ok(())
    }
}

impl Slot {
    fn new(partition: Arc<Partition>, route: Route) -> Self {
        let (source_start, previous_end, retry_at) = (Offset::ZERO, Offset::ZERO, Monotonic::default());
        Self {
            partition,
            route,
            checked: None,
            source_start,
            source_end: None,
            previous_end,
            sent: None,
            retry_at,
            stall: Stall::default(),
        }
    }

    /// Decides whether the partition takes part in the next round. If not, returns when to ask again.
    fn select(&mut self, shared: &Shared, readiness: LinkReadiness) -> Option<Monotonic> {
        let now = shared.environment.replicas.node.monotonic();
        self.sent = None;
        let problem = match readiness {
            _ if self.retry_at > now => return Some(self.retry_at),
            LinkReadiness::Gone => return Some(now + RECONCILE_INTERVAL),
            LinkReadiness::Flushing => return Some(now + RECHECK),
            LinkReadiness::DiskFull => Problem::lasting("this cluster's disk is full"),
            LinkReadiness::Repairing => Problem::temporary("the copy is being repaired"),
            // K2
            LinkReadiness::Ready(position) if position.leader_epoch.get() <= self.route.epoch => {
                Problem::temporary("the copy waits for the controller to raise its leader epoch")
            }
            LinkReadiness::Ready(_) if self.partition.is_under_min_isr() => Problem::temporary("too few replicas of the copy are in sync"),
            LinkReadiness::Ready(_) if self.partition.high_watermark() < self.previous_end => return Some(now + RECHECK),
            LinkReadiness::Ready(position) => {
                self.sent = Some(position);
                return None;
            }
        };
        shared.environment.links.observations.note_problem(&shared.link.name, &self.partition, problem);
        self.retry_at = now + RETRY_PAUSE;
        Some(self.retry_at)
    }

    fn append(
        &mut self,
        shared: &Shared,
        (sent, data, frame): (CopyPosition, &PartitionData, &[u8]),
        (registration, turns): (&Registration, &mut Turns),
    ) -> Result<(), Problem> {
        check(data.error_code)?;
        let replicas = &shared.environment.replicas;
        let bytes: &[u8] = if let Records::Bytes(bytes) = &data.records { bytes } else { &[] };
        let records = Fetched::verify(bytes, sent.leader_epoch)
            .map_err(|error| Problem::lasting(format!("the source sent invalid data: {error}")))?;
        // A throttled Kafka may leave the offsets unset.
        self.source_start = self.source_start.max(Offset(data.log_start_offset));
        // Redpanda counts retention from a record's arrival, and does not report that time.
        let arrived = if platform_of(&shared.link) == Platform::Redpanda { Some(replicas.node.now().wall) } else { arrival_in(data) };
        let response = Response { records, frame, high_watermark: Offset(data.high_watermark), log_start: self.source_start, arrived };
        if self.partition.append_linked(replicas, (replicas.node.now(), registration.waiter()), (sent, response), turns).map_err(stopped)? {
            replicas.node.metrics.link_fetched_bytes.add(bytes.len() as u64);
            (self.previous_end, self.source_end) = (sent.end, Some(response.high_watermark));
        } else {
            // Leaving the session for one round makes the source report the partition again.
            (self.sent, self.source_end, self.retry_at) = (None, None, replicas.node.monotonic() + RETRY_PAUSE);
        }
        Ok(())
    }

    fn fail(&mut self, shared: &Shared, problem: Problem) {
        let pause = if problem.is_temporary { RETRY_PAUSE } else { RETRY_PAUSE * 10 };
        (self.sent, self.source_end, self.checked) = (None, None, None);
        self.retry_at = shared.environment.replicas.node.monotonic() + pause;
        shared.wants_routes.fetch_or(problem.is_temporary, Ordering::Relaxed);
        shared.environment.links.observations.note_problem(&shared.link.name, &self.partition, problem);
    }

    /// Begins the copy again at the source's start. The source has deleted everything that the copy holds.
    fn restart(&mut self, shared: &Shared, sent: CopyPosition, start: Offset) {
        let replicas = &shared.environment.replicas;
        self.retry_at = replicas.node.monotonic() + RETRY_PAUSE;
        if self.partition.restart_copy(replicas, sent, start) {
            let key = Key { topic: self.partition.topic_id, partition: self.partition.index };
            shared.environment.links.observations.lock().entry(key).or_default().restarted_at = Some(start.get());
            let (topic, partition) = (&*self.partition.topic, key.partition.get());
            tracing::warn!(link = shared.link.name, topic, partition, end = sent.end.get(), start = start.get(), "link_copy_restarted");
        }
    }

    /// Gives up. Records that the source writes at the lost offsets could look like the copy's.
    fn stop(&mut self, shared: &Shared, error: CopyError) {
        self.fail(shared, stopped(error));
        self.retry_at = Monotonic(Duration::MAX);
        let key = Key { topic: self.partition.topic_id, partition: self.partition.index };
        shared.environment.links.observations.lock().entry(key).or_default().divergence = Some(stopped(error).message);
    }
}

fn stopped(error: CopyError) -> Problem {
    Problem::lasting(format!("{error}; save the records that only this copy has, and delete the topic here to copy it again"))
}

fn stalled(copy_end: Offset, source_end: Offset) -> Problem {
    Problem::lasting(format!(
        "the source ends at offset {source_end}, but sends no record from offset {copy_end} on, as after the compaction of its last \
         record; write one more record to this partition in the source, such as a tombstone for an unused key"
    ))
}
