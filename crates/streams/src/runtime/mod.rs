//! Runs a topology against a cluster. Each stream thread has its own consumer and producer, and is one member of the application's
//! classic consumer group. The clients' background tasks, such as heartbeats, run on an I/O thread beside it (`executor`).
//!
//! Not here: streams groups (KIP-1071), rack-aware assignment, and adding threads to a running instance.
//!
//! Invariants
//! - W1: a commit covers all running tasks of a thread: their output, their changelogs and their input offsets.
//! - W2: a task starts only after its input offsets are stable and its stores have reached the changelog ends that were read after
//!   them. Under exactly-once, state and offsets thus come from the same commit.
//! - W3: after any failure, a thread drops its running tasks with their uncommitted writes, and starts them again by W2.
//! - W4: every transaction includes input offsets, by which the group coordinator fences a thread that has lost its tasks (KIP-447).
//! - W5: no application code runs while a transaction is open, so slow code cannot make one time out.
//! - W6: without transactions, changelog records are sent only after all earlier output is acknowledged. They may record that a result
//!   was emitted, after which processing the input again would not repeat it.
//! - W7: without transactions, a store's changelog records are sent only after those of the stores downstream are acknowledged. A store
//!   that is ahead sees no change in the repeated input, so it would never correct one downstream that is behind.
//! - W8: no committed record is in an internal topic before the group has offsets. Records without offsets thus prove that offsets were lost.
//! - W9: a commit first checks that the topics it has read are unchanged. Its offsets thus belong to the topic IDs in their metadata.
//!
//! Reading order: this file, `topics`, `usage`, `edits`, `shapes`, `losses`, `contents`, `worker`, `active`, `notes`, `queue`, `ahead`,
//! `watermark`, `lookups`, `histories`, `closings`, `placement`, `partitioners`, `misplaced`, `merge`, `writer`, `changelogs`, `retention`,
//! `tombstones`, `backlog`, `global`, `group`, `assignor`, `state`, `queries`, `migration`.

mod active;
mod ahead;
mod assignor;
mod backlog;
mod changelogs;
mod closings;
mod contents;
mod edits;
mod global;
mod group;
mod histories;
mod lookups;
mod losses;
mod merge;
mod migration;
mod misplaced;
mod notes;
mod partitioners;
mod placement;
mod queries;
mod queue;
mod retention;
mod shapes;
mod state;
mod tombstones;
mod topics;
mod usage;
mod watermark;
mod worker;
mod writer;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_client::TopicPartition;
use milena_client::admin::Admin;
use milena_support::lock;
use tokio::sync::watch;

pub(crate) use self::global::apply_global;
use self::partitioners::Partitioners;
pub use self::queries::KeyLocation;
use self::queries::Locations;
use self::state::States;
pub use self::state::{State, StateListener};
use self::topics::Topics;
pub use self::watermark::WatermarkWait;
use self::watermark::Watermarks;
use crate::executor::{Background, block_on, cannot_start};
use crate::store::{Lease, StateDirectory};
use crate::task::{Environment, caught};
use crate::topology::TopicId;
use crate::{Error, ErrorKind, Metrics, Result, StreamsConfig, Topology};

/// A running instance of an application.
///
/// Call [`close`](Self::close) or [`run_until`](Self::run_until) to commit and leave the group; after a drop, the threads do that in
/// the background. The state directory stays locked until they have ended and this value is dropped.
///
/// ```no_run
/// # #[tokio::main] async fn main() -> milena_streams::Result<()> {
/// use milena_streams::{Streams, StreamsBuilder, StreamsConfig};
///
/// let builder = StreamsBuilder::new();
/// builder.stream::<String, String>("clicks").group_by_key().count("clicks-by-user").to("click-counts");
/// let streams = Streams::start(&builder.build()?, StreamsConfig::new("click-counter", "localhost:9092")).await?;
/// streams.run_until(tokio::signal::ctrl_c()).await
/// # }
/// ```
pub struct Streams {
    instance: Arc<Instance>,
    /// Each thread holds a sender until it has released everything else.
    threads: watch::Receiver<()>,
}

/// What the threads of an instance share.
struct Instance {
    environment: Arc<Environment>,
    topics: Topics,
    directory: Arc<StateDirectory>,
    /// Holds the stores of the global tables.
    globals: Lease,
    globals_loaded: watch::Sender<bool>,
    stop: watch::Sender<Stop>,
    failure: Mutex<Option<Error>>,
    states: Mutex<States>,
    locations: Mutex<Locations>,
    watermarks: Watermarks,
    /// Whether the group is known to have offsets in every partition that tasks read.
    has_all_offsets: AtomicBool,
    /// The partitions in which the instance has seen an offset of the group. An assignment that finds none there has found a loss.
    seen_offsets: Mutex<BTreeSet<TopicPartition>>,
    partitioners: Partitioners,
    /// The inputs whose keys queries locate.
    located: Vec<TopicId>,
    /// Those of them that are known to have a key in another partition.
    misplaced: Mutex<BTreeSet<TopicId>>,
}

/// How the threads are to end. It only ever rises.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stop {
    No,
    /// Commit, and leave the group.
    Orderly,
    /// Leave the group without a commit, which could not succeed.
    WithoutCommit,
    /// Send no further request.
    AtOnce,
}

impl Streams {
    /// Checks the topics, creates the internal ones, opens the state directory and starts the threads. It does not wait for tasks.
    ///
    /// It fails with [`ErrorKind::Topology`], and changes nothing, if an edit of the topology would leave unprocessed records or state
    /// behind in an internal topic. It fails with [`ErrorKind::Topic`] if the application has lost its offsets, an internal topic or the
    /// input of a store, or if added partitions would move keys away from their state. See [`StreamsConfig::abandon_topic`].
    pub async fn start(topology: &Topology, config: StreamsConfig) -> Result<Self> {
        let mut environment = Environment::new(topology, config.validated(topology)?, Vec::new())?;
        let (config, graph) = (&environment.config, &topology.graph);
        topology.warnings().iter().for_each(|warning| tracing::warn!(warning, "operator_has_no_effect"));
        config.warnings().iter().for_each(|warning| tracing::warn!(warning, "property_ignored"));
        let admin = Admin::new(config.admin_config()?)?;
        let (path, specs) = (config.state_dir.join(&config.application_id), graph.stores.clone());
        let opened = tokio::task::spawn_blocking(move || StateDirectory::open(path, specs)).await;
        let directory = opened.map_err(|error| Error::new(ErrorKind::Store, format!("cannot open the state directory: {error}")))??;
        environment.counters.stores_rebuilt.add(usize::from(directory.was_rebuilt));
        edits::check(&admin, &environment, &directory).await?;
        let cluster = admin.describe_cluster().await?.id;
        losses::check(&admin, &environment, &directory, &cluster).await?;
        let topics = topics::prepare(&admin, &environment, cluster).await?;
        directory.delete_unknown()?;
        let globals = directory.lease(&Vec::from_iter(graph.globals.iter().map(|global| global.store)), 0)?.expect("no thread has started");
        let states = Mutex::new(States::new(environment.config.threads));
        environment.globals.clone_from(&globals.backends);
        let watermarks = Watermarks::new(&environment);
        let located = misplaced::located_inputs(&environment, &topics.counts);
        let instance = Arc::new(Instance {
            environment: Arc::new(environment),
            topics,
            directory,
            globals,
            globals_loaded: watch::Sender::new(graph.globals.is_empty()),
            stop: watch::Sender::new(Stop::No),
            failure: Mutex::default(),
            states,
            locations: Mutex::default(),
            watermarks,
            has_all_offsets: AtomicBool::new(false),
            seen_offsets: Mutex::default(),
            partitioners: Partitioners::default(),
            located,
            misplaced: Mutex::default(),
        });
        instance.survey_offsets(&admin).await?;
        instance.survey_misplaced(&admin).await?;
        let (alive, threads) = watch::channel(());
        let streams = Self { instance: instance.clone(), threads };
        if !graph.globals.is_empty() {
            spawn(&instance, "stream-global".into(), alive.clone(), global::run)?;
        }
        for thread in 0..instance.environment.config.threads {
            spawn(&instance, format!("stream-{thread}"), alive.clone(), move |instance| worker::run(instance, thread))?;
        }
        Ok(streams)
    }

    /// Waits until `shutdown` completes or the instance fails, and then [closes](Self::close) it.
    pub async fn run_until(&self, shutdown: impl Future) -> Result<()> {
        tokio::select! {
            biased;
            () = self.instance.reached(Stop::Orderly) => {}
            _ = shutdown => {}
        }
        self.close().await
    }

    /// Commits, leaves the group and waits for the threads. Returns the error that stopped the instance, if one did.
    pub async fn close(&self) -> Result<()> {
        self.instance.stop(Stop::Orderly);
        // Nothing is sent, so this returns when the last sender is dropped.
        drop(self.threads.clone().changed().await);
        lock(&self.instance.failure).clone().map_or(Ok(()), Err)
    }

    /// Like [`close`](Self::close), but fails with [`ErrorKind::Timeout`] after `timeout`, unless the instance had failed before.
    ///
    /// The threads then end as soon as the closures that they are running return, without a commit and possibly without leaving the
    /// group. As after a crash, the next owner of their tasks continues from the last commit.
    pub async fn close_within(&self, timeout: Duration) -> Result<()> {
        if let Ok(result) = tokio::time::timeout(timeout, self.close()).await {
            return result;
        }
        let message = format!("the instance did not close within {timeout:?}; its work since the last commit may be repeated");
        let error = lock(&self.instance.failure).get_or_insert_with(|| Error::new(ErrorKind::Timeout, message)).clone();
        self.instance.stop(Stop::AtOnce);
        Err(error)
    }

    /// The current state of the instance.
    pub fn state(&self) -> State {
        lock(&self.instance.states).current()
    }

    /// Reports the current state and every change from now on.
    pub fn state_listener(&self) -> StateListener {
        lock(&self.instance.states).listener()
    }

    /// A snapshot of its counters and gauges.
    pub fn metrics(&self) -> Metrics {
        self.instance.environment.counters.snapshot()
    }

    /// The tasks of this instance that have a record and wait for an upstream task. Short waits are normal.
    pub fn watermark_waits(&self) -> Vec<WatermarkWait> {
        lock(&self.instance.watermarks.waits).values().flatten().cloned().collect()
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        self.instance.stop(Stop::Orderly);
    }
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams").field("config", &self.instance.environment.config).field("state", &self.state()).finish()
    }
}

impl Instance {
    fn is_stopping(&self) -> bool {
        *self.stop.borrow() != Stop::No
    }

    fn stop(&self, how: Stop) {
        lock(&self.states).stop();
        self.stop.send_modify(|stop| *stop = how.max(*stop));
    }

    async fn reached(&self, level: Stop) {
        drop(self.stop.subscribe().wait_for(|stop| *stop >= level).await);
    }

    /// Stops the instance. Only the first failure is kept.
    fn fail(&self, error: Error) {
        tracing::error!(error = ?error.to_string(), "stream_thread_failed");
        if error.kind() == ErrorKind::Store {
            self.directory.request_rebuild();
        }
        lock(&self.failure).get_or_insert(error);
        self.stop(Stop::Orderly);
    }
}

/// Runs `body` on a new thread that application code may block. The clients that it creates run on an I/O thread of its own.
fn spawn<F: Future<Output = Result<()>>>(
    instance: &Arc<Instance>,
    name: String,
    alive: watch::Sender<()>,
    body: impl FnOnce(Arc<Instance>) -> F + Send + 'static,
) -> Result<()> {
    let (io, instance) = (Background::start(&format!("{name}-io"), 1)?, instance.clone());
    let run = move || {
        let until_abandoned = async {
            tokio::select! {
                biased;
                () = instance.reached(Stop::AtOnce) => Ok(()),
                result = Box::pin(body(instance.clone())) => result,
            }
        };
        let entered = io.enter();
        if let Err(error) = caught(|| block_on(until_abandoned)) {
            instance.fail(error);
        }
        drop(entered);
        // Its tasks hold the instance, and so the lock of the state directory.
        io.join();
        drop(instance);
        drop(alive);
    };
    std::thread::Builder::new().name(name).spawn(run).map(drop).map_err(cannot_start)
}

/// Milliseconds since 1970.
pub(crate) fn wall_clock() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, crate::window::millis)
}
