//! The sticky assignment (KIP-54): members keep what they had, as far as balance allows.
//!
//! The result is balanced in that no partition could move to a subscriber with at least two fewer partitions than its owner.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use milena_support::CollectByInsert;

use super::assignor::{Member, PartitionCounts, partitions_of};
use crate::TopicPartition;

/// Members are identified by their index.
struct Assignment<'a> {
    subscribers: BTreeMap<&'a str, Vec<usize>>,
    /// The partitions of each member by topic. Kept ones come first, so that they move last.
    held: Vec<BTreeMap<&'a str, Vec<TopicPartition>>>,
    loads: Vec<usize>,
}

/// The partitions of each member, in the order of `members`.
pub(super) fn assign(members: &[Member], counts: &PartitionCounts) -> Vec<BTreeSet<TopicPartition>> {
    let subscribers_of = |topic: &String| (0..members.len()).filter(|index| members[*index].topics.contains(topic)).collect();
    let subscribers = counts.keys().map(|topic| (topic.as_str(), subscribers_of(topic))).collect_by_insert();
    let mut assignment = Assignment { subscribers, held: vec![BTreeMap::new(); members.len()], loads: vec![0; members.len()] };
    let owners = owners(members);
    let mut unowned = Vec::new();
    for (topic, count) in counts {
        for partition in partitions_of(topic, *count) {
            match owners.get(&partition).copied().flatten().filter(|owner| members[*owner].topics.contains(topic)) {
                Some(owner) => assignment.give(owner, topic, partition),
                None => unowned.push((topic.as_str(), partition)),
            }
        }
    }
    // The partitions with the fewest possible owners are placed while there is still a choice.
    unowned.sort_by_key(|(topic, _)| assignment.subscribers[topic].len());
    for (topic, partition) in unowned {
        if let Some(member) = assignment.least_loaded(topic) {
            assignment.give(member, topic, partition);
        }
    }
    while assignment.move_one() {}
    assignment.held.into_iter().map(|topics| topics.into_values().flatten().collect_by_insert()).collect()
}

/// Leaves out the partitions that another member is still reading. They are assigned in the next rebalance, after it has revoked them.
pub(super) fn withhold_moving(members: &[Member], mut assigned: Vec<BTreeSet<TopicPartition>>) -> Vec<BTreeSet<TopicPartition>> {
    let owners = owners(members);
    for (index, partitions) in assigned.iter_mut().enumerate() {
        partitions.retain(|partition| owners.get(partition).is_none_or(|owner| *owner == Some(index)));
    }
    assigned
}

/// The member with the latest claim to each claimed partition, or `None` if two claim it in the same generation.
fn owners(members: &[Member]) -> BTreeMap<&TopicPartition, Option<usize>> {
    let mut claims: BTreeMap<&TopicPartition, (i32, Option<usize>)> = BTreeMap::new();
    for (index, Member { claim, .. }) in members.iter().enumerate() {
        for partition in &claim.partitions {
            let (generation, owner) = claims.entry(partition).or_insert((claim.generation, Some(index)));
            if claim.generation > *generation {
                (*generation, *owner) = (claim.generation, Some(index));
            } else if claim.generation == *generation && *owner != Some(index) {
                *owner = None;
            }
        }
    }
    claims.into_iter().map(|(partition, (_, owner))| (partition, owner)).collect_by_insert()
}

impl<'a> Assignment<'a> {
    fn give(&mut self, member: usize, topic: &'a str, partition: TopicPartition) {
        self.held[member].entry(topic).or_default().push(partition);
        self.loads[member] += 1;
    }

    fn least_loaded(&self, topic: &str) -> Option<usize> {
        self.subscribers[topic].iter().copied().min_by_key(|member| self.loads[*member])
    }

    /// Moves a partition away from the most loaded member that can lose one. Each move lowers the sum of squared loads, so they end.
    fn move_one(&mut self) -> bool {
        let mut donors: Vec<usize> = (0..self.loads.len()).collect();
        donors.sort_by_key(|member| Reverse(self.loads[*member]));
        let mut receivers = BTreeMap::new();
        let found = donors.into_iter().find_map(|donor| {
            let mut topics: Vec<_> = self.held[donor].iter().filter(|(_, held)| !held.is_empty()).collect();
            // Taking from the topic that the donor has most of also spreads each topic.
            topics.sort_by_key(|(_, held)| Reverse(held.len()));
            topics.into_iter().find_map(|(topic, _)| {
                let receiver = (*receivers.entry(*topic).or_insert_with(|| self.least_loaded(topic)))?;
                (self.loads[receiver] + 1 < self.loads[donor]).then_some((donor, *topic, receiver))
            })
        });
        let Some((donor, topic, receiver)) = found else { return false };
        let partition = self.held[donor].get_mut(topic).and_then(Vec::pop).expect("the donor holds the topic");
        self.loads[donor] -= 1;
        self.give(receiver, topic, partition);
        true
    }
}
