//! One row of the client table. Connections update it with atomics alone.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI16, AtomicU8, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use arc_swap::ArcSwap;
use milena_engine::types::{Monotonic, Now, TopicId};
use milena_protocol::api::ApiKey;
use milena_reports::clients::{BYTES_PER_REQUEST, Client};

use super::counter::Counter;

/// Longer names are cut, so clients whose names differ only after that share a row.
const MAX_NAME_BYTES: usize = 128;
const MAX_SOFTWARE_BYTES: usize = 64;
/// From this load in the last 10 to 20 seconds on, a client outranks all quieter ones. It is 10 requests, or 160 KiB.
const BUSY_FROM: u64 = 10 * BYTES_PER_REQUEST;
/// A client with this many requests outranks those that came and went, until it has been away for [`ESTABLISHED_FOR`].
const ESTABLISHED_FROM: u64 = 100;
const ESTABLISHED_FOR: Duration = Duration::from_secs(86_400);
/// Another API becomes the main one after at most this many requests.
const MAX_LEAD: u8 = 100;

/// What the connections of one row have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    client_id: Box<str>,
    user: Box<str>,
    address: IpAddr,
    software: Box<str>,
    software_version: Box<str>,
}

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub struct Sender<'a> {
    pub user: &'a str,
    pub client_id: &'a [u8],
    pub address: IpAddr,
    /// Its name and version.
    pub software: Option<&'a (String, String)>,
}

impl Identity {
    pub(super) fn of(sender: Sender<'_>) -> Self {
        let cut = |text: &str, limit: usize| Box::<str>::from(&text[..text.floor_char_boundary(limit)]);
        Self {
            client_id: cut(&String::from_utf8_lossy(sender.client_id), MAX_NAME_BYTES),
            user: cut(sender.user, MAX_NAME_BYTES),
            address: sender.address.to_canonical(),
            software: sender.software.map(|(name, _)| cut(name, MAX_SOFTWARE_BYTES)).unwrap_or_default(),
            software_version: sender.software.map(|(_, version)| cut(version, MAX_SOFTWARE_BYTES)).unwrap_or_default(),
        }
    }
}

/// What a request counts as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestKind(i16);

impl RequestKind {
    /// One of Milena's own requests, in whichever API it travels.
    pub const OWN: Self = Self(-2);

    fn name(self) -> String {
        match self {
            Self::OWN => "MilenaAdmin".to_owned(),
            Self(code) => ApiKey::from_i16(code).map(|key| format!("{key:?}")).unwrap_or_default(),
        }
    }
}

impl From<ApiKey> for RequestKind {
    fn from(key: ApiKey) -> Self {
        Self(key.code())
    }
}

/// How a client uses a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    Write,
    Read,
}

/// A time in whole seconds.
#[derive(Debug)]
pub(super) struct LastSeen(AtomicU32);

impl LastSeen {
    pub(super) fn new(now: Monotonic) -> Self {
        let seen = Self(AtomicU32::new(0));
        seen.set(now);
        seen
    }

    pub(super) fn set(&self, now: Monotonic) {
        let seconds = u32::try_from(now.0.as_secs()).unwrap_or(u32::MAX);
        // Other threads read it, so an unchanged value must not dirty their cache line.
        if self.0.load(Relaxed) < seconds {
            self.0.store(seconds, Relaxed);
        }
    }

    pub(super) fn get(&self) -> Monotonic {
        Monotonic(Duration::from_secs(self.0.load(Relaxed).into()))
    }
}

/// The time of day at `then`, in milliseconds since 1970.
pub(super) fn wall_ms(now: Now, then: Monotonic) -> i64 {
    now.wall.get().saturating_sub(i64::try_from((now.monotonic - then).as_millis()).unwrap_or(i64::MAX))
}

#[derive(Debug, Clone)]
pub(super) struct TopicUse {
    pub(super) topic: TopicId,
    pub(super) access: Access,
    pub(super) last_seen: Arc<LastSeen>,
}

/// The order in which clients are kept. The lowest is dropped first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// 0 below [`BUSY_FROM`].
    load: u64,
    is_established: bool,
    is_connected: bool,
    has_topics: bool,
    last_seen: Monotonic,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) identity: Arc<Identity>,
    first_seen: Monotonic,
    pub(super) last_seen: LastSeen,
    pub(super) connections: AtomicU64,
    requests: Counter,
    pub(super) produced_bytes: Counter,
    pub(super) fetched_bytes: Counter,
    pub(super) throttle_ms: Counter,
    /// The candidate of a majority vote over the requests, and its lead. A race between connections only loses a vote.
    main_request: AtomicI16,
    lead: AtomicU8,
    /// Sorted by topic and access. It is replaced only under the table's lock.
    pub(super) topics: ArcSwap<Vec<TopicUse>>,
    pub(super) has_more_topics: AtomicBool,
    /// It is no longer in the table, although connections may still count in it.
    pub(super) is_dropped: AtomicBool,
}

impl Entry {
    pub(super) fn new(now: Monotonic, identity: Identity) -> Self {
        Self {
            identity: Arc::new(identity),
            first_seen: now,
            last_seen: LastSeen::new(now),
            connections: AtomicU64::new(0),
            requests: Counter::default(),
            produced_bytes: Counter::default(),
            fetched_bytes: Counter::default(),
            throttle_ms: Counter::default(),
            main_request: AtomicI16::new(-1),
            lead: AtomicU8::new(0),
            topics: ArcSwap::default(),
            has_more_topics: AtomicBool::new(false),
            is_dropped: AtomicBool::new(false),
        }
    }

    pub(super) fn on_request(&self, now: Monotonic, RequestKind(code): RequestKind) {
        self.requests.add(now, 1);
        self.last_seen.set(now);
        match (self.main_request.load(Relaxed) == code, self.lead.load(Relaxed)) {
            (true, MAX_LEAD..) => {}
            (true, lead) => self.lead.store(lead + 1, Relaxed),
            (false, 0) => self.main_request.store(code, Relaxed),
            (false, lead) => self.lead.store(lead - 1, Relaxed),
        }
    }

    /// Returns `false` if the topic is not listed for that access yet.
    pub(super) fn touch_topic(&self, now: Monotonic, topic: TopicId, access: Access) -> bool {
        let topics = self.topics.load();
        let place = topics.binary_search_by_key(&(topic, access), |used| (used.topic, used.access));
        place.map(|place| topics[place].last_seen.set(now)).is_ok()
    }

    pub(super) fn rank(&self, now: Monotonic) -> Rank {
        let bytes = self.produced_bytes.recent(now) + self.fetched_bytes.recent(now);
        let load = self.requests.recent(now) * BYTES_PER_REQUEST + bytes;
        Rank {
            load: if load >= BUSY_FROM { load } else { 0 },
            is_established: self.requests.total() >= ESTABLISHED_FROM && now - self.last_seen.get() < ESTABLISHED_FOR,
            is_connected: self.connections.load(Relaxed) > 0,
            has_topics: !self.topics.load().is_empty(),
            last_seen: self.last_seen.get(),
        }
    }

    /// The row without its topics and its broker.
    pub(super) fn describe(&self, now: Now) -> Client {
        let rate = |counter: &Counter| (counter.per_second(now.monotonic, self.first_seen) * 100.0).round() / 100.0;
        Client {
            user: self.identity.user.to_string(),
            client_id: self.identity.client_id.to_string(),
            address: self.identity.address.to_string(),
            software: self.identity.software.to_string(),
            software_version: self.identity.software_version.to_string(),
            connections: self.connections.load(Relaxed),
            last_seen_ms: wall_ms(now, self.last_seen.get()),
            requests_per_second: rate(&self.requests),
            produced_bytes_per_second: rate(&self.produced_bytes),
            fetched_bytes_per_second: rate(&self.fetched_bytes),
            throttle_ms_per_second: rate(&self.throttle_ms),
            requests: self.requests.total(),
            produced_bytes: self.produced_bytes.total(),
            fetched_bytes: self.fetched_bytes.total(),
            throttle_ms: self.throttle_ms.total(),
            main_request: RequestKind(self.main_request.load(Relaxed)).name(),
            ..Client::default()
        }
    }
}
