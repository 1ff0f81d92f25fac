//! Settings that were made for a topic, a broker, a group or client metrics: stored as text, checked before they become facts.
//!
//! Each resource of a request succeeds or fails whole and alone (rule 43). What a setting means, its bounds and how a list grows and
//! shrinks is said by `config`; here is which checks a resource needs, and which facts come of it.
//!
//! Not here: two settings of one name, a resource named twice, values that are null (the API files refuse those before), levels of
//! loggers (a broker's own, not stored).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use milena_config::client_metrics::{self, ClientMetricsConfigError};
use milena_config::dynamic::{self, DynamicConfigError, LEAVE_ISR, MAINTENANCE, NotAList, Operation, Whose};
use milena_config::group_config::{self, GroupConfigError};
use milena_config::option::OptionRow;
use milena_config::settings::Settings;
use milena_config::topic_config::{self, TopicConfigError};
use milena_config::{Levels, broker, group, topic};
use milena_support::CollectByInsert;

use crate::metadata::features::ELR;
use crate::metadata::topics::{TopicNameError, check_topic_name};
use crate::metadata::{Image, Metadata, Record, Reply};
use crate::telemetry::unusable_pattern;
use crate::types::BrokerId;

/// Bytes of a name or a value, as strings of the log have room for.
pub(super) const MAX_TEXT: usize = 32_767;
/// Settings that one resource may have; options are some hundred.
const MAX_SETTINGS: usize = 4096;

/// What a setting is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfigResource {
    pub kind: ConfigKind,
    /// Topic name, broker id (empty: all brokers), group id.
    pub name: String,
}

/// Kafka's numbers of config resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum ConfigKind {
    Topic = 2,
    Broker = 4,
    ClientMetrics = 16,
    Group = 32,
}

impl ConfigKind {
    /// By Kafka's number.
    pub fn from_number(number: i8) -> Option<Self> {
        use ConfigKind::{Broker, ClientMetrics, Group, Topic};
        [Topic, Broker, ClientMetrics, Group].into_iter().find(|known| *known as i8 == number)
    }
}

impl ConfigResource {
    pub fn topic(name: &str) -> Self {
        Self { kind: ConfigKind::Topic, name: name.to_owned() }
    }

    pub fn group(name: &str) -> Self {
        Self { kind: ConfigKind::Group, name: name.to_owned() }
    }

    pub fn broker(id: BrokerId) -> Self {
        Self { kind: ConfigKind::Broker, name: id.to_string() }
    }

    /// All brokers.
    pub fn cluster() -> Self {
        Self { kind: ConfigKind::Broker, name: String::new() }
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ConfigKind::Topic => "topic",
            ConfigKind::Broker => "broker",
            ConfigKind::ClientMetrics => "client metrics",
            ConfigKind::Group => "group",
        };
        write!(f, "{kind} {}", self.name)
    }
}

/// Settings to be changed; each resource named once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterConfigs {
    pub resources: Vec<(ConfigResource, ConfigChange)>,
    /// Check everything, store nothing.
    pub validate_only: bool,
}

/// What is to become of a resource's settings; each name comes once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// One by one; what is not named stays.
    Each(Vec<(String, Operation)>),
    /// These and no others.
    Replace(Vec<(String, String)>),
}

/// Why a resource's settings stay as they were.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum AlterConfigsError {
    #[error(transparent)]
    TopicName(#[from] TopicNameError),
    #[error("Default configs are not supported for topics; name the topic")]
    NoTopic,
    #[error("The topic '{name}' does not exist.")]
    UnknownTopic { name: String },
    #[error(transparent)]
    Topic(#[from] TopicConfigError),
    #[error("`{name}` is no broker id, which is a number of 0 or above, or nothing for all brokers")]
    BrokerName { name: String },
    #[error("broker {id} is not registered")]
    UnknownBroker { id: BrokerId },
    #[error(transparent)]
    Broker(#[from] DynamicConfigError),
    #[error("{resource}: eligible leader replicas are in use, so min.insync.replicas is set for the whole cluster or for a topic")]
    MinInsyncReplicas { resource: ConfigResource },
    #[error("settings are made for one group; name it")]
    NoGroup,
    #[error(transparent)]
    Group(#[from] GroupConfigError),
    #[error("settings are made for one client metrics subscription; name it")]
    NoSubscription,
    #[error(transparent)]
    ClientMetrics(#[from] ClientMetricsConfigError),
    #[error(transparent)]
    NotAList(#[from] NotAList),
    #[error("a name or value of {length} bytes; {MAX_TEXT} is the most")]
    TooLong { length: usize },
    #[error("{count} settings; a resource has at most {MAX_SETTINGS}")]
    TooMany { count: usize },
    #[error("link `{link}` copies {name} from its source; change it there")]
    Linked { link: String, name: String },
    #[error("durability=majority is fixed when a topic is created; to change to it or from it, copy the records to a new topic")]
    FixedDurability,
    #[error(transparent)]
    Gate(#[from] super::GateError),
    #[error(transparent)]
    Protected(#[from] super::ProtectionError),
}

type Texts = BTreeMap<String, String>;

impl Metadata {
    /// One result per resource, in the order asked; those that succeed are one entry.
    pub(super) fn alter_configs(&self, ask: &AlterConfigs) -> (Vec<Record>, Reply) {
        let mut records = vec![];
        let (settings, mut accepted) = (self.cluster_settings(), self.image.clone());
        let results = ask.resources.iter().map(|(resource, change)| {
            let mut made = self.alter_one(resource, change, &settings)?;
            made.extend(self.end_of_leaving(resource, &made));
            made.iter().try_for_each(|record| self.check_not_linked(record))?;
            self.accept_unless_shortening(&mut accepted, resource, &made)?;
            if !ask.validate_only {
                records.extend(made);
            }
            Ok(())
        });
        let results = results.collect();
        (self.with_partition_changes(records), Reply::AlterConfigs(results))
    }

    /// Deletes [`LEAVE_ISR`] if `made` ends a broker's maintenance, so that a tool that knows only [`MAINTENANCE`] leaves no broker
    /// out of the ISRs.
    fn end_of_leaving(&self, resource: &ConfigResource, made: &[Record]) -> Option<Record> {
        let id = BrokerId(resource.name.parse().ok().filter(|_| resource.kind == ConfigKind::Broker)?);
        let change_of = |option: &str| {
            made.iter().find_map(|record| {
                if let Record::Config { name, value, .. } = record { (name == option).then_some(value.clone()) } else { None }
            })
        };
        let stays_in_maintenance = change_of(MAINTENANCE)?.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        let is_due = !stays_in_maintenance && self.image.is_leaving_isr(id) && change_of(LEAVE_ISR).is_none();
        is_due.then(|| Record::Config { resource: resource.clone(), name: LEAVE_ISR.to_owned(), value: None })
    }

    /// `settings`: what topics and groups fall back to.
    pub(super) fn alter_one(
        &self,
        resource: &ConfigResource,
        change: &ConfigChange,
        settings: &Settings,
    ) -> Result<Vec<Record>, AlterConfigsError> {
        check_size([&resource.name])?;
        let none = Texts::new();
        let old = self.image.configs(resource).map_or(&none, AsRef::as_ref);
        let mut new = changed(resource, old, change)?;
        if resource.kind == ConfigKind::Broker && matches!(change, ConfigChange::Replace(_)) {
            dynamic::MANAGED
                .iter()
                .filter_map(|name| old.get_key_value(*name))
                .for_each(|(name, value)| _ = new.insert(name.clone(), value.clone()));
        }
        if let Some(name) = dynamic::MANAGED.iter().find(|name| resource.kind == ConfigKind::Broker && old.get(**name) != new.get(**name)) {
            return Err(DynamicConfigError::ReadOnly { names: vec![(*name).to_owned()] }.into());
        }
        // What comes of it is looked at, not what was asked: an APPEND makes a value longer than either of its parts.
        check_size(new.iter().flat_map(|(name, value)| [name, value]))?;
        if new.len() > MAX_SETTINGS.max(old.len()) {
            return Err(AlterConfigsError::TooMany { count: new.len() });
        }
        // What a Kafka has taken, or a release of ours, and this one does not, counts as absent; it is no reason to refuse the rest.
        let mut held = new.clone();
        held.retain(|name, value| old.get(name) != Some(value) || is_taken(resource, name, value));
        match resource.kind {
            ConfigKind::Topic if resource.name.is_empty() => return Err(AlterConfigsError::NoTopic),
            ConfigKind::Topic => self.check_topic(&resource.name, &held, settings)?,
            ConfigKind::Broker => self.check_broker(resource, &held)?,
            ConfigKind::Group if resource.name.is_empty() => return Err(AlterConfigsError::NoGroup),
            ConfigKind::Group => group_config::check(&held, settings)?,
            ConfigKind::ClientMetrics if resource.name.is_empty() => return Err(AlterConfigsError::NoSubscription),
            ConfigKind::ClientMetrics => check_subscription(&held)?,
        }
        let mut records = Vec::new();
        if resource.kind == ConfigKind::Topic {
            super::tiering::check_change(&resource.name, old, &new)?;
            self.keep_majority(&resource.name, old, &mut new, settings)?;
            records = self.open_topic_gates(&self.image, old, &new)?;
        }
        if resource.kind == ConfigKind::Group {
            records.extend(self.open_group_gate(&self.image, old, &new)?);
        }
        if *resource == ConfigResource::cluster() {
            records.extend(self.change_min_isr(change, &mut new));
        }
        records.extend(difference(resource, old, &new));
        Ok(records)
    }

    /// A link would undo the change.
    fn check_not_linked(&self, record: &Record) -> Result<(), AlterConfigsError> {
        let Record::Config { resource: ConfigResource { kind: ConfigKind::Topic, name: topic }, name, .. } = record else { return Ok(()) };
        let link = self.image.unfinished_link_of(topic).filter(|_| super::links::is_copied_option(name));
        link.map_or(Ok(()), |link| Err(AlterConfigsError::Linked { link: link.to_owned(), name: name.clone() }))
    }

    fn check_topic(&self, name: &str, new: &Texts, settings: &Settings) -> Result<(), AlterConfigsError> {
        check_topic_name(name)?;
        let asked = new.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
        if let Some(fault) = topic_config::check(asked, settings).into_iter().next() {
            return Err(fault.into());
        }
        match self.image.topic(name) {
            Some(_) => Ok(()),
            None => Err(AlterConfigsError::UnknownTopic { name: name.to_owned() }),
        }
    }

    /// Options that depend on each other are checked against this node's file. A remote broker does that for its own before it forwards them.
    fn check_broker(&self, resource: &ConfigResource, new: &Texts) -> Result<(), AlterConfigsError> {
        let (whose, id) = match resource.name.as_str() {
            "" => (Whose::AllBrokers, None),
            name => match name.parse::<i32>() {
                Ok(id) if id >= 0 => (Whose::OneBroker, Some(BrokerId(id))),
                Ok(_) | Err(_) => return Err(AlterConfigsError::BrokerName { name: name.to_owned() }),
            },
        };
        if self.image.feature_level(ELR) > 0 && id.is_some() && new.contains_key(broker::MIN_INSYNC_REPLICAS.row.name) {
            return Err(AlterConfigsError::MinInsyncReplicas { resource: resource.clone() });
        }
        if id.is_some_and(|id| self.sessions.is_remote(id)) {
            dynamic::check_each(new, whose)?;
        } else {
            self.image.broker_levels(&self.options.settings, id).check(new, whose)?;
        }
        match id.filter(|id| self.image.broker(*id).is_none() && !self.voters.contains_key(id)) {
            Some(id) => Err(AlterConfigsError::UnknownBroker { id }),
            None => Ok(()),
        }
    }

    /// Whether none of the broker's log directories takes new partitions.
    pub(super) fn is_cordoned(&self, broker: BrokerId) -> bool {
        if self.sessions.is_remote(broker) {
            return self.cordoned.contains(&broker);
        }
        self.image.broker_levels(&self.options.settings, Some(broker)).cordons_everything()
    }

    /// What topics and groups fall back to: this node's file under what is set for all brokers.
    pub(super) fn cluster_settings(&self) -> Settings {
        self.image.broker_levels(&self.options.settings, None).effective()
    }
}

impl Image {
    /// Checks a change of `broker`'s own options against its `file`. The controller makes the remaining checks.
    pub fn check_broker_options(&self, file: &Arc<Settings>, broker: BrokerId, change: &ConfigChange) -> Result<(), AlterConfigsError> {
        let (resource, none) = (ConfigResource::broker(broker), Texts::new());
        let old = self.configs(&resource).map_or(&none, AsRef::as_ref);
        let mut new = changed(&resource, old, change)?;
        new.retain(|name, value| old.get(name) != Some(value) || is_taken(&resource, name, value));
        Ok(self.broker_levels(file, Some(broker)).check(&new, Whose::OneBroker)?)
    }

    /// The levels of `broker`'s options over its `file`; `None`: what holds for all brokers.
    pub fn broker_levels(&self, file: &Arc<Settings>, broker: Option<BrokerId>) -> Levels {
        let set = |resource: &ConfigResource| self.configs(resource).map(Arc::clone).unwrap_or_default();
        Levels {
            file: Arc::clone(file),
            cluster: set(&ConfigResource::cluster()),
            broker: broker.map(|id| set(&ConfigResource::broker(id))).unwrap_or_default(),
        }
    }
}

fn row_of(kind: ConfigKind, name: &str) -> Option<&'static OptionRow> {
    match kind {
        ConfigKind::Topic => topic::row(name),
        ConfigKind::Broker => broker::row(name),
        ConfigKind::Group => group::row(name),
        ConfigKind::ClientMetrics => client_metrics::row(name),
    }
}

/// Whether this release takes a setting, whatever else is set.
pub(super) fn is_taken(resource: &ConfigResource, name: &str, value: &str) -> bool {
    match resource.kind {
        ConfigKind::Broker => {
            let whose = if resource.name.is_empty() { Whose::AllBrokers } else { Whose::OneBroker };
            dynamic::check_each(&[(name.to_owned(), value.to_owned())].into_iter().collect_by_insert(), whose).is_ok()
        }
        ConfigKind::Topic | ConfigKind::Group | ConfigKind::ClientMetrics => {
            row_of(resource.kind, name).is_some_and(|row| row.parse(value).is_ok())
        }
    }
}

/// What would become of a resource's settings.
///
/// A list that is not set grows and shrinks from the option's own default, whatever a broker has in its place: so it is in Kafka, where the
/// controller knows no broker's file.
fn changed(resource: &ConfigResource, old: &Texts, change: &ConfigChange) -> Result<Texts, NotAList> {
    let operations = match change {
        ConfigChange::Replace(settings) => return Ok(settings.iter().cloned().collect_by_insert()),
        ConfigChange::Each(operations) => operations,
    };
    let mut new = old.clone();
    for (name, operation) in operations {
        let row = row_of(resource.kind, name);
        let default = row.and_then(OptionRow::default_value).map(|value| value.to_string());
        operation.apply(name, row, default.as_deref(), &mut new)?;
    }
    Ok(new)
}

fn check_subscription(new: &Texts) -> Result<(), ClientMetricsConfigError> {
    client_metrics::check(new)?;
    match new.get(client_metrics::MATCH.row.name).and_then(|patterns| unusable_pattern(patterns)) {
        Some(pattern) => Err(ClientMetricsConfigError::Pattern { pattern: pattern.to_owned() }),
        None => Ok(()),
    }
}

fn check_size<'a>(texts: impl IntoIterator<Item = &'a String>) -> Result<(), AlterConfigsError> {
    match texts.into_iter().map(String::len).max() {
        Some(length) if length > MAX_TEXT => Err(AlterConfigsError::TooLong { length }),
        _ => Ok(()),
    }
}

/// The facts that lead from the old settings to the new ones.
pub(super) fn difference(resource: &ConfigResource, old: &Texts, new: &Texts) -> Vec<Record> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).collect_by_insert();
    let fact = |name: &String| Record::Config { resource: resource.clone(), name: name.clone(), value: new.get(name).cloned() };
    names.into_iter().map(fact).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Request;
    use crate::metadata::brokers::tests::{step, with_brokers};
    use crate::metadata::topics::tests::make;

    type Each = Vec<(String, Operation)>;

    fn group(name: &str) -> ConfigResource {
        ConfigResource::group(name)
    }

    fn set(name: &str, value: &str) -> (String, Operation) {
        (name.to_owned(), Operation::Set(value.to_owned()))
    }

    fn alter(metadata: &mut Metadata, resource: ConfigResource, each: Each) -> Result<usize, AlterConfigsError> {
        change(metadata, resource, ConfigChange::Each(each), false)
    }

    fn change(
        metadata: &mut Metadata,
        resource: ConfigResource,
        change: ConfigChange,
        validate_only: bool,
    ) -> Result<usize, AlterConfigsError> {
        let decision = step(metadata, Request::AlterConfigs(AlterConfigs { resources: vec![(resource, change)], validate_only }));
        let (_, Reply::AlterConfigs(results)) = &decision.replies[0] else { panic!("{decision:?}") };
        assert!(results[0].is_ok() || decision.records.is_empty(), "a refusal stores nothing");
        results[0].clone().map(|()| decision.records.len())
    }

    fn orders() -> Metadata {
        let mut metadata = with_brokers(&[1]);
        make(&mut metadata, "orders", 1);
        metadata
    }

    #[test]
    fn refusals() {
        let topic = || ConfigResource::topic("orders");
        let long = "x".repeat(MAX_TEXT + 1);
        let delete = |name: &str| (name.to_owned(), Operation::Delete);
        let bad = |error: &AlterConfigsError| format!("{error}");
        #[rustfmt::skip]
        let cases: Vec<(ConfigResource, Each, &str)> = vec![
            (ConfigResource::topic("none"), vec![set("retention.ms", "1")], "The topic 'none' does not exist."),
            (ConfigResource::topic("a b"), vec![set("retention.ms", "1")], "a topic name consists of ASCII letters, digits, `.`, `_` and `-`; `a b` has something else"),
            (topic(), vec![set("nosuch", "1")], "Unknown topic config name: nosuch"),
            (topic(), vec![set("retention.ms", "1"), set("segment.ms", "soon")], "segment.ms=soon: is not of type long (-9223372036854775808 to 9223372036854775807)"),
            (topic(), vec![("retention.ms".to_owned(), Operation::Append("1".to_owned()))], "Can't APPEND to key retention.ms because its type is not LIST."),
            (topic(), vec![set(&long, "1")], "a name or value of 32768 bytes; 32767 is the most"),
            (ConfigResource { kind: ConfigKind::Broker, name: "one".to_owned() }, vec![], "`one` is no broker id, which is a number of 0 or above, or nothing for all brokers"),
            (ConfigResource::broker(BrokerId(9)), vec![set("max.connections", "1")], "broker 9 is not registered"),
            (ConfigResource::broker(BrokerId(1)), vec![set("log.dirs", "x")], "Cannot update these configs dynamically: [log.dirs]"),
            (group(""), vec![], "settings are made for one group; name it"),
            (group("g"), vec![set("nosuch", "1")], "Unknown group config name: nosuch"),
            (ConfigResource { kind: ConfigKind::ClientMetrics, name: "m".to_owned() }, vec![set("interval.ms", "1")], "Invalid value 1 for interval.ms: the range is 100 to 3600000"),
            (ConfigResource { kind: ConfigKind::ClientMetrics, name: "m".to_owned() }, vec![set("match", "nosuch=x")], "Illegal client matching pattern: nosuch=x"),
            (ConfigResource { kind: ConfigKind::ClientMetrics, name: "m".to_owned() }, vec![set("match", "client_id=a.*,client_id=[b")], "Illegal client matching pattern: client_id=[b"),
        ];
        for (resource, each, refused) in cases {
            let found = alter(&mut orders(), resource.clone(), each);
            assert_eq!(found.map_err(|error| bad(&error)), Err(refused.to_owned()), "{resource}");
        }
        assert_eq!(alter(&mut orders(), topic(), vec![delete("nosuch")]), Ok(0), "to take away what is not there is no fault");
        let many = (0..=MAX_SETTINGS).map(|number| set(&format!("of.a.plugin.{number}"), "1")).collect();
        assert_eq!(alter(&mut orders(), ConfigResource::cluster(), many), Err(AlterConfigsError::TooMany { count: MAX_SETTINGS + 1 }));
    }

    #[test]
    fn settings_are_stored_replaced_and_taken_away() {
        let mut metadata = orders();
        let topic = ConfigResource::topic("orders");
        assert_eq!(alter(&mut metadata, topic.clone(), vec![set("retention.ms", "1"), set("segment.ms", "2")]), Ok(2));
        assert_eq!(alter(&mut metadata, topic.clone(), vec![set("retention.ms", "1")]), Ok(0), "as it is");
        let only = ConfigChange::Replace(vec![("retention.ms".to_owned(), "3".to_owned())]);
        assert_eq!(change(&mut metadata, topic.clone(), only.clone(), true), Ok(0), "only looked at");
        assert_eq!(change(&mut metadata, topic.clone(), only, false), Ok(2));
        let stored = metadata.image().configs(&topic).expect("stored");
        assert_eq!(stored.as_ref(), &BTreeMap::from([("retention.ms".to_owned(), "3".to_owned())]));
    }

    /// A Kafka that was taken over, or a release of ours, has taken what this one does not.
    #[test]
    fn what_is_stored_already_refuses_no_change_of_something_else() {
        let cases = [
            (ConfigResource::topic("orders"), ("message.format.version", "3.0-IV1"), ("retention.ms", "1")),
            (ConfigResource::topic("orders"), ("segment.bytes", "1000"), ("retention.ms", "1")),
            (group("g"), ("nosuch", "1"), ("consumer.session.timeout.ms", "50000")),
            (ConfigResource::broker(BrokerId(1)), ("listeners", "PLAINTEXT://:9093"), ("max.connections", "5")),
            (ConfigResource::cluster(), ("log.cleaner.threads", "many"), ("max.connections", "5")),
        ];
        for (resource, (name, value), (other, text)) in cases {
            let mut metadata = orders();
            metadata.replay(&Record::Config { resource: resource.clone(), name: name.to_owned(), value: Some(value.to_owned()) });
            assert_eq!(alter(&mut metadata, resource.clone(), vec![set(other, text)]), Ok(1), "{resource} {name}");
            assert!(alter(&mut metadata, resource.clone(), vec![set(name, "?")]).is_err(), "{resource} {name}");
            assert_eq!(alter(&mut metadata, resource.clone(), vec![(name.to_owned(), Operation::Delete)]), Ok(1), "{resource} {name}");
        }
    }

    #[test]
    fn a_topic_is_held_against_what_is_set_for_all_brokers() {
        let mut metadata = orders();
        assert_eq!(alter(&mut metadata, ConfigResource::cluster(), vec![set("log.cleaner.max.compaction.lag.ms", "5")]), Ok(1));
        let refused = alter(&mut metadata, ConfigResource::topic("orders"), vec![set("min.compaction.lag.ms", "6")]);
        assert_eq!(refused, Err(TopicConfigError::CompactionLags { min: 6, max: 5 }.into()));
    }

    /// As a Kafka 4.3.1 answers with `log.cleanup.policy=compact` in its file.
    #[test]
    fn lists_grow_and_shrink_from_the_built_in_default() {
        let operations = [
            (Operation::Append("delete".to_owned()), "delete"),
            (Operation::Append("compact".to_owned()), "delete,compact"),
            (Operation::Subtract("compact".to_owned()), "delete"),
            (Operation::Subtract("delete".to_owned()), ""),
        ];
        for (operation, expected) in operations {
            let mut metadata = orders();
            assert_eq!(alter(&mut metadata, ConfigResource::cluster(), vec![set("log.cleanup.policy", "compact")]), Ok(1));
            let each = vec![("cleanup.policy".to_owned(), operation.clone())];
            assert_eq!(alter(&mut metadata, ConfigResource::topic("orders"), each), Ok(1));
            assert_eq!(metadata.image().topic_configs("orders").expect("set")["cleanup.policy"], expected, "{operation:?}");
        }
    }

    #[test]
    fn a_value_does_not_grow_beyond_what_the_log_can_hold() {
        let mut metadata = orders();
        let key = "leader.replication.throttled.replicas";
        let list = |count: usize| (0..count).map(|number| format!("{number}:1")).collect::<Vec<_>>().join(",");
        let long = list(4500);
        assert_eq!(alter(&mut metadata, ConfigResource::topic("orders"), vec![set(key, &long)]), Ok(1));
        let more: Vec<_> = (4500..6000).map(|number| format!("{number}:1")).collect();
        let append = vec![(key.to_owned(), Operation::Append(more.join(",")))];
        let length = list(6000).len();
        assert_eq!(alter(&mut metadata, ConfigResource::topic("orders"), append), Err(AlterConfigsError::TooLong { length }));
    }

    #[test]
    fn with_eligible_replicas_the_least_number_is_the_clusters() {
        let mut metadata = orders();
        let key = "min.insync.replicas";
        let one = ConfigResource::broker(BrokerId(1));
        assert_eq!(alter(&mut metadata, one.clone(), vec![set(key, "1")]), Err(AlterConfigsError::MinInsyncReplicas { resource: one }));
    }
}
