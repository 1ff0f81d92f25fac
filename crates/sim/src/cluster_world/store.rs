//! Replicates the topics through the object store, switches their routes, and injects the store's faults.
//!
//! Requests are free here, so responses of any size take the route. Between its PUT and its GET, an object may be erased, cut short,
//! altered or replaced by an earlier one.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_engine::tier::names::TRANSIT;
use milena_os::entropy::Random;
use milena_os::store::{SimStore, StoreFaults};
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_testkit::TestCluster;
use tokio::task::spawn_local;

use super::history::{COMPACTED_TOPIC, ERASED, JOBS, PARTITIONS, TRANSACTIONAL_PARTITIONS};
use super::session::{Session, Shared};
use super::{Client, pick};

pub(super) const OPTIONS: [(&str, &str); 5] = [
    ("remote.log.storage.system.enable", "true"),
    ("rsm.config.storage.root", "/tier"),
    ("remote.log.manager.task.interval.ms", "2000"),
    // The tier world covers uploads.
    ("milena.tier.backup.enable", "false"),
    ("milena.replication.store.interval.ms", "50"),
];
const TOPICS: [&str; 6] =
    [PARTITIONS[0].0, COMPACTED_TOPIC, TRANSACTIONAL_PARTITIONS[0].0, TRANSACTIONAL_PARTITIONS[1].0, ERASED.0, JOBS[0].0];
const TOPIC_RESOURCE: i8 = 2;
/// Longer than a tick, so that no object is read before it can be damaged.
const LATENCY: Duration = Duration::from_millis(40);
const TICK: Duration = Duration::from_millis(10);
const DAMAGE_PER_MILLE: u32 = 15;
/// Of the objects that have the length of an earlier one.
const REPLAY_PER_MILLE: u32 = 40;

/// Turns the route on.
pub(super) async fn prepare(cluster: &TestCluster) {
    let store = cluster.network().store();
    store.make_free();
    let mut client = cluster.client(cluster.broker_ids()[0]).await;
    for topic in TOPICS {
        let response = client.call(&set_route(topic, "store"), 1).await.expect("no fault has begun");
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }
    let is_used = || store.with_objects(|objects| objects.keys().any(|name| name.starts_with(TRANSIT)));
    cluster.wait_for("a response in the store", async || is_used().then_some(())).await;
}

pub(super) fn start(cluster: &TestCluster, shared: &Rc<Shared>, random: &mut Random) -> [Client; 3] {
    let store = cluster.network().store();
    let mut session = || Session::new(shared, random);
    [
        ("the switch of routes".to_owned(), spawn_local(switch_routes(session()))),
        ("the faults of the store".to_owned(), spawn_local(inject_faults(session(), Arc::clone(store)))),
        ("the damage to objects".to_owned(), spawn_local(damage_objects(session(), Arc::clone(store)))),
    ]
}

fn set_route(topic: &str, route: &str) -> IncrementalAlterConfigsRequest {
    let configs =
        vec![AlterableConfig { name: "milena.replication.route".to_owned(), value: Some(route.to_owned()), ..Default::default() }];
    let topic = AlterConfigsResource { resource_type: TOPIC_RESOURCE, resource_name: topic.to_owned(), configs, ..Default::default() };
    IncrementalAlterConfigsRequest { resources: vec![topic], ..Default::default() }
}

async fn switch_routes(mut session: Session) {
    while !session.shared.finishing.get() {
        let topic = *pick(&mut session.random, &TOPICS);
        let route = if session.random.chance(300) { "direct" } else { "store" };
        tracing::info!(topic, route, "set_route");
        let node = session.any_broker();
        session.call(node, &set_route(topic, route), 1, Duration::from_secs(1)).await;
        session.idle(3000).await;
    }
}

/// The last fault stays, because the cluster must recover without the store.
async fn inject_faults(mut session: Session, store: Arc<SimStore>) {
    while !session.shared.finishing.get() {
        let mut faults = StoreFaults::default();
        faults.latency = LATENCY;
        match session.random.below(30) {
            0 => faults.latency = Duration::from_millis(600),
            1 => faults.failures = *pick(&mut session.random, &[100, 1000]),
            2 => faults.lost_responses = 100,
            3 => faults.late_effects = 100,
            4 => faults.hangs = true,
            5 => faults.hangs_after = Some(store.requests() + session.random.below(20)),
            6 => faults.ignores_conditions = true,
            _ => {}
        }
        tracing::info!(?faults, "fault_store");
        store.set_faults(|current| *current = faults);
        session.idle(2000).await;
    }
}

async fn damage_objects(mut session: Session, store: Arc<SimStore>) {
    let mut known = BTreeSet::new();
    // An object of another length would fail its authentication even under the right key.
    let mut latest_by_length: BTreeMap<usize, Bytes> = BTreeMap::new();
    let mut damage_new = |random: &mut Random, name: &String, content: &mut Bytes| {
        if !name.starts_with(TRANSIT) || known.contains(name) {
            return true;
        }
        known.insert(name.clone());
        let earlier = latest_by_length.insert(content.len(), content.clone());
        if let Some(earlier) = earlier.filter(|_| random.chance(REPLAY_PER_MILLE)) {
            tracing::info!(name, "fault_earlier_object");
            *content = earlier;
        }
        if !random.chance(DAMAGE_PER_MILLE) {
            return true;
        }
        tracing::info!(name, "fault_object");
        damaged(random, content).map(|damaged| *content = damaged).is_some()
    };
    while !session.shared.finishing.get() {
        store.with_objects(|objects| objects.retain(|name, content| damage_new(&mut session.random, name, content)));
        session.shared.os.clock.sleep(TICK).await;
    }
}

/// `None` erases the object.
fn damaged(random: &mut Random, content: &Bytes) -> Option<Bytes> {
    let place = usize::try_from(random.below(content.len() as u64)).expect("below the length");
    match random.below(3) {
        0 => None,
        1 => Some(content.slice(..place)),
        _ => {
            let mut altered = content.to_vec();
            altered[place] ^= 1 << random.below(8);
            Some(altered.into())
        }
    }
}
