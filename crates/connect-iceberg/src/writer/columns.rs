//! Creates the table of a writer, finds its ID columns, and changes its schema for the records that need it.

use milena_connect_api::support::{EarlierValue, Violation};
use milena_connect_api::{Error, ErrorKind, Result, SinkRecord, Value};
use milena_support::ByInsert;

use super::TableWriter;
use crate::buffer::Files;
use crate::format::cell::Cell;
use crate::format::metadata::{Definition, Properties, Update};
use crate::format::partition::Spec;
use crate::format::schema::{Field, Kind, Schema, named};
use crate::keyless::WHOLE_ROW;
use crate::migration::Migration;
use crate::record::change::{Change, Request, key_ids, key_names};
use crate::record::evolve::{Limits, Stated, evolved, first_schema};
use crate::record::{Part, names, times};
use crate::snapshot::Attempts;

/// A new table that read the whole topic would meet the same change.
const NEW_COPY: &str =
    "write to a new table with consumer.override.auto.offset.reset=latest, and then copy the source's table again with a snapshot";
/// The length of `2024-01-31`.
const DATE_BYTES: usize = 10;
/// The property of a table that the sink has created. Other writers give times integer columns.
const OWN_TABLE: &str = "milena.created";

/// The properties of a new table that keep the number of its files bounded.
const NEW_TABLE: [(&str, &str); 3] =
    [("history.expire.max-snapshot-age-ms", "3600000"), ("write.metadata.delete-after-commit.enabled", "true"), (OWN_TABLE, "true")];

impl TableWriter {
    /// Loads or creates the table. Returns false if it stays missing, because a delete has nothing to remove.
    pub(super) async fn create(&mut self, records: &[SinkRecord], request: Request<'_>) -> Result<bool> {
        if !self.batch.has_missed_table {
            self.refresh().await?;
            self.batch.has_missed_table = !self.exists();
        }
        if self.exists() {
            return Ok(true);
        }
        if !self.context.settings.creates_tables {
            return Err(Error::data("the table does not exist; create it, or set iceberg.tables.auto-create-enabled=true"));
        }
        let definition = match request.replacement() {
            Some(source) => {
                let schema = self.defined_schema(source).map_err(Error::recurring)?;
                let spec = Spec::of_terms(&self.context.settings.of_table(self.name()).partition_by, &schema, false)?;
                self.with_properties(schema, spec)
            }
            None if request.is_delete => return Ok(false),
            None => self.definition(&records[1..], request)?,
        };
        self.context.catalog.create(self.name(), &definition).await?;
        self.refresh().await?;
        if !self.exists() {
            return Err(Error::retriable("the catalog does not show the table that it has created"));
        }
        tracing::info!(table = %self.name(), location = self.loaded().table.metadata.location, "table_created");
        Ok(true)
    }

    /// The stated types, and those that follow from partitioning by time.
    fn first_types(&self, row: Part<'_>) -> Stated {
        let settings = &self.context.settings;
        let mut stated = settings.stated.clone();
        for column in settings.of_table(self.name()).partition_by.iter().filter_map(|term| term.time_column()) {
            if let Some(part) =
                row.at(column).filter(|part| matches!(part.primitive_kind(), Some(Kind::String | Kind::Int | Kind::Long | Kind::Double)))
            {
                let is_date = part.text().is_some_and(|text| text.len() == DATE_BYTES && text.contains('-'));
                stated.entry(column.to_owned()).or_insert(if is_date { Kind::Date } else { Kind::TimestampTz });
            }
        }
        stated
    }

    /// Gives `schema` the columns and types that those of `records` need which are for this table, and are not bad.
    fn extend_for_batch(&self, schema: &mut Schema, limits: Limits<'_>, records: &[SinkRecord]) {
        let settings = &self.context.settings;
        let is_own = |record: &&SinkRecord| settings.routing.route(&record.record).is_ok_and(|names| names.contains(self.name()));
        let requests = records.iter().filter(is_own).filter_map(|record| settings.rules.request(&record.record).ok()?);
        for request in requests.filter(|request| !request.is_delete) {
            let Ok(wider) = evolved(limits, schema, schema.highest_id(), request.row) else { continue };
            let is_usable =
                || names::check_new(&wider.fields, 0, &[]).and(settings.rules.change(request, &wider.fields, &wider.identifiers));
            if wider != *schema && is_usable().is_ok() {
                *schema = wider;
            }
        }
    }

    fn definition(&self, later: &[SinkRecord], request: Request<'_>) -> Result<Definition> {
        let settings = &self.context.settings;
        let (rules, own) = (&settings.rules, settings.of_table(self.name()));
        let stated = self.first_types(request.row);
        let limits = Limits { mapping: rules.mapping, stated: &stated, keys: &[], fixed: &[] };
        let mut schema = first_schema(limits, request.row)?;
        let names = if own.id_columns.is_empty() && rules.upserts { required_key_names(request.key)? } else { own.id_columns.clone() };
        // An ID column that only the key has.
        for name in names.iter().filter(|_| rules.upserts) {
            let in_key = rules.key_part(request.key, name, names.len()).and_then(Part::primitive_kind);
            if let Some(kind) = in_key.filter(|_| named(&schema.fields, name, true).is_none()) {
                schema.fields.push(Field::new(schema.highest_id() + 1, name, true, kind));
            }
        }
        names::check_new(&schema.fields, 0, &[])?;
        schema.identifiers = key_ids(&schema.fields, &names, rules.mapping.ignores_case)?;
        for field in &mut schema.fields {
            field.is_required |= schema.identifiers.contains(&field.id);
        }
        // A bad record must not decide the schema.
        rules.change(request, &schema.fields, &schema.identifiers)?;
        let spec = Spec::of_terms(&own.partition_by, &schema, rules.mapping.ignores_case)?;
        // The new columns of change events get their defaults only when they are added one record at a time.
        if settings.evolves_schemas && !request.is_event() {
            let fixed = Vec::from_iter(spec.fields.iter().map(|field| field.source_id));
            let mut wider = schema.clone();
            self.extend_for_batch(&mut wider, Limits { fixed: &fixed, ..limits }, later);
            let has_valid_names = names::check_new(&wider.fields, schema.highest_id(), std::slice::from_ref(&spec)).is_ok();
            if has_valid_names && rules.change(request, &wider.fields, &wider.identifiers).is_ok() {
                schema = wider;
            }
        }
        Ok(self.with_properties(schema, spec))
    }

    fn with_properties(&self, schema: Schema, spec: Spec) -> Definition {
        let mut properties = Properties::by_insert(NEW_TABLE.map(|(name, value)| (name.to_owned(), value.to_owned())));
        properties.extend(self.context.settings.create_properties.clone());
        Definition { schema, spec, properties }
    }

    /// Converts a record, after changing the table's schema if that is needed and allowed.
    pub(super) async fn convert(&mut self, request: Request<'_>) -> Result<Change> {
        self.convert_evolving(request).await.map_err(|error| {
            let Some(violation) = error.violation() else { return error };
            let column = error.field_path().join(".").escape_debug().to_string();
            let as_text = format!("to keep all its values as text, set iceberg.tables.column.{column}=string");
            match request.is_event() {
                true => Error::data(format_args!("{error}; {as_text}; or if the source has changed its type, {NEW_COPY}")),
                // The type that is stated for a list is that of its elements.
                false if violation == Violation::ListValue => error,
                false => Error::data(format_args!("{error}; {as_text}")),
            }
        })
    }

    async fn convert_evolving(&mut self, request: Request<'_>) -> Result<Change> {
        let context = self.context.clone();
        let (rules, evolves) = (&context.settings.rules, context.settings.evolves_schemas && !request.is_delete);
        if request.is_keyless() {
            self.keys = vec![WHOLE_ROW];
        } else if rules.upserts {
            self.check_keys(request.key)?;
        }
        let mut attempts = Attempts::default();
        loop {
            let metadata = &self.loaded().table.metadata;
            if let Some(row) = request.row.schema.filter(|row| !request.is_delete && self.adapted_to.as_ref() != Some(row))
                && metadata.properties.contains_key(OWN_TABLE)
            {
                times::check_integer_columns(&metadata.schema.fields, row, &context.settings.stated, rules.mapping.ignores_case, "")
                    .map_err(Error::recurring)?;
            }
            let converted = rules.change(request, &metadata.schema.fields, &self.keys);
            // A new schema can have columns that are null so far.
            let is_new_schema = evolves && request.row.schema.is_some_and(|schema| self.adapted_to.as_ref() != Some(schema));
            let error = match converted {
                Ok(change) if !is_new_schema => return Ok(change),
                Err(error) if error.kind() != ErrorKind::Data => return Err(error),
                converted => converted.err(),
            };
            let changed = if evolves { self.needed_schema(request)? } else { None };
            if let Some(schema) = changed {
                self.change_schema(schema, request, &mut attempts).await?;
                tracing::info!(table = %self.name(), schema_id = self.loaded().layout.schema_id, "table_schema_changed");
                continue;
            }
            match error {
                // An operator or another task may have changed the table.
                Some(_) if !std::mem::replace(&mut self.batch.has_checked_schema, true) => self.refresh().await?,
                Some(error) => return Err(error),
                None => self.adapted_to = request.row.schema.cloned(),
            }
        }
    }

    /// `None` if the table needs no change for the record. Fails if the record would not fit after the change either.
    fn needed_schema(&self, request: Request<'_>) -> Result<Option<Schema>> {
        let (rules, metadata) = (&self.context.settings.rules, &self.loaded().table.metadata);
        let limits =
            Limits { mapping: rules.mapping, stated: &self.context.settings.stated, keys: &self.keys, fixed: &metadata.source_columns() };
        let schema = evolved(limits, &metadata.schema, metadata.last_column_id, request.row)?;
        if schema == *metadata.schema {
            return Ok(None);
        }
        names::check_new(&schema.fields, metadata.last_column_id, &metadata.partition_specs)?;
        rules.change(request, &schema.fields, &self.keys)?;
        Ok(Some(schema))
    }

    async fn change_schema(&mut self, schema: Schema, request: Request<'_>, attempts: &mut Attempts) -> Result<()> {
        let defaults = if request.is_event() { self.defaults(&schema, request.row)? } else { Vec::new() };
        let loaded = self.loaded.as_ref().expect("a table with records exists");
        if defaults.is_empty() && names::replaced(&loaded.layout.fields, &schema.fields).is_none() {
            return self.update(&Update::Schema(schema), attempts).await;
        }
        let (written, mapping) = (&loaded.table.metadata.schema.fields, self.context.settings.rules.mapping);
        let migration = Migration { base: &loaded.table, written, mapping, schema, defaults, options: loaded.layout.options };
        let changes = self.changes.converted(|row| migration.convert(row))?;
        let uncommitted = self.files.finish(&loaded.table).await?;
        self.files.adopt(uncommitted.clone());
        let mut files = Files::default();
        for file in &uncommitted {
            files.adopt(migration.rewrite(&loaded.table, file, &[]).await?);
        }
        let committed = {
            let _turn = self.handle.commit_turn.lock().await;
            migration.commit(&*self.context.catalog, self.context.settings.replays_rollbacks).await
        };
        // After any other error, the buffers may have another schema than the table.
        self.is_in_doubt = committed.as_ref().is_err_and(|error| error.kind() != ErrorKind::Data);
        committed?;
        let fields = migration.schema.fields.into();
        (self.changes, self.files, self.batch.rows, self.is_in_doubt) = (changes, files, None, true);
        self.loaded.as_mut().expect("it was read above").layout.fields = fields;
        self.refresh().await?;
        self.is_in_doubt = false;
        tracing::info!(table = %self.name(), "table_rewritten");
        Ok(())
    }

    /// The values that the source has given its earlier rows in the new columns of `schema`. Fails if it cannot give one.
    fn defaults(&self, schema: &Schema, row: Part<'_>) -> Result<Vec<(i32, Cell)>> {
        let (mapping, current) = (self.context.settings.rules.mapping, &self.loaded().table.metadata.schema);
        // A new field may be a column that the record lacks, under another name and with its values.
        let may_be_renamed =
            current.fields.iter().any(|field| row.members().flatten().all(|(name, _)| !name.eq_ignore_ascii_case(&field.name)));
        let mut defaults = Vec::new();
        for field in schema.fields.iter().filter(|field| named(&current.fields, &field.name, false).is_none()) {
            let (Some(row_schema), Some(declared)) = (row.schema, row.member(&field.name).and_then(|member| member.schema)) else {
                continue;
            };
            let cell = match EarlierValue::of(row_schema, &field.name, may_be_renamed) {
                EarlierValue::Known(Value::Null) => continue,
                EarlierValue::Known(value) => mapping.cell(field, Part { value: &value, schema: Some(declared) }).ok(),
                EarlierValue::Unknown => None,
            };
            // Another task may have buffered rows from before the column.
            let is_unfilled = cell.is_none() || !self.context.settings.is_only_task;
            if may_be_renamed || is_unfilled {
                let loss = if may_be_renamed { EarlierValue::MAY_BE_RENAMED } else { EarlierValue::UNFILLED };
                loss.check(&field.name).map_err(|error| error.context(format_args!("field {}", field.name)).recurring())?;
            }
            defaults.extend(cell.map(|cell| (field.id, cell)));
        }
        Ok(defaults)
    }

    /// Finds the ID columns. Unless an option names them, the fields of a record's `key` must be those.
    fn check_keys(&mut self, key: Part<'_>) -> Result<()> {
        let settings = &self.context.settings;
        let (configured, ignores_case) = (&settings.of_table(self.name()).id_columns, settings.rules.mapping.ignores_case);
        let schema = self.loaded().table.metadata.schema.clone();
        let are_identifiers =
            |ids: &Vec<i32>| ids.len() == schema.identifiers.len() && ids.iter().all(|id| schema.identifiers.contains(id));
        let keys = if !self.keys.is_empty() {
            None
        } else if !configured.is_empty() {
            let keys = key_ids(&schema.fields, configured, ignores_case).map_err(Error::config)?;
            if !schema.identifiers.is_empty() && !are_identifiers(&keys) {
                return Err(Error::config(format_args!(
                    "the ID columns {configured:?} are not the table's identifier fields, so upserts would replace other rows; remove \
                     the option, or change the identifier fields with a query engine"
                )));
            }
            Some(keys)
        } else if schema.identifiers.is_empty() {
            Some(key_ids(&schema.fields, &required_key_names(key)?, ignores_case)?)
        } else {
            let names = Vec::from_iter(schema.identifiers.iter().filter_map(|id| Some(schema.field(*id)?.name.clone())));
            let keys = key_ids(&schema.fields, &names, false).ok().filter(are_identifiers);
            Some(keys.ok_or_else(|| Error::config("the table's identifier fields are nested; choose top-level ones with a query engine"))?)
        };
        let ids = keys.as_ref().unwrap_or(&self.keys);
        let is_id = |name| named(&schema.fields, name, ignores_case).is_some_and(|field| ids.contains(&field.id));
        let is_same = || key.members().count() == ids.len() && key.members().flatten().all(|(name, _)| is_id(name));
        if configured.is_empty() && key.is_object() && !is_same() {
            let remedy = format!("if the source's key has changed, {NEW_COPY}; otherwise set iceberg.tables.default-id-columns");
            let error = Error::data(format_args!("the key has the fields {:?}, which are not the ID columns; {remedy}", key_names(key)));
            // The later keys have the same schema.
            return Err(if key.schema.is_some() { error.recurring() } else { error });
        }
        if let Some(keys) = keys {
            self.keys = keys;
        }
        Ok(())
    }
}

fn required_key_names(key: Part<'_>) -> Result<Vec<String>> {
    let names = key_names(key);
    if names.is_empty() || key.is_null() {
        return Err(Error::data("the record's key has no fields to identify its row; set iceberg.tables.default-id-columns, or --key"));
    }
    Ok(names)
}
