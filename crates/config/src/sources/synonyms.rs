//! Broker options that control the same setting under different names.

use super::Notice;
use crate::properties::Properties;
use crate::retired::{self, Fate};

/// Groups in which the first option that is set wins.
const RANKED: [&[&str]; 4] = [
    &["log.dirs", "log.dir"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
];

/// Groups whose members `BrokerConfig::load` reconciles by their values.
const UNRANKED: [&[&str]; 4] = [
    &["node.id", "broker.id"],
    &["inter.broker.listener.name", "security.inter.broker.protocol"],
    &["controller.quorum.voters", "controller.quorum.bootstrap.servers"],
    &["queued.max.request.bytes", "milena.request.memory.bytes"],
];

/// The key under which `properties` sets `name` or one of its synonyms.
pub(super) fn find_set<'a>(properties: &'a Properties, name: &str) -> Option<&'a str> {
    let wanted = canonical(name);
    properties.iter().map(|(key, _)| key).find(|key| canonical(key) == wanted)
}

/// Reports the options that are set but lose to a synonym.
pub(super) fn shadowed(properties: &Properties) -> Vec<Notice> {
    let mut notices = Vec::new();
    for group in RANKED {
        let mut set = group.iter().copied().filter(|name| properties.get(name).is_some());
        if let Some(by) = set.next() {
            notices.extend(set.map(|name| Notice::Shadowed { name, by }));
        }
    }
    notices
}

fn canonical(name: &str) -> &str {
    if let Some(Fate::TakenOver(successor)) = retired::find(name).map(|option| option.fate) {
        return successor;
    }
    RANKED.iter().chain(&UNRANKED).find(|group| group.contains(&name)).map_or(name, |group| group[0])
}
