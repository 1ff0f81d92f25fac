//! Which replicas of a topic count against a broker's replication throttle (KIP-73). The rates are in [`crate::Levels`].

use std::collections::BTreeSet;

use milena_support::CollectByInsert;

use crate::topic;
use crate::topic_config::Overrides;

/// The side of replication that a throttle limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Throttle {
    Leader,
    Follower,
}

/// The value of `leader.replication.throttled.replicas` or `follower.replication.throttled.replicas`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ThrottledReplicas {
    all: bool,
    /// Partition index and broker id.
    listed: BTreeSet<(i32, i32)>,
}

impl ThrottledReplicas {
    /// Parses a topic's overrides. The list can be long, so parse it once per topic, not once per partition.
    pub fn of(overrides: &Overrides, side: Throttle) -> Self {
        let key = match side {
            Throttle::Leader => topic::LEADER_REPLICATION_THROTTLED_REPLICAS,
            Throttle::Follower => topic::FOLLOWER_REPLICATION_THROTTLED_REPLICAS,
        };
        let text = overrides.get(key.row.name).map_or("", |text| text.trim());
        let pair = |text: &str| {
            let (partition, broker) = text.trim().split_once(':')?;
            Some((partition.parse().ok()?, broker.parse().ok()?))
        };
        Self { all: text == "*", listed: text.split(',').filter_map(pair).collect_by_insert() }
    }

    pub fn contains(&self, partition: i32, broker: i32) -> bool {
        self.all || self.listed.contains(&(partition, broker))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_side_has_its_own_list() {
        let overrides = [("leader.replication.throttled.replicas", "0:1, 2:3"), ("follower.replication.throttled.replicas", "*")];
        let overrides = overrides.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let leader = ThrottledReplicas::of(&overrides, Throttle::Leader);
        assert_eq!([leader.contains(2, 3), leader.contains(0, 3)], [true, false]);
        assert!(ThrottledReplicas::of(&overrides, Throttle::Follower).contains(0, 3));
        assert!(!ThrottledReplicas::of(&Overrides::new(), Throttle::Leader).contains(0, 1));
    }
}
