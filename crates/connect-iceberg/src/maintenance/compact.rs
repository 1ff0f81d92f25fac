//! One round of compaction (I5). It replaces the oldest equality deletes by at most one position delete file for each data file,
//! rewrites the files that are small or mostly deleted, and merges small manifests.
//!
//! A rewritten file gets the sequence number up to which equality deletes were applied, so that later ones still apply to its rows.
//! Later position deletes follow their rows by `moves`.

use std::collections::{BTreeMap, BTreeSet};

use milena_connect_api::{ErrorKind, Result};
use milena_support::ByInsert;

use super::Run;
use super::moves::Moves;
use crate::buffer::{Files, Layout};
use crate::catalog::Table;
use crate::equality::EqualityDeletes;
use crate::format::cell::key_of;
use crate::format::manifest::{Content, Entry, Manifest, Status};
use crate::offsets::Offsets;
use crate::parquet::WriteOptions;
use crate::scan::{self, Contents, PositionDeletes};
use crate::snapshot::{self, Attempts, Draft};
use crate::{deletes, naming};

/// Fewer small files are not worth a rewrite.
const MIN_MERGED_FILES: usize = 5;
/// Rewriting a file of this size costs no more than the requests for it.
const TINY_BYTES: i64 = 1 << 20;
/// A file is rewritten once this share of its rows is deleted.
const MAX_DELETED_PERCENT: i64 = 30;
/// The most that one round rewrites.
const MAX_ROUND_BYTES: i64 = 2 << 30;
const SMALL_MANIFEST_BYTES: i64 = 256 << 10;
/// Small manifests are merged if that saves more than this many.
const MAX_SPARE_MANIFESTS: usize = 8;

pub(super) enum Round {
    NothingToDo,
    Complete,
    /// It has committed, but work is left.
    Partial,
    /// Another writer has changed the files that it read, so it has committed nothing.
    Overtaken,
}

struct Compaction<'a> {
    table: &'a Table,
    options: WriteOptions,
    equality: EqualityDeletes<'a>,
    positions: PositionDeletes<'a>,
    added: Vec<Entry>,
    removed: BTreeSet<&'a str>,
    /// The position delete files that stay.
    kept_deletes: BTreeSet<&'a str>,
    rewritten_bytes: i64,
    moves: Moves,
}

/// What a round commits.
struct Rewrite<'a> {
    operation: &'static str,
    entries: Vec<Entry>,
    /// The paths of the manifests that `entries` replace.
    replaced: BTreeSet<&'a str>,
    moves: Moves,
    options: WriteOptions,
}

/// A data file, and its rows that the equality deletes remove.
struct Candidate<'a> {
    entry: &'a Entry,
    newly_deleted: Vec<i64>,
}

pub(super) async fn run(run: &Run<'_>, table: &Table) -> Result<Round> {
    let Some(head) = table.metadata.head() else { return Ok(Round::NothingToDo) };
    let contents = Contents::read(table).await?;
    let mut compaction = Compaction {
        table,
        options: WriteOptions::new(&table.metadata.properties, &run.settings.write_properties)?,
        equality: EqualityDeletes::load(table, &contents, head.sequence_number).await?,
        positions: PositionDeletes::index(table, &contents).await?,
        added: Vec::new(),
        removed: BTreeSet::new(),
        kept_deletes: BTreeSet::new(),
        rewritten_bytes: 0,
        moves: Moves::default(),
    };
    let mut partitions = BTreeMap::<_, Vec<&Entry>>::new();
    for entry in contents.of(Content::Data) {
        partitions.entry((entry.file.spec_id, key_of(&entry.file.partition))).or_default().push(entry);
    }
    for files in partitions.into_values() {
        compaction.partition(files).await?;
    }
    let Compaction { equality, added, mut removed, kept_deletes, rewritten_bytes, moves, options, .. } = compaction;
    // Iceberg's library looks for conflicting deletes in overwrites, but not in replacements.
    let resolves_deletes = equality.files().next().is_some() && added.iter().any(|entry| entry.file.is_delete());
    removed.extend(equality.files().map(|entry| entry.file.path.as_str()));
    let position_files = contents.of(Content::PositionDeletes).into_iter().map(|entry| entry.file.path.as_str());
    removed.extend(position_files.filter(|path| !kept_deletes.contains(path)));
    let round = if equality.is_complete && rewritten_bytes < MAX_ROUND_BYTES { Round::Complete } else { Round::Partial };
    drop(equality);

    let files_added = added.len();
    let Some((entries, replaced)) = new_entries(&contents, added, &removed) else { return Ok(Round::NothingToDo) };
    let operation = if resolves_deletes { "overwrite" } else { "replace" };
    if !commit(run, table, &contents, Rewrite { operation, entries, replaced, moves, options }).await? {
        return Ok(Round::Overtaken);
    }
    tracing::info!(table = %table.name, files_removed = removed.len(), files_added, "table_compacted");
    Ok(round)
}

impl<'a> Compaction<'a> {
    async fn partition(&mut self, mut files: Vec<&'a Entry>) -> Result<()> {
        files.sort_by_key(|entry| entry.file.size);
        let merged = self.small_files(&files).await?;
        let mut rewritten = Vec::new();
        for entry in files {
            let candidate = Candidate { entry, newly_deleted: self.equality.positions(self.table, entry).await? };
            let earlier = self.positions.of(entry);
            let is_scattered = self.positions.are_scattered(entry);
            let deleted = self.positions.count(entry) + candidate.newly_deleted.len() as i64;
            let is_wasteful = deleted > 0 && (entry.file.size < TINY_BYTES || deleted * 100 >= entry.file.records * MAX_DELETED_PERCENT);
            let may_rewrite = entry.number() <= self.equality.cutoff && self.rewritten_bytes < MAX_ROUND_BYTES;
            if may_rewrite && (is_wasteful || merged.contains(entry.file.path.as_str())) {
                self.rewritten_bytes += entry.file.size;
                rewritten.push(candidate);
            } else if is_scattered || !candidate.newly_deleted.is_empty() {
                self.write_deletes(candidate).await?;
            } else {
                self.kept_deletes.extend(earlier.iter().map(|delete| delete.file.path.as_str()));
            }
        }
        self.rewrite(rewritten).await
    }

    /// The paths of those of `files`, which ascend in size, that are worth merging.
    ///
    /// A file joins only others that are together at least half its size, so a row is rewritten a logarithmic number of times.
    async fn small_files(&self, files: &[&'a Entry]) -> Result<BTreeSet<&'a str>> {
        let is_small = |entry: &&&Entry| entry.number() <= self.equality.cutoff && entry.file.size < self.options.target_bytes as i64 / 2;
        let mut small = Vec::from_iter(files.iter().filter(is_small).map(|entry| &entry.file));
        let mut smaller_bytes = 0;
        let mut count = 0;
        for (index, file) in small.iter().enumerate() {
            if file.size < TINY_BYTES || file.size <= 2 * smaller_bytes {
                count = index + 1;
            }
            smaller_bytes += file.size;
        }
        small.truncate(if count >= MIN_MERGED_FILES { count } else { 0 });
        let mut readable = BTreeSet::new();
        for file in small {
            let is_own = naming::created_ms(&self.table.metadata, &file.path).is_some();
            match if is_own { Ok(()) } else { scan::open(self.table, file, None).await.map(drop) } {
                Ok(()) => readable.extend([file.path.as_str()]),
                // Such as an imported file without field IDs. It is left to the engine that added it.
                Err(error) if error.kind() == ErrorKind::Failed => tracing::debug!(%error, "table_file_not_merged"),
                Err(error) => return Err(error),
            }
        }
        Ok(if readable.len() >= MIN_MERGED_FILES { readable } else { BTreeSet::new() })
    }

    /// All deleted rows of the file, in ascending order.
    async fn deleted(&self, Candidate { entry, mut newly_deleted }: Candidate<'_>) -> Result<Vec<i64>> {
        newly_deleted.extend(self.positions.positions(self.table, entry).await?);
        newly_deleted.sort_unstable();
        newly_deleted.dedup();
        Ok(newly_deleted)
    }

    async fn write_deletes(&mut self, candidate: Candidate<'a>) -> Result<()> {
        let data = &candidate.entry.file;
        let files = deletes::write_positions(self.table, self.options, data, &self.deleted(candidate).await?).await?;
        self.added.extend(files.into_iter().map(|file| snapshot::added(file, None)));
        Ok(())
    }

    /// Writes the remaining rows of files of one partition to new ones.
    async fn rewrite(&mut self, mut candidates: Vec<Candidate<'a>>) -> Result<()> {
        let Some(first) = candidates.first().map(|candidate| &candidate.entry.file) else { return Ok(()) };
        let layout = Layout::of_spec(self.table, first.spec_id, self.table.metadata.schema.fields.clone().into(), self.options)?;
        // Rows that arrived together stay together, which keeps the bounds of times narrow.
        candidates.sort_by_key(|candidate| candidate.entry.number());
        let mut files = Files::default();
        for candidate in candidates {
            let data = &candidate.entry.file;
            let deleted = self.deleted(candidate).await?;
            files.copy(self.table, &layout, data, &deleted, None, Ok).await?;
            self.moves.add_source(data, deleted);
            self.removed.insert(&data.path);
        }
        let (files, sequence) = (files.finish(self.table).await?, Some(self.equality.cutoff));
        self.moves.add_targets(&files);
        self.added.extend(files.into_iter().map(|file| snapshot::added(file, sequence)));
        Ok(())
    }
}

/// The entries of the new manifests, and the paths of the manifests that they replace. `None` if a commit would gain nothing.
fn new_entries<'a>(contents: &'a Contents, mut entries: Vec<Entry>, removed: &BTreeSet<&str>) -> Option<(Vec<Entry>, BTreeSet<&'a str>)> {
    let is_small = |manifest: &Manifest| manifest.length < SMALL_MANIFEST_BYTES && manifest.live_files() < 1000;
    let small = Vec::from_iter(contents.0.iter().map(|(manifest, _)| manifest).filter(|manifest| is_small(manifest)));
    let kinds = BTreeSet::by_insert(small.iter().map(|manifest| (manifest.has_deletes, manifest.spec_id)));
    if entries.is_empty() && removed.is_empty() && small.len() <= kinds.len() + MAX_SPARE_MANIFESTS {
        return None;
    }
    let is_removed = |entry: &Entry| removed.contains(entry.file.path.as_str());
    let mut replaced = BTreeSet::new();
    for (manifest, listed) in contents.0.iter().filter(|(manifest, listed)| is_small(manifest) || listed.iter().any(is_removed)) {
        replaced.insert(manifest.path.as_str());
        let status = |entry| if is_removed(entry) { Status::Deleted } else { Status::Existing };
        entries.extend(listed.iter().map(|entry| Entry { status: status(entry), ..entry.clone() }));
    }
    Some((entries, replaced))
}

/// Returns false if a writer has done more since `base` than add rows and deletes.
async fn commit(run: &Run<'_>, base: &Table, contents: &Contents, mut rewrite: Rewrite<'_>) -> Result<bool> {
    let base_number = base.metadata.head().map_or(0, |head| head.sequence_number);
    let mut checked = BTreeSet::by_insert(contents.0.iter().map(|(manifest, _)| manifest.path.clone()));
    let mut draft = Draft::write(base, rewrite.operation, rewrite.entries.clone()).await?;
    let _turn = run.handle.commit_turn.lock().await;
    let mut attempts = Attempts::default();
    loop {
        let table = base.reload(run.catalog).await?;
        if draft.is_in(&table) {
            return Ok(true);
        }
        let mut manifests = snapshot::manifests(&table, table.metadata.head()).await?;
        let current = BTreeSet::by_insert(manifests.iter().map(|manifest| manifest.path.clone()));
        // A rollback can remove the deletes that an earlier attempt has moved.
        let is_empty = |path: &String| contents.0.iter().any(|(manifest, _)| manifest.path == *path && manifest.live_files() == 0);
        if checked.difference(&current).any(|path| !is_empty(path)) {
            return Ok(false);
        }
        let mut later_deletes = Vec::new();
        for manifest in manifests.iter().filter(|manifest| checked.insert(manifest.path.clone())) {
            if manifest.min_sequence <= Some(base_number) {
                return Ok(false);
            }
            if manifest.has_deletes {
                later_deletes.extend(snapshot::entries(&table, manifest).await?);
            }
        }
        let moved = rewrite.moves.follow(&table, rewrite.options, &later_deletes).await?;
        if !moved.is_empty() {
            rewrite.entries.extend(moved.into_iter().map(|file| snapshot::added(file, None)));
            draft = Draft::write(base, rewrite.operation, rewrite.entries.clone()).await?;
        }
        manifests.retain(|manifest| !rewrite.replaced.contains(manifest.path.as_str()));
        if draft.attempt(run.catalog, &table, manifests, Offsets::carried(&table.metadata, run.settings.replays_rollbacks)?).await? {
            return Ok(true);
        }
        attempts.back_off().await?;
    }
}
