//! Renders a topology in the text format of Java's `Topology.describe()`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use milena_support::{ByInsert, CollectByInsert};

use super::{Graph, NodeId, NodeKind, Subtopology};

pub(super) fn describe(graph: &Graph) -> String {
    let mut parts: Vec<String> = graph.subtopologies.iter().enumerate().map(|(index, part)| subtopology(graph, index, part)).collect();
    for global in &graph.globals {
        let ([source, processor], topic, store) = (&global.names, &graph.topics[global.topic].name, &graph.stores[global.store].name);
        parts.push(format!(
            "Sub-topology: {} for global store (will not generate tasks)\n    Source: {source} (topics: [{topic}])\n      \
             --> {processor}\n    Processor: {processor} (stores: [{store}])\n      --> none\n      <-- {source}\n",
            parts.len()
        ));
    }
    format!("Topologies:\n   {}", parts.join("  "))
}

fn subtopology(graph: &Graph, index: usize, part: &Subtopology) -> String {
    let mut nodes: Vec<NodeId> = part.nodes.iter().copied().filter(|id| graph.nodes[*id].name.is_some()).collect();
    let mut sizes = vec![1_u64; graph.nodes.len()];
    for id in nodes.iter().rev() {
        sizes[*id] = successors(graph, *id).iter().fold(1, |size, child| size.saturating_add(sizes[*child]));
    }
    let in_id_order = nodes.clone();
    nodes.sort_by_key(|id| (Reverse(sizes[*id]), &graph.nodes[*id].name));
    let mut text = format!("Sub-topology: {index}\n");
    for id in nodes {
        let node = &graph.nodes[id];
        let (name, next) = (node.name.as_deref().unwrap_or_default(), names(graph, successors(graph, id)));
        let previous = names(graph, in_id_order.iter().copied().filter(|parent| successors(graph, *parent).contains(&id)));
        text += &match &node.kind {
            NodeKind::Source(topic, _) => format!("    Source: {name} (topics: [{}])\n      --> {next}\n", graph.topics[*topic].name),
            NodeKind::Processor(_) => {
                let stores: BTreeSet<&str> = node.stores.iter().map(|store| graph.stores[*store].name.as_str()).collect_by_insert();
                format!("    Processor: {name} (stores: [{}])\n      --> {next}\n      <-- {previous}\n", Vec::from_iter(stores).join(", "))
            }
            NodeKind::Sink(topic, _) => format!("    Sink: {name} (topic: {})\n      <-- {previous}\n", graph.topics[*topic].name),
        };
    }
    text + "\n"
}

/// The children of `id`, looking through nodes without a name.
fn successors(graph: &Graph, id: NodeId) -> BTreeSet<NodeId> {
    let visible =
        |child: &NodeId| if graph.nodes[*child].name.is_some() { BTreeSet::by_insert([*child]) } else { successors(graph, *child) };
    graph.nodes[id].children.iter().flat_map(visible).collect_by_insert()
}

fn names(graph: &Graph, ids: impl IntoIterator<Item = NodeId>) -> String {
    let names: Vec<&str> = ids.into_iter().filter_map(|id| graph.nodes[id].name.as_deref()).collect();
    if names.is_empty() { "none".into() } else { names.join(", ") }
}
