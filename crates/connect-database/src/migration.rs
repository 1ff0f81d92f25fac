//! Converts the offsets and the ledger that earlier releases have stored.
//!
//! Not here: members that were added with a default, and the worker's own marks, which `milena-connect` converts.

use milena_connect_api::{Config, Error, Json, Result};
use serde::Deserialize;

use crate::capture::Position;
use crate::capture::copies::StoredCopies;
use crate::capture::offset::Format;
use crate::sink::connection::{Connection, no_data_error};
use crate::sink::ledger;

/// Offsets have it since release 0.12.0, whose record keys always identify a row.
pub(crate) const KEYS_MEMBER: &str = "keys";

/// Whether the records up to `offset` have Debezium's keys, also where those do not identify a row.
pub(crate) fn has_former_keys(offset: &Json) -> bool {
    offset.get(KEYS_MEMBER).is_none()
}

/// Fails if the records up to `offset` have the format of release 0.2.0, unless the operator has chosen Debezium's.
pub(crate) fn check_format<P: Position>(config: &Config, offset: &Json) -> Result<()> {
    // Release 0.2.0 stored no format.
    let is_legacy = offset["format"] == "legacy" || offset["format"].is_null() && offset.get(P::LEGACY_MEMBER).is_some();
    if is_legacy && !config.is("record.format", "debezium") {
        return Err(Error::config(
            "the records so far have the legacy format, which no longer exists, and the keys of Debezium's format differ; let the \
             consumers finish, and set record.format=debezium; see \"Capture's legacy format\" in the upgrade steps of 0.12.0 in the \
             changelog",
        ));
    }
    Ok(())
}

/// The format in which capture continues at an `offset` of Milena's or of an operator's, once [`check_format`] has passed.
pub(crate) fn format<P: Position>(offset: &Json) -> Result<Format> {
    match Option::<&str>::deserialize(&offset["format"]).map_err(Error::config)? {
        Some("debezium") if P::HAD_BINARY_UUIDS && offset.get(Format::UUID_MEMBER).is_none() => Ok(Format::BinaryUuids),
        Some("debezium" | "legacy") | None => Ok(Format::Debezium),
        Some(other) => Err(Error::config(format_args!("unknown format {other:?}"))),
    }
}

/// Adds what release 0.6.0 did without storing it: it kept the source's form of no value. `definitions` is from the same offset.
pub(crate) fn complete_copies(mut copies: StoredCopies, definitions: Option<&str>) -> StoredCopies {
    // Release 0.7.0 began to store one of these two members, depending on the database.
    let definitions: Json = serde_json::from_str(definitions.unwrap_or_default()).unwrap_or_default();
    if !copies.has_followed_cascades && definitions.get("is_complete").is_none() {
        for (_, outline) in &mut copies.outlines {
            outline.kept_forms.get_or_insert_default();
        }
    }
    copies
}

/// Adds the column that the ledger lacked before release 0.7.0.
pub(crate) async fn complete_ledger(connection: &mut Connection) -> Result<()> {
    let lacks_column = async |connection: &mut Connection| {
        let columns = connection.describe(&ledger::target()).await?.columns;
        Ok::<_, Error>(!columns.is_empty() && columns.iter().all(|column| column.name != ledger::WRITTEN_OFFSET))
    };
    if lacks_column(connection).await? {
        let added = connection.define(&format!("ALTER TABLE {} ADD COLUMN {} BIGINT", ledger::NAME, ledger::WRITTEN_OFFSET)).await;
        // Another task may have been faster.
        if lacks_column(connection).await? {
            added.map_err(|error| no_data_error(error).context(ledger::NAME))?;
        }
    }
    Ok(())
}
