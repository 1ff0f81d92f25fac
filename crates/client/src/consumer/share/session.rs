//! One share session: its epoch, its partitions and the requests that advance it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use milena_protocol::Uuid;
use milena_protocol::messages::share_acknowledge_request::{self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest};
use milena_protocol::messages::share_acknowledge_response::ShareAcknowledgeResponse;
use milena_protocol::messages::share_fetch_request::{self, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest};
use milena_protocol::messages::share_fetch_response::ShareFetchResponse;
use milena_support::CollectByInsert;
use tokio::sync::mpsc;

use super::AcquireMode;
use super::acknowledgements::{Acknowledgements, Span};
use super::pace::Acquisition;
use super::state::{Key, Lease, Shared};
use crate::config::property::wire_millis;
use crate::connection::{Connection, SendOptions};
use crate::{Error, ErrorKind, Result, TopicPartition};

const FINAL_EPOCH: i32 = -1;
/// The first version with `share.acquire.mode` and renewals.
const RENEW_VERSION: i16 = 2;

pub(super) enum Response {
    Fetch(ShareFetchResponse),
    Acknowledge(ShareAcknowledgeResponse),
}

/// Responses by node. It holds at most one for each.
pub(super) type Responses = mpsc::UnboundedSender<(i32, Result<Response>)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Fetch,
    Acknowledge,
    Renew,
    /// Acknowledges, then releases the session's other records.
    Close,
}

pub(super) struct Session {
    pub(super) lease: Arc<Lease>,
    pub(super) connection: Connection,
    /// The partitions that the broker fetches for this session.
    pub(super) partitions: BTreeMap<Key, TopicPartition>,
    pub(super) in_flight: Option<(Purpose, Acknowledgements)>,
    /// Of the next request; 0 opens the session.
    epoch: i32,
    version: i16,
    shared: Arc<Shared>,
    responses: Responses,
}

impl Session {
    /// A session that its first fetch will open.
    pub(super) fn new(shared: Arc<Shared>, node: i32, connection: Connection, responses: Responses) -> Result<Self> {
        let version = connection.version::<ShareFetchRequest>()?.min(connection.version::<ShareAcknowledgeRequest>()?);
        if version < RENEW_VERSION && shared.config.acquire_mode == Some(AcquireMode::RecordLimit) {
            return Err(unsupported(&connection, "share.acquire.mode=record_limit"));
        }
        let lease = Arc::new(Lease { node, ended: OnceLock::new() });
        Ok(Self { lease, connection, partitions: BTreeMap::new(), in_flight: None, epoch: 0, version, shared, responses })
    }

    /// Whether the application or the buffer has records of this session.
    pub(super) fn has_records(&self) -> bool {
        Arc::strong_count(&self.lease) > 1
    }

    /// Whether the broker can renew locks, and acquire a part of a batch.
    pub(super) fn can_renew(&self) -> bool {
        self.version >= RENEW_VERSION
    }

    /// Fetches `wanted`, which must include the partitions of `acknowledgements`: listing a partition adds it to the session.
    pub(super) fn fetch(
        &mut self,
        wanted: BTreeMap<Key, TopicPartition>,
        acquisition: Acquisition,
        wait: Duration,
        acknowledgements: Acknowledgements,
    ) {
        assert!(acknowledgements.keys().all(|key| wanted.contains_key(key)), "a fetch acknowledges only its own partitions");
        let added = wanted.keys().filter(|key| !self.partitions.contains_key(key));
        let listed: BTreeSet<&Key> = added.chain(acknowledgements.keys()).collect_by_insert();
        let batch = |span: Span| share_fetch_request::AcknowledgementBatch {
            first_offset: span.first,
            last_offset: span.last,
            acknowledge_types: vec![span.kind.to_wire()],
            ..Default::default()
        };
        let partition = |key: &Key| FetchPartition {
            partition_index: key.1,
            acknowledgement_batches: acknowledgements.spans(key).into_iter().map(batch).collect(),
            ..Default::default()
        };
        let topics = by_topic(listed, partition).map(|(topic_id, partitions)| FetchTopic { topic_id, partitions, ..Default::default() });
        let forgotten = by_topic(self.partitions.keys().filter(|key| !wanted.contains_key(key)), |key| key.1);
        let (config, wire_size) = (&self.shared.config, |size: usize| i32::try_from(size).unwrap_or(i32::MAX));
        let request = ShareFetchRequest {
            group_id: Some(config.group().to_owned()),
            member_id: Some(self.shared.member_id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: wire_millis(wait),
            min_bytes: wire_size(config.consumer.fetch_min_bytes),
            max_bytes: wire_size(config.consumer.fetch_max_bytes),
            max_records: wire_size(acquisition.max_records),
            batch_size: wire_size(acquisition.max_records),
            share_acquire_mode: i8::from(acquisition.mode == AcquireMode::RecordLimit && self.can_renew()),
            topics: topics.collect(),
            forgotten_topics_data: forgotten
                .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions, ..Default::default() })
                .collect(),
            ..Default::default()
        };
        self.partitions = wanted;
        let (options, node, responses) = self.begin(Purpose::Fetch, acknowledgements, wait);
        self.connection.send(&request, &options, move |response| drop(responses.send((node, response.map(Response::Fetch)))));
    }

    pub(super) fn acknowledge(&mut self, purpose: Purpose, acknowledgements: Acknowledgements) {
        assert!(self.epoch > 0, "only a fetch opens a session");
        if purpose == Purpose::Renew && !self.can_renew() {
            return acknowledgements.fail(&unsupported(&self.connection, "renewing a lock"));
        }
        let batch = |span: Span| share_acknowledge_request::AcknowledgementBatch {
            first_offset: span.first,
            last_offset: span.last,
            acknowledge_types: vec![span.kind.to_wire()],
            ..Default::default()
        };
        let partition = |key: &Key| AcknowledgePartition {
            partition_index: key.1,
            acknowledgement_batches: acknowledgements.spans(key).into_iter().map(batch).collect(),
            ..Default::default()
        };
        let topics = by_topic(acknowledgements.keys(), partition);
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.shared.config.group().to_owned()),
            member_id: Some(self.shared.member_id.clone()),
            share_session_epoch: if purpose == Purpose::Close { FINAL_EPOCH } else { self.epoch },
            is_renew_ack: purpose == Purpose::Renew,
            topics: topics.map(|(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions, ..Default::default() }).collect(),
            ..Default::default()
        };
        let (options, node, responses) = self.begin(purpose, acknowledgements, Duration::ZERO);
        self.connection.send(&request, &options, move |response| drop(responses.send((node, response.map(Response::Acknowledge)))));
    }

    fn begin(&mut self, purpose: Purpose, acknowledgements: Acknowledgements, wait: Duration) -> (SendOptions, i32, Responses) {
        assert!(self.in_flight.is_none(), "a session has one request in flight");
        self.in_flight = Some((purpose, acknowledgements));
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        let timeout = self.shared.cluster.config().request_timeout.saturating_add(wait);
        (SendOptions { version: self.version, timeout, splices: Vec::new() }, self.lease.node, self.responses.clone())
    }
}

fn unsupported(connection: &Connection, feature: &str) -> Error {
    Error::new(ErrorKind::UnsupportedVersion, format!("{} does not support {feature}, which needs Kafka 4.2", connection.address()))
}

fn by_topic<'a, T>(keys: impl IntoIterator<Item = &'a Key>, entry: impl Fn(&Key) -> T) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: BTreeMap<Uuid, Vec<T>> = BTreeMap::new();
    keys.into_iter().for_each(|key| topics.entry(key.0).or_default().push(entry(key)));
    topics.into_iter()
}
