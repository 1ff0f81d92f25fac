//! The state of the quorum, for DescribeQuorum, DescribeCluster and the metrics.

use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_engine::types::BrokerId;
use milena_node::observability::metrics::Metrics;
use milena_node::runtime::peer::Address;
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;

use super::service::OBSERVER_EXPIRY;
use super::types::{VoterEndpoint, broker_id, end_of, epoch_of, offset_of};
use super::{Controller, voters};

/// The quorum as its leader sees it.
#[derive(Debug)]
pub struct Description {
    pub epoch: i32,
    pub high_watermark: i64,
    pub voters: Vec<Replica>,
    pub observers: Vec<Replica>,
}

#[derive(Debug)]
pub struct Replica {
    pub id: BrokerId,
    /// Zero for the voters of a static quorum, as in Kafka.
    pub directory: [u8; 16],
    pub endpoint: Option<VoterEndpoint>,
    /// `None` if the leader has not heard from it.
    pub log_end: Option<i64>,
    pub since_contact: Option<Duration>,
    /// Known for a voter only while it is caught up.
    pub since_caught_up: Option<Duration>,
}

impl Controller {
    /// The voters, as far as this node's log knows them.
    pub fn voters(&self) -> Vec<(BrokerId, Option<Address>)> {
        let ids: Vec<u64> = self.quorum.membership().membership().voter_ids().collect();
        let active = self.quorum.active.borrow().clone();
        // The membership has no address for a sole voter, but its observers know where they fetch from.
        let of_leader = |id| active.as_ref().filter(|active| active.node == broker_id(id))?.address.clone();
        let address = |id| self.endpoint_of(id).map(|endpoint| endpoint.address).or_else(|| of_leader(id));
        ids.into_iter().map(|id| (broker_id(id), address(id))).collect()
    }

    /// `None` unless this node is the active controller.
    pub fn describe(&self) -> Option<Description> {
        let quorum = &*self.quorum;
        let (term, membership, now) = (quorum.active_term()?, quorum.membership(), quorum.now());
        let metrics = quorum.raft.data_metrics().borrow_watched().clone();
        let high_watermark = end_of(quorum.applied_log_id());
        let voters = membership.membership().nodes().map(|(id, voter)| {
            let (log_end, since_contact) = if *id == quorum.node() {
                (Some(end_of(quorum.store.last_log_id())), Some(Duration::ZERO))
            } else {
                let matched = metrics.replication.as_ref().and_then(|matched| *matched.get(id)?);
                let heard = metrics.heartbeat.as_ref().and_then(|times| *times.get(id)?);
                (matched.map(|matched| matched.index + 1), heard.map(|at| at.elapsed()))
            };
            Replica {
                id: broker_id(*id),
                directory: if voters::is_dynamic(quorum) { voter.identity.directory } else { [0; 16] },
                endpoint: self.endpoint_of(*id),
                log_end: log_end.map(offset_of),
                since_contact,
                since_caught_up: since_contact.filter(|_| log_end >= Some(high_watermark)),
            }
        });
        let mut observers = quorum.state().observers.clone();
        observers.retain(|id, observer| {
            let is_voter = membership.membership().get_node(id).is_some_and(|voter| voter.identity == observer.identity);
            !is_voter && now < observer.fetched_at + OBSERVER_EXPIRY
        });
        let observers = observers.into_iter().map(|(id, observer)| Replica {
            id: broker_id(id),
            directory: observer.identity.directory,
            endpoint: None,
            log_end: Some(offset_of(observer.log_end)),
            since_contact: Some(now.saturating_sub(observer.fetched_at)),
            since_caught_up: observer.caught_up_at.map(|at| now.saturating_sub(at)),
        });
        let high_watermark = offset_of(high_watermark);
        Some(Description { epoch: epoch_of(term), high_watermark, voters: voters.collect(), observers: observers.collect() })
    }

    /// Sets the quorum's gauges for a scrape.
    pub fn report(&self, metrics: &Metrics) {
        let quorum = &*self.quorum;
        let leader = quorum.active.borrow().as_ref().map_or(-1, |active| active.node.get());
        metrics.quorum_leader.set(i64::from(leader));
        metrics.quorum_epoch.set(i64::from(epoch_of(quorum.raft.server_metrics().borrow_watched().vote.leader_id.term)));
        metrics.quorum_active.set(i64::from(quorum.active_term().is_some()));
        metrics.quorum_voters.set_count(quorum.membership().membership().voter_ids().count());
        let is_silent = |voter: &&Replica| voter.since_contact.is_none_or(|since| since >= quorum.fetch_timeout());
        metrics.quorum_voters_unreachable.set_count(self.describe().map_or(0, |state| state.voters.iter().filter(is_silent).count()));
        metrics.quorum_leader_changes.add(quorum.leader_changes.swap(0, Ordering::Relaxed));
        metrics.metadata_damage_found.add(quorum.store.take_damage_count());
        metrics.quorum_log_end.set(offset_of(end_of(quorum.store.last_log_id())));
        metrics.quorum_high_watermark.set(offset_of(end_of(quorum.applied_log_id())));
        metrics.quorum_log_bytes.set(offset_of(quorum.store.files().bytes_from(0)));
        metrics.quorum_snapshot_offset.set(quorum.store.snapshot().map_or(-1, |snapshot| snapshot.state.image.offset().get()));
    }

    fn endpoint_of(&self, id: u64) -> Option<VoterEndpoint> {
        let quorum = &*self.quorum;
        let recorded = quorum.membership().membership().get_node(&id)?.endpoint.clone();
        match recorded {
            Some(endpoint) => Some(VoterEndpoint { address: quorum.address_of(id)?, ..endpoint }),
            None => voters::own_endpoint(quorum).filter(|_| id == quorum.node()),
        }
    }
}
