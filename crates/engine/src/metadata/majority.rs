//! Which topics have `durability=majority`.
//!
//! Recovery must know by which rule a topic's records were committed, so the value is an override that is stored at creation and never
//! removed. `replica/isr/majority` has the rule of the commit, and `recovery` that of the election after a power failure.

use milena_config::broker;
use milena_config::settings::Settings;
use milena_config::topic::DURABILITY;
use milena_config::topic_config::{MAJORITY, Overrides, is_majority};

use crate::metadata::features::ELR;
use crate::metadata::topics::overrides_of;
use crate::metadata::{AlterConfigsError, ConfigSetting, CreateTopic, CreateTopicError, Image, Metadata, Partition};

fn is_default(settings: &Settings) -> bool {
    settings.get(broker::DURABILITY) == MAJORITY
}

impl Image {
    /// Whether the topic has `durability=majority`.
    pub fn is_majority(&self, topic: &str) -> bool {
        self.topic_configs(topic).is_some_and(|overrides| is_majority(overrides))
    }

    /// Whether a leader of `partition` may commit without one replica's fsync. Only the eligible replicas keep recovery safe then.
    pub fn commits_by_majority(&self, topic: &str, partition: &Partition, settings: &Settings) -> bool {
        self.may_commit_by_majority(topic) && self.min_isr(topic, settings).of(partition) >= 2
    }

    pub(super) fn may_commit_by_majority(&self, topic: &str) -> bool {
        self.is_majority(topic) && self.feature_level(ELR) > 0
    }
}

impl Metadata {
    /// Adds the override if `majority` is the default and can help the topic.
    pub(super) fn with_default_durability(&self, mut ask: CreateTopic, settings: &Settings) -> CreateTopic {
        let is_given = ask.configs.iter().any(|setting| setting.name == DURABILITY.row.name);
        if !is_given && is_default(settings) && self.check_spare_replica(&ask, settings).is_ok() {
            ask.configs.push(ConfigSetting { name: DURABILITY.row.name.to_owned(), value: Some(MAJORITY.to_owned()) });
        }
        ask
    }

    /// Refuses `majority` for a new topic whose commits would wait for every fsync anyway. It would only recover worse.
    pub(super) fn check_majority(&self, ask: &CreateTopic, settings: &Settings) -> Result<(), CreateTopicError> {
        if is_majority(&overrides_of(ask)) { self.check_spare_replica(ask, settings) } else { Ok(()) }
    }

    fn check_spare_replica(&self, ask: &CreateTopic, settings: &Settings) -> Result<(), CreateTopicError> {
        let replicas = self.replication_factor_of(ask);
        let count = usize::from(replicas.unsigned_abs());
        let min_isr = self.image.min_isr_with(Some(&overrides_of(ask)), settings).for_replicas(count);
        if (2..count).contains(&min_isr) { Ok(()) } else { Err(CreateTopicError::UselessMajority { min_isr, replicas }) }
    }

    /// Refuses a change to or from `majority`.
    ///
    /// Tools that manage all options of a topic remove those that they do not know. That leaves the value as it is if it is the default.
    /// A link creates its copies without their site's options, so a copy may still get the value.
    pub(super) fn keep_majority(
        &self,
        topic: &str,
        old: &Overrides,
        new: &mut Overrides,
        settings: &Settings,
    ) -> Result<(), AlterConfigsError> {
        let name = DURABILITY.row.name;
        if let Some(value) = old.get(name).filter(|_| is_majority(old) && is_default(settings)) {
            new.entry(name.to_owned()).or_insert_with(|| value.clone());
        }
        let is_page_cache = old.get(name).cloned().unwrap_or_else(|| settings.get(broker::DURABILITY)).trim() == "page-cache";
        let is_for_copy = is_majority(new) && !is_page_cache && self.image.unfinished_link_of(topic).is_some();
        if is_majority(old) == is_majority(new) || is_for_copy { Ok(()) } else { Err(AlterConfigsError::FixedDurability) }
    }
}
