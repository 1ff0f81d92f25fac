//! Adds the nodes, stores and internal topics of each DSL operator to the graph. Nothing here is generic.

use std::any::TypeId;
use std::sync::{Arc, Mutex};

use milena_support::lock;

use super::Materialized;
use crate::JoinWindows;
use crate::operator::aggregate::{Adder, Aggregate, Windowing};
use crate::operator::stream_join::{self, Emit, StreamJoin};
use crate::operator::suppress::{self, Since, Suppress};
use crate::operator::table::{self, Getter, JoinKind, Joiner, Regroup, Side, Transform};
use crate::operator::{EncodedSource, Partitioner, cloned, foreign_key, pass_through, sink, stateless};
use crate::store::Layout;
use crate::topology::{
    Graph, JoinSides, NodeId, NodeKind, Normalize, OperatorFactory, Rows, SourceFactory, StoreId, StoreSpec, SuppressedTable, TableInput,
    TableJoin, TopicId, TopicKind, WindowedAggregation, name_problem,
};

/// Leaves room for the application ID and the suffixes in topic and keyspace names.
const MAX_STORE_NAME: usize = 200;

#[derive(Clone, Default)]
pub(super) struct Builder(pub(super) Arc<Mutex<Graph>>);

/// A node whose output is a stream.
#[derive(Clone)]
pub(super) struct Stream {
    pub(super) builder: Builder,
    pub(super) node: NodeId,
    /// A node with the same records in encoded form, if they were just decoded from it.
    encoded: Option<NodeId>,
    /// For an encoded stream, the type of the values, unless they are in a format of this library.
    values: Option<TypeId>,
    /// The topics whose partitioning the records follow.
    sources: Vec<TopicId>,
    /// Whether a key may have changed since, so that records are not in their key's partition.
    pub(super) rekeyed: bool,
}

/// A node whose output is a table's changes.
#[derive(Clone)]
pub(super) struct Table {
    pub(super) changes: Stream,
    pub(super) getter: Getter,
    /// The stores that `getter` reads.
    stores: Vec<StoreId>,
    /// For a windowed aggregation, how long after its end a window closes.
    close_delay: Option<i64>,
    /// The stores of those aggregations.
    aggregations: Vec<StoreId>,
    /// Which of its rows a stream joins, if the application has stated that.
    rows: Option<Rows>,
}

impl Builder {
    pub(super) fn source(&self, topic: &str, partitioning_length: fn(&[u8]) -> usize, factory: SourceFactory) -> Stream {
        let mut graph = lock(&self.0);
        let (name, topic) = (graph.name("KSTREAM-SOURCE"), graph.topic(topic, TopicKind::External));
        graph.topics[topic].partitioning_length = Some(partitioning_length);
        let node = graph.add_node(Some(name), NodeKind::Source(topic, factory), &[], &[]);
        Stream { builder: self.clone(), node, encoded: None, values: None, sources: vec![topic], rekeyed: false }
    }

    /// `layout` has the shortest retention that the store's operator works with.
    pub(super) fn add_store(&self, options: &Materialized, mut layout: Layout) -> StoreId {
        let (mut graph, name) = (lock(&self.0), &options.name);
        let problem = match (&mut layout, options.retention) {
            _ if name.len() > MAX_STORE_NAME => Some(format!("a store name has {} bytes, but the limit is {MAX_STORE_NAME}", name.len())),
            _ if graph.store_named(name).is_ok() => Some(format!("two stores are named {name}")),
            (Layout::KeyValue, Some(_)) => Some(format!("store {name} has no windows, so it takes no retention")),
            (Layout::Window { retention, .. } | Layout::Session { retention, .. }, chosen) => {
                let needed = (*retention).max(1);
                *retention = chosen.unwrap_or(*retention);
                (*retention < needed).then(|| format!("store {name} needs a retention of at least {needed} ms for its windows"))
            }
            (Layout::KeyValue, None) => None,
        };
        graph.problems.extend(problem.or_else(|| name_problem("store", name)));
        let id = graph.stores.len();
        let changelog = options.logged.then(|| graph.topic(&format!("{name}-changelog"), TopicKind::Changelog(id)));
        changelog.iter().for_each(|topic| graph.topics[*topic].values.type_id = options.values);
        let Materialized { in_memory, cached, .. } = *options;
        let windows = match layout {
            Layout::KeyValue => None,
            Layout::Window { .. } => Some("windows".to_owned()),
            Layout::Session { .. } => Some("sessions".to_owned()),
        };
        graph.stores.push(StoreSpec {
            name: name.clone(),
            layout,
            in_memory,
            changelog,
            emitter: None,
            cached,
            is_eager: false,
            windows,
            history: None,
        });
        id
    }

    pub(super) fn report(&self, problem: Option<String>) {
        lock(&self.0).problems.extend(problem);
    }

    /// Warns if `operator`, which ignores null values, has `values` that are always null.
    pub(super) fn check_values(&self, values: Option<TypeId>, operator: &str) {
        if values == Some(TypeId::of::<()>()) {
            let warning = format!("{operator} ignores all its input, because values of type () are null; map them to a number first");
            lock(&self.0).warnings.push(warning);
        }
    }

    pub(super) fn assert_same(&self, other: &Self) {
        assert!(Arc::ptr_eq(&self.0, &other.0), "streams and tables of different StreamsBuilders cannot be combined");
    }
}

impl Stream {
    /// Adds an operator that keeps keys.
    pub(super) fn then(&self, prefix: &str, stores: &[StoreId], factory: OperatorFactory) -> Self {
        self.with_node(lock(&self.builder.0).add(prefix, &[self.node], stores, factory))
    }

    /// Adds an operator that reads this stream and `others`. Their topics need not have the same number of partitions.
    pub(super) fn merge(&self, others: &[Self], prefix: &str, stores: &[StoreId], factory: OperatorFactory) -> Self {
        others.iter().for_each(|other| self.builder.assert_same(&other.builder));
        let all = || [self].into_iter().chain(others);
        let node = lock(&self.builder.0).add(prefix, &Vec::from_iter(all().map(|stream| stream.node)), stores, factory);
        let sources = all().flat_map(|stream| stream.sources.iter().copied()).collect();
        Self { sources, rekeyed: all().any(|stream| stream.rekeyed), ..self.with_node(node) }
    }

    /// Adds a processor that may use the stores with the given names.
    pub(super) fn process(&self, prefix: &str, names: &[&str], factory: OperatorFactory) -> Self {
        let mut stores = Vec::new();
        for name in names {
            let mut graph = lock(&self.builder.0);
            match graph.store_named(name) {
                Ok(store) if graph.global(store).is_none() => stores.push(store),
                Ok(_) => {}
                Err(error) => graph.problems.push(error.to_string()),
            }
        }
        lock(&self.builder.0).processor_stores.extend(&stores);
        self.then(prefix, &stores, factory)
    }

    /// This stream of typed records in encoded form.
    pub(super) fn encoded(&self, encoder: fn() -> OperatorFactory, values: TypeId) -> Self {
        Self { values: Some(values), ..self.with_node(self.encoded.unwrap_or_else(|| self.add_hidden(encoder()))) }
    }

    /// This stream of typed records as `encoder` encodes it for one output topic.
    pub(super) fn encoded_by(&self, encoder: OperatorFactory) -> Self {
        Self { values: None, ..self.with_node(self.add_hidden(encoder)) }
    }

    /// Adds an async operator: a node that starts the calls, and one that forwards their results.
    pub(super) fn then_async(&self, prefix: &str, caller: OperatorFactory, receiver: OperatorFactory) -> Self {
        let caller = self.add_hidden(caller);
        lock(&self.builder.0).calls.push(caller);
        self.with_node(caller).then(prefix, &[], receiver)
    }

    /// This stream of encoded records in typed form.
    pub(super) fn decoded(&self, decoder: OperatorFactory) -> Self {
        Self { encoded: Some(self.node), ..self.with_node(self.add_hidden(decoder)) }
    }

    pub(super) fn sink(&self, topic: &str, partitioner: Partitioner) {
        let mut graph = lock(&self.builder.0);
        let (name, topic) = (graph.name("KSTREAM-SINK"), graph.topic(topic, TopicKind::External));
        graph.add_node(Some(name), NodeKind::Sink(topic, sink(topic, partitioner)), &[self.node], &[]);
    }

    /// Sends the encoded records through the internal topic `name`.
    pub(super) fn through(&self, name: &str, partitions: Option<i32>, partitioner: Partitioner) -> Self {
        let mut graph = lock(&self.builder.0);
        let topic = graph.topic(name, TopicKind::Repartition(partitions));
        graph.topics[topic].values.type_id = self.values;
        if let Partitioner::Key(length, keys) = partitioner {
            graph.topics[topic].partitioning_length = Some(length);
            graph.topics[topic].keys.type_id = Some(keys);
        }
        // Java numbers these nodes although it names them after the topic.
        drop([graph.name(""), graph.name("")]);
        graph.add_node(Some(format!("{name}-sink")), NodeKind::Sink(topic, sink(topic, partitioner)), &[self.node], &[]);
        let source = NodeKind::Source(topic, Arc::new(|| Box::<EncodedSource>::default()));
        let node = graph.add_node(Some(format!("{name}-source")), source, &[], &[]);
        Self { sources: vec![topic], rekeyed: false, ..self.with_node(node) }
    }

    /// Repartitions the encoded records through `<name>-repartition` if a key may have changed.
    pub(super) fn by_key(&self, name: &str, partitioner: Partitioner, keep_null_keys: bool) -> Self {
        if !self.rekeyed {
            return self.clone();
        }
        let filter = stateless(move |context, message| match message.encoded() {
            change if change.key.is_some() || keep_null_keys => context.forward(change),
            _ => context.drop_null(),
        });
        let filtered = self.then("KSTREAM-FILTER", &[], filter);
        lock(&self.builder.0).nodes[filtered.node].name = Some(format!("{name}-repartition-filter"));
        filtered.through(&format!("{name}-repartition"), None, partitioner)
    }

    /// Repartitions the encoded records for a join with `table`. It takes a number, because later generated names count it.
    pub(super) fn by_key_for(&self, table: &Table, partitioner: Partitioner, keep_null_keys: bool) -> Self {
        let repartitioned = self.by_key(&self.generate_name("KSTREAM-JOIN"), partitioner, keep_null_keys);
        table.changes.builder.assert_same(&self.builder);
        lock(&self.builder.0).name_after_join(repartitioned.sources[0], &self.sources, &table.stores);
        repartitioned
    }

    /// Requires the same number of partitions of this stream's topics and those of `others`.
    pub(super) fn copartition(&self, others: &[Self]) {
        others.iter().for_each(|other| self.builder.assert_same(&other.builder));
        lock(&self.builder.0).copartitioned.push([self].into_iter().chain(others).flat_map(|stream| stream.sources.clone()).collect());
    }

    pub(super) fn materialize(&self, prefix: &str, options: &Materialized) -> Table {
        let store = self.builder.add_store(options, Layout::KeyValue);
        self.copartition(&[]);
        self.then(prefix, &[store], table::materialize(store)).emitting(store, None)
    }

    /// Materializes the encoded records of a stream that is partitioned by key.
    pub(super) fn materialize_stream(&self, options: &Materialized) -> Table {
        lock(&self.builder.0).to_table_sources.extend(&self.sources);
        self.materialize("KSTREAM-TOTABLE", options)
    }

    /// Materializes the encoded records of a source.
    pub(super) fn materialize_input(&self, options: &Materialized, normalize: Normalize) -> Table {
        let table = self.materialize("KTABLE-SOURCE", options);
        lock(&self.builder.0).table_inputs.push(TableInput { topic: self.sources[0], node: self.node, store: table.stores[0], normalize });
        table
    }

    /// Joins two encoded streams that are partitioned by key.
    pub(super) fn join(&self, right: &Self, kind: JoinKind, windows: JoinWindows, options: &Materialized, emit: Emit) -> Self {
        self.copartition(std::slice::from_ref(right));
        self.builder.report(options.retention.map(|_| format!("join {} takes its retention from its windows", options.name)));
        self.builder.report(windows.grace.problem(&options.name));
        let layout = Layout::Window { retention: (windows.before + windows.after + windows.grace.millis()).max(1), needed: 0, size: 0 };
        let add = |suffix, layout, values| {
            self.builder.check_values(values, &format!("a side of join {}", options.name));
            self.builder.add_store(&Materialized { retention: None, values, ..options.with_suffix(suffix) }, layout)
        };
        let (this, other, shared) = match kind {
            JoinKind::Inner => ("this-join-store", "other-join-store", None),
            JoinKind::Left => ("this-join-store", "outer-other-join-store", Some("left-shared-join-store")),
            JoinKind::Outer => ("outer-this-join-store", "outer-other-join-store", Some("outer-shared-join-store")),
        };
        let stores = (add(this, layout, self.values), add(other, layout, right.values));
        lock(&self.builder.0).stream_joins.push(JoinSides { store: stores.0, left: self.sources.clone(), right: right.sources.clone() });
        let unmatched = shared.map(|suffix| add(suffix, Layout::KeyValue, None));
        let left = self.then("KSTREAM-JOINTHIS", &[], stream_join::input(Side::Left));
        let right = right.then("KSTREAM-JOINOTHER", &[], stream_join::input(Side::Right));
        let all_stores = Vec::from_iter([stores.0, stores.1].into_iter().chain(unmatched));
        left.merge(&[right], "KSTREAM-JOIN", &all_stores, cloned(StreamJoin::new(kind, windows, stores, unmatched, emit)))
    }

    /// Adds an operator that looks up this stream's keys in `table`.
    pub(super) fn join_table(&self, prefix: &str, table: &Table, factory: OperatorFactory) -> Self {
        self.copartition(std::slice::from_ref(&table.changes));
        self.builder.report(table.rows.is_none().then(|| table.unstated_rows()));
        let join = TableJoin {
            rows: table.rows.unwrap_or(Rows::Latest),
            streams: self.sources.clone(),
            tables: table.changes.sources.clone(),
            stores: table.stores.clone(),
        };
        lock(&self.builder.0).table_joins.push(join);
        self.then(prefix, &table.stores, factory)
    }

    fn generate_name(&self, prefix: &str) -> String {
        lock(&self.builder.0).name(prefix)
    }

    fn add_hidden(&self, factory: OperatorFactory) -> NodeId {
        lock(&self.builder.0).add_node(None, NodeKind::Processor(factory), &[self.node], &[])
    }

    fn with_node(&self, node: NodeId) -> Self {
        Self { node, encoded: None, ..self.clone() }
    }

    /// Makes this node the one that forwards the updates of `store`.
    fn emitting(self, store: StoreId, close_delay: Option<i64>) -> Table {
        lock(&self.builder.0).stores[store].emitter = Some(self.node);
        let aggregations = Vec::from_iter(close_delay.map(|_| store));
        Table {
            changes: Self { values: None, ..self },
            getter: table::store_getter(store),
            stores: vec![store],
            close_delay,
            aggregations,
            rows: None,
        }
    }
}

/// Aggregates encoded streams into one store. More than one input is a cogroup.
pub(super) fn aggregate(inputs: Vec<(Stream, Adder)>, partitioner: Partitioner, windowing: &Windowing, options: &Materialized) -> Table {
    let (builder, is_cogroup) = (inputs[0].0.builder.clone(), inputs.len() > 1);
    inputs.iter().for_each(|(stream, _)| builder.assert_same(&stream.builder));
    builder.report(windowing.problem(&options.name));
    let store = builder.add_store(options, windowing.layout());
    lock(&builder.0).stores[store].windows = windowing.shape();
    let add_input = |(index, (stream, add)): (usize, (Stream, Adder))| {
        builder.check_values(stream.values.filter(|_| !windowing.takes_null_values()), &format!("aggregation {}", options.name));
        // Numbered before the repartition nodes, as in Java.
        let name = stream.generate_name(if is_cogroup { "COGROUPKSTREAM-AGGREGATE" } else { "KSTREAM-AGGREGATE" });
        let topic = if is_cogroup { format!("{}-{index}", options.name) } else { options.name.clone() };
        let stream = stream.by_key(&topic, partitioner, false);
        let operator = NodeKind::Processor(cloned(Aggregate::new(store, windowing.clone(), add)));
        let node = lock(&builder.0).add_node(Some(name), operator, &[stream.node], &[store]);
        if windowing.close_delay().is_some() {
            lock(&builder.0).windowed.push(WindowedAggregation { node, store, includes_end: windowing.includes_end() });
        }
        stream.with_node(node)
    };
    let mut others: Vec<Stream> = inputs.into_iter().enumerate().map(add_input).collect();
    let first = others.remove(0);
    first.copartition(&others);
    let output = if is_cogroup { first.merge(&others, "COGROUPKSTREAM-MERGE", &[], pass_through()) } else { first };
    output.emitting(store, windowing.close_delay())
}

impl Table {
    pub(super) fn with_rows(self, rows: Rows) -> Self {
        Self { rows: Some(rows), ..self }
    }

    fn unstated_rows(&self) -> String {
        format!(
            "a stream joins table {}, which does not say which rows a record sees; call `latest_rows()` on the table for the rows that it \
             has when the record is processed, as for reference data, or `in_event_time(history)` for the row as of the record's \
             timestamp, as for prices",
            lock(&self.changes.builder.0).stores[self.stores[0]].name
        )
    }

    pub(super) fn transform(&self, prefix: &str, transform: Transform, is_filter: bool) -> Self {
        let changes = self.changes.then(prefix, &[], table::transform(transform.clone(), is_filter));
        lock(&changes.builder.0).has_table_filter |= is_filter;
        Self { changes, getter: table::transform_getter(self.getter.clone(), transform), ..self.clone() }
    }

    pub(super) fn materialize(&self, options: &Materialized) -> Self {
        Self {
            close_delay: self.close_delay,
            aggregations: self.aggregations.clone(),
            rows: self.rows,
            ..self.changes.materialize("KTABLE-MATERIALIZE", options)
        }
    }

    /// Without a `delay`, until each window closes.
    pub(super) fn suppress(&self, delay: Option<i64>, options: &Materialized) -> Self {
        let builder = &self.changes.builder;
        let unknown = delay.or(self.close_delay).is_none();
        builder.report(unknown.then(|| format!("{} waits for windows to close, but follows no windowed aggregation", options.name)));
        let store = builder.add_store(&Materialized { values: None, ..options.clone() }, Layout::KeyValue);
        let includes_end = lock(&builder.0).windowed.iter().any(|it| it.includes_end && self.aggregations.contains(&it.store));
        let since = match delay {
            Some(_) => Since::FirstUpdate,
            None if includes_end => Since::InclusiveWindowEnd,
            None => Since::WindowEnd,
        };
        let aggregations = if delay.is_some() { Vec::new() } else { self.aggregations.clone() };
        let operator = Suppress::new(store, since, delay.or(self.close_delay).unwrap_or(0), aggregations);
        let changes = self.changes.then("KTABLE-SUPPRESS", &[store], cloned(operator));
        lock(&builder.0).suppressed_tables.push(SuppressedTable { node: changes.node, store, upstream: self.stores[0] });
        // The delay counts from the first update, which a cache would replace.
        lock(&builder.0).order_sensitive.extend(delay.map(|_| changes.node));
        lock(&builder.0).window_suppressions.extend(delay.is_none().then_some(changes.node));
        Self {
            changes,
            getter: suppress::getter(self.getter.clone(), store),
            stores: [&self.stores[..], &[store]].concat(),
            close_delay: self.close_delay,
            aggregations: self.aggregations.clone(),
            rows: self.rows,
        }
    }

    /// Declares that the final results of this aggregation do not depend on the order of its records.
    pub(super) fn commutative(self) -> Self {
        lock(&self.changes.builder.0).commutative.extend(&self.stores);
        self
    }

    pub(super) fn to_stream(&self) -> Stream {
        let stream = self.changes.then("KTABLE-TOSTREAM", &[], pass_through());
        lock(&stream.builder.0).table_streams.push(stream.node);
        stream
    }

    pub(super) fn regroup(&self, select: Regroup) -> Stream {
        self.changes.then("KTABLE-SELECT", &[], table::regroup(select))
    }

    pub(super) fn join(&self, right: &Self, kind: JoinKind, joiner: Joiner) -> Self {
        self.changes.copartition(std::slice::from_ref(&right.changes));
        let side = |prefix, side: Side| {
            let (this, other) = side.order(self, right);
            this.changes.then(prefix, &other.stores, table::join(kind, side, other.getter.clone(), joiner.clone()))
        };
        let changes = if self.changes.sources.iter().any(|topic| right.changes.sources.contains(topic)) {
            let tables = (self.getter.clone(), right.getter.clone());
            let join = table::RelatedJoin { kind, tables, joiner: joiner.clone(), pending: Default::default() };
            let left = self.changes.then("KTABLE-JOINTHIS", &[], stream_join::input(Side::Left));
            let other = right.changes.then("KTABLE-JOINOTHER", &[], stream_join::input(Side::Right));
            left.merge(&[other], "KTABLE-MERGE", &[&self.stores[..], &right.stores].concat(), cloned(join))
        } else {
            side("KTABLE-JOINTHIS", Side::Left).merge(&[side("KTABLE-JOINOTHER", Side::Right)], "KTABLE-MERGE", &[], pass_through())
        };
        Self {
            changes,
            getter: table::join_getter(kind, self.getter.clone(), right.getter.clone(), joiner),
            stores: [&self.stores[..], &right.stores].concat(),
            close_delay: self.close_delay.zip(right.close_delay).map(|(left, right)| left.max(right)),
            aggregations: [&self.aggregations[..], &right.aggregations].concat(),
            rows: self.rows.filter(|_| self.rows == right.rows),
        }
    }

    pub(super) fn join_foreign(&self, right: &Self, join: ForeignJoin, options: &Materialized) -> Self {
        let (ForeignJoin { kind, extract, partitioner, joiner }, name) = (join, &options.name);
        self.changes.builder.assert_same(&right.changes.builder);
        let store = self.changes.builder.add_store(&options.with_suffix("subscription-store"), Layout::KeyValue);
        let subscriptions =
            self.changes.then("KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION", &[], foreign_key::subscribe(kind, extract.clone()));
        // The resolver compares each response with the left table's current value.
        lock(&self.changes.builder.0).order_sensitive.push(subscriptions.node);
        let subscriptions = subscriptions.through(&format!("{name}-subscription-registration-topic"), None, partitioner);
        subscriptions.copartition(std::slice::from_ref(&right.changes));
        let register = foreign_key::register(store, right.getter.clone());
        let first = subscriptions.then("KTABLE-FK-JOIN-SUBSCRIPTION-PROCESSOR", &[&right.stores[..], &[store]].concat(), register);
        let later = right.changes.then("KTABLE-FK-JOIN-SUBSCRIPTION-PROCESSOR", &[store], foreign_key::notify(store));
        let responses = first.merge(&[later], "KTABLE-MERGE", &[], pass_through());
        let responses = responses.through(&format!("{name}-subscription-response-topic"), None, Partitioner::InValue);
        lock(&self.changes.builder.0).foreign_key_topics.extend([subscriptions.sources[0], responses.sources[0]]);
        let output = self.changes.builder.add_store(options, Layout::KeyValue);
        let resolve = foreign_key::resolve(kind, self.getter.clone(), extract, joiner, output);
        responses.copartition(std::slice::from_ref(&self.changes));
        let results = responses.then("KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-RESOLVER", &self.stores, resolve);
        results.then("KTABLE-FK-JOIN-OUTPUT", &[output], table::materialize(output)).emitting(output, None)
    }
}

pub(super) struct ForeignJoin {
    pub(super) kind: JoinKind,
    /// Gives the foreign key of a left row.
    pub(super) extract: Transform,
    /// That of the right table's keys.
    pub(super) partitioner: Partitioner,
    pub(super) joiner: Joiner,
}

/// Aggregates the output of [`Table::regroup`].
pub(super) fn aggregate_table(regrouped: &Stream, partitioner: Partitioner, [add, subtract]: [Adder; 2], options: &Materialized) -> Table {
    let store = regrouped.builder.add_store(options, Layout::KeyValue);
    let stream = regrouped.through(&format!("{}-repartition", options.name), None, partitioner);
    stream.then("KTABLE-AGGREGATE", &[store], table::aggregate(store, add, subtract)).emitting(store, None).commutative()
}
