use std::sync::Arc;

use milena_config::properties::Properties;

use super::*;
use crate::metadata::brokers::tests::{start, step, with_brokers};
use crate::metadata::topics::tests::{create, topic};
use crate::metadata::{AlterConfigs, CreateTopic, RegisterBroker, Reply, Request, advertised_features};
use crate::types::{PartitionIndex, TopicId};

fn with_topics(mut metadata: Metadata) -> Metadata {
    for factor in 1..=3_u8 {
        let ask = CreateTopic { replication_factor: factor.into(), ..topic(&format!("t{factor}"), TopicId([factor; 16])) };
        step(&mut metadata, create(vec![ask]));
    }
    metadata
}

fn minimums(metadata: &Metadata) -> [usize; 3] {
    let image = metadata.image();
    ["t1", "t2", "t3"].map(|name| image.min_isr(name, &Settings::default()).effective(image.partition(name, PartitionIndex(0)).unwrap()))
}

fn restart_with(metadata: &mut Metadata, file: &str) {
    metadata.options.settings = Arc::new(Settings::read(&Properties::parse(file.as_bytes()).unwrap()).0);
    metadata.activation_records().iter().for_each(|record| metadata.replay(record));
}

fn alter(metadata: &mut Metadata, operation: Operation) -> Result<(), String> {
    let resources = vec![(ConfigResource::cluster(), ConfigChange::Each(vec![(NAME.to_owned(), operation)]))];
    let mut decision = step(metadata, Request::AlterConfigs(AlterConfigs { resources, validate_only: false }));
    let Reply::AlterConfigs(mut results) = decision.replies.remove(0).1 else { panic!() };
    results.remove(0).map_err(|error| error.to_string())
}

fn old_broker(id: i32, life: u8) -> Request {
    let mut features = advertised_features();
    features.retain(|feature| feature.name != DEFAULT_MIN_ISR.feature);
    Request::RegisterBroker(RegisterBroker { features, ..start(id, life) })
}

#[test]
fn an_unset_minimum_follows_the_replicas() {
    assert!(!with_brokers(&[1, 2]).image().uses(DEFAULT_MIN_ISR), "two brokers do not need the feature");
    let metadata = with_topics(with_brokers(&[1, 2, 3]));
    assert_eq!(minimums(&metadata), [1, 1, 2]);
    assert!(metadata.image().uses(DEFAULT_MIN_ISR));
}

#[test]
fn the_controllers_file_applies_until_a_request_sets_the_value() {
    let mut metadata = with_topics(with_brokers(&[1, 2, 3]));
    restart_with(&mut metadata, "min.insync.replicas=1");
    assert_eq!(minimums(&metadata), [1, 1, 1]);
    restart_with(&mut metadata, "min.insync.replicas=3");
    assert_eq!(minimums(&metadata), [1, 2, 3]);
    restart_with(&mut metadata, "");
    assert_eq!(minimums(&metadata), [1, 1, 2]);

    alter(&mut metadata, Operation::Set("1".to_owned())).unwrap();
    restart_with(&mut metadata, "min.insync.replicas=3");
    assert_eq!(minimums(&metadata), [1, 1, 1]);
    alter(&mut metadata, Operation::Delete).unwrap();
    assert_eq!(minimums(&metadata), [1, 2, 3]);
}

#[test]
fn an_older_cluster_keeps_its_stored_value_until_that_is_deleted() {
    let mut metadata = with_brokers(&[1]);
    step(&mut metadata, old_broker(2, 1));
    step(&mut metadata, old_broker(3, 1));
    metadata.replay(&record(origin_resource(), None));
    let mut metadata = with_topics(metadata);
    step(&mut metadata, Request::RegisterBroker(start(2, 2)));
    step(&mut metadata, Request::RegisterBroker(start(3, 2)));
    restart_with(&mut metadata, "");
    assert_eq!(minimums(&metadata), [1, 1, 1]);
    alter(&mut metadata, Operation::Delete).unwrap();
    assert_eq!(minimums(&metadata), [1, 1, 2]);
}

#[test]
fn a_single_node_that_grows_drops_only_the_value_that_nobody_gave() {
    for (is_requested, expected) in [(false, [1, 1, 2]), (true, [1, 1, 1])] {
        let mut metadata = with_brokers(&[1]);
        metadata.replay(&record(ConfigResource::cluster(), Some("1".to_owned())));
        if is_requested {
            alter(&mut metadata, Operation::Set("1".to_owned())).unwrap();
        }
        step(&mut metadata, Request::RegisterBroker(start(2, 1)));
        step(&mut metadata, Request::RegisterBroker(start(3, 1)));
        assert_eq!(minimums(&with_topics(metadata)), expected);
    }
}
