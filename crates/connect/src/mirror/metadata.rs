//! Keeps the target's topics, partitions, topic options and ACLs in step with the source's, and divides the partitions among tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use milena_client::ErrorCode;
use milena_client::admin::{
    Acl, AclFilter, AclOperation, AclPatternType, AclPermissionType, AclResource, AclResourceType, Admin, ConfigChange, ConfigEntry,
    ConfigResource, ConfigSource,
};
use milena_config::topic::{PROTECTION, is_site_option};
use milena_config::transfer::{Copier, Platform};
use milena_support::{CollectByInsert, lock};
use regex::Regex;

use super::flow::{End, Flow, SECONDS, TopicFilter};
use super::source::{ASSIGNED_PARTITIONS, REFUSED_TOPICS};
use crate::storage::topics::{self, Replication};
use crate::{Error, ErrorKind, Key, Kind, Planner, Properties, Result};

/// Unlike in Kafka, `message.timestamp.before.max.ms` is among them: with it, a copy would refuse the old records of its source.
const EXCLUDED_OPTIONS: &str = concat!(
    r"follower\.replication\.throttled\.replicas, leader\.replication\.throttled\.replicas, message\.timestamp\.difference\.max\.ms, ",
    r"(log\.)?message\.timestamp\.before\.max\.ms, log\.message\.timestamp\.after\.max\.ms, message\.timestamp\.type, ",
    r"unclean\.leader\.election\.enable, min\.insync\.replicas",
);
/// Keeps the options of the task that shows the refused topics small.
const MAX_SHOWN_TOPICS: usize = 20;
const OPTION_FILTERS: Kind = Kind::Choice(&["org.apache.kafka.connect.mirror.DefaultConfigPropertyFilter"]);

const SITE_OPTIONS: Key = Key::with_default(
    "sync.topic.site.configs.enabled",
    Kind::Boolean,
    "false",
    "Whether the topic options for tiering, validation, protection and durability are copied.",
);

pub(super) const OPTIONS: &[Key] = &[
    SITE_OPTIONS,
    Key::with_default("replication.factor", Kind::TOPIC_SIZE, "2", "The replication factor of new topics in the target."),
    Key::with_default("refresh.topics.enabled", Kind::Boolean, "true", "Whether new topics and partitions are looked for."),
    Key::with_default("refresh.topics.interval.seconds", SECONDS, "600", "How often."),
    Key::with_default("sync.topic.configs.enabled", Kind::Boolean, "true", "Whether changes to topic options are copied."),
    Key::with_default("sync.topic.configs.interval.seconds", SECONDS, "600", "How often."),
    Key::with_default("config.properties.exclude", Kind::Patterns, EXCLUDED_OPTIONS, "The topic options not to copy."),
    Key::optional("config.property.filter.class", OPTION_FILTERS, "Only the default exists."),
    Key::with_default(
        "use.defaults.from",
        Kind::Choice(&["source", "target"]),
        "target",
        "Whose defaults apply to options a topic does not set.",
    ),
    Key::with_default(
        "sync.topic.acls.enabled",
        Kind::Boolean,
        "false",
        "Whether the ACLs of topics are copied. A revoked one is not removed.",
    ),
    Key::with_default("sync.topic.acls.interval.seconds", SECONDS, "600", "How often."),
    Key::optional("reverse.topics", Kind::Patterns, "The topics that the opposite flow copies under the same names. They are refused."),
    Key::optional("reverse.topics.exclude", Kind::Patterns, "The exceptions to reverse.topics."),
];

struct Mirror<'a> {
    flow: &'a Flow,
    source: Admin,
    target: Admin,
    filter: TopicFilter,
    reverse: TopicFilter,
    excluded_options: Regex,
    copies_site_options: bool,
    /// The topics and their site options whose omission has been logged.
    omitted: Mutex<BTreeSet<(String, String)>>,
    /// Whether the source and the target are the same cluster.
    is_one_cluster: bool,
    /// The platform whose options are translated. Between two clusters of one platform, none are.
    translated: Platform,
}

/// Runs until it fails, unless all periodic activities are disabled.
pub(super) async fn maintain(flow: &Flow, planner: &Planner) -> Result<()> {
    let (source, target) = (flow.clients(End::Source).admin.admin()?, flow.clients(End::Target).admin.admin()?);
    let mirror = Mirror {
        flow,
        is_one_cluster: is_one_cluster(&source, &target).await?,
        translated: foreign_platform(&source, &target).await?,
        source,
        target,
        filter: TopicFilter::new(&flow.config, "")?,
        reverse: TopicFilter::new(&flow.config, "reverse.")?,
        excluded_options: flow.config.patterns("config.properties.exclude")?,
        copies_site_options: flow.config.flag(SITE_OPTIONS.name),
        omitted: Mutex::default(),
    };
    mirror.refresh_topics(planner).await?;
    let refresh = async {
        while let Some(interval) = flow.interval("refresh.topics") {
            tokio::time::sleep(interval).await;
            mirror.refresh_topics(planner).await?;
        }
        Ok(())
    };
    let options = repeat(flow.interval("sync.topic.configs"), "topic options", || mirror.sync_options());
    let acls = repeat(flow.interval("sync.topic.acls"), "ACLs", || mirror.sync_acls());
    tokio::try_join!(refresh, options, acls).map(drop)
}

/// A failure is only logged, because records can be copied without this activity.
async fn repeat<F: Future<Output = Result<()>>>(interval: Option<Duration>, what: &str, sync: impl Fn() -> F) -> Result<()> {
    let Some(interval) = interval else { return Ok(()) };
    loop {
        if let Err(error) = sync().await {
            tracing::warn!(what, %error, "mirror_sync_failed");
        }
        tokio::time::sleep(interval).await;
    }
}

impl Mirror<'_> {
    /// A topic that cannot be prepared is left out and logged, so that it does not hold up the others.
    async fn refresh_topics(&self, planner: &Planner) -> Result<()> {
        let source = partition_counts(&self.source, &self.topics().await?).await?;
        let target = partition_counts(&self.target, &source.keys().map(|topic| self.flow.remote_name(topic)).collect::<Vec<_>>()).await?;
        let (mut partitions, mut refused, mut failure) = (Vec::new(), BTreeMap::new(), None);
        for (topic, count) in &source {
            match self.prepare(topic, *count, target.get(&self.flow.remote_name(topic)).copied()).await {
                Ok(()) => partitions.extend((0..*count).map(|index| format!("{topic}-{index}"))),
                Err(error) if error.kind() == ErrorKind::Retriable => return Err(error),
                Err(error) => {
                    tracing::error!(topic, %error, "topic_not_mirrored");
                    refused.insert(topic, self.flow.config.redact(&error.to_string()));
                    failure = Some(error);
                }
            }
        }
        if let Some(error) = failure.filter(|_| partitions.is_empty()) {
            return Err(error);
        }
        let count = planner.max_tasks().min(partitions.len());
        let share = |task| partitions.iter().skip(task).step_by(count).map(String::as_str).collect::<Vec<_>>().join(",");
        let mut tasks: Vec<Properties> =
            (0..count).map(|task| [(ASSIGNED_PARTITIONS.to_owned(), share(task))].into_iter().collect_by_insert()).collect();
        if let Some(first) = tasks.first_mut().filter(|_| !refused.is_empty()) {
            let shown: BTreeMap<_, _> = refused.into_iter().take(MAX_SHOWN_TOPICS).collect_by_insert();
            first.insert(REFUSED_TOPICS.to_owned(), serde_json::json!(shown).to_string());
        }
        planner.set_tasks(tasks);
        Ok(())
    }

    async fn prepare(&self, topic: &str, count: i32, existing: Option<i32>) -> Result<()> {
        let remote = self.flow.remote_name(topic);
        if remote == topic && self.reverse.matches(topic) {
            return Err(Error::config(format_args!("both directions would copy {topic} under the same name, in an endless loop")));
        }
        if self.is_one_cluster && self.flow.copies(&self.filter, &remote) {
            return Err(Error::config(format_args!(
                "the source and the target are the same cluster, so {remote} would be copied in an endless loop; check bootstrap.servers"
            )));
        }
        match existing {
            None => self.create(topic, &remote, count).await,
            Some(existing) if existing < count => Ok(self.target.create_partitions(&remote, count, None).await?),
            Some(_) => Ok(()),
        }
    }

    async fn create(&self, topic: &str, remote: &str, count: i32) -> Result<()> {
        let mut options = self.source_options(&[topic.to_owned()]).await?.remove(topic).transpose()?.unwrap_or_default();
        let replication = Replication::new(&self.flow.config, "replication.factor")?;
        match topics::create(&self.target, remote, count, &replication, &options).await {
            Err(error) if error.kind() == ErrorKind::Config => {
                let Some(known) = self.target_option_names().await? else { return Err(error) };
                options.retain(|name, _| is_known(&known, remote, name));
                topics::create(&self.target, remote, count, &replication, &options).await
            }
            created => created,
        }
    }

    /// The topic options that the target has, which it lists for any topic. `None` if it describes none of its first few.
    async fn target_option_names(&self) -> Result<Option<BTreeSet<String>>> {
        let topics: Vec<_> = self.target.list_topics().await?.iter().take(10).map(|topic| ConfigResource::topic(&topic.name)).collect();
        let entries = self.target.describe_configs(&topics).await?.into_values().flatten().next();
        Ok(entries.map(|entries| entries.into_iter().map(|entry| entry.name).collect_by_insert()))
    }

    async fn sync_options(&self) -> Result<()> {
        let wanted = self.source_options(&self.topics().await?).await?;
        let remote_names: Vec<String> = wanted.keys().map(|topic| self.flow.remote_name(topic)).collect();
        let mut current = self.options(&self.target, Platform::Kafka, &remote_names, false).await?;
        current.values_mut().flatten().for_each(|options| options.retain(|name, _| self.follows(name)));
        for (remote, wanted) in remote_names.iter().zip(wanted.values()) {
            let Some(current) = current.get(remote) else { continue };
            let altered = match (wanted, current) {
                (Ok(wanted), Ok(current)) => self.alter_options(remote, wanted, current).await,
                (Err(error), _) | (_, Err(error)) => Err(error.clone()),
            };
            if let Err(error) = altered {
                tracing::warn!(topic = remote, %error, "topic_options_not_mirrored");
            }
        }
        Ok(())
    }

    async fn alter_options(&self, remote: &str, wanted: &Properties, current: &Properties) -> Result<()> {
        let alter = async |known: Option<BTreeSet<String>>| {
            let is_protection =
                |name: &str| name == PROTECTION.row.name && current.get(name).is_some_and(|it| it.eq_ignore_ascii_case("true"));
            let differing = wanted.iter().filter(|(name, value)| current.get(*name) != Some(value) && !is_protection(name));
            let set = differing.filter(|(name, _)| known.as_ref().is_none_or(|known| is_known(known, remote, name)));
            let removed = current.keys().filter(|name| !wanted.contains_key(*name) && !is_protection(name)).map(ConfigChange::delete);
            let changes: Vec<_> = set.map(|(name, value)| ConfigChange::set(name, value)).chain(removed).collect();
            if changes.is_empty() { Ok(()) } else { self.target.alter_configs(&ConfigResource::topic(remote), &changes).await }
        };
        match alter(None).await {
            Err(error) if error.code() == Some(ErrorCode::InvalidConfig) => Ok(alter(self.target_option_names().await?).await?),
            altered => Ok(altered?),
        }
    }

    /// Only the mirror may write to a copy, so permission to write is left out and `ALL` becomes `READ`.
    async fn sync_acls(&self) -> Result<()> {
        let acls = match self.source.describe_acls(&AclFilter::any().resource_type(AclResourceType::Topic)).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => return Ok(()),
            acls => acls?,
        };
        let copy = |mut acl: Acl| {
            let AclResource { pattern, name, .. } = &acl.resource;
            if *pattern != AclPatternType::Literal || name == "*" || !self.flow.copies(&self.filter, name) {
                return None;
            }
            acl.resource.name = self.flow.remote_name(name);
            match (acl.permission, acl.operation) {
                (AclPermissionType::Allow, AclOperation::Write) => return None,
                (AclPermissionType::Allow, AclOperation::All) => acl.operation = AclOperation::Read,
                _ => {}
            }
            Some(acl)
        };
        let copies: Vec<Acl> = acls.into_iter().filter_map(copy).collect();
        if copies.is_empty() {
            return Ok(());
        }
        Ok(self.target.try_create_acls(&copies).await?.into_values().collect::<Result<(), _>>()?)
    }

    async fn topics(&self) -> Result<Vec<String>> {
        self.flow.topics(&self.filter, &self.source).await
    }

    async fn source_options(&self, topics: &[String]) -> Result<BTreeMap<String, Result<Properties>>> {
        let mut all = self.options(&self.source, self.translated, topics, self.flow.config.is("use.defaults.from", "source")).await?;
        let mut omitted = lock(&self.omitted);
        for (topic, options) in &mut all {
            for (option, _) in options.iter_mut().flat_map(|options| options.extract_if(.., |name, _| !self.follows(name))) {
                if omitted.insert((topic.clone(), option.clone())) {
                    tracing::info!(topic, option, setting = SITE_OPTIONS.name, "site_option_not_mirrored");
                }
            }
        }
        Ok(all)
    }

    fn follows(&self, option: &str) -> bool {
        self.copies_site_options || !is_site_option(option)
    }

    /// The options that are copied, for those of `topics` that exist.
    async fn options(
        &self,
        admin: &Admin,
        platform: Platform,
        topics: &[String],
        with_defaults: bool,
    ) -> Result<BTreeMap<String, Result<Properties>>> {
        let mut options = BTreeMap::new();
        for (topic, entries) in admin.describe_configs(&topics.iter().map(ConfigResource::topic).collect::<Vec<_>>()).await? {
            let Some(entries) = unless_unknown(entries).transpose() else { continue };
            let is_copied = |entry: &ConfigEntry| {
                (with_defaults || entry.source == ConfigSource::Topic) && !entry.read_only && !self.excluded_options.is_match(&entry.name)
            };
            let translated = |entry: ConfigEntry| {
                let value = Copier::Mirror.value(platform, &entry.name, entry.value.as_deref()?)?.to_owned();
                Some((entry.name, value))
            };
            let copied = |entries: Vec<_>| entries.into_iter().filter(is_copied).filter_map(translated).collect_by_insert();
            options.insert(topic.name, entries.map(copied));
        }
        Ok(options)
    }
}

/// Logs an option that the target does not have.
fn is_known(known: &BTreeSet<String>, topic: &str, option: &str) -> bool {
    if !known.contains(option) {
        tracing::warn!(topic, option, "topic_option_unknown_to_target");
    }
    known.contains(option)
}

/// The ID alone does not tell, because clusters that were set up from one example often share it.
async fn is_one_cluster(source: &Admin, target: &Admin) -> Result<bool> {
    let (source, target) = (source.describe_cluster().await?, target.describe_cluster().await?);
    Ok(source.id == target.id && source.nodes.iter().any(|node| target.nodes.contains(node)))
}

async fn foreign_platform(source: &Admin, target: &Admin) -> Result<Platform> {
    let of_source = Platform::of_cluster(&source.describe_cluster().await?.id);
    let of_target = Platform::of_cluster(&target.describe_cluster().await?.id);
    Ok(if of_source == of_target { Platform::Kafka } else { of_source })
}

/// For those of `topics` that exist. One that is refused, such as for its name, counts as missing, and fails when it is created.
pub(super) async fn partition_counts(admin: &Admin, topics: &[String]) -> Result<BTreeMap<String, i32>> {
    let mut counts = BTreeMap::new();
    for (name, described) in admin.describe_topics(topics).await? {
        match unless_unknown(described) {
            Ok(topic) => counts.extend(topic.map(|topic| (name, topic.partitions.len().try_into().unwrap_or(i32::MAX)))),
            Err(error) if error.kind() == ErrorKind::Retriable => return Err(error),
            Err(error) => tracing::warn!(topic = name, %error, "topic_not_described"),
        }
    }
    Ok(counts)
}

fn unless_unknown<T>(result: milena_client::Result<T>) -> Result<Option<T>> {
    result.map(Some).or_else(|error| if error.code() == Some(ErrorCode::UnknownTopicOrPartition) { Ok(None) } else { Err(error.into()) })
}
