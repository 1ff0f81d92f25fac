//! The times that need more than an exact conversion: plain numbers in another unit than milliseconds, and infinity.

use milena_connect_api::support::Loss;
use milena_connect_api::{Decimal, Result, Value};

use super::{Part, primitive};
use crate::format::cell::{Cell, unscaled};
use crate::format::schema::Kind;

const AMBIGUOUS: Loss = Loss {
    change: "the number would be read as milliseconds, which gives a time around 1970",
    remedy: "set iceberg.tables.time-unit to seconds or milliseconds",
};
const BILLION: i128 = 1_000_000_000;
/// The years 2001 to 2049.
const RECENT_SECONDS: std::ops::Range<i128> = 1_000_000_000..2_500_000_000;
const FIRST_MICROS: i64 = -62_135_596_800_000_000;
const LAST_MICROS: i64 = 253_402_300_799_999_999;
/// Capture sends infinity as a number beyond this.
const INFINITE: u64 = 9_223_372_036_000_000_000;

/// What a plain number counts in a timestamp column.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TimeUnit {
    /// Milliseconds, unless the number is a plausible time only in another unit.
    Auto,
    Seconds,
    #[default]
    Milliseconds,
}

impl TimeUnit {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "auto" => Some(Self::Auto),
            "seconds" => Some(Self::Seconds),
            "milliseconds" => Some(Self::Milliseconds),
            _ => None,
        }
    }
}

/// A plain number, or its text, for the timestamp column `name`.
pub(super) fn of_number(part: Part<'_>, unit: TimeUnit, name: &str) -> Result<Option<Cell>> {
    let Some(number) = billionths(part) else { return Ok(None) };
    let per_micro = match (number / BILLION).abs() {
        _ if unit == TimeUnit::Seconds => 1000,
        _ if unit == TimeUnit::Milliseconds || number == 0 => 1_000_000,
        _ if RECENT_SECONDS.contains(&(number / BILLION)) => 1000,
        ..10_000_000_000 => AMBIGUOUS.check(name).map(|()| 1_000_000)?,
        // As milliseconds, the next ones would be beyond the year 9999.
        10_000_000_000..253_402_300_800_000 => 1_000_000,
        253_402_300_800_000..10_000_000_000_000_000 => BILLION,
        100_000_000_000_000_000..9_000_000_000_000_000_000 => 1000 * BILLION,
        _ => return Ok(None),
    };
    Ok(i64::try_from(number.div_euclid(per_micro)).ok().filter(|micros| (FIRST_MICROS..=LAST_MICROS).contains(micros)).map(Cell::Integer))
}

/// A plain number in billionths of its unit.
fn billionths(part: Part<'_>) -> Option<i128> {
    let nanos_in = |text: &str| unscaled(&text.parse::<Decimal>().ok()?.with_scale(9).ok()?.to_bytes());
    match part.value {
        _ if !part.logical_name().is_empty() => None,
        Value::Int32(_) | Value::Int64(_) => Some(i128::from(primitive::number(part.value)?) * BILLION),
        Value::Float64(number) => nanos_in(&number.to_string()),
        Value::Decimal(number) => nanos_in(&number.to_string()),
        // Shorter text is more likely a year or a date.
        Value::String(text) if text.len() >= 10 && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') => nanos_in(text),
        _ => None,
    }
}

/// The nearest value that every reader can show, if `part` is a database's infinity.
pub(super) fn for_infinity(part: Part<'_>, kind: &Kind) -> Option<Cell> {
    let is_positive = match (part.text(), primitive::number(part.value), part.primitive_kind()?) {
        (Some(text @ ("infinity" | "-infinity")), ..) => text == "infinity",
        (_, Some(days), Kind::Date) if days.unsigned_abs() >= i32::MAX as u64 => days > 0,
        (_, Some(steps), Kind::Timestamp | Kind::TimestampTz) if steps.unsigned_abs() >= INFINITE => steps > 0,
        _ => return None,
    };
    let micros = if is_positive { LAST_MICROS } else { FIRST_MICROS };
    let value = match kind {
        Kind::Date => micros / primitive::MICROS_PER_DAY,
        Kind::Timestamp | Kind::TimestampTz => micros,
        _ => return None,
    };
    Some(Cell::Integer(value))
}
