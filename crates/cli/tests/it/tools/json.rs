//! `--output json`, and how failures differ between Kafka's names and `milena`.

use serde_json::json;

use super::Broker;

#[test]
fn describing_commands_print_json() {
    let broker = Broker::start();
    broker.pipe("produce --topic t", b"a\nb\n").succeeded();
    broker.tool("consumer-groups --reset-offsets --group g --topic t --to-offset 1 --execute").succeeded();
    broker
        .tool(
            "configs --alter --entity-type clients --entity-default --entity-type users --entity-name u --add-config producer_byte_rate=5",
        )
        .succeeded();
    broker.tool("client-metrics --alter --name m --interval 1000").succeeded();
    for (line, pointer, expected) in [
        ("topics --list --exclude-internal", "", json!(["t"])),
        ("topics --describe --topic t", "/0/partitions/0/isr", json!([1])),
        ("offsets --topic t", "/0/offset", json!(2)),
        ("groups --list", "/0/group", json!("g")),
        ("consumer-groups --list", "/0/state", json!("Empty")),
        ("consumer-groups --describe --group g", "/0/offsets/0/lag", json!(1)),
        ("consumer-groups --reset-offsets --group g --all-topics --to-latest --dry-run", "/0/offset", json!(2)),
        ("configs --describe --topic t --all", "/0/configs/cleanup.policy/source", json!("DEFAULT_CONFIG")),
        (
            "configs --describe --user u --client-defaults",
            "/0",
            json!({"entity": {"user": "u", "client-id": null}, "quotas": {"producer_byte_rate": 5.0}}),
        ),
        ("client-metrics --describe", "/0/configs/interval.ms", json!("1000")),
        ("log-dirs --describe --topic-list t", "/brokers/0/logDirs/0/partitions/0/partition", json!("t-0")),
        ("reassign --list", "", json!([])),
        ("cluster list-endpoints", "/0/fenced", json!(false)),
        ("quorum describe --status", "/replicas/0/role", json!("Leader")),
        ("features describe", "/1/feature", json!("group.version")),
        ("api-versions", "/0/apis/0/name", json!("Produce")),
    ] {
        assert_eq!(broker.tool(&format!("{line} --output json")).succeeded().json().pointer(pointer), Some(&expected), "{line}");
    }
}

#[test]
fn failures_follow_the_name_of_the_program() {
    let broker = Broker::start();
    let ours = broker.tool("consumer-groups --describe --group none");
    ours.failed(1, "GROUP_ID_NOT_FOUND");
    assert_eq!(ours.stdout, "");
    assert!(broker.tool("kafka-consumer-groups --describe --group none").succeeded().stdout.contains("GroupIdNotFoundException"));

    // A flag that the action does not use is an error, not a silently executed deletion.
    broker.tool("consumer-groups --delete --all-groups --dry-run").failed(2, "--dry-run");
    broker.tool("kafka-topics --delete --topic t --output json").failed(1, "--output");
    assert_eq!(broker.tool("kafka-topics --li").succeeded().stdout.lines().last(), Some("t"));
}
