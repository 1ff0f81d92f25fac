//! The values that a text column stores in another notation than their record has. Stored connectors rely on it, so it is reported.

use milena_connect_api::Schema;
use milena_connect_api::support::Alteration;

use super::column::{Capacity, Column, ColumnKind};
use super::parameter::Parameter;
use crate::capture::mapping::names;

const HEXADECIMAL: Alteration = Alteration { change: "bytes were stored as hexadecimal text", remedy: "give the column the type bytea" };
const WITHOUT_ZONE: Alteration =
    Alteration { change: "a timestamp was stored as text in UTC, without its zone", remedy: "give the column a timestamp type" };

impl Column {
    pub(super) fn respelling(&self, schema: &Schema, value: &Parameter) -> Option<Alteration> {
        match (value, &self.capacity) {
            (Parameter::Bytes(_), Capacity::Text { .. }) if self.kind != ColumnKind::MySqlText => Some(HEXADECIMAL),
            (Parameter::Text(_), Capacity::Text { .. }) if schema.name() == Some(names::ZONED_TIMESTAMP) => Some(WITHOUT_ZONE),
            _ => None,
        }
    }
}
