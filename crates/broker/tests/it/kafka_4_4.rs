//! The API versions that Kafka 4.4 has added.

use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::txn_offset_commit_request::{TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic};
use milena_protocol::{ErrorCode, Uuid};
use milena_testkit::{TestCluster, simulate, transactions};

use crate::authorization::one;
use crate::door;

#[test]
fn api_versions_checks_the_cluster_and_the_node() {
    simulate(1, async {
        let cluster = TestCluster::start(1).await;
        let id = cluster.metadata(1, &[]).await.unwrap().cluster_id;
        let other = Some("other".to_owned());
        for (cluster_id, node_id, expected) in [
            (None, -1, ErrorCode::None),
            (id.clone(), 1, ErrorCode::None),
            (id.clone(), 2, ErrorCode::RebootstrapRequired),
            (other, 1, ErrorCode::RebootstrapRequired),
            (id, -1, ErrorCode::InvalidRequest),
            (None, 1, ErrorCode::InvalidRequest),
        ] {
            let (client_software_name, client_software_version) = ("test".to_owned(), "1".to_owned());
            let request = ApiVersionsRequest { client_software_name, client_software_version, cluster_id, node_id, ..Default::default() };
            assert_eq!(cluster.client(1).await.call(&request, 5).await.unwrap().error_code, expected.code(), "{request:?}");
        }
    });
}

#[test]
fn offsets_are_committed_by_topic_id_and_groups_deleted_in_version_3() {
    simulate(2, async {
        let cluster = TestCluster::builder().combined(1).options(&[("offsets.topic.num.partitions", "1")]).start().await;
        let mut client = cluster.client(1).await;
        let id = door::create(&mut client, "t", 1, &[]).await.topic_id;
        client.call(&FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() }, 3).await.unwrap();
        client.call(&transactions::find_coordinator("p"), 4).await.unwrap();
        let init = async || Some(client.call(&transactions::init("p", 60_000), 4).await.unwrap()).filter(|it| it.error_code == 0);
        let producer = cluster.wait_for("the producer ID", init).await;
        for (topic_id, generation, expected) in
            [(id, 3, ErrorCode::GroupIdNotFound), (id, -1, ErrorCode::None), (Uuid([9; 16]), -1, ErrorCode::UnknownTopicId)]
        {
            let topics: Vec<TxnOffsetCommitRequestTopic> = one! { topic_id: topic_id, partitions: one! { committed_offset: 7 } };
            let request = TxnOffsetCommitRequest {
                transactional_id: "p".to_owned(),
                group_id: "g".to_owned(),
                producer_id: producer.producer_id,
                producer_epoch: producer.producer_epoch,
                generation_id_or_member_epoch: generation,
                topics,
                ..Default::default()
            };
            let commit = async || {
                let topic = client.call(&request, 6).await.unwrap().topics.remove(0);
                Some((topic.topic_id, topic.partitions[0].error_code))
                    .filter(|(_, code)| *code != ErrorCode::CoordinatorLoadInProgress.code())
            };
            assert_eq!(cluster.wait_for("the commit", commit).await, (topic_id, expected.code()));
        }
        let request = DeleteGroupsRequest { groups_names: vec!["none".to_owned()], ..Default::default() };
        assert_eq!(client.call(&request, 3).await.unwrap().results[0].error_code, ErrorCode::GroupIdNotFound.code());
    });
}
