//! The connection limits that are written for one listener, as `listener.name.NAME.max.connections`.

use crate::broker::{MAX_CONNECTION_CREATION_RATE, MAX_CONNECTIONS};
use crate::dynamic::{Levels, listener_rest};
use crate::option::{Key, OptionRow};
use crate::settings::{BadValue, Settings};

impl Levels {
    /// The value of `key` for `listener` alone. `None` if it is not set, or is the largest value, which means no limit.
    pub fn listener_limit(&self, listener: &str, key: Key<i32>) -> Option<u32> {
        let limit: i32 = self.prefixed_options(listener).get(key.row.name)?.trim().parse().ok()?;
        u32::try_from(limit).ok().filter(|_| limit < i32::MAX)
    }
}

/// Whether `name` is a connection limit with a listener prefix.
pub fn is_known(name: &str) -> bool {
    row_of(name).is_some()
}

/// The limits in a file that are not numbers of 0 or more.
pub(crate) fn bad_values(settings: &Settings) -> impl Iterator<Item = BadValue> {
    settings.others().iter().filter_map(|(name, text)| {
        let row = row_of(name)?;
        Some(BadValue::new(row, text, row.parse(text).err()?).named(name))
    })
}

fn row_of(name: &str) -> Option<&'static OptionRow> {
    [MAX_CONNECTIONS.row, MAX_CONNECTION_CREATION_RATE.row].into_iter().find(|row| listener_rest(name) == Some(row.name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::BrokerConfig;
    use crate::properties::Properties;

    #[test]
    fn a_limit_applies_to_its_listener_and_the_strongest_level_wins() {
        const NAME: &str = "listener.name.a.max.connections";
        let load = |value: &str| BrokerConfig::load(&Properties::parse(format!("max.connections=9\n{NAME}={value}").as_bytes()).unwrap());
        for value in ["many", "-1"] {
            assert!(load(value).unwrap_err().to_string().contains(NAME), "{value}");
        }
        let loaded = load("3").unwrap();
        assert_eq!(loaded.warnings, []);
        let mut levels = Levels::of_file(loaded.config.settings);
        assert_eq!(["A", "B"].map(|listener| levels.listener_limit(listener, MAX_CONNECTIONS)), [Some(3), None]);
        levels.cluster = Arc::new([(NAME.to_owned(), "4".to_owned())].into());
        assert_eq!(levels.listener_limit("A", MAX_CONNECTIONS), Some(4));
        levels.broker = Arc::new([(NAME.to_owned(), i32::MAX.to_string())].into());
        assert_eq!(levels.listener_limit("A", MAX_CONNECTIONS), None);
    }
}
