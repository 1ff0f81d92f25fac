//! Two linked clusters under faults. Clients write to the source, are switched to the target while they run, and continue there.
//!
//! An operator creates the link while records are written, and ends it by promotion or failover while the faults go on. `check` then
//! compares what the clients were told with both clusters' logs.
//!
//! Not modelled: group membership, share groups, ACLs, and damaged files.
//!
//! Reading order: this file, `session`, `clients`, `operator`, `check`.

mod check;
mod clients;
mod operator;
mod session;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use milena_os::entropy::Random;
use milena_testkit::cluster::Status;
use milena_testkit::{TestCluster, simulate, simulation};
use tokio::task::{LocalSet, spawn_local};

use self::session::{Session, Shared, Side};
use crate::check::erased_files_are_closed;
use crate::outcome::Outcome;
use crate::table::Table;

/// How long faults are injected at most.
const FAULT_TIME: Duration = Duration::from_secs(16);
/// How long each step may take once the faults are repaired.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// How long clients may write to a source that has lost records before the link reaches it again.
const REPLACEMENT_TIME: Duration = Duration::from_secs(4);

type Partition = (&'static str, i32);

/// The log of the second starts above 0.
const PLAIN: [Partition; 2] = [("plain", 0), ("plain", 1)];
const COMPACTED: Partition = ("compacted", 0);
const TRANSACTIONAL: Partition = ("transactional", 0);
const PARTITIONS: [Partition; 4] = [PLAIN[0], PLAIN[1], COMPACTED, TRANSACTIONAL];
const GROUP: &str = "readers";

/// How the link ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Promotion,
    /// The source is one node that loses records in power failures. The link may stop, but must not promote a different log.
    PromotionOfLossySource,
    /// The link ends without waiting for the source.
    Failover,
}

/// Runs the world of `seed`.
pub(crate) fn run(seed: u64) -> Outcome {
    let mut random = Random::new(seed);
    simulate(random.next_u64(), async { LocalSet::new().run_until(Box::pin(run_world(random))).await })
}

async fn run_world(mut random: Random) -> Outcome {
    let ending = match random.below(10) {
        0..6 => Ending::Promotion,
        6..8 => Ending::PromotionOfLossySource,
        _ => Ending::Failover,
    };
    tracing::info!(?ending, "plan");
    simulation::set_step(Duration::from_millis(10));
    let mut clusters = start_clusters(ending, &mut random).await;
    let addresses = |cluster: &TestCluster| cluster.broker_ids().into_iter().map(|id| (id, cluster.address(id))).collect();
    let shared = Rc::new(Shared {
        os: clusters[0].os().clone(),
        ending,
        brokers: [addresses(&clusters[0]), addresses(&clusters[1])],
        side: Cell::new(Side::Source),
        finishing: Cell::new(false),
        is_source_paused: Cell::new(false),
        history: RefCell::default(),
    });
    let clients = clients::start(&shared, &mut random);
    let operator = spawn_local(operator::run(Session::new(&shared, &mut random)));
    let (until, mut crashes) = (shared.now() + FAULT_TIME, 0);
    while shared.now() < until && !operator.is_finished() {
        shared.os.clock.sleep(Duration::from_millis(random.between(100, 1500))).await;
        crashes += inject_fault(&mut clusters, &shared, &mut random).await;
    }
    clusters[0].heal();
    let has_ended = shared.in_time("the operator", operator).await.is_some_and(|has_ended| has_ended.unwrap_or(false));
    shared.finishing.set(true);
    if has_ended {
        for client in clients {
            shared.in_time("a client", client).await;
        }
        shared.in_time("new producers", clients::produce_as_newcomers(Session::new(&shared, &mut random))).await;
        shared.in_time("reading the logs", check::run(Session::new(&shared, &mut random))).await;
    } else if ending == Ending::PromotionOfLossySource {
        shared.in_time("reading the stopped copies", check::run_unfinished(Session::new(&shared, &mut random))).await;
    }
    let nodes = clusters.iter().flat_map(|cluster| cluster.ids().into_iter().map(move |id| (id, cluster.status(id))));
    for (id, status) in nodes.filter(|(_, status)| matches!(status, Status::Failed(_))) {
        shared.violation("nodes_stay_up", format!("node {id}: {status:?}"));
    }
    let mut history = shared.history.take();
    for cluster in &clusters {
        history.violations.extend(erased_files_are_closed::check_cluster(cluster).await);
    }
    let trace = clusters[0].network().trace();
    Outcome { operations: history.requests, crashes, trace, violations: history.violations, table: Table::default() }
}

async fn start_clusters(ending: Ending, random: &mut Random) -> [TestCluster; 2] {
    let options = [
        ("min.insync.replicas", "2"),
        ("broker.heartbeat.interval.ms", "500"),
        ("broker.session.timeout.ms", "1500"),
        ("replica.lag.time.max.ms", "2000"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
        ("log.roll.ms", "2000"),
        ("log.cleaner.backoff.ms", "1000"),
        ("log.initial.task.delay.ms", "1000"),
    ];
    let is_lossy = ending == Ending::PromotionOfLossySource;
    let (nodes, durability) = if is_lossy { (1, "page-cache") } else { (3, "power-safe") };
    let source = TestCluster::builder().combined(nodes).options(&options).options(&[("durability", durability)]).start().await;
    let latency = Duration::ZERO..=Duration::from_millis(random.between(0, 20));
    let target = TestCluster::builder().second_cluster().combined(3).options(&options).disk_latency(latency).start().await;
    let factor = if is_lossy { 1 } else { 3 };
    source.create_topic(PLAIN[0].0, 2, factor, &[]).await;
    source.create_topic(TRANSACTIONAL.0, 1, factor, &[]).await;
    source.create_topic(COMPACTED.0, 1, factor, &[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.1")]).await;
    source.network().set_delay(Duration::ZERO..=Duration::from_millis(random.between(0, 20)));
    [source, target]
}

/// Injects one fault and repairs it. Returns the number of crashes.
async fn inject_fault(clusters: &mut [TestCluster; 2], shared: &Shared, random: &mut Random) -> u64 {
    let (side, time) = (usize::from(random.chance(500)), Duration::from_millis(random.between(50, 2500)));
    let (ids, kind) = (clusters[side].ids(), random.below(6));
    let id = ids[usize::try_from(random.below(ids.len() as u64)).expect("below the length")];
    let crashed = if kind == 0 { ids } else { vec![id] };
    tracing::info!(id, kind, ?time, "fault");
    let is_lossy = side == 0 && shared.ending == Ending::PromotionOfLossySource;
    let loses_records = is_lossy && kind <= 1;
    shared.history.borrow_mut().source_lost_power_late |= loses_records && shared.side.get() == Side::Target;
    shared.is_source_paused.set(side == 0 && kind == 3);
    match kind {
        0 | 1 => clusters[side].power_off(&crashed).await,
        2 => clusters[side].kill(id).await,
        3 => clusters[side].pause(id),
        4 => clusters[side].partition(&[id]),
        _ => block_other_cluster(clusters, shared, side, id),
    }
    // Clients must replace the lost records before the link returns. Otherwise its fetch is out of range, and it compares no histories.
    let replaces_records = loses_records && random.chance(700);
    if replaces_records {
        block_other_cluster(clusters, shared, side, id);
    }
    shared.os.clock.sleep(time).await;
    match kind {
        0..=2 => clusters[side].restart_all(&crashed).await,
        3 => clusters[side].resume(id),
        _ => clusters[side].heal(),
    }
    shared.is_source_paused.set(false);
    if replaces_records {
        shared.os.clock.sleep(REPLACEMENT_TIME).await;
        clusters[side].heal();
    }
    if kind <= 2 { crashed.len() as u64 } else { 0 }
}

/// Cuts node `id` of the cluster `side` off from all brokers of the other cluster.
fn block_other_cluster(clusters: &[TestCluster; 2], shared: &Shared, side: usize, id: i32) {
    let own = clusters[side].address(id).ip();
    shared.brokers[1 - side].values().for_each(|other| clusters[0].network().block(own, other.ip()));
}

#[cfg(test)]
mod tests {
    use crate::world::World;

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let [first, second] = [1, 1].map(|seed| World::Link.run(seed));
        assert_eq!(first, second);
        assert!(first.operations > 100, "{first:?}");
    }
}
