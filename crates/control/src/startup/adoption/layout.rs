//! What lies in a Kafka's log directories: folders of partitions, and the transactions that are open in them.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use milena_engine::log::{FileKind, Producers};
use milena_engine::metadata::DirectoryId;
use milena_engine::metadata::adoption::Layout;
use milena_engine::metadata::adoption::transactions::Transactions;
use milena_engine::types::{Offset, PartitionIndex, TopicId};
use milena_node::log::names::{partition_of, topic_of};
use milena_node::log::stored_batches;
use milena_os::disk::Disk;
use milena_support::CollectByInsert;

use super::{AdoptError, failed};
use crate::controller::store::METADATA_FOLDER;

const TRANSACTIONS: &str = "__transaction_state";
/// Most bytes that one batch of transaction states may inflate to.
const INFLATED_MAX: usize = 256 << 20;

/// Folders of partitions.
pub(super) struct Found {
    pub(super) folders: Vec<Folder>,
}

pub(super) struct Folder {
    path: PathBuf,
    topic: String,
    index: PartitionIndex,
    directory: DirectoryId,
    /// `None`: it does not say.
    id: Option<TopicId>,
}

impl Found {
    pub(super) fn layout(&self, places: &[(PathBuf, DirectoryId)]) -> Layout {
        let folder = |folder: &Folder| Some(((folder.id?, folder.index), folder.directory));
        Layout {
            directories: places.iter().map(|(_, id)| *id).collect_by_insert(),
            folders: self.folders.iter().filter_map(folder).collect_by_insert(),
        }
    }
}

/// Looks through the directories.
pub(super) fn scan(disk: &Disk, places: &[(PathBuf, DirectoryId)]) -> Result<Found, AdoptError> {
    let mut folders = vec![];
    for (directory, id) in places {
        for name in disk.read_dir(directory).map_err(failed(directory))? {
            let Some((topic, index)) = partition_of(&name) else { continue };
            let path = directory.join(&name);
            let found = topic_of(disk, &path).map_err(failed(&path))?;
            if name != METADATA_FOLDER {
                folders.push(Folder { path, topic, index, directory: *id, id: found });
            }
        }
    }
    Ok(Found { folders })
}

/// What is open of transactions. What is torn off the end of a log is left out, as recovery cuts it off.
pub(super) fn transactions(disk: &Disk, found: &Found) -> Result<Transactions, AdoptError> {
    let mut transactions = Transactions::default();
    for folder in &found.folders {
        let names = disk.read_dir(&folder.path).map_err(failed(&folder.path))?;
        let files: BTreeSet<(FileKind, Offset)> = names.iter().filter_map(|name| FileKind::of_name(name)).collect_by_insert();
        if folder.topic == TRANSACTIONS {
            for (kind, base) in files.iter().filter(|(kind, _)| *kind == FileKind::Log) {
                read_segment(disk, &folder.path.join(kind.name(*base)), &mut transactions)?;
            }
        }
        let producers = producers(disk, &folder.path, &files).map_err(failed(&folder.path))?;
        transactions.on_partition(&format!("{}-{}", folder.topic, folder.index), &producers);
    }
    Ok(transactions)
}

/// The producers of a partition by its newest snapshot, which a stop in order writes at the end of the log.
///
/// Batches behind it, which a killed Kafka leaves, are read only where something was open: it may have ended since. What hangs in them alone is not found; that would take as
/// long as the recovery which follows.
fn producers(disk: &Disk, folder: &Path, files: &BTreeSet<(FileKind, Offset)>) -> io::Result<Producers> {
    let Some((kind, from)) = files.iter().rfind(|(kind, _)| *kind == FileKind::Snapshot) else { return Ok(Producers::default()) };
    let Some(mut producers) = Producers::from_snapshot(&disk.read(&folder.join(kind.name(*from)))?) else {
        return Ok(Producers::default());
    };
    if producers.first_unstable().is_none() {
        return Ok(producers);
    }
    let segments: Vec<_> = files.iter().filter(|(kind, _)| *kind == FileKind::Log).collect();
    let begin = segments.iter().rposition(|(_, base)| base <= from).unwrap_or(0);
    for (kind, base) in segments.into_iter().skip(begin) {
        stored_batches::read(disk, &folder.join(kind.name(*base)), 0, |batch| {
            if let Ok(header) = batch.header()
                && header.base_offset >= from.get()
            {
                if !batch.checksum_matches() {
                    return Ok(false);
                }
                producers.replay(&header, batch);
            }
            Ok(true)
        })?;
    }
    Ok(producers)
}

fn read_segment(disk: &Disk, path: &Path, transactions: &mut Transactions) -> Result<(), AdoptError> {
    let damaged = |reason: String| AdoptError::Damaged { path: path.to_owned(), reason };
    let (mut scratch, mut fault) = (vec![], None);
    let stopped = stored_batches::read(disk, path, 0, |batch| {
        if !batch.checksum_matches() {
            return Ok(false);
        }
        if batch.header().is_ok_and(|header| header.is_control()) {
            return Ok(true);
        }
        let mut take = || -> Result<(), String> {
            for record in batch.records(INFLATED_MAX, &mut scratch).map_err(|error| error.to_string())? {
                let record = record.map_err(|error| error.to_string())?;
                let Some(key) = record.key else { continue };
                transactions.on_record(key, record.value).map_err(|error| error.to_string())?;
            }
            Ok(())
        };
        fault = take().err();
        Ok(fault.is_none())
    });
    stopped.map_err(failed(path))?;
    match fault {
        Some(reason) => Err(damaged(format!("cannot be read as transaction state: {reason}"))),
        None => Ok(()),
    }
}
