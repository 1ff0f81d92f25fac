//! Hands what a heartbeat carries to the deciding state machine, and logs what the balancer does.

use std::time::Duration;

use milena_config::broker::PEER_STALL_TIMEOUT_MS;
use milena_engine::metadata::{BalancerEvent, Evidence, Heartbeat, ImpairedReplica, LoadReport, Metadata, Suspicion};
use milena_engine::types::{BrokerId, Monotonic};
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;

use super::quorum::Quorum;

/// Healthy peers are silent for up to half a second.
const STALL_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// What a broker reports beside Kafka's fields of a heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observations {
    pub(crate) impaired: Vec<ImpairedReplica>,
    pub(crate) suspicions: Vec<Suspicion>,
    /// The brokers that it cannot connect to, with their epochs.
    pub(crate) cuts: Vec<(BrokerId, i64)>,
    pub(crate) load: Option<LoadReport>,
}

/// The time that `milena.peer.stall.timeout.ms=ms` stands for; `None` if it turns the detection off.
pub fn stall_timeout(ms: i32) -> Option<Duration> {
    (ms > 0).then(|| Duration::from_millis(ms.unsigned_abs().into()).max(STALL_TIMEOUT_MIN))
}

pub(super) fn apply(quorum: &Quorum, metadata: &mut Metadata, now: Monotonic, heartbeat: &Heartbeat, observed: Observations) {
    let (broker, epoch) = (heartbeat.broker, heartbeat.broker_epoch);
    let Observations { impaired, mut suspicions, cuts, load } = observed;
    metadata.report_impairments(broker, epoch, impaired);
    load.into_iter().for_each(|load| metadata.report_load(now, broker, epoch, load));
    let stall = stall_timeout(quorum.config.settings.get(PEER_STALL_TIMEOUT_MS));
    for target in metadata.report_cuts(now, broker, epoch, if stall.is_some() { &cuts } else { &[] }) {
        tracing::warn!(from = broker.get(), to = target.get(), "broker_link_down");
    }
    suspicions.retain_mut(|(leader, _, evidence)| {
        let Some(stall) = stall else { return false };
        // A frozen node does not complete a TLS handshake either.
        let is_frozen = is_silent(quorum, *leader, stall);
        *evidence = if is_frozen { Evidence::Silent } else { *evidence };
        is_frozen || *evidence == Evidence::Unreachable
    });
    for (leader, _, evidence) in metadata.report_suspicions(now, broker, epoch, suspicions) {
        if evidence == Evidence::Silent {
            tracing::warn!(broker = leader.get(), witness = broker.get(), "broker_frozen");
        } else {
            let hint = "its followers cannot connect to it; check its advertised.listeners, the network and the inter-broker credentials";
            tracing::warn!(broker = leader.get(), hint, "broker_demoted");
        }
    }
}

/// Whether `node` has neither acknowledged a Raft heartbeat nor fetched metadata for `stall`. Its quorum thread does both, whatever its
/// broker's load.
fn is_silent(quorum: &Quorum, node: BrokerId, stall: Duration) -> bool {
    let (id, stall) = (u64::from(node.get().unsigned_abs()), stall.max(2 * quorum.heartbeat_interval()));
    let acknowledged = quorum.raft.data_metrics().borrow_watched().heartbeat.clone().unwrap_or_default();
    let mut contacts: Vec<(u64, Duration)> = acknowledged.into_iter().filter_map(|(id, at)| Some((id, at?.elapsed()))).collect();
    contacts.extend(quorum.state().observers.iter().map(|(id, observer)| (*id, quorum.now().saturating_sub(observer.fetched_at))));
    // A controller that hears nobody has been paused itself.
    let hears_others = contacts.iter().any(|(other, since)| *other != quorum.node() && *since < stall / 2);
    id != quorum.node() && hears_others && contacts.iter().all(|(other, since)| *other != id || *since >= stall)
}

pub(super) fn log(event: BalancerEvent) {
    match event {
        BalancerEvent::Started(it, bytes) => {
            let (topic, reason) = (&*it.topic, it.reason.explanation());
            tracing::info!(topic, partition = it.index, from = ?it.from, to = ?it.to, bytes, reason, "balancer_move_started");
        }
        BalancerEvent::Finished(it) if it.added().next().is_some() => {
            tracing::info!(topic = &*it.topic, partition = it.index, replicas = ?it.to, "balancer_move_finished");
        }
        BalancerEvent::Abandoned(it, reason) => tracing::warn!(topic = &*it.topic, partition = it.index, reason, "balancer_move_abandoned"),
        BalancerEvent::State(state) if state.starts_with("stopped") || state.starts_with("blocked") => {
            tracing::warn!(state, "balancer_state_changed");
        }
        BalancerEvent::State(state) => tracing::info!(state, "balancer_state_changed"),
        _ => {}
    }
}
