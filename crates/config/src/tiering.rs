//! The options of tiered storage: which object store a broker uses, and what a topic keeps there.

mod store;

pub use self::store::{Backend, StoreConfig};
use crate::option::Key;
use crate::settings::Settings;
use crate::topic;
use crate::topic_config::{Overrides, TopicConfig, read};

/// The local retention that stands for the total retention.
const SAME_AS_TOTAL: i64 = -2;

/// A topic's tiering options, in their final values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicTiering {
    pub is_enabled: bool,
    pub is_copy_disabled: bool,
    pub deletes_on_disable: bool,
    /// `None` if only the total retention removes local segments by age.
    pub local_retention_ms: Option<i64>,
    /// `None` if only the total retention removes local segments by size.
    pub local_retention_bytes: Option<u64>,
    /// The age at which a closed segment is uploaded. `None` if its age does not matter.
    pub copy_lag_ms: Option<i64>,
    /// The bytes that must follow a closed segment for it to be uploaded. `None` if they do not matter.
    pub copy_lag_bytes: Option<u64>,
}

/// Why a topic's tiering options are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TieringError {
    #[error("{option}={value} exceeds {limit_option}={limit}")]
    AboveRetention { option: &'static str, value: i64, limit_option: &'static str, limit: i64 },
    #[error("remote.storage.enable=true needs a cleanup.policy without compact")]
    Compacted,
    #[error("with remote.log.copy.disable=true, {option} must be -2 or equal to the total retention")]
    CopyDisabled { option: &'static str },
    #[error(
        "turning remote.storage.enable off deletes the tiered records, so it needs remote.log.delete.on.disable=true; \
         to keep them and stop uploads, set remote.log.copy.disable=true instead"
    )]
    DisabledWithoutDeletion,
    #[error("internal topics cannot be tiered")]
    Internal,
    /// Not produced: the controller reports this for every gated feature alike.
    #[error("broker {0} runs a release without tiered storage; upgrade it first")]
    OldBroker(i32),
    #[error("milena.replication.route=store needs remote.log.storage.system.enable=true and an object store on all nodes")]
    RouteWithoutStore,
    #[error("internal topics cannot have milena.replication.route=store")]
    InternalRoute,
}

impl TopicTiering {
    /// The options in force: the override, else the broker's value, else the default.
    pub fn effective(overrides: &Overrides, broker: &Settings) -> Self {
        let number = |key: Key<i64>| read(overrides, broker, key).expect("the option has a default");
        let flag = |key: Key<bool>| read(overrides, broker, key) == Some(true);
        let is_copy_disabled = flag(topic::REMOTE_LOG_COPY_DISABLE);
        // A broker's default can exceed a topic's total retention, which then applies first.
        let local = |key| Some(number(key)).filter(|limit| *limit >= 0 && !is_copy_disabled);
        let lag = |key, local_key, total_key| match (number(key), number(local_key)) {
            (-1, SAME_AS_TOTAL) => Some(number(total_key)).filter(|limit| *limit >= 0),
            (-1, limit) | (limit, _) => Some(limit).filter(|limit| *limit >= 0),
        };
        Self {
            is_enabled: is_enabled(overrides),
            is_copy_disabled,
            deletes_on_disable: flag(topic::REMOTE_LOG_DELETE_ON_DISABLE),
            local_retention_ms: local(topic::LOCAL_RETENTION_MS),
            local_retention_bytes: local(topic::LOCAL_RETENTION_BYTES).map(i64::unsigned_abs),
            copy_lag_ms: lag(topic::REMOTE_COPY_LAG_MS, topic::LOCAL_RETENTION_MS, topic::RETENTION_MS),
            copy_lag_bytes: lag(topic::REMOTE_COPY_LAG_BYTES, topic::LOCAL_RETENTION_BYTES, topic::RETENTION_BYTES).map(i64::unsigned_abs),
        }
    }
}

/// Whether `overrides` set `remote.storage.enable`, which has no broker default.
pub fn is_enabled(overrides: &Overrides) -> bool {
    overrides.get(topic::REMOTE_STORAGE_ENABLE.row.name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Whether `overrides` set `milena.replication.route=store`, which has no broker default.
pub fn replicates_through_store(overrides: &Overrides) -> bool {
    overrides.get(topic::REPLICATION_ROUTE.row.name).is_some_and(|value| value.trim().eq_ignore_ascii_case("store"))
}

/// Checks the options of a topic that has tiering enabled.
pub(crate) fn check(overrides: &Overrides, broker: &Settings) -> Result<(), TieringError> {
    if TopicConfig::effective(overrides, broker).cleanup_policy.compact {
        return Err(TieringError::Compacted);
    }
    let number = |key: Key<i64>| read(overrides, broker, key).expect("the option has a default");
    let within = |key: Key<i64>, limit_key: Key<i64>| match (number(key), number(limit_key)) {
        (value, limit) if limit >= 0 && (value > limit || (value == -1 && key.row.name.starts_with("local."))) => {
            Err(TieringError::AboveRetention { option: key.row.name, value, limit_option: limit_key.row.name, limit })
        }
        _ => Ok(()),
    };
    let limits = [
        (topic::REMOTE_COPY_LAG_MS, topic::LOCAL_RETENTION_MS, topic::RETENTION_MS),
        (topic::REMOTE_COPY_LAG_BYTES, topic::LOCAL_RETENTION_BYTES, topic::RETENTION_BYTES),
    ];
    for (lag, local, total) in limits {
        within(local, total)?;
        within(lag, if number(local) == SAME_AS_TOTAL { total } else { local })?;
        if read(overrides, broker, topic::REMOTE_LOG_COPY_DISABLE) == Some(true) && ![SAME_AS_TOTAL, number(total)].contains(&number(local))
        {
            return Err(TieringError::CopyDisabled { option: local.row.name });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overrides(text: &str) -> Overrides {
        text.split(' ').filter_map(|pair| pair.split_once('=')).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn contradicting_options_are_refused() {
        let cases = [
            ("local.retention.ms=5 retention.ms=10", ""),
            ("local.retention.ms=-1 retention.ms=-1", ""),
            ("local.retention.ms=11 retention.ms=10", "local.retention.ms=11 exceeds retention.ms=10"),
            ("local.retention.bytes=-1 retention.bytes=10", "local.retention.bytes=-1 exceeds"),
            ("cleanup.policy=compact,delete", "without compact"),
            ("remote.log.copy.disable=true local.retention.ms=5", "must be -2"),
            ("remote.log.copy.disable=true local.retention.ms=5 retention.ms=5", ""),
            ("remote.copy.lag.ms=6 local.retention.ms=5", "remote.copy.lag.ms=6 exceeds local.retention.ms=5"),
            ("remote.copy.lag.ms=-1 local.retention.ms=5", ""),
        ];
        for (text, expected) in cases {
            let error = check(&overrides(text), &Settings::default()).err().map(|error| error.to_string()).unwrap_or_default();
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{text}: {error}");
        }
    }

    #[test]
    fn a_lag_of_minus_one_is_the_local_retention() {
        let lags = |text| {
            let tiering = TopicTiering::effective(&overrides(text), &Settings::default());
            (tiering.copy_lag_ms, tiering.copy_lag_bytes)
        };
        assert_eq!(lags(""), (Some(0), None));
        assert_eq!(lags("remote.copy.lag.ms=-1 local.retention.ms=5 retention.bytes=7"), (Some(5), Some(7)));
    }
}
