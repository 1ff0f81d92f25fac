use super::*;
use crate::metadata::brokers::tests::{start, step, with_brokers};
use crate::metadata::topics::tests::{create, topic};
use crate::metadata::{ReassignPartitions, ReassignTopic, RegisterBroker, Request, founding_record};
use crate::types::{Now, PartitionIndex, Waiter};

fn founded() -> Metadata {
    let mut metadata = with_brokers(&[]);
    metadata.options.default_replication_factor = None;
    metadata.replay(&founding_record());
    step(&mut metadata, Request::RegisterBroker(start(1, 1)));
    metadata
}

fn make(metadata: &mut Metadata, name: &str, replication_factor: i16) {
    step(metadata, create(vec![CreateTopic { replication_factor, ..topic(name, TopicId([name.as_bytes()[0]; 16])) }]));
}

fn replicas(metadata: &Metadata, name: &str) -> usize {
    metadata.image().partition(name, PartitionIndex(0)).unwrap().replicas.len()
}

#[test]
fn an_unset_factor_is_the_number_of_brokers_up_to_three() {
    for (brokers, expected) in [(1, 1), (2, 2), (3, 3), (5, 3)] {
        let mut metadata = founded();
        (2..=brokers)
            .for_each(|id| drop(step(&mut metadata, Request::RegisterBroker(RegisterBroker { caught_up: false, ..start(id, 1) }))));
        make(&mut metadata, "a", -1);
        assert_eq!(replicas(&metadata, "a"), expected);
    }
}

#[test]
fn only_a_topic_without_a_chosen_factor_grows_with_a_new_cluster() {
    let mut metadata = founded();
    make(&mut metadata, "unset", -1);
    make(&mut metadata, "given", 1);
    make(&mut metadata, "reassigned", -1);
    let topics = vec![ReassignTopic { name: "reassigned".to_owned(), partitions: vec![(PartitionIndex(0), Some(vec![BrokerId(1)]))] }];
    step(&mut metadata, Request::ReassignPartitions(ReassignPartitions { topics, allow_replication_factor_change: true }));
    (2..=4).for_each(|id| drop(step(&mut metadata, Request::RegisterBroker(start(id, 1)))));
    assert_eq!(["unset", "given", "reassigned"].map(|name| replicas(&metadata, name)), [3, 1, 1]);
}

#[test]
fn nothing_grows_after_ten_minutes() {
    let mut metadata = founded();
    make(&mut metadata, "a", -1);
    let later = Now { wall: Timestamp(GROWTH_MS), ..Now::default() };
    metadata.decide(later, Waiter(0), Request::RegisterBroker(start(2, 1))).records.iter().for_each(|record| metadata.replay(record));
    assert_eq!(replicas(&metadata, "a"), 1);
    assert!(metadata.image().configs(&resource()).is_none_or(|entries| entries.is_empty()));
}
