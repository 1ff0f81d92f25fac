//! Opens a node's log directories, journals and partitions at startup.

use std::io;
use std::path::Path;
use std::sync::Arc;

use milena_config::broker::JOURNAL_BYTES;
use milena_config::topic_config::Durability;
use milena_control::cluster::NodeContext;
use milena_control::startup::lifecycle::Home;
use milena_engine::journal::space;
use milena_os::store::StoreError;

use super::Maintenance;
use super::cleaner::Cleaner;
use super::hosting::{self, Hosting};
use super::mover::Mover;
use super::retention::Housekeeping;
use super::scrub::Scrub;
use crate::replica::Replicas;
use crate::replica::cold_reads::ColdReads;
use crate::replica::log_dirs::LogDirectories;
use crate::replica::log_dirs::offline::DirectoryFailed;
use crate::replica::space::Space;
use crate::replica::tier::Tier;

/// Why the stored partitions cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Files(#[from] io::Error),
    #[error(transparent)]
    Directory(#[from] DirectoryFailed),
    #[error("a thread for cold reads: {0}")]
    ColdReads(io::Error),
    #[error("the housekeeping thread: {0}")]
    Housekeeping(io::Error),
    #[error("the object store of tiered storage: {0}")]
    Store(StoreError),
}

impl Maintenance {
    /// Loads the log directories and their journals. No partition is open yet.
    pub fn open(node: &Arc<NodeContext>, home: &Home) -> Result<Self, OpenError> {
        let log_directories = load_directories(node, home)?;
        let cold_reads = ColdReads::start(&node.os, &log_directories).map_err(OpenError::ColdReads)?;
        let housekeeping = Housekeeping::start(&node.os).map_err(OpenError::Housekeeping)?;
        let cleaner = Cleaner::default();
        let replicas = Arc::new(Replicas {
            tier: Tier::open(node).map_err(OpenError::Store)?,
            node: Arc::clone(node),
            partitions: Default::default(),
            space: Space::new(log_directories.paths()),
            held: Default::default(),
            damage: Default::default(),
            log_directories,
            cold_reads,
            appends: Default::default(),
            background: Arc::clone(&housekeeping.background),
            written: [Arc::clone(&housekeeping.written), Arc::clone(&cleaner.written)],
            failure_listeners: Default::default(),
            replication: Default::default(),
            throttles: Default::default(),
            last_listed: Default::default(),
            selects_replicas: node.config.replication().rack_aware_selector,
            waiters: Arc::default(),
        });
        Ok(Self {
            node: Arc::clone(node),
            replicas,
            housekeeping,
            cleaner,
            mover: Mover::default(),
            hosting: Hosting::default(),
            scrub: Scrub::default(),
        })
    }

    /// Opens the hosted partitions and replays the journals. `subscribe` must pass every metadata image to [`hosting::follow`].
    pub fn open_partitions(&self, subscribe: impl FnOnce()) -> Result<(), OpenError> {
        let directories = &self.replicas.log_directories;
        hosting::tidy(&self.replicas, &self.node.image())?;
        directories.journals().try_for_each(|journal| journal.belongs_to(&self.replicas))?;
        if self.node.config.topic_defaults().durability == Durability::PowerSafe {
            directories.journals().for_each(|journal| journal.prepare());
        }
        subscribe();
        directories.journals().for_each(|journal| journal.forget_rest());
        Ok(())
    }
}

fn load_directories(node: &NodeContext, home: &Home) -> io::Result<LogDirectories> {
    let (config, os) = (&node.config, &node.os);
    let directories = home.log_directories.iter().map(|directory| (directory.path.clone(), directory.clean));
    let mut log_directories = LogDirectories::load(os.disk.clone(), directories)?;
    let ids = home.log_directories.iter().map(|directory| directory.id.0);
    let journal_limit = |directory: &Path| {
        let disk_bytes = os.disk.capacity_bytes(directory).ok().filter(|bytes| *bytes > 0 && !config.settings.is_given(JOURNAL_BYTES));
        disk_bytes.map_or(config.log.journal_bytes, |bytes| space::default_limit(config.log.journal_bytes, bytes))
    };
    log_directories.open_journals_with(os, ids, journal_limit)?;
    home.offline.iter().for_each(|(path, why)| log_directories.add_offline(path.clone(), why.to_string()));
    log_directories.cordon(&config.cordoned_log_dirs);
    Ok(log_directories)
}
