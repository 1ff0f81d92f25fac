//! The worker's options.

use std::time::Duration;

use milena_support::CollectByInsert;

use super::ignored::is_converter_option;
use crate::config::clients::{ClientProperties, Clients, is_connection_property};
use crate::config::providers::Providers;
use crate::storage::topics::{InternalTopic, Replication};
use crate::{Config, Error, Key, Kind, Plugins, Properties, Result};

const POLICIES: Kind = Kind::Choice(&["All", "None", "Principal", "Allowlist"]);
const OVERRIDE_POLICY: &str = "connector.client.config.override.policy";
const OVERRIDE_ALLOWLIST: &str = "connector.client.config.override.allowlist";
pub(super) const ALLOWED_LOCATIONS: &str = "connector.client.allowed.locations";

const OPTIONS: &[Key] = &[
    Key::required("bootstrap.servers", Kind::List, "The brokers to contact first."),
    Key::required("key.converter", Kind::Class, "The default converter for keys."),
    Key::required("value.converter", Kind::Class, "The default converter for values."),
    Key::with_default("header.converter", Kind::Class, "SimpleHeaderConverter", "The default converter for headers."),
    Key::with_default("offset.flush.interval.ms", Kind::NON_NEGATIVE, "60000", "How often tasks commit offsets."),
    Key::with_default("offset.flush.timeout.ms", Kind::POSITIVE, "5000", "How long a commit may take before it is left to the next one."),
    Key::with_default("task.shutdown.graceful.timeout.ms", Kind::NON_NEGATIVE, "5000", "How long a task may take to stop."),
    Key::with_default("topic.creation.enable", Kind::Boolean, "true", "Whether source connectors may create their topics."),
    Key::with_default("topic.tracking.enable", Kind::Boolean, "true", "Whether the topics of each connector are recorded."),
    Key::with_default("topic.tracking.allow.reset", Kind::Boolean, "true", "Whether that record may be reset."),
    Key::with_default(OVERRIDE_POLICY, POLICIES, "All", "Which client properties a connector may override."),
    Key::optional(OVERRIDE_ALLOWLIST, Kind::List, "The client properties that the policy Allowlist allows."),
    Key::optional(ALLOWED_LOCATIONS, Kind::List, "The URLs and security files that a connector's options may name."),
    Key::with_default(
        "exactly.once.source.support",
        Kind::Choice(&["disabled", "preparing", "enabled"]),
        "disabled",
        "Transactional sources.",
    ),
];

const STANDALONE: &[Key] = &[Key::required("offset.storage.file.filename", Kind::String, "The file that stores source offsets.")];

const DISTRIBUTED: &[Key] = &[
    Key::required("group.id", Kind::String, "The group that the workers of one Connect cluster share."),
    Key::required("config.storage.topic", Kind::String, "The topic that stores connector configurations."),
    Key::required("offset.storage.topic", Kind::String, "The topic that stores source offsets."),
    Key::required("status.storage.topic", Kind::String, "The topic that stores statuses."),
    Key::with_default("config.storage.replication.factor", Kind::TOPIC_SIZE, "3", "Used when the topic is created."),
    Key::with_default("status.storage.replication.factor", Kind::TOPIC_SIZE, "3", "Used when the topic is created."),
    Key::with_default("status.storage.partitions", Kind::TOPIC_SIZE, "5", "Used when the topic is created."),
    Key::with_default("offset.storage.replication.factor", Kind::TOPIC_SIZE, "3", "Used when the topic is created."),
    Key::with_default("offset.storage.partitions", Kind::TOPIC_SIZE, "25", "Used when the topic is created."),
    Key::with_default("session.timeout.ms", Kind::POSITIVE, "10000", "How long a silent worker stays in the group."),
    Key::with_default("heartbeat.interval.ms", Kind::POSITIVE, "3000", "How often the worker sends a heartbeat."),
    Key::with_default("rebalance.timeout.ms", Kind::POSITIVE, "60000", "How long a rebalance waits for a worker."),
];

/// Prefixes of the options that other modules read.
const SECTIONS: &[&str] = &[
    "key.converter.",
    "value.converter.",
    "header.converter.",
    "producer.",
    "consumer.",
    "admin.",
    "config.providers",
    "listeners",
    "rest.advertised.host.name",
    "rest.advertised.port",
    "rest.basic.auth.file",
    "rest.extension.classes",
    "rest.metrics.users",
];
const LOGIN: [&str; 3] = ["sasl.username", "sasl.password", "sasl.jaas.config"];
const TOPIC_SECTIONS: &[&str] = &["config.storage.", "offset.storage.", "status.storage."];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Standalone,
    Distributed,
}

pub(crate) struct Settings {
    pub(crate) mode: Mode,
    pub(crate) config: Config,
    /// With their placeholders.
    raw: Properties,
    /// As `config`, but a login keeps its placeholders, so that the clients follow a rotation.
    for_clients: Config,
    /// `bootstrap.servers`, followed by the other brokers that the cluster had when the worker started.
    pub(crate) brokers: String,
    pub(crate) providers: Providers,
    pub(crate) flush_interval: Duration,
    pub(crate) flush_timeout: Duration,
    pub(crate) stop_timeout: Duration,
}

impl Settings {
    pub(crate) fn new(mode: Mode, properties: &Properties, plugins: &Plugins) -> Result<Self> {
        let providers = Providers::new(properties)?;
        let keys = [OPTIONS, if mode == Mode::Standalone { STANDALONE } else { DISTRIBUTED }].concat();
        let config = providers.resolve(properties)?.checked(&keys)?;
        let is_read = |name: &str| match name.split_once('.') {
            Some(("key" | "value" | "header", rest)) if let Some(option) = rest.strip_prefix("converter.") => {
                is_registry_option(option) || is_converter_option(&config, &config, plugins, name)
            }
            // No task waits for a lost worker.
            Some(("scheduled", "rebalance.max.delay.ms")) => config.is(name, "0"),
            // That prefix belongs in a connector's options.
            Some(("producer" | "consumer" | "admin", rest)) => !rest.starts_with("override."),
            _ => is_option(mode, name),
        };
        for name in properties.keys().filter(|name| !is_read(name)) {
            tracing::warn!(option = name, "worker_option_ignored");
        }
        for option in ["key.converter", "value.converter", "header.converter"] {
            let built = plugins.converter(config.string(option)?).and_then(|factory| factory.build(config.section(&format!("{option}."))));
            built.map_err(|error| error.context(option))?;
        }
        let settings = Self {
            mode,
            brokers: config.get("bootstrap.servers").unwrap_or_default().to_owned(),
            providers,
            raw: properties.clone(),
            for_clients: with_login_placeholders(&config, properties),
            flush_interval: config.millis("offset.flush.interval.ms")?,
            flush_timeout: config.millis("offset.flush.timeout.ms")?,
            stop_timeout: config.millis("task.shutdown.graceful.timeout.ms")?,
            config,
        };
        settings.check().map(|()| settings)
    }

    /// Whether source tasks write in transactions.
    pub(crate) fn exactly_once(&self) -> bool {
        self.config.is("exactly.once.source.support", "enabled")
    }

    /// Whether a change of tasks fences the producers of the previous ones.
    pub(crate) fn fences(&self) -> bool {
        !self.config.is("exactly.once.source.support", "disabled")
    }

    pub(crate) fn transactional_id(&self, connector: &str, task: u32) -> String {
        format!("{}-{connector}-{task}", self.config.get("group.id").unwrap_or_default())
    }

    /// A worker creates clients as long as it runs, and each must find the cluster although the configured broker is down.
    pub(crate) fn add_brokers(&mut self, nodes: &[milena_client::admin::NodeDescription]) {
        for node in nodes {
            let address =
                if node.host.contains(':') { format!("[{}]:{}", node.host, node.port) } else { format!("{}:{}", node.host, node.port) };
            if !self.brokers.split(',').any(|known| known.trim() == address) {
                self.brokers = format!("{},{address}", self.brokers);
            }
        }
    }

    /// The settings of the worker's own clients.
    pub(crate) fn connection(&self) -> ClientProperties {
        ClientProperties::connection(&self.for_clients).with_providers(&self.config).set("bootstrap.servers", &self.brokers)
    }

    /// Whether the worker or its connectors log in at the cluster, so that a caller of the REST API would act with their rights.
    pub(crate) fn logs_in(&self) -> bool {
        let Clients { admin, producer, consumer } = self.connector_clients(|defaults| defaults);
        [self.connection(), admin, producer, consumer].iter().any(ClientProperties::logs_in)
    }

    /// The options of a connector's converter, such as `value.converter`, over those that it inherits from the worker.
    ///
    /// A connector that names no class inherits the worker's converter. The registry's address and login are inherited in any case,
    /// unless the connector names a registry, which must not get the worker's login.
    pub(super) fn converter_options(&self, connector: &Config, option: &str) -> Result<Config> {
        let prefix = format!("{option}.");
        let own = connector.section(&prefix);
        let is_inherited = |name: &str| {
            if is_registry_option(name) { own.get("schema.registry.url").is_none() } else { connector.get(option).is_none() }
        };
        let inherited = self.raw.iter().filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?.to_owned(), value.clone())));
        let inherited = self.providers.resolve(&inherited.filter(|(name, _)| is_inherited(name)).collect_by_insert())?;
        Ok(own.over(&inherited))
    }

    /// Adds the worker's `producer.`, `consumer.` and `admin.` options to `defaults`. As in Kafka, connectors inherit the worker's
    /// address but not its credentials.
    pub(crate) fn connector_clients(&self, defaults: impl FnOnce(Clients) -> Clients) -> Clients {
        let address = ClientProperties::default().with_providers(&self.config).set("bootstrap.servers", &self.brokers);
        let mut clients = defaults(Clients::uniform(address)).layer(&self.for_clients, "", "");
        // An option of the REST server, not of the admin client.
        clients.admin = clients.admin.without("listeners");
        clients
    }

    pub(crate) fn allows_override(&self, property: &str) -> bool {
        let is = |policy| self.config.is(OVERRIDE_POLICY, policy);
        is("All")
            || is("Principal") && ["security.protocol", "sasl.mechanism", "sasl.jaas.config"].contains(&property)
            || is("Allowlist") && self.config.list(OVERRIDE_ALLOWLIST).contains(&property)
    }

    pub(super) fn storage_topics(&self) -> impl Iterator<Item = &str> {
        TOPIC_SECTIONS.iter().filter_map(|section| self.config.get(&format!("{section}topic")))
    }

    /// `kind` is `config`, `offset` or `status`.
    pub(crate) fn internal_topic(&self, kind: &str) -> Result<InternalTopic> {
        let mut configs = self.config.section(&format!("{kind}.storage.")).properties().clone();
        configs.retain(|name, _| !["topic", "partitions", "replication.factor", "file.filename"].contains(&name.as_str()));
        Ok(InternalTopic {
            name: self.config.string(&format!("{kind}.storage.topic"))?.to_owned(),
            partitions: if kind == "config" { 1 } else { self.config.number(&format!("{kind}.storage.partitions"))? },
            replication: Replication::new(&self.config, &format!("{kind}.storage.replication.factor"))?,
            configs,
            require_compaction: true,
        })
    }

    fn check(&self) -> Result<()> {
        let (config, clients) = (&self.config, self.connector_clients(|defaults| defaults));
        clients.producer.producer_config().map_err(|error| error.context("producer"))?;
        clients.consumer.consumer_config().map_err(|error| error.context("consumer"))?;
        clients.admin.client_config().map_err(|error| error.context("admin"))?;
        if self.mode == Mode::Standalone {
            return if self.fences() { Err(Error::config("exactly.once.source.support needs a distributed worker")) } else { Ok(()) };
        }
        if config.millis("heartbeat.interval.ms")? >= config.millis("session.timeout.ms")? {
            return Err(config.invalid("heartbeat.interval.ms", "less than session.timeout.ms"));
        }
        let [configs, offsets, statuses] = ["config", "offset", "status"].map(|kind| config.get(&format!("{kind}.storage.topic")));
        if configs == offsets || offsets == statuses || statuses == configs {
            return Err(Error::config("config.storage.topic, offset.storage.topic and status.storage.topic must differ"));
        }
        Ok(())
    }
}

/// A Kerberos entry has no password to rotate, and `locations` reads it.
fn with_login_placeholders(resolved: &Config, raw: &Properties) -> Config {
    let logins = raw.iter().filter(|(name, _)| {
        LOGIN.iter().any(|login| name.ends_with(login)) && resolved.get(name).is_some_and(|value| !value.contains("Krb5LoginModule"))
    });
    Config::new(logins.map(|(name, value)| (name.clone(), value.clone())).collect_by_insert(), &[]).over(resolved)
}

/// Whether an option of a converter says how to reach the schema registry.
fn is_registry_option(name: &str) -> bool {
    ["schema.registry.", "basic.auth.", "bearer.auth."].iter().any(|prefix| name.starts_with(prefix))
}

pub(crate) fn is_option(mode: Mode, name: &str) -> bool {
    let (keys, sections) = if mode == Mode::Standalone { (STANDALONE, &[][..]) } else { (DISTRIBUTED, TOPIC_SECTIONS) };
    OPTIONS.iter().chain(keys).any(|key| key.name == name)
        || is_connection_property(name)
        || SECTIONS.iter().chain(sections).any(|prefix| name.starts_with(prefix))
}
