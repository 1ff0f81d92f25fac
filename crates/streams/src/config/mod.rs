//! The settings of an application instance.
#![expect(missing_docs, reason = "this file predates the lint")]

mod java;
mod simulated_clock;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_client::{ClientConfig, ConsumerConfig, ProducerConfig};
use milena_config::property::{self, Expected, InvalidValue, Property, choice, number};

pub use self::simulated_clock::SimulatedClock;
use crate::topology::{TopicKind, name_problem};
use crate::{Error, ErrorKind, Result, Topology};

/// Longer durations mean never. The cap keeps deadlines from overflowing.
const MAX_MILLIS: u64 = 1 << 42;
const MAX_THREADS: usize = 1024;
const PREFIXES: [&str; 7] = ["consumer.", "main.consumer.", "restore.consumer.", "global.consumer.", "producer.", "admin.", "topic."];

const PROPERTIES: &[Property<StreamsConfig>] = &[
    ("application.id", |c, v| text(v).map(|v| c.application_id = v)),
    ("client.id", |c, v| text(v).map(|v| c.client_id = Some(v))),
    ("processing.guarantee", |c, v| choice(v, &[("at_least_once", false), ("exactly_once_v2", true)]).map(|v| c.exactly_once = v)),
    ("state.dir", |c, v| text(v).map(|v| c.state_dir = v.into())),
    ("num.stream.threads", |c, v| number(v, "a number of threads").map(|v| c.threads = v)),
    ("num.standby.replicas", |c, v| number(v, "0 or more").map(|v| c.standby_replicas = v)),
    ("commit.interval.ms", |c, v| capped_millis(v).map(|v| c.commit_interval = Some(v))),
    ("statestore.cache.max.bytes", |c, v| number(v, "bytes, 0 or more").map(|v| c.cache_bytes = v)),
    ("cache.max.bytes.buffering", |c, v| number(v, "bytes, 0 or more").map(|v| c.cache_bytes = v)),
    ("application.server", |c, v| text(v).map(|v| c.application_server = Some(v).filter(|address| !address.is_empty()))),
    ("replication.factor", |c, v| number(v, "a number of replicas, or -1 for the broker's default").map(|v| c.replication_factor = v)),
    ("acceptable.recovery.lag", |c, v| number(v, "0 or more").map(|v| c.acceptable_recovery_lag = saturated(v))),
    ("max.task.idle.ms", |c, v| (v != "-1").then(|| capped_millis(v)).transpose().map(|v| c.max_task_idle = v)),
    ("task.timeout.ms", |c, v| capped_millis(v).map(|v| c.task_timeout = v)),
    ("state.cleanup.delay.ms", |c, v| capped_millis(v).map(|v| c.cleanup_delay = v)),
    ("repartition.purge.interval.ms", |c, v| capped_millis(v).map(|v| c.purge_interval = v)),
    ("windowstore.changelog.additional.retention.ms", |c, v| capped_millis(v).map(|v| c.additional_retention = v)),
    ("deserialization.exception.handler", |c, v| handler(v).map(|v| c.on_deserialization_error = v)),
    ("default.deserialization.exception.handler", |c, v| handler(v).map(|v| c.on_deserialization_error = v)),
    ("processing.exception.handler", |c, v| handler(v).map(|v| c.on_processing_error = v)),
    ("errors.dead.letter.queue.topic.name", |c, v| text(v).map(|v| c.dead_letter_topic = Some(v).filter(|topic| !topic.is_empty()))),
    ("default.timestamp.extractor", |c, v| timestamp_extractor(v).map(|()| c.fail_on_invalid_timestamp = true)),
    ("ensure.explicit.internal.resource.naming", |c, v| property::boolean(v).map(|v| c.explicit_names = v)),
    ("milena.abandon.topics", |c, v| text(v).map(|v| c.abandoned_topics = v.split(',').map(|topic| topic.trim().to_owned()).collect())),
    ("milena.late.records", |c, v| choice(v, &[("skip", true), ("fail", false)]).map(|skips| c.fails_late_records = !skips)),
    ("milena.late.records.topic", |c, v| text(v).map(|v| c.late_topic = Some(v).filter(|topic| !topic.is_empty()))),
    ("milena.watermarks", |c, v| property::boolean(v).map(|v| c.has_watermarks = v)),
    ("milena.watermark.idle.ms", |c, v| capped_millis(v).map(|v| c.watermark_idle = v)),
    ("milena.watermark.max.wait.ms", |c, v| capped_millis(v).map(|v| c.watermark_max_wait = v)),
    ("milena.repartitioned.stores", |c, v| text(v).map(|v| c.repartitioned_stores = v.split(',').map(|it| it.trim().to_owned()).collect())),
];

/// What a consumer is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConsumerRole {
    /// It reads input as a member of the group, for the thread with this number.
    Member(usize),
    Restore,
    Global,
}

/// What happens to a record that cannot be decoded or processed. Skipped records are logged and counted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorHandler {
    /// Stops the instance with an error that names the record's topic, partition and offset. The default.
    #[default]
    Fail,
    Skip,
    /// Skips the record and copies it to this topic, which must exist. `__streams.errors.*` headers describe the failure.
    DeadLetter(String),
}

/// The settings of a [`Streams`](crate::Streams) instance. Common ones have typed methods; [`set`](Self::set) takes Kafka's names.
///
/// ```
/// use milena_streams::{ErrorHandler, StreamsConfig};
///
/// let config = StreamsConfig::new("billing", "localhost:9092")
///     .exactly_once()
///     .on_deserialization_error(ErrorHandler::DeadLetter("billing-rejects".into()))
///     .set("replication.factor", "3")?
///     .set("producer.compression.type", "lz4")?;
/// # Ok::<(), milena_streams::Error>(())
/// ```
#[derive(Clone)]
#[must_use]
pub struct StreamsConfig {
    pub(crate) application_id: String,
    pub(crate) exactly_once: bool,
    pub(crate) state_dir: PathBuf,
    pub(crate) threads: usize,
    pub(crate) standby_replicas: usize,
    commit_interval: Option<Duration>,
    pub(crate) cache_bytes: usize,
    pub(crate) application_server: Option<String>,
    pub(crate) on_deserialization_error: ErrorHandler,
    pub(crate) on_processing_error: ErrorHandler,
    pub(crate) fails_late_records: bool,
    /// Where late records are copied.
    pub(crate) late_topic: Option<String>,
    pub(crate) has_watermarks: bool,
    /// How long an input partition must have had no new record before watermarks ignore it.
    pub(crate) watermark_idle: Duration,
    watermark_max_wait: Duration,
    pub(crate) replication_factor: i16,
    pub(crate) acceptable_recovery_lag: i64,
    /// `None` never waits for an input that has records at the broker.
    pub(crate) max_task_idle: Option<Duration>,
    pub(crate) task_timeout: Duration,
    pub(crate) cleanup_delay: Duration,
    pub(crate) purge_interval: Duration,
    pub(crate) additional_retention: Duration,
    pub(crate) max_record_bytes: usize,
    pub(crate) topic: Vec<(String, String)>,
    /// Whether a negative record timestamp bypasses the deserialization error handler.
    pub(crate) fail_on_invalid_timestamp: bool,
    pub(crate) abandoned_topics: Vec<String>,
    pub(crate) repartitioned_stores: Vec<String>,
    /// Where the handlers that skip a record copy it.
    dead_letter_topic: Option<String>,
    explicit_names: bool,
    client: ClientConfig,
    client_id: Option<String>,
    consumer: Vec<(String, String)>,
    /// The properties for one kind of consumer, each with its prefix.
    consumer_overrides: Vec<(&'static str, (String, String))>,
    producer: Vec<(String, String)>,
    admin: Vec<(String, String)>,
    warnings: Vec<String>,
    pub(crate) simulated_clock: Option<Arc<SimulatedClock>>,
}

impl StreamsConfig {
    /// `application_id` names the consumer group and prefixes the internal topics. Instances with the same one share the work.
    pub fn new(application_id: impl Into<String>, bootstrap_servers: impl Into<String>) -> Self {
        Self::with_client(application_id, ClientConfig::new(bootstrap_servers))
    }

    /// Like [`new`](Self::new), with typed connection settings.
    pub fn with_client(application_id: impl Into<String>, client: ClientConfig) -> Self {
        Self {
            application_id: application_id.into(),
            exactly_once: false,
            state_dir: std::env::temp_dir().join("milena-streams"),
            threads: 1,
            standby_replicas: 0,
            commit_interval: None,
            cache_bytes: 10 << 20,
            application_server: None,
            on_deserialization_error: ErrorHandler::Fail,
            on_processing_error: ErrorHandler::Fail,
            fails_late_records: false,
            late_topic: None,
            has_watermarks: true,
            watermark_idle: Duration::from_secs(1),
            watermark_max_wait: Duration::from_secs(60),
            replication_factor: -1,
            acceptable_recovery_lag: 10_000,
            max_task_idle: Some(Duration::ZERO),
            task_timeout: Duration::from_secs(300),
            cleanup_delay: Duration::from_secs(600),
            purge_interval: Duration::from_secs(30),
            additional_retention: Duration::from_secs(86_400),
            max_record_bytes: 1 << 20,
            topic: Vec::new(),
            fail_on_invalid_timestamp: false,
            abandoned_topics: Vec::new(),
            repartitioned_stores: Vec::new(),
            dead_letter_topic: None,
            explicit_names: false,
            client: client.connection_only(),
            client_id: None,
            consumer: Vec::new(),
            consumer_overrides: Vec::new(),
            producer: Vec::new(),
            admin: Vec::new(),
            warnings: Vec::new(),
            simulated_clock: None,
        }
    }

    /// `processing.guarantee=exactly_once_v2`: commits output, state and input offsets in one transaction. Default: at least once.
    pub fn exactly_once(self) -> Self {
        Self { exactly_once: true, ..self }
    }

    /// `state.dir`: the parent of the application's local stores. Each instance needs its own. Default: in the temporary directory.
    pub fn state_dir(self, path: impl Into<PathBuf>) -> Self {
        Self { state_dir: path.into(), ..self }
    }

    /// `num.stream.threads`. Default: 1.
    pub fn threads(self, threads: usize) -> Self {
        Self { threads, ..self }
    }

    /// `num.standby.replicas`: how many other instances keep a copy of each store partition, to take over quickly. Default: 0.
    pub fn standby_replicas(self, standby_replicas: usize) -> Self {
        Self { standby_replicas, ..self }
    }

    /// `commit.interval.ms`. Default: 100 ms with exactly-once, else 30 s.
    pub fn commit_interval(self, interval: Duration) -> Self {
        Self { commit_interval: Some(interval.min(Duration::from_millis(MAX_MILLIS))), ..self }
    }

    /// `statestore.cache.max.bytes`, divided among the threads. With 0, tables forward every update at once. Default: 10 MiB.
    pub fn cache_bytes(self, cache_bytes: usize) -> Self {
        Self { cache_bytes, ..self }
    }

    /// `application.server`: the address at which this instance serves queries, for [`Streams::locate`](crate::Streams::locate).
    pub fn application_server(self, address: impl Into<String>) -> Self {
        Self { application_server: Some(address.into()), ..self }
    }

    /// For input records that cannot be decoded or have an invalid timestamp.
    pub fn on_deserialization_error(self, handler: ErrorHandler) -> Self {
        Self { on_deserialization_error: handler, ..self }
    }

    /// For errors and panics in application code, and for oversized output. What the record did before it failed is not undone.
    pub fn on_processing_error(self, handler: ErrorHandler) -> Self {
        Self { on_processing_error: handler, ..self }
    }

    /// `milena.late.records` and `milena.late.records.topic`: for records that arrive after one of their windows has closed, or that are
    /// older than the history of a joined table. Default: [`ErrorHandler::Skip`].
    pub fn on_late_record(self, handler: ErrorHandler) -> Self {
        match handler {
            ErrorHandler::Fail => Self { fails_late_records: true, late_topic: None, ..self },
            ErrorHandler::Skip => Self { fails_late_records: false, late_topic: None, ..self },
            ErrorHandler::DeadLetter(topic) => Self { fails_late_records: false, late_topic: Some(topic), ..self },
        }
    }

    /// `milena.abandon.topics`: lets the instance go on without the records of `topic` that it cannot use: those of an internal topic that
    /// the topology no longer reads, and those that the topic has lost, including the compacted tombstones of a table's input, and the
    /// records of an input that are in the wrong partition. It also accepts an input that was deleted and created again. It takes the
    /// full name, and does not delete the topic.
    pub fn abandon_topic(mut self, topic: impl Into<String>) -> Self {
        self.abandoned_topics.push(topic.into());
        self
    }

    /// `milena.repartitioned.stores`: lets the instance start although an edit has added or removed the repartitioning before `store`.
    /// That keeps the state only if the keys are unchanged, and the input's producers use Java's default partitioner. It also accepts added
    /// partitions, which keep the state only if every existing key stays in its partition.
    pub fn accept_repartitioning(mut self, store: impl Into<String>) -> Self {
        self.repartitioned_stores.push(store.into());
        self
    }

    /// `milena.watermarks`: whether tasks sort repartitioned records by event time. Default: they do.
    pub fn watermarks(self, are_used: bool) -> Self {
        Self { has_watermarks: are_used, ..self }
    }

    /// Replaces the system time of tasks and watermarks, for this crate's tests.
    #[doc(hidden)]
    pub fn simulated_clock(self, clock: Arc<SimulatedClock>) -> Self {
        Self { simulated_clock: Some(clock), ..self }
    }

    /// Sets a property by its Kafka name. An invalid value is an error, and so is a setting of Kafka Streams that would change results
    /// or guarantees but is not supported. Any other name adds to [`warnings`](Self::warnings).
    ///
    /// Client properties apply to every client that knows them, or with the prefix `consumer.`, `main.consumer.`, `restore.consumer.`,
    /// `global.consumer.`, `producer.` or `admin.` to one kind. The prefix `topic.` configures new internal topics.
    pub fn set(mut self, name: &str, value: impl AsRef<str>) -> Result<Self> {
        let value = value.as_ref().trim();
        if !property::apply(PROPERTIES, &mut self, name, value).map_err(invalid)? {
            match java::verdict(name, value) {
                Some(verdict) => self.apply_verdict(name, verdict)?,
                None => self.set_for_clients(name, value)?,
            }
        }
        Ok(self)
    }

    /// One message for each property that was ignored. They are also logged when the instance starts.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub(crate) fn validated(mut self, topology: &Topology) -> Result<Self> {
        let mut problems = Vec::from_iter(name_problem("application", &self.application_id));
        if problems.is_empty() {
            problems.extend(topology.graph.topic_names(&self.application_id).iter().filter_map(|name| name_problem("topic", name)));
        }
        problems.extend(self.apply_dead_letter_topic());
        for topic in self.dead_letter_topics() {
            problems.extend(name_problem("dead-letter topic", topic));
            let is_read = topology.graph.inputs().any(|input| topology.graph.topics[input].name == *topic);
            problems.extend(is_read.then(|| format!("the dead-letter topic {topic} must not be an input of the topology")));
        }
        let uncommitted = [ConsumerRole::Member(0), ConsumerRole::Global].into_iter().any(|role| {
            last(&self.consumer_properties(role), "isolation.level").is_some_and(|level| !level.eq_ignore_ascii_case("read_committed"))
        });
        let topics = &topology.graph.topics;
        let repartitions = topics.iter().any(|topic| matches!(topic.kind, TopicKind::Repartition(_)));
        let rules = [
            (!(1..=MAX_THREADS).contains(&self.threads), format!("num.stream.threads must be from 1 to {MAX_THREADS}")),
            (self.replication_factor == 0 || self.replication_factor < -1, "replication.factor must be -1 or at least 1".into()),
            (self.fails_late_records && self.late_topic.is_some(), "milena.late.records.topic needs milena.late.records=skip".into()),
            (self.exactly_once && uncommitted, "exactly-once needs isolation.level=read_committed".into()),
            (
                repartitions && self.has_own_partitioner(),
                "repartitioning needs the default partitioner; remove partitioner, partitioner.class and partitioner.ignore.keys".into(),
            ),
            (
                self.explicit_names && topics.iter().any(|topic| topic.is_named_after_join),
                "ensure.explicit.internal.resource.naming is set; call `repartition` between a change of keys and a join with a table"
                    .into(),
            ),
            (
                self.exactly_once && self.interval() >= self.transaction_timeout(),
                format!("commit.interval.ms must be below transaction.timeout.ms ({})", self.transaction_timeout().as_millis()),
            ),
        ];
        problems.extend(rules.into_iter().filter(|(broken, _)| *broken).map(|(_, problem)| problem));
        if problems.is_empty() { Ok(self) } else { Err(Error::new(ErrorKind::Config, problems.join("; "))) }
    }

    pub(crate) fn dead_letter_topics(&self) -> impl Iterator<Item = &String> {
        let of_errors = [&self.on_deserialization_error, &self.on_processing_error].into_iter().filter_map(|handler| match handler {
            ErrorHandler::DeadLetter(topic) => Some(topic),
            ErrorHandler::Fail | ErrorHandler::Skip => None,
        });
        of_errors.chain(&self.late_topic)
    }

    /// Whether the application goes on without the records of `topic` that it cannot use.
    pub(crate) fn abandons(&self, topic: &str) -> bool {
        self.abandoned_topics.iter().any(|abandoned| abandoned == topic)
    }

    /// The system time, in milliseconds since 1970.
    pub(crate) fn wall_clock(&self) -> i64 {
        self.simulated_clock.as_ref().map_or_else(crate::runtime::wall_clock, |clock| clock.now())
    }

    /// How long a record waits for input that has not been written yet.
    pub(crate) fn watermark_max_wait(&self) -> Duration {
        self.watermark_max_wait.max(self.watermark_idle)
    }

    /// The commit interval.
    pub(crate) fn interval(&self) -> Duration {
        self.commit_interval.unwrap_or(if self.exactly_once { Duration::from_millis(100) } else { Duration::from_secs(30) })
    }

    pub(crate) fn admin_config(&self) -> Result<ClientConfig> {
        Ok(self.admin.iter().try_fold(self.client("admin"), |config, (name, value)| config.set(name, value))?)
    }

    /// `name` ends the client ID.
    pub(crate) fn consumer_config(&self, name: &str, role: ConsumerRole) -> Result<ConsumerConfig> {
        let member = if let ConsumerRole::Member(thread) = role { Some(thread) } else { None };
        // A fetch that waits at the broker delays partitions that are resumed or added meanwhile.
        let defaults = [("auto.offset.reset", "earliest"), ("isolation.level", "read_committed"), ("fetch.max.wait.ms", "100")];
        let mut config = ConsumerConfig::from(self.client(name)).max_poll_records(1000).set("allow.auto.create.topics", "false")?;
        // Tasks take a lag of 0 for proof that a fetch has reached the end of their input.
        config = config.lag_from_fetches_only();
        let properties = self.consumer_properties(role);
        for (name, value) in defaults.into_iter().chain(properties.iter().map(|(name, value)| (name.as_str(), value.as_str()))) {
            config = match (name, member) {
                ("group.instance.id", Some(thread)) => config.group_instance_id(format!("{value}-{thread}")),
                ("group.instance.id", None) => config,
                _ => config.set(name, value)?,
            };
        }
        Ok(if member.is_some() { config.group_id(&self.application_id).auto_commit(false).fail_out_of_range() } else { config })
    }

    pub(crate) fn producer_config(&self, role: &str, transactional_id: Option<String>) -> Result<ProducerConfig> {
        let mut config = ProducerConfig::from(self.client(role)).linger(Duration::from_millis(100)).set("batch.size", "65536")?;
        config = config.set("enable.idempotence", "true")?;
        if let Some(id) = transactional_id {
            config = config.transactional_id(id).transaction_timeout(self.transaction_timeout());
        }
        Ok(self.producer.iter().try_fold(config, |config, (name, value)| config.set(name, value))?)
    }

    /// Whether the producers compress their batches.
    pub(crate) fn compresses(&self) -> bool {
        ["compression.type", "compression.codec"].iter().any(|name| last(&self.producer, name).is_some_and(|codec| codec.trim() != "none"))
    }

    fn client(&self, role: &str) -> ClientConfig {
        self.client.clone().client_id(format!("{}-{role}", self.client_id.as_ref().unwrap_or(&self.application_id)))
    }

    fn transaction_timeout(&self) -> Duration {
        Duration::from_millis(last(&self.producer, "transaction.timeout.ms").and_then(|millis| millis.parse().ok()).unwrap_or(10_000))
    }

    fn consumer_properties(&self, role: ConsumerRole) -> Vec<(String, String)> {
        let prefix = match role {
            ConsumerRole::Member(_) => "main.consumer.",
            ConsumerRole::Restore => "restore.consumer.",
            ConsumerRole::Global => "global.consumer.",
        };
        let overrides = self.consumer_overrides.iter().filter(|(scope, _)| *scope == prefix).map(|(_, entry)| entry);
        self.consumer.iter().chain(overrides).cloned().collect()
    }

    /// Whether the producer may send a key elsewhere than to the partition of its murmur2 hash.
    fn has_own_partitioner(&self) -> bool {
        last(&self.producer, "partitioner.ignore.keys").is_some_and(|value| value.eq_ignore_ascii_case("true"))
            || last(&self.producer, "partitioner.class").is_some_and(|class| class.contains("RoundRobin"))
            || last(&self.producer, "partitioner").is_some_and(|name| !name.starts_with("murmur2"))
    }

    /// Makes the handlers that skip records copy them to `errors.dead.letter.queue.topic.name`. Returns why that is impossible.
    fn apply_dead_letter_topic(&mut self) -> Option<String> {
        let wanted = ErrorHandler::DeadLetter(self.dead_letter_topic.clone()?);
        let mut handlers = [&mut self.on_deserialization_error, &mut self.on_processing_error];
        handlers.iter_mut().filter(|handler| ***handler == ErrorHandler::Skip).for_each(|handler| **handler = wanted.clone());
        let problem =
            "errors.dead.letter.queue.topic.name needs an exception handler that continues, such as LogAndContinueExceptionHandler";
        handlers.iter().all(|handler| **handler != wanted).then(|| problem.to_owned())
    }

    fn apply_verdict(&mut self, name: &str, verdict: java::Verdict) -> Result<()> {
        match verdict {
            java::Verdict::Holds => {}
            java::Verdict::NoEffect(reason) => self.warnings.push(format!("ignoring {name}: {reason}")),
            java::Verdict::Refused(reason) => return Err(Error::new(ErrorKind::Config, format!("{name} cannot be set: {reason}"))),
        }
        Ok(())
    }

    fn set_for_clients(&mut self, name: &str, value: &str) -> Result<()> {
        let (prefix, key) = PREFIXES.into_iter().find_map(|prefix| Some((prefix, name.strip_prefix(prefix)?))).unwrap_or(("", name));
        let entry = (key.to_owned(), value.to_owned());
        let is_reserved = match (prefix, key) {
            ("restore.consumer.", "isolation.level") => !value.eq_ignore_ascii_case("read_committed"),
            ("restore.consumer." | "global.consumer.", "auto.offset.reset") => !value.eq_ignore_ascii_case("earliest"),
            _ => false,
        };
        if is_reserved {
            return self.apply_verdict(name, java::Verdict::Refused(java::MANAGED));
        }
        if (prefix, key) == ("topic.", "cleanup.policy") {
            return self.apply_verdict(name, java::Verdict::NoEffect("each internal topic has the policy that keeps its records"));
        }
        if prefix == "topic." {
            self.topic.push(entry);
            return Ok(());
        }
        if let Some(verdict) = java::client_verdict(key, value) {
            return self.apply_verdict(name, verdict);
        }
        let (may_consume, may_produce) = (prefix.is_empty() || prefix.ends_with("consumer."), matches!(prefix, "" | "producer."));
        let is_shared = ClientConfig::property_names().any(|known| known == key) || milena_config::providers::is_declaration(key);
        let for_consumer = may_consume && ConsumerConfig::property_names().any(|known| known == key);
        let for_producer = may_produce && ProducerConfig::property_names().any(|known| known == key);
        // The clients are created later, so a default configuration checks the value now.
        match prefix {
            "" if is_shared => self.client = self.client.clone().set(key, value)?,
            "admin." if is_shared => ClientConfig::default().set(key, value).map(|_| self.admin.push(entry))?,
            "" | "consumer." if for_consumer => ConsumerConfig::new("").set(key, value).map(|_| self.consumer.push(entry))?,
            _ if for_consumer => ConsumerConfig::new("").set(key, value).map(|_| self.consumer_overrides.push((prefix, entry)))?,
            _ if for_producer => ProducerConfig::new("").set(key, value).map(|_| self.producer.push(entry))?,
            _ => {
                // A client may refuse a name that it does not honour.
                may_consume.then(|| ConsumerConfig::new("").set(key, value)).transpose()?;
                may_produce.then(|| ProducerConfig::new("").set(key, value)).transpose()?;
                self.warnings.push(property::unknown_warning(name, property::names(PROPERTIES)));
            }
        }
        if for_producer && matches!(key, "max.request.size" | "message.max.bytes") {
            self.max_record_bytes = number(value, "a number of bytes").map_err(|expected| invalid(expected.instead_of(name, value)))?;
        }
        Ok(())
    }
}

impl fmt::Debug for StreamsConfig {
    /// Omits the client properties, which may hold secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { application_id, exactly_once, state_dir, threads, .. } = self;
        let mut out = f.debug_struct("StreamsConfig");
        out.field("application_id", application_id).field("exactly_once", exactly_once).field("state_dir", state_dir);
        out.field("threads", threads).finish_non_exhaustive()
    }
}

fn last<'a>(properties: &'a [(String, String)], name: &str) -> Option<&'a str> {
    properties.iter().rfind(|property| property.0 == name).map(|(_, value)| value.as_str())
}

/// The equivalent of one of Kafka's handler classes, which may be named without its package.
fn handler(class: &str) -> Result<ErrorHandler, Expected> {
    match class.trim_start_matches("org.apache.kafka.streams.errors.") {
        "LogAndFailExceptionHandler" | "LogAndFailProcessingExceptionHandler" => Ok(ErrorHandler::Fail),
        "LogAndContinueExceptionHandler" | "LogAndContinueProcessingExceptionHandler" => Ok(ErrorHandler::Skip),
        _ => Err(Expected("LogAndFailExceptionHandler or LogAndContinueExceptionHandler".to_owned())),
    }
}

fn timestamp_extractor(class: &str) -> Result<(), Expected> {
    match class.trim_start_matches("org.apache.kafka.streams.processor.") {
        "FailOnInvalidTimestamp" => Ok(()),
        _ => Err(Expected("FailOnInvalidTimestamp; for another event time, use stream_with_timestamps or Consumed::timestamps".to_owned())),
    }
}

fn capped_millis(value: &str) -> Result<Duration, Expected> {
    number(value, "milliseconds, 0 or more").map(|millis: u64| Duration::from_millis(millis.min(MAX_MILLIS)))
}

fn text(value: &str) -> Result<String, Expected> {
    Ok(value.to_owned())
}

fn saturated(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn invalid(error: InvalidValue) -> Error {
    Error::new(ErrorKind::Config, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_idle_time_of_tasks_does_not_govern_watermarks() {
        for task_idle in ["-1", "5000"] {
            let config = StreamsConfig::new("a", "").set("max.task.idle.ms", task_idle).unwrap();
            assert_eq!((config.has_watermarks, config.watermark_idle.as_secs()), (true, 1), "{task_idle}");
        }
    }
}
