//! `streams-groups`, on a group whose one member is played with raw heartbeats.

use std::io::{Read, Write};
use std::net::TcpStream;

use milena_protocol::messages::streams_group_heartbeat_request::{StreamsGroupHeartbeatRequest, Subtopology, TopicInfo, Topology};
use milena_protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;
use milena_protocol::{Cursor, Encoder};
use serde_json::json;

use super::Broker;

/// Epoch 0 joins the group `app`, which reads `t` and has the changelog `app-changelog`; -1 leaves it.
fn heartbeat(broker: &Broker, member_epoch: i32) -> StreamsGroupHeartbeatResponse {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![TopicInfo { name: "app-changelog".into(), ..Default::default() }],
        ..Default::default()
    };
    let request = StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "member".into(),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        process_id: Some("process".into()),
        topology: (member_epoch == 0).then(|| Topology { subtopologies: vec![subtopology], ..Default::default() }),
        active_tasks: Some(vec![]),
        standby_tasks: Some(vec![]),
        warmup_tasks: Some(vec![]),
        ..Default::default()
    };
    let mut body = Encoder::new();
    request.encode(&mut body, 0).unwrap();
    // API key 88, version 0, correlation ID 0, an empty client ID and no tagged fields.
    let frame = [&[0, 88, 0, 0, 0, 0, 0, 0, 0, 0, 0], &body.buf[..]].concat();
    let (mut stream, mut size) = (TcpStream::connect(&broker.address).unwrap(), [0; 4]);
    stream.write_all(&[&u32::try_from(frame.len()).unwrap().to_be_bytes(), &frame[..]].concat()).unwrap();
    stream.read_exact(&mut size).unwrap();
    let mut response = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut response).unwrap();
    let response = StreamsGroupHeartbeatResponse::decode(&mut Cursor::new(&response[5..]), 0).unwrap();
    assert_eq!(response.error_code, 0, "{response:?}");
    response
}

#[test]
fn a_group_is_described_while_it_runs_and_changed_only_after_it_has_stopped() {
    let broker = Broker::start();
    let groups = |line: &str| broker.tool(&format!("streams-groups {line}"));
    let has_changelog = || broker.tool("topics --list").succeeded().stdout.contains("app-changelog");
    broker.pipe("produce --topic t", b"a\nb\nc\n").succeeded();
    broker.tool("topics --create --topic app-changelog --partitions 1").succeeded();
    broker.tool("configs --alter --group app --add-config streams.initial.rebalance.delay.ms=0").succeeded();
    broker.tool("consumer-groups --reset-offsets --group app --group other --topic t --to-offset 1 --execute").succeeded();
    assert_eq!(heartbeat(&broker, 0).active_tasks.unwrap().len(), 1);

    assert_eq!(groups("--list --state stable --output json").succeeded().json(), json!([{"group": "app", "state": "Stable"}]));
    assert!(groups("--describe --all-groups --members").succeeded().stdout.contains("ACTIVE: 0:[0];"));
    assert_eq!(groups("--describe --group app --output json").succeeded().json()[0]["offsets"][0]["lag"], 2);
    groups("--reset-offsets --group app --all-input-topics --to-latest --execute --delete-all-internal-topics").failed(1, "is Stable");
    groups("--delete --group app --delete-all-internal-topics").failed(1, "could not be deleted");
    groups("--delete --group other").failed(1, "not a streams group");
    broker.tool("streams-reset --application-id app --force").failed(1, "still has members");
    broker.tool("consumer-groups --reset-offsets --group app --all-topics --to-current --export").failed(1, "is Stable");
    heartbeat(&broker, -1);

    groups("--reset-offsets --group app --input-topic app-changelog --to-latest --execute").failed(1, "not an input topic");
    groups("--reset-offsets --group app --all-input-topics --to-latest --execute --delete-internal-topic t").failed(1, "not an internal");
    let plan = groups("--reset-offsets --group app --all-input-topics --shift-by 1 --export --delete-all-internal-topics").succeeded();
    assert_eq!((plan.stdout.trim(), has_changelog()), ("t,0,2", true));
    broker.write("plan.csv", plan.stdout);
    groups("--reset-offsets --group app --from-file plan.csv --execute").succeeded();
    assert_eq!(groups("--describe --group app --output json").succeeded().json()[0]["offsets"][0]["offset"], 2);
    groups("--delete-offsets --group app --all-input-topics").succeeded();
    assert_eq!(groups("--describe --group app").succeeded().stdout, "");
    groups("--delete --group app --delete-all-internal-topics").succeeded();
    assert_eq!((groups("--list").succeeded().stdout.as_str(), has_changelog()), ("", false));
}
