//! Commands that change some of their partitions or topics and fail for others.

use super::{Broker, MILENA};

#[test]
fn a_partial_reset_lists_the_partitions_that_changed_and_those_that_did_not() {
    let server = "server --override=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
                  --override=allow.everyone.if.no.acl.found=true";
    let broker = Broker::start_with(tempfile::tempdir().unwrap(), MILENA.into(), server);
    broker.tool("topics --create --topic t --partitions 1").succeeded();
    broker.tool("topics --create --topic u --partitions 2").succeeded();
    // Planning needs Describe on the topic, and committing needs Read.
    broker.tool("acls --add --allow-principal User:ANONYMOUS --operation Describe --topic u").succeeded();
    for line in
        ["consumer-groups --reset-offsets --group g --topic t --topic u --execute", "streams-reset --application-id g --input-topics t,u"]
    {
        let ended = broker.tool(&format!("{line} --to-latest"));
        ended.failed(1, "TOPIC_AUTHORIZATION_FAILED");
        ended.failed(1, "group 'g' was reset in t-0, but not in u-0, u-1");
    }
}

#[test]
fn clearing_throttles_reports_each_topic_that_failed() {
    let broker = Broker::start();
    let entry = |topic| serde_json::json!({"topic": topic, "partition": 0, "replicas": [1]});
    broker.write("plan.json", serde_json::json!({"partitions": [entry("a"), entry("b")]}).to_string());
    let ended = broker.tool("reassign --reassignment-json-file plan.json --verify");
    ended.failed(1, "UNKNOWN_TOPIC_OR_PARTITION");
    ended.failed(1, "topic b does not exist");
}
