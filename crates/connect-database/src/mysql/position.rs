//! A place in the binary log, as it is stored in offsets.

use milena_connect_api::{Config, Error, Json, Result, Type};
use serde::{Deserialize, Serialize};

use super::gtid::GtidSet;
use crate::capture::Position;

/// The size of the magic number that starts a file.
pub(super) const FIRST_EVENT: u32 = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BinlogPosition {
    pub(super) file: String,
    /// An offset between two transactions.
    pub(super) pos: u32,
    /// The number of row and query events after `pos` that are done, and the number of rows of the next one.
    #[serde(default)]
    pub(super) event: u64,
    #[serde(default)]
    pub(super) row: u64,
    /// The server's IDs and the file's creation time tell a file from another of the same name.
    #[serde(default)]
    pub(super) server_id: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) server_uuid: Option<String>,
    #[serde(default)]
    pub(super) created: Option<u32>,
    /// The transactions that are done, by which another server can continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) gtids: Option<GtidSet>,
}

impl BinlogPosition {
    pub(super) fn new(file: String, pos: u32) -> Self {
        Self { file, pos, ..Self::default() }
    }

    /// Increases along the log. The number in a file name grows beyond its six digits.
    pub(super) fn order(&self) -> (usize, &str, u32) {
        (self.file.len(), &self.file, self.pos)
    }
}

impl Position for BinlogPosition {
    const CONNECTOR: &str = "mysql";
    const SOURCE_FIELDS: &[(&str, Type)] = &[
        ("table", Type::String),
        ("server_id", Type::Int64),
        ("gtid", Type::String),
        ("file", Type::String),
        ("pos", Type::Int64),
        ("row", Type::Int32),
        ("thread", Type::Int64),
        ("query", Type::String),
    ];
    const REQUIRED_SOURCE_FIELDS: &[&str] = &["server_id", "file", "pos", "row"];
    const LEGACY_MEMBER: &str = "created";
    const HAD_BINARY_UUIDS: bool = true;
    const LOGS_DDL: bool = true;

    fn connector(config: &Config) -> &'static str {
        if config.get("connector.class").is_some_and(|class| class.contains("MariaDb")) { "mariadb" } else { Self::CONNECTOR }
    }

    /// Debezium's `pos` starts a transaction too, but its `event` counts events of all kinds, and its `server_id` is that of the
    /// server that wrote the change first. So the transaction is read again from its start.
    fn of_debezium(offset: &Json) -> Result<Option<Self>> {
        #[derive(Deserialize)]
        struct Debezium {
            file: String,
            pos: u32,
            gtids: Option<GtidSet>,
        }
        if offset.get(Self::LEGACY_MEMBER).is_some() {
            return Ok(None);
        }
        let Debezium { file, pos, gtids } = Debezium::deserialize(offset).map_err(Error::config)?;
        Ok(Some(Self { gtids: gtids.filter(|gtids| *gtids != GtidSet::default()), ..Self::new(file, pos) }))
    }

    fn has_reached(&self, other: &Self) -> bool {
        self.order() >= other.order()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn debeziums_counters_are_not_taken_for_ours() {
        let theirs = json!({"file": "b.000001", "pos": 45, "event": 5000, "row": 1, "gtids": "a:1-7", "ts_sec": 1, "server_id": 9});
        let position = BinlogPosition::of_debezium(&theirs).unwrap().unwrap();
        assert_eq!((position.pos, position.event, position.row, position.server_id), (45, 0, 0, None));
        assert_eq!(position.gtids.unwrap().to_string(), "a:1-7");
    }

    #[test]
    fn offsets_of_the_first_release_keep_their_counters() {
        for created in [json!(17), Json::Null] {
            let ours = json!({"file": "b.000001", "pos": 45, "event": 3, "row": 2, "server_id": 1, "created": created});
            assert_eq!(BinlogPosition::of_debezium(&ours).unwrap(), None);
            assert_eq!(serde_json::to_value(BinlogPosition::deserialize(&ours).unwrap()).unwrap(), ours);
        }
    }
}
