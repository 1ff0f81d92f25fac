//! Rewrites a table that does not fit the options when its writer opens it.

use milena_connect_api::{Error, ErrorKind, Result};

use super::TableWriter;
use crate::format::cell::Cell;
use crate::format::schema::{Field, Schema, named};
use crate::migration::Migration;
use crate::offsets::{Offsets, PROPERTY};
use crate::record::evolve::{Limits, restated};
use crate::record::names;

impl TableWriter {
    /// A rollback keeps the table's schema, so the restored files lack the columns that a rewrite had replaced or filled.
    pub(super) async fn restore_columns(&mut self) -> Result<()> {
        let loaded = self.loaded();
        let metadata = &loaded.table.metadata;
        // The rollback may have undone only a rewrite, and no records.
        let head = metadata.head().map(|head| head.sequence_number);
        let mut undone = metadata.snapshots.iter().filter(|snapshot| Some(snapshot.sequence_number) > head);
        let is_rolled_back = Offsets::of(metadata, false).is_err() || undone.any(|snapshot| snapshot.summary.contains_key(PROPERTY));
        let Some(written) = metadata.head_schema()?.filter(|_| is_rolled_back) else { return Ok(()) };
        let is_added = |id: i32| {
            written.field(id).is_none()
                && metadata.schema.field(id).is_some_and(|field| named(&written.fields, &field.name, false).is_none())
        };
        let defaults = Vec::from_iter(loaded.defaults.cells().iter().filter(|(id, _)| is_added(*id)).cloned());
        if defaults.is_empty() && names::replaced(&written.fields, &metadata.schema.fields).is_none() {
            return Ok(());
        }
        let schema = Schema::clone(&metadata.schema);
        self.rewrite(&written.fields, schema, defaults, "roll the table forward again").await
    }

    pub(super) async fn apply_stated_types(&mut self) -> Result<()> {
        let settings = &self.context.settings;
        let loaded = self.loaded();
        let metadata = &loaded.table.metadata;
        let limits = Limits {
            mapping: settings.rules.mapping,
            stated: &settings.stated,
            keys: &loaded.offsets.keys(),
            fixed: &metadata.source_columns(),
        };
        let current = metadata.schema.clone();
        let schema = restated(limits, &current, metadata.last_column_id)?;
        if schema == *current {
            return Ok(());
        }
        if !settings.evolves_schemas {
            return Err(Error::config("a column has another type than the stated one; set iceberg.tables.evolve-schema-enabled=true"));
        }
        self.rewrite(&current.fields, schema, Vec::new(), "state another type, such as string").await
    }

    /// `remedy` is for a value that the new columns cannot hold, which is no record's fault.
    async fn rewrite(&mut self, written: &[Field], schema: Schema, defaults: Vec<(i32, Cell)>, remedy: &str) -> Result<()> {
        let settings = &self.context.settings;
        let loaded = self.loaded();
        let migration =
            Migration { base: &loaded.table, written, mapping: settings.rules.mapping, schema, defaults, options: loaded.layout.options };
        match migration.commit(&*self.context.catalog, settings.replays_rollbacks).await {
            Err(error) if error.kind() == ErrorKind::Data => return Err(Error::config(format_args!("{error}; {remedy}"))),
            committed => committed?,
        }
        tracing::info!(table = %self.name(), "table_rewritten");
        self.refresh().await
    }
}
