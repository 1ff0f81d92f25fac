//! The `__consumer_offsets` log that Kafka 4.3.1 wrote for `tests/streams/GroupWordCount.java`.

use milena_protocol::{Encoder, batch};

use super::*;
use crate::group::records::Written;

const LOG: &[u8] = include_bytes!("../../../../tests/golden/streams_group.log");
const TOPICS: [(&str, u128); 3] = [
    ("lines", 0xa890e065d5b3456590c34cafccb43de3),
    ("word-count-store-changelog", 0x3fe799d5e80045f693827354766077f5),
    ("word-count-words-repartition", 0xf446d45f205747eebf0e3051763dc7ac),
];

/// The group's records, batch by batch. Each must encode to Kafka's bytes, though Kafka orders tasks and settings differently.
fn batches() -> Vec<Vec<Record>> {
    let sorted = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        bytes.sort_unstable();
        bytes
    };
    let mut batches = Vec::new();
    for raw in batch::batches(LOG).map(Result::unwrap) {
        let (header, mut scratch, mut records) = (raw.header().unwrap(), Vec::new(), Vec::new());
        let bytes = batch::records::record_bytes(raw.bytes(), &header, 1 << 20, &mut scratch).unwrap();
        for stored in batch::RecordIter::new(&header, bytes).map(Result::unwrap).filter(|_| !header.is_transactional()) {
            let (record, mut out) = (Record::decode(stored.key.unwrap(), stored.value).unwrap().unwrap(), Encoder::new());
            let at = record.encode(&mut out).unwrap();
            let value = at.value.map(|value| sorted(&out.buf[value]));
            assert_eq!((&out.buf[at.key], value), (stored.key.unwrap(), stored.value.map(sorted)), "{record:?}");
            records.push(record);
        }
        batches.push(records);
    }
    batches
}

#[test]
fn a_stable_group_of_kafka_continues_without_a_rebalance() {
    let (mut image, group) = (image_of(&TOPICS.map(|(name, id)| (name, TopicId(id.to_be_bytes()), 4))), GroupId::from("word-count"));
    let resource = ConfigResource { kind: ConfigKind::Group, name: group.to_string() };
    image.apply(&Metadata::Config { resource, name: "streams.num.standby.replicas".to_owned(), value: Some("1".to_owned()) });
    let (mut loading, mut checked) = (Shell::new().shard, 0);
    loading.see(Arc::new(image));
    for batch in batches() {
        batch.into_iter().for_each(|record| loading.replay(record, Written::Plainly));
        loading.check_invariants();
        let stable = loading.describe_streams(&group).ok().filter(|description| description.state == State::Stable);
        for member in stable.into_iter().flat_map(|description| description.members) {
            let mut shell = Shell::new();
            shell.shard = loading.clone();
            let request = owning(member.id.as_str(), member.epoch, Some(member.assigned));
            let response = send(&mut shell, Heartbeat { group: group.clone(), client_id: member.profile.client_id, ..request }).unwrap();
            assert_eq!((response.epoch, response.assignment, response.statuses, shell.last), (member.epoch, None, vec![], vec![]));
            checked += 1;
        }
    }
    assert!(checked > 4, "{checked}");
    assert_eq!(loading.describe_streams(&group).unwrap().state, State::Empty);
}
