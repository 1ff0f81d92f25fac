//! What is known about a cluster at one moment, as plain data.

use std::collections::BTreeMap;

use milena_config::listener::HostPort;
use serde::{Deserialize, Serialize};

use super::report::{AclsWithoutEffect, ClusterReport, NodeReport};

/// A voter that is further behind the high watermark than this many entries is lagging.
const VOTER_LAG_MAX: i64 = 100;

/// The nodes, quorum and partitions of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterView {
    pub cluster_id: String,
    /// The registered brokers and the voters, by id. Empty if no bootstrap server responded.
    pub nodes: BTreeMap<i32, NodeView>,
    /// `None` if the state of the quorum is unknown.
    pub quorum: Option<QuorumView>,
    /// The live topics. `None` if they are unknown.
    pub topics: Option<Vec<TopicView>>,
    /// The deleted topics that can still be undeleted. They count for no rule about replicas, and for no plan.
    pub held_topics: Vec<TopicView>,
    /// A cluster link has created the live `_schemas`. It is looked up only while a deleted one is held.
    pub has_linked_schemas: bool,
    /// The resources that have replication throttles, such as "broker 1" or "topic orders".
    pub throttled: Vec<String>,
    /// The stored ACLs that match no client, by reason. Kafka reports none.
    pub acls_without_effect: Vec<AclsWithoutEffect>,
    pub gaps: Vec<Gap>,
}

/// Something that could not be collected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gap {
    pub node: Option<i32>,
    /// The client lacks a permission.
    pub is_denied: bool,
    /// The cluster lacks an API, as old Kafka releases and those that use ZooKeeper do.
    pub is_unsupported: bool,
    /// The view has only the topics that the client may describe, and others may exist.
    pub hides_topics: bool,
    pub message: String,
}

/// The leadership of the metadata quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuorumView {
    /// The node that claims to lead. [`ClusterView::active_controller`] also checks that it has a majority.
    pub leader: Option<i32>,
    pub epoch: i32,
    /// The probes found no majority or no leader, but the probing node has heard from the leader meanwhile.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_leader_heard: bool,
}

/// A broker, a voter, or both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeView {
    pub id: i32,
    /// The advertised host of the broker, or else the host of the controller listener. Empty if unknown.
    pub host: String,
    /// Changes at each process start. `None` if the node did not respond, or is Kafka or an older Milena.
    pub incarnation: Option<String>,
    pub broker: Option<BrokerView>,
    pub voter: Option<VoterView>,
    /// What the node reports about itself.
    pub report: Option<NodeReport>,
}

/// The summary of a node's roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Up,
    /// The controller has fenced the broker, or the broker is in controlled shutdown.
    Fenced,
    Unreachable,
}

/// A registered broker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct BrokerView {
    /// The advertised `host:port`. Empty if unknown.
    pub address: String,
    pub rack: Option<String>,
    pub is_fenced: bool,
    pub in_maintenance: bool,
    /// An operator keeps it out of the ISRs that can spare it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leaves_isr: bool,
    pub contact: Contact,
    /// The probe ran out of time, which a slow link can cause too.
    #[serde(skip)]
    pub has_timed_out: bool,
}

/// A voter of the metadata quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VoterView {
    /// The `host:port` of its controller listener. Empty if unknown.
    pub address: String,
    pub contact: Contact,
    /// The entries by which it is behind the high watermark. `None` if no leader reported it.
    pub lag: Option<i64>,
    /// The leader has not heard from it within the fetch timeout.
    pub is_silent: bool,
    /// It has lost acknowledged entries, and cannot lead until it has copied them again.
    pub is_repairing: bool,
}

/// The result of probing an address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum Contact {
    /// The metadata is trusted instead.
    #[default]
    NotProbed,
    Reached,
    Unreachable {
        reason: String,
    },
    /// Another node responded, described as "broker 2" for example.
    OtherNode {
        responder: String,
    },
    /// The node responded, but with another metadata directory than the quorum has recorded for the voter.
    Replaced,
}

/// A topic and its partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicView {
    pub name: String,
    pub partitions: Vec<PartitionView>,
    /// Its `milena.leader.racks`. Kafka reports none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leader_racks: Vec<String>,
}

/// A partition as the metadata describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionView {
    pub index: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    /// The replicas that a reassignment is adding.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub adding: Vec<i32>,
    /// The replicas that a reassignment is removing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removing: Vec<i32>,
    /// The effective `min.insync.replicas`, which is at most the number of replicas.
    pub min_isr: usize,
}

impl ClusterView {
    /// The leader of the quorum, unless a majority of the voters is known to be gone.
    pub fn active_controller(&self) -> Option<i32> {
        self.quorum.as_ref()?.leader.filter(|_| !self.has_lost_majority())
    }

    /// Whether the view has every topic of the cluster.
    pub fn has_all_topics(&self) -> bool {
        self.topics.is_some() && !self.gaps.iter().any(|gap| gap.hides_topics)
    }

    /// Whether node `id` is up and in all its ISRs, its voter has caught up and its coordinators have loaded.
    pub fn has_rejoined(&self, id: i32) -> bool {
        super::rejoin_obstacles(self, id).is_empty()
    }

    /// Whether node `id` does not respond, and the active controller, if there is one, agrees. A node that only one observer cannot reach
    /// may still lead partitions or be needed for the majority.
    pub fn is_down(&self, id: i32) -> bool {
        let Some(node) = self.nodes.get(&id) else { return false };
        let is_unled = self.active_controller().is_none();
        let is_voter_down = node
            .voter
            .as_ref()
            .map(|voter| matches!(voter.contact, Contact::Unreachable { .. } | Contact::OtherNode { .. }) && (is_unled || voter.is_silent));
        match (&node.broker, is_voter_down) {
            (Some(broker), None) => broker.contact.has_failed() && broker.is_fenced,
            (Some(broker), Some(is_down)) => is_down && broker.contact.has_failed() && (broker.is_fenced || is_unled),
            (None, is_down) => is_down == Some(true),
        }
    }

    /// The registered brokers, ordered by id.
    pub fn brokers(&self) -> impl Iterator<Item = (&NodeView, &BrokerView)> {
        self.nodes.values().filter_map(|node| Some((node, node.broker.as_ref()?)))
    }

    /// The brokers that an operator keeps out of the ISRs.
    pub fn leaving_isr(&self) -> impl Iterator<Item = i32> {
        self.brokers().filter(|(_, broker)| broker.leaves_isr).map(|(node, _)| node.id)
    }

    /// The voters, ordered by id.
    pub fn voters(&self) -> impl Iterator<Item = (&NodeView, &VoterView)> {
        self.nodes.values().filter_map(|node| Some((node, node.voter.as_ref()?)))
    }

    /// Every partition with its topic.
    pub fn partitions(&self) -> impl Iterator<Item = (&TopicView, &PartitionView)> {
        self.topics.iter().flatten().flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition)))
    }

    /// Whether broker `id` is unfenced and not known to be unreachable.
    pub fn is_serving(&self, id: i32) -> bool {
        self.nodes.get(&id).and_then(|node| node.broker.as_ref()).is_some_and(|broker| !broker.is_fenced && !broker.contact.has_failed())
    }

    /// Adds a broker's account of the cluster. Its registrations replace those already in the view.
    pub fn merge(&mut self, report: ClusterReport) {
        self.nodes.retain(|id, _| report.brokers.contains_key(id));
        for (id, registration) in report.brokers {
            let broker = self.node(id).broker.get_or_insert_default();
            (broker.is_fenced, broker.in_maintenance) = (registration.is_fenced, registration.in_maintenance);
            broker.leaves_isr = registration.leaves_isr;
            broker.rack = registration.rack.or(broker.rack.take());
        }
        for (id, probe) in report.voters {
            let node = self.node(id);
            node.set_voter(probe.voter);
            if let Some(report) = probe.report.filter(|_| node.report.is_none()) {
                node.set_report(report);
            }
        }
        let mut topics = report.topics;
        self.held_topics = topics.extract_if(.., |topic| topic.is_held()).collect();
        (self.quorum, self.topics, self.throttled) = (Some(report.quorum), Some(topics), report.throttled);
        self.acls_without_effect = report.acls_without_effect;
        self.excuse_broken_links();
    }

    /// One broker probes the voters. Its failure says nothing about a voter that it is cut from, and that another node can connect to.
    fn excuse_broken_links(&mut self) {
        let tests = |id: i32| {
            let reports = self.nodes.values().filter(move |node| node.id != id).filter_map(|node| node.report.as_ref());
            reports.filter(|it| it.has_tested_links).map(move |it| it.broken_links.iter().any(|link| link.is_controller && link.node == id))
        };
        let excused: Vec<i32> =
            self.voters().map(|(node, _)| node.id).filter(|id| tests(*id).any(|fails| fails) && !tests(*id).all(|fails| fails)).collect();
        for id in excused {
            if let Some(voter) = self.node(id).voter.as_mut().filter(|voter| matches!(voter.contact, Contact::Unreachable { .. })) {
                voter.contact = Contact::NotProbed;
            }
        }
    }

    /// The node `id`, which is added if it is missing.
    pub fn node(&mut self, id: i32) -> &mut NodeView {
        self.nodes.entry(id).or_insert_with(|| NodeView { id, ..NodeView::default() })
    }

    /// The number of voters that a decision needs.
    pub fn majority(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    pub fn is_leader_heard(&self) -> bool {
        self.quorum.as_ref().is_some_and(|quorum| quorum.is_leader_heard)
    }

    pub fn has_lost_majority(&self) -> bool {
        !self.is_leader_heard()
            && self.voters().next().is_some()
            && self.voters().filter(|(_, voter)| !voter.contact.has_failed()).count() < self.majority()
    }

    /// The members of the ISR that are serving (H2).
    pub fn live_isr(&self, partition: &PartitionView) -> impl Iterator<Item = i32> {
        partition.isr.iter().copied().filter(|id| self.is_serving(*id))
    }

    pub fn has_leader(&self, partition: &PartitionView) -> bool {
        partition.leader.is_some_and(|leader| self.is_serving(leader))
    }
}

impl NodeView {
    /// The state of the broker, or of the voter if the node is a dedicated controller.
    pub fn state(&self) -> NodeState {
        match (&self.broker, self.voter.as_ref().map(|voter| &voter.contact)) {
            (Some(broker), _) if broker.is_fenced => NodeState::Fenced,
            (Some(broker), _) if broker.contact.has_failed() => NodeState::Unreachable,
            (None, Some(Contact::Unreachable { .. } | Contact::OtherNode { .. })) => NodeState::Unreachable,
            _ => NodeState::Up,
        }
    }

    /// The node's release. `None` if it did not respond, or does not report one.
    pub fn version(&self) -> Option<&str> {
        self.report.as_ref()?.version.as_deref()
    }

    /// The node's `broker.rack`. That of a dedicated controller is known only from its report.
    pub fn rack(&self) -> Option<&str> {
        let registered = self.broker.as_ref().and_then(|broker| broker.rack.as_deref());
        registered.or_else(|| self.report.as_ref()?.rack.as_deref())
    }

    /// Stores the node's report and takes its incarnation.
    pub fn set_report(&mut self, report: NodeReport) {
        self.incarnation.clone_from(&report.incarnation);
        self.report = Some(report);
    }

    pub fn set_voter(&mut self, voter: VoterView) {
        if let Ok(address) = HostPort::parse_lenient(&voter.address)
            && self.host.is_empty()
        {
            self.host = address.host;
        }
        self.voter = Some(voter);
    }
}

impl VoterView {
    /// Whether the voter responds and is caught up.
    pub fn is_healthy(&self) -> bool {
        !self.contact.has_failed() && !self.is_silent && !self.is_repairing && self.lag.is_none_or(|lag| lag <= VOTER_LAG_MAX)
    }
}

impl Contact {
    /// Whether a probe was made and did not find the expected node.
    pub fn has_failed(&self) -> bool {
        !matches!(self, Self::NotProbed | Self::Reached)
    }
}

impl TopicView {
    /// Whether it is deleted, and kept so that it can be undeleted.
    pub fn is_held(&self) -> bool {
        self.name.contains('~')
    }

    /// Whether the topic holds the state of a coordinator, or the audit log.
    pub fn is_internal(&self) -> bool {
        matches!(self.name.as_str(), "__consumer_offsets" | "__transaction_state" | "__share_group_state" | crate::audit::TOPIC)
    }
}

impl PartitionView {
    /// Whether a reassignment is in progress.
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }
}
