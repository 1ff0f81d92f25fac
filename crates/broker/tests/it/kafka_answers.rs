//! Error codes and first words that Apache Kafka's own tests expect, and that programs may therefore depend on.

use milena_protocol::ErrorCode;
use milena_protocol::messages::alter_user_scram_credentials_request::{AlterUserScramCredentialsRequest, ScramCredentialUpsertion};
use milena_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use milena_protocol::messages::describe_user_scram_credentials_request::{DescribeUserScramCredentialsRequest, UserName};
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use milena_testkit::{TestCluster, requests, share, simulate};

#[test]
fn refusals_have_kafka_s_codes_and_first_words() {
    simulate(1, async {
        let cluster = TestCluster::start(1).await;
        let mut client = cluster.client(1).await;
        cluster.create_topic("t", 1, 1, &[]).await;
        for (name, error, words) in [
            ("__cluster_metadata", ErrorCode::InvalidRequest, "Creation of internal topic __cluster_metadata is prohibited."),
            ("t", ErrorCode::TopicAlreadyExists, "Topic 't' already exists."),
        ] {
            let refused = client.call(&requests::create_topic(name, 1, &[]), 7).await.unwrap().topics.remove(0);
            assert_eq!((refused.error_code, refused.error_message.as_deref()), (error.code(), Some(words)));
        }

        let mut unnamed = share::configure("", &[("retention.ms", "1")]);
        unnamed.resources[0].resource_type = 2;
        assert_eq!(client.call(&unnamed, 1).await.unwrap().responses[0].error_code, ErrorCode::InvalidRequest.code());

        let request = ConsumerGroupDescribeRequest { group_ids: vec![String::new()], ..Default::default() };
        assert_eq!(client.call(&request, 1).await.unwrap().groups[0].error_code, ErrorCode::InvalidGroupId.code());

        for (name, iterations, words) in
            [("", 4096, "Username must not be empty"), ("u", 1, "Too few iterations"), ("u", 99_999, "Too many iterations")]
        {
            let (salt, salted_password) = (vec![1; 16].into(), vec![2; 32].into());
            let user =
                ScramCredentialUpsertion { name: name.to_owned(), mechanism: 1, iterations, salt, salted_password, ..Default::default() };
            let request = AlterUserScramCredentialsRequest { upsertions: vec![user], ..Default::default() };
            let refused = client.call(&request, 0).await.unwrap().results.remove(0);
            assert_eq!((refused.error_code, refused.error_message.as_deref()), (ErrorCode::UnacceptableCredential.code(), Some(words)));
        }
        let users = Some(vec![UserName { name: "u".to_owned(), ..Default::default() }]);
        let described = client.call(&DescribeUserScramCredentialsRequest { users, ..Default::default() }, 0).await.unwrap();
        assert_eq!(described.results[0].error_message.as_deref(), Some("Attempt to describe a user credential that does not exist: u"));
    });
}

#[test]
fn a_follower_refuses_a_wrong_leader_epoch_before_it_says_that_it_does_not_lead() {
    simulate(1, async {
        let cluster = TestCluster::start(3).await;
        cluster.create_topic("t", 1, 3, &[]).await;
        let follower = cluster.wait_for_leader("t", 0).await % 3 + 1;
        let mut client = cluster.client(follower).await;
        for (current_leader_epoch, error) in [(0, ErrorCode::NotLeaderOrFollower), (1, ErrorCode::UnknownLeaderEpoch)] {
            let partitions = vec![ListOffsetsPartition { timestamp: -1, current_leader_epoch, ..Default::default() }];
            let topics = vec![ListOffsetsTopic { name: "t".to_owned(), partitions, ..Default::default() }];
            let listed = client.call(&ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }, 7).await.unwrap();
            let partitions = vec![OffsetForLeaderPartition { current_leader_epoch, ..Default::default() }];
            let topics = vec![OffsetForLeaderTopic { topic: "t".to_owned(), partitions, ..Default::default() }];
            let ends = client.call(&OffsetForLeaderEpochRequest { replica_id: -1, topics, ..Default::default() }, 4).await.unwrap();
            assert_eq!([listed.topics[0].partitions[0].error_code, ends.topics[0].partitions[0].error_code], [error.code(); 2]);
        }
    });
}

#[test]
fn the_options_of_a_dedicated_controller_can_be_changed_but_not_those_of_an_unknown_node() {
    simulate(1, async {
        let cluster = TestCluster::builder().controllers(1).brokers(1).start().await;
        let mut client = milena_testkit::Client::connect(&cluster.os().net, cluster.controller_address(1)).await.unwrap();
        for (node, error) in [("1", ErrorCode::None), ("9", ErrorCode::BrokerIdNotRegistered)] {
            let mut request = share::configure(node, &[("max.connections", "100")]);
            request.resources[0].resource_type = 4;
            assert_eq!(client.call(&request, 1).await.unwrap().responses[0].error_code, error.code(), "node {node}");
        }
    });
}
