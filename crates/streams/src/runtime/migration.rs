//! Converts the changelogs and the checkpoints that earlier releases have stored.
//!
//! Not here: fields that were added to an offset's metadata or to a record, which their readers treat as optional.

use std::collections::BTreeMap;

use milena_client::admin::{Admin, ConfigChange, ConfigResource};

use super::topics::option;
use crate::store::Checkpoint;
use crate::task::Environment;
use crate::topology::{TopicId, TopicKind};
use crate::window::millis;

const RETENTION_MS: &str = "retention.ms";

/// Removes the time limit that earlier releases gave these changelogs. Returns the limits that remain, or may remain.
pub(super) async fn remove_time_limits(admin: &Admin, environment: &Environment, existing: &[TopicId]) -> BTreeMap<TopicId, i64> {
    let mut limits = BTreeMap::new();
    for &topic in existing {
        let Some(former) = former_limit(environment, topic) else { continue };
        let name = &environment.topics[topic];
        let (limit, cause) = match option(admin, name, RETENTION_MS).await {
            Ok(Some(..0)) => continue,
            Ok(Some(limit)) if limit == former => {
                match admin.alter_configs(&ConfigResource::topic(name), &[ConfigChange::set(RETENTION_MS, "-1")]).await {
                    Ok(()) => {
                        tracing::info!(topic = name, "changelog_time_limit_removed");
                        continue;
                    }
                    Err(error) => (limit, error.to_string()),
                }
            }
            Ok(limit) => (limit.unwrap_or(former), "this library did not choose its retention".to_owned()),
            Err(error) => (former, error.to_string()),
        };
        let advice = "open windows can expire from it while the application is behind; set its retention.ms to -1";
        tracing::warn!(topic = name, cause, advice, "changelog_has_time_limit");
        limits.insert(topic, limit);
    }
    limits
}

/// The `retention.ms` that earlier releases set, if `topic` is the changelog of windows or sessions.
pub(super) fn former_limit(environment: &Environment, topic: TopicId) -> Option<i64> {
    let TopicKind::Changelog(store) = environment.graph.topics[topic].kind else { return None };
    Some(environment.graph.stores[store].layout.retention()? + millis(environment.config.additional_retention))
}

/// When the store last reflected its whole changelog. Earlier releases noted no time, but the latest event time is close to that of the
/// last write, or earlier.
pub(super) fn current_at(checkpoint: &Checkpoint) -> i64 {
    if checkpoint.current_at > 0 { checkpoint.current_at } else { checkpoint.max_timestamp }
}
