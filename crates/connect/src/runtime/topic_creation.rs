//! Creates a source's topics by its `topic.creation.*` rules (KIP-158).

use std::collections::BTreeSet;

use milena_client::admin::Admin;
use regex::Regex;

use crate::storage::topics::{self, Replication};
use crate::{Config, Key, Kind, Properties, Result};

const DEFAULT: &str = "topic.creation.default.";

pub(super) struct TopicCreation {
    admin: Admin,
    rules: Vec<Rule>,
    existing: BTreeSet<String>,
}

#[derive(Clone)]
pub(super) struct Rule {
    /// What the topic must match, and what it must not. `None` for the default rule, which comes last.
    filter: Option<(Regex, Regex)>,
    partitions: i32,
    replication: Replication,
    configs: Properties,
}

impl TopicCreation {
    pub(super) fn new(admin: Admin, rules: Vec<Rule>) -> Self {
        Self { admin, rules, existing: BTreeSet::new() }
    }

    /// Empty if the connector leaves creation to the broker.
    pub(super) fn rules(config: &Config) -> Result<Vec<Rule>> {
        const REQUIRED: &[Key] = &[
            Key::required("topic.creation.default.partitions", Kind::TOPIC_SIZE, ""),
            Key::required("topic.creation.default.replication.factor", Kind::TOPIC_SIZE, ""),
        ];
        if !config.iter().any(|(name, value)| name.starts_with("topic.creation.") && !value.is_empty()) {
            return Ok(Vec::new());
        }
        config.clone().checked(REQUIRED)?;
        let groups = config.list("topic.creation.groups").into_iter().filter(|group| *group != "default");
        groups
            .map(|group| format!("topic.creation.{group}."))
            .chain([DEFAULT.to_owned()])
            .map(|prefix| Rule::new(config, &prefix))
            .collect()
    }

    pub(super) async fn ensure(&mut self, topic: &str) -> Result<()> {
        if self.rules.is_empty() || self.existing.contains(topic) {
            return Ok(());
        }
        let matches =
            |rule: &&Rule| rule.filter.as_ref().is_none_or(|(include, exclude)| include.is_match(topic) && !exclude.is_match(topic));
        if let (Some(rule), None) = (self.rules.iter().find(matches), topics::partition_count(&self.admin, topic).await?) {
            topics::create(&self.admin, topic, rule.partitions, &rule.replication, &rule.configs).await?;
        }
        self.existing.insert(topic.to_owned());
        Ok(())
    }
}

impl Rule {
    fn new(config: &Config, prefix: &str) -> Result<Self> {
        let own = |name: &str| format!("{prefix}{name}");
        let inherited = |name: &str| if config.get(&own(name)).is_some() { own(name) } else { format!("{DEFAULT}{name}") };
        let mut configs = config.section(DEFAULT).properties().clone();
        configs.extend(config.section(prefix).properties().clone());
        configs.retain(|name, _| !["include", "exclude", "partitions", "replication.factor"].contains(&name.as_str()));
        Ok(Self {
            filter: if prefix == DEFAULT { None } else { Some((config.patterns(&own("include"))?, config.patterns(&own("exclude"))?)) },
            partitions: config.number(&inherited("partitions"))?,
            replication: Replication::new(config, &inherited("replication.factor"))?,
            configs,
        })
    }
}
