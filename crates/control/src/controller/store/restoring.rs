//! Turns the metadata log of a stopped node into that of a new quorum with this node as its only voter.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use milena_engine::metadata::{Image, Metadata, Options};
use milena_os::Os;
use milena_support::{ByInsert, CollectByInsert};
use openraft::EntryPayload;

use super::opening::{SUPERSEDED, keep_copy};
use super::{METADATA_FOLDER, StoreError};
use crate::controller::log_file::{self, Bounds};
use crate::controller::promise::Promise;
use crate::controller::snapshot::{self, Applied, Snapshot};
use crate::controller::state_files::{self, LogState};
use crate::controller::types::{Ballot, Identity, LogId, Membership, StoredMembership, Voter, end_of, lineage_of, place, term_of};
use crate::controller::{entry, succession};

/// The lost majority may have gone on without the survivor. Its terms must not be used again.
const TERM_MARGIN: u64 = 10_000;

/// Everything that a stopped node's metadata log holds, committed or not.
#[derive(Debug)]
pub(crate) struct Survivor {
    folder: PathBuf,
    state: Applied,
    last: LogId,
    term: u64,
    identity: Identity,
    /// When this node wrote its last entry, in ms since 1970. `None` if the log is only a snapshot.
    pub(crate) written_at: Option<i64>,
    /// Entries that the node had acknowledged and cannot read.
    pub(crate) damaged_entries: u64,
}

impl Survivor {
    /// Reads the log in `directory`. Changes nothing.
    pub(crate) fn read(os: &Os, directory: &Path, directory_id: [u8; 16]) -> Result<Self, StoreError> {
        let (disk, folder) = (&os.disk, directory.join(METADATA_FOLDER));
        let failed = |source| StoreError::Io { path: folder.clone(), source };
        let unusable = |reason: &str| failed(io::Error::new(io::ErrorKind::InvalidData, reason.to_owned()));
        if disk.exists(&folder.join(SUPERSEDED)).map_err(failed)? {
            return Err(unusable("the quorum was already recovered on another node; start this node to join it"));
        }
        let mut state = Snapshot::read(disk, &folder).map_err(failed)?.map(|snapshot| snapshot.state).unwrap_or_default();
        let (start, mut written_at) = (end_of(state.log_id), None);
        log_file::scan_within(disk, &folder, Bounds { start, replaced: start, term: None, purged_term: None }, |batch| {
            let entry = entry::decode(batch)?;
            match entry.payload {
                EntryPayload::Normal(facts) => facts.0.iter().for_each(|record| state.image.apply(record)),
                EntryPayload::Membership(membership) => state.membership = StoredMembership::new(Some(entry.log_id), membership),
                EntryPayload::Blank => {}
            }
            (state.log_id, written_at) = (Some(entry.log_id), batch.header().ok().map(|header| header.max_timestamp));
            Ok(())
        })
        .map_err(failed)?;
        let has_cluster = state.image.features().next().is_some();
        let last = state.log_id.filter(|_| has_cluster).ok_or_else(|| unusable("the log holds no metadata; choose another node"))?;
        let promised = Promise::new(disk, &folder).read().map_err(failed)?.and_then(|promised| promised.0);
        let voted = state_files::read_vote(disk, &folder).map_or(0, |(vote, _)| vote.leader_id.term);
        let mark = log_file::read_mark(disk, &folder).unwrap_or(0);
        let damaged_entries = end_of(promised).max(mark).saturating_sub(last.index + 1);
        let identity = Identity { directory: directory_id, token: os.entropy.uuid() };
        Ok(Self { state, last, term: voted.max(term_of(&last)), identity, written_at, damaged_entries, folder })
    }

    pub(crate) fn image(&self) -> &Image {
        &self.state.image
    }

    /// The term and index of the last entry.
    pub(crate) fn position(&self) -> (u64, u64) {
        (term_of(&self.last), self.last.index)
    }

    pub(crate) fn voters(&self) -> Vec<u64> {
        self.state.membership.membership().voter_ids().collect()
    }

    /// Replaces the log. After an interruption the node is in no quorum, and the call can be repeated.
    pub(crate) fn found_quorum(self, os: &Os, node: u64, options: Options) -> Result<(), StoreError> {
        let (disk, folder) = (&os.disk, self.folder.clone());
        let write = || {
            let last = LogId::new((self.term + TERM_MARGIN).into(), self.last.index + succession::INDEX_MARGIN);
            let old = self.state.membership.membership();
            let lineage = lineage_of(old).map(|lineage| succession::successor(lineage, os.entropy.uuid()));
            let voters = BTreeMap::by_insert([(node, Voter { identity: self.identity, endpoint: None, lineage })]);
            let membership = Membership::new(vec![[node].into_iter().collect_by_insert()], voters)
                .map_err(|error| io::Error::other(error.to_string()))?;
            let mut image = self.state.image.clone();
            Metadata::new(self.state.image.clone(), options).after_lost_quorum().iter().for_each(|record| image.apply(record));
            let (offset, epoch) = place(&last)?;
            image.end_entry(offset, epoch);
            let snapshot =
                Snapshot::encode(Applied { image, log_id: Some(last), membership: StoredMembership::new(Some(last), membership) })?;
            keep_copy(disk, &folder);
            disk.write_atomically(&folder.join(snapshot::FILE), &snapshot.bytes)?;
            // No other voter has seen the new log, so it elects itself at once.
            let vote = Ballot::new_committed(term_of(&last), node);
            state_files::write_vote(disk, &folder, &vote, self.identity.directory)?;
            Promise::new(disk, &folder).write(Some(last))?;
            let log = LogState { identity: self.identity, shared: false, purged: Some(last), ..LogState::default() };
            state_files::write_log_state(disk, &folder, &log)
        };
        write().map_err(|source| StoreError::Io { path: folder.clone(), source })
    }
}
