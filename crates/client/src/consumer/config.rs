//! Consumer settings.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::sync::Arc;
use std::time::Duration;

use crate::config::dialect::{self, Role};
use crate::config::property::{self, Expected, Property, boolean, choice, millis, size};
use crate::config::text;
use crate::{ClientConfig, CustomAssignor, Error, ErrorKind, MemoryBudget, Result};

/// `group.protocol`: how the members of a group agree on their partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// JoinGroup and SyncGroup, with an [`Assignor`] that runs in one member. The default.
    Classic,
    /// The broker assigns partitions incrementally (KIP-848). Needs Milena or Kafka 4.0.
    Consumer,
}

/// `partition.assignment.strategy`: how a classic group divides its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Assignor {
    /// Each member gets a contiguous range of each topic.
    Range,
    /// The partitions of all topics go to the members in turn.
    RoundRobin,
    /// Balanced, moving as few partitions as it can.
    Sticky,
    /// Like `Sticky`, but members keep consuming the partitions that do not move (KIP-429). Must be the only assignor for that.
    CooperativeSticky,
}

/// `auto.offset.reset`: where to start in a partition that has no committed offset, or whose position is out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetReset {
    Earliest,
    /// The default.
    Latest,
    /// At the first record that is at most this old (KIP-1106).
    ByDuration(Duration),
    /// Report an error of kind [`NoOffset`](ErrorKind::NoOffset).
    None,
}

/// `isolation.level`: whether to return the records of open and aborted transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum IsolationLevel {
    /// The default.
    ReadUncommitted,
    ReadCommitted,
}

/// The settings of a [`Consumer`](crate::Consumer), with Kafka's defaults.
///
/// ```
/// use milena_client::{ConsumerConfig, GroupProtocol, OffsetReset};
///
/// let config = ConsumerConfig::new("localhost:9092")
///     .group_id("billing")
///     .group_protocol(GroupProtocol::Consumer)
///     .auto_offset_reset(OffsetReset::Earliest)
///     .set("fetch.min.bytes", "65536")?;
/// # Ok::<(), milena_client::Error>(())
/// ```
#[derive(Debug, Clone)]
pub struct ConsumerConfig {
    pub(super) client: ClientConfig,
    pub(super) group_id: Option<String>,
    pub(super) instance_id: Option<String>,
    pub(super) protocol: GroupProtocol,
    pub(super) remote_assignor: Option<String>,
    assignors: Option<Vec<Assignor>>,
    prefers_cooperative: bool,
    pub(super) tracks_paused_lag: bool,
    pub(super) fails_out_of_range: bool,
    pub(super) custom_assignor: Option<Arc<dyn CustomAssignor>>,
    session_timeout: Option<Duration>,
    heartbeat_interval: Option<Duration>,
    pub(super) max_poll_interval: Duration,
    pub(super) max_poll_records: usize,
    auto_commit: Option<bool>,
    pub(super) auto_commit_interval: Duration,
    pub(super) auto_offset_store: bool,
    pub(super) partition_eof: bool,
    /// `None` unless it was stated.
    pub(super) offset_reset: Option<OffsetReset>,
    pub(super) isolation: IsolationLevel,
    pub(super) fetch_min_bytes: usize,
    pub(super) fetch_max_bytes: usize,
    pub(super) partition_max_bytes: usize,
    pub(super) fetch_max_wait: Duration,
    pub(super) auto_create: bool,
    pub(super) check_crcs: bool,
    pub(super) exclude_internal: bool,
    pub(super) rack: Option<String>,
}

const PROTOCOLS: &[(&str, GroupProtocol)] = &[("classic", GroupProtocol::Classic), ("consumer", GroupProtocol::Consumer)];
const ISOLATION_LEVELS: &[(&str, IsolationLevel)] =
    &[("read_uncommitted", IsolationLevel::ReadUncommitted), ("read_committed", IsolationLevel::ReadCommitted)];

const PROPERTIES: &[Property<ConsumerConfig>] = &[
    ("group.id", |c, v| text(v).map(|v| c.group_id = Some(v))),
    ("group.instance.id", |c, v| text(v).map(|v| c.instance_id = Some(v))),
    ("group.protocol", |c, v| choice(v, PROTOCOLS).map(|v| c.protocol = v)),
    ("group.remote.assignor", |c, v| text(v).map(|v| c.remote_assignor = Some(v).filter(|v| !v.is_empty()))),
    ("partition.assignment.strategy", |c, v| v.split(',').map(assignor).collect::<Result<_, _>>().map(|v| c.assignors = Some(v))),
    ("session.timeout.ms", |c, v| millis(v).map(|v| c.session_timeout = Some(v))),
    ("heartbeat.interval.ms", |c, v| millis(v).map(|v| c.heartbeat_interval = Some(v))),
    ("max.poll.interval.ms", |c, v| millis(v).map(|v| c.max_poll_interval = v)),
    ("max.poll.records", |c, v| size(v, 1).map(|v| c.max_poll_records = v)),
    ("enable.auto.commit", |c, v| boolean(v).map(|v| c.auto_commit = Some(v))),
    ("auto.commit.interval.ms", |c, v| millis(v).map(|v| c.auto_commit_interval = v)),
    ("auto.offset.reset", |c, v| offset_reset(v).map(|v| c.offset_reset = Some(v))),
    ("isolation.level", |c, v| choice(v, ISOLATION_LEVELS).map(|v| c.isolation = v)),
    ("fetch.min.bytes", |c, v| size(v, 0).map(|v| c.fetch_min_bytes = v)),
    ("fetch.max.bytes", |c, v| size(v, 0).map(|v| c.fetch_max_bytes = v)),
    ("max.partition.fetch.bytes", |c, v| size(v, 0).map(|v| c.partition_max_bytes = v)),
    ("fetch.max.wait.ms", |c, v| millis(v).map(|v| c.fetch_max_wait = v)),
    ("allow.auto.create.topics", |c, v| boolean(v).map(|v| c.auto_create = v)),
    ("check.crcs", |c, v| boolean(v).map(|v| c.check_crcs = v)),
    ("exclude.internal.topics", |c, v| boolean(v).map(|v| c.exclude_internal = v)),
    ("client.rack", |c, v| text(v).map(|v| c.rack = Some(v).filter(|v| !v.is_empty()))),
    ("interceptor.classes", |_, v| dialect::only_observers(v)),
    ("internal.throw.on.fetch.stable.offset.unsupported", |_, v| dialect::only_false(v, "it is internal to the Java client")),
    // librdkafka's properties that are not plain aliases.
    ("enable.auto.offset.store", |c, v| boolean(v).map(|v| c.auto_offset_store = v)),
    ("enable.partition.eof", |c, v| boolean(v).map(|v| c.partition_eof = v)),
    ("group.protocol.type", |_, v| dialect::only(v, "consumer", "other protocol types need a `Membership`")),
    ("offset.store.method", |_, v| dialect::only(v, "broker", "offsets are committed only to the group; use `seek` for others")),
    ("topic.blacklist", |_, v| dialect::only(v, "", "topics cannot be hidden; leave them out of the subscription")),
];

impl From<ClientConfig> for ConsumerConfig {
    /// Applies the consumer properties that were set on `client`. An invalid one fails the creation of the consumer.
    fn from(client: ClientConfig) -> Self {
        Self::defaults(client).inherit()
    }
}

impl Role for ConsumerConfig {
    const PROPERTIES: &[Property<Self>] = PROPERTIES;
    const HARMLESS: &[&str] = dialect::HARMLESS_FOR_CONSUMERS;

    fn client(&mut self) -> &mut ClientConfig {
        &mut self.client
    }
}

impl ConsumerConfig {
    pub(super) fn defaults(client: ClientConfig) -> Self {
        Self {
            client,
            group_id: None,
            instance_id: None,
            protocol: GroupProtocol::Classic,
            remote_assignor: None,
            assignors: None,
            prefers_cooperative: false,
            tracks_paused_lag: true,
            fails_out_of_range: false,
            custom_assignor: None,
            session_timeout: None,
            heartbeat_interval: None,
            max_poll_interval: Duration::from_secs(300),
            max_poll_records: 500,
            auto_commit: None,
            auto_commit_interval: Duration::from_secs(5),
            auto_offset_store: true,
            partition_eof: false,
            offset_reset: None,
            isolation: IsolationLevel::ReadCommitted,
            fetch_min_bytes: 1,
            fetch_max_bytes: 50 << 20,
            partition_max_bytes: 1 << 20,
            fetch_max_wait: Duration::from_millis(500),
            auto_create: true,
            check_crcs: true,
            exclude_internal: true,
            rack: None,
        }
    }

    /// The defaults with `bootstrap_servers`, a comma-separated list of `host:port`. For typed connection settings, convert a
    /// [`ClientConfig`] with `from`.
    pub fn new(bootstrap_servers: impl Into<String>) -> Self {
        ClientConfig::new(bootstrap_servers).into()
    }

    /// `group.id`: needed to subscribe and to commit.
    #[must_use]
    pub fn group_id(mut self, id: impl Into<String>) -> Self {
        self.group_id = Some(id.into());
        self
    }

    /// `group.instance.id`: makes this a static member, which keeps its partitions if it restarts within the session timeout.
    #[must_use]
    pub fn group_instance_id(mut self, id: impl Into<String>) -> Self {
        self.instance_id = Some(id.into());
        self
    }

    /// `group.protocol`. Default: classic.
    #[must_use]
    pub fn group_protocol(mut self, protocol: GroupProtocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// `partition.assignment.strategy`, in order of preference; classic groups only. Default: range, then cooperative-sticky.
    #[must_use]
    pub fn assignors(mut self, assignors: impl IntoIterator<Item = Assignor>) -> Self {
        self.assignors = Some(assignors.into_iter().collect());
        self
    }

    /// With the default assignors, keeps the partitions during every rebalance, and offers cooperative-sticky before range for a single
    /// topic. In a group with an eager assignor, another member can start a partition before this member's revocation callback has
    /// run. For Milena's HTTP proxy, which commits nothing in that callback; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn prefer_cooperative(mut self) -> Self {
        self.prefers_cooperative = true;
        self
    }

    /// Takes the lag only from fetches, also during a pause. For Milena's Streams; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn lag_from_fetches_only(mut self) -> Self {
        self.tracks_paused_lag = false;
        self
    }

    /// Charges the consumer's responses to `budget`. For Milena's HTTP proxy; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn memory_budget(mut self, budget: MemoryBudget) -> Self {
        self.client.budget = Some(budget);
        self
    }

    /// Replaces `partition.assignment.strategy` with the application's own assignor; classic groups only.
    #[must_use]
    pub fn custom_assignor(mut self, assignor: Arc<dyn CustomAssignor>) -> Self {
        self.custom_assignor = Some(assignor);
        self
    }

    /// `auto.offset.reset`. By default, a partition without a committed offset starts at its end, or in a transaction session at its
    /// beginning. A consumer whose next records were deleted, or whose topic was recreated, then continues at the first record.
    #[must_use]
    pub fn auto_offset_reset(mut self, reset: OffsetReset) -> Self {
        self.offset_reset = Some(reset);
        self
    }

    /// Makes a position outside its partition an error, so that `auto.offset.reset` applies only where there is no position.
    #[doc(hidden)]
    pub fn fail_out_of_range(mut self) -> Self {
        self.fails_out_of_range = true;
        self
    }

    /// `enable.auto.commit`: commits returned records once the application asks for more, and on close. Default: on with a group.
    #[must_use]
    pub fn auto_commit(mut self, enabled: bool) -> Self {
        self.auto_commit = Some(enabled);
        self
    }

    /// `enable.auto.offset.store`: when off, a record is committed only after it is passed to the consumer's
    /// [`OffsetStore`](crate::OffsetStore). Default: on.
    #[must_use]
    pub fn auto_offset_store(mut self, enabled: bool) -> Self {
        self.auto_offset_store = enabled;
        self
    }

    /// `enable.partition.eof`: [`next_event`](crate::Consumer::next_event) reports when a partition is read to its end. Default: off.
    #[must_use]
    pub fn partition_eof(mut self, enabled: bool) -> Self {
        self.partition_eof = enabled;
        self
    }

    /// `isolation.level`. Default: read committed.
    #[must_use]
    pub fn isolation_level(mut self, level: IsolationLevel) -> Self {
        self.isolation = level;
        self
    }

    /// `max.poll.records`: the most records that one `poll` returns. Default: 500.
    #[must_use]
    pub fn max_poll_records(mut self, records: usize) -> Self {
        self.max_poll_records = records;
        self
    }

    /// `max.poll.interval.ms`: a member that does not ask for records for this long leaves its group. Default: 5 minutes.
    #[must_use]
    pub fn max_poll_interval(mut self, interval: Duration) -> Self {
        self.max_poll_interval = interval;
        self
    }

    /// Sets a property by its Java or librdkafka name. An invalid value is an error; an unknown name adds to [`warnings`](Self::warnings).
    pub fn set(mut self, name: &str, value: impl AsRef<str>) -> Result<Self> {
        self.apply(name, value.as_ref())?;
        Ok(self)
    }

    /// The names that [`set`](Self::set) honours or refuses, including those of [`ClientConfig`].
    pub fn property_names() -> impl Iterator<Item = &'static str> {
        dialect::names(PROPERTIES).chain(ClientConfig::property_names())
    }

    /// One message for each property that was ignored. They are also logged when the consumer is created.
    pub fn warnings(&self) -> &[String] {
        self.client.warnings()
    }

    pub(super) fn validated(mut self) -> Result<Self> {
        let classic_only = self.assignors.is_some() || self.session_timeout.is_some() || self.heartbeat_interval.is_some();
        let rules = [
            (self.client.uses_controllers(), "a consumer needs bootstrap.servers, not bootstrap.controllers"),
            (self.group_id.as_ref().is_some_and(|id| id.trim().is_empty()), "group.id must not be empty"),
            (self.instance_id.as_ref().is_some_and(String::is_empty), "group.instance.id must not be empty"),
            (self.auto_commit == Some(true) && self.group_id.is_none(), "enable.auto.commit needs a group.id"),
            (self.max_poll_records == 0, "max.poll.records must be at least 1"),
            (self.max_poll_interval.is_zero(), "max.poll.interval.ms must be at least 1"),
            (self.assignor_list().is_empty(), "partition.assignment.strategy must name an assignor"),
            (
                self.custom_assignor.is_some() && (self.assignors.is_some() || self.protocol != GroupProtocol::Classic),
                "a custom assignor needs group.protocol=classic and no partition.assignment.strategy",
            ),
            (self.heartbeat_interval() >= self.session_timeout(), "heartbeat.interval.ms must be below session.timeout.ms"),
            (
                self.protocol == GroupProtocol::Classic && self.remote_assignor.is_some(),
                "group.remote.assignor needs group.protocol=consumer",
            ),
            (
                self.protocol == GroupProtocol::Consumer && classic_only,
                "with group.protocol=consumer, the broker decides partition.assignment.strategy, session.timeout.ms and heartbeat.interval.ms",
            ),
        ];
        if let Some((_, message)) = rules.into_iter().find(|(broken, _)| *broken) {
            return Err(Error::new(ErrorKind::Config, message));
        }
        self.client.max_response_bytes = self.client.max_response_bytes.max(self.fetch_max_bytes + (1 << 20));
        Ok(self)
    }

    /// The settings for a consumer whose offsets only transactions commit.
    pub(crate) fn for_transactions(self) -> Result<Self> {
        if self.auto_commit == Some(true) || !self.auto_offset_store {
            let message = "a transaction session commits the offsets itself; remove enable.auto.commit and enable.auto.offset.store";
            return Err(Error::new(ErrorKind::Config, message));
        }
        self.group()?;
        // Otherwise a partition that moves before its first commit would start at its end again.
        let reset = self.offset_reset.unwrap_or(OffsetReset::Earliest);
        Ok(self.auto_commit(false).auto_offset_reset(reset))
    }

    /// Where a partition without a position starts.
    pub(super) fn first_reset(&self) -> OffsetReset {
        self.offset_reset.unwrap_or(OffsetReset::Latest)
    }

    /// Where a partition continues whose position no longer exists.
    pub(super) fn later_reset(&self) -> OffsetReset {
        self.offset_reset.unwrap_or(OffsetReset::Earliest)
    }

    /// A custom assignor rebalances and encodes its members like the cooperative one.
    pub(super) fn assignor_list(&self) -> &[Assignor] {
        if self.custom_assignor.is_some() {
            return &[Assignor::CooperativeSticky];
        }
        match &self.assignors {
            Some(assignors) => assignors,
            None => &[Assignor::Range, Assignor::CooperativeSticky],
        }
    }

    /// The assignors in order of preference, for a subscription to `topics`. Only range gives a member equal partitions of several topics.
    pub(super) fn offered_assignors(&self, topics: &[String]) -> &[Assignor] {
        if self.keeps_partitions() && topics.len() <= 1 { &[Assignor::CooperativeSticky, Assignor::Range] } else { self.assignor_list() }
    }

    /// Whether the member keeps its partitions during a rebalance even if the group's assignor is eager.
    pub(super) fn keeps_partitions(&self) -> bool {
        self.prefers_cooperative && self.assignors.is_none()
    }

    /// Whether the member keeps its partitions during the next rebalance, in a group that has `chosen` this assignor.
    pub(super) fn is_cooperative(&self, chosen: Option<&str>) -> bool {
        let offers_no_other = self.assignor_list().iter().all(|assignor| *assignor == Assignor::CooperativeSticky);
        offers_no_other || (self.prefers_cooperative && chosen == Some(Assignor::CooperativeSticky.name()))
    }

    pub(super) fn session_timeout(&self) -> Duration {
        self.session_timeout.unwrap_or(Duration::from_secs(45))
    }

    pub(super) fn heartbeat_interval(&self) -> Duration {
        self.heartbeat_interval.unwrap_or(Duration::from_secs(3))
    }

    pub(super) fn commits_automatically(&self) -> bool {
        self.auto_commit.unwrap_or(self.group_id.is_some())
    }

    pub(super) fn group(&self) -> Result<&str> {
        self.group_id.as_deref().ok_or_else(|| Error::new(ErrorKind::Config, "subscribing and committed offsets need a group.id"))
    }

    pub(super) fn isolation_code(&self) -> i8 {
        i8::from(self.isolation == IsolationLevel::ReadCommitted)
    }
}

/// Accepts the protocol name, and the Java class with or without its package.
fn assignor(name: &str) -> Result<Assignor, Expected> {
    let name = name.trim();
    let class = name.strip_prefix("org.apache.kafka.clients.consumer.").unwrap_or(name);
    let all = [Assignor::Range, Assignor::RoundRobin, Assignor::Sticky, Assignor::CooperativeSticky];
    let found = all.into_iter().find(|assignor| class.strip_suffix("Assignor") == Some(&format!("{assignor:?}")));
    found.map_or_else(|| choice(name, &all.map(|assignor| (assignor.name(), assignor))), Ok)
}

fn offset_reset(value: &str) -> Result<OffsetReset, Expected> {
    let named = [("earliest", OffsetReset::Earliest), ("latest", OffsetReset::Latest), ("none", OffsetReset::None)];
    let librdkafka = [
        ("smallest", OffsetReset::Earliest),
        ("beginning", OffsetReset::Earliest),
        ("largest", OffsetReset::Latest),
        ("end", OffsetReset::Latest),
        ("error", OffsetReset::None),
    ];
    let by_duration = value.strip_prefix("by_duration:").and_then(property::iso_duration);
    by_duration
        .filter(|duration| *duration != Duration::MAX)
        .map(OffsetReset::ByDuration)
        .or(choice(value, &named).ok())
        .or(choice(value, &librdkafka).ok())
        .ok_or_else(|| Expected("earliest, latest, none or a duration such as by_duration:P1DT2H".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_duration_must_be_valid_and_finite() {
        assert_eq!(offset_reset("by_duration:PT1.5S"), Ok(OffsetReset::ByDuration(Duration::from_millis(1500))));
        assert!(offset_reset("by_duration:P1M").is_err() && offset_reset("by_duration:PT.S").is_err());
        assert!(offset_reset(&format!("by_duration:P{}D", "9".repeat(400))).is_err());
    }

    #[test]
    fn assignors_take_java_class_names() {
        let list = "org.apache.kafka.clients.consumer.RoundRobinAssignor, StickyAssignor,cooperative-sticky";
        let config = ConsumerConfig::new("a:1").set("partition.assignment.strategy", list).unwrap();
        assert_eq!(config.assignor_list(), [Assignor::RoundRobin, Assignor::Sticky, Assignor::CooperativeSticky]);
        assert!(config.set("partition.assignment.strategy", "com.example.RangeAssignor").is_err());
    }

    #[test]
    fn conflicting_settings_are_refused() {
        let config = || ConsumerConfig::new("a:1");
        let conflicts = [
            config().auto_commit(true),
            config().group_id(" "),
            config().assignors([]),
            config().group_protocol(GroupProtocol::Consumer).assignors([Assignor::Range]),
            config().set("group.remote.assignor", "uniform").unwrap(),
            config().set("session.timeout.ms", "3000").unwrap(),
        ];
        for conflict in conflicts {
            assert_eq!(conflict.validated().unwrap_err().kind(), ErrorKind::Config);
        }
    }
}
