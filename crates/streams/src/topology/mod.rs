//! The graph of operators that the DSL builds and tasks run.
//!
//! Invariants
//! - T1: a node's parents have smaller IDs, so ID order is a topological order.
//! - T2: nodes that are connected, or share a store that is not global, are in the same sub-topology.
//!
//! Reading order: this file, `internal`, `stages`, `order`, `joined_rows`, `round_trips`, `caching`, `partitions`, `flow`, `describe`.

mod caching;
mod describe;
mod flow;
mod internal;
mod joined_rows;
mod order;
mod partitions;
mod round_trips;
mod stages;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use milena_support::CollectByInsert;

pub(crate) use self::internal::{Field, InternalCodec, Topic};
pub(crate) use self::joined_rows::{JoinedInputs, Rows};
pub(crate) use self::order::{Closing, Order, TableJoin, WindowedAggregation};
use crate::operator::{Change, Operator, Source};
use crate::store::Layout;
use crate::task::Incoming;
use crate::{Error, ErrorKind, Result};

pub(crate) type NodeId = usize;
pub(crate) type StoreId = usize;
pub(crate) type TopicId = usize;

pub(crate) type OperatorFactory = Arc<dyn Fn() -> Box<dyn Operator> + Send + Sync>;
pub(crate) type SourceFactory = Arc<dyn Fn() -> Box<dyn Source> + Send + Sync>;

/// A validated processing graph, from [`StreamsBuilder::build`](crate::StreamsBuilder::build). Cloning does not allocate.
#[derive(Clone)]
pub struct Topology {
    pub(crate) graph: Arc<Graph>,
}

#[derive(Clone, Default)]
pub(crate) struct Graph {
    pub(crate) nodes: Vec<Node>,
    pub(crate) stores: Vec<StoreSpec>,
    pub(crate) topics: Vec<TopicSpec>,
    pub(crate) globals: Vec<GlobalSpec>,
    pub(crate) table_inputs: Vec<TableInput>,
    pub(crate) table_joins: Vec<TableJoin>,
    pub(crate) stream_joins: Vec<JoinSides>,
    /// The stores that processors use.
    pub(crate) processor_stores: Vec<StoreId>,
    pub(crate) suppressed_tables: Vec<SuppressedTable>,
    /// The topics from which `to_table` takes its records.
    pub(crate) to_table_sources: Vec<TopicId>,
    /// Groups of topics that must have the same number of partitions.
    pub(crate) copartitioned: Vec<Vec<TopicId>>,
    /// Empty until the graph is finished.
    pub(crate) subtopologies: Vec<Subtopology>,
    /// The nodes that start async calls. Each has one child, which takes the results.
    pub(crate) calls: Vec<NodeId>,
    /// The nodes without a shared store that must see each update of a table at once.
    pub(crate) order_sensitive: Vec<NodeId>,
    pub(crate) has_table_filter: bool,
    /// The nodes that turn a table into a stream.
    pub(crate) table_streams: Vec<NodeId>,
    /// The stores of the aggregations whose final results do not depend on the order of their records.
    pub(crate) commutative: Vec<StoreId>,
    pub(crate) foreign_key_topics: Vec<TopicId>,
    /// Those of them whose results a stream waits for, and the repartition topics on the way to its join.
    pub(crate) round_trips: Vec<TopicId>,
    pub(crate) windowed: Vec<WindowedAggregation>,
    /// The nodes that hold results until their windows close.
    pub(crate) window_suppressions: Vec<NodeId>,
    pub(crate) internal_codecs: Vec<InternalCodec>,
    pub(crate) problems: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// Numbers the generated names.
    counter: u32,
}

#[derive(Clone)]
pub(crate) struct Node {
    /// `None` for a node that only encodes or decodes. Descriptions omit those.
    pub(crate) name: Option<String>,
    pub(crate) kind: NodeKind,
    pub(crate) children: Vec<NodeId>,
    pub(crate) stores: Vec<StoreId>,
    /// How many async operators the node's input waits for; see `stages`.
    pub(crate) stage: usize,
}

#[derive(Clone)]
pub(crate) enum NodeKind {
    Source(TopicId, SourceFactory),
    Processor(OperatorFactory),
    Sink(TopicId, OperatorFactory),
}

#[derive(Debug, Clone)]
pub(crate) struct StoreSpec {
    pub(crate) name: String,
    pub(crate) layout: Layout,
    pub(crate) in_memory: bool,
    pub(crate) changelog: Option<TopicId>,
    /// For the store of a table, the node whose children receive its updates.
    pub(crate) emitter: Option<NodeId>,
    /// Whether those updates may wait for the next commit.
    pub(crate) cached: bool,
    /// Whether the operators after it rule that out; see `caching`.
    pub(crate) is_eager: bool,
    /// Describes the windows that its keys stand for. Offsets record the text, so it must never change.
    pub(crate) windows: Option<String>,
    /// For a table that is joined in event time, the store with its replaced rows.
    pub(crate) history: Option<StoreId>,
}

/// A join of two streams: the store of its left side, and the topics from which its task reads each side.
#[derive(Clone)]
pub(crate) struct JoinSides {
    pub(crate) store: StoreId,
    pub(crate) left: Vec<TopicId>,
    pub(crate) right: Vec<TopicId>,
}

/// A suppression, with its own store and one that its updates stem from.
#[derive(Clone, Copy)]
pub(crate) struct SuppressedTable {
    pub(crate) node: NodeId,
    pub(crate) store: StoreId,
    pub(crate) upstream: StoreId,
}

#[derive(Clone)]
pub(crate) struct TopicSpec {
    /// For an internal topic, the part after `<application.id>-`.
    pub(crate) name: String,
    pub(crate) kind: TopicKind,
    /// Whether its name was generated from the join that it feeds.
    pub(crate) is_named_after_join: bool,
    pub(crate) keys: Field,
    pub(crate) values: Field,
    /// Whether the keys are encoded by a `TopicCodec`, so that their partitions differ from those of their own encoding.
    pub(crate) has_key_codec: bool,
    /// For an input or a topic that is repartitioned by key, the number of leading bytes by which this library places a key.
    pub(crate) partitioning_length: Option<fn(&[u8]) -> usize>,
    pub(crate) order: Order,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TopicKind {
    External,
    /// With its number of partitions, if the application chose one.
    Repartition(Option<i32>),
    Changelog(StoreId),
}

/// A topic that is read as a table.
#[derive(Clone)]
pub(crate) struct TableInput {
    pub(crate) topic: TopicId,
    /// The node that passes the encoded records to the store.
    pub(crate) node: NodeId,
    pub(crate) store: StoreId,
    pub(crate) normalize: Normalize,
}

/// Decodes a record to validate it, and encodes it again as the application would.
pub(crate) type Normalize = Arc<dyn Fn(&str, &Incoming<'_>) -> Result<Change> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct GlobalSpec {
    pub(crate) topic: TopicId,
    pub(crate) store: StoreId,
    /// The names of its source and its processor.
    pub(crate) names: [String; 2],
    pub(crate) normalize: Normalize,
}

/// The nodes that one task runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Subtopology {
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) sources: Vec<(TopicId, NodeId)>,
    pub(crate) stores: Vec<StoreId>,
    /// Whether a thread runs its tasks of this sub-topology together, in event-time order; see `flow`.
    pub(crate) is_merged: bool,
    pub(crate) closing: Closing,
    /// The sources that the results of its foreign-key joins depend on, if a stream waits for those.
    pub(crate) feeders: Vec<TopicId>,
}

impl Topology {
    /// The graph in the text format of Java's `Topology.describe()`, which topology viewers accept.
    pub fn describe(&self) -> String {
        describe::describe(&self.graph)
    }

    /// One message for each operator that is valid but cannot give a result. They are also logged when an instance starts.
    pub fn warnings(&self) -> &[String] {
        &self.graph.warnings
    }
}

impl fmt::Debug for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe())
    }
}

impl Graph {
    /// Generates a name such as `KSTREAM-MAP-0000000001`.
    pub(crate) fn name(&mut self, prefix: &str) -> String {
        self.counter += 1;
        format!("{prefix}-{:010}", self.counter - 1)
    }

    pub(crate) fn add_node(&mut self, name: Option<String>, kind: NodeKind, parents: &[NodeId], stores: &[StoreId]) -> NodeId {
        let id = self.nodes.len();
        parents.iter().for_each(|parent| self.nodes[*parent].children.push(id));
        self.nodes.push(Node { name, kind, children: Vec::new(), stores: stores.to_vec(), stage: 0 });
        id
    }

    /// Adds a processor with a generated name.
    pub(crate) fn add(&mut self, prefix: &str, parents: &[NodeId], stores: &[StoreId], factory: OperatorFactory) -> NodeId {
        let name = self.name(prefix);
        self.add_node(Some(name), NodeKind::Processor(factory), parents, stores)
    }

    pub(crate) fn topic(&mut self, name: &str, kind: TopicKind) -> TopicId {
        let is_external = |kind| kind == TopicKind::External;
        match self.topics.iter().position(|topic| topic.name == name && is_external(topic.kind) == is_external(kind)) {
            Some(known) if is_external(kind) => return known,
            // A duplicate store is reported as such.
            Some(_) if matches!(kind, TopicKind::Repartition(_)) => {
                self.problems.push(format!("two operators use the internal topic {name}"))
            }
            _ => {}
        }
        self.problems.extend(name_problem("topic", name).filter(|_| !matches!(kind, TopicKind::Changelog(_))));
        let (keys, values) = Default::default();
        self.topics.push(TopicSpec {
            name: name.to_owned(),
            kind,
            is_named_after_join: false,
            keys,
            values,
            has_key_codec: false,
            partitioning_length: None,
            order: Order::Offsets,
        });
        self.topics.len() - 1
    }

    /// The topics that tasks and global tables read.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = TopicId> {
        let of_tasks = self.subtopologies.iter().flat_map(|part| &part.sources).map(|(topic, _)| *topic);
        of_tasks.chain(self.globals.iter().map(|global| global.topic))
    }

    pub(crate) fn global(&self, store: StoreId) -> Option<&GlobalSpec> {
        self.globals.iter().find(|global| global.store == store)
    }

    pub(crate) fn store_named(&self, name: &str) -> Result<StoreId> {
        self.stores.iter().position(|store| store.name == name).ok_or_else(|| {
            let known: Vec<&str> = self.stores.iter().map(|store| store.name.as_str()).collect();
            Error::new(ErrorKind::Topology, format!("there is no store {name}; the topology has [{}]", known.join(", ")))
        })
    }

    /// The name of each topic in the cluster.
    pub(crate) fn topic_names(&self, application_id: &str) -> Vec<String> {
        let name = |topic: &TopicSpec| match topic.kind {
            TopicKind::External => topic.name.clone(),
            TopicKind::Repartition(_) | TopicKind::Changelog(_) => format!("{application_id}-{}", topic.name),
        };
        self.topics.iter().map(name).collect()
    }

    pub(crate) fn finish(mut self) -> Result<Topology> {
        self.remove_unused_decoders();
        self.subtopologies = self.components();
        self.add_histories();
        self.assign_stages();
        self.assign_orders();
        self.check_joined_rows();
        self.plan_round_trips();
        self.mark_eager_stores();
        self.assign_closings();
        self.mark_merged_subtopologies();
        self.complete_generated_names();
        self.assign_internal_codecs();
        let mut seen = BTreeSet::new();
        for topic in Vec::from_iter(self.inputs().filter(|topic| !seen.insert(*topic))) {
            self.problems.push(format!("topic {} is read twice; use the first stream or table again", self.topics[topic].name));
        }
        if seen.is_empty() {
            self.problems.push("it reads no topic".into());
        }
        for (id, store) in self.stores.iter().enumerate() {
            if self.global(id).is_none() && !self.subtopologies.iter().any(|part| part.stores.contains(&id)) {
                self.problems.push(format!("no processor uses store {}", store.name));
            }
        }
        if !self.problems.is_empty() {
            return Err(Error::new(ErrorKind::Topology, format!("invalid topology: {}", self.problems.join("; "))));
        }
        Ok(Topology { graph: Arc::new(self) })
    }

    fn remove_unused_decoders(&mut self) {
        for id in (0..self.nodes.len()).rev() {
            let mut children = std::mem::take(&mut self.nodes[id].children);
            children.retain(|child| !self.nodes[*child].is_unused());
            self.nodes[id].children = children;
        }
    }

    fn components(&self) -> Vec<Subtopology> {
        // Each node is labelled with the first node of its component.
        let mut labels: Vec<NodeId> = (0..self.nodes.len()).collect();
        let mut first_user = vec![None; self.stores.len()];
        for (id, node) in self.nodes.iter().enumerate() {
            let sharers = node.stores.iter().map(|store| *first_user[*store].get_or_insert(id));
            for other in sharers.chain(node.children.iter().copied()) {
                let (keep, replace) = (labels[id].min(labels[other]), labels[id].max(labels[other]));
                labels.iter_mut().filter(|label| **label == replace).for_each(|label| *label = keep);
            }
        }
        let firsts = (0..self.nodes.len()).filter(|id| labels[*id] == *id && !self.nodes[*id].is_unused());
        firsts.map(|first| self.subtopology((0..labels.len()).filter(|id| labels[*id] == first).collect())).collect()
    }

    fn subtopology(&self, nodes: Vec<NodeId>) -> Subtopology {
        let source = |id: &NodeId| if let NodeKind::Source(topic, _) = self.nodes[*id].kind { Some((topic, *id)) } else { None };
        let stores: BTreeSet<StoreId> = nodes.iter().flat_map(|id| self.nodes[*id].stores.iter().copied()).collect_by_insert();
        let mut stores: Vec<StoreId> = stores.into_iter().collect();
        // Caches are flushed in this order, so that an update reaches a downstream cache before that one is flushed.
        stores.sort_by_key(|store| self.stores[*store].emitter);
        Subtopology { sources: nodes.iter().filter_map(source).collect(), stores, nodes, ..Subtopology::default() }
    }
}

impl Node {
    fn is_unused(&self) -> bool {
        self.name.is_none() && self.children.is_empty()
    }
}

/// Why `name` cannot be part of a topic name or a file name.
pub(crate) fn name_problem(what: &str, name: &str) -> Option<String> {
    let legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    let valid = legal && (1..=249).contains(&name.len()) && name != "." && name != "..";
    let shown: String = name.chars().take(260).collect();
    (!valid).then(|| format!("invalid {what} name {shown:?}: use 1 to 249 ASCII letters, digits, `.`, `_` or `-`"))
}
