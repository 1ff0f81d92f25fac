//! Records with the offsets how the internal topics are to be read, and refuses a topology that would misread or abandon them.
//!
//! - `windows=HASH:TEXT,...` describes the windows of each changelog of the task that has some.
//! - `keys=codec` or `keys=own` says how the keys of the offset's repartition topic are encoded.
//! - `left=HASH:HASH,...` has the left changelog of each join of two streams, and the inputs from which that side stems.
//! - `holds=HASH:HASH,...` has the changelog of each suppression that holds results, and that of the table before it.
//!
//! What the offsets do not record is adopted.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::TopicPartition;
use milena_client::admin::GroupOffset;
use milena_support::ByInsert;

use super::topics::reset_command;
use super::usage::{self, hash};
use crate::task::{Environment, Task};
use crate::topology::{JoinSides, StoreId, Subtopology, TopicId};
use crate::{Error, ErrorKind, Result};

const WINDOWS: &str = "windows";
const KEYS: &str = "keys";
const LEFT: &str = "left";
const HOLDS: &str = "holds";
const NO_WINDOWS: &str = "no windows";
/// A longer field is left out, so that the metadata stays within its limit.
const MAX_WINDOWS_BYTES: usize = 600;
const MAX_JOINS: usize = 8;

type Committed = BTreeMap<TopicPartition, GroupOffset>;

/// The fields for the offsets in the `source` of `part` that stay the same while its task runs.
pub(super) fn fields(environment: &Environment, part: &Subtopology, source: TopicId) -> String {
    let entry =
        |store: &StoreId| Some(format!("{}:{}", hash(changelog(environment, *store)?), environment.graph.stores[*store].windows.as_ref()?));
    let windows = format!(";{WINDOWS}={}", Vec::from_iter(part.stores.iter().filter_map(entry)).join(","));
    let windows = if part.stores.is_empty() || windows.len() > MAX_WINDOWS_BYTES { "" } else { &windows };
    let joins = environment.graph.stream_joins.iter().filter(|join| part.stores.contains(&join.store));
    let side = |join: &JoinSides| Some(format!("{}:{}", hash(changelog(environment, join.store)?), origin(environment, &join.left)));
    let left = usage::list_field(LEFT, joins.filter_map(side).take(MAX_JOINS));
    match environment.graph.is_internal(source) {
        true => format!("{windows}{left};{KEYS}={}", key_encoding(environment, source)),
        false => format!("{windows}{left}"),
    }
}

/// The field for the next commit.
pub(super) fn held_results(task: &Task) -> String {
    let environment = &task.environment;
    let holding = environment.graph.suppressed_tables.iter();
    let holding = holding.filter(|table| task.operators[table.node].as_ref().is_some_and(|operator| operator.borrow().holds_results()));
    let name = |store| changelog(environment, store).map(hash);
    usage::list_field(HOLDS, holding.filter_map(|table| Some(format!("{}:{}", name(table.store)?, name(table.upstream)?))))
}

/// Whether the unused `changelog` has the results that a suppression held for a table which the topology still has.
pub(super) fn holds_results(environment: &Environment, changelog: &str, committed: &Committed) -> bool {
    let current = committed.iter().filter(|(partition, _)| environment.reads(partition.topic()));
    let mut tables = current.filter_map(|(_, offset)| usage::entry(&offset.metadata, HOLDS, changelog));
    tables.any(|table| environment.topics.iter().any(|topic| hash(topic) == table))
}

/// Fails if the windows of a store or the key codec of a repartition topic have changed.
pub(super) fn check(environment: &Environment, committed: &Committed) -> Result<()> {
    let (graph, reset) = (&environment.graph, reset_command(environment));
    for (partition, offset) in committed {
        let Some(source) = graph.inputs().find(|input| environment.topics[*input] == partition.topic()) else { continue };
        let (topic, now) = (partition.topic(), key_encoding(environment, source));
        if usage::field(&offset.metadata, KEYS).is_some_and(|then| then != now) && !environment.config.abandons(topic) {
            return Err(Error::new(
                ErrorKind::Topology,
                format!(
                    "the topology adds or removes the internal_key_codec of {topic}, which moves keys away from their state and changes \
                     the encoding of unprocessed records. Undo the edit, or run {reset}. If both encodings give the same bytes, name the \
                     topic in StreamsConfig::abandon_topic or milena.abandon.topics"
                ),
            ));
        }
        for (id, store) in graph.stores.iter().enumerate().filter(|_| usage::field(&offset.metadata, WINDOWS).is_some()) {
            let Some(changelog) = changelog(environment, id).filter(|changelog| usage::logs_to(&offset.metadata, changelog)) else {
                continue;
            };
            let then = usage::entry(&offset.metadata, WINDOWS, changelog).unwrap_or(NO_WINDOWS);
            let now = store.windows.as_deref().unwrap_or(NO_WINDOWS);
            if then != now {
                return Err(Error::new(
                    ErrorKind::Topology,
                    format!(
                        "store {} was written with {then}, and the topology now has {now}. Undo the edit, or run {reset}. To start with \
                         an empty store instead, give it a new name, and name {changelog} in StreamsConfig::abandon_topic or \
                         milena.abandon.topics",
                        store.name
                    ),
                ));
            }
        }
    }
    Ok(())
}

/// Fails if a table has another topic than its rows came from, or if the sides of a join have been exchanged.
pub(super) fn check_inputs(environment: &Environment, committed: &Committed) -> Result<()> {
    let graph = &environment.graph;
    let kept = |store| changelog(environment, store).filter(|changelog| !environment.config.abandons(changelog));
    let refuse = |store: StoreId, changelog: &str, problem: String| {
        let message = format!(
            "store {} {problem}. Undo the edit, or run {}. If its records are still valid, name {changelog} in \
             StreamsConfig::abandon_topic or milena.abandon.topics",
            graph.stores[store].name,
            reset_command(environment)
        );
        Err(Error::new(ErrorKind::Topology, message))
    };
    for table in &graph.table_inputs {
        let (Some(changelog), topic) = (kept(table.store), environment.topics[table.topic].as_str()) else { continue };
        let previous = usage::inputs_of(changelog, committed);
        let is_former_input = |input: &&&str| !environment.reads(input) && !super::edits::is_repartition(environment, input);
        if let Some(former) = previous.iter().find(is_former_input).filter(|_| !previous.contains(&topic)) {
            return refuse(table.store, changelog, format!("has the rows of {former}, and would now add those of {topic}"));
        }
    }
    for join in &graph.stream_joins {
        let Some(changelog) = kept(join.store) else { continue };
        let (left, right) = (origin(environment, &join.left), origin(environment, &join.right));
        if left != right && committed.values().any(|offset| usage::entry(&offset.metadata, LEFT, changelog) == Some(&right)) {
            return refuse(join.store, changelog, "has the records of the stream that is now the join's right side".to_owned());
        }
    }
    Ok(())
}

/// A hash of the inputs from which the records of `sources` stem.
fn origin(environment: &Environment, sources: &[TopicId]) -> String {
    let graph = &environment.graph;
    let inputs = graph.inputs().filter(|input| !graph.is_internal(*input) && sources.iter().any(|it| graph.stems_from(*it, *input)));
    let names = BTreeSet::by_insert(inputs.map(|input| environment.topics[input].as_str()));
    hash(&Vec::from_iter(names).join(","))
}

fn changelog(environment: &Environment, store: StoreId) -> Option<&str> {
    environment.graph.stores[store].changelog.map(|topic| environment.topics[topic].as_str())
}

fn key_encoding(environment: &Environment, topic: TopicId) -> &'static str {
    if environment.graph.topics[topic].has_key_codec { "codec" } else { "own" }
}
