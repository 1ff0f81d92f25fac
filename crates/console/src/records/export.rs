//! Writes chosen records in full, as the JSON lines that `milena produce --input json` reads.

use std::collections::BTreeMap;

use milena_admin::records::document;
use milena_client::TopicPartition;
use milena_support::CollectByInsert;
use serde::Deserialize;
use serde_json::json;

use super::decode::{Decoded, Decoders};
use super::outcome::{Outcomes, Unmarked};
use super::scan::MAX_PAGE_RECORDS;
use super::view::{cells, parse_columns};
use crate::failure::{Failure, Result};
use crate::registry::Schemas;
use crate::session::Session;

/// A response ends with the record that reaches this size, and the browser asks for the others.
const RESPONSE_BYTES: usize = 16 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Selection {
    /// Partitions and offsets.
    records: Vec<(i32, i64)>,
    #[serde(default)]
    decoders: Decoders,
    /// Adds these fields to each line as `cells`, for a CSV file.
    #[serde(default)]
    columns: String,
}

/// The lines are in the order of the selection. If a record is gone, the export fails rather than omit it.
pub(crate) async fn export(session: &Session, schemas: Schemas, topic: &str, selection: Selection) -> Result<String> {
    if selection.records.len() > MAX_PAGE_RECORDS {
        return Err(Failure::invalid(format_args!("an export may have at most {MAX_PAGE_RECORDS} records")));
    }
    let partitions: BTreeMap<i32, TopicPartition> =
        session.topic(topic).await?.partitions.iter().map(|it| (it.index, TopicPartition::new(topic, it.index))).collect_by_insert();
    let (addresses, mut reader, mut lines, mut bytes) = (selection.records, super::reader(&session.client)?, Vec::new(), 0);
    let columns = parse_columns(&selection.columns)?;
    for (index, offset) in addresses {
        let partition = partitions.get(&index).ok_or_else(|| Failure::not_found(format_args!("topic {topic} has no partition {index}")))?;
        let absent = || Failure::not_found(format_args!("{partition} no longer has a record at offset {offset}; reload and export again"));
        let record = reader.read(partition, offset).await?.ok_or_else(absent)?;
        schemas.look_up(std::slice::from_ref(&record)).await;
        let (mut line, decoded) = (document(&record), selection.decoders.decode(&record, &schemas));
        let [key, value] = decoded.each_ref().map(|part| part.as_ref().and_then(Decoded::text));
        if key.or(value).is_some() {
            line["decoded"] = json!({ "key": key, "value": value });
        }
        if !columns.is_empty() {
            line["cells"] = json!(cells(&record, &decoded, &columns));
        }
        bytes += line.to_string().len();
        lines.push(Unmarked::new(&record, line));
        if bytes >= RESPONSE_BYTES {
            break;
        }
    }
    Ok(Outcomes::new(&session.client).mark(lines).await?.into_iter().map(|line| line.to_string() + "\n").collect())
}
