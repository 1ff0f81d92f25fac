//! Parses PostgreSQL's values from their text form under `client::SESSION`.

use milena_connect_api::{Result, Value};

use crate::capture::mapping::{INFINITE_TIMESTAMPS, MICROS_PER_DAY, Mapping, Unit, midnight, names};

/// Debezium's length of a month in an interval: a twelfth of 365.25 days.
const MICROS_PER_MONTH: i64 = MICROS_PER_DAY * 36525 / 1200;

pub(crate) fn parse_verbatim(mapping: &Mapping, text: &str) -> Result<Value> {
    let micros = match mapping {
        Mapping::Boolean => return Ok(Value::Boolean(matches!(text, "t" | "1"))),
        Mapping::Named(names::ZONED_TIME) => return Ok(zoned_time(text).into()),
        Mapping::String | Mapping::Named(_) | Mapping::Labels(..) => return Ok(text.into()),
        Mapping::Bytes => {
            return text
                .strip_prefix("\\x")
                .and_then(|digits| hex::decode(digits).ok())
                .map(|bytes| Value::Bytes(bytes.into()))
                .ok_or_else(|| mapping.mismatch());
        }
        Mapping::Bits(_) => {
            let bytes = text.as_bytes().rchunks(8).map(|bits| bits.iter().fold(0u8, |byte, bit| (byte << 1) | (bit & 1)));
            return Ok(Value::Bytes(bytes.collect()));
        }
        Mapping::Date(_) | Mapping::Timestamp(_) | Mapping::ZonedTimestamp(_) if text.ends_with("infinity") => {
            return Ok(infinity(mapping, text));
        }
        Mapping::Date(_) | Mapping::Timestamp(_) | Mapping::ZonedTimestamp(_) => timestamp(text),
        Mapping::Time(_) => time(text),
        Mapping::MicroDuration => interval(text),
        _ => return mapping.number(text),
    };
    mapping.temporal(micros.ok_or_else(|| mapping.mismatch())?)
}

fn infinity(mapping: &Mapping, text: &str) -> Value {
    let side = usize::from(!text.starts_with('-'));
    let (days, instant) = ([i32::MIN, i32::MAX][side], INFINITE_TIMESTAMPS[side]);
    match mapping {
        Mapping::Date(Unit::Connect) => Value::Date(days),
        Mapping::Date(_) => Value::Int32(days),
        Mapping::Timestamp(Unit::Connect) => Value::Timestamp(instant),
        Mapping::Timestamp(_) => Value::Int64(instant),
        _ => text.into(),
    }
}

/// `2024-02-29`, then optionally ` 12:00:00.5`, `+00` and ` BC`.
fn timestamp(text: &str) -> Option<i64> {
    let (text, is_bc) = text.strip_suffix(" BC").map_or((text, false), |text| (text, true));
    let (date, clock) = text.strip_suffix("+00").unwrap_or(text).split_once(' ').unwrap_or((text, "00:00:00"));
    let mut parts = date.splitn(3, '-').map(|part| part.parse::<u32>().ok());
    let (year, month, day) = (i32::try_from(parts.next()??).ok()?, parts.next()??, parts.next()??);
    midnight(if is_bc { 1 - year } else { year }, month, day)?.checked_add(time(clock)?)
}

fn time(text: &str) -> Option<i64> {
    let mut parts = text.splitn(3, ':');
    let (hours, minutes) = (parts.next()?.parse::<u8>().ok()?, parts.next()?.parse::<u8>().ok()?);
    seconds(parts.next()?)?.checked_add((i64::from(hours) * 60 + i64::from(minutes)) * 60_000_000)
}

/// A signed number of seconds with up to six decimals, in microseconds.
fn seconds(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    format!("{whole}{fraction:0<6}").parse().ok().filter(|_| fraction.len() <= 6)
}

/// Completes the offset of `12:00:00+02` as ISO 8601 wants it.
fn zoned_time(text: &str) -> String {
    match (text.strip_suffix("+00"), text.rsplit_once(['+', '-'])) {
        (Some(utc), _) => format!("{utc}Z"),
        (None, Some((_, offset))) if offset.len() == 2 => format!("{text}:00"),
        _ => text.to_owned(),
    }
}

/// Adds the terms that are zero: `PT1H` becomes `P0Y0M0DT1H0M0S`.
pub(super) fn full_interval(text: &str) -> Option<String> {
    let (date, clock) = text.strip_prefix('P').map(|text| text.split_once('T').unwrap_or((text, "")))?;
    let complete = |part: &str, units: [char; 3]| {
        let term =
            |unit: char| part.split_inclusive(units).find(|term| term.ends_with(unit)).map_or_else(|| format!("0{unit}"), str::to_owned);
        units.map(term).concat()
    };
    Some(format!("P{}T{}", complete(date, ['Y', 'M', 'D']), complete(clock, ['H', 'M', 'S'])))
}

/// `P1Y-2M3DT4H5M6.7S`
fn interval(text: &str) -> Option<i64> {
    let (date, clock) = text.strip_prefix('P').map(|text| text.split_once('T').unwrap_or((text, "")))?;
    let terms = date.split_inclusive(['Y', 'M', 'D']).map(|term| (term, true));
    terms.chain(clock.split_inclusive(['H', 'M', 'S']).map(|term| (term, false))).try_fold(0i64, |sum, (term, in_date)| {
        let (number, unit) = term.split_at_checked(term.len() - 1)?;
        let unit = match (unit, in_date) {
            ("S", _) => return sum.checked_add(seconds(number)?),
            ("Y", _) => MICROS_PER_MONTH * 12,
            ("M", true) => MICROS_PER_MONTH,
            ("D", _) => MICROS_PER_DAY,
            ("H", _) => 3_600_000_000,
            ("M", false) => 60_000_000,
            _ => return None,
        };
        sum.checked_add(number.parse::<i64>().ok()?.checked_mul(unit)?)
    })
}

/// The items of `{a,"b c",NULL}`. A prefix with the bounds, as in `[0:2]={…}`, is dropped.
pub(super) fn split_array(text: &str) -> Option<Vec<Option<String>>> {
    let text = if text.starts_with('[') { text.split_once('=')?.1 } else { text };
    let (mut rest, mut items) = (text.strip_prefix('{')?.strip_suffix('}')?, Vec::new());
    while !rest.is_empty() {
        if !rest.starts_with('"') {
            let (item, tail) = Some(rest.split_once(',').unwrap_or((rest, ""))).filter(|(item, _)| !item.starts_with('{'))?;
            items.push((item != "NULL").then(|| item.to_owned()));
            rest = tail;
            continue;
        }
        let (item, tail) = quoted(rest)?;
        items.push(Some(item));
        rest = tail.strip_prefix(',').unwrap_or(tail);
    }
    Some(items)
}

/// The content of the `"…"` that starts `text`, and what follows it.
pub(super) fn quoted(text: &str) -> Option<(String, &str)> {
    let (mut characters, mut content) = (text.strip_prefix('"')?.chars(), String::new());
    loop {
        match characters.next()? {
            '"' => return Some((content, characters.as_str())),
            '\\' => content.push(characters.next()?),
            character => content.push(character),
        }
    }
}
