//! What a seed decides before the run: topology, durability, timeouts and speeds.

use std::ops::RangeInclusive;
use std::time::Duration;

use milena_os::entropy::Random;
use milena_testkit::TestCluster;
use milena_testkit::cluster::ClusterBuilder;

use super::inspect::LOG_DIRS;

pub(super) const BALANCER_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub(super) struct Plan {
    combined: usize,
    controllers: usize,
    brokers: usize,
    pub(super) mode: Mode,
    /// The scheduler's step, and so the least network delay.
    pub(super) step: Duration,
    pub(super) network_delay: RangeInclusive<Duration>,
    pub(super) disk_latency: RangeInclusive<Duration>,
    pub(super) session_timeout_ms: u64,
    replica_lag_ms: u64,
    /// The longest time between two faults.
    pub(super) fault_interval: Duration,
    /// A full index rolls the segment, so a small one gives segments of a few batches.
    pub(super) index_bytes: u64,
    /// A small interval trims the metadata log, so lagging nodes need a snapshot.
    snapshot_bytes: u64,
    /// Small values make partitions bypass the journal always, or switch back and forth.
    bypass_bytes: u64,
    /// The share of the faults that damage stored files.
    pub(super) damage_per_mille: u32,
    /// 0 leaves the detection to reads and startup.
    scrub_interval_ms: u64,
    /// A short time lets compaction remove transaction markers while a replica is away.
    pub(super) delete_retention_ms: u64,
    pub(super) has_two_directories: bool,
    /// The operator removes and adds voters.
    pub(super) has_dynamic_quorum: bool,
    /// A short time makes the balancer replace brokers that are about to return.
    lost_after_ms: u64,
    /// The nodes are in three racks.
    has_racks: bool,
    /// The replication between those racks is compressed.
    is_compressed: bool,
    /// The topics replicate through the object store.
    pub(super) has_store_route: bool,
    /// Whether the share groups set `share.work.queue.enable`.
    pub(super) has_work_queues: bool,
    /// An operator takes brokers out of the ISRs, and lets them back in.
    pub(super) has_leavers: bool,
    /// The nodes address each other by name.
    pub(super) has_host_names: bool,
}

/// The durability setting, and which faults stay within its promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Nothing acknowledged is lost, however many nodes crash or lose power.
    PowerSafe,
    /// Nothing acknowledged is lost, however many nodes lose power, or if one disk is lost or damaged. The two do not overlap.
    Majority,
    /// Nothing acknowledged is lost, however many processes crash. One node at a time may lose power.
    PageCache,
    /// `page-cache` with unrestricted power loss and unclean elections. Data may be lost, but the replicas must converge.
    Lossy,
}

impl Plan {
    pub(super) fn new(random: &mut Random, seed: u64) -> Self {
        let (combined, controllers, brokers) = match random.below(10) {
            0..4 => (3, 0, 0),
            4..7 => (3, 0, 1),
            7..9 => (0, 1, 4),
            _ => (0, 3, 3),
        };
        let mode = match random.below(10) {
            0..6 if seed % 11 >= 8 => Mode::Majority,
            0..6 => Mode::PowerSafe,
            6..9 => Mode::PageCache,
            _ => Mode::Lossy,
        };
        let mut pick = |choices: &[u64]| *super::pick(random, choices);
        let ms = Duration::from_millis;
        Self {
            combined,
            controllers,
            brokers,
            mode,
            step: ms(pick(&[3, 6, 10, 10])),
            network_delay: ms(0)..=ms(pick(&[0, 10, 30])),
            disk_latency: ms(0)..=ms(pick(&[0, 5, 20, 60])),
            session_timeout_ms: pick(&[1500, 3000]),
            replica_lag_ms: pick(&[1000, 2000, 5000]),
            fault_interval: ms(pick(&[800, 2000, 4000])),
            index_bytes: pick(&[96, 240, 1 << 20]),
            snapshot_bytes: pick(&[1000, 1 << 20]),
            bypass_bytes: pick(&[1, 600, 1200, 2400, 1 << 17]),
            damage_per_mille: u32::try_from(pick(&[0, 150, 300, 500])).expect("small"),
            scrub_interval_ms: pick(&[0, 4000]),
            delete_retention_ms: pick(&[2000, 86_400_000]),
            has_two_directories: pick(&[0, 0, 1]) == 1,
            has_dynamic_quorum: pick(&[0, 0, 0, 1]) == 1 && combined + controllers == 3,
            lost_after_ms: pick(&[300, 3000]),
            has_racks: seed % 2 == 1,
            is_compressed: seed % 8 != 7,
            has_store_route: seed % 4 == 3,
            has_work_queues: seed % 3 == 1,
            has_leavers: seed % 5 == 4,
            has_host_names: seed % 7 < 4,
        }
    }

    /// Starts the cluster. A dynamic quorum is founded as a static one.
    pub(super) async fn start(&self) -> TestCluster {
        let mut cluster = self.cluster().start().await;
        if self.has_dynamic_quorum {
            let ids = cluster.ids();
            let servers = ids[..3].iter().map(|id| cluster.advertised_controller(*id)).collect::<Vec<_>>().join(",");
            cluster.kill_all(&ids).await;
            for id in &ids {
                cluster.set_options(*id, &[("controller.quorum.voters", ""), ("controller.quorum.bootstrap.servers", &servers)]);
            }
            cluster.restart_all(&ids).await;
            cluster.wait_for_brokers(&cluster.broker_ids()).await;
        }
        cluster
    }

    fn cluster(&self) -> ClusterBuilder {
        let durability = match self.mode {
            Mode::PowerSafe => "power-safe",
            Mode::Majority => "majority",
            Mode::PageCache | Mode::Lossy => "page-cache",
        };
        let options = [
            ("durability", durability),
            ("milena.journal.bypass.bytes", &self.bypass_bytes.to_string()),
            ("log.dirs", &LOG_DIRS[..if self.has_two_directories { 2 } else { 1 }].join(",")),
            ("milena.scrub.interval.ms", &self.scrub_interval_ms.to_string()),
            ("milena.balancer.enable", "true"),
            ("milena.balancer.interval.ms", &BALANCER_INTERVAL.as_millis().to_string()),
            ("milena.balancer.broker.timeout.ms", &self.lost_after_ms.to_string()),
            ("milena.balancer.max.moves", "3"),
            ("milena.peer.stall.timeout.ms", "1000"),
            ("group.min.session.timeout.ms", "1000"),
            ("group.initial.rebalance.delay.ms", "0"),
            ("min.insync.replicas", "2"),
            ("broker.heartbeat.interval.ms", "500"),
            ("broker.session.timeout.ms", &self.session_timeout_ms.to_string()),
            ("replica.lag.time.max.ms", &self.replica_lag_ms.to_string()),
            ("replica.high.watermark.checkpoint.interval.ms", "2000"),
            ("leader.imbalance.check.interval.seconds", "5"),
            ("metadata.log.max.record.bytes.between.snapshots", &self.snapshot_bytes.to_string()),
            ("controller.quorum.fetch.snapshot.max.bytes", "1000"),
            ("offsets.topic.num.partitions", "2"),
            ("transaction.state.log.num.partitions", "1"),
            ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
            ("share.coordinator.state.topic.num.partitions", "2"),
            ("share.coordinator.state.topic.prune.interval.ms", "3000"),
            ("share.coordinator.snapshot.update.records.per.snapshot", "20"),
            ("group.share.min.record.lock.duration.ms", "1000"),
            ("group.share.record.lock.duration.ms", "1000"),
            ("log.index.interval.bytes", "200"),
            ("milena.undelete.ms", "3000"),
            ("log.roll.ms", "4000"),
            ("log.cleaner.backoff.ms", "1000"),
            ("log.retention.check.interval.ms", "2000"),
            ("log.initial.task.delay.ms", "1000"),
            ("log.segment.delete.delay.ms", "1000"),
        ];
        let nodes = TestCluster::builder().combined(self.combined).controllers(self.controllers).brokers(self.brokers);
        let nodes = nodes.options(&options).disk_latency(self.disk_latency.clone());
        let nodes = nodes.options(if self.has_store_route { &super::store::OPTIONS } else { &[] });
        let nodes = if self.has_host_names { nodes.host_names() } else { nodes };
        let compression = if self.is_compressed { "zstd" } else { "none" };
        let racked = if self.has_racks { self.combined + self.controllers + self.brokers } else { 0 };
        let in_rack = |nodes: ClusterBuilder, (id, rack)| {
            nodes.node_options(id, &[("broker.rack", rack), ("milena.replication.compression", compression)])
        };
        (1..).zip(["a", "b", "c"].into_iter().cycle()).take(racked).fold(nodes, in_rack)
    }
}
