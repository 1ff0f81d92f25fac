//! The values that Debezium's types cannot hold in full.

use milena_connect_api::Result;
use milena_connect_api::support::{Loss, is_exact_double};

use super::mapping::{Mapping, Unit};
use super::table::{Column, Table};

const MERGED_KEYS: Loss = Loss {
    change: "the key would be rounded, so two rows could have the same record key",
    remedy: "name other columns in message.key.columns, or choose a mode that keeps the value",
};

impl Mapping {
    /// `micros` counts from any whole second.
    pub(crate) fn rounds_time(&self, micros: i64) -> bool {
        matches!(self, Self::Time(Unit::Connect) | Self::Timestamp(Unit::Connect)) && micros % 1000 != 0
    }

    /// `text` is that of a decimal column.
    pub(crate) fn rounds_decimal(&self, text: &str) -> bool {
        *self == Self::Float64 && !is_exact_double(text)
    }
}

impl Table {
    pub(crate) fn check(&self, column: &Column, loss: Loss) -> Result<()> {
        if column.in_value || column.is_in_record_key() { loss.check_in(&self.topic, &column.name) } else { Ok(()) }
    }

    /// An option has asked for the rounding of values, but not for that of keys.
    pub(crate) fn check_rounding(&self, column: &Column, is_rounded: impl FnOnce() -> bool) -> Result<()> {
        if column.is_in_record_key() && is_rounded() { self.check(column, MERGED_KEYS) } else { Ok(()) }
    }
}
