//! The controller's checks when a topic's tiering is turned on or off.

use milena_config::tiering::{self, TieringError};
use milena_config::topic::REMOTE_LOG_DELETE_ON_DISABLE;
use milena_config::topic_config::{Overrides, TopicConfigError};

use crate::metadata::is_internal;

/// Checks a change of the options of `topic`.
pub(super) fn check_change(topic: &str, old: &Overrides, new: &Overrides) -> Result<(), TopicConfigError> {
    let deletes = new.get(REMOTE_LOG_DELETE_ON_DISABLE.row.name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    match (tiering::is_enabled(old), tiering::is_enabled(new)) {
        (true, false) if !deletes => Err(TieringError::DisabledWithoutDeletion.into()),
        (false, true) if is_internal(topic) => Err(TieringError::Internal.into()),
        (true | false, _) => Ok(()),
    }
}
