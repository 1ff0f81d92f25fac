//! The controller's checks when a topic's tiering is turned on or off.

use milena_config::tiering::{self, TieringError};
use milena_config::topic::REMOTE_LOG_DELETE_ON_DISABLE;
use milena_config::topic_config::{Overrides, TopicConfigError};

use crate::metadata::features::range_without;
use crate::metadata::{Image, Record, is_internal};
use crate::tier::TIER_FEATURE;

impl Image {
    /// Checks a change of the options of `topic`. Returns the record that keeps earlier releases out of the cluster, if it is due.
    pub(super) fn change_tiering(&self, topic: &str, old: &Overrides, new: &Overrides) -> Result<Option<Record>, TopicConfigError> {
        let deletes = new.get(REMOTE_LOG_DELETE_ON_DISABLE.row.name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        match (tiering::is_enabled(old), tiering::is_enabled(new)) {
            (true, false) if !deletes => Err(TieringError::DisabledWithoutDeletion.into()),
            (false, true) if is_internal(topic) => Err(TieringError::Internal.into()),
            (false, true) => match self.brokers().find(|broker| range_without(&broker.features, TIER_FEATURE, 1).is_some()) {
                Some(old) => Err(TieringError::OldBroker(old.id.get()).into()),
                None => {
                    Ok((self.feature_level(TIER_FEATURE) == 0).then(|| Record::FeatureLevel { name: TIER_FEATURE.to_owned(), level: 1 }))
                }
            },
            (true, _) | (false, false) => Ok(None),
        }
    }
}
