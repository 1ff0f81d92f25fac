//! The partition replicas that this broker hosts, with their journals and log directories.
//!
//! Partitions, journals and log directories refer to each other because they implement one durability protocol.

pub mod append_watchdog;
pub(crate) mod changes;
mod checkpoints;
pub mod closing;
pub mod cold_reads;
pub(crate) mod damage;
pub mod directory_failure;
mod errors;
pub(crate) mod events;
pub(crate) mod freeing;
pub mod handover;
pub(crate) mod held;
pub mod journal;
pub mod log_dirs;
pub mod partition;
pub mod peers;
pub mod pipeline;
pub(crate) mod space;
mod sync_threads;
pub(crate) mod throttles;
pub mod tier;

use std::sync::Arc;

use milena_control::cluster::NodeContext;
use milena_engine::journal::Key;
use milena_node::runtime::background::Background;
use milena_node::runtime::dirty_flag::DirtyFlag;
use milena_node::runtime::waiters::Waiters;

use self::append_watchdog::Appends;
use self::changes::LastListed;
use self::cold_reads::ColdReads;
use self::damage::Damage;
use self::directory_failure::FailureListeners;
use self::events::Events;
use self::log_dirs::LogDirectories;
use self::partition::table::Table;
use self::space::Space;
use self::throttles::Throttles;

/// The part of a broker that stores and serves partitions.
#[derive(Debug)]
pub struct Replicas {
    pub partitions: Table,
    pub log_directories: LogDirectories,
    pub cold_reads: ColdReads,
    pub waiters: Arc<Waiters>,
    pub node: Arc<NodeContext>,
    pub appends: Appends,
    /// The thread that runs retention and journal checkpoints.
    pub background: Arc<Background>,
    /// Set after each append; retention and compaction each wait on one.
    pub written: [Arc<DirtyFlag>; 2],
    pub failure_listeners: FailureListeners,
    pub replication: Events,
    pub throttles: Throttles,
    pub damage: Damage,
    pub(crate) last_listed: LastListed,
    pub space: Space,
    pub held: held::Held,
    /// `None` unless tiered storage is enabled.
    pub tier: Option<Arc<tier::Tier>>,
    /// Whether leaders direct consumers to followers in their rack.
    pub selects_replicas: bool,
}

impl Replicas {
    /// Voids what any journal holds of `keys`. A partition may have entries in every log directory that it has moved through.
    pub fn fence_journals(&self, keys: &[Key]) -> std::io::Result<()> {
        self.in_each_directory(|| self.log_directories.fence_journals(keys))
    }

    /// Queues `job` on the background thread. Returns `false` if the queue is full.
    pub fn run_in_background(self: &Arc<Self>, job: impl FnOnce(&Arc<Self>) + Send + 'static) -> bool {
        let replicas = Arc::downgrade(self);
        self.background.try_submit(move || {
            if let Some(replicas) = replicas.upgrade() {
                job(&replicas);
            }
        })
    }
}
