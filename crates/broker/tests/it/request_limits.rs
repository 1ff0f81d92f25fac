//! The memory that one request can claim is bounded, whatever its shape.

use std::time::Duration;

use milena_os::Os;
use milena_protocol::ErrorCode;
use milena_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use milena_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic};
use milena_testkit::{CallError, Client, Request, batches, requests};

use crate::door::{broker, connect, create, produce};

/// Gives the smallest budget, which has room for `ELEMENTS`.
const SMALL: (&str, &str) = ("milena.request.memory.bytes", "104857600");
const ELEMENTS: usize = 131_072;

async fn assert_refused<R: Request>(mut client: Client, request: &R, version: i16) {
    assert!(matches!(client.call(request, version).await, Err(CallError::Closed)), "{:?}", R::KEY);
}

#[tokio::test(start_paused = true)]
async fn a_request_over_budget_is_refused_and_has_no_effect() {
    let os = Os::simulated(1);
    let (server, mut client) = broker(&os, &[SMALL]).await;
    create(&mut client, "one", 1, &[]).await;
    let batch = batches::of_values(os.clock.now().0, &[b"value"]);

    let mut wide = requests::produce("one", batch.clone());
    wide.topic_data[0].partition_data.resize_with(ELEMENTS, Default::default);
    assert_refused(connect(&server, &os).await, &wide, 9).await;

    let topic = OffsetFetchRequestTopic { name: "one".to_owned(), partition_indexes: vec![0; ELEMENTS], ..Default::default() };
    assert_refused(connect(&server, &os).await, &OffsetFetchRequest { topics: Some(vec![topic]), ..Default::default() }, 7).await;

    let keys = FindCoordinatorRequest { coordinator_keys: vec!["k".to_owned(); ELEMENTS], ..Default::default() };
    assert_refused(connect(&server, &os).await, &keys, 4).await;

    // A request of 40 KB whose every result would quote the name.
    let topic = TopicPartitions { topic: "n".repeat(32_000), partitions: vec![0; 2000], ..Default::default() };
    assert_refused(connect(&server, &os).await, &ElectLeadersRequest { topic_partitions: Some(vec![topic]), ..Default::default() }, 2)
        .await;

    assert_eq!(produce(&mut client, "one", batch).await, 0);
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test(start_paused = true)]
async fn the_element_limit_follows_the_request_memory() {
    for (options, partitions, served) in [(&[SMALL][..], ELEMENTS - 1, true), (&[SMALL], ELEMENTS, false), (&[], ELEMENTS, true)] {
        let (server, mut client) = broker(&Os::simulated(2), options).await;
        let mut fetch = requests::fetch("none", 0, 1000);
        fetch.topics[0].partitions.resize_with(partitions, Default::default);
        if served {
            assert_eq!(client.call(&fetch, 4).await.expect("answered").responses[0].partitions.len(), partitions);
        } else {
            assert_refused(client, &fetch, 4).await;
        }
        server.shutdown(Duration::from_secs(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn invented_config_resources_cannot_amplify_the_response() {
    let (server, mut client) = broker(&Os::simulated(3), &[SMALL]).await;
    create(&mut client, "one", 1, &[]).await;
    let resource = |resource_type, resource_name| DescribeConfigsResource { resource_type, resource_name, ..Default::default() };
    // Each spelling of the id is a distinct resource with hundreds of options.
    let mut resources: Vec<_> = (1..1000).map(|width| resource(4, format!("{:0width$}", 1))).collect();
    resources.push(resource(2, "one".to_owned()));
    let results = client.call(&DescribeConfigsRequest { resources, ..Default::default() }, 1).await.expect("answered").results;
    assert_eq!([0, 998, 999].map(|at| results[at].error_code), [0, ErrorCode::InvalidRequest.code(), 0]);
    assert!(results[..999].iter().map(|result| result.configs.len()).sum::<usize>() <= ELEMENTS);
    server.shutdown(Duration::from_secs(10)).await;
}

#[test]
fn a_repeated_group_is_not_looked_up_once_repeats_are_refused() {
    const REPEATS: usize = 5000;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().expect("a runtime");
    let (server, mut client) = runtime.block_on(async {
        let (server, mut client) = broker(&Os::simulated(4), &[]).await;
        client.call(&FindCoordinatorRequest::default(), 3).await.expect("answered");
        let mut commit = OffsetCommitRequest { group_id: "billing-service".to_owned(), ..Default::default() };
        for name in (0..30).map(|number| format!("t{number}")) {
            create(&mut client, &name, 1, &[]).await;
            commit.topics.push(OffsetCommitRequestTopic {
                name,
                partitions: vec![OffsetCommitRequestPartition::default()],
                ..Default::default()
            });
        }
        assert_eq!(client.call(&commit, 8).await.expect("answered").topics[0].partitions[0].error_code, 0);
        (server, client)
    });
    let group = OffsetFetchRequestGroup { group_id: "billing-service".to_owned(), topics: None, ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![group; REPEATS], ..Default::default() };
    let memory = allocation_counter::measure(|| {
        let groups = runtime.block_on(client.call(&request, 8)).expect("answered").groups;
        assert_eq!((groups[0].topics.len(), groups[REPEATS - 1].error_code), (30, ErrorCode::InvalidRequest.code()));
    });
    assert!(memory.bytes_total < 1024 * REPEATS as u64, "{memory:?}");
    runtime.block_on(server.shutdown(Duration::from_secs(10)));
}
