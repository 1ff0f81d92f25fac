//! What somebody who scrapes is told beside the counters: connections, topics, logs, directories, groups and how far they lag.
//!
//! A scrape is made on a thread of its own, one at a time. So only the reads for lag (`lags`) are on a worker of the runtime.
//! It takes the lock of one partition, or of one shard for one group, at a time, for memory only: appends and heartbeats meet it as they meet
//! each other.
//!
//! Bounds: [`Limits`]. What is beyond has no series of its own, and is counted in `milena_scrape_left_out`.
//!
//! Not here: counting (`metrics` and who does something), serving the text (`metrics_listener`).
//!
//! Reading order: this file, `topics`, `replication`, `groups`, `lags`, `remote`, `transactions`, `health`, `process`, `kafka_names`.

mod cluster;
mod groups;
mod health;
mod kafka_names;
mod lags;
mod links;
mod process;
mod replication;
mod shares;
mod tier;
mod topics;
mod transactions;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use milena_network::listener::Census;
use milena_node::observability::metrics::series::label;
use milena_node::observability::metrics_listener::Readiness;
use milena_node::runtime::shutdown::Stop;
use milena_os::Os;
use milena_os::thread::Worker;
use milena_os::usage::Usage;
use milena_requests::api::context::Broker;
use milena_storage::replica::Replicas;
use milena_support::{CollectByInsert, lock};

use self::groups::{Baselines, Groups};
use self::lags::Lags;

/// A number for each of some labels.
type Numbers = Vec<(Arc<str>, f64)>;

/// Scrapes that may wait for their turn; the listener takes no more connections.
const WAITING_MAX: usize = 16;

/// How much a scrape reports.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// Topics with series of their own.
    topics: usize,
    /// Partitions, likewise; 0 without `milena.metrics.per.partition`.
    partitions: usize,
    /// Groups, likewise.
    groups: usize,
    /// Pairs of a group and a topic, and of a group and a partition.
    group_topics: usize,
    /// Bytes of a label.
    label_bytes: usize,
    /// Committed offsets whose lag is measured.
    committed_offsets: usize,
}

impl Limits {
    const DEFAULT: Self =
        Self { topics: 10_000, partitions: 0, groups: 1_000, group_topics: 10_000, label_bytes: 255, committed_offsets: 100_000 };
    /// Where partitions are named.
    const PARTITIONS: usize = 50_000;
}

/// Makes the text for who scrapes.
#[derive(Debug)]
pub(crate) struct Scraper {
    broker: Weak<Broker>,
    census: Arc<Census>,
    worker: Worker,
    limits: Limits,
    /// Of the previous scrape.
    lags: ArcSwap<Lags>,
    baselines: ArcSwap<Baselines>,
    health: Arc<health::Cache>,
}

impl Scraper {
    pub(crate) fn start(os: &Os, broker: &Arc<Broker>, census: Arc<Census>) -> io::Result<Self> {
        let partitions = if broker.node.config.metrics_per_partition { Limits::PARTITIONS } else { 0 };
        Ok(Self {
            broker: Arc::downgrade(broker),
            census,
            worker: os.worker("metrics", WAITING_MAX)?,
            limits: Limits { partitions, ..Limits::DEFAULT },
            lags: ArcSwap::default(),
            baselines: ArcSwap::default(),
            health: Arc::default(),
        })
    }

    /// `None`: the broker is gone, or a scrape failed.
    pub(crate) async fn text(&self) -> Option<String> {
        let broker = self.broker.upgrade()?;
        let (census, limits, listing) = (Arc::clone(&self.census), self.limits, Arc::clone(&broker));
        let baselines = self.baselines.load_full();
        let listed = self.worker.run(move || {
            let groups = Groups::collect(&listing, &limits, &baselines);
            let places = groups.places().chain(shares::places(&listing, &limits)).collect_by_insert();
            (groups, places)
        });
        let (groups, places) = listed.await.ok()?;
        let lags = Arc::new(Lags::measure(&broker.replicas, places, &self.lags.load_full()).await);
        self.lags.store(Arc::clone(&lags));
        let health = Arc::clone(&self.health);
        let reported = self.worker.run(move || (groups.next_baselines(&lags), text(&broker, &census, (groups, &lags), &limits, &health)));
        let (baselines, text) = reported.await.ok()?;
        self.baselines.store(Arc::new(baselines));
        Some(text)
    }

    /// `None` if the broker is gone or the thread's queue is full.
    pub(crate) async fn readiness(&self) -> Option<Readiness> {
        let broker = self.broker.upgrade()?;
        let cache = Arc::clone(&self.health);
        self.worker.run(move || health::readiness(&broker, &cache)).await.ok()
    }

    /// A disk hangs, and the thread may wait for it: another one goes on.
    pub(crate) fn replace_thread(&self) {
        milena_node::runtime::io_tracker::replace_thread(&self.worker);
    }
}

fn text(broker: &Broker, census: &Census, (groups, lags): (Groups, &Lags), limits: &Limits, health: &health::Cache) -> String {
    let began = broker.node.now().monotonic;
    let metrics = &broker.node.metrics;
    metrics.client_metrics.expire(began);
    metrics.connections_open.set_count(census.connected());
    metrics.request_memory.set(broker.node.admission.held());
    metrics.request_memory_limit.set(broker.node.admission.total());
    metrics.fetch_sessions.set_count(lock(&broker.fetch_sessions).len());
    let image = broker.node.image();
    metrics.acls.set_count(image.acls().len());
    metrics.metadata_topics.set_count(image.topics().count());
    metrics.metadata_applied_offset.set(image.offset().get());
    broker.node.cluster.controller.report(metrics);
    cluster::look(&broker.node, &image);
    links::look(broker);
    tier::look(&broker.replicas, limits);
    let mut directories = Directories::new(&broker.replicas);
    let topics_left_out = topics::look(&broker.maintenance, limits, &mut directories);
    directories.tell(&broker.replicas);
    health::report(broker, health);
    let groups_left_out = groups.report(&broker.node, limits, lags) + shares::report(broker, limits, lags);
    metrics.left_out.set_count(topics_left_out + groups_left_out + transactions::report(broker));
    broker.clients.report(metrics, began);
    let mut more = String::new();
    let usage = Usage::now();
    process::write(&mut more, metrics, &usage);
    if broker.traffic.is_some() {
        kafka_names::write(&mut more, broker, &usage);
    }
    metrics.scrape_time.observe(broker.node.now().monotonic - began);
    metrics.text() + &more
}

/// What is found of each log directory while its partitions are looked at.
struct Directories(BTreeMap<PathBuf, Directory>);

#[derive(Debug, Default)]
struct Directory {
    partitions: usize,
    bytes: u64,
    failed: bool,
}

impl Directories {
    fn new(replicas: &Replicas) -> Self {
        Self(replicas.log_directories.paths().map(|path| (path.to_owned(), Directory::default())).collect_by_insert())
    }

    fn note(&mut self, folder: &Path, bytes: u64, failed: bool) {
        if let Some(directory) = folder.parent().and_then(|parent| self.0.get_mut(parent)) {
            directory.partitions += 1;
            directory.bytes += bytes;
            directory.failed |= failed;
        }
    }

    fn tell(&self, replicas: &Replicas) {
        let metrics = &replicas.node.metrics;
        let broker_failed = matches!(replicas.node.stopping.word(), Some(Stop::Failed(_)));
        let disk = &replicas.node.os.disk;
        let [mut partitions, mut log_bytes, mut free, mut size, mut in_service, mut held, mut journal, mut direct, mut full, mut strays] =
            [const { Numbers::new() }; 10];
        let mut saturation = Numbers::new();
        let mut work_bytes = Vec::new();
        let mut work_waits = Vec::new();
        for (path, directory) in &self.0 {
            let label: Arc<str> = label("directory", &path.display().to_string()).into();
            let of = |number: f64| (Arc::clone(&label), number);
            partitions.push(of(directory.partitions as f64));
            log_bytes.push(of(directory.bytes as f64));
            if replicas.log_directories.is_offline(path) {
                // Its disk may not even answer.
                in_service.push(of(0.0));
                continue;
            }
            // Asked once: a directory that does not answer is out of service.
            let free_bytes = disk.free_bytes(path).ok();
            let serves = !directory.failed && !broker_failed && free_bytes.is_some();
            in_service.push(of(f64::from(u8::from(serves))));
            free.extend(free_bytes.map(|bytes| of(bytes as f64)));
            size.extend(disk.capacity_bytes(path).ok().map(|bytes| of(bytes as f64)));
            replicas.check_space(path);
            full.push(of(f64::from(u8::from(replicas.full_directories().any(|full| full == path)))));
            strays.extend(replicas.log_directories.strays(path).ok().map(|strays| of(strays.values().sum::<u64>() as f64)));
            if let Some(of_directory) = replicas.log_directories.journal(path) {
                let (held_bytes, file_bytes) = of_directory.bytes();
                direct.push(of(f64::from(u8::from(of_directory.is_direct()))));
                saturation.push(of(of_directory.load().saturation(replicas.node.monotonic())));
                held.push(of(held_bytes as f64));
                journal.push(of(file_bytes as f64));
                for (work, totals) in of_directory.work_totals() {
                    let labels: Arc<str> = format!("{label},work=\"{work}\"").into();
                    work_bytes.push((Arc::clone(&labels), totals.bytes as f64));
                    work_waits.push((labels, totals.waited.as_secs_f64()));
                }
            }
        }
        metrics.directory_partitions.set(partitions);
        metrics.directory_log_bytes.set(log_bytes);
        let held_in = |path: &Path| (label("directory", &path.display().to_string()).into(), replicas.held_bytes(path) as f64);
        metrics.directory_held_bytes.set(replicas.online_directories().map(held_in).collect());
        metrics.directory_free_bytes.set(free);
        metrics.directory_size_bytes.set(size);
        metrics.directory_full.set(full);
        metrics.directory_stray_bytes.set(strays);
        metrics.directory_in_service.set(in_service);
        metrics.journal_held_bytes.set(held);
        metrics.journal_file_bytes.set(journal);
        metrics.journal_direct.set(direct);
        metrics.disk_saturation.set(saturation);
        metrics.disk_work_bytes.set(work_bytes);
        metrics.disk_work_wait_time.set(work_waits);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_look_up_that_hangs_is_left_behind() {
        let worker = Worker::start("metrics", WAITING_MAX).expect("a thread");
        let scraper = Scraper {
            broker: Weak::new(),
            census: Arc::default(),
            worker,
            limits: Limits::DEFAULT,
            lags: ArcSwap::default(),
            baselines: ArcSwap::default(),
            health: Arc::default(),
        };
        let (disk, answers) = channel::<()>();
        let hangs = Arc::new(Notify::new());
        let hanging = {
            let hangs = Arc::clone(&hangs);
            scraper.worker.run(move || {
                hangs.notify_one();
                let _ = answers.recv();
            })
        };
        tokio::pin!(hanging);
        tokio::select! {
            _ = &mut hanging => panic!("it hangs"),
            () = hangs.notified() => {}
        }
        scraper.replace_thread();
        let next = tokio::time::timeout(Duration::from_secs(20), scraper.worker.run(|| "answered")).await;
        assert_eq!(next.map(Result::ok), Ok(Some("answered")));
        drop(disk);
    }
}
