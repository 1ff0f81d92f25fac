//! The model. It keeps nothing but the input, and computes each stream and table from all of it. It does not use the library.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{
    ADVANCE_MS, Event, Fold, Join, Plan, REACH_MS, Step, WINDOW_MS, Window, combine, derived_key, expand, foreign_key, global_rows, keeps,
    window_key,
};

#[derive(Debug, Clone, Copy)]
pub(super) struct Item {
    pub(super) key: i64,
    pub(super) value: i64,
    time: i64,
}

type Rows = BTreeMap<i64, i64>;

pub(super) fn stream(plan: &Plan, node: usize, events: &[Event]) -> Vec<Item> {
    let of = |node| stream(plan, node, events).into_iter();
    let look_up = |join, it: Item, row: Option<i64>| {
        has_result(join, true, row.is_some()).then(|| Item { value: combine(Some(it.value), row), ..it })
    };
    match plan.nodes[node].step {
        Step::StreamInput(input) => {
            events.iter().filter(|it| it.input == input).map(|it| Item { key: it.key, value: it.value.unwrap(), time: it.time }).collect()
        }
        Step::Filter(parent) => of(parent).filter(|it| keeps(it.key, it.value)).collect(),
        Step::Branch(parent) => of(parent).filter(|it| keeps(it.key, it.value + 1)).collect(),
        Step::Map(parent) => of(parent).map(|it| Item { value: it.value + it.key + it.time % 2, ..it }).collect(),
        Step::FlatMap(parent) | Step::Async(parent) => {
            of(parent).flat_map(|it| expand(it.value).into_iter().map(move |value| Item { value, ..it })).collect()
        }
        Step::Rekey(parent) => of(parent).map(|it| Item { key: derived_key(it.key, it.value), ..it }).collect(),
        Step::Repartition(parent) => of(parent).collect(),
        Step::Merge(one, other) => of(one).chain(of(other)).collect(),
        Step::Number(parent) => {
            by_key(of(parent)).into_values().flat_map(|items| items.into_iter().zip(1..).map(|(it, value)| Item { value, ..it })).collect()
        }
        Step::StreamJoin(join, left, right) => join_streams(join, &Vec::from_iter(of(left)), &Vec::from_iter(of(right))),
        Step::Lookup(join, parent, rows) => {
            let row = |it: Item| table(plan, rows, &events[..events.partition_point(|event| event.time < it.time)]).remove(&it.key);
            of(parent).filter_map(|it| look_up(join, it, row(it))).collect()
        }
        Step::GlobalLookup(join, parent) => {
            of(parent).filter_map(|it| look_up(join, it, global_rows().remove(&derived_key(it.key, it.value)))).collect()
        }
        Step::Finals(window, how, parent) => {
            let finals = windows(window, how, of(parent)).into_iter();
            finals.map(|((_, start, end), it)| Item { value: combine(Some(it.value), Some(start + end)), ..it }).collect()
        }
        step => unreachable!("{step:?} is a table"),
    }
}

pub(super) fn table(plan: &Plan, node: usize, events: &[Event]) -> Rows {
    let (of, items) = (|node| table(plan, node, events), |node| stream(plan, node, events).into_iter());
    let aggregate = |how, items: Vec<Item>| by_key(items).into_iter().map(|(key, items)| (key, fold(how, &items))).collect();
    let joined = |join, key, left: Option<i64>, right: Option<i64>| {
        has_result(join, left.is_some(), right.is_some()).then(|| (key, combine(left, right)))
    };
    match plan.nodes[node].step {
        Step::TableInput(input) => {
            let latest = BTreeMap::from_iter(events.iter().filter(|it| it.input == input).map(|it| (it.key, it.value)));
            latest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
        }
        Step::Aggregate(how, parent) => aggregate(how, items(parent).collect()),
        Step::Cogroup(one, other) => aggregate(Fold::Sum, items(one).chain(items(other)).chain(items(other)).collect()),
        Step::Windows(window, how, parent) => {
            windows(window, how, items(parent)).into_iter().map(|((key, start, end), it)| (window_key(key, start, end), it.value)).collect()
        }
        Step::FilterRows(parent) => of(parent).into_iter().filter(|(key, value)| keeps(*key, *value)).collect(),
        Step::MapRows(parent) => of(parent).into_iter().map(|(key, value)| (key, value + 1)).collect(),
        Step::MapRowsWithKey(parent) => of(parent).into_iter().map(|(key, value)| (key, value + key % 10)).collect(),
        Step::Materialize(parent) | Step::Restream(parent) | Step::Suppress(parent) => of(parent),
        Step::Regroup(parent) => {
            let mut sums = Rows::new();
            of(parent).into_iter().for_each(|(key, value)| *sums.entry(derived_key(key, value)).or_default() += value);
            sums.into_iter().filter(|(_, sum)| *sum != 0).collect()
        }
        Step::TableJoin(join, left, right) => {
            let (left, right) = (of(left), of(right));
            left.keys().chain(right.keys()).filter_map(|key| joined(join, *key, left.get(key).copied(), right.get(key).copied())).collect()
        }
        Step::ForeignJoin(join, left, right) => {
            let right = of(right);
            of(left)
                .into_iter()
                .filter_map(|(key, it)| joined(join, key, Some(it), foreign_key(key, it).and_then(|it| right.get(&it).copied())))
                .collect()
        }
        step => unreachable!("{step:?} is a stream"),
    }
}

fn has_result(join: Join, left: bool, right: bool) -> bool {
    match join {
        Join::Inner => left && right,
        Join::Left => left,
        Join::Outer => left || right,
    }
}

fn join_streams(join: Join, lefts: &[Item], rights: &[Item]) -> Vec<Item> {
    let is_pair = |left: &Item, right: &Item| left.key == right.key && (-REACH_MS.0..=REACH_MS.1).contains(&(right.time - left.time));
    let mut results = Vec::new();
    for left in lefts {
        let pair = |right: &Item| Item { value: combine(Some(left.value), Some(right.value)), time: left.time.max(right.time), ..*left };
        results.extend(rights.iter().filter(|right| is_pair(left, right)).map(pair));
        if has_result(join, true, false) && !rights.iter().any(|right| is_pair(left, right)) {
            results.push(Item { value: combine(Some(left.value), None), ..*left });
        }
    }
    let lonely = rights.iter().filter(|right| has_result(join, false, true) && !lefts.iter().any(|left| is_pair(left, right)));
    results.extend(lonely.map(|right| Item { value: combine(None, Some(right.value)), ..*right }));
    results
}

/// The items of each key, in time order.
fn by_key(items: impl IntoIterator<Item = Item>) -> BTreeMap<i64, Vec<Item>> {
    let mut groups = BTreeMap::<i64, Vec<Item>>::new();
    items.into_iter().for_each(|it| groups.entry(it.key).or_default().push(it));
    groups.values_mut().for_each(|items| items.sort_by_key(|it| it.time));
    groups
}

fn fold(how: Fold, items: &[Item]) -> i64 {
    let values = items.iter().map(|it| it.value);
    match how {
        Fold::Max => values.max().unwrap(),
        Fold::Sum => values.sum(),
        Fold::Count => values.map(|_| 1).sum(),
    }
}

/// The result by key, start and end. It has the time of the window's last item.
fn windows(window: Window, how: Fold, items: impl IntoIterator<Item = Item>) -> BTreeMap<(i64, i64, i64), Item> {
    let mut results = BTreeMap::new();
    for (key, items) in by_key(items) {
        let aligned = |step: i64| {
            let starts = items.iter().flat_map(|it| it.time - WINDOW_MS..=it.time).filter(|start| start % step == 0);
            BTreeSet::from_iter(starts.map(|start| (start, start + WINDOW_MS)))
        };
        let (bounds, includes_end) = match window {
            Window::Tumbling => (aligned(WINDOW_MS), false),
            Window::Hopping => (aligned(ADVANCE_MS), false),
            Window::Sliding => {
                (items.iter().flat_map(|it| [it.time - WINDOW_MS, it.time + 1]).map(|at| (at, at + WINDOW_MS)).collect(), true)
            }
            Window::Session => {
                (items.chunk_by(|a, b| b.time - a.time <= WINDOW_MS).map(|run| (run[0].time, run[run.len() - 1].time)).collect(), true)
            }
        };
        for (start, end) in bounds {
            let inside = Vec::from_iter(items.iter().copied().filter(|it| (start..end + i64::from(includes_end)).contains(&it.time)));
            results.extend(inside.last().map(|last| ((key, start, end), Item { value: fold(how, &inside), ..*last })));
        }
    }
    results
}
