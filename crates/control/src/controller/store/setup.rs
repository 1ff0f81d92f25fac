//! Creates metadata logs, and inspects ones that are not open.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use milena_engine::metadata::{DirectoryId, Image, Record};
use milena_engine::types::BrokerId;
use milena_os::Os;
use milena_os::disk::Disk;
use milena_protocol::batch::RawBatch;
use milena_support::{ByInsert, CollectByInsert};
use openraft::EntryPayload;

use super::{METADATA_FOLDER, StoreError};
use crate::controller::entry;
use crate::controller::log_file::{self, LogFile};
use crate::controller::snapshot::{self, Snapshot};
use crate::controller::state_files::{self, Bootstrap, LogState};
use crate::controller::types::{Ballot, Facts, Identity, LogId, Membership, RaftEntry, Voter, end_of, place};

const FIRST_TERM: u64 = 1;

/// Writes the log of a sole voter: its membership as entry 0, `facts` as entry 1, and its own vote, so it starts without an election.
///
/// The caller syncs `directory`, which holds the new folder's name.
pub(crate) fn format(os: &Os, directory: &Path, node: u64, directory_id: [u8; 16], facts: Vec<Record>) -> Result<(), StoreError> {
    // This replaces what an interrupted format left; `has_decisions` has checked that it is nothing more.
    write_new(os, &directory.join(METADATA_FOLDER), node, directory_id, &[facts])
}

/// As [`format`], into any folder, which is emptied first. Each non-empty element of `decisions` becomes one entry.
pub(crate) fn write_new(
    os: &Os,
    folder: &Path,
    node: u64,
    directory_id: [u8; 16],
    decisions: &[impl AsRef<[Record]>],
) -> Result<(), StoreError> {
    let write = || {
        let nodes = BTreeMap::by_insert([(node, Voter { identity: Identity::of_directory(directory_id), ..Voter::default() })]);
        let membership =
            Membership::new(vec![[node].into_iter().collect_by_insert()], nodes).map_err(|error| io::Error::other(error.to_string()))?;
        let facts = decisions.iter().map(AsRef::as_ref).filter(|facts| !facts.is_empty());
        let payloads =
            std::iter::once(EntryPayload::Membership(membership)).chain(facts.map(|facts| EntryPayload::Normal(Facts(facts.into()))));
        let timestamp = os.clock.now().0;
        let encode =
            |(index, payload)| entry::encode(&RaftEntry { log_id: LogId::new(FIRST_TERM.into(), index), payload }, node, timestamp);
        let batches = (0..).zip(payloads).map(encode).collect::<Result<Vec<_>, _>>()?;
        let mut log = recreate(os, folder)?;
        log.append(0, &batches)?;
        log.sync()?;
        log.write_mark()?;
        // Syncs the folder too.
        state_files::write_vote(&os.disk, folder, &Ballot::new_committed(FIRST_TERM, node), directory_id)
    };
    write().map_err(|source| StoreError::Io { path: folder.to_owned(), source })
}

/// Writes an empty log for a node that joins a quorum, or founds one with the other voters of `bootstrap`. The caller syncs `directory`.
pub(crate) fn format_empty(os: &Os, directory: &Path, node: u64, directory_id: [u8; 16], bootstrap: Bootstrap) -> Result<(), StoreError> {
    let folder = directory.join(METADATA_FOLDER);
    let identity = Identity { directory: directory_id, token: os.entropy.uuid() };
    let write = || {
        // The recovery point file also distinguishes the folder from one of Kafka's.
        recreate(os, &folder)?.write_mark()?;
        state_files::write_log_state(&os.disk, &folder, &LogState { identity, shared: true, purged: None, bootstrap })?;
        state_files::write_vote(&os.disk, &folder, &Ballot::new(0, node), directory_id)
    };
    write().map_err(|source| StoreError::Io { path: folder.clone(), source })
}

fn recreate(os: &Os, folder: &Path) -> io::Result<LogFile> {
    if os.disk.exists(folder)? {
        os.disk.remove_dir_all(folder)?;
    }
    os.disk.create_dir_all(folder)?;
    restrict_access(&os.disk, folder);
    Ok(LogFile::empty(&os.disk, folder, u64::MAX))
}

/// Makes `path` private to the service user, because metadata includes SCRAM credentials and dynamic passwords. Some file systems and
/// volume owners do not allow it, which must not prevent startup.
pub(crate) fn restrict_access(disk: &Disk, path: &Path) {
    if let Err(error) = disk.make_private(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, hint = "make it private to the service user", "metadata_not_private");
    }
}

/// Whether the directory holds a metadata log with more than a format writes, so that it must not be formatted.
pub(crate) fn has_decisions(os: &Os, directory: &Path) -> Result<bool, StoreError> {
    let folder = directory.join(METADATA_FOLDER);
    let failed = |source| StoreError::Io { path: folder.clone(), source };
    if !os.disk.exists(&folder).map_err(failed)? {
        return Ok(false);
    }
    let mut decided = os.disk.exists(&folder.join(snapshot::FILE)).map_err(failed)?;
    let visit = |batch: RawBatch<'_>| {
        let entry = entry::decode(batch)?;
        let is_of_format = |fact: &Record| match fact {
            Record::FeatureLevel { .. } => true,
            Record::Scram { .. } => entry.log_id.index == 1,
            other => *other == milena_engine::metadata::founding_record(),
        };
        decided |= match &entry.payload {
            EntryPayload::Normal(facts) => !facts.0.iter().all(is_of_format),
            EntryPayload::Membership(membership) => membership.nodes().count() > 1,
            EntryPayload::Blank => false,
        };
        Ok(())
    };
    log_file::scan(&os.disk, &folder, 0, visit).map_err(failed)?;
    Ok(decided)
}

/// The directories that hold partitions of `node`, according to the metadata log in `directory`.
pub(crate) fn directories_in_use(os: &Os, directory: &Path, node: BrokerId) -> Result<BTreeSet<DirectoryId>, StoreError> {
    let image = stored_image(os, directory)?;
    let partitions = image.topics_with_held().flat_map(|topic| topic.partitions.values());
    Ok(partitions.filter_map(|partition| partition.directory(node)).filter(|id| *id != DirectoryId::UNASSIGNED).collect_by_insert())
}

/// The image after every entry of the log in `directory`, committed or not. Before the cluster's first decision, it has the credentials
/// that the format left for it.
pub fn stored_image(os: &Os, directory: &Path) -> Result<Image, StoreError> {
    let folder = directory.join(METADATA_FOLDER);
    let failed = |source| StoreError::Io { path: folder.clone(), source };
    let mut state = Snapshot::read(&os.disk, &folder).map_err(failed)?.map(|snapshot| snapshot.state).unwrap_or_default();
    let start = end_of(state.log_id);
    let visit = |batch: RawBatch<'_>| {
        let entry = entry::decode(batch)?;
        if let EntryPayload::Normal(facts) = entry.payload {
            facts.0.iter().for_each(|fact| state.image.apply(fact));
        }
        state.log_id = Some(entry.log_id);
        Ok(())
    };
    log_file::scan(&os.disk, &folder, start, visit).map_err(failed)?;
    if let Some((offset, epoch)) = state.log_id.as_ref().map(place).transpose().map_err(failed)?
        && offset > state.image.offset()
    {
        state.image.end_entry(offset, epoch);
    }
    if state.image.features().next().is_none() {
        let log = state_files::read_log_state(&os.disk, &folder)?.unwrap_or_default();
        log.bootstrap.credentials.iter().for_each(|record| state.image.apply(record));
    }
    Ok(state.image)
}
