//! The rules for the network between nodes that are running.

use std::collections::{BTreeMap, BTreeSet};

use milena_support::CollectByInsert;

use crate::health::finding::Finding;
use crate::health::report::BrokenLink;
use crate::health::view::{ClusterView, Contact, NodeView};
use crate::health::wording::count;

/// Pairs of nodes that are named.
const PAIRS_NAMED: usize = 20;

/// The broken links between running nodes, by their source and target. A link to a node that is down has that node's finding.
#[derive(Debug, Default)]
pub(in crate::health) struct Links<'a>(BTreeMap<(i32, i32), Vec<&'a BrokenLink>>);

impl<'a> Links<'a> {
    pub(in crate::health) fn of(view: &'a ClusterView) -> Self {
        let mut links = Self::default();
        for (from, report) in view.nodes.values().filter_map(|node| Some((node.id, node.report.as_ref()?))) {
            for link in report.broken_links.iter().filter(|link| view.nodes.get(&link.node).is_some_and(|it| listens(it, link))) {
                links.0.entry((from, link.node)).or_default().push(link);
            }
        }
        links
    }

    pub(in crate::health) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The size of the largest group among `nodes` in which one node and each other can connect in both directions.
    pub(in crate::health) fn largest_star(&self, nodes: &[i32], is_controller: bool) -> usize {
        let is_broken =
            |from: i32, to: i32| self.0.get(&(from, to)).is_some_and(|links| links.iter().any(|it| it.is_controller == is_controller));
        let size = |center: &i32| nodes.iter().filter(|other| !is_broken(*center, **other) && !is_broken(**other, *center)).count();
        if self.is_empty() { nodes.len() } else { nodes.iter().map(size).max().unwrap_or(0) }
    }

    /// One finding for each pair of nodes. It is about the node that has lost most of its links, if there is one.
    pub(super) fn findings(&self, view: &ClusterView) -> Vec<Finding> {
        let pairs: BTreeSet<(i32, i32)> = self.0.keys().map(|(from, to)| (*from.min(to), *from.max(to))).collect_by_insert();
        let cuts = |id: i32| pairs.iter().filter(|(one, other)| *one == id || *other == id).count();
        let is_at_fault = |id: i32, partner: i32| cuts(id) > cuts(partner) && 2 * cuts(id) >= view.brokers().count();
        let is_broker = |id: i32| view.nodes.get(&id).is_some_and(|node| node.broker.is_some());
        let name = |id: i32| format!("{} {id}", if is_broker(id) { "broker" } else { "controller" });
        let finding = |&(one, other): &(i32, i32)| {
            let directions = [(one, other), (other, one)];
            let describe = |(from, to): &(i32, i32)| {
                let links = self.0.get(&(*from, *to))?;
                let addresses: Vec<&str> = links.iter().map(|link| link.address.as_str()).collect();
                Some(format!("node {from} cannot connect to node {to} at {} ({})", addresses.join(" and "), links.first()?.reason))
            };
            let message = directions.iter().filter_map(describe).collect::<Vec<_>>().join("; ");
            let culprit = directions.into_iter().find(|(id, partner)| is_at_fault(*id, *partner)).map(|(id, _)| id);
            let is_unresolved = |link: &(i32, i32)| self.0.get(link).is_some_and(|links| links.iter().any(|it| it.is_unresolved));
            let remedy = match (directions.into_iter().find(is_unresolved), culprit) {
                (Some((from, to)), _) => format!("Check the name servers of {}, and the DNS record of {}.", name(from), name(to)),
                (None, Some(id)) => {
                    format!("Node {id} is cut off from {}. Check its firewall, routes and advertised listeners.", count(cuts(id), "node"))
                }
                (None, None) => format!("Check the firewalls and routes between {} and {}.", name(one), name(other)),
            };
            Finding { node: culprit, ..Finding::problem("link_down", message, remedy) }
        };
        pairs.iter().take(PAIRS_NAMED).map(finding).collect()
    }
}

/// Whether the listener of `link` is known to work for someone else.
fn listens(node: &NodeView, link: &BrokenLink) -> bool {
    let is_broker_up =
        node.broker.as_ref().is_some_and(|it| it.contact == Contact::Reached || (it.contact == Contact::NotProbed && !it.is_fenced));
    let is_voter_up = node.voter.as_ref().is_some_and(|it| !it.contact.has_failed());
    // A fenced broker may still be starting.
    let has_started = node.broker.as_ref().is_some_and(|it| !it.is_fenced) || node.report.is_some();
    if link.is_controller { is_voter_up } else { is_broker_up && has_started }
}
