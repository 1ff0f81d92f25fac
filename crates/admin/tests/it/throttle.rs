//! Setting, clearing and restoring throttles. Each test has its own broker, because the rates are broker options.

use std::collections::BTreeSet;

use milena_admin::throttle::{self, ThrottleError, Transfer, Transfers, Undo};
use milena_client::admin::{Admin, ConfigChange, ConfigResource, ConfigSource, NewTopic};
use milena_client::{ClientConfig, TopicPartition};
use milena_testkit::TestBroker;

use crate::fixture::create;

const LEADER_RATE: &str = "leader.replication.throttled.rate";

/// Broker 1 with the topic `t`. Requests about any other broker fail as they do for an offline one.
async fn start() -> (TestBroker, Admin) {
    let broker = TestBroker::start_on_loopback(&[("node.id", "1")]).await;
    let admin = Admin::new(ClientConfig::new(broker.address().to_string())).unwrap();
    create(&admin, NewTopic::new("t").partitions(2)).await;
    (broker, admin)
}

fn transfer(topic: &str, index: i32, from: &[i32], to: &[i32]) -> (TopicPartition, Transfer) {
    let mut transfer = Transfer::from_replicas(from);
    transfer.move_to(to);
    (TopicPartition::new(topic, index), transfer)
}

/// The options that are set on broker 1 and on `t` themselves, as `name=value`.
async fn overrides(admin: &Admin) -> BTreeSet<String> {
    let described = admin.describe_configs(&[ConfigResource::broker(1), ConfigResource::topic("t")]).await.unwrap();
    let entries = described.into_values().flat_map(Result::unwrap);
    let own = entries.filter(|entry| matches!(entry.source, ConfigSource::Topic | ConfigSource::DynamicBroker));
    own.map(|entry| format!("{}={}", entry.name, entry.value.unwrap_or_default())).collect()
}

fn messages(errors: &[ThrottleError]) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn offline_brokers_and_deleted_topics_are_skipped_and_reported() {
    let (_broker, admin) = start().await;
    let transfers = Transfers::from([transfer("gone", 0, &[0], &[1]), transfer("t", 0, &[0], &[0, 1]), transfer("t", 1, &[1], &[0])]);
    for undo in [None, Some(&mut Undo::default())] {
        let skipped = throttle::limit_replication(&admin, &transfers, &BTreeSet::new(), 500, undo).await.unwrap();
        assert_eq!(
            messages(&skipped),
            ["topic gone does not exist, so it has no throttle", "broker 0 is offline, so its throttle is unchanged"]
        );
        let expected = [
            "follower.replication.throttled.rate=500",
            "follower.replication.throttled.replicas=0:1,1:0",
            "leader.replication.throttled.rate=500",
            "leader.replication.throttled.replicas=0:0,1:1",
        ];
        assert_eq!(Vec::from_iter(overrides(&admin).await), expected);
    }
}

#[tokio::test]
async fn a_broker_that_is_known_to_be_down_is_reported_without_a_request() {
    let (_broker, admin) = start().await;
    let transfers = Transfers::from([transfer("t", 0, &[1], &[1])]);
    let skipped = throttle::limit_replication(&admin, &transfers, &BTreeSet::from([1, 9]), 500, None).await.unwrap();
    assert_eq!(messages(&skipped), ["broker 1 is offline, so its throttle is unchanged"]);
    assert!(!overrides(&admin).await.iter().any(|option| option.contains(".rate=")));
}

#[tokio::test]
async fn undo_restores_own_values_and_does_not_copy_inherited_ones() {
    let (_broker, admin) = start().await;
    admin.alter_configs(&ConfigResource::broker(1), &[ConfigChange::set(LEADER_RATE, "7")]).await.unwrap();
    admin
        .alter_configs(&ConfigResource::broker_defaults(), &[ConfigChange::set("follower.replication.throttled.rate", "8")])
        .await
        .unwrap();
    admin.alter_configs(&ConfigResource::topic("t"), &[ConfigChange::set("leader.replication.throttled.replicas", "*")]).await.unwrap();
    let (before, mut undo) = (overrides(&admin).await, Undo::default());
    for rate in [500, 600] {
        throttle::limit_replication(&admin, &Transfers::from([transfer("t", 0, &[1], &[2])]), &BTreeSet::new(), rate, Some(&mut undo))
            .await
            .unwrap();
    }
    assert!(overrides(&admin).await.contains(&format!("{LEADER_RATE}=600")));
    assert_eq!(messages(&undo.restore(&admin).await), [""; 0]);
    assert_eq!(overrides(&admin).await, before);
}

#[tokio::test]
async fn undo_covers_the_part_that_was_set_before_a_failure() {
    let (_broker, admin) = start().await;
    let mut undo = Undo::default();
    // The broker refuses a rate that does not fit an i64.
    let result =
        throttle::limit_replication(&admin, &Transfers::from([transfer("t", 0, &[1], &[2])]), &BTreeSet::new(), u64::MAX, Some(&mut undo))
            .await;
    assert!(result.unwrap_err().to_string().starts_with("cannot change the throttle of broker 1: "));
    assert!(!overrides(&admin).await.is_empty());
    assert_eq!(messages(&undo.restore(&admin).await), [""; 0]);
    assert_eq!(overrides(&admin).await, BTreeSet::new());
}

#[tokio::test]
async fn clearing_continues_after_a_failure_and_reports_each() {
    let (_broker, admin) = start().await;
    throttle::limit_replication(&admin, &Transfers::from([transfer("t", 0, &[1], &[2])]), &BTreeSet::new(), 500, None).await.unwrap();
    throttle::limit_log_dir_moves(&admin, &BTreeSet::from([1]), 300).await.unwrap();
    assert!(overrides(&admin).await.contains("replica.alter.log.dirs.io.max.bytes.per.second=300"));
    let brokers = throttle::clear_brokers(&admin, &BTreeSet::from([0, 1])).await;
    assert!(matches!(brokers[..], [ThrottleError::BrokerOffline { broker: 0, .. }]), "{brokers:?}");
    let topics = throttle::clear_topics(&admin, &["a", "b", "t"].map(str::to_owned)).await;
    assert!(matches!(topics[..], [ThrottleError::UnknownTopic { .. }, ThrottleError::UnknownTopic { .. }]), "{topics:?}");
    assert_eq!(overrides(&admin).await, BTreeSet::new());
}
