//! Recovers from the permanent loss of a majority of the voters: what `milena storage recover-quorum` does.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use milena_config::BrokerConfig;
use milena_engine::types::BrokerId;
use milena_node::log::names::{partition_of, topic_of};
use milena_os::Os;

use super::lifecycle::{self, HomeError};
use crate::controller::options_of;
use crate::controller::store::{METADATA_FOLDER, Survivor};

/// What a stopped node knows about its cluster. A new quorum on this node begins with it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// The leader epoch of the last entry. The node with the highest epoch, and then the highest offset, loses least.
    pub epoch: u64,
    pub offset: u64,
    /// When the node wrote that entry, in ms since 1970, if it is known.
    pub written_at: Option<i64>,
    /// Later entries that the node had acknowledged and cannot read.
    pub damaged_entries: u64,
    /// The voters of the old quorum.
    pub voters: Vec<u64>,
    pub topics: usize,
    pub partitions: usize,
    /// The topics and brokers that have options.
    pub configured_resources: usize,
    pub scram_credentials: usize,
    pub acls: usize,
    /// Partition directories of this node whose topic the metadata lacks. They become strays.
    pub unknown_partitions: BTreeSet<PathBuf>,
}

/// Describes the node's metadata. With `execute`, it also makes the node the only voter of a new quorum.
///
/// Errors: the node is running, is not a controller, or has no readable metadata.
pub fn recover_quorum(os: &Os, config: &BrokerConfig, execute: bool) -> Result<Recovery, HomeError> {
    let path = &config.metadata_log_dir;
    let refused = |reason: &str| HomeError::Io { path: path.clone(), source: io::Error::new(io::ErrorKind::InvalidInput, reason) };
    if execute && !config.roles().controller {
        return Err(refused("the node cannot become a voter, because process.roles lacks controller"));
    }
    let node = BrokerId(config.node_id);
    let directory_id = lifecycle::read_meta(os, path, node)?.and_then(|meta| meta.directory_id);
    let directory_id = directory_id.ok_or_else(|| refused("the directory is not formatted"))?;
    let _lock = os.disk.lock(path)?;
    let survivor = Survivor::read(os, path, directory_id.0)?;
    let (image, (epoch, offset)) = (survivor.image(), survivor.position());
    let mut unknown_partitions = BTreeSet::new();
    // A data disk that has failed does not prevent the recovery.
    for (directory, names) in config.log_dirs.iter().filter_map(|directory| Some((directory, os.disk.read_dir(directory).ok()?))) {
        let folders = names.iter().filter(|name| *name != METADATA_FOLDER && partition_of(name).is_some()).map(|name| directory.join(name));
        let is_unknown = |folder: &PathBuf| topic_of(&os.disk, folder).ok().flatten().is_some_and(|id| image.topic_or_held(id).is_none());
        unknown_partitions.extend(folders.filter(is_unknown));
    }
    let recovery = Recovery {
        epoch,
        offset,
        written_at: survivor.written_at,
        damaged_entries: survivor.damaged_entries,
        voters: survivor.voters(),
        topics: image.topics().count(),
        partitions: image.topics().map(|topic| topic.partitions.size()).sum(),
        configured_resources: image.all_configs().count(),
        scram_credentials: image.scram_credentials().count(),
        acls: image.acls().len(),
        unknown_partitions,
    };
    if execute {
        survivor.found_quorum(os, node.get().unsigned_abs().into(), options_of(config))?;
    }
    Ok(recovery)
}
