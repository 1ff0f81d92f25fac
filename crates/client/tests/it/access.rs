//! ACL calls and quotas, against brokers of their own.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use milena_client::admin::{Acl, AclFilter, AclOperation, AclPatternType, AclResource, AclResourceType, Admin, NewTopic};
use milena_client::{ClientConfig, ProducerRecord, TopicPartition};
use milena_protocol::{AnyResponse, ApiKey, ErrorCode};
use milena_testkit::TestBroker;

use crate::fixture::{Topic, bootstrap, consumer, producer, take};
use crate::proxy::Proxy;

const AUTHORIZER: (&str, &str) = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");

async fn start(options: &[(&str, &str)]) -> (TestBroker, String, Admin) {
    let broker = TestBroker::start_on_loopback(options).await;
    let address = broker.address().to_string();
    let admin = Admin::new(ClientConfig::new(&address)).unwrap();
    (broker, address, admin)
}

async fn limit(admin: &Admin, key: &str, value: f64) {
    let default_user = BTreeMap::from([("user".to_owned(), None)]);
    admin.alter_client_quotas(&default_user, &BTreeMap::from([(key.to_owned(), Some(value))])).await.unwrap();
}

#[tokio::test]
async fn acls_are_created_described_enforced_and_deleted() {
    let (broker, address, admin) = start(&[AUTHORIZER, ("allow.everyone.if.no.acl.found", "true")]).await;
    admin.try_create_topics(&[NewTopic::new("orders")]).await.unwrap().all().unwrap();
    let describe = Acl::allow("User:*", AclOperation::Describe, AclResource::prefixed(AclResourceType::Topic, "ord"));
    let deny = Acl::deny("User:bob", AclOperation::Read, AclResource::literal(AclResourceType::Group, "*")).host("10.0.0.1");
    let malformed = Acl::allow("bob", AclOperation::Alter, AclResource::cluster());
    let created = admin.try_create_acls(&[describe.clone(), deny.clone(), malformed.clone()]).await.unwrap();
    assert!(created[&describe].is_ok() && created[&deny].is_ok());
    assert_eq!(created[&malformed].as_ref().unwrap_err().code(), Some(ErrorCode::InvalidRequest));

    assert_eq!(admin.describe_acls(&AclFilter::any()).await.unwrap(), [describe.clone(), deny.clone()]);
    let mut applying = AclResource::literal(AclResourceType::Topic, "orders");
    applying.pattern = AclPatternType::Match;
    assert_eq!(admin.describe_acls(&AclFilter::any().resource(&applying)).await.unwrap(), std::slice::from_ref(&describe));

    let send = async || producer(&address, &[("enable.idempotence", "false")]).send(ProducerRecord::new("orders").value("x")).await?.await;
    assert_eq!(send().await.unwrap_err().code(), Some(ErrorCode::TopicAuthorizationFailed));
    assert_eq!(admin.delete_acls(&AclFilter::from(&describe)).await.unwrap(), [describe]);
    send().await.unwrap();
    assert_eq!(admin.describe_acls(&AclFilter::any().resource_type(AclResourceType::Group)).await.unwrap(), [deny]);
    broker.stop().await;
}

/// The proxy adds the throttle time and mutes nothing, so only the client can cause the pause.
#[tokio::test]
async fn the_next_request_waits_for_the_throttle_time() {
    const THROTTLE: Duration = Duration::from_millis(300);
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    proxy.on_response(|_, response| {
        if let AnyResponse::Produce(response) = response {
            response.throttle_time_ms = THROTTLE.as_millis() as i32;
        }
    });
    let (producer, start) = (producer(&proxy.address, &[]), Instant::now());
    for _ in 0..3 {
        producer.send(topic.record().value("x")).await.unwrap().await.unwrap();
    }
    assert!(start.elapsed() >= 2 * THROTTLE, "{:?}", start.elapsed());
    assert_eq!(proxy.seen(ApiKey::Produce).len(), 3);
}

#[tokio::test]
async fn a_throttle_time_above_the_request_timeout_loses_no_record_and_no_connection() {
    let (broker, address, admin) = start(&[("quota.window.num", "2")]).await;
    admin.try_create_topics(&[NewTopic::new("orders")]).await.unwrap().all().unwrap();
    limit(&admin, "producer_byte_rate", 1000.0).await;
    limit(&admin, "consumer_byte_rate", 4000.0).await;
    let (producer, metrics) = (producer(&address, &[("request.timeout.ms", "2000")]), &broker.server().broker().node.metrics);
    let large = "x".repeat(3500);
    producer.send(ProducerRecord::new("orders").value(&large)).await.unwrap().await.unwrap();
    let connections = metrics.connections_accepted.get();
    producer.send(ProducerRecord::new("orders").value(&large)).await.unwrap().await.unwrap();
    assert_eq!(metrics.connections_accepted.get(), connections);

    let mut consumer = consumer(&address, &[]);
    consumer.assign([TopicPartition::new("orders", 0)]).unwrap();
    assert_eq!(take(&mut consumer, 2).await.iter().map(|record| record.offset()).collect::<Vec<_>>(), [0, 1]);
    broker.stop().await;
}

#[tokio::test]
async fn topics_that_exceed_the_mutation_quota_are_retried() {
    let (broker, _, admin) = start(&[("controller.quota.window.num", "1")]).await;
    limit(&admin, "controller_mutation_rate", 20.0).await;
    let created = admin.try_create_topics(&[NewTopic::new("large").partitions(22), NewTopic::new("a"), NewTopic::new("b")]).await.unwrap();
    assert!(created.len() == 3 && created.values().all(Result::is_ok), "{created:?}");
    broker.stop().await;
}
