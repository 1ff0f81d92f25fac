//! The audit log's *outbox*: events are committed to the metadata log first, and the leader of [`AUDIT_TOPIC`] copies them from there.
//!
//! A node commits the event of a change before it makes the change, and replaces it afterwards with one that has the outcome. If the node
//! fails in between, the first version is published after [`OPEN_TIMEOUT`]. A committed change is therefore never missing, and the topic
//! can be offline without blocking the changes that repair it.

use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::AUDIT_RETENTION_MS;
use rpds::{QueueSync, RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use crate::metadata::gates::AUDIT;
use crate::metadata::{ConfigResource, CreateTopic, Image, Metadata, OwnRecord, Record, Reply};
use crate::types::{Now, Timestamp, TopicId};

/// The topic of the audit log. It has one partition.
pub const AUDIT_TOPIC: &str = "__milena_audit";
/// The largest event. Its batch fits the topic's `max.message.bytes`.
pub const EVENT_BYTES_MAX: usize = 512 * 1024;
/// The size of the outbox from which ordinary changes are refused.
const OUTBOX_BYTES_MAX: usize = 32 << 20;
/// The same for the changes that may be needed to bring the topic back.
const REPAIR_BYTES_MAX: usize = 48 << 20;
/// The same for logins and denials, which must leave room for changes.
const REPORT_BYTES_MAX: usize = 8 << 20;
/// How long an event waits for its outcome.
pub const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
/// How many tokens are remembered, so that a repeated request adds nothing.
const TOKENS_KEPT: usize = 4096;

/// A request to the outbox. Repeating one changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRequest {
    /// Random. It identifies the events, and is the topic's ID if this request creates it.
    pub token: [u8; 16],
    /// Of the topic, if this request creates it.
    pub replication_factor: i16,
    pub step: AuditStep,
}

/// See [`AuditRequest`]. Events are JSON text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditStep {
    /// Holds the events of a change that is about to be made.
    Begin { events: Vec<String>, is_repair: bool },
    /// Publishes `events` instead of those of the `Begin` with the same token, unless those have timed out.
    Finish { events: Vec<String> },
    /// Publishes events that belong to no change.
    Report { events: Vec<String> },
    /// Forgets the events below a sequence number, which the topic has committed.
    Trim { below: u64 },
}

/// Why the outbox took nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AuditError {
    #[error("too many events are waiting for the topic {AUDIT_TOPIC}; restore its replicas, see `milena cluster status`")]
    Full,
    #[error("an event is larger than {EVENT_BYTES_MAX} bytes")]
    TooLarge,
}

/// A change of the outbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditRecord {
    Open { token: [u8; 16], events: Vec<String>, until_ms: i64 },
    Close { token: [u8; 16] },
    Add { sequence: u64, key: String, event: String },
    Trim { below: u64 },
}

/// An event that is ready for the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadyEvent {
    /// Unique. It is the record's key, by which a new leader finds where its log ends.
    pub key: String,
    pub event: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct OpenEvents {
    events: Vec<String>,
    until: Timestamp,
}

/// The events that the topic may not have yet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outbox {
    open: RedBlackTreeMapSync<[u8; 16], Arc<OpenEvents>>,
    ready: RedBlackTreeMapSync<u64, Arc<ReadyEvent>>,
    next_sequence: u64,
    bytes: usize,
    /// The latest closed tokens, oldest first, and the same as a set.
    closed_order: QueueSync<[u8; 16]>,
    closed: RedBlackTreeSetSync<[u8; 16]>,
}

fn size_of(events: &[String]) -> usize {
    events.iter().map(String::len).sum()
}

fn record(change: AuditRecord) -> Record {
    Record::Own(OwnRecord::Audit(change))
}

impl Outbox {
    /// The events from `sequence` on, with their sequence numbers.
    pub fn ready_from(&self, sequence: u64) -> impl Iterator<Item = (u64, &ReadyEvent)> {
        self.ready.range(sequence..).map(|(sequence, event)| (*sequence, event.as_ref()))
    }

    pub fn ready_count(&self) -> usize {
        self.ready.size()
    }

    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    pub(super) fn apply(&mut self, change: &AuditRecord) {
        match change {
            AuditRecord::Open { token, events, until_ms } => {
                self.forget_open(token);
                self.bytes += size_of(events);
                self.open.insert_mut(*token, Arc::new(OpenEvents { events: events.clone(), until: Timestamp(*until_ms) }));
            }
            AuditRecord::Close { token } => self.close(*token),
            AuditRecord::Add { sequence, key, event } => {
                self.bytes += event.len();
                self.ready.insert_mut(*sequence, Arc::new(ReadyEvent { key: key.clone(), event: event.clone() }));
                self.next_sequence = self.next_sequence.max(sequence + 1);
            }
            AuditRecord::Trim { below } => {
                while let Some((&sequence, first)) = self.ready.first().filter(|(sequence, _)| *sequence < below) {
                    self.bytes -= first.event.len();
                    self.ready.remove_mut(&sequence);
                }
                self.next_sequence = self.next_sequence.max(*below);
            }
        }
    }

    fn forget_open(&mut self, token: &[u8; 16]) {
        self.bytes -= self.open.get(token).map_or(0, |open| size_of(&open.events));
        self.open.remove_mut(token);
    }

    fn close(&mut self, token: [u8; 16]) {
        self.forget_open(&token);
        if self.closed.contains(&token) {
            return;
        }
        self.closed.insert_mut(token);
        self.closed_order.enqueue_mut(token);
        if let Some(oldest) = self.closed_order.peek().copied().filter(|_| self.closed.size() > TOKENS_KEPT) {
            self.closed_order.dequeue_mut();
            self.closed.remove_mut(&oldest);
        }
    }

    /// The records that rebuild it. There are none in a cluster that has never audited.
    pub(super) fn records(&self) -> impl Iterator<Item = Record> {
        let below = self.ready.first().map_or(self.next_sequence, |(sequence, _)| *sequence);
        let trim = (below > 0).then_some(AuditRecord::Trim { below });
        let closed = self.closed_order.iter().map(|token| AuditRecord::Close { token: *token });
        let open = self.open.iter().map(|(token, open)| AuditRecord::Open {
            token: *token,
            events: open.events.clone(),
            until_ms: open.until.get(),
        });
        let ready =
            self.ready_from(0).map(|(sequence, ready)| AuditRecord::Add { sequence, key: ready.key.clone(), event: ready.event.clone() });
        trim.into_iter().chain(closed).chain(open).chain(ready).map(record)
    }
}

/// Closes `token`, and numbers its events from `next` on.
fn publish(token: [u8; 16], events: Vec<String>, next: &mut u64) -> Vec<Record> {
    let mut records = vec![record(AuditRecord::Close { token })];
    for (part, event) in events.into_iter().enumerate() {
        let key = format!("{:032x}.{part}", u128::from_be_bytes(token));
        records.push(record(AuditRecord::Add { sequence: *next, key, event }));
        *next += 1;
    }
    records
}

impl Metadata {
    pub(super) fn change_outbox(&mut self, now: Now, request: AuditRequest) -> (Vec<Record>, Reply) {
        let (token, factor, is_trim) = (request.token, request.replication_factor, matches!(request.step, AuditStep::Trim { .. }));
        let level = self.image.level_record(AUDIT).filter(|_| !is_trim);
        let changes = self.outbox_changes(now.wall, request).map(|changes| level.into_iter().chain(changes).collect::<Vec<_>>());
        match changes {
            Ok(mut records) => {
                if !records.is_empty() || self.image.outbox().ready_count() > 0 {
                    records.extend(self.audit_topic_records(TopicId(token), factor));
                }
                self.schedule.audit_sweep.get_or_insert(now.monotonic + OPEN_TIMEOUT);
                (records, Reply::Audit(Ok(())))
            }
            Err(error) => (Vec::new(), Reply::Audit(Err(error))),
        }
    }

    fn outbox_changes(&self, now: Timestamp, AuditRequest { token, step, .. }: AuditRequest) -> Result<Vec<Record>, AuditError> {
        let outbox = self.image.outbox();
        let (is_open, is_closed, mut next) = (outbox.open.contains_key(&token), outbox.closed.contains(&token), outbox.next_sequence);
        let admit = |events: &[String], limit: usize| {
            if events.iter().any(|event| event.len() > EVENT_BYTES_MAX) {
                return Err(AuditError::TooLarge);
            }
            if outbox.bytes.saturating_add(size_of(events)) > limit { Err(AuditError::Full) } else { Ok(()) }
        };
        Ok(match step {
            AuditStep::Begin { .. } | AuditStep::Report { .. } if is_open || is_closed => Vec::new(),
            AuditStep::Begin { events, is_repair } => {
                admit(&events, if is_repair { REPAIR_BYTES_MAX } else { OUTBOX_BYTES_MAX })?;
                vec![record(AuditRecord::Open { token, events, until_ms: now.plus(OPEN_TIMEOUT).get() })]
            }
            AuditStep::Finish { .. } if !is_open => Vec::new(),
            AuditStep::Finish { events } => {
                admit(&events, usize::MAX)?;
                publish(token, events, &mut next)
            }
            AuditStep::Report { events } => {
                admit(&events, REPORT_BYTES_MAX)?;
                publish(token, events, &mut next)
            }
            AuditStep::Trim { below } if outbox.ready.first().is_some_and(|(first, _)| *first < below) => {
                vec![record(AuditRecord::Trim { below: below.min(next) })]
            }
            AuditStep::Trim { .. } => Vec::new(),
        })
    }

    /// Creates the topic once enough brokers are live, and pins each option by which a client could otherwise shorten or block it.
    fn audit_topic_records(&self, topic_id: TopicId, replication_factor: i16) -> Vec<Record> {
        let (settings, mut records) = (&self.options.settings, Vec::new());
        if self.image.topic(AUDIT_TOPIC).is_none() {
            let topic = CreateTopic {
                name: AUDIT_TOPIC.to_owned(),
                topic_id,
                num_partitions: 1,
                replication_factor,
                assignments: Vec::new(),
                configs: Vec::new(),
            };
            // The events wait in the outbox, and status reports them.
            let Ok((_, created)) = self.create_topic(&self.image, &topic, &self.cluster_settings(), 0, 1) else { return records };
            records = created;
        }
        let retention_ms = settings.get(AUDIT_RETENTION_MS).to_string();
        let replicas = self.image.partition(AUDIT_TOPIC, crate::types::PartitionIndex(0)).map(|partition| partition.replicas.len());
        let replicas = replicas.unwrap_or_else(|| usize::try_from(replication_factor).unwrap_or(1));
        let pinned = [
            ("cleanup.policy", "delete"),
            ("max.message.bytes", "2097152"),
            ("min.insync.replicas", if replicas >= 3 { "2" } else { "1" }),
            ("retention.bytes", "-1"),
            ("retention.ms", &retention_ms),
            ("segment.bytes", "104857600"),
            ("unclean.leader.election.enable", "false"),
        ];
        let current = self.image.topic_configs(AUDIT_TOPIC);
        for (name, value) in pinned {
            if current.and_then(|options| options.get(name)).is_none_or(|current| current != value) {
                let resource = ConfigResource::topic(AUDIT_TOPIC);
                records.push(Record::Config { resource, name: name.to_owned(), value: Some(value.to_owned()) });
            }
        }
        records
    }

    /// Publishes the events that have waited too long for their outcome, and schedules the next check.
    pub(super) fn sweep_outbox(&mut self, now: Now) -> Vec<Record> {
        let outbox = self.image.outbox();
        let (mut records, mut next, mut wait) = (Vec::new(), outbox.next_sequence, OPEN_TIMEOUT);
        for (token, open) in &outbox.open {
            let left = Duration::from_millis(u64::try_from(open.until.get().saturating_sub(now.wall.get())).unwrap_or(0));
            // A time too far ahead comes from a controller with a wrong clock.
            if left.is_zero() || left > 2 * OPEN_TIMEOUT {
                records.extend(publish(*token, open.events.clone(), &mut next));
            } else {
                wait = wait.min(left);
            }
        }
        self.schedule.audit_sweep = Some(now.monotonic + wait);
        records
    }
}

impl Image {}

#[cfg(test)]
mod tests;
