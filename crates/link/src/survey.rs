//! Compares each copy of a link with its source.

use std::collections::{BTreeMap, BTreeSet};

use milena_engine::journal::Key;
use milena_engine::link::loss::{CopyHistory, GROWTH_MEMORY, Growth, Reading};
use milena_engine::link::readiness::{self, BelowMinIsr, Obstacle, Pair};
use milena_engine::metadata::links::{CopiedState, Link, LinkState, LinkedTopic};
use milena_engine::types::{Monotonic, Offset, PartitionIndex};
use milena_reports::link::{Finding, FindingKind, PartitionStatus};
use milena_support::CollectByInsert;

use super::driver::{Depth, Driver};
use super::lookup::{LATEST, Place, list_offsets};
use super::losses::millis;
use super::nodes::Action;
use super::observations::{CopyReport, Problem};
use super::source::{Connection, Route, SourceError, View};

/// By topic name and partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Survey {
    pub(crate) partitions: BTreeMap<(String, i32), Compared>,
    /// Why no partition has a source end.
    source_error: Option<SourceError>,
    /// The brokers of this cluster that did not report.
    node_errors: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Compared {
    pub(crate) copy: Option<CopyReport>,
    /// The source's high watermark, read after `copy`, and its leader epoch.
    pub(crate) source: Result<(i64, i32), SourceError>,
    /// Where the copied records end, once the link has ended.
    copied_end: Option<i64>,
    /// Where the oldest transaction begins that a failover has aborted.
    first_aborted: Option<i64>,
    /// Why the partition was not copied any more.
    divergence: Option<String>,
    below_min_isr: Option<BelowMinIsr>,
    key: Key,
    /// Why the source's topic could not be copied when it was last seen, as the metadata has it.
    stored_stop: Option<String>,
    remembered: Remembered,
}

/// What the driver keeps of a partition between rounds.
#[derive(Debug, Default)]
pub(crate) struct History {
    copy: CopyHistory,
    growth: Growth,
    is_unlisted: bool,
}

/// What this round and the earlier ones show together.
#[derive(Debug, Clone, Default)]
struct Remembered {
    source_end: Option<i64>,
    /// The time since the copy was last known to be complete.
    behind_ms: Option<u64>,
    complete_at: Option<Monotonic>,
    stop: Option<String>,
    /// The source's end has moved since the failover, and recently.
    is_written: bool,
    /// The source did not list the topic at the last contact.
    is_unlisted: bool,
}

impl Driver {
    pub(crate) async fn survey(&mut self, link: &Link, view: Result<&View, &SourceError>, depth: Depth) -> Survey {
        let began_at = self.node.monotonic();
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
        let mut asked: BTreeMap<i32, Vec<Place<'_>>> = BTreeMap::new();
        for (linked, (index, own)) in topics.iter().flat_map(|linked| linked.topic.partitions.iter().map(move |it| (linked, it))) {
            let name = &*linked.topic.name;
            // Once the link has ended, the source's end of a stopped partition shows what was left behind.
            let locate = if link.state.is_finished() { View::leader } else { View::route };
            let route = view.map_err(Clone::clone).and_then(|view| locate(view, linked, *index));
            route.iter().for_each(|Route { leader, epoch, .. }| asked.entry(*leader).or_default().push((name, *index, *epoch)));
            let copy = own.leader.and_then(|leader| copies.remove(&(name.to_owned(), index.get(), leader)));
            let compared = Compared {
                copy,
                source: route.and(Err(SourceError::NoLeader)),
                copied_end: linked.copied_end(*index).map(Offset::get),
                first_aborted: linked.first_aborted(*index).map(Offset::get),
                divergence: linked.divergence(*index).map(str::to_owned),
                below_min_isr: view.ok().and_then(|view| self.below_min_isr(view, linked, *index)),
                key: Key { topic: linked.topic.id, partition: *index },
                stored_stop: linked.stop().map(str::to_owned),
                remembered: Remembered::default(),
            };
            survey.partitions.insert((name.to_owned(), index.get()), compared);
        }
        if view.is_ok() {
            let listed = self.source().on_each(|id, connection| with_ends(connection, asked.remove(&id).unwrap_or_default())).await;
            for (key, source) in listed.into_iter().flatten() {
                survey.partitions.entry(key).and_modify(|compared| compared.source = source);
            }
            if survey.partitions.values().any(|compared| compared.source.as_ref().is_err_and(SourceError::is_temporary)) {
                self.source().distrust_view();
            }
        }
        self.remember(link, &mut survey, began_at);
        survey
    }

    /// Adds the survey to the histories, and their results to the survey.
    fn remember(&mut self, link: &Link, survey: &mut Survey, began_at: Monotonic) {
        let now = self.node.monotonic();
        let has_source = survey.has_source();
        let mut earlier = std::mem::take(&mut self.histories);
        for compared in survey.partitions.values_mut() {
            let mut history = earlier.remove(&compared.key).unwrap_or_default();
            let source_end = compared.source.as_ref().ok().map(|(end, _)| *end);
            if link.state == LinkState::FailedOver {
                compared.remembered.is_written = source_end.is_some_and(|end| history.growth.add(now, end));
            } else if !link.state.is_finished() {
                history.copy.add(Reading {
                    at: began_at,
                    source_end,
                    may_hide_records: compared.below_min_isr.is_some(),
                    copy_end: compared.copy.as_ref().map(|copy| copy.high_watermark),
                    stop: compared.stop(has_source),
                });
                if has_source {
                    history.is_unlisted = compared.source == Err(SourceError::Deleted);
                }
                compared.remembered.is_unlisted = history.is_unlisted;
                compared.remembered.source_end = history.copy.source_end;
                compared.remembered.behind_ms = history.copy.complete_at.map(|at| millis(now - at).max(1));
                compared.remembered.complete_at = history.copy.complete_at;
                compared.remembered.stop.clone_from(&history.copy.stop);
            }
            self.histories.insert(compared.key, history);
        }
    }

    fn below_min_isr(&self, view: &View, linked: &LinkedTopic, index: PartitionIndex) -> Option<BelowMinIsr> {
        let partition = view.original(linked).ok()?.partitions.get(usize::try_from(index.get()).ok()?)?;
        let minimum = *self.min_insync_replicas.get(&*linked.topic.name)?;
        readiness::below_min_isr(partition.isr_nodes.len(), partition.replica_nodes.len(), minimum)
    }
}

type End = ((String, i32), Result<(i64, i32), SourceError>);

async fn with_ends(connection: &mut Connection, asked: Vec<Place<'_>>) -> Vec<End> {
    let ends = list_offsets(connection, &asked, LATEST).await;
    let named =
        |((topic, index, epoch), end): (Place<'_>, Result<Offset, _>)| ((topic.to_owned(), index.get()), end.map(|end| (end.get(), epoch)));
    asked.into_iter().zip(ends).map(named).collect()
}

impl Compared {
    /// The copy has every record that the source had at this time.
    pub(crate) fn complete_at(&self) -> Option<Monotonic> {
        self.remembered.complete_at
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.remembered.stop.is_some()
    }

    pub(crate) fn has_no_lag(&self) -> bool {
        self.copy.as_ref().zip(self.source.as_ref().ok()).is_some_and(|(copy, (end, _))| copy.high_watermark >= *end)
    }

    /// Why this copy needs an operator. A failure of the whole source is not the copy's own.
    fn stop(&self, has_source: bool) -> Option<String> {
        let of_source = match &self.source {
            Ok(_) => None,
            Err(error) if has_source && !error.is_temporary() => Some(error.to_string()),
            Err(_) => self.stored_stop.clone().or_else(|| self.divergence.clone()),
        };
        let of_copy = |copy: &CopyReport| {
            let lasting = copy.problem.as_ref().filter(|problem| !problem.is_temporary && has_source);
            copy.divergence.clone().or_else(|| lasting.map(|problem| problem.message.clone()))
        };
        of_source.or_else(|| self.copy.as_ref().and_then(of_copy))
    }

    /// `None` if nothing shows how far the copy is behind.
    fn lag_ms(&self, status: &PartitionStatus) -> Option<u64> {
        if status.lag() == Some(0) && !status.is_stopped && self.below_min_isr.is_none() {
            return Some(0);
        }
        // The leader falls back on the timestamp of its newest record, which is only an estimate.
        let estimate = self.copy.as_ref().and_then(|copy| copy.behind_ms).filter(|ms| *ms > 0 && self.source.is_ok());
        self.remembered.behind_ms.or(estimate)
    }

    /// A lasting problem comes first. A paused link's copiers report nothing new.
    fn problem(&self, link: &Link) -> Option<Problem> {
        let own = match &self.copy {
            Some(CopyReport { divergence: Some(cause), .. }) => Some(Problem::lasting(cause)),
            Some(copy) => copy.problem.clone().filter(|problem| !problem.is_temporary || link.state != LinkState::Paused),
            None => (!link.state.is_finished()).then(|| Problem::temporary("the copy has no leader that responds")),
        };
        let hidden = self.below_min_isr.map(Problem::temporary);
        let stop = self.remembered.stop.as_ref().map(Problem::lasting);
        [stop, self.source.clone().err().map(Problem::from), own, hidden].into_iter().flatten().min_by_key(|problem| problem.is_temporary)
    }

    /// What only the source has once the link has ended, or why that is unknown. The flag is set if it has later records.
    fn left_behind(&self) -> Option<(bool, String)> {
        let copied_end = self.copied_end?;
        let source_end = match &self.source {
            Ok((end, _)) => *end,
            Err(error) => return Some((false, format!("unchecked, so the source may have records that were not copied: {error}"))),
        };
        let missing = readiness::left_behind(copied_end, self.first_aborted, source_end);
        let mut parts = Vec::new();
        if let Some(missing) = &missing {
            let fate = match self.first_aborted {
                Some(_) => "were not copied or belong to transactions that the failover aborted",
                None => "were not copied",
            };
            parts.push(format!("the source has offsets {} to {}, which {fate}", missing.start, missing.end - 1));
        }
        if source_end < copied_end {
            parts.push(format!("the source ends at offset {source_end}, before the copy, so its records may differ"));
        }
        parts.extend(self.divergence.iter().map(|cause| {
            let cause = cause.split_once("; ").map_or(cause.as_str(), |(cause, _remedy)| cause);
            format!("the copy had stopped because {cause}, and `milena link verify` finds the earlier offsets that differ")
        }));
        (!parts.is_empty()).then(|| (missing.is_some(), parts.join("; ")))
    }
}

impl Survey {
    /// Whether the source has listed its topics.
    pub(crate) fn has_source(&self) -> bool {
        self.source_error.is_none()
    }

    pub(crate) fn statuses(&self, link: &Link) -> Vec<PartitionStatus> {
        let status = |((topic, partition), compared): (&(String, i32), &Compared)| {
            let (mut status, problem) = (PartitionStatus::default(), compared.problem(link));
            (status.topic, status.partition) = (topic.clone(), *partition);
            status.source_end = compared.source.as_ref().ok().map(|(end, _)| *end);
            status.copy_end = compared.copied_end.or(compared.copy.as_ref().map(|copy| copy.high_watermark));
            status.is_stopped = !link.state.is_finished() && problem.as_ref().is_some_and(|problem| !problem.is_temporary);
            status.known_source_end = compared.remembered.source_end;
            status.is_unlisted = compared.remembered.is_unlisted;
            status.is_recreated = compared.source == Err(SourceError::Recreated);
            status.lag_ms = compared.lag_ms(&status);
            status.problem = problem.map(|problem| problem.message);
            status
        };
        self.partitions.iter().map(status).collect()
    }

    pub(crate) fn findings(&self, link: &Link) -> Vec<Finding> {
        if link.state.is_finished() {
            return self.left_behind(link);
        }
        let mut findings: Vec<Finding> = self.node_errors.iter().map(|error| Finding::new(FindingKind::Pending, error)).collect();
        findings.extend(self.source_error.clone().map(|error| Problem::from(error).finding(FindingKind::Stopped, "the source")));
        for ((topic, partition), compared) in &self.partitions {
            let is_told = |problem: &Problem| self.source_error.clone().map(Problem::from).as_ref() == Some(problem);
            let mut problem = compared.problem(link).filter(|problem| !is_told(problem));
            if let Some(problem) = problem.as_mut().filter(|_| compared.source == Err(SourceError::Recreated)) {
                problem.message += "; save what you need, and delete the topic here to copy the new one";
            }
            findings.extend(problem.map(|problem| problem.finding(FindingKind::Stopped, format_args!("{topic}-{partition}"))));
            if let Some(start) = compared.copy.as_ref().and_then(|copy| copy.restarted_at) {
                let message = format!("the source's retention overtook the copy, which began again at offset {start}");
                findings.push(Finding::new(FindingKind::Note, format!("{topic}-{partition}: {message}")));
            }
        }
        findings
    }

    /// The records that the source has beyond the copies of an ended link.
    fn left_behind(&self, link: &Link) -> Vec<Finding> {
        let kind = if link.state == LinkState::Promoted { FindingKind::Writes } else { FindingKind::Note };
        if let Some(error) = &self.source_error {
            return vec![Finding::new(FindingKind::Note, format!("the source cannot be checked for later records: {error}"))];
        }
        let finding = |((topic, partition), compared): (&(String, i32), &Compared)| {
            let (has_records, message) = compared.left_behind()?;
            Some(Finding::new(if has_records { kind } else { FindingKind::Note }, format!("{topic}-{partition}: {message}")))
        };
        let written = self.partitions.iter().filter(|(_, compared)| compared.remembered.is_written).map(|((topic, partition), _)| {
            let seconds = GROWTH_MEMORY.as_secs();
            let remedy = "move its producers here, because nothing copies those records";
            Finding::new(FindingKind::Writes, format!("{topic}-{partition}: the source was written in the last {seconds} s; {remedy}"))
        });
        written.chain(self.partitions.iter().filter_map(finding)).collect()
    }

    /// Why the copies cannot replace the source yet, beyond [`Survey::findings`]. `earlier` shows whether the source is quiet.
    pub(crate) fn obstacles(&self, earlier: &Self) -> Vec<Finding> {
        let obstacle = |(key, compared): (&(String, i32), &Compared)| {
            let copy = compared.copy.as_ref()?;
            let (source_end, source_epoch) = *compared.source.as_ref().ok()?;
            let obstacle = readiness::obstacle(Pair {
                source_end,
                source_epoch,
                earlier_source_end: earlier.partitions.get(key).and_then(|compared| compared.source.as_ref().ok()).map(|(end, _)| *end),
                copy_end: copy.end,
                verified_epoch: copy.verified_epoch,
                is_replicated: copy.is_replicated,
                open_transaction: copy.open.first().copied(),
            })?;
            let kind = if obstacle == Obstacle::Writes { FindingKind::Writes } else { FindingKind::Pending };
            Some(Finding::new(kind, format!("{}-{}: {obstacle}", key.0, key.1)))
        };
        self.partitions.iter().filter_map(obstacle).collect()
    }

    /// `None` unless every copy has reported.
    pub(crate) fn copied_state(&self) -> Option<CopiedState> {
        let mut state = CopiedState { max_producer_id: -1, max_coordinator_epoch: self.max_coordinator_epoch(), ..CopiedState::default() };
        for ((topic, partition), compared) in &self.partitions {
            let copy = compared.copy.as_ref()?;
            state.ends.entry(topic.clone()).or_default().push(copy.end);
            if let Some(first) = copy.open.iter().map(|(_, first)| *first).min() {
                state.first_open.entry(topic.clone()).or_default().push((*partition, first));
            }
            state.max_producer_id = state.max_producer_id.max(copy.max_producer_id.unwrap_or(-1));
        }
        Some(state)
    }

    /// The first copy with a producer ID that `is_ambiguous` accepts, and that ID.
    pub(crate) fn lowest_producer(&self, is_ambiguous: impl Fn(i64) -> bool) -> Option<(&(String, i32), i64)> {
        self.partitions
            .iter()
            .find_map(|(key, compared)| Some((key, compared.copy.as_ref()?.min_producer_id.filter(|id| is_ambiguous(*id))?)))
    }

    /// The producers that have written transactions to the copies. `None` if a broker has not reported them.
    pub(crate) fn transactional_producers(&self) -> Option<BTreeSet<i64>> {
        let lists = self.partitions.values().map(|compared| compared.copy.as_ref()?.transactional_producers.as_ref());
        Some(lists.collect::<Option<Vec<_>>>()?.into_iter().flatten().copied().collect_by_insert())
    }

    /// -1 if no copy has a transaction marker.
    pub(crate) fn max_coordinator_epoch(&self) -> i32 {
        self.partitions.values().filter_map(|compared| compared.copy.as_ref()?.max_coordinator_epoch).max().unwrap_or(-1)
    }
}
