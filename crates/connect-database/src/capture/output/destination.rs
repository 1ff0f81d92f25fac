//! Decides whether a truncation can be sent. It has no key, and must keep its place among its table's rows.

use milena_connect_api::{Error, Record, Result, Type, Value};

use super::{Change, Origin, Output};
use crate::capture::Position;
use crate::capture::table::{Table, TableName};
use crate::faithful::WITHOUT_REPAIRS;

impl<P: Position> Output<P> {
    /// Adds the source's own truncation of `table`. If its topic cannot take that, the table is out of date.
    pub(crate) async fn source_truncation(&mut self, table: &Table, origin: Origin) -> Result<()> {
        let settings = self.settings.clone();
        let is_wanted = !settings.skipped.contains('t') && !settings.repairs && !table.is_signal_table;
        if is_wanted && let Some(obstacle) = self.obstacle(table, &origin).await? {
            settings.copies().on_missed_change(&table.name, &format!("it was truncated, and {obstacle}"));
            return Ok(());
        }
        self.change(table, Change::Truncate, origin)
    }

    /// The same for all tables, before the first change is held back for a repair.
    pub(in crate::capture) async fn require_destinations(&mut self) -> Result<()> {
        let blank = |(_, kind): &(&str, Type)| match kind {
            Type::String => "".into(),
            Type::Int32 => Value::Int32(0),
            Type::Int64 => Value::Int64(0),
            _ => Value::Null,
        };
        let origin = Origin { database: String::new(), micros: 0, details: P::SOURCE_FIELDS.iter().map(blank).collect() };
        let settings = self.settings.clone();
        for name in self.known_tables.clone().into_iter().filter(|name| !settings.is_signal_table(name)) {
            self.require_destination(&Table::new::<P>(&settings, name, Vec::new())?, &origin).await?;
        }
        Ok(())
    }

    /// Fails the task if the topic of `table` cannot take the truncation that begins a repair.
    pub(super) async fn require_destination(&mut self, table: &Table, origin: &Origin) -> Result<()> {
        match self.obstacle(table, origin).await? {
            Some(obstacle) => Err(Error::config(format_args!(
                "faithful.copy cannot repair {}, because {obstacle}; correct that, or {WITHOUT_REPAIRS}",
                table.name
            ))),
            None => Ok(()),
        }
    }

    async fn obstacle(&mut self, table: &Table, origin: &Origin) -> Result<Option<String>> {
        let Some(destinations) = &self.settings.destinations else { return Ok(None) };
        let value = table.envelope("t", [None, None], self.source_block(origin.clone())?, Value::Null)?;
        let transformed = |topic: &str| destinations.transform(Record::new(topic, value.clone()));
        let is_truncation = |record: &Record| matches!(&record.value.value, Value::Struct(event) if event.get("op") == Some(&"t".into()));
        let topic = match transformed(&table.topic) {
            // The operator filters it out.
            Ok(None) => return Ok(None),
            Ok(Some(record)) if is_truncation(&record) => record.topic,
            Ok(Some(_)) | Err(_) => return Ok(Some("the transforms cannot pass a truncation on".to_owned())),
        };
        let shares_topic = |other: &&TableName| {
            **other != table.name
                && transformed(&self.settings.topic_of(other)).is_ok_and(|record| record.is_some_and(|it| it.topic == topic))
        };
        let mut others = self.known_tables.iter().chain(self.topics.values()).filter(|_| topic != table.topic);
        if let Some(other) = others.find(shares_topic) {
            return Ok(Some(format!("the topic {topic} also has the rows of {other}")));
        }
        let layout = destinations.layout(topic.clone()).await?;
        let needs_order = self.settings.repairs || self.settings.config.get("skipped.operations").is_none();
        Ok(match layout.is_compacted {
            _ if layout.partitions > 1 && needs_order => Some(format!("the topic {topic} has several partitions")),
            Some(true) => Some(format!("the topic {topic} is compacted")),
            // A compacted topic would refuse the record, which precedes everything else of a repair.
            None if needs_order && !self.settings.repairs => {
                Some(format!("the connector may not describe the options of the topic {topic}"))
            }
            Some(false) | None => None,
        })
    }
}
