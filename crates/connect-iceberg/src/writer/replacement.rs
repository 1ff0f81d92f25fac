//! Applies a table definition from capture: one commit removes all rows, and gives the table the source's columns and key.

use milena_connect_api::support::TableDefinition;
use milena_connect_api::{Error, Result, Value};

use super::TableWriter;
use crate::format::metadata::{Metadata, Update};
use crate::format::schema::{Field, Schema, named};
use crate::keyless::WHOLE_ROW;
use crate::record::change::key_ids;
use crate::record::evolve::{Limits, first_schema};
use crate::record::{Part, names};
use crate::snapshot::Attempts;

impl TableWriter {
    /// The schema of a new table for `definition`.
    pub(super) fn defined_schema(&self, definition: TableDefinition<'_>) -> Result<Schema> {
        let settings = &self.context.settings;
        let limits = Limits { mapping: settings.rules.mapping, stated: &settings.stated, keys: &[], fixed: &[] };
        let mut schema = first_schema(limits, Part { value: &Value::Null, schema: Some(definition.row) })?;
        names::check_new(&schema.fields, 0, &[])?;
        schema.identifiers = key_ids(&schema.fields, &definition.key()?, false)?;
        schema.fields.iter_mut().for_each(|field| field.is_required = schema.identifiers.contains(&field.id));
        Ok(schema)
    }

    /// Sets the ID columns, and `next_schema` if the table's differs.
    pub(super) fn redefine(&mut self, definition: TableDefinition<'_>) -> Result<()> {
        let schema = self.redefined(definition)?;
        self.keys = if definition.has_key() { schema.identifiers.clone() } else { vec![WHOLE_ROW] };
        self.next_schema = (schema != *self.loaded().table.metadata.schema).then_some(schema);
        self.adapted_to = None;
        Ok(())
    }

    /// Commits the truncation together with `next_schema`.
    pub(super) async fn commit_schema(&mut self) -> Result<()> {
        let metadata = &self.loaded.as_ref().expect("a table with records exists").table.metadata;
        let strict = with_optional_new_keys(&mut self.next_schema, metadata);
        self.commit().await?;
        self.refresh().await?;
        self.require_keys(strict).await
    }

    /// Sets the schema that [`with_optional_new_keys`] has returned. Until then, the keys of the records name the ID columns.
    pub(super) async fn require_keys(&mut self, strict: Option<Schema>) -> Result<()> {
        let Some(strict) = strict else { return Ok(()) };
        let mut attempts = Attempts::default();
        while self.loaded().table.metadata.schema.identifiers != strict.identifiers {
            self.update(&Update::Schema(strict.clone()), &mut attempts).await?;
        }
        Ok(())
    }

    /// The table's schema for `definition`. A column keeps its ID if it keeps its name, and its type stays or is promoted.
    pub(super) fn redefined(&self, definition: TableDefinition<'_>) -> Result<Schema> {
        let loaded = self.loaded();
        let metadata = &loaded.table.metadata;
        if metadata.has_rows() && loaded.offsets.is_empty() {
            return Err(Error::data("it has rows that the copy would replace; empty, rename or drop that table"));
        }
        let mut schema = Schema { id: metadata.schema.id, ..self.defined_schema(definition)? };
        let mut last_id = metadata.last_column_id;
        for field in &mut schema.fields {
            let is_promoted = |old: &Field| old.kind.widens_to(&field.kind) && !metadata.source_columns().contains(&old.id);
            match named(&metadata.schema.fields, &field.name, false).filter(|old| old.kind == field.kind || is_promoted(old)) {
                Some(old) => field.id = old.id,
                None => field.renumber(&mut last_id),
            }
        }
        if let Some(lost) =
            metadata.source_columns().into_iter().filter_map(|id| metadata.schema.field(id)).find(|it| schema.field(it.id).is_none())
        {
            return Err(Error::data(format_args!(
                "the source has changed the column {}, which partitions or sorts it; write to a new table",
                lost.name
            )));
        }
        schema.identifiers = key_ids(&schema.fields, &definition.key()?, false)?;
        Ok(schema)
    }
}

/// Iceberg forbids adding a required column. If `schema` does, this relaxes it, and returns the schema for a second commit.
pub(super) fn with_optional_new_keys(schema: &mut Option<Schema>, current: &Metadata) -> Option<Schema> {
    let schema = schema.as_mut().filter(|schema| schema.identifiers.iter().any(|id| *id > current.last_column_id))?;
    let strict = schema.clone();
    schema.identifiers.clear();
    schema.fields.iter_mut().for_each(|field| field.is_required &= field.id <= current.last_column_id);
    Some(strict)
}
