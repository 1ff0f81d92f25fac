//! Commits a writer's buffered records together with their offsets (I1, I2, I6).

use milena_connect_api::{Error, Result};

use super::progress::Progress;
use super::{Loaded, TableWriter};
use crate::deletes::Replaced;
use crate::format::manifest::{DataFile, Entry};
use crate::offsets::{Offsets, Span};
use crate::scan::Contents;
use crate::snapshot::{self, Attempts, Draft};

/// What lasts through the attempts of one commit.
struct Commit {
    rows: Vec<DataFile>,
    replaced: Replaced,
    /// The snapshot of the last attempt, and the paths of the files that it adds or removes besides `rows`.
    draft: Option<Draft>,
    other_paths: Vec<String>,
}

impl TableWriter {
    /// After an error, the writer must be dropped.
    pub(crate) async fn commit(&mut self) -> Result<()> {
        self.check_certain()?;
        self.commit_certain().await
    }

    pub(super) async fn commit_certain(&mut self) -> Result<()> {
        self.anchor_idle_partitions();
        // The credentials of the last load may have expired.
        self.refresh().await?;
        let Loaded { table, layout, .. } = self.loaded.as_ref().expect("a table with records exists");
        let mut replaced = Replaced::new(&self.keys);
        let limit = self.context.settings.buffer_bytes / 2;
        let mut rows = std::mem::take(&mut self.changes).finish(table, layout, |key, row| replaced.insert(key, row), limit).await?;
        rows.extend(self.files.finish(table).await?);
        let mut commit = Commit { rows, replaced, draft: None, other_paths: Vec::new() };
        let handle = self.handle.clone();
        let _turn = handle.commit_turn.lock().await;
        let mut attempts = Attempts::default();
        while !self.attempt(&mut commit).await? {
            attempts.back_off().await?;
        }
        self.truncates = false;
        (self.removals, self.next_schema, self.batch.rows) = Default::default();
        self.progress.values_mut().for_each(|progress| progress.base = progress.next);
        self.handle.metrics.on_commit();
        tracing::debug!(table = %self.name(), files = commit.rows.len() + commit.other_paths.len(), "table_committed");
        Ok(())
    }

    /// Returns false after a conflict.
    async fn attempt(&mut self, commit: &mut Commit) -> Result<bool> {
        self.refresh().await?;
        let Loaded { table, layout, .. } = self.loaded();
        if commit.draft.as_ref().is_some_and(|draft| draft.is_in(table)) {
            return Ok(true);
        }
        let offsets = self.new_offsets()?;
        let mut kept = snapshot::manifests(table, table.metadata.head()).await?;
        let mut others: Vec<Entry> = match self.truncates {
            true if !self.has_one_partition() => {
                return Err(Error::retriable("it has got records of another partition since its truncation, so the task starts again"));
            }
            true => {
                kept.clear();
                Contents::read(table).await?.removals().collect()
            }
            false => commit.replaced.deletes(table, layout.options).await?.into_iter().map(|file| snapshot::added(file, None)).collect(),
        };
        let removed = self.removals.clone().deletes(table, layout.options, &commit.rows, self.truncates).await?;
        others.extend(removed.into_iter().map(|file| snapshot::added(file, None)));
        let paths = Vec::from_iter(others.iter().map(|entry| entry.file.path.clone()));
        if commit.draft.is_none() || commit.other_paths != paths {
            let operation = match (commit.rows.is_empty(), others.is_empty()) {
                (_, true) => "append",
                (false, false) => "overwrite",
                (true, false) => "delete",
            };
            let entries = commit.rows.iter().map(|file| snapshot::added(file.clone(), None)).chain(others);
            commit.draft.insert(Draft::write(table, operation, entries.collect()).await?).schema.clone_from(&self.next_schema);
            commit.other_paths = paths;
        }
        let draft = commit.draft.as_ref().expect("it was written above");
        draft.attempt(&*self.context.catalog, table, kept, Some(offsets.to_json())).await
    }

    /// The table's offsets after the commit. Fails unless the buffered records follow its current ones.
    fn new_offsets(&self) -> Result<Offsets> {
        let mut offsets = self.loaded().offsets.clone();
        for Progress { source, base, first, next, timestamp, .. } in self.progress.values().filter(|progress| progress.is_pending()) {
            if offsets.get(source) != *base {
                let partition = source.partition();
                return Err(Error::retriable(format_args!("another task has committed records of {partition}, so this one starts again")));
            }
            let (first, next) = first.zip(*next).expect("it is pending");
            offsets.add(source, &Span { first, next, timestamp: *timestamp }, &self.keys);
        }
        if self.truncates {
            offsets.set_keys(&self.keys);
        }
        Ok(offsets)
    }
}
