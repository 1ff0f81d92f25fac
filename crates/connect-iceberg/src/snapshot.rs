//! Writes the manifests of a new snapshot, and makes one attempt to commit it.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_connect_api::support::wall_clock_ms;
use milena_connect_api::{Error, Result};
use milena_support::{ByInsert, CollectByInsert};

use crate::catalog::{Catalog, Outcome, Table};
use crate::format::manifest::{self, Content, DataFile, Entry, Manifest, Status, Target};
use crate::format::metadata::{Properties, Snapshot, Update};
use crate::format::schema::Schema;
use crate::{naming, offsets};

/// No older file is committed, which is what lets maintenance prove that a much older one is an orphan (I4).
pub(crate) const MAX_FILE_AGE_MS: i64 = 6 * 3_600_000;
const MAX_ATTEMPTS: u32 = 30;
const MAX_ENTRIES_PER_MANIFEST: usize = 2000;

/// What a file adds to a total of the summary.
type Measure = fn(&DataFile) -> i64;

/// The names of a total and of its two changes.
const TOTALS: [([&str; 3], Measure); 6] = [
    (["total-data-files", "added-data-files", "deleted-data-files"], |file| (!file.is_delete()).into()),
    (["total-delete-files", "added-delete-files", "removed-delete-files"], |file| file.is_delete().into()),
    (["total-files-size", "added-files-size", "removed-files-size"], |file| file.size),
    (["total-records", "added-records", "deleted-records"], |file| records(file, Content::Data)),
    (["total-position-deletes", "added-position-deletes", "removed-position-deletes"], |file| records(file, Content::PositionDeletes)),
    (["total-equality-deletes", "added-equality-deletes", "removed-equality-deletes"], |file| records(file, Content::EqualityDeletes)),
];

/// The part of a snapshot that is the same in every attempt.
pub(crate) struct Draft {
    id: i64,
    operation: &'static str,
    manifests: Vec<Manifest>,
    /// What it adds to each total, and what it removes.
    changes: [(i64, i64); 6],
    oldest_file_ms: i64,
    /// The schema that becomes the current one with it.
    pub(crate) schema: Option<Schema>,
    /// The table properties that it sets besides the offsets.
    pub(crate) properties: Properties,
}

/// Counts the attempts of one commit.
#[derive(Default)]
pub(crate) struct Attempts(u32);

fn records(file: &DataFile, content: Content) -> i64 {
    if file.content == content { file.records } else { 0 }
}

/// The entry of a new file. Without a `sequence` number, it gets that of its commit.
pub(crate) fn added(file: DataFile, sequence: Option<i64>) -> Entry {
    Entry { status: Status::Added, snapshot_id: 0, sequence, file_sequence: None, file }
}

/// The manifests of `snapshot`.
pub(crate) async fn manifests(table: &Table, snapshot: Option<&Snapshot>) -> Result<Vec<Manifest>> {
    let Some(Snapshot { manifest_list, summary, .. }) = snapshot else { return Ok(Vec::new()) };
    let manifests = manifest::read_list(&table.storage.read(manifest_list).await?).map_err(|error| error.context(manifest_list))?;
    // A list that ends after its header is still valid Avro, and would make all files look unused.
    if manifests.is_empty() && summary.get("total-data-files").is_some_and(|total| total != "0") {
        return Err(crate::format::malformed(format_args!("{manifest_list} lacks the files of its snapshot")));
    }
    Ok(manifests)
}

/// The files of `manifest` that are not deleted.
pub(crate) async fn entries(table: &Table, manifest: &Manifest) -> Result<Vec<Entry>> {
    manifest.read(&table.storage.read(&manifest.path).await?).map_err(|error| error.context(&manifest.path))
}

impl Draft {
    /// Writes `entries` to new manifests.
    pub(crate) async fn write(table: &Table, operation: &'static str, mut entries: Vec<Entry>) -> Result<Self> {
        let id = fastrand::i64(1..);
        let mut draft = Self {
            id,
            operation,
            manifests: Vec::new(),
            changes: Default::default(),
            oldest_file_ms: wall_clock_ms(),
            schema: None,
            properties: Properties::new(),
        };
        for entry in entries.iter_mut().filter(|entry| entry.status != Status::Existing) {
            entry.snapshot_id = id;
            for ((_, measure), (added, removed)) in TOTALS.iter().zip(&mut draft.changes) {
                *(if entry.status == Status::Added { added } else { removed }) += measure(&entry.file);
            }
            let created = naming::created_ms(&table.metadata, &entry.file.path).filter(|_| entry.status == Status::Added);
            draft.oldest_file_ms = draft.oldest_file_ms.min(created.unwrap_or(i64::MAX));
        }
        let mut groups = BTreeMap::<_, Vec<&Entry>>::new();
        for entry in &entries {
            groups.entry((entry.file.is_delete(), entry.file.spec_id)).or_default().push(entry);
        }
        for ((_, spec_id), group) in groups {
            let partitioner = table.metadata.partitioner(spec_id)?;
            for chunk in group.chunks(MAX_ENTRIES_PER_MANIFEST) {
                let path = naming::manifest_file(&table.metadata);
                let target = Target { path, snapshot_id: id, schema: &table.metadata.schema, partitioner: &partitioner };
                let (manifest, content) = Manifest::write(target, chunk)?;
                table.storage.write(&manifest.path, content).await?;
                draft.manifests.push(manifest);
            }
        }
        Ok(draft)
    }

    pub(crate) fn allow_old_files(&mut self) {
        self.oldest_file_ms = wall_clock_ms();
    }

    /// Whether an attempt has succeeded, whatever its response said.
    pub(crate) fn is_in(&self, table: &Table) -> bool {
        table.metadata.snapshot(self.id).is_some()
    }

    /// Commits it on top of the current snapshot of `table`, of whose manifests it keeps `kept`. Returns false after a conflict.
    pub(crate) async fn attempt(&self, catalog: &dyn Catalog, table: &Table, kept: Vec<Manifest>, offsets: Option<String>) -> Result<bool> {
        let now = wall_clock_ms();
        if now - self.oldest_file_ms > MAX_FILE_AGE_MS {
            return Err(Error::retriable("the uncommitted files are so old that they may have been removed as orphans"));
        }
        let properties = Properties::by_insert(offsets.map(|offsets| (offsets::PROPERTY.to_owned(), offsets)));
        let snapshot = Snapshot {
            snapshot_id: self.id,
            parent_snapshot_id: table.metadata.head_id(),
            sequence_number: table.metadata.last_sequence_number + 1,
            timestamp_ms: now.max(table.metadata.last_updated_ms),
            manifest_list: naming::manifest_file(&table.metadata),
            summary: self.summary(table.metadata.head()).into_iter().chain(properties.clone()).collect_by_insert(),
            schema_id: Some(self.schema.as_ref().map_or(table.metadata.schema.id, |schema| table.metadata.schema_id_for(schema))),
        };
        let manifests = Vec::from_iter(self.manifests.iter().cloned().chain(kept.into_iter().filter(|manifest| manifest.live_files() > 0)));
        table.storage.write(&snapshot.manifest_list, manifest::write_list(&snapshot, &manifests)?).await?;
        let properties = properties.into_iter().chain(self.properties.clone()).collect_by_insert();
        let update = match self.schema.clone() {
            Some(schema) => Update::Migration(schema, snapshot, properties),
            None => Update::Snapshot(snapshot, properties),
        };
        match catalog.commit(table, &update).await? {
            Outcome::Committed => Ok(true),
            Outcome::Conflict => Ok(false),
            // If it arrives later, the offsets in the table tell the next task.
            Outcome::Unknown(error) => match self.is_in(&table.reload(catalog).await?) {
                true => Ok(true),
                false => Err(error.context("the table does not show the commit")),
            },
        }
    }

    fn summary(&self, parent: Option<&Snapshot>) -> Properties {
        let mut summary = Properties::by_insert([("operation".to_owned(), self.operation.to_owned())]);
        for (([total, added_name, removed_name], _), (added, removed)) in TOTALS.iter().zip(self.changes) {
            let before = parent.map_or(Some(0), |parent| parent.summary.get(*total)?.parse::<i64>().ok());
            let after = before.map(|before| before.saturating_add(added - removed)).filter(|after| *after >= 0);
            let values =
                [(total, after), (added_name, Some(added).filter(|it| *it > 0)), (removed_name, Some(removed).filter(|it| *it > 0))];
            summary.extend(values.into_iter().filter_map(|(name, value)| Some(((*name).to_owned(), value?.to_string()))));
        }
        summary
    }
}

impl Attempts {
    /// Waits for a random time after a conflict, or fails after too many.
    pub(crate) async fn back_off(&mut self) -> Result<()> {
        self.0 += 1;
        if self.0 >= MAX_ATTEMPTS {
            return Err(Error::retriable(format_args!("other writers changed the table during each of {MAX_ATTEMPTS} attempts to commit")));
        }
        tokio::time::sleep(Duration::from_millis(fastrand::u64(..10 << self.0.min(7)))).await;
        Ok(())
    }
}
