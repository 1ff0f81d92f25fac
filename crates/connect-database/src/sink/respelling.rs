//! The values that a column would store in another notation than their record has, or would have to guess.

use milena_connect_api::support::Loss;
use milena_connect_api::{Schema, Type};

use super::column::{Capacity, Column, ColumnKind};
use super::exact::Number;
use super::parameter::Parameter;
use crate::capture::mapping::names;

const HEXADECIMAL: Loss = Loss { change: "bytes would be stored as hexadecimal text", remedy: "give the column the type bytea" };
const WITHOUT_ZONE: Loss =
    Loss { change: "a timestamp would be stored as text in UTC, without its zone", remedy: "give the column a timestamp type" };
const RESPELLED_NUMBER: Loss =
    Loss { change: "text that is no plain number would be stored as one", remedy: "give the column a text type" };
const GUESSED_TIME: Loss = Loss {
    change: "the database would interpret text that is no plain date or time in ISO 8601",
    remedy: "convert the field with TimestampConverter or give the column a text type",
};
const NUMBERED: Loss = Loss {
    change: "a null would become the next AUTO_INCREMENT number",
    remedy: "exclude the field if the database is to number the rows",
};

impl Column {
    pub(super) fn respelling(&self, schema: &Schema, value: &Parameter) -> Option<Loss> {
        match (value, &self.capacity) {
            (Parameter::Bytes(_), Capacity::Text { .. } | Capacity::ShortText { .. }) if self.kind != ColumnKind::MySqlText => {
                Some(HEXADECIMAL)
            }
            (Parameter::Text(_), Capacity::Text { .. }) if schema.name() == Some(names::ZONED_TIMESTAMP) => Some(WITHOUT_ZONE),
            (Parameter::Bytes(_), Capacity::Unchecked) if self.declared == "citext" => Some(HEXADECIMAL),
            (Parameter::Null, _) if self.numbers_null => Some(NUMBERED),
            (Parameter::Text(_), _) if self.is_array || *schema.kind() != Type::String => None,
            (
                Parameter::Text(text),
                Capacity::Integer { .. }
                | Capacity::Decimal { .. }
                | Capacity::AnyNumber
                | Capacity::Float { .. }
                | Capacity::Double { .. },
            ) => {
                // The server refuses a UUID or a label, so nothing is stored.
                let is_refused = schema.name().is_some() && Number::parse(text).is_none();
                (!is_plain_number(text) && !is_refused).then_some(RESPELLED_NUMBER)
            }
            (Parameter::Text(text), Capacity::Date | Capacity::Timestamp { .. }) => {
                (!starts_with_year(text) || has_leap_second(text)).then_some(GUESSED_TIME)
            }
            (Parameter::Text(text), Capacity::Time { .. }) => (!text.contains(':') || has_leap_second(text)).then_some(GUESSED_TIME),
            _ => None,
        }
    }
}

pub(super) fn is_plain_number(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let is_padded = digits.starts_with('0') && digits[1..].starts_with(|it: char| it.is_ascii_digit());
    !is_padded && !text.starts_with('+') && text.parse::<f64>().is_ok()
}

/// Also true for infinity.
fn starts_with_year(text: &str) -> bool {
    let unsigned = text.trim_start_matches(['+', '-']);
    unsigned == "infinity" || unsigned.bytes().take_while(u8::is_ascii_digit).count() >= 4
}

fn has_leap_second(text: &str) -> bool {
    text.split(':').nth(2).is_some_and(|seconds| seconds.starts_with("60"))
}
