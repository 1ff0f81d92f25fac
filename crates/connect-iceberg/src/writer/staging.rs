//! An atomic repair: the writer commits to a stage until the end marker, and one commit of the real table then takes all its rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_connect_api::support::{RepairMark, TableDefinition};
use milena_connect_api::{Error, Result, SinkRecord};
use milena_support::ByInsert;

use super::replacement::with_optional_new_keys;
use super::{Context, TableWriter};
use crate::catalog::Table;
use crate::catalog::stage::{self, Stage};
use crate::format::metadata::{Properties, Update};
use crate::format::schema::Schema;
use crate::offsets::{Offsets, Span};
use crate::scan::Contents;
use crate::snapshot::{self, Attempts, Draft};

impl TableWriter {
    /// Continues the repair that an earlier task has begun.
    pub(super) async fn resume_stage(&mut self) -> Result<()> {
        let real = &self.loaded().table;
        match stage::load(real).await?.and(stage::path_of(&real.metadata).cloned()) {
            Some(path) => self.enter(path).await,
            None => Ok(()),
        }
    }

    /// Whether `record`, which is a truncation, begins a repair of rows that readers rely on.
    pub(super) fn begins_stage(&self, record: &SinkRecord) -> bool {
        RepairMark::of(&record.record) == Some(RepairMark::Begin) && self.stage.is_none() && !self.loaded().offsets.is_empty()
    }

    pub(super) async fn begin_stage(&mut self, definition: TableDefinition<'_>) -> Result<()> {
        let schema = self.redefined(definition).map_err(Error::recurring)?;
        self.is_in_doubt = true;
        self.commit_pending().await?;
        let loaded = self.loaded();
        let Stage { path, .. } = Stage::create(self.context.clone(), &loaded.table, schema, &loaded.offsets).await?;
        let update = Update::Properties(Properties::by_insert([(stage::PROPERTY.to_owned(), path.clone())]));
        let mut attempts = Attempts::default();
        while stage::path_of(&self.loaded().table.metadata) != Some(&path) {
            self.update(&update, &mut attempts).await?;
        }
        self.enter(path).await?;
        self.is_in_doubt = false;
        Ok(())
    }

    /// Publishes or discards the stage. Without one, the rows have been written in the open.
    pub(crate) async fn end_stage(&mut self, marker: &SinkRecord, mark: RepairMark) -> Result<()> {
        self.check_certain()?;
        if self.stage.is_none() || Some(marker.offset) < self.progress[&marker.origin].next {
            return Ok(());
        }
        self.is_in_doubt = true;
        self.commit_pending().await?;
        let stage = self.stage.take().expect("it was checked above");
        let staged = self.loaded.take().expect("a stage is loaded");
        self.context = stage.real.clone();
        let rows = if mark == RepairMark::Publish { Contents::read(&staged.table).await? } else { Contents(Vec::new()) };
        let published = (mark == RepairMark::Publish).then_some(Published { table: &staged.table, offsets: &staged.offsets, rows: &rows });
        let strict = self.commit_end(&stage.path, marker, published).await?;
        self.keys.clear();
        self.adapted_to = None;
        self.batch.rows = None;
        self.refresh().await?;
        self.require_keys(strict).await?;
        self.is_in_doubt = false;
        tracing::info!(table = %self.name(), ?mark, "table_repair_ended");
        let kept = BTreeSet::by_insert(rows.0.into_iter().flat_map(|(_, entries)| entries).map(|entry| entry.file.path));
        if let Err(error) = stage.remove(&staged.table, &kept).await {
            // Maintenance removes them as orphans.
            tracing::warn!(table = %self.name(), %error, "table_stage_not_removed");
        }
        Ok(())
    }

    async fn enter(&mut self, path: String) -> Result<()> {
        let catalog = Box::new(Stage { real: self.context.clone(), path: path.clone() });
        self.stage = Some(Stage { real: self.context.clone(), path });
        self.context = Arc::new(Context { settings: self.context.settings.clone(), catalog });
        self.adapted_to = None;
        self.batch.rows = None;
        self.refresh().await
    }

    async fn commit_pending(&mut self) -> Result<()> {
        if self.has_any_pending() {
            self.commit_certain().await?;
        }
        self.refresh().await
    }

    /// Moves the real table's offset past `marker`. Returns the schema that is still to be set, as `require_keys` takes it.
    async fn commit_end(&self, path: &String, marker: &SinkRecord, published: Option<Published<'_>>) -> Result<Option<Schema>> {
        let Context { settings, catalog } = &*self.context;
        let _turn = self.handle.commit_turn.lock().await;
        let mut attempts = Attempts::default();
        loop {
            let table = catalog.load(self.name()).await?.ok_or_else(|| Error::failed("the table was dropped"))?;
            if stage::path_of(&table.metadata) != Some(path) {
                return Err(Error::retriable("its repair has been ended already, so the task starts again"));
            }
            let mut offsets = Offsets::of(&table.metadata, settings.replays_rollbacks)?;
            let keys = published.as_ref().map_or(&offsets, |published| published.offsets).latest_keys();
            let span = Span { first: 0, next: marker.offset + 1, timestamp: marker.record.timestamp };
            offsets.add(&self.progress[&marker.origin].source, &span, &keys);
            offsets.set_keys(&keys);
            let (mut draft, kept) = match &published {
                Some(published) => (published.draft(&table).await?, Vec::new()),
                None => (Draft::write(&table, "append", Vec::new()).await?, snapshot::manifests(&table, table.metadata.head()).await?),
            };
            draft.properties.insert(stage::PROPERTY.to_owned(), String::new());
            let strict = with_optional_new_keys(&mut draft.schema, &table.metadata);
            if draft.attempt(&**catalog, &table, kept, Some(offsets.to_json())).await? {
                return Ok(strict);
            }
            attempts.back_off().await?;
        }
    }
}

/// A complete stage.
struct Published<'a> {
    table: &'a Table,
    offsets: &'a Offsets,
    rows: &'a Contents,
}

impl Published<'_> {
    /// A position delete also applies to the data files of its own commit.
    async fn draft(&self, real: &Table) -> Result<Draft> {
        let added = self.rows.0.iter().flat_map(|(_, entries)| entries).map(|entry| snapshot::added(entry.file.clone(), None));
        let mut draft = Draft::write(real, "overwrite", Contents::read(real).await?.removals().chain(added).collect()).await?;
        // Maintenance removes no orphan of a table that has a stage.
        draft.allow_old_files();
        let schema = Schema { id: real.metadata.schema.id, ..Schema::clone(&self.table.metadata.schema) };
        draft.schema = (schema != *real.metadata.schema).then_some(schema);
        Ok(draft)
    }
}
