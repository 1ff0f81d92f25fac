//! Keeps a table fast to read and bounded in size, on a thread of its own.
//!
//! `compact` merges small files, deletes and manifests. `expire` removes old snapshots and the files that only
//! they had, and `orphans` the files of commits that never happened. `reachable` says which files are in use.

mod compact;
mod expire;
mod moves;
mod orphans;
mod reachable;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use milena_connect_api::{Error, Result};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::Instant;

use self::reachable::Reachable;
use crate::catalog::{self, Catalog, TableName};
use crate::metrics::TableMetrics;
use crate::offsets::Offsets;
use crate::options::Settings;

/// Maintenance is due early after this many commits.
const MAX_COMMITS: i64 = 32;
/// A task that is restarted often must still get to its first run.
const FIRST_DELAY: Duration = Duration::from_secs(10);
const ORPHAN_INTERVAL: Duration = Duration::from_secs(3600);
/// Compaction works in bounded rounds. After these, the other tables and the expiry have their turn.
const MAX_ROUNDS: usize = 8;

/// What the writer of a table shares with its maintenance.
pub(crate) struct Handle {
    pub(crate) name: TableName,
    /// Held during a commit, so that the two do not conflict with each other.
    pub(crate) commit_turn: Mutex<()>,
    pub(crate) metrics: Arc<TableMetrics>,
    is_queued: AtomicBool,
}

/// Dropping it cancels the work in progress.
pub(crate) struct Maintainer {
    queue: mpsc::UnboundedSender<Arc<Handle>>,
    _alive: oneshot::Sender<()>,
    interval: Duration,
    /// By table, when maintenance is due, and the table's sequence number at the last request.
    due: BTreeMap<TableName, (Instant, i64)>,
}

/// What one run needs.
pub(crate) struct Run<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) catalog: &'a dyn Catalog,
    pub(crate) handle: &'a Handle,
}

/// What maintenance remembers about a table between runs.
#[derive(Default)]
pub(crate) struct Memory {
    /// A snapshot in which compaction has found nothing to do.
    compacted: Option<i64>,
    reachable: Reachable,
    orphans_removed_at: Option<Instant>,
}

impl Handle {
    pub(crate) fn new(name: TableName, metrics: Arc<TableMetrics>) -> Arc<Self> {
        Arc::new(Self { name, commit_turn: Mutex::new(()), metrics, is_queued: AtomicBool::new(false) })
    }
}

impl Maintainer {
    pub(crate) fn start(settings: Arc<Settings>, interval: Duration) -> Result<Self> {
        let (queue, requests) = mpsc::unbounded_channel();
        let (alive, dropped) = oneshot::channel::<()>();
        let span = tracing::Span::current();
        let run = move || {
            let _span = span.entered();
            let work = async {
                tokio::select! {
                    _ = dropped => Ok(()),
                    served = serve(&settings, requests) => served,
                }
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::failed);
            if let Err(error) = runtime.and_then(|runtime| runtime.block_on(work)) {
                tracing::error!(%error, "table_maintenance_stopped");
            }
        };
        std::thread::Builder::new().name("table-maintenance".to_owned()).spawn(run).map_err(Error::retriable)?;
        Ok(Self { queue, _alive: alive, interval, due: BTreeMap::new() })
    }

    /// `sequence_number` is that of the table's last commit, if the table exists. Fails if the thread has ended.
    pub(crate) fn request_if_due(&mut self, handle: &Arc<Handle>, sequence_number: Option<i64>) -> Result<()> {
        if self.queue.is_closed() {
            return Err(Error::failed("the maintenance of the tables has stopped; see the log, or set iceberg.maintenance.enabled=false"));
        }
        let Some(number) = sequence_number else { return Ok(()) };
        let now = Instant::now();
        let (at, since) = self.due.entry(handle.name.clone()).or_insert((now + self.interval.min(FIRST_DELAY), number));
        if (now >= *at || number - *since >= MAX_COMMITS) && !handle.is_queued.swap(true, Ordering::Relaxed) {
            *at = now + self.interval;
            *since = number;
            // The next call reports a closed queue.
            self.queue.send(handle.clone()).ok();
        }
        Ok(())
    }
}

async fn serve(settings: &Settings, mut requests: mpsc::UnboundedReceiver<Arc<Handle>>) -> Result<()> {
    let catalog = catalog::open(&settings.catalog)?;
    let mut memories = BTreeMap::<TableName, Memory>::new();
    while let Some(handle) = requests.recv().await {
        handle.is_queued.store(false, Ordering::Relaxed);
        let run = Run { settings, catalog: &*catalog, handle: &handle };
        let counter = match Box::pin(run.all(memories.entry(handle.name.clone()).or_default())).await {
            Ok(()) => &handle.metrics.maintenance_runs,
            Err(error) => {
                tracing::warn!(table = %handle.name, %error, "table_maintenance_failed");
                &handle.metrics.maintenance_failures
            }
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

impl Run<'_> {
    pub(crate) async fn all(&self, memory: &mut Memory) -> Result<()> {
        let table = self.catalog.load(&self.handle.name).await?.ok_or_else(|| Error::failed("the table was dropped"))?;
        // After a rollback, the operator may need the later snapshots.
        Offsets::of(&table.metadata, self.settings.replays_rollbacks)?;
        // A file that cannot be compacted must not stop the expiry.
        let compacted = self.compact(table, memory).await;
        let table = self.catalog.load(&self.handle.name).await?.ok_or_else(|| Error::failed("the table was dropped"))?;
        // Another table may have the same files. Amazon's table buckets clean up by themselves, and let no client list or delete.
        if table.metadata.property("gc.enabled", true)? && !table.metadata.location.contains("--table-s3") {
            let table = expire::run(self, table, &mut memory.reachable).await?;
            if memory.orphans_removed_at.is_none_or(|at| at.elapsed() >= ORPHAN_INTERVAL) {
                orphans::remove(&table, &mut memory.reachable).await?;
                memory.orphans_removed_at = Some(Instant::now());
            }
        }
        compacted
    }

    async fn compact(&self, mut table: catalog::Table, memory: &mut Memory) -> Result<()> {
        for _ in 0..MAX_ROUNDS {
            if memory.compacted == table.metadata.head_id() {
                break;
            }
            match compact::run(self, &table).await? {
                compact::Round::NothingToDo => memory.compacted = table.metadata.head_id(),
                compact::Round::Complete => break,
                compact::Round::Partial => table = table.reload(self.catalog).await?,
                compact::Round::Overtaken => {
                    tracing::info!(table = %table.name, "table_compaction_abandoned");
                    table = table.reload(self.catalog).await?;
                }
            }
        }
        Ok(())
    }
}
