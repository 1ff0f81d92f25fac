//! The values that Debezium's types cannot hold in full. Consumers rely on those types, so such a value is sent and reported.

use milena_connect_api::support::{Alteration, is_exact_double};

use super::mapping::{Mapping, Unit};
use super::table::{Column, Table};

const CUT_TO_MILLIS: Alteration = Alteration { change: "a time was cut to milliseconds", remedy: "remove time.precision.mode=connect" };
const ROUNDED: Alteration =
    Alteration { change: "a decimal was rounded to a double", remedy: "set decimal.handling.mode to precise or string" };
const MERGED_KEYS: Alteration = Alteration {
    change: "a key lost a part of its value, so two rows can have the same record key",
    remedy: "name other columns in message.key.columns, or choose a mode that keeps the value",
};

impl Mapping {
    /// `micros` counts from any whole second.
    pub(crate) fn alters_time(&self, micros: i64) -> Option<Alteration> {
        (matches!(self, Self::Time(Unit::Connect) | Self::Timestamp(Unit::Connect)) && micros % 1000 != 0).then_some(CUT_TO_MILLIS)
    }

    /// `text` is that of a decimal column.
    pub(crate) fn alters_decimal(&self, text: &str) -> Option<Alteration> {
        (*self == Self::Float64 && !is_exact_double(text)).then_some(ROUNDED)
    }
}

impl Table {
    pub(crate) fn report(&self, column: &Column, alteration: Alteration) {
        let table = self.name.to_string();
        alteration.report(Some(&table), &column.name);
        if column.is_in_record_key() {
            MERGED_KEYS.report(Some(&table), &column.name);
        }
    }
}
