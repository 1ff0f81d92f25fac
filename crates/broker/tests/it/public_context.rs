//! The released field accesses, calls and coercions on `Broker`, `Maintenance` and `Replicas`, which `compat.rs` provides.

use std::ptr;
use std::sync::{Arc, Mutex};

use milena_broker::admission::Admission;
use milena_broker::cleaner::Cleaner;
use milena_broker::cluster::Cluster;
use milena_broker::cold_reads::ColdReads;
use milena_broker::context::{Broker, Stopping};
use milena_broker::coordinator::Coordinator;
use milena_broker::disk::LogDirectories;
use milena_broker::loggers::Loggers;
use milena_broker::metrics::Metrics;
use milena_broker::mover::Mover;
use milena_broker::options::Options;
use milena_broker::partition::Partition;
use milena_broker::partition::read::{Ask, Read};
use milena_broker::partition::table::Table;
use milena_broker::partition::turn::Turns;
use milena_broker::refusal::Refusal;
use milena_broker::retention::Housekeeping;
use milena_broker::telemetry::Telemetry;
use milena_broker::waiters::Waiters;
use milena_broker::{Maintenance, Replicas};
use milena_config::BrokerConfig;
use milena_engine::metadata::Image;
use milena_engine::replica::fetch_session::FetchSessions;
use milena_engine::types::{Monotonic, Now, PartitionIndex, Timestamp};
use milena_os::Os;
use milena_testkit::{TestBroker, batches};

use crate::door::{create, produce};

/// Checks that each field has exactly the given type, and is the same value through every holder.
macro_rules! assert_fields {
    ($first:ident $(, $other:ident)*; $field:ident: $type:ty $(, $($rest:tt)*)?) => {
        let _field: *const $type = &raw const $first.$field;
        $(assert!(ptr::eq(_field, &raw const $other.$field), stringify!($other.$field));)*
        assert_fields!($first $(, $other)*; $($($rest)*)?);
    };
    ($($holder:ident),*;) => {};
}

#[tokio::test]
async fn released_fields_are_reachable_from_every_holder() {
    let running = TestBroker::start().await;
    let broker: &Broker = running.server().broker();
    let maintenance: &Maintenance = broker;
    let replicas: &Replicas = maintenance;
    assert_fields!(broker; loggers: Loggers, fetch_sessions: Mutex<FetchSessions>, telemetry: Telemetry, coordinator: Coordinator);
    assert_fields!(broker, maintenance; housekeeping: Housekeeping, cleaner: Cleaner, mover: Mover);
    assert_fields!(broker, maintenance, replicas;
        partitions: Table, log_directories: LogDirectories, cold_reads: ColdReads, waiters: Arc<Waiters>,
        config: Arc<BrokerConfig>, options: Options, os: Os, admission: Arc<Admission>, metrics: Arc<Metrics>,
        stopping: Stopping, cluster: Cluster
    );
    running.stop().await;
}

#[tokio::test]
async fn released_calls_accept_a_broker() {
    let _: fn(&Broker) -> Now = Broker::now;
    let _: fn(&Replicas) -> Now = Replicas::now;
    let _: fn(&Broker) -> Monotonic = Broker::monotonic;
    let _: fn(&Replicas) -> Monotonic = Replicas::monotonic;
    let _: fn(&Broker) -> Arc<Image> = Broker::image;
    let _: fn(&Replicas) -> Arc<Image> = Replicas::image;
    let _: fn(&Partition, &Replicas, Ask) -> Result<Read, Refusal> = Partition::read;
    let _: fn(&Partition, &Replicas, Ask) -> Result<Read, Refusal> = Partition::read_warm;
    let _: fn(&mut Turns, &[u8], &Replicas) = Turns::perform;

    let running = TestBroker::start().await;
    let broker = running.server().broker();
    let maintenance: &Maintenance = broker;
    let (mut client, wall) = (running.client().await, broker.now().wall.get());
    create(&mut client, "orders", 1, &[]).await;
    produce(&mut client, "orders", batches::of_keys(wall, &[(b"key", Some(b"value"))])).await;
    assert!(broker.image().topic("orders").is_some());
    assert!(maintenance.image().topic("orders").is_some());
    assert!(broker.monotonic() <= maintenance.monotonic());

    let partition = broker.partitions.hosted().by_name("orders").and_then(|topic| topic.partition(PartitionIndex(0)).cloned());
    let largest = partition.expect("hosted").largest_timestamp(broker).await.expect("readable");
    assert_eq!(largest.map(|found| found.timestamp), Some(Timestamp(wall)));
    running.stop().await;
}
