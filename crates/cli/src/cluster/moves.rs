//! Runs planned moves in batches, and shows their progress.
//!
//! If a batch ends with an error, SIGINT or SIGTERM, its unfinished moves are cancelled and its throttle is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use milena_admin::throttle::Undo;
use milena_client::admin::{Admin, ElectionType, ReplicationFactorChange};
use milena_client::{ErrorCode, TopicPartition};
use milena_os::clock::Clock;
use milena_support::CollectByInsert;
use milena_tools::StopSignals;

use super::plan::Move;
use super::snapshot::{self, Snapshot};
use super::status::summary;
use super::{join, throttle};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long the brokers may take to show a change that the controller has made.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(15);
/// Between progress lines when standard error is not a terminal.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) bytes_per_second: Option<u64>,
    pub(super) batch_size: usize,
}

pub(super) fn partition_of(change: &Move) -> TopicPartition {
    TopicPartition::new(&*change.topic, change.index)
}

pub(super) fn bytes_to_copy(snapshot: &Snapshot, change: &Move) -> u64 {
    change.added().map(|_| snapshot.size(&partition_of(change))).sum()
}

/// Returns when every move has finished and is visible in the metadata.
pub(super) async fn run(admin: &Admin, snapshot: &Snapshot, moves: &[Move], limits: Limits) -> anyhow::Result<()> {
    if moves.is_empty() {
        return Ok(());
    }
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let mut progress = Progress::new(snapshot, moves);
    for batch in moves.chunks(limits.batch_size) {
        let mut undo = Undo::default();
        let work = async {
            if let Some(rate) = limits.bytes_per_second {
                throttle::apply(admin, snapshot, batch, rate, &mut undo)
                    .await?
                    .iter()
                    .for_each(|skipped| progress.warn_once(skipped.to_string()));
            }
            reassign(admin, batch, |change| Some(change.to.clone())).await.context("cannot start the moves")?;
            wait_for_batch(admin, snapshot, batch, &mut progress).await
        };
        let result = tokio::select! {
            biased;
            _ = signals.next() => Err(anyhow!("interrupted; run the command again to continue")),
            result = work => result,
        };
        let cleanup = async {
            let cancelled = if result.is_ok() { Ok(()) } else { cancel(admin, batch, &progress).await };
            throttle::remove(admin, undo).await.and(cancelled)
        };
        let cleaned = tokio::select! {
            biased;
            _ = signals.next() => Err(anyhow!("interrupted during the cleanup: moves and their throttle may still be active")),
            cleaned = cleanup => cleaned,
        };
        if let (Err(error), Err(_)) = (&result, &cleaned) {
            eprintln!("milena: {error:#}");
        }
        cleaned.and(result)?;
    }
    progress.bar.finish_and_clear();
    wait_until_visible(admin, moves).await
}

/// Moves leadership to the first replica wherever that one is in sync and not in maintenance.
pub(super) async fn elect_preferred_leaders(admin: &Admin, snapshot: &Snapshot) -> anyhow::Result<()> {
    let deadline = Clock::Real.monotonic() + PROPAGATION_TIMEOUT;
    loop {
        let mut partitions = snapshot::partitions(admin).await?;
        let can_lead = |first: &i32, it: &snapshot::Partition| it.isr.contains(first) && !snapshot.in_maintenance.contains(first);
        partitions.retain(|_, it| it.replicas.first().is_some_and(|first| it.leader != Some(*first) && can_lead(first, it)));
        let names: Vec<TopicPartition> = partitions.into_keys().collect();
        if names.is_empty() {
            return Ok(());
        }
        let results = admin.try_elect_leaders(ElectionType::Preferred, Some(&names)).await.context("cannot elect the preferred leaders")?;
        if Clock::Real.monotonic() > deadline {
            let reason = results.into_values().find_map(Result::err).map_or(String::new(), |error| format!(": {error}"));
            bail!("cannot elect the preferred leaders of {}{reason}", summary(names.iter().collect()));
        }
        Clock::Real.sleep(POLL_INTERVAL_MIN * 4).await;
    }
}

/// A target of `None` cancels the move. A topic that has been deleted needs no move.
async fn reassign(admin: &Admin, batch: &[Move], target: fn(&Move) -> Option<Vec<i32>>) -> anyhow::Result<()> {
    let targets = batch.iter().map(|change| (partition_of(change), target(change))).collect_by_insert();
    for (partition, result) in admin.try_alter_reassignments(&targets, ReplicationFactorChange::Allow).await? {
        if let Err(error) = result
            && !matches!(error.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::NoReassignmentInProgress))
        {
            return Err(error).context(partition);
        }
    }
    Ok(())
}

async fn cancel(admin: &Admin, batch: &[Move], progress: &Progress) -> anyhow::Result<()> {
    progress.bar.finish_and_clear();
    eprintln!("Cancelling the unfinished moves.");
    reassign(admin, batch, |_| None).await.context("cannot cancel the moves")
}

async fn wait_for_batch(admin: &Admin, snapshot: &Snapshot, batch: &[Move], progress: &mut Progress) -> anyhow::Result<()> {
    let mut pending: Vec<&Move> = batch.iter().collect();
    let mut interval = POLL_INTERVAL_MIN;
    loop {
        let moving = admin.list_reassignments().await.context("cannot list reassignments")?;
        for finished in pending.extract_if(.., |change| !moving.contains_key(&partition_of(change))) {
            progress.finished_moves += 1;
            progress.finished_bytes += bytes_to_copy(snapshot, finished);
        }
        if pending.is_empty() {
            progress.show(0, &[]);
            return Ok(());
        }
        let destinations: BTreeSet<i32> = pending.iter().flat_map(|change| change.added()).collect_by_insert();
        let (storage, failures) = snapshot::storage(admin, destinations.iter().copied()).await;
        failures.iter().for_each(|(id, error)| progress.warn_once(format!("broker {id} does not report its progress: {error}")));
        let copied = |change: &&Move| -> u64 {
            let partition = partition_of(change);
            let sizes = change.added().filter_map(|broker| storage.get(&broker)?.sizes.get(&partition));
            sizes.map(|size| snapshot.size(&partition).min(*size)).sum()
        };
        let unreachable: Vec<i32> = destinations.into_iter().filter(|broker| !storage.contains_key(broker)).collect();
        progress.show(pending.iter().map(copied).sum(), &unreachable);
        Clock::Real.sleep(interval).await;
        interval = POLL_INTERVAL_MAX.min(interval * 2);
    }
}

/// A move also disappears from the list of reassignments if another client cancels it.
async fn wait_until_visible(admin: &Admin, moves: &[Move]) -> anyhow::Result<()> {
    let deadline = Clock::Real.monotonic() + PROPAGATION_TIMEOUT;
    let mut missing: BTreeMap<TopicPartition, &Vec<i32>> =
        moves.iter().map(|change| (partition_of(change), &change.to)).collect_by_insert();
    loop {
        let partitions = snapshot::partitions(admin).await?;
        missing.retain(|name, target| partitions.get(name).is_some_and(|partition| partition.replicas != **target));
        if missing.is_empty() {
            return Ok(());
        }
        ensure!(
            Clock::Real.monotonic() < deadline,
            "another client cancelled or replaced the move of {}",
            summary(missing.keys().collect())
        );
        Clock::Real.sleep(POLL_INTERVAL_MIN * 4).await;
    }
}

/// Sizes are those at the time of planning, so the bar does not count what producers add during the moves.
struct Progress {
    bar: ProgressBar,
    moves: usize,
    finished_moves: usize,
    finished_bytes: u64,
    next_report: Duration,
    warnings: BTreeSet<String>,
}

impl Progress {
    fn new(snapshot: &Snapshot, moves: &[Move]) -> Self {
        let style = ProgressStyle::with_template("[{bar:30}] {bytes}/{total_bytes}, {msg}, {eta} left").expect("the template is valid");
        let bar =
            ProgressBar::new(moves.iter().map(|change| bytes_to_copy(snapshot, change)).sum()).with_style(style.progress_chars("=> "));
        Self {
            bar,
            moves: moves.len(),
            finished_moves: 0,
            finished_bytes: 0,
            next_report: Clock::Real.monotonic() + REPORT_INTERVAL,
            warnings: BTreeSet::new(),
        }
    }

    /// Every batch would repeat the warning about an offline broker.
    fn warn_once(&mut self, warning: String) {
        if self.warnings.insert(warning.clone()) {
            self.bar.suspend(|| eprintln!("milena: {warning}"));
        }
    }

    fn show(&mut self, unfinished_bytes: u64, unreachable: &[i32]) {
        let mut message = format!("{}/{}", self.finished_moves, super::count(self.moves, "partition"));
        if !unreachable.is_empty() {
            message += &format!(", waiting for unreachable broker {}", join(unreachable));
        }
        let bytes = self.finished_bytes + unfinished_bytes;
        if self.bar.is_hidden() && Clock::Real.monotonic() >= self.next_report {
            eprintln!("{}/{}, {message}", HumanBytes(bytes), HumanBytes(self.bar.length().unwrap_or(0)));
            self.next_report = Clock::Real.monotonic() + REPORT_INTERVAL;
        }
        self.bar.set_message(message);
        self.bar.set_position(bytes);
    }
}
