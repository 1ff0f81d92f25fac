//! The node's log says who has changed something while the audit log is off.

use std::time::Duration;

use milena_protocol::messages::alter_user_scram_credentials_request::{AlterUserScramCredentialsRequest, ScramCredentialUpsertion};
use milena_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use milena_protocol::messages::delete_records_request::{DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_testkit::cluster::CLIENT_IP;
use milena_testkit::logs::Capture;
use milena_testkit::{TestCluster, batches, requests, simulate};

use crate::authorization::audit::set_option;
use crate::authorization::{AUTHORIZER, one};
use crate::on_call::coordinator;
use crate::{door, groups, pause};

const EVENT: &str = "resource_changed";

/// Asserts that exactly one line with `event` is new, and that it has all of `parts`.
#[track_caller]
pub(crate) fn assert_logged(log: &Capture, event: &str, parts: &[&str]) -> String {
    let mut lines = log.take(event);
    assert!(lines.len() == 1 && parts.iter().all(|part| lines[0].contains(part)), "{parts:?} in {lines:#?}");
    lines.remove(0)
}

#[test]
fn each_change_is_logged_once_with_its_client_and_without_secrets() {
    let log = Capture::start();
    simulate(1, async {
        let cluster = TestCluster::builder().combined(3).options(&[AUTHORIZER, ("super.users", "User:ANONYMOUS")]).start().await;
        let who = format!(r#"principal="User:ANONYMOUS" address={CLIENT_IP} client_id="ops\n""#);
        // Two of the nodes forward the request to the controller.
        for node in 1..=3 {
            door::create(&mut cluster.client(node).await.with_client_id("ops\n"), &format!("t{node}"), 1, &[]).await;
            assert_logged(&log, EVENT, &[&format!(r#"operation="CreateTopics" resource="Topic:t{node}""#), &who]);
        }
        let mut ops = cluster.client(cluster.wait_for_leader("t1", 0).await).await.with_client_id("ops\n");
        door::produce(&mut ops, "t1", batches::of_values(0, &[b"x"])).await;
        let topics: Vec<DeleteRecordsTopic> = one! { name: "t1".to_owned(), partitions: one! { offset: -1 } };
        ops.call_newest(&DeleteRecordsRequest { topics, timeout_ms: 5000, ..Default::default() }).await.unwrap();
        assert_logged(&log, EVENT, &[r#"resource="Partition:t1-0" old="log_start=0" new="log_start=1""#, &who]);

        ops.call_newest(&set_option(2, "t1", "retention.ms", "5")).await.unwrap();
        assert_logged(&log, EVENT, &[r#"resource="Topic:t1" old="retention.ms=null" new="retention.ms=5""#, &who]);
        for _ in 0..2 {
            let request = set_option(4, "1", "listener.name.plaintext.ssl.key.password", "hunter2");
            assert_eq!(cluster.client(1).await.call_newest(&request).await.unwrap().responses[0].error_message, None);
            assert!(!assert_logged(&log, EVENT, &[r#"new="listener.name.plaintext.ssl.key.password=[hidden]""#]).contains("hunter2"));
        }

        let upsertions: Vec<ScramCredentialUpsertion> =
            one! { name: "ann".to_owned(), mechanism: 1, iterations: 4096, salt: "pepper".into(), salted_password: vec![b'k'; 32].into() };
        ops.call_newest(&AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await.unwrap();
        let line = assert_logged(&log, EVENT, &[r#"resource="User:ann""#, &who]);
        assert!(!line.contains("pepper") && !line.contains("kkk"), "{line}");

        let creations: Vec<AclCreation> = one! {
            resource_type: 2, resource_name: "t1".to_owned(), resource_pattern_type: 3, principal: "User:ann".to_owned(),
            host: "*".to_owned(), operation: 3, permission_type: 3
        };
        let create_acl = CreateAclsRequest { creations, ..Default::default() };
        ops.call_newest(&create_acl).await.unwrap();
        assert_logged(&log, EVENT, &[r#"resource="Acl:t1""#, "principal=User:ann", &who]);

        let topic_names = vec!["t2".to_owned(), "absent".to_owned()];
        ops.call(&DeleteTopicsRequest { topic_names, timeout_ms: 5000, ..Default::default() }, 5).await.unwrap();
        assert_logged(&log, EVENT, &[r#"operation="DeleteTopics" resource="Topic:t2""#, &who]);

        let topics: Option<Vec<MetadataRequestTopic>> = Some(one! { name: Some("typo".to_owned()) });
        ops.call(&MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() }, 9).await.unwrap();
        assert_logged(&log, EVENT, &[r#"resource="Topic:typo""#, &who]);

        // These change nothing.
        ops.call_newest(&create_acl).await.unwrap();
        ops.call_newest(&set_option(2, "t1", "retention.ms", "5")).await.unwrap();
        ops.call_newest(&set_option(2, "t1", "retention.ms", "soon")).await.unwrap();
        ops.call_newest(&requests::create_topic("t1", 1, &[])).await.unwrap();
        pause(Duration::from_secs(30)).await;
        assert_eq!(log.take(EVENT), [""; 0]);
    });
}

#[test]
fn a_flood_of_changes_is_limited_and_hides_no_other_operation() {
    let log = Capture::start();
    simulate(1, async {
        let cluster = coordinator().await;
        let mut client = cluster.client(1).await;
        log.take("");
        for value in 1..=250 {
            client.call_newest(&set_option(2, "orders", "retention.ms", &value.to_string())).await.unwrap();
        }
        let lines = log.take("change");
        let count = |event: &str| lines.iter().filter(|line| line.contains(event)).count();
        assert_eq!((count(EVENT), count("changes_not_logged")), (200, 1));
        door::create(&mut client, "other", 1, &[]).await;
        assert_logged(&log, EVENT, &["Topic:other"]);
        pause(Duration::from_secs(60)).await;
        client.call_newest(&set_option(2, "orders", "retention.ms", "0")).await.unwrap();
        assert_logged(&log, EVENT, &["suppressed=50"]);
    });
}

#[test]
fn a_moved_group_is_logged_and_a_consumer_that_assigns_itself_partitions_stays_quiet() {
    let log = Capture::start();
    simulate(1, async {
        let cluster = coordinator().await;
        let mut consumer = cluster.client(1).await.with_client_id("aiokafka");
        cluster.wait_for("the group", async || (groups::commit(&mut cluster.client(1).await, "", -1, 0).await == 0).then_some(())).await;
        log.take("");
        milena_testkit::simulation::set_step(Duration::from_millis(50));
        for offset in 0..150 {
            assert_eq!(groups::commit(&mut consumer, "", -1, offset).await, 0);
            pause(Duration::from_secs(5)).await;
        }
        assert_eq!(log.take(EVENT).len(), 3);

        // Each run of a tool has its own connection, and the console keeps one.
        let mut console = cluster.client(1).await.with_client_id("milena-console");
        for offset in 0..5 {
            groups::commit(&mut cluster.client(1).await.with_client_id("tool"), "", -1, offset).await;
            assert_logged(&log, EVENT, &[&format!(r#"resource="Group:g" new="orders-0={offset}""#), r#"client_id="tool""#]);
            groups::commit(&mut console, "", -1, offset).await;
            assert_logged(&log, EVENT, &["milena-console"]);
        }

        for (client_id, lines) in [("mirror", 20), ("milena-admin", 30)] {
            for offset in 0..30 {
                groups::commit(&mut cluster.client(1).await.with_client_id(client_id), "", -1, offset).await;
            }
            assert_eq!(log.take(EVENT).len(), lines);
        }

        for _ in 0..3 {
            pause(Duration::from_secs(250)).await;
            consumer.call(&MetadataRequest::default(), 9).await.unwrap();
        }
        groups::commit(&mut consumer, "", -1, 0).await;
        assert_logged(&log, EVENT, &["aiokafka"]);

        let joined = groups::join(&mut cluster.client(1).await).await;
        groups::sync(&mut consumer, &joined.member_id, joined.generation_id, &[]).await;
        assert_eq!(groups::commit(&mut consumer, &joined.member_id, joined.generation_id, 7).await, 0);
        assert_ne!(groups::commit(&mut cluster.client(1).await, "", -1, 0).await, 0);
        assert_eq!(log.take(EVENT), [""; 0], "neither a member's commit nor a refused one is a move");
    });
}
