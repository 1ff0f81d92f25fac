//! The tasks that replicate partitions between brokers: fetchers, ISR maintenance, truncation and repair.
//!
//! Partitions queue work for them in `replica/events`. None of them sets a timer on a broker that is alone.
//!
//! Not here: the rules (`engine/replica`), serving followers (`api/fetch`), elections (`engine/metadata`).
//!
//! Reading order: this file, `route`, `lane`, `route_health`, `claims`, `fetcher`, `slots`, `session`, `isr`, `silence`, `isolation`, `load`, `truncation`, `repair`.

mod backoff;
mod claims;
pub mod fetcher;
mod isolation;
mod isr;
mod lane;
mod load;
mod patience;
mod repair;
mod route;
mod route_health;
pub mod session;
mod silence;
pub mod slots;
mod truncation;

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_control::cluster::NodeContext;
use milena_engine::journal::Key;
use milena_engine::types::BrokerId;
use milena_storage::maintenance::Maintenance;
use milena_storage::maintenance::retention::move_log_starts;
use milena_storage::replica::Replicas;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use self::claims::{Assigned, Claims};
use self::fetcher::Fetcher;
use self::lane::Lane;
use self::route::{Route, Router};
use self::silence::Silences;

/// Starts the tasks, which end when the broker stops. `on_replaced` runs after truncation has replaced partitions in the table.
pub fn start(maintenance: &Arc<Maintenance>, tasks: &mut JoinSet<()>, on_replaced: Box<dyn Fn() + Send>) {
    let Maintenance { node, replicas, .. } = &**maintenance;
    let silences = Arc::new(Silences::default());
    tasks.spawn(until_stopped(Arc::clone(node), run_fetchers(Arc::clone(replicas), Arc::clone(&silences))));
    tasks.spawn(until_stopped(Arc::clone(node), silences.report(Arc::clone(node))));
    tasks.spawn(until_stopped(Arc::clone(node), isolation::run(Arc::clone(replicas))));
    tasks.spawn(until_stopped(Arc::clone(node), load::report(Arc::clone(replicas))));
    tasks.spawn(until_stopped(Arc::clone(node), isr::check_lag(Arc::clone(replicas))));
    tasks.spawn(until_stopped(Arc::clone(node), isr::report(Arc::clone(replicas))));
    tasks.spawn(until_stopped(Arc::clone(node), truncation::run(Arc::clone(maintenance), on_replaced)));
    tasks.spawn(until_stopped(Arc::clone(node), repair::run(Arc::clone(replicas))));
    tasks.spawn(until_stopped(Arc::clone(node), follow_log_starts(Arc::clone(maintenance))));
    tasks.spawn(until_stopped(Arc::clone(node), write_changed_marks(Arc::clone(replicas))));
}

/// Runs `task` until the broker stops. A panic stops the broker, which would otherwise stay in the cluster without replicating.
async fn until_stopped(node: Arc<NodeContext>, task: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        _ = node.stopping.begun() => {}
        ended = milena_node::runtime::caught::caught(task) => {
            if ended.is_none() {
                node.stopping.fail("a replication task panicked".to_owned());
            }
        }
    }
}

/// The fetchers of one lane, by route. They end when this is dropped.
struct LaneFetchers {
    lane: Arc<Lane>,
    senders: [mpsc::UnboundedSender<Assigned>; Route::ALL.len()],
}

/// Hands each follower to a fetcher. Each leader has `num.replica.fetchers` lanes, which are started on first use.
async fn run_fetchers(replicas: Arc<Replicas>, silences: Arc<Silences>) {
    let mut fetchers: BTreeMap<(BrokerId, usize), LaneFetchers> = BTreeMap::new();
    let router = Arc::new(Router::default());
    let mut claims = Claims::default();
    let mut lanes = replicas.node.options.config().replication().num_fetchers;
    let mut has_route_changed = false;
    let mut tasks = JoinSet::new();
    loop {
        let mut followers = replicas.replication.to_follow.take();
        let configured = replicas.node.options.config().replication().num_fetchers;
        if std::mem::replace(&mut lanes, configured) != configured || has_route_changed {
            // All fetchers end first, so that no partition ever has two.
            fetchers.clear();
            while tasks.join_next().await.is_some() {}
            followers = replicas.partitions.hosted().topics_with_held().flat_map(|topic| topic.partitions()).map(Arc::clone).collect();
        }
        claims.forget_ended();
        for partition in followers {
            let Some(leader) = partition.following() else { continue };
            let lane = (usize::from(partition.topic_id.0[15]) + partition.index.get().unsigned_abs() as usize) % lanes;
            let key = Key { topic: partition.topic_id, partition: partition.index };
            let LaneFetchers { lane, senders } = fetchers.entry((leader, lane)).or_insert_with(|| {
                let lane = Arc::new(Lane::new(leader));
                let senders = Route::ALL.map(|route| {
                    let (sender, added) = mpsc::unbounded_channel();
                    let silence = silences.watch(leader, route.delay());
                    let fetcher = Fetcher::new(Arc::clone(&replicas), Arc::clone(&router), Arc::clone(&lane), route, silence);
                    tasks.spawn(until_stopped(Arc::clone(&replicas.node), fetcher.run(added)));
                    sender
                });
                LaneFetchers { lane, senders }
            });
            let claim = claims.claim(leader, key, router.routes(&replicas, lane).first_for(&partition));
            // The receiver is gone only if the broker is stopping.
            let _ = senders[claim.route() as usize].send(Assigned { partition, claim });
        }
        has_route_changed = tokio::select! {
            biased;
            () = replicas.replication.route_changed.notified() => true,
            () = replicas.replication.to_follow.filled() => false,
            () = replicas.replication.options_changed.notified() => false,
        };
    }
}

/// Checkpoints marks that must not wait for the next periodic checkpoint.
async fn write_changed_marks(replicas: Arc<Replicas>) {
    loop {
        replicas.replication.marks_changed.notified().await;
        let writing = Arc::clone(&replicas);
        // A failure has taken its log directory offline.
        let _ = replicas.background.run(move || writing.write_high_watermarks()).await;
    }
}

/// Checkpoints and applies the log start offsets that followers learned from their leaders.
async fn follow_log_starts(maintenance: Arc<Maintenance>) {
    loop {
        maintenance.replicas.replication.log_start_moved.notified().await;
        // A failure has taken its log directory offline.
        let _ = move_log_starts(&maintenance).await;
    }
}
