//! Compares each copy of a link with its source.

use std::collections::BTreeMap;

use milena_admin::link::{Finding, FindingKind, PartitionStatus};
use milena_engine::metadata::links::{CopiedState, Link, LinkState};
use milena_engine::planted::Planted;
use milena_engine::types::{Offset, PartitionIndex};
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};

use super::driver::{Depth, Driver};
use super::nodes::Action;
use super::observations::{CopyReport, Problem};
use super::source::{Connection, Route, SourceError, View, check};

const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;

/// By topic name and partition.
#[derive(Debug, Clone, Default)]
pub(super) struct Survey {
    pub(super) partitions: BTreeMap<(String, i32), Compared>,
    /// Why no partition has a source end.
    source_error: Option<SourceError>,
    /// The brokers of this cluster that did not report.
    node_errors: Vec<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Compared {
    pub(super) copy: Option<CopyReport>,
    /// The source's high watermark, read after `copy`, and its leader epoch.
    pub(super) source: Result<(i64, i32), SourceError>,
    /// Where the copied records end, once the link has ended.
    copied_end: Option<i64>,
}

impl Driver {
    pub(super) async fn survey(&mut self, link: &Link, view: Result<&View, &SourceError>, depth: Depth) -> Survey {
        let topics = self.node.image().linked_topics(&link.name);
        let mut survey = Survey { source_error: view.err().cloned(), ..Survey::default() };
        let mut copies = BTreeMap::new();
        if !link.state.is_finished() {
            let options_age_ms = self.options_read_at.take().and_then(|at| u32::try_from((self.node.monotonic() - at).as_millis()).ok());
            for response in self.nodes.call_all(link, &Action::Report { with_producers: depth == Depth::Full, options_age_ms }).await {
                response.1.iter().for_each(|reply| self.groups.on_deletions(response.0, reply.group_deletions));
                match response {
                    (id, Ok(reply)) => copies.extend(reply.copies.into_iter().map(|copy| ((copy.topic.clone(), copy.partition, id), copy))),
                    (_, Err(error)) => survey.node_errors.push(error),
                }
            }
        }
        let mut asked: BTreeMap<i32, Vec<(&str, PartitionIndex, i32)>> = BTreeMap::new();
        for (linked, (index, own)) in topics.iter().flat_map(|linked| linked.topic.partitions.iter().map(move |it| (linked, it))) {
            let (name, route) = (&*linked.topic.name, view.map_err(Clone::clone).and_then(|view| view.route(linked, *index)));
            route.iter().for_each(|Route { leader, epoch, .. }| asked.entry(*leader).or_default().push((name, *index, *epoch)));
            let copy = own.leader.and_then(|leader| copies.remove(&(name.to_owned(), index.get(), leader)));
            let (source, copied_end) = (route.and(Err(SourceError::NoLeader)), linked.copied_end(*index).map(Offset::get));
            survey.partitions.insert((name.to_owned(), index.get()), Compared { copy, source, copied_end });
        }
        if view.is_ok() {
            let listed = self.source().on_each(|id, connection| with_ends(connection, asked.remove(&id).unwrap_or_default())).await;
            for (key, source) in listed.into_iter().flatten() {
                self.known_ends.extend(source.as_ref().ok().map(|(end, _)| (key.clone(), (*end, self.node.monotonic()))));
                survey.partitions.entry(key).and_modify(|compared| compared.source = source);
            }
            if survey.partitions.values().any(|compared| compared.source.as_ref().is_err_and(SourceError::is_temporary)) {
                self.source().distrust_view();
            }
        }
        self.known_ends.retain(|key, _| survey.partitions.contains_key(key));
        survey
    }
}

type End = ((String, i32), Result<(i64, i32), SourceError>);

async fn with_ends(connection: &mut Connection, asked: Vec<(&str, PartitionIndex, i32)>) -> Vec<End> {
    let ends = list_offsets(connection, asked.clone(), LATEST).await;
    let named = |((topic, index, epoch), end): ((&str, PartitionIndex, i32), Result<Offset, _>)| {
        ((topic.to_owned(), index.get()), end.map(|end| (end.get(), epoch)))
    };
    asked.into_iter().zip(ends).map(named).collect()
}

/// `asked`: topics, partitions and their leader epochs. Returns one result for each, in that order.
pub(super) async fn list_offsets(
    connection: &mut Connection,
    asked: Vec<(&str, PartitionIndex, i32)>,
    timestamp: i64,
) -> Vec<Result<Offset, SourceError>> {
    if asked.is_empty() {
        return Vec::new();
    }
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for &(topic, index, current_leader_epoch) in &asked {
        let partition = ListOffsetsPartition { partition_index: index.get(), current_leader_epoch, timestamp, ..Default::default() };
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name: name.to_owned(), partitions, ..Default::default() });
    let request = ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() };
    let response = match connection.call(&request, 4..=7).await {
        Ok(response) => response,
        Err(error) => return vec![Err(error); asked.len()],
    };
    let found = response.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| ((topic.name.as_str(), it.partition_index), it)));
    let found: BTreeMap<_, _> = found.collect();
    let result = |(topic, index, _): (&str, PartitionIndex, i32)| {
        let found = found.get(&(topic, index.get())).ok_or(SourceError::NoLeader)?;
        check(found.error_code).map(|()| Offset(found.offset))
    };
    asked.into_iter().map(result).collect()
}

impl Compared {
    /// A lasting problem comes first. A paused link's copiers report nothing new.
    fn problem(&self, link: &Link) -> Option<Problem> {
        let own = match &self.copy {
            Some(CopyReport { divergence: Some(cause), .. }) => Some(Problem::lasting(cause)),
            Some(copy) => copy.problem.clone().filter(|problem| !problem.is_temporary || link.state != LinkState::Paused),
            None => (!link.state.is_finished()).then(|| Problem::temporary("the copy has no leader that responds")),
        };
        [self.source.clone().err().map(Problem::from), own].into_iter().flatten().min_by_key(|problem| problem.is_temporary)
    }
}

impl Survey {
    pub(super) fn statuses(&self, link: &Link) -> Vec<PartitionStatus> {
        let status = |((topic, partition), compared): (&(String, i32), &Compared)| {
            let (mut status, problem) = (PartitionStatus::default(), compared.problem(link));
            (status.topic, status.partition) = (topic.clone(), *partition);
            status.source_end = compared.source.as_ref().ok().map(|(end, _)| *end);
            status.copy_end = compared.copied_end.or(compared.copy.as_ref().map(|copy| copy.high_watermark));
            status.is_stopped = !link.state.is_finished() && problem.as_ref().is_some_and(|problem| !problem.is_temporary);
            let is_current = status.lag() == Some(0) && !status.is_stopped;
            status.lag_ms = if is_current { Some(0) } else { compared.copy.as_ref().and_then(|copy| copy.behind_ms) };
            status.problem = problem.map(|problem| problem.message);
            status
        };
        self.partitions.iter().map(status).collect()
    }

    pub(super) fn findings(&self, link: &Link) -> Vec<Finding> {
        if link.state.is_finished() {
            return self.left_behind(link);
        }
        let mut findings: Vec<Finding> = self.node_errors.iter().map(|error| Finding::new(FindingKind::Pending, error)).collect();
        findings.extend(self.source_error.clone().map(|error| Problem::from(error).finding(FindingKind::Stopped, "the source")));
        for ((topic, partition), compared) in &self.partitions {
            let is_told = |problem: &Problem| self.source_error.clone().map(Problem::from).as_ref() == Some(problem);
            let problem = compared.problem(link).filter(|problem| !is_told(problem));
            findings.extend(problem.map(|problem| problem.finding(FindingKind::Stopped, format_args!("{topic}-{partition}"))));
        }
        findings
    }

    /// The records that the source has beyond the copies of an ended link.
    fn left_behind(&self, link: &Link) -> Vec<Finding> {
        let kind = if link.state == LinkState::Promoted { FindingKind::Writes } else { FindingKind::Note };
        let unknown = self.source_error.iter().map(|error| format!("the source cannot be checked for later records: {error}"));
        let later = self.partitions.iter().filter_map(|((topic, partition), compared)| {
            let (copied, source) = (compared.copied_end?, compared.source.as_ref().ok()?.0);
            let message = format!("{topic}-{partition}: the source has offsets {copied} to {}, which were not copied", source - 1);
            (source > copied).then(|| Finding::new(kind, message))
        });
        unknown.map(|message| Finding::new(FindingKind::Note, message)).chain(later).collect()
    }

    /// Why the copies cannot replace the source yet, beyond [`Survey::findings`]. `earlier` shows whether the source is quiet.
    pub(super) fn obstacles(&self, earlier: &Self) -> Vec<Finding> {
        let obstacle = |(key, compared): (&(String, i32), &Compared)| {
            let (copy, (end, epoch)) = (compared.copy.as_ref()?, *compared.source.as_ref().ok()?);
            let before = earlier.partitions.get(key).and_then(|compared| compared.source.as_ref().ok()).map(|(end, _)| *end);
            let (kind, message) = match copy.open.first() {
                _ if before.is_none() => (FindingKind::Pending, "its end in the source has been read only once".to_owned()),
                _ if before != Some(end) => (FindingKind::Writes, "clients are writing to the source".to_owned()),
                _ if Planted::LinkPromotesEarly.is_on() => return None,
                _ if copy.end < end => (FindingKind::Pending, format!("the copy is {} offsets behind", end - copy.end)),
                _ if copy.end > end || copy.verified_epoch != Some(epoch) => {
                    (FindingKind::Pending, "the source's leader has not confirmed the copy yet".to_owned())
                }
                _ if !copy.is_replicated => (FindingKind::Pending, "the copy is not on all in-sync replicas yet".to_owned()),
                Some((producer, offset)) => {
                    (FindingKind::Pending, format!("producer {producer} has a transaction open in the source since offset {offset}"))
                }
                None => return None,
            };
            Some(Finding::new(kind, format!("{}-{}: {message}", key.0, key.1)))
        };
        self.partitions.iter().filter_map(obstacle).collect()
    }

    /// `None` unless every copy has reported.
    pub(super) fn copied_state(&self) -> Option<CopiedState> {
        let mut state = CopiedState { ends: BTreeMap::new(), max_producer_id: -1, max_coordinator_epoch: self.max_coordinator_epoch() };
        for ((topic, _), compared) in &self.partitions {
            let copy = compared.copy.as_ref()?;
            state.ends.entry(topic.clone()).or_default().push(copy.end);
            state.max_producer_id = state.max_producer_id.max(copy.max_producer_id.unwrap_or(-1));
        }
        Some(state)
    }

    /// The first copy with a producer ID that `is_ambiguous` accepts, and that ID.
    pub(super) fn lowest_producer(&self, is_ambiguous: impl Fn(i64) -> bool) -> Option<(&(String, i32), i64)> {
        self.partitions
            .iter()
            .find_map(|(key, compared)| Some((key, compared.copy.as_ref()?.min_producer_id.filter(|id| is_ambiguous(*id))?)))
    }

    /// -1 if no copy has a transaction marker.
    pub(super) fn max_coordinator_epoch(&self) -> i32 {
        self.partitions.values().filter_map(|compared| compared.copy.as_ref()?.max_coordinator_epoch).max().unwrap_or(-1)
    }
}
