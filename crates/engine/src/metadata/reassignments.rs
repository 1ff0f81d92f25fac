//! Replicas moved to other brokers (rule 40).
//!
//! A partition that is being reassigned has all its old and new replicas, and lists which it adds and removes. `partitions` completes the
//! reassignment in the change that brings the last new replica into the ISR, or at once if none has to catch up.

use crate::metadata::partitions::Draft;
use crate::metadata::topics::check_brokers;
use crate::metadata::{AssignmentError, Metadata, Partition, Record, Reply};
use crate::types::{BrokerId, PartitionIndex};

/// Partitions that are to have other replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReassignPartitions {
    pub topics: Vec<ReassignTopic>,
    /// Whether a partition may get more or fewer replicas than it has (KIP-860).
    pub allow_replication_factor_change: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReassignTopic {
    pub name: String,
    /// The replicas that each is to have; `None`: what is under way is given up.
    pub partitions: Vec<(PartitionIndex, Option<Vec<BrokerId>>)>,
}

/// How one topic's partitions fared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReassignedTopic {
    pub name: String,
    /// In the order asked.
    pub partitions: Vec<(PartitionIndex, Result<(), ReassignError>)>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReassignError {
    #[error("there is no topic `{topic}`")]
    UnknownTopic { topic: String },
    #[error("topic `{topic}` has no partition {index}")]
    UnknownPartition { topic: String, index: PartitionIndex },
    #[error(transparent)]
    Assignment(#[from] AssignmentError),
    #[error("The replication factor is changed from {present} to {asked}")]
    ReplicationFactor { index: PartitionIndex, present: usize, asked: usize },
    #[error("nothing is under way that could be given up")]
    NotInProgress,
    #[error("without the reassignment no replica would be in sync; let it go on")]
    NobodyInSync,
}

impl Metadata {
    pub(super) fn reassign_partitions(&self, ask: &ReassignPartitions) -> (Vec<Record>, Reply) {
        let mut draft = self.draft();
        let topics = ask.topics.iter().map(|topic| {
            draft.image.end_of_growth(&topic.name).into_iter().for_each(|record| draft.push(record));
            let partitions = topic.partitions.iter().map(|(index, target)| {
                (*index, reassign(&mut draft, &topic.name, *index, target.as_deref(), ask.allow_replication_factor_change))
            });
            ReassignedTopic { name: topic.name.clone(), partitions: partitions.collect() }
        });
        let topics = topics.collect();
        (draft.records, Reply::ReassignPartitions(topics))
    }
}

pub(super) fn reassign(
    draft: &mut Draft<'_>,
    name: &str,
    index: PartitionIndex,
    target: Option<&[BrokerId]>,
    other_factor: bool,
) -> Result<(), ReassignError> {
    let topic = draft.image.topic(name).ok_or_else(|| ReassignError::UnknownTopic { topic: name.to_owned() })?;
    let unknown = || ReassignError::UnknownPartition { topic: name.to_owned(), index };
    let partition = topic.partitions.get(&index).ok_or_else(unknown)?;
    let original = without(&partition.replicas, &partition.adding);
    let Some(target) = target else {
        check_cancel(partition, &original)?;
        draft.change(topic.id, index, |change| change.replicas(original, vec![], vec![]));
        return Ok(());
    };
    check_brokers(&draft.image, index, target)?;
    if !other_factor && original.len() != target.len() {
        return Err(ReassignError::ReplicationFactor { index, present: original.len(), asked: target.len() });
    }
    // A replica that a superseded reassignment added may be needed until this one completes.
    let mut removing = without(&partition.replicas, target);
    removing.retain(|id| original.contains(id) || has_committed_records(partition, *id));
    let adding = without(target, &original);
    let replicas = [target, &removing].concat();
    draft.change(topic.id, index, |change| change.replicas(replicas, adding, removing));
    Ok(())
}

fn check_cancel(partition: &Partition, original: &[BrokerId]) -> Result<(), ReassignError> {
    if partition.adding.is_empty() && partition.removing.is_empty() {
        return Err(ReassignError::NotInProgress);
    }
    let suffices =
        |id: &BrokerId| if partition.leader.is_some() { partition.isr.contains(id) } else { has_committed_records(partition, *id) };
    if original.iter().any(suffices) { Ok(()) } else { Err(ReassignError::NobodyInSync) }
}

pub(super) fn has_committed_records(partition: &Partition, broker: BrokerId) -> bool {
    [&partition.isr, &partition.elr, &partition.last_known_elr].iter().any(|members| members.contains(&broker))
}

fn without(brokers: &[BrokerId], excluded: &[BrokerId]) -> Vec<BrokerId> {
    brokers.iter().copied().filter(|id| !excluded.contains(id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Request;
    use crate::metadata::brokers::tests::{step, with_brokers};
    use crate::metadata::topics::tests::make;

    fn ask(name: &str, index: i32, target: Option<&[i32]>, other_factor: bool) -> Request {
        let target = target.map(|ids| ids.iter().copied().map(BrokerId).collect());
        let topic = ReassignTopic { name: name.to_owned(), partitions: vec![(PartitionIndex(index), target)] };
        Request::ReassignPartitions(ReassignPartitions { topics: vec![topic], allow_replication_factor_change: other_factor })
    }

    fn one(metadata: &mut Metadata, request: Request) -> (usize, Result<(), ReassignError>) {
        let mut decision = step(metadata, request);
        let Reply::ReassignPartitions(mut topics) = decision.replies.remove(0).1 else { panic!("mixed up") };
        (decision.records.len(), topics.remove(0).partitions.remove(0).1)
    }

    fn alone() -> Metadata {
        let mut metadata = with_brokers(&[1]);
        make(&mut metadata, "t", 1);
        metadata
    }

    #[test]
    fn a_lone_broker_has_little_to_move() {
        let index = PartitionIndex(0);
        #[rustfmt::skip]
        let cases = [
            ("as it is", ask("t", 0, Some(&[1]), true), Ok(())),
            ("nothing to give up", ask("t", 0, None, true), Err(ReassignError::NotInProgress)),
            ("no topic", ask("no", 0, Some(&[1]), true), Err(ReassignError::UnknownTopic { topic: "no".to_owned() })),
            ("no partition", ask("t", 9, None, true), Err(ReassignError::UnknownPartition { topic: "t".to_owned(), index: PartitionIndex(9) })),
            ("to nobody", ask("t", 0, Some(&[]), true), Err(AssignmentError::NoBroker { index }.into())),
            ("to one twice", ask("t", 0, Some(&[1, 1]), true), Err(AssignmentError::BrokerTwice { index, broker: BrokerId(1) }.into())),
            ("to a stranger", ask("t", 0, Some(&[1, 9]), false), Err(AssignmentError::UnknownBroker { broker: BrokerId(9) }.into())),
        ];
        for (name, request, expected) in cases {
            assert_eq!(one(&mut alone(), request), (0, expected), "{name}");
        }
    }

    #[test]
    fn more_replicas_wait_and_can_be_given_up() {
        let mut metadata = with_brokers(&[1, 2]);
        make(&mut metadata, "t", 1);
        let index = PartitionIndex(0);
        let at = |metadata: &Metadata| metadata.image().partition("t", index).expect("there").as_ref().clone();
        let (old, new) = if at(&metadata).replicas == [BrokerId(1)] { (1, 2) } else { (2, 1) };
        let refused = one(&mut metadata, ask("t", 0, Some(&[old, new]), false));
        assert_eq!(refused, (0, Err(ReassignError::ReplicationFactor { index, present: 1, asked: 2 })));
        assert_eq!(one(&mut metadata, ask("t", 0, Some(&[new]), false)), (1, Ok(())));
        let moving = at(&metadata);
        assert_eq!((moving.adding, moving.removing), (vec![BrokerId(new)], vec![BrokerId(old)]));
        assert_eq!((moving.replicas, moving.leader), (vec![BrokerId(new), BrokerId(old)], Some(BrokerId(old))));
        assert_eq!(one(&mut metadata, ask("t", 0, None, true)), (1, Ok(())));
        let back = at(&metadata);
        assert_eq!((back.replicas, back.adding, back.removing, back.leader), (vec![BrokerId(old)], vec![], vec![], Some(BrokerId(old))));
    }
}
