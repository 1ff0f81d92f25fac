//! Asks each voter for its state, which works without a leader, and combines the responses for the health model.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use milena_engine::types::BrokerId;
use milena_node::runtime::peer::Address;
use milena_node::runtime::reachability::{self, TEST_TIME};
use milena_reports::health::{BrokenLink, Contact, FailedLookup, QuorumView, VoterProbe};

use super::active::is_confirmed;
use super::network::{CallError, Link};
use super::report::VoterReport;
use super::rpc::{Request, Response};
use super::types::broker_id;
use super::{ActiveController, Controller};

/// For each request to a voter. The report also gets the time that the voter needs to test its links.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a probe that has found no majority checks for a message from the leader.
const CONTACT_CHECK: Duration = Duration::from_millis(50);

/// The leadership, and each voter by id.
type QuorumState = (QuorumView, BTreeMap<i32, VoterProbe>);

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) contact: Contact,
    /// `None` unless the voter has responded.
    pub(super) report: Option<VoterReport>,
}

impl From<Contact> for Outcome {
    fn from(contact: Contact) -> Self {
        Self { contact, ..Self::default() }
    }
}

impl Controller {
    /// Probes all voters concurrently. The leader is the voter that claims to be.
    pub async fn probe_voters(&self) -> QuorumState {
        let probes = self.voters().into_iter().map(|(id, address)| async move {
            let outcome = match &address {
                _ if self.is_self(id) => self.own_outcome(),
                Some(address) => Box::pin(self.probe(id, address)).await,
                None => unreachable(CallError::NoAddress),
            };
            (id, address, outcome)
        });
        let began_at = self.quorum.now();
        let (mut quorum, voters) = self.combine(join_all(probes).await);
        let reached = voters.values().filter(|probe| !probe.voter.contact.has_failed()).count();
        // The probes need new connections, which can fail while those of the quorum work.
        if (quorum.leader.is_none() || 2 * reached <= voters.len())
            && let Some(active) = Box::pin(self.leader_heard_after(began_at)).await
        {
            quorum.leader = Some(active.node.get());
            quorum.epoch = active.epoch;
            quorum.is_leader_heard = true;
        }
        (quorum, voters)
    }

    /// The active controller, if it has contacted this node after `since`, or is this node and has a majority. Waits briefly for that.
    async fn leader_heard_after(&self, since: Duration) -> Option<ActiveController> {
        let quorum = &*self.quorum;
        let heard = async {
            loop {
                let active = quorum.active.borrow().clone()?;
                match quorum.active_term() {
                    Some(term) => return is_confirmed(quorum, term).await.then_some(active),
                    None if quorum.state().last_contact > since => return Some(active),
                    None => quorum.sleep(CONTACT_CHECK).await,
                }
            }
        };
        let remaining = (since + PROBE_TIMEOUT).saturating_sub(quorum.now());
        quorum.within(remaining.max(PROBE_TIMEOUT / 2), heard).await?
    }

    /// The other voters that this node cannot connect to.
    pub async fn test_voter_links(&self) -> Vec<BrokenLink> {
        let others = self.voters().into_iter().filter(|(id, _)| !self.is_self(*id));
        let tests = others.map(|(id, address)| async move { reachability::test(self.resolver(), id, &address?, true).await });
        join_all(tests).await.into_iter().flatten().collect()
    }

    /// The names of the other voters that no longer resolve.
    pub(super) async fn failed_voter_lookups(&self) -> Vec<FailedLookup> {
        let others = self.voters().into_iter().filter(|(id, _)| !self.is_self(*id));
        reachability::failed_lookups(self.resolver(), others.collect()).await
    }

    /// The quorum as this node knows it, without sending a request.
    pub fn known_voters(&self) -> QuorumState {
        let outcome = |id| if self.is_self(id) { self.own_outcome() } else { Outcome::default() };
        let (mut quorum, voters) = self.combine(self.voters().into_iter().map(|(id, address)| (id, address, outcome(id))).collect());
        if let Some(active) = self.quorum.active.borrow().as_ref() {
            (quorum.leader, quorum.epoch) = (Some(active.node.get()), active.epoch);
        }
        (quorum, voters)
    }

    fn is_self(&self, id: BrokerId) -> bool {
        id == broker_id(self.quorum.node())
    }

    fn own_outcome(&self) -> Outcome {
        let contact = if self.quorum.is_voter() { Contact::Reached } else { Contact::Replaced };
        Outcome { contact, report: Some(self.voter_report()) }
    }

    pub(super) async fn probe(&self, id: BrokerId, address: &Address) -> Outcome {
        // Without a receiver, so that a node with a new disk responds too.
        let is_active = self.quorum.active.borrow().as_ref().is_some_and(|active| active.node == id);
        let mut link = match self.quorum.relays.route.borrow().clone().filter(|_| is_active) {
            Some(relay) => Link::new(&self.quorum.origin, relay, None).relaying(),
            None => Link::new(&self.quorum.origin, address.clone(), None),
        };
        let late = || unreachable(self.resolver().timed_out(&address.host, PROBE_TIMEOUT));
        let Some(status) = self.quorum.within(PROBE_TIMEOUT, link.call_quietly(&Request::Status, Duration::ZERO)).await else {
            return late();
        };
        let status = match status {
            Ok(Response::Status(status)) if broker_id(status.node) == id => status,
            Ok(Response::Status(status)) => return Contact::OtherNode { responder: format!("node {}", status.node) }.into(),
            Ok(_) => return unreachable(CallError::Unexpected),
            Err(CallError::OtherCluster { theirs, .. }) => {
                return Contact::OtherNode { responder: format!("a node of cluster {theirs}") }.into();
            }
            Err(error) => return unreachable(error),
        };
        let Some(report) = self.quorum.within(PROBE_TIMEOUT + TEST_TIME, link.call_quietly(&Request::Report, TEST_TIME)).await else {
            return late();
        };
        let report = match report {
            Ok(Response::Report(json)) => serde_json::from_slice(&json).ok(),
            Ok(_) => None,
            Err(error) => return unreachable(error),
        };
        let Some(report) = report else {
            return unreachable(CallError::Unexpected);
        };
        let membership = self.quorum.membership();
        let is_same = membership.membership().get_node(&status.node).is_some_and(|voter| voter.identity.token == status.identity.token);
        Outcome { contact: if is_same { Contact::Reached } else { Contact::Replaced }, report: Some(report) }
    }

    fn combine(&self, outcomes: Vec<(BrokerId, Option<Address>, Outcome)>) -> QuorumState {
        let (mut quorum, mut progress, mut voters) = (QuorumView::default(), BTreeMap::new(), BTreeMap::new());
        for (id, address, Outcome { contact, mut report }) in outcomes {
            let claim = report.as_mut().and_then(|report| report.leadership.take()).map(|it| (it.epoch, it.voters));
            // A deposed leader may not know it yet.
            if let Some(claim) =
                claim.filter(|(epoch, _)| contact == Contact::Reached && (quorum.leader.is_none() || *epoch > quorum.epoch))
            {
                (quorum.leader, (quorum.epoch, progress)) = (Some(id.get()), claim);
            }
            let mut probe = VoterProbe::default();
            (probe.voter.address, probe.voter.contact) = (address.map(|address| address.to_string()).unwrap_or_default(), contact);
            probe.voter.is_repairing = report.as_ref().is_some_and(|report| report.is_repairing);
            probe.report = report.map(|report| report.node);
            voters.insert(id.get(), probe);
        }
        for (id, progress) in progress {
            voters.entry(id).and_modify(|probe| (probe.voter.lag, probe.voter.is_silent) = (progress.lag, progress.is_silent));
        }
        (quorum, voters)
    }
}

fn unreachable(reason: impl ToString) -> Outcome {
    Contact::Unreachable { reason: reason.to_string() }.into()
}
