//! Which topics have `durability=majority`.
//!
//! Recovery must know by which rule a topic's records were committed, so the value is an override that is stored at creation and never
//! removed. `replica/isr/majority` has the rule of the commit, and `recovery` that of the election after a power failure.

use milena_config::broker;
use milena_config::settings::Settings;
use milena_config::topic::DURABILITY;
use milena_config::topic_config::{MAJORITY, Overrides, is_majority};

use crate::metadata::features::ELR;
use crate::metadata::{AlterConfigsError, ConfigSetting, CreateTopic, Image, Metadata};

fn is_default(settings: &Settings) -> bool {
    settings.get(broker::DURABILITY) == MAJORITY
}

impl Image {
    /// Whether the topic has `durability=majority`.
    pub fn is_majority(&self, topic: &str) -> bool {
        self.topic_configs(topic).is_some_and(|overrides| is_majority(overrides))
    }

    /// Whether a leader of the topic may commit without one replica's fsync. Only the eligible replicas keep recovery safe then.
    pub fn commits_by_majority(&self, topic: &str, settings: &Settings) -> bool {
        self.is_majority(topic) && self.feature_level(ELR) > 0 && self.configured_min_isr(topic, settings) >= 2
    }
}

impl Metadata {
    /// Adds the override if `majority` is the default.
    pub(super) fn with_default_durability(mut ask: CreateTopic, settings: &Settings) -> CreateTopic {
        let is_given = ask.configs.iter().any(|setting| setting.name == DURABILITY.row.name);
        if !is_given && is_default(settings) {
            ask.configs.push(ConfigSetting { name: DURABILITY.row.name.to_owned(), value: Some(MAJORITY.to_owned()) });
        }
        ask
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
