//! The routing table for interactive queries: which endpoint has the state of which input partitions.

use std::collections::{BTreeMap, BTreeSet};

use twox_hash::XxHash3_64;

use super::StreamsGroup;
use super::layout::Layout;
use super::member::{Endpoint, Role};
use crate::group::TopicName;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Endpoints {
    /// Members echo it, and get the table when theirs differs. It is a hash of the table: a counter would restart with each
    /// coordinator, and could then match that of an outdated table.
    pub epoch: i32,
    pub partitions: BTreeMap<Endpoint, EndpointPartitions>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EndpointPartitions {
    pub active: BTreeMap<TopicName, BTreeSet<i32>>,
    pub standby: BTreeMap<TopicName, BTreeSet<i32>>,
}

impl StreamsGroup {
    pub(super) fn endpoints(&self, layout: &Layout) -> Endpoints {
        let subtopologies = self.topology.as_ref().map(|topology| topology.by_id()).unwrap_or_default();
        let mut partitions = BTreeMap::<Endpoint, EndpointPartitions>::new();
        for member in self.members.values() {
            let Some(endpoint) = &member.profile.endpoint else { continue };
            let served = partitions.entry(endpoint.clone()).or_default();
            for (task, role) in member.current.assigned.iter() {
                let topics = if role == Role::Active { &mut served.active } else { &mut served.standby };
                let inputs = subtopologies.get(&*task.subtopology).into_iter().flat_map(|subtopology| subtopology.inputs());
                // An input can have fewer partitions than its subtopology has tasks.
                for topic in inputs.filter(|topic| layout.partitions.get(*topic).is_some_and(|count| task.partition < *count)) {
                    topics.entry(topic.clone()).or_default().insert(task.partition);
                }
            }
        }
        Endpoints { epoch: hash(&partitions), partitions }
    }
}

/// 0 for an empty table, otherwise positive.
fn hash(table: &BTreeMap<Endpoint, EndpointPartitions>) -> i32 {
    if table.is_empty() {
        return 0;
    }
    let mut bytes = Vec::new();
    let mut put = |name: &str, numbers: &mut dyn ExactSizeIterator<Item = i32>| {
        bytes.extend([name.len() as u64, numbers.len() as u64].into_iter().flat_map(u64::to_le_bytes));
        bytes.extend(name.bytes().chain(numbers.flat_map(i32::to_le_bytes)));
    };
    for (endpoint, served) in table {
        for topics in [&served.active, &served.standby] {
            put(&endpoint.host, &mut [-1, i32::from(endpoint.port)].into_iter());
            topics.iter().for_each(|(topic, partitions)| put(topic.as_str(), &mut partitions.iter().copied()));
        }
    }
    i32::try_from(XxHash3_64::oneshot(&bytes) >> 33).expect("31 bits").max(1)
}
