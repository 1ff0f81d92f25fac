//! The controller's checks when a topic's tiering is turned on or off.

use milena_config::TopicConfig;
use milena_config::broker::TIER_NEW_TOPICS;
use milena_config::settings::Settings;
use milena_config::tiering::{self, TieringError};
use milena_config::topic::{REMOTE_LOG_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE};
use milena_config::topic_config::{Overrides, TopicConfigError};

use crate::metadata::{ConfigSetting, CreateTopic, is_internal};

/// The request with tiering turned on, if `milena.tier.new.topics` applies to it.
pub(super) fn tiered_by_default(ask: &CreateTopic, broker: &Settings) -> Option<CreateTopic> {
    let option = REMOTE_STORAGE_ENABLE.row.name;
    if !broker.get(TIER_NEW_TOPICS) || is_internal(&ask.name) || ask.configs.iter().any(|setting| setting.name == option) {
        return None;
    }
    let is_policy = |setting: &&ConfigSetting| setting.name == "cleanup.policy";
    let is_compacted = match ask.configs.iter().find(is_policy) {
        Some(policy) => policy.value.as_ref().is_some_and(|value| value.contains("compact")),
        None => TopicConfig::effective(&Overrides::default(), broker).cleanup_policy.compact,
    };
    let mut tiered = ask.clone();
    tiered.configs.push(ConfigSetting { name: option.to_owned(), value: Some("true".to_owned()) });
    (!is_compacted).then_some(tiered)
}

/// Checks a change of the options of `topic`.
pub(super) fn check_change(topic: &str, old: &Overrides, new: &Overrides) -> Result<(), TopicConfigError> {
    if is_internal(topic) && tiering::replicates_through_store(new) {
        return Err(TieringError::InternalRoute.into());
    }
    let deletes = new.get(REMOTE_LOG_DELETE_ON_DISABLE.row.name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    match (tiering::is_enabled(old), tiering::is_enabled(new)) {
        (true, false) if !deletes => Err(TieringError::DisabledWithoutDeletion.into()),
        (false, true) if is_internal(topic) => Err(TieringError::Internal.into()),
        (true | false, _) => Ok(()),
    }
}
