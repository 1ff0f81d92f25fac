//! The primitive types: which column a value gets, and the exact conversions into the columns that exist.

use bytes::Bytes;
use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime, Timelike};
use milena_connect_api::support::json_value::Format;
use milena_connect_api::support::{INSTANT_PARAMETER, Violation, avro, is_exact_double};
use milena_connect_api::{Decimal, Error, Result, Schema, Type, Value};

use super::Part;
use crate::format::cell::{Cell, unscaled};
use crate::format::schema::{Kind, MAX_PRECISION};

const VARIABLE_SCALE_DECIMAL: &str = "io.debezium.data.VariableScaleDecimal";
const ZONED_TIMESTAMP: &str = "io.debezium.time.ZonedTimestamp";
pub(super) const MICROS_PER_DAY: i64 = 86_400_000_000;
const NANOS_PER_MILLI: i64 = 1_000_000;

/// What a number of a logical type counts. Times have the nanoseconds of one step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    Days,
    Time(i64),
    Timestamp(i64),
}

impl Unit {
    fn of(part: Part<'_>) -> Option<Self> {
        match (part.value, part.logical_name()) {
            (Value::Date(_), _) | (_, Schema::DATE | "io.debezium.time.Date") => Some(Self::Days),
            (Value::Time(_), _) | (_, Schema::TIME | "io.debezium.time.Time") => Some(Self::Time(NANOS_PER_MILLI)),
            (_, "io.debezium.time.MicroTime") => Some(Self::Time(1000)),
            (_, "io.debezium.time.NanoTime") => Some(Self::Time(1)),
            (Value::Timestamp(_), _) | (_, Schema::TIMESTAMP | "io.debezium.time.Timestamp") => Some(Self::Timestamp(NANOS_PER_MILLI)),
            (_, "io.debezium.time.MicroTimestamp") => Some(Self::Timestamp(1000)),
            (_, "io.debezium.time.NanoTimestamp") => Some(Self::Timestamp(1)),
            _ => None,
        }
    }
}

/// The type of a new column for `part`. `None` if it is no primitive, or a null without a schema.
pub(super) fn kind_of(part: Part<'_>) -> Option<Kind> {
    let decimal = |scale: i32, precision: i32| match u32::try_from(scale) {
        Ok(scale) if precision <= MAX_PRECISION.cast_signed() && scale <= MAX_PRECISION => {
            Kind::Decimal { precision: MAX_PRECISION, scale }
        }
        _ => Kind::String,
    };
    let is_marked = part.schema.is_some_and(|schema| schema.parameters().contains_key(INSTANT_PARAMETER));
    let is_instant = is_marked || matches!(part.value, Value::Timestamp(_)) || part.logical_name() == Schema::TIMESTAMP;
    match (Unit::of(part), part.logical_name()) {
        (Some(Unit::Days), _) => return Some(Kind::Date),
        (Some(Unit::Time(_)), _) => return Some(Kind::Time),
        (Some(Unit::Timestamp(_)), _) => return Some(if is_instant { Kind::TimestampTz } else { Kind::Timestamp }),
        (None, ZONED_TIMESTAMP) => return Some(Kind::TimestampTz),
        (None, VARIABLE_SCALE_DECIMAL) => return Some(Kind::String),
        (None, _) => {}
    }
    let Some(schema) = part.schema else {
        return match part.value {
            Value::Boolean(_) => Some(Kind::Boolean),
            Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => Some(Kind::Long),
            Value::Float32(_) | Value::Float64(_) => Some(Kind::Double),
            Value::String(_) => Some(Kind::String),
            Value::Bytes(_) => Some(Kind::Binary),
            Value::Decimal(value) => Some(decimal(value.scale(), 0)),
            _ => None,
        };
    };
    match schema.kind() {
        Type::Boolean => Some(Kind::Boolean),
        Type::Int8 | Type::Int16 | Type::Int32 => Some(Kind::Int),
        Type::Int64 => Some(Kind::Long),
        Type::Float32 => Some(Kind::Float),
        Type::Float64 => Some(Kind::Double),
        Type::String => Some(Kind::String),
        Type::Bytes => Some(schema.scale().map_or(Kind::Binary, |scale| decimal(scale, avro::precision(schema, 0)))),
        // Such a message of Protobuf only says that it is there.
        Type::Struct(fields) if fields.is_empty() => Some(Kind::Boolean),
        Type::Array(_) | Type::Map(..) | Type::Struct(_) => None,
    }
}

/// Converts a value that is not null for a column of the primitive type `kind`.
pub(super) fn convert(part: Part<'_>, kind: &Kind) -> Result<Cell> {
    let cell = match kind {
        Kind::Boolean => match part.value {
            Value::Boolean(value) => Some(Cell::Boolean(*value)),
            Value::Struct(row) if row.values().is_empty() => Some(Cell::Boolean(true)),
            _ => part.text().and_then(|text| text.parse().ok()).map(Cell::Boolean),
        },
        Kind::Int => integer(part).filter(|value| i32::try_from(*value).is_ok()).map(Cell::Integer),
        Kind::Long => integer(part).map(Cell::Integer),
        Kind::Float => float(part.value).map(|value| Cell::Float(value.into())),
        Kind::Double => double(part.value).map(Cell::Float),
        Kind::Decimal { precision, scale } => {
            let rescaled =
                |value: Decimal| if value.scale() == scale.cast_signed() { Ok(value) } else { value.with_scale(scale.cast_signed()) };
            let digits = decimal(part).and_then(|value| unscaled(&rescaled(value).ok()?.to_bytes()));
            digits.filter(|digits| digits.unsigned_abs() < 10_u128.pow(*precision)).map(Cell::Decimal)
        }
        Kind::Date | Kind::Time | Kind::Timestamp | Kind::TimestampTz if has_unknown_unit(part) => None,
        Kind::Date => date(part).map(Cell::Integer),
        Kind::Time => time(part).filter(|micros| (0..MICROS_PER_DAY).contains(micros)).map(Cell::Integer),
        Kind::Timestamp | Kind::TimestampTz => timestamp(part, kind).map(Cell::Integer),
        Kind::String => text(part).map(Cell::Bytes),
        Kind::Uuid => uuid(part.value).map(Cell::Bytes),
        Kind::Fixed(length) => binary(part.value).filter(|bytes| bytes.len() == *length).map(Cell::Bytes),
        Kind::Binary => binary(part.value).map(Cell::Bytes),
        Kind::Struct(_) | Kind::List(_) | Kind::Map(..) => None,
    };
    cell.ok_or_else(|| misfit(part, kind))
}

/// Whether it is a number of a logical type such as a duration or a year.
fn has_unknown_unit(part: Part<'_>) -> bool {
    part.text().is_none() && !part.logical_name().is_empty() && Unit::of(part).is_none()
}

/// The message omits the value, because it appears in logs and statuses.
pub(super) fn misfit(part: Part<'_>, kind: &Kind) -> Error {
    let found = Some(part.logical_name()).filter(|name| !name.is_empty()).unwrap_or(part.value.type_name());
    let violation = if matches!(kind, Kind::List(_)) { Violation::ListValue } else { Violation::Value };
    Error::data(format_args!("a column of type {kind} cannot hold this {found} value exactly")).with_violation(violation)
}

/// Converts a time without its digits below a microsecond. `None` if `kind` does not hold the rest either.
pub(super) fn convert_to_micros(part: Part<'_>, kind: &Kind) -> Option<Cell> {
    let value = match (part.text(), Unit::of(part)) {
        _ if !matches!(kind, Kind::Time | Kind::Timestamp | Kind::TimestampTz) => return None,
        (Some(text), _) => {
            let (seconds, rest) = text.split_once('.')?;
            let (fraction, zone) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
            format!("{seconds}.{fraction:.6}{zone}").into()
        }
        (None, Some(Unit::Time(1) | Unit::Timestamp(1))) => Value::Int64(number(part.value)?.div_euclid(1000).checked_mul(1000)?),
        (None, _) => return None,
    };
    convert(Part { value: &value, ..part }, kind).ok()
}

/// The physical value of an integer or of a logical type.
pub(super) fn number(value: &Value) -> Option<i64> {
    match *value {
        Value::Int8(value) => Some(value.into()),
        Value::Int16(value) => Some(value.into()),
        Value::Int32(value) | Value::Date(value) | Value::Time(value) => Some(value.into()),
        Value::Int64(value) | Value::Timestamp(value) => Some(value),
        _ => None,
    }
}

fn integer(part: Part<'_>) -> Option<i64> {
    // Beyond this, a double may be the rounded form of another integer.
    const MAX_EXACT: f64 = (1_u64 << 53) as f64;
    match part.value {
        Value::Float32(_) | Value::Float64(_) => {
            double(part.value).filter(|it| it.fract() == 0.0 && it.abs() < MAX_EXACT).map(|it| it as i64)
        }
        Value::String(text) => text.parse().ok().filter(|value: &i64| value.to_string() == *text),
        Value::Decimal(_) | Value::Struct(_) => unscaled(&decimal(part)?.with_scale(0).ok()?.to_bytes())?.try_into().ok(),
        value => number(value),
    }
}

/// A number fits if the nearest float prints as that number.
fn float(value: &Value) -> Option<f32> {
    if let Value::Float32(value) = value {
        return Some(*value);
    }
    let wide = double(value)?;
    let narrow = wide as f32;
    (wide.is_nan() || f64::from(narrow) == wide || narrow.to_string().parse() == Ok(wide)).then_some(narrow)
}

fn double(value: &Value) -> Option<f64> {
    let parse = |text: &str| text.parse::<Decimal>().ok().filter(|_| is_exact_double(text)).and_then(|_| text.parse().ok());
    match value {
        Value::Float32(value) => Some((*value).into()),
        Value::Float64(value) => Some(*value),
        Value::String(text) if ["NaN", "Infinity", "-Infinity"].contains(&text.as_str()) => text.parse().ok(),
        Value::String(text) => parse(text),
        Value::Decimal(value) => parse(&value.to_string()),
        value => number(value).filter(|value| *value as f64 as i128 == i128::from(*value)).map(|value| value as f64),
    }
}

fn decimal(part: Part<'_>) -> Option<Decimal> {
    match part.value {
        Value::Decimal(value) => Some(value.clone()),
        Value::Struct(parts) if part.logical_name() == VARIABLE_SCALE_DECIMAL => match (parts.get("value")?, parts.get("scale")?) {
            (Value::Bytes(digits), Value::Int32(scale)) => Decimal::from_bytes(digits, *scale).ok(),
            _ => None,
        },
        Value::String(text) => text.parse().ok(),
        Value::Float32(value) => value.to_string().parse().ok(),
        Value::Float64(value) => value.to_string().parse().ok(),
        value => Decimal::from_bytes(&number(value)?.to_be_bytes(), 0).ok(),
    }
}

fn date(part: Part<'_>) -> Option<i64> {
    let days = match (part.text(), Unit::of(part)) {
        (Some(text), _) => text.parse::<NaiveDate>().ok()?.to_epoch_days().into(),
        (None, None | Some(Unit::Days)) => number(part.value)?,
        (None, Some(_)) => return None,
    };
    // This also refuses the numbers that stand for infinity.
    DateTime::from_timestamp_micros(days.checked_mul(MICROS_PER_DAY)?).map(|_| days)
}

fn time(part: Part<'_>) -> Option<i64> {
    match (part.text(), Unit::of(part)) {
        (Some(text), _) => {
            let time: NaiveTime = text.parse().ok()?;
            Some(i64::from(time.num_seconds_from_midnight()) * 1_000_000 + whole_micros(text, time.nanosecond())?)
        }
        (None, None) => micros(number(part.value)?, NANOS_PER_MILLI),
        (None, Some(Unit::Time(step))) => micros(number(part.value)?, step),
        (None, Some(_)) => None,
    }
}

/// Text without an offset is in UTC. A plain number counts milliseconds, as in Apache's sink.
fn timestamp(part: Part<'_>, kind: &Kind) -> Option<i64> {
    if let Some(text) = part.text() {
        let mut text = text.replacen(' ', "T", 1);
        // PostgreSQL leaves out the minutes of an offset.
        if text.contains('T') && matches!(text.as_bytes(), [.., b'+' | b'-', _, _]) {
            text += ":00";
        }
        let time = match text.parse::<DateTime<chrono::FixedOffset>>() {
            // A column without a zone would lose the offset.
            Ok(time) => Some(time).filter(|time| *kind == Kind::TimestampTz || time.offset().local_minus_utc() == 0)?.to_utc(),
            Err(_) => text.parse::<NaiveDateTime>().ok()?.and_utc(),
        };
        return Some(time.timestamp() * 1_000_000 + whole_micros(&text, time.nanosecond())?);
    }
    let (step, years) = match Unit::of(part) {
        Some(Unit::Timestamp(step)) => (step, i32::MIN..=i32::MAX),
        Some(Unit::Days) => (MICROS_PER_DAY * 1000, i32::MIN..=i32::MAX),
        // A current time in a finer unit is beyond these years.
        None => (NANOS_PER_MILLI, 1..=9999),
        Some(Unit::Time(_)) => return None,
    };
    let micros = micros(number(part.value)?, step)?;
    DateTime::from_timestamp_micros(micros).filter(|time| years.contains(&time.year())).map(|_| micros)
}

/// The microseconds in the fraction of a second of `text`, unless it has finer digits or is in a leap second.
fn whole_micros(text: &str, nanos: u32) -> Option<i64> {
    let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
    let is_exact = fraction.bytes().take_while(u8::is_ascii_digit).skip(6).all(|digit| digit == b'0');
    (is_exact && nanos < 1_000_000_000).then_some(i64::from(nanos / 1000))
}

fn micros(steps: i64, nanos_per_step: i64) -> Option<i64> {
    let nanos = i128::from(steps) * i128::from(nanos_per_step);
    i64::try_from(nanos / 1000).ok().filter(|_| nanos % 1000 == 0)
}

fn text(part: Part<'_>) -> Option<Bytes> {
    match part.value {
        Value::String(text) => Some(Bytes::copy_from_slice(text.as_bytes())),
        Value::Bytes(_) => None,
        Value::Int32(_) | Value::Int64(_) if Unit::of(part).is_some() => iso_8601(part).map(Bytes::from),
        Value::Struct(_) if part.logical_name() == VARIABLE_SCALE_DECIMAL => Some(decimal(part)?.to_string().into()),
        Value::Array(_) | Value::Map(_) | Value::Struct(_) => {
            let mut json = Vec::new();
            Format { numeric_decimals: true, null_to_default: false }.write(part.value, part.schema, &mut json).ok()?;
            Some(json.into())
        }
        value => Some(value.to_string().into()),
    }
}

/// A number of one of Debezium's types for dates and times.
fn iso_8601(part: Part<'_>) -> Option<String> {
    const NANOS: i128 = 1_000_000_000;
    let count = number(part.value)?;
    let at = |step: i64| {
        let nanos = i128::from(count) * i128::from(step);
        DateTime::from_timestamp(nanos.div_euclid(NANOS).try_into().ok()?, nanos.rem_euclid(NANOS) as u32)
    };
    Some(match Unit::of(part)? {
        Unit::Days => at(MICROS_PER_DAY * 1000)?.date_naive().to_string(),
        // MySQL's times can be negative, and longer than a day.
        Unit::Time(step) => {
            let length = at(step * count.signum())?;
            let sign = if count < 0 { "-" } else { "" };
            format!("{sign}{:02}{}", length.timestamp() / 3600, &length.time().to_string()[2..])
        }
        Unit::Timestamp(step) => {
            let zone = if kind_of(part) == Some(Kind::TimestampTz) { "Z" } else { "" };
            format!("{:?}{zone}", at(step)?.naive_utc())
        }
    })
}

/// A record's bytes may share the memory of a whole fetch, so they are copied.
fn binary(value: &Value) -> Option<Bytes> {
    if let Value::Bytes(bytes) = value { Some(Bytes::copy_from_slice(bytes)) } else { None }
}

fn uuid(value: &Value) -> Option<Bytes> {
    let Value::String(text) = value else { return binary(value).filter(|bytes| bytes.len() == 16) };
    Some(Bytes::copy_from_slice(text.parse::<uuid::fmt::Hyphenated>().ok()?.as_uuid().as_bytes()))
}
