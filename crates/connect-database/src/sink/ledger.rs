//! The table `milena_copies` in the target, which has a row for each table that follows capture's definitions.
//!
//! A row shows that the sink may replace its table. Its offset keeps the sink from repeating what cannot be repeated: the records before a
//! definition, and the changes of a table without a key. Its other offset shows whether the target has been restored; see `positions`.

use std::collections::BTreeMap;

use milena_connect_api::support::lossy_text;
use milena_connect_api::{Error, Result, Schema, SinkRecord, Type};
use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};

use super::connection::{Connection, no_data_error};
use super::naming::Target;
use super::operation::{Action, Cell, Operation};
use super::parameter::Parameter;
use super::remedies;
use super::sql::Dialect;

pub(crate) const NAME: &str = "milena_copies";
pub(crate) const WRITTEN_OFFSET: &str = "written_offset";

/// By the name that the records ask for.
pub(crate) struct Ledger(pub(crate) BTreeMap<String, Entry>);

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) topic: String,
    pub(crate) topic_id: String,
    /// The records before this offset have been applied.
    pub(super) next_offset: i64,
    /// The table had the records before this offset when the entry was read.
    pub(crate) written_offset: Option<i64>,
    pub(super) layout: Layout,
    pub(crate) staged: Option<Staged>,
}

/// An atomic repair whose stage may exist.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Staged {
    pub(super) layout: Layout,
    /// The copy's name, which its end marker lacks.
    pub(super) namespace: Option<String>,
    pub(super) table: String,
    /// The types that the copy's columns had when the stage was created. Release 0.11.0 stored none.
    #[serde(default)]
    pub(super) copied_types: BTreeMap<String, String>,
}

impl Staged {
    pub(crate) fn target(&self) -> Target {
        Target { namespace: self.namespace.clone(), table: self.table.clone() }
    }
}

/// The column `layout`.
#[derive(Serialize, Deserialize)]
struct StoredLayouts {
    #[serde(flatten)]
    layout: Layout,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    staged: Option<Staged>,
}

/// The columns that the source's table had, with the types that the sink would give them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) key: BTreeMap<String, String>,
    pub(super) values: BTreeMap<String, String>,
    /// The fields that the sink's options have left out of some rows, each with the topic by which those options name it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) omitted: BTreeMap<String, String>,
}

/// The place of a change in its topic, to be stored in the change's transaction.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Receipt {
    pub(super) table: String,
    pub(super) offset: i64,
}

impl Ledger {
    pub(crate) async fn read(connection: &mut Connection) -> Result<Self> {
        let mut entries = BTreeMap::new();
        let columns = connection.describe(&target()).await?.columns;
        if columns.is_empty() {
            return Ok(Self(entries));
        }
        let written = if columns.iter().any(|column| column.name == WRITTEN_OFFSET) { WRITTEN_OFFSET } else { "NULL" };
        let query = format!("SELECT table_name, topic, topic_id, next_offset, layout, {written} FROM {NAME}");
        let mut add = |row: &[Option<&[u8]>]| {
            let text = |index: usize| lossy_text(row[index].unwrap_or_default());
            let next_offset = text(3).parse().map_err(Error::failed)?;
            let StoredLayouts { layout, staged } = serde_json::from_str(&text(4)).map_err(Error::failed)?;
            let written_offset = row[5].map(|_| text(5).parse()).transpose().map_err(Error::failed)?;
            entries.insert(text(0), Entry { topic: text(1), topic_id: text(2), next_offset, written_offset, layout, staged });
            Ok(())
        };
        connection.visit(&query, &mut add).await.map_err(|error| no_data_error(error).context(NAME))?;
        Ok(Self(entries))
    }

    /// Reads it for a sink, which may change the table.
    pub(super) async fn open(connection: &mut Connection) -> Result<Self> {
        crate::migration::complete_ledger(connection).await?;
        Self::read(connection).await
    }

    pub(super) async fn write(&mut self, connection: &mut Connection, table: &str, entry: Entry) -> Result<()> {
        if self.0.is_empty() {
            let columns = [entry.cells(table)?, vec![number(WRITTEN_OFFSET, 0)]].concat();
            connection.define(&connection.dialect().create_table(&target(), &columns, None)?).await.map_err(no_data_error)?;
        }
        connection.begin().await?;
        entry.store(connection, table).await?;
        connection.run("COMMIT").await?;
        self.0.insert(table.to_owned(), entry);
        Ok(())
    }

    /// Deletes the entry of `table`, so that the sink no longer may replace its rows.
    pub(crate) async fn remove(&mut self, connection: &mut Connection, table: &str) -> Result<()> {
        let [name, ..] = markers(connection.dialect());
        connection.begin().await?;
        connection.execute(&format!("DELETE FROM {NAME} WHERE table_name = {name}"), &[&text("table_name", table)]).await?;
        connection.run("COMMIT").await?;
        self.0.remove(table);
        Ok(())
    }

    /// Drops the table unless another copy has an entry in it. An empty one claims nothing, so it stays if the user may not drop it.
    pub(crate) async fn drop_if_empty(connection: &mut Connection) -> Result<()> {
        if connection.has_rows(&target()).await? {
            return Ok(());
        }
        match connection.define(&format!("DROP TABLE {NAME}")).await {
            Err(error) if remedies::is_denied(&error) => Ok(()),
            dropped => dropped,
        }
    }

    /// The name and the entry of the table that has the records of `record`'s topic.
    pub(super) fn of_topic(&self, record: &SinkRecord) -> Option<(&String, &Entry)> {
        self.0.iter().find(|(_, entry)| entry.is_of(record))
    }
}

/// Stores that `table` has the records before `offset`, in the open transaction. Returns false if it lacks those before `known`.
pub(super) async fn store_position(connection: &mut Connection, table: &str, offset: i64, known: Option<i64>) -> Result<bool> {
    let [new, name, least] = markers(connection.dialect());
    let statement =
        format!("UPDATE {NAME} SET {WRITTEN_OFFSET} = {new} WHERE table_name = {name} AND coalesce({WRITTEN_OFFSET}, -1) >= {least}");
    let cells = [&number(WRITTEN_OFFSET, offset), &text("table_name", table), &number(WRITTEN_OFFSET, known.unwrap_or(-1))];
    Ok(connection.execute(&statement, &cells).await.map_err(no_data_error)? > 0)
}

impl Entry {
    /// An entry that has applied everything before `record`.
    pub(super) fn before(record: &SinkRecord, layout: Layout) -> Self {
        let topic = record.origin.topic().to_owned();
        Self { topic, topic_id: topic_id(record), next_offset: record.offset, written_offset: None, layout, staged: None }
    }

    /// An entry that has applied `record` too.
    pub(super) fn after(record: &SinkRecord, layout: Layout) -> Self {
        Self { next_offset: record.offset + 1, ..Self::before(record, layout) }
    }

    /// Writes it in the open transaction.
    pub(super) async fn store(&self, connection: &mut Connection, table: &str) -> Result<()> {
        let operation = Operation::new(target(), Action::Upsert, self.cells(table)?);
        let statement = connection.dialect().statement(Action::Upsert, &operation, 1)?;
        connection.execute(&statement, &Vec::from_iter(&operation.cells)).await.map(drop).map_err(no_data_error)
    }

    fn cells(&self, table: &str) -> Result<Vec<Cell>> {
        let layouts = StoredLayouts { layout: self.layout.clone(), staged: self.staged.clone() };
        Ok(vec![
            text("topic", &self.topic),
            text("topic_id", &self.topic_id),
            number("next_offset", self.next_offset),
            text("layout", &serde_json::to_string(&layouts).map_err(Error::failed)?),
            Cell { in_key: true, ..text("table_name", table) },
        ])
    }

    /// The layout of the table that takes the records, which is the stage during a repair.
    pub(super) fn written_layout(&self) -> &Layout {
        self.staged.as_ref().map_or(&self.layout, |staged| &staged.layout)
    }

    pub(super) fn has_applied(&self, record: &SinkRecord) -> bool {
        record.offset < self.next_offset && self.is_of(record)
    }

    pub(super) fn is_of(&self, record: &SinkRecord) -> bool {
        self.topic == record.origin.topic() && self.topic_id == topic_id(record)
    }
}

impl Layout {
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.key.keys().chain(self.values.keys())
    }

    pub(super) fn type_of(&self, column: &str) -> Option<&String> {
        self.key.get(column).or(self.values.get(column))
    }

    pub(super) fn of(dialect: Dialect, cells: &[Cell]) -> Self {
        let types = |in_key| {
            cells
                .iter()
                .filter(|cell| cell.in_key == in_key)
                .map(|cell| (cell.column.clone(), dialect.column_type(cell)))
                .collect_by_insert()
        };
        Self { key: types(true), values: types(false), omitted: BTreeMap::new() }
    }
}

impl Receipt {
    /// Stores that the changes from this one to `last` are applied. Fails if another task has applied one of them.
    pub(super) async fn store(&self, connection: &mut Connection, last: &Self) -> Result<()> {
        let [next, table, first] = markers(connection.dialect());
        let statement = format!("UPDATE {NAME} SET next_offset = {next} WHERE table_name = {table} AND next_offset <= {first}");
        let cells = [&number("next_offset", last.offset + 1), &text("table_name", &self.table), &number("next_offset", self.offset)];
        match connection.execute(&statement, &cells).await.map_err(no_data_error)? {
            0 => Err(Error::retriable(format_args!("another task has written {}, so this one starts again", self.table))),
            _ => Ok(()),
        }
    }
}

fn markers(dialect: Dialect) -> [&'static str; 3] {
    match dialect {
        Dialect::Postgres => ["$1", "$2", "$3"],
        Dialect::MySql => ["?"; 3],
    }
}

pub(crate) fn target() -> Target {
    Target { namespace: None, table: NAME.to_owned() }
}

fn topic_id(record: &SinkRecord) -> String {
    record.topic_id.map(|id| id.to_string()).unwrap_or_default()
}

fn text(column: &str, value: &str) -> Cell {
    cell(column, Type::String, Parameter::Text(value.to_owned()))
}

fn number(column: &str, value: i64) -> Cell {
    cell(column, Type::Int64, Parameter::Integer(value))
}

fn cell(column: &str, kind: Type, value: Parameter) -> Cell {
    Cell {
        column: column.to_owned(),
        schema: Schema::new(kind),
        value,
        in_key: false,
        may_change: false,
        is_bare_shape: false,
        is_mysql_timestamp: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layouts_of_release_0_11_0_are_read() {
        let stored = r#"{"key":{"id":"integer"},"values":{},
            "staged":{"layout":{"key":{"id":"bigint"},"values":{"n":"text"}},"namespace":null,"table":"t"}}"#;
        let StoredLayouts { layout, staged } = serde_json::from_str(stored).unwrap();
        let staged = staged.unwrap();
        assert_eq!([&layout, &staged.layout].map(|layout| layout.type_of("id").unwrap()), ["integer", "bigint"]);
        assert!(layout.omitted.is_empty() && staged.copied_types.is_empty());
    }
}
