//! Measures a running copy for its tracker, and keeps `/health` and the metric current.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_client::admin::OffsetSpec;
use milena_connect_api::support::{Checkpoint, OutdatedTable, wall_clock_ms};
use milena_support::CollectByInsert;
use tokio::time::{Instant, timeout};

use super::Running;
use super::status::{Problem, Side, Status};
use super::target::Target;
use super::tracker::{Sample, Tracker};
use crate::runtime::Health;
use crate::worker::Compiled;
use crate::{Error, Result, SinkOffsets, TopicPartition};

const BROKER_TIMEOUT: Duration = Duration::from_secs(10);
/// With a slow target, the pause between two checks is this many times as long as one.
const PAUSE_FACTOR: u32 = 10;

/// What the tasks of a connector report.
#[derive(Default)]
pub(crate) struct Work {
    pub(crate) checkpoint: Option<Checkpoint>,
    pub(crate) applied: SinkOffsets,
    pub(crate) outdated: Vec<OutdatedTable>,
    pub(crate) written: u64,
}

pub struct Watch<'a> {
    running: &'a Running,
    tracker: Tracker,
    target: Target,
    /// When the last check of the target ended, if it found nothing, and how long it took.
    checked: Option<(Instant, Duration)>,
    /// The topics that the last check found lost.
    suspects: Vec<String>,
}

pub enum Finding {
    Status(Status),
    /// The tables of these topics were dropped in the target, or restored from a backup.
    Lost(Vec<String>),
}

impl<'a> Watch<'a> {
    pub(super) fn new(running: &'a Running, target: Target) -> Self {
        Self { running, tracker: Tracker::new(running.plan.commit_interval), target, checked: None, suspects: Vec::new() }
    }

    /// Call it about once a second.
    #[inline(never)]
    pub fn measure(&mut self) -> Compiled<'_, Finding> {
        Box::pin(async move {
            let earlier = std::mem::take(&mut self.suspects);
            let sample = self.sample().await;
            // The sink replaces some tables with two statements.
            let lost = Vec::from_iter(sample.lost.iter().filter(|topic| earlier.contains(topic)).cloned());
            if !lost.is_empty() {
                return Finding::Lost(lost);
            }
            self.suspects.clone_from(&sample.lost);
            let status = self.tracker.observe(sample);
            let shared = &self.running.worker.shared;
            status.as_of_ms.into_iter().for_each(|time_ms| shared.metrics.set_copy_current_at(time_ms));
            shared.health.send_replace(status.problems.first().map_or(Health::Healthy, |problem| Health::Unhealthy(summary(problem))));
            Finding::Status(status)
        })
    }

    async fn sample(&mut self) -> Sample {
        let Running { worker, plan, .. } = self.running;
        let metrics = &worker.shared.metrics;
        let Work { checkpoint, outdated, written, .. } = metrics.work_of(&plan.capture["name"]);
        let mut sample = Sample { checkpoint, source_outdated: outdated, read: written, ..Sample::default() };
        let topics = Vec::from_iter(sample.checkpoint.iter().flat_map(|checkpoint| &checkpoint.tables).map(|table| table.topic.clone()));
        match from_brokers(self.end_offsets(&topics)).await {
            Ok(ends) => sample.ends = ends,
            Err(error) => sample.failure = Some(error),
        }
        let sink = metrics.work_of(&plan.sink["name"]);
        let first_partitions = sink.applied.into_iter().filter(|(partition, _)| partition.partition() == 0);
        sample.applied = first_partitions.map(|(partition, offset)| (partition.topic().to_owned(), offset)).collect_by_insert();
        sample.target_outdated = sink.outdated;
        let side = |connector: &String| if *connector == plan.sink["name"] { Side::Target } else { Side::Source };
        sample.troubles = metrics.troubles().into_iter().map(|(connector, trouble)| (side(&connector), trouble)).collect();
        let is_failing = !sample.target_outdated.is_empty() || sample.troubles.iter().any(|(side, _)| *side == Side::Target);
        if sample.failure.is_none() {
            match self.lost_topics(&topics, is_failing).await {
                Ok(lost) => sample.lost = lost,
                Err(error) => sample.failure = Some(error),
            }
        }
        sample.now_ms = wall_clock_ms();
        sample
    }

    /// A table that waits for its first copy has no topic yet.
    async fn end_offsets(&self, topics: &[String]) -> Result<BTreeMap<String, i64>> {
        let cluster = &self.running.cluster;
        let existing = cluster.topics().await?.into_iter().filter(|topic| topics.contains(topic));
        let partitions = Vec::from_iter(existing.map(|topic| TopicPartition::new(topic, 0)));
        let mut ends = BTreeMap::new();
        for (partition, end) in cluster.admin.list_offsets(&partitions, OffsetSpec::Latest).await? {
            ends.extend(end?.map(|end| (partition.topic().to_owned(), end.offset)));
        }
        Ok(ends)
    }

    /// The copy of a table that the source no longer has may be dropped. That matters only if the sink fails at its last records.
    async fn lost_topics(&mut self, topics: &[String], is_failing: bool) -> Result<Vec<String>> {
        let interval = self.target.interval(is_failing);
        self.checked.take_if(|(at, took)| at.elapsed() >= interval.max(*took * PAUSE_FACTOR));
        if self.checked.is_some() {
            return Ok(Vec::new());
        }
        let mut written = from_brokers(self.running.cluster.written()).await?;
        written.retain(|assignment| is_failing || topics.iter().any(|topic| topic == assignment.partition.topic()));
        let started = Instant::now();
        let late = |_| Err(Error::retriable("it does not answer"));
        let lost = timeout(self.target.timeout(), self.target.lost_topics(&written, is_failing)).await.unwrap_or_else(late);
        let lost = lost.map_err(|error| error.context("target"))?;
        self.checked = lost.is_empty().then(|| (Instant::now(), started.elapsed()));
        Ok(lost)
    }
}

async fn from_brokers<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(BROKER_TIMEOUT, request).await.unwrap_or_else(|_| Err(Error::retriable("the brokers do not answer")))
}

fn summary(problem: &Problem) -> String {
    match problem {
        Problem::Table(_, outdated) => format!("{}: {}; {}", outdated.table, outdated.cause, outdated.outlook),
        Problem::Task(_, trouble) => trouble.to_string(),
        Problem::Unmeasured(error) => error.to_string(),
    }
}
