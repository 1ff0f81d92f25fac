//! Opens a metadata log, and decides what to do about damage.
//!
//! | Damage | With other voters | Sole voter |
//! |---|---|---|
//! | entries that the snapshot includes | purged | purged |
//! | later entries | cut and fetched again; the node keeps its promise | refused |
//! | the snapshot | rebuilt from the log, or fetched again | rebuilt from a whole log, else refused |
//! | the vote, the identity or the folder | the node rejoins with a new identity | refused |

use std::io;
use std::path::Path;

use milena_node::log::scanning::read_past_bad_sectors;
use milena_os::Os;
use milena_os::disk::{Disk, OpenOptions};

use super::checking::is_damage;
use super::{Limits, METADATA_FOLDER, State, Store, StoreError};
use crate::controller::log_file::{self, Bounds, LogFile, Scan};
use crate::controller::promise::Promise;
use crate::controller::snapshot::{self, Snapshot};
use crate::controller::state_files::{self, LogState};
use crate::controller::types::{Ballot, Identity, LogId, end_of, term_of};

/// Marks a log whose quorum was replaced (`succession`).
pub(super) const SUPERSEDED: &str = "milena-superseded";
/// A subfolder with the files as they were before the last time that entries were discarded.
const PREVIOUS: &str = "previous";

/// The node that opens the log.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::controller) struct Owner {
    pub(in crate::controller) node: u64,
    pub(in crate::controller) directory_id: [u8; 16],
    /// Its options name another controller.
    pub(in crate::controller) has_peers: bool,
}

/// What the files hold. Reading them changes nothing.
struct Found {
    state: State,
    scan: Scan,
    /// Why the vote or the identity cannot be trusted.
    lost_identity: Option<StoreError>,
    lost_snapshot: Option<StoreError>,
    can_refetch: bool,
}

impl Store {
    /// Opens the metadata log in the formatted directory `directory`.
    pub(in crate::controller) fn open(os: &Os, directory: &Path, limits: Limits, owner: Owner) -> Result<Self, StoreError> {
        let (disk, folder) = (&os.disk, directory.join(METADATA_FOLDER));
        let failed = |source| StoreError::Io { path: folder.clone(), source };
        let mut damage = Vec::new();
        super::restrict_access(disk, &folder);
        if disk.exists(&folder.join(SUPERSEDED)).map_err(failed)? {
            start_over(os, &folder, owner).map_err(failed)?;
            tracing::warn!(kept = %folder.join(PREVIOUS).display(), "superseded_metadata_log_discarded");
        } else if owner.has_peers && disk.read_dir(&folder).map_or_else(|it| it.kind() == io::ErrorKind::NotFound, |it| it.is_empty()) {
            start_over(os, &folder, owner).map_err(failed)?;
            damage.push(("the directory is missing".to_owned(), "the node rejoins with a new identity"));
        }
        let mut found = Found::read(disk, &folder, owner)?;
        found.refuse_if_alone(&folder)?;
        let (torn, is_short) = (found.scan.torn, found.state.is_short());
        if (torn > 0 || found.lost_snapshot.is_some()) && is_short {
            keep_copy(disk, &folder);
        }
        found.settle(os, &folder, owner, &mut damage).map_err(failed)?;
        let Found { mut state, scan, .. } = found;
        let start = end_of(state.log.purged);
        let file = LogFile::open(disk, &folder, limits.segment_bytes, scan, start..start).map_err(failed)?;
        let mut promise = Promise::new(disk, &folder);
        state.promised = state.promised.max(state.last);
        promise.open(state.promised).map_err(failed)?;
        if torn > 0 && !is_short {
            tracing::info!(bytes = torn, "metadata_log_tail_cut");
        }
        let store = Self::start(os, folder.clone(), limits, (file, promise), state).map_err(failed)?;
        damage.iter().for_each(|(damage, repair)| store.report_damage(damage, repair));
        Ok(store)
    }
}

impl Found {
    fn read(disk: &Disk, folder: &Path, owner: Owner) -> Result<Self, StoreError> {
        let failed = |source| StoreError::Io { path: folder.to_owned(), source };
        let inconsistent = |reason: &str| StoreError::QuorumState { path: folder.to_owned(), reason: reason.to_owned() };
        let (mut lost_identity, mut lost_snapshot) = (None, None);
        let vote = intact(state_files::read_vote(disk, folder), &mut lost_identity)?;
        let log = intact(state_files::read_log_state(disk, folder), &mut lost_identity)?;
        let was_shared = log.as_ref().is_none_or(|log| log.as_ref().is_some_and(|log| log.shared));
        // A sole voter has voted for itself.
        let sole = || LogState { identity: Identity::of_directory(vote.map_or([0; 16], |(_, voted)| voted)), ..LogState::default() };
        let mut log = log.flatten().unwrap_or_else(sole);
        let snapshot = Snapshot::read(disk, folder).map_err(|source| StoreError::Io { path: folder.join(snapshot::FILE), source });
        let mut snapshot = intact(snapshot, &mut lost_snapshot)?.flatten();
        let stored = Promise::new(disk, folder).read().map_err(failed)?;
        let promised = stored.and_then(|stored| stored.0).max(log.purged);
        if end_of(snapshot.as_ref().and_then(|snapshot| snapshot.state.log_id)) < end_of(log.purged) {
            lost_snapshot.get_or_insert_with(|| inconsistent("the snapshot that replaces the start of the log is missing"));
            (snapshot, log.purged) = (None, None);
        }
        let mut state = State { promised, ..State::of_snapshot(vote.map(|(vote, _)| vote), log, snapshot) };
        let term = state.vote.map(|vote| vote.leader_id.term.max(promised.as_ref().map_or(0, term_of)));
        let purged_term = state.log.purged.as_ref().map(term_of);
        let bounds = Bounds { start: end_of(state.log.purged), replaced: end_of(state.snapshot_id()), term, purged_term };
        let scan = log_file::scan_within(disk, folder, bounds, |batch| state.recover(batch, bounds.replaced)).map_err(failed)?;
        if scan.has_skipped || end_of(state.last) < bounds.replaced {
            state.snapshot_id().into_iter().for_each(|last| state.forget_through(last));
        }
        // Earlier releases wrote only the recovery point. A sole voter's log is formatted with its first entry.
        let mark = log_file::read_mark(disk, folder).map_err(failed)?.max(u64::from(!was_shared));
        if mark > end_of(state.last).max(end_of(promised)) {
            state.promised = promised.max(Some(LogId::new(term.unwrap_or(1).into(), mark - 1)));
        }
        let has_others = state.membership.nodes().any(|(id, _)| *id != owner.node);
        let can_refetch = has_others && (was_shared || owner.has_peers) || was_shared && owner.has_peers;
        if !state.log.shared && (can_refetch || state.membership.nodes().count() > 1) {
            lost_identity.get_or_insert_with(|| inconsistent("the log has several voters, but `milena-log-state` is missing"));
        }
        if can_refetch && state.vote.is_some_and(|vote| vote.leader_id.term < state.last.as_ref().map_or(0, term_of)) {
            lost_identity.get_or_insert_with(|| inconsistent("`quorum-state` is older than the log"));
            state.vote = None;
        }
        Ok(Self { state, scan, lost_identity, lost_snapshot, can_refetch })
    }

    fn refuse_if_alone(&mut self, folder: &Path) -> Result<(), StoreError> {
        if self.can_refetch {
            return Ok(());
        }
        if let Some(error) = self.lost_identity.take().or_else(|| self.lost_snapshot.take_if(|_| self.state.is_short())) {
            return Err(error);
        }
        if !self.state.is_short() {
            return Ok(());
        }
        let source = log_file::damaged(end_of(self.state.last), end_of(self.state.promised));
        Err(StoreError::Io { path: folder.to_owned(), source })
    }

    /// Makes the state files agree with `state`. The promise is written first, so a crash cannot hide the damage.
    fn settle(&mut self, os: &Os, folder: &Path, owner: Owner, damage: &mut Vec<(String, &'static str)>) -> io::Result<()> {
        let (disk, state) = (&os.disk, &mut self.state);
        if state.is_short() {
            Promise::new(disk, folder).write(state.promised)?;
            // A log that was discarded on purpose has nothing to report.
            if state.promised != Some(any_entry()) {
                let (end, promised) = (end_of(state.last), end_of(state.promised));
                let repair = "the node fetches them again, and until then does not lead or vote for a shorter log";
                damage.push((format!("entries {end} to {} are corrupt or missing", promised.saturating_sub(1).max(end)), repair));
            }
        }
        if let Some(error) = &self.lost_identity {
            state.log.identity = Identity { directory: owner.directory_id, token: os.entropy.uuid() };
            state.log.shared = true;
            damage.push((error.cause(), "the node rejoins with a new identity"));
        }
        let stored = state_files::read_log_state(disk, folder).ok().flatten().unwrap_or_default();
        if self.lost_identity.is_some() || stored.purged != state.log.purged {
            state_files::write_log_state(disk, folder, &state.log)?;
        }
        if state.vote.is_none() {
            let vote = Ballot::new(state.last.as_ref().map_or(0, term_of), owner.node);
            state_files::write_vote(disk, folder, &vote, owner.directory_id)?;
            state.vote = Some(vote);
        }
        if let Some(error) = &self.lost_snapshot {
            remove_if_present(disk, &folder.join(snapshot::FILE))?;
            damage.push((error.cause(), "the log or the leader replaces it"));
        }
        if self.scan.has_skipped {
            damage.push(("entries before the snapshot are corrupt or missing".to_owned(), "the snapshot replaces them"));
        }
        self.scan.drop_before(end_of(state.log.purged));
        Ok(())
    }
}

/// The value, or `None` after noting in `lost` that the file is corrupt or missing.
fn intact<T>(result: Result<T, StoreError>, lost: &mut Option<StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(StoreError::Io { path, source }) if !is_damage(&source) => Err(StoreError::Io { path, source }),
        Err(error) => {
            lost.get_or_insert(error);
            Ok(None)
        }
    }
}

/// A promise that every elected leader's log keeps. It prevents an emptied log from founding a quorum.
fn any_entry() -> LogId {
    LogId::new(1.into(), 0)
}

/// Replaces the log with an empty one that has a new identity. An interrupted call is repeated by the next start.
fn start_over(os: &Os, folder: &Path, owner: Owner) -> io::Result<()> {
    let disk = &os.disk;
    disk.create_dir_all(folder)?;
    super::restrict_access(disk, folder);
    folder.parent().map(|parent| disk.sync_dir(parent)).transpose()?;
    // A marker with contents says that the copy was made.
    if disk.read(&folder.join(SUPERSEDED)).is_ok_and(|marker| marker.is_empty()) {
        keep_copy(disk, folder);
    }
    disk.write_atomically(&folder.join(SUPERSEDED), b"copied")?;
    let identity = Identity { directory: owner.directory_id, token: os.entropy.uuid() };
    state_files::write_log_state(disk, folder, &LogState { identity, shared: true, ..LogState::default() })?;
    remove_if_present(disk, &folder.join(snapshot::FILE))?;
    LogFile::open(disk, folder, u64::MAX, Scan::default(), 0..0)?.write_mark()?;
    Promise::new(disk, folder).write(Some(any_entry()))?;
    state_files::write_vote(disk, folder, &Ballot::new(0, owner.node), owner.directory_id)?;
    disk.remove_file(&folder.join(SUPERSEDED))?;
    disk.sync_dir(folder)
}

/// Copies the files into [`PREVIOUS`], because they may hold the last copy of an entry. A full disk must not prevent the start.
pub(super) fn keep_copy(disk: &Disk, folder: &Path) {
    let kept = folder.join(PREVIOUS);
    let copy = || {
        if disk.exists(&kept)? {
            disk.remove_dir_all(&kept)?;
        }
        let names = disk.read_dir(folder)?;
        disk.create_dir_all(&kept)?;
        let copy_file = |name: &String| {
            let file = disk.open(&folder.join(name), OpenOptions::READ)?;
            let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
            read_past_bad_sectors(disk, folder, &file, 0, &mut bytes)?;
            disk.write_atomically(&kept.join(name), &bytes)
        };
        // A file that fails does not stop the others.
        let results: Vec<io::Result<()>> = names.iter().filter(|name| *name != SUPERSEDED).map(copy_file).collect();
        results.into_iter().collect::<io::Result<()>>()
    };
    if let Err(error) = copy() {
        tracing::warn!(%error, "metadata_log_not_copied");
    }
}

fn remove_if_present(disk: &Disk, path: &Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
