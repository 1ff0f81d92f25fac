use proptest::prelude::*;

use super::*;
use crate::metadata::Request;
use crate::metadata::brokers::tests::{step, with_brokers};
use crate::metadata::{CreateTopic, CreateTopics, DeleteTopics, Delta, TopicRef, decode_entry, encode_entry};

fn create(metadata: &mut Metadata, name: &str, topic_id: TopicId, num_partitions: i32) {
    let topic =
        CreateTopic { name: name.to_owned(), topic_id, num_partitions, replication_factor: 1, assignments: vec![], configs: vec![] };
    step(metadata, Request::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false, placement_start: 0 }));
}

fn delete(metadata: &mut Metadata, name: &str) {
    step(metadata, Request::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name(name.to_owned())] }));
}

fn founded() -> Metadata {
    let mut metadata = with_brokers(&[1]);
    metadata.replay(&founding_record());
    metadata
}

proptest! {
    #[test]
    fn directories_stay_distinct_and_fixed_and_a_snapshot_rebuilds_them(steps in prop::collection::vec((0..4_u8, 0..3_usize, 1..40_u8), 1..40)) {
        let (mut metadata, mut directories) = (founded(), std::collections::BTreeMap::new());
        for (number, (action, name, chosen)) in (1..).zip(steps) {
            let (before, name) = (metadata.image().clone(), ["a", "b", &"c".repeat(249)].map(str::to_owned)[name].clone());
            let topic_id = [chosen % number + 1; 16];
            match action {
                0 => create(&mut metadata, &name, TopicId([number; 16]), 1),
                1 => delete(&mut metadata, &name),
                2 => drop(step(&mut metadata, Request::Held(HeldChange::Undelete { topic_id, name }))),
                _ => drop(step(&mut metadata, Request::Held(HeldChange::Purge { topic_id }))),
            }
            let image = metadata.image();
            image.check_invariants();
            for topic in image.topics_with_held() {
                prop_assert_eq!(&*directories.entry(topic.id).or_insert_with(|| topic.directory.clone()), &topic.directory);
                prop_assert!(topic.directory.len() <= 249 && crate::metadata::check_topic_name(&topic.directory).is_ok());
            }
            let mut rebuilt = Image::default();
            decode_entry(&encode_entry(&image.records().collect::<Vec<_>>()).unwrap()).unwrap().iter().for_each(|record| rebuilt.apply(record));
            prop_assert!(rebuilt.topics_with_held().eq(image.topics_with_held()) && rebuilt.labels() == image.labels());
            prop_assert!(Delta::between(&before, image).removed.values().all(|topic| topic.is_held()), "only a held topic is erased");
        }
    }
}

#[test]
fn a_backup_lists_a_held_topic_as_deleted() {
    let mut metadata = founded();
    create(&mut metadata, "t", TopicId([1; 16]), 1);
    delete(&mut metadata, "t");
    let backup = Image::from_backup(&metadata.image().to_backup().unwrap()).unwrap();
    assert!(backup.is_deleted(TopicId([1; 16])) && !metadata.image().is_deleted(TopicId([1; 16])));
}

#[test]
fn the_oldest_topics_give_way_beyond_the_limit_of_partitions() {
    let mut metadata = founded();
    for number in 1..=11 {
        create(&mut metadata, "t", TopicId([number; 16]), 10_000);
        let topic = metadata.image().topic("t").unwrap().clone();
        let records = metadata.deletion(Timestamp(number.into()), NEW_CLUSTER_PERIOD, &topic, &[]);
        records.iter().for_each(|record| metadata.replay(record));
    }
    assert_eq!(metadata.sweep_held(Now::default()), [Record::RemoveTopic { topic_id: TopicId([1; 16]) }]);
}
