//! Compares declared topics with a cluster, and makes the changes.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::admin::{Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, NewTopic, TopicDescription};
use milena_config::topic_config::collision_key;
use milena_protocol::ErrorCode;
use milena_support::ByInsert;

use super::{DeclaredTopic, Purpose, normalized};
use crate::arguments::join;
use crate::failure::{Failure, Result, rejected};

/// The differences between the declared topics and the cluster.
#[derive(Default)]
pub(crate) struct Plan<'a> {
    missing: Vec<&'a DeclaredTopic>,
    /// Those of `missing` whose names a broker has called invalid.
    misnamed: Vec<&'a DeclaredTopic>,
    updates: Vec<Update<'a>>,
    /// One line for each change.
    pub(crate) changes: Vec<String>,
    /// How many of the changes move keys or delete records.
    pub(crate) risky_count: usize,
    /// Why the plan cannot be carried out.
    pub(crate) problems: Vec<String>,
    /// What a preview could not check.
    pub(crate) notes: Vec<String>,
}

/// The changes to one existing topic.
struct Update<'a> {
    topic: &'a DeclaredTopic,
    partitions: Option<i32>,
    options: Vec<ConfigChange>,
}

impl<'a> Plan<'a> {
    pub(crate) async fn new(admin: &Admin, topics: &'a [DeclaredTopic]) -> Result<Self> {
        let mut described = admin.describe_topics(&Vec::from_iter(topics.iter().map(|topic| topic.name.clone()))).await?;
        let existing = Vec::from_iter(described.values().flatten().map(|topic| ConfigResource::topic(&topic.name)));
        let mut options = admin.describe_configs(&existing).await?;
        let mut plan = Self::default();
        for topic in topics {
            match (described.remove(&topic.name), options.remove(&ConfigResource::topic(&topic.name))) {
                (Some(Ok(description)), Some(Ok(options))) => plan.compare(topic, &description, &options),
                (Some(Err(error)), _) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => plan.create(topic),
                // The controller explains what is wrong with a name.
                (Some(Err(error)), _) if error.code() == Some(ErrorCode::InvalidTopicException) => {
                    plan.misnamed.push(topic);
                    plan.create(topic);
                }
                (Some(Err(error)), _) | (_, Some(Err(error))) => plan.problems.push(topic.remark(error)),
                (None, _) | (_, None) => plan.problems.push(topic.remark("the broker did not describe it")),
            }
        }
        Ok(plan)
    }

    /// Adds the changes that the controller would refuse to the problems.
    pub(crate) async fn validate(&mut self, admin: &Admin, purpose: Purpose) -> Result<()> {
        let mut refusals = Vec::new();
        if !self.missing.is_empty() {
            let mut results = admin.validate_topics(&self.new_topics()).await?;
            refusals.extend(self.missing.iter().filter_map(|topic| Some((*topic, results.remove(&topic.name)?.err()?))));
        }
        let mut results = admin.validate_topic_configs(&self.option_changes()).await?;
        for Update { topic, partitions, .. } in &self.updates {
            refusals.extend(results.remove(&topic.name).and_then(|result| Some((*topic, result.err()?))));
            if let Some(total) = partitions {
                refusals.extend(admin.validate_partitions(&topic.name, *total).await.err().map(|error| (*topic, error)));
            }
        }
        let mut unvalidated = Vec::new();
        for (topic, error) in refusals {
            let is_denial = matches!(error.code(), Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed));
            if !is_denial || purpose == Purpose::Run {
                self.problems.push(topic.remark(error));
            } else if self.misnamed.contains(&topic) {
                self.problems.push(topic.remark("the name is invalid; use up to 249 letters, digits, periods, underscores and hyphens"));
            } else if unvalidated.last() != Some(&&topic.name) {
                unvalidated.push(&topic.name);
            }
        }
        if !unvalidated.is_empty() {
            self.check_creations(admin, &unvalidated).await?;
            let names = join(unvalidated, ", ");
            self.notes
                .push(format!("the cluster did not validate the changes of these topics, because this login may not make them: {names}"));
        }
        Ok(())
    }

    /// Applies those of the controller's checks to the new topics among `names` that need only the cluster's metadata.
    async fn check_creations(&mut self, admin: &Admin, names: &[&String]) -> Result<()> {
        // Older clusters do not list their fenced brokers, which can get replicas too.
        let brokers = admin.describe_cluster_with_fenced().await.ok().map(|cluster| cluster.nodes.len());
        let existing = admin.list_topics().await?;
        let mut taken = BTreeMap::<_, Vec<&String>>::new();
        for name in existing.iter().map(|topic| &topic.name).chain(self.missing.iter().map(|topic| &topic.name)) {
            taken.entry(collision_key(name)).or_default().push(name);
        }
        let names = BTreeSet::by_insert(names);
        for topic in self.missing.iter().filter(|topic| names.contains(&&&topic.name)) {
            let factor = topic.replication_factor.and_then(|factor| usize::try_from(factor).ok());
            if let Some((factor, brokers)) = factor.zip(brokers).filter(|(factor, brokers)| factor > brokers) {
                self.problems.push(topic.remark(format!("its replication factor {factor} is above the number of brokers, {brokers}")));
            }
            if let Some(other) = taken[&collision_key(&topic.name)].iter().find(|other| ***other != topic.name) {
                self.problems.push(topic.remark(format!("the name collides with {other}, because they differ only in `.` and `_`")));
            }
        }
        Ok(())
    }

    /// Reports the first failure. The changes that have succeeded stay.
    pub(crate) async fn execute(&self, admin: &Admin) -> Result<()> {
        if !self.missing.is_empty() {
            let mut results = admin.try_create_topics(&self.new_topics()).await?.into_map();
            if let Some(problem) = self.missing.iter().find_map(|topic| Some(topic.remark(results.remove(&topic.name)?.err()?))) {
                return rejected(problem);
            }
        }
        let mut results = admin.try_alter_topic_configs(&self.option_changes()).await?.into_map();
        for Update { topic, partitions, .. } in &self.updates {
            let failure = |error| Failure::Rejected(topic.remark(error));
            results.remove(&topic.name).transpose().map_err(failure)?;
            if let Some(total) = partitions {
                admin.create_partitions(&topic.name, *total, None).await.map_err(failure)?;
            }
        }
        Ok(())
    }

    fn option_changes(&self) -> Vec<(&str, &[ConfigChange])> {
        let changed = self.updates.iter().filter(|update| !update.options.is_empty());
        changed.map(|update| (update.topic.name.as_str(), update.options.as_slice())).collect()
    }

    fn new_topics(&self) -> Vec<NewTopic> {
        self.missing.iter().map(|topic| topic.to_new_topic()).collect()
    }

    fn create(&mut self, topic: &'a DeclaredTopic) {
        let mut line = format!("create {}", topic.name);
        line.extend(topic.partitions.map(|count| format!(" partitions={count}")));
        line.extend(topic.replication_factor.map(|factor| format!(" replication.factor={factor}")));
        line.extend(topic.options.iter().map(|(name, value)| format!(" {name}={value}")));
        self.changes.push(line);
        self.missing.push(topic);
    }

    fn compare(&mut self, topic: &'a DeclaredTopic, description: &TopicDescription, entries: &[ConfigEntry]) {
        let mut update = Update { topic, partitions: None, options: Vec::new() };
        let count = i32::try_from(description.partitions.len()).unwrap_or(i32::MAX);
        match topic.partitions {
            Some(wanted) if wanted > count => {
                update.partitions = Some(wanted);
                self.alter(topic, &format!("partitions: {count} -> {wanted}"), Some("keys move to other partitions"));
            }
            Some(wanted) if wanted < count => {
                self.problems
                    .push(topic.remark(format!("it has {count} partitions, which cannot be reduced to {wanted}; correct the file")));
            }
            _ => {}
        }
        // A partition that is being reassigned has more replicas for a while.
        let factor = description.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(0);
        if let Some(wanted) = topic.replication_factor.filter(|wanted| usize::try_from(*wanted) != Ok(factor)) {
            let remedy = "correct the file, or change the replicas with `milena topics alter --replication-factor`";
            self.problems.push(topic.remark(format!("its replication factor is {factor}, not {wanted}; {remedy}")));
        }
        for (name, wanted) in &topic.options {
            let entry = entries.iter().find(|entry| entry.name == *name);
            let described = entry.and_then(|entry| entry.value.as_deref()).unwrap_or("unset");
            let current = normalized(name, described).unwrap_or_else(|_| described.to_owned());
            let is_own = entry.is_some_and(|entry| entry.source == ConfigSource::Topic);
            if !is_own || current != *wanted {
                update.options.push(ConfigChange::set(name, wanted));
                let source = if is_own { "" } else { " (default)" };
                let risk = may_delete_records(name, &current, wanted).then_some("may delete records");
                self.alter(topic, &format!("{name}: {current}{source} -> {wanted}"), risk);
            }
        }
        self.updates.push(update);
    }

    fn alter(&mut self, topic: &DeclaredTopic, change: &str, risk: Option<&str>) {
        self.risky_count += usize::from(risk.is_some());
        self.changes.push(format!("alter {} {change}{}", topic.name, risk.map(|risk| format!(" ({risk})")).unwrap_or_default()));
    }
}

pub(super) fn may_delete_records(option: &str, current: &str, wanted: &str) -> bool {
    // A negative number is no limit.
    let limit = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
    match option {
        "retention.ms" | "retention.bytes" => limit(wanted) < limit(current),
        "cleanup.policy" => ["delete", "compact"].iter().any(|policy| wanted.contains(policy) && !current.contains(policy)),
        "remote.storage.enable" => current == "true" && wanted == "false",
        _ => false,
    }
}
