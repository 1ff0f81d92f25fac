//! The partition replicas that this broker hosts, with their journals and log directories.
//!
//! Partitions, journals and log directories refer to each other because they implement one durability protocol.

pub(crate) mod append_watchdog;
pub(crate) mod changes;
mod checkpoints;
pub(crate) mod closing;
pub mod cold_reads;
pub(crate) mod damage;
pub(crate) mod directory_failure;
mod errors;
pub(crate) mod events;
pub(crate) mod freeing;
pub(crate) mod handover;
pub(crate) mod held;
pub mod journal;
pub mod log_dirs;
pub mod partition;
pub(crate) mod peers;
pub(crate) mod pipeline;
pub(crate) mod space;
mod sync_threads;
pub(crate) mod throttles;
pub(crate) mod tier;

use std::sync::Arc;

use milena_engine::journal::Key;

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
use crate::cluster::NodeContext;
use crate::runtime::background::Background;
use crate::runtime::dirty_flag::DirtyFlag;
use crate::runtime::waiters::Waiters;

/// The part of a broker that stores and serves partitions.
#[derive(Debug)]
pub struct Replicas {
    pub partitions: Table,
    pub log_directories: LogDirectories,
    pub cold_reads: ColdReads,
    pub waiters: Arc<Waiters>,
    pub(crate) node: Arc<NodeContext>,
    pub(crate) appends: Appends,
    /// The thread that runs retention and journal checkpoints.
    pub(crate) background: Arc<Background>,
    /// Set after each append; retention and compaction each wait on one.
    pub(crate) written: [Arc<DirtyFlag>; 2],
    pub(crate) failure_listeners: FailureListeners,
    pub(crate) replication: Events,
    pub(crate) throttles: Throttles,
    pub(crate) damage: Damage,
    pub(crate) last_listed: LastListed,
    pub(crate) space: Space,
    pub(crate) held: held::Held,
    /// `None` unless tiered storage is enabled.
    pub(crate) tier: Option<Arc<tier::Tier>>,
    /// Whether leaders direct consumers to followers in their rack.
    pub(crate) selects_replicas: bool,
}

impl Replicas {
    /// Voids what any journal holds of `keys`. A partition may have entries in every log directory that it has moved through.
    pub(crate) fn fence_journals(&self, keys: &[Key]) -> std::io::Result<()> {
        self.in_each_directory(|| self.log_directories.fence_journals(keys))
    }

    /// Queues `job` on the background thread. Returns `false` if the queue is full.
    pub(crate) fn run_in_background(self: &Arc<Self>, job: impl FnOnce(&Arc<Self>) + Send + 'static) -> bool {
        let replicas = Arc::downgrade(self);
        self.background.try_submit(move || {
            if let Some(replicas) = replicas.upgrade() {
                job(&replicas);
            }
        })
    }
}
