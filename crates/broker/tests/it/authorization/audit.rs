//! The audit log has one event for each change, and clients cannot alter it. Also the permissions of held topics.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_admin::audit::TOPIC as AUDIT_TOPIC;
use milena_protocol::api::info;
use milena_protocol::enums::{AclOperation, AclResourceType};
use milena_protocol::messages::delete_records_request::DeleteRecordsRequest;
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use milena_protocol::messages::incremental_alter_configs_request::{AlterableConfig, IncrementalAlterConfigsRequest};
use milena_protocol::{AnyRequest, ApiKey, ErrorCode};
use milena_requests::api::{self, Permission};
use milena_testkit::cluster::CLIENT_IP;
use milena_testkit::{Client, TestCluster, batches, requests, simulate};
use serde_json::{Value, json};

use super::every_api::call;
use super::{Secured, TOPIC, cases, errors};
use crate::undelete::{held, undelete};
use crate::{door, pause};

const AUDIT: (&str, &str) = ("milena.audit.enable", "true");

pub(crate) fn set_option(resource_type: i8, resource: &str, name: &str, value: &str) -> IncrementalAlterConfigsRequest {
    let configs: Vec<AlterableConfig> = one! { name: name.to_owned(), value: Some(value.to_owned()) };
    IncrementalAlterConfigsRequest {
        resources: one! { resource_type: resource_type, resource_name: resource.to_owned(), configs: configs },
        ..Default::default()
    }
}

/// Waits for the events without an outcome too.
pub(crate) async fn events(cluster: &TestCluster) -> Vec<Value> {
    pause(Duration::from_secs(75)).await;
    let mut leader = cluster.client(cluster.wait_for_leader(AUDIT_TOPIC, 0).await).await;
    let data = leader.call(&requests::fetch(AUDIT_TOPIC, 0, 1 << 24), 12).await.unwrap().responses.remove(0).partitions.remove(0);
    batches::read(&data.records).unwrap().into_iter().map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap()).collect()
}

async fn active_controller(cluster: &TestCluster) -> Option<i32> {
    let response = cluster
        .client(1)
        .await
        .call(
            &DescribeQuorumRequest {
                topics: one! { topic_name: "__cluster_metadata".to_owned(), partitions: one! { partition_index: 0 } },
                ..Default::default()
            },
            1,
        )
        .await
        .ok()?;
    Some(response.topics.first()?.partitions.first()?.leader_id).filter(|id| *id > 0)
}

#[test]
fn every_api_with_a_changing_permission_is_audited() {
    use AclOperation::{Alter, AlterConfigs, Create, CreateTokens, Delete};
    for (key, permission) in api::permissions() {
        let operations = match permission {
            Permission::Cluster(operation) => vec![operation],
            Permission::Each(each) => each.iter().map(|(operation, _)| *operation).collect(),
            _ => vec![],
        };
        // A streams group's topics are recorded as CreateTopics.
        let changes = operations.iter().any(|it| [Alter, AlterConfigs, Create, CreateTokens, Delete].contains(it))
            && key != ApiKey::StreamsGroupHeartbeat;
        assert!(!changes || api::audited().any(|audited| audited == key), "{key} is not a `changing` row");
    }
}

#[test]
fn each_changing_request_gives_one_event_while_the_controller_fails_over() {
    simulate(1, async {
        let mut cluster = TestCluster::builder().combined(3).options(&[AUDIT]).start().await;
        // The first audited change passes the feature gate, which needs every controller.
        door::create(&mut cluster.client(1).await, "first", 1, &[]).await;
        let mut expected = BTreeMap::from([("CreateTopics".to_owned(), 1)]);
        for (turn, key) in api::audited().enumerate() {
            let version = info(key).accepts.1;
            for (mut request, _) in cases::of(key, version, milena_protocol::Uuid([7; 16])) {
                // The cluster must keep its nodes.
                match &mut request {
                    AnyRequest::UnregisterBroker(request) => request.broker_id = 9,
                    AnyRequest::RemoveRaftVoter(request) => request.voter_id = 9,
                    AnyRequest::IncrementalAlterConfigs(request) if request.validate_only => continue,
                    _ => {}
                }
                let active = cluster.wait_for("a controller", async || active_controller(&cluster).await).await;
                let user = cluster.client(active % 3 + 1).await;
                let kill = async {
                    pause(Duration::from_micros(300 * (turn as u64 % 8))).await;
                    cluster.kill(active).await;
                };
                let (response, ()) = tokio::join!(call(&user, &request, version), kill);
                response.unwrap();
                *expected.entry(key.name().to_owned()).or_insert(0) += 1;
                cluster.restart(active).await;
            }
        }
        let mut found = BTreeMap::new();
        for event in events(&cluster).await {
            assert_eq!(
                (&event["src_endpoint"]["ip"], &event["actor"]["user"]["name"]),
                (&json!(CLIENT_IP), &json!("User:ANONYMOUS")),
                "{event}"
            );
            *found.entry(event["api"]["operation"].as_str().unwrap().to_owned()).or_insert(0) += 1;
        }
        assert_eq!(found, expected);
    });
}

#[test]
fn no_committed_change_is_missing_or_called_a_failure_whichever_node_dies() {
    for seed in 0..2 {
        simulate(seed, async {
            let mut cluster =
                TestCluster::builder().combined(3).options(&[AUDIT]).disk_latency(Duration::ZERO..=Duration::from_millis(2)).start().await;
            door::create(&mut cluster.client(1).await, "first", 1, &[]).await;
            for number in 0..15 {
                let (node, victim) = (1 + number % 3, 1 + (cluster.os().entropy.next_u64() % 3) as i32);
                let (mut client, delay) = (cluster.client(node).await, Duration::from_micros(cluster.os().entropy.next_u64() % 30_000));
                let request = requests::create_topic(&format!("t{number}"), 1, &[]);
                // A node without power never responds. Any other node has responded by then, even after an election.
                let call = tokio::time::timeout(Duration::from_secs(8), client.call(&request, 7));
                let (_, ()) = tokio::join!(call, async {
                    pause(delay).await;
                    cluster.power_off(&[victim]).await;
                });
                cluster.restart(victim).await;
            }
            let events = events(&cluster).await;
            let image = cluster.inspect(1, |server| server.broker().node.image()).unwrap();
            for name in (0..15).map(|number| format!("t{number}")) {
                let outcomes: Vec<_> = events
                    .iter()
                    .filter(|event| event["resources"][0]["name"] == name)
                    .map(|event| event["status"].as_str().unwrap())
                    .collect();
                let is_true = match image.topic(&name) {
                    Some(_) => matches!(outcomes[..], ["Success" | "Unknown"]),
                    None => matches!(outcomes[..], [] | ["Failure" | "Unknown"]),
                };
                assert!(is_true, "seed {seed}: {name} has the events {outcomes:?}");
            }
            assert_eq!(image.outbox().ready_count(), 0);
        });
    }
}

#[test]
fn events_have_old_and_new_values_but_no_secrets_and_clients_cannot_alter_them() {
    simulate(2, async {
        let mut secured = Secured::single_node().await;
        let admin: &mut Client = &mut secured.admin;
        assert_eq!(errors(&admin.call(&requests::create_topic(AUDIT_TOPIC, 1, &[]), 7).await.unwrap()), [ErrorCode::PolicyViolation]);
        // A similar name must not block the audit log.
        assert_eq!(door::create(admin, "__milena.audit", 1, &[]).await.error_code, 0);
        for request in [
            set_option(4, "", AUDIT.0, AUDIT.1),
            set_option(2, TOPIC, "retention.ms", "86400000"),
            set_option(2, TOPIC, "retention.ms", "7"),
            set_option(4, "", "log.retention.ms", "1"),
            set_option(4, "", "log.retention.bytes", "1"),
            set_option(4, "1", "listener.name.x.ssl.key.password", "hunter2"),
            set_option(2, TOPIC, "pasword", "hunter2"),
        ] {
            admin.call(&request, 1).await.unwrap();
        }
        pause(Duration::from_secs(2)).await;
        let refusals = [
            errors(&admin.call(&set_option(2, AUDIT_TOPIC, "retention.ms", "1"), 1).await.unwrap()),
            errors(
                &admin
                    .call(&DeleteTopicsRequest { topic_names: vec![AUDIT_TOPIC.to_owned()], timeout_ms: 5000, ..Default::default() }, 5)
                    .await
                    .unwrap(),
            ),
            errors(
                &admin
                    .call(
                        &DeleteRecordsRequest {
                            topics: one! { name: AUDIT_TOPIC.to_owned(), partitions: one! { offset: -1 } },
                            ..Default::default()
                        },
                        2,
                    )
                    .await
                    .unwrap(),
            ),
            errors(
                &secured
                    .cluster
                    .client(1)
                    .await
                    .with_client_id("__admin_client")
                    .call(&requests::produce(AUDIT_TOPIC, batches::of_values(0, &[b"{}"])), 11)
                    .await
                    .unwrap(),
            ),
        ];
        assert!(refusals.iter().all(|errors| errors.len() == 1), "{refusals:?}");
        let mut user = secured.user().await;
        for _ in 0..50 {
            user.call(&requests::fetch(TOPIC, 0, 1 << 20), 12).await.unwrap();
        }
        pause(Duration::from_secs(10)).await;

        let events = events(&secured.cluster).await;
        assert_eq!(events[0]["resources"][0]["data"]["new"], json!({ AUDIT.0: "true" }));
        let data = json!({ "old": { "retention.ms": "86400000" }, "new": { "retention.ms": "7" }, "status": "Success" });
        assert_eq!(events[2]["resources"], json!([{ "type": "Topic", "name": TOPIC, "data": data }]));
        assert!(!format!("{events:?}").contains("hunter2"));
        let denials: Vec<u64> =
            events.iter().filter(|event| event["unmapped"]["denied"] == true).map(|event| event["count"].as_u64().unwrap()).collect();
        assert_eq!((denials.iter().sum::<u64>(), denials.len() <= 2, events.len() - denials.len()), (50, true, 10));
    });
}

#[test]
fn undeleting_needs_permissions_on_both_names_and_on_the_cluster() {
    simulate(3, async {
        let mut secured = Secured::single_node().await;
        door::delete_topic(&mut secured.admin, TOPIC).await;
        let (mut user, id) = (secured.user().await, secured.topic_id);
        assert_eq!(held(&mut user).await, []);
        for (operation, name) in [(AclOperation::Read, TOPIC), (AclOperation::Create, "mine")] {
            secured.allow(operation, AclResourceType::Topic, name).await;
            assert_eq!(undelete(&mut user, id, "mine").await, ErrorCode::TopicAuthorizationFailed);
            secured.revoke_all().await;
        }
        // A prefix that covers the held name gives no access to it.
        secured.allow(AclOperation::Read, AclResourceType::Topic, "ord~").await;
        let mut as_follower = requests::fetch(&format!("{TOPIC}~{id}"), 0, 1 << 20);
        as_follower.replica_id = 1;
        assert_eq!(errors(&user.call(&as_follower, 12).await.unwrap()), [ErrorCode::TopicAuthorizationFailed]);
        secured.allow(AclOperation::Create, AclResourceType::Topic, "mine").await;
        assert_eq!(undelete(&mut user, id, "mine").await, ErrorCode::TopicAuthorizationFailed);
        secured.allow(AclOperation::Delete, AclResourceType::Topic, TOPIC).await;
        // The topic's records may be older than these ACLs.
        assert_eq!(undelete(&mut user, id, "mine").await, ErrorCode::ClusterAuthorizationFailed);
        secured.allow(AclOperation::Alter, AclResourceType::Cluster, "kafka-cluster").await;
        assert_eq!(undelete(&mut user, id, "mine").await, ErrorCode::None);
        let list = milena_admin::extension::Request::ListRemoved { topic_id: id.0 };
        secured.revoke_all().await;
        secured.allow(AclOperation::All, AclResourceType::Topic, "mine").await;
        assert!(format!("{:?}", crate::undelete::ask(&mut user, &list).await).contains("needs Alter on the cluster"));
    });
}
