//! Decides what each partition needs next, and applies the answers. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_protocol::messages::fetch_response::PartitionData;
use milena_protocol::{ErrorCode, Uuid};
use tokio::time::Instant;

use super::fetched::{Fetched, whole_batches};
use super::fetcher::ResponseSlot;
use super::lookup::Questions;
use super::session::Wanted;
use super::shared::no_offset;
use super::state::{Partition, Phase, Position, State};
use super::{ConsumerConfig, IsolationLevel, OffsetReset};
use crate::backoff::{deadline_after, later};
use crate::cluster::{Metadata, WakeAt};
use crate::{Error, ErrorKind, TopicPartition};

/// How long a position from a later epoch than the metadata's is taken to mean stale metadata. After that, the offset is assumed to
/// come from another cluster or from before the topic was recreated.
const STALE_METADATA_WAIT: Duration = Duration::from_secs(3);

/// The requests to make, by node.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) committed: Vec<TopicPartition>,
    pub(super) resets: BTreeMap<i32, Questions<OffsetReset>>,
    pub(super) validations: BTreeMap<i32, Questions<i32>>,
    pub(super) fetches: BTreeMap<i32, BTreeMap<TopicPartition, Wanted>>,
    /// The nodes that some partition reads from or will read from.
    pub(super) sources: BTreeSet<i32>,
    pub(super) needs_metadata: bool,
    pub(super) wake_at: WakeAt,
    recreated: Vec<TopicPartition>,
    failed: Vec<(TopicPartition, Error)>,
}

/// Whether a node can take a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    Ready,
    Fetching,
    /// The application has not consumed its earlier responses.
    Buffered,
}

pub(super) struct Planner<'a, F> {
    pub(super) now: Instant,
    pub(super) config: &'a ConsumerConfig,
    pub(super) metadata: &'a Metadata,
    pub(super) readiness: F,
}

impl<F: Fn(i32) -> Readiness> Planner<'_, F> {
    pub(super) fn plan(&self, state: &mut State) -> Plan {
        let mut plan = Plan::default();
        for (name, partition) in state.partitions.iter_mut().filter(|(_, partition)| partition.error.is_none()) {
            if self.plan_partition(name, partition, &mut plan) {
                self.check_stall(name, partition, &mut plan);
            } else {
                partition.waiting = None;
                partition.failing.take_if(|_| partition.retry_at.is_none_or(|retry_at| retry_at <= self.now));
            }
        }
        for name in std::mem::take(&mut plan.recreated) {
            tracing::warn!(partition = %name, "topic_recreated");
            state.reposition(&name, Phase::Reset(self.config.later_reset()));
            plan.wake_at.include(self.now);
        }
        for (name, error) in std::mem::take(&mut plan.failed) {
            state.fail(&name, error.clone());
            state.report_partition(&name, error);
        }
        plan
    }

    /// Returns whether the partition is waiting for the cluster, as opposed to the application.
    fn plan_partition(&self, name: &TopicPartition, partition: &mut Partition, plan: &mut Plan) -> bool {
        if partition.looking_up {
            return true;
        }
        if let Some(retry_at) = partition.retry_at.filter(|retry_at| *retry_at > self.now) {
            plan.wake_at.include(retry_at);
            return partition.waiting.is_some();
        }
        if partition.phase == Phase::New && self.config.group_id.is_some() {
            plan.committed.push(name.clone());
            return true;
        }
        if partition.phase == Phase::New {
            partition.phase = Phase::Reset(self.config.first_reset());
        }
        if partition.phase == Phase::Reset(OffsetReset::None) {
            plan.failed.extend(partition.is_readable().then(|| (name.clone(), no_offset())));
            return false;
        }
        if partition.consumed().is_some() && !partition.is_readable() {
            // A paused position can still be committed.
            let current = self.metadata.topics.get(name.topic()).map_or(Uuid::ZERO, |topic| topic.id);
            if current != partition.topic_id && ![current, partition.topic_id].contains(&Uuid::ZERO) {
                partition.topic_id = current;
                plan.recreated.push(name.clone());
            }
            return false;
        }
        match self.metadata.leader(name) {
            Ok(leader) => self.plan_request(name, partition, leader, plan),
            Err(error) => {
                plan.needs_metadata = true;
                if !error.is_retriable() {
                    plan.failed.push((name.clone(), error));
                } else if self.metadata.topics.contains_key(name.topic()) {
                    partition.note(error);
                }
                true
            }
        }
    }

    fn plan_request(&self, name: &TopicPartition, partition: &mut Partition, leader: i32, plan: &mut Plan) -> bool {
        let topic = &self.metadata.topics[name.topic()];
        let known = &topic.partitions[name.partition as usize];
        let (topic_id, leader_epoch) = (topic.id, known.leader_epoch);
        let previous_id = std::mem::replace(&mut partition.topic_id, topic_id);
        let (fetched, validated) = match &mut partition.phase {
            Phase::Known { .. } if previous_id != topic_id && ![previous_id, topic_id].contains(&Uuid::ZERO) => {
                plan.recreated.push(name.clone());
                return true;
            }
            Phase::Known { fetched, validated, .. } => (*fetched, validated),
            Phase::Reset(reset) => return plan.resets.entry(leader).or_default().insert(name.clone(), (leader_epoch, *reset)).is_none(),
            Phase::New => unreachable!("handled by the caller"),
        };
        if *validated != leader_epoch {
            partition.read_replica = None;
            if (0..=leader_epoch).contains(&fetched.epoch) {
                return plan.validations.entry(leader).or_default().insert(name.clone(), (leader_epoch, fetched.epoch)).is_none();
            }
            let waited = partition.waiting.as_ref().is_some_and(|(since, _)| later(*since, STALE_METADATA_WAIT) <= self.now);
            if leader_epoch >= 0 && fetched.epoch > leader_epoch && !waited {
                plan.needs_metadata = true;
                return true;
            }
            *validated = leader_epoch;
        }
        partition.read_replica.take_if(|(_, until)| *until <= self.now);
        if partition.read_replica.take_if(|(node, _)| !known.replicas.contains(node) || !self.metadata.nodes.contains_key(node)).is_some() {
            // The leader would name the same replica again, at once and without records, until the metadata has caught up.
            plan.needs_metadata = true;
            plan.wake_at.include(*partition.retry_at.insert(later(self.now, self.config.client.retry_backoff)));
            return true;
        }
        let node = partition.read_replica.map_or(leader, |(node, _)| node);
        plan.sources.insert(node);
        let readiness = (self.readiness)(node);
        if readiness == Readiness::Ready {
            let wanted = Wanted { topic_id, offset: fetched.offset, leader_epoch, token: partition.token };
            plan.fetches.entry(node).or_default().insert(name.clone(), wanted);
        }
        readiness != Readiness::Buffered
    }

    /// Tells the application about a partition that has had no successful response for `default.api.timeout.ms`.
    fn check_stall(&self, name: &TopicPartition, partition: &mut Partition, plan: &mut Plan) {
        let limit = self.config.client.api_timeout.saturating_add(self.config.fetch_max_wait);
        let (since, last) = partition.waiting.get_or_insert((self.now, None));
        if later(*since, limit) > self.now {
            return plan.wake_at.include(later(*since, limit));
        }
        let message = format!("cannot fetch from {} for {} ms", self.config.client.bootstrap_servers, limit.as_millis());
        plan.failed.push((name.clone(), Error::timeout(message, last.take())));
    }
}

impl State {
    /// Applies the leader's answer to where `fetched.epoch` ends, given under `leader_epoch`.
    pub(super) fn on_epoch_end(&mut self, name: &TopicPartition, leader_epoch: i32, end: Position, config: &ConsumerConfig) {
        let Some(partition) = self.partitions.get_mut(name) else { return };
        let has_buffered = partition.has_buffered();
        let Phase::Known { fetched, validated, .. } = &mut partition.phase else { return };
        let offset = fetched.offset;
        if end.offset < 0 || end.offset >= offset {
            *validated = leader_epoch;
        } else if has_buffered {
            // The application may not have seen any removed record. Its own position is validated next.
            self.rewind(name);
        } else if config.offset_reset == Some(OffsetReset::None) {
            let message = format!("the log was truncated to offset {}, below the position {offset}; seek to continue", end.offset);
            self.fail(name, Error::new(ErrorKind::LogTruncated, message));
        } else {
            tracing::warn!(partition = %name, position = offset, truncated_to = end.offset, "log_truncated");
            self.reposition(name, Phase::at(end));
        }
    }

    /// Whether a response to `wanted` still continues the partition's buffered data.
    pub(super) fn expects(&mut self, name: &TopicPartition, wanted: &Wanted) -> Option<&mut Partition> {
        self.current(name, wanted.token).filter(|partition| {
            let continues = |fetched: Position, validated| (fetched.offset, validated) == (wanted.offset, wanted.leader_epoch);
            !partition.looking_up && matches!(partition.phase, Phase::Known { fetched, validated, .. } if continues(fetched, validated))
        })
    }

    /// Buffers the records of a response without an error. Returns whether it had data but no whole batch to advance by.
    pub(super) fn on_data(
        &mut self,
        name: &TopicPartition,
        data: &PartitionData,
        slot: &Arc<ResponseSlot>,
        config: &ConsumerConfig,
    ) -> bool {
        let Some(partition) = self.partitions.get_mut(name) else { return false };
        partition.on_success();
        let committed_only = config.isolation == IsolationLevel::ReadCommitted && data.last_stable_offset >= 0;
        partition.end_offset = Some(if committed_only { data.last_stable_offset } else { data.high_watermark }).filter(|end| *end >= 0);
        if data.preferred_read_replica >= 0 {
            partition.read_replica =
                Some((data.preferred_read_replica, deadline_after(config.client.metadata_max_age.max(Duration::from_secs(1)))));
        }
        let (Phase::Known { fetched, .. }, Some(bytes)) = (&mut partition.phase, data.records.bytes()) else { return false };
        let Ok(Some((length, end))) = whole_batches(bytes) else { return !bytes.is_empty() };
        if end.offset <= fetched.offset {
            return true;
        }
        let mut aborted: Vec<_> =
            data.aborted_transactions.iter().flatten().map(|aborted| (aborted.first_offset, aborted.producer_id)).collect();
        aborted.sort_unstable_by(|a, b| b.cmp(a));
        self.ready.push_back(Fetched {
            partition: name.clone(),
            topic_id: partition.topic_id,
            token: partition.token,
            data: bytes.slice(..length),
            from: std::mem::replace(fetched, end).offset,
            end,
            aborted,
            aborting: BTreeSet::new(),
            marks_end: false,
            _slot: Some(slot.clone()),
        });
        self.counters.fetched_bytes += length as u64;
        false
    }

    /// Queues an end marker behind the partition's buffered records, if they reach an end that has not been marked.
    pub(super) fn mark_end(&mut self, name: &TopicPartition) {
        let Some(partition) = self.partitions.get_mut(name) else { return };
        let Phase::Known { fetched, .. } = partition.phase else { return };
        if partition.end_offset.is_some_and(|end| end <= fetched.offset)
            && partition.marked_end.replace(fetched.offset) != Some(fetched.offset)
        {
            self.ready.push_back(Fetched {
                partition: name.clone(),
                topic_id: partition.topic_id,
                token: partition.token,
                data: Bytes::new(),
                from: fetched.offset,
                end: fetched,
                aborted: Vec::new(),
                aborting: BTreeSet::new(),
                marks_end: true,
                _slot: None,
            });
        }
    }

    pub(super) fn on_fetch_error(&mut self, name: &TopicPartition, offset: i64, code: i16, config: &ConsumerConfig) {
        let Some(partition) = self.partitions.get_mut(name) else { return };
        let error = Error::broker(code, None);
        match error.code() {
            // A follower may lag, so only the leader's word counts.
            Some(ErrorCode::OffsetOutOfRange) if partition.read_replica.is_some() => self.fail(name, error.transient()),
            // Buffered records are delivered before the position moves.
            Some(ErrorCode::OffsetOutOfRange) if partition.has_buffered() => {
                partition.retry_at = Some(partition.backoff.next_attempt());
                partition.waiting = None;
            }
            Some(ErrorCode::OffsetOutOfRange) if config.fails_out_of_range => self.fail(name, error.with_kind(ErrorKind::NoOffset)),
            Some(ErrorCode::OffsetOutOfRange) if config.offset_reset == Some(OffsetReset::None) => {
                self.fail(
                    name,
                    error.context(format_args!("offset {offset}, and auto.offset.reset is none")).with_kind(ErrorKind::NoOffset),
                );
            }
            Some(ErrorCode::OffsetOutOfRange) => {
                tracing::warn!(partition = %name, offset, "offset_out_of_range");
                self.reposition(name, Phase::Reset(config.later_reset()));
                self.partitions.get_mut(name).into_iter().for_each(|it| it.out_of_range = config.offset_reset.is_none().then_some(offset));
            }
            Some(ErrorCode::CorruptMessage) => self.fail(name, error.permanent().with_kind(ErrorKind::CorruptRecord)),
            Some(ErrorCode::UnknownServerError) => self.fail(name, error.transient()),
            _ => self.fail(name, error),
        }
    }
}
