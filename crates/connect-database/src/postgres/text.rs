//! Parses PostgreSQL's values from their text form under `client::SESSION`.

use milena_connect_api::{Error, Result, Value};

use crate::capture::mapping::{INFINITE_TIMESTAMPS, MICROS_PER_DAY, Mapping, Modes, Unit, midnight, names};

/// Debezium's length of a month in an interval: a twelfth of 365.25 days.
const MICROS_PER_MONTH: i64 = MICROS_PER_DAY * 36525 / 1200;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Codec {
    pub(super) mapping: Mapping,
    /// Money has a currency symbol and thousands separators.
    is_money: bool,
}

impl From<Mapping> for Codec {
    fn from(mapping: Mapping) -> Self {
        Self { mapping, is_money: false }
    }
}

impl Codec {
    /// `modifier` is the column's `atttypmod`, which is -1 without a length or precision.
    pub(super) fn of_built_in(name: &str, modifier: i32, modes: Modes) -> Self {
        let digits = usize::try_from(modifier).unwrap_or(6);
        let mapping = match name {
            "bool" => Mapping::Boolean,
            "int2" => Mapping::Int16,
            "int4" => Mapping::Int32,
            "int8" | "oid" => Mapping::Int64,
            "float4" => Mapping::Float32,
            "float8" => Mapping::Float64,
            // After a header of 4, the low 11 bits are the signed scale.
            "numeric" => modes.decimal((modifier >= 4).then(|| (((modifier - 4) & 0x7ff) ^ 0x400) - 0x400)),
            "money" => modes.decimal(Some(2)),
            "bytea" => Mapping::Bytes,
            "bit" if modifier == 1 => Mapping::Boolean,
            "bit" if modifier > 1 => Mapping::Bits(modifier),
            "date" => modes.date(),
            "time" => modes.time(digits),
            "timestamp" => modes.timestamp(digits),
            "timestamptz" => Mapping::ZonedTimestamp(6),
            "timetz" => Mapping::Named(names::ZONED_TIME),
            "interval" if modes.intervals_as_strings => Mapping::Named(names::INTERVAL),
            "interval" => Mapping::MicroDuration,
            "json" | "jsonb" => Mapping::Named(names::JSON),
            "uuid" => Mapping::Named(names::UUID),
            "xml" => Mapping::Named(names::XML),
            _ => Mapping::String,
        };
        Self { mapping, is_money: name == "money" }
    }

    pub(super) fn into_array(self) -> Self {
        Self { mapping: Mapping::Array(Box::new(self.mapping)), ..self }
    }

    pub(super) fn parse(&self, text: &str) -> Result<Value> {
        let scalar = |mapping: &Mapping, text: &str| match self.is_money {
            true => mapping.number(&text.replace(['$', ','], "")),
            false => parse_scalar(mapping, text),
        };
        let Mapping::Array(item) = &self.mapping else { return scalar(&self.mapping, text) };
        let items = split_array(text).ok_or_else(|| Error::data("only one-dimensional arrays are supported; exclude the column"))?;
        items.iter().map(|text| text.as_ref().map_or(Ok(Value::Null), |text| scalar(item, text))).collect::<Result<_>>().map(Value::Array)
    }

    /// The value that stands for an unchanged TOAST value, if the column's type can hold one.
    pub(super) fn placeholder(&self, text: &str) -> Option<Value> {
        let is_text = |mapping: &Mapping| matches!(mapping, Mapping::String | Mapping::Named(_) | Mapping::Labels(..));
        match &self.mapping {
            Mapping::Bytes => Some(Value::Bytes(text.as_bytes().to_vec().into())),
            Mapping::Array(item) => is_text(item).then(|| Value::Array(vec![text.into()])),
            mapping => is_text(mapping).then(|| text.into()),
        }
    }
}

fn parse_scalar(mapping: &Mapping, text: &str) -> Result<Value> {
    let micros = match mapping {
        Mapping::Boolean => return Ok(Value::Boolean(matches!(text, "t" | "1"))),
        Mapping::Named(names::ZONED_TIME) => return Ok(zoned_time(text).into()),
        Mapping::String | Mapping::Named(_) | Mapping::Labels(..) => return Ok(text.into()),
        Mapping::Bytes => return hex(text).map(|bytes| Value::Bytes(bytes.into())).ok_or_else(|| mapping.mismatch()),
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

fn hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    text.strip_prefix("\\x")?.as_bytes().chunks(2).map(|pair| Some((digit(pair[0])? << 4) | digit(*pair.get(1)?)?)).collect()
}

/// The items of `{a,"b c",NULL}`. A prefix with the bounds, as in `[0:2]={…}`, is dropped.
fn split_array(text: &str) -> Option<Vec<Option<String>>> {
    let text = if text.starts_with('[') { text.split_once('=')?.1 } else { text };
    let (mut rest, mut items) = (text.strip_prefix('{')?.strip_suffix('}')?, Vec::new());
    while !rest.is_empty() {
        let Some(quoted) = rest.strip_prefix('"') else {
            let (item, tail) = Some(rest.split_once(',').unwrap_or((rest, ""))).filter(|(item, _)| !item.starts_with('{'))?;
            items.push((item != "NULL").then(|| item.to_owned()));
            rest = tail;
            continue;
        };
        let (mut characters, mut item) = (quoted.chars(), String::new());
        loop {
            match characters.next()? {
                '"' => break,
                '\\' => item.push(characters.next()?),
                character => item.push(character),
            }
        }
        items.push(Some(item));
        rest = characters.as_str().strip_prefix(',').unwrap_or(characters.as_str());
    }
    Some(items)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::tests::mutate;

    const CASES: &[(&str, i32, &str, &str)] = &[
        ("bool", -1, "t", "true"),
        ("int8", -1, "-9223372036854775808", "-9223372036854775808"),
        ("float8", -1, "-Infinity", "-inf"),
        ("numeric", (10 << 16) + 2 + 4, "-12.50", "-12.50"),
        ("numeric", (5 << 16) + 0x7fe + 4, "1200", "12E+2"),
        ("numeric", -1, "1.56", "Struct{scale=2,value=AJw=}"),
        ("money", -1, "-$1,234.50", "-1234.50"),
        ("bytea", -1, "\\x00ff", "AP8="),
        ("bit", 10, "1000000001", "AQI="),
        ("date", -1, "1969-12-31", "-1"),
        ("date", -1, "0001-12-31 BC", "-719163"),
        ("date", -1, "infinity", "2147483647"),
        ("time", -1, "24:00:00", "86400000000"),
        ("time", 3, "00:00:01.5", "1500"),
        ("timetz", -1, "12:00:00-02", "12:00:00-02:00"),
        ("timestamp", -1, "1969-12-31 23:59:59.999999", "-1"),
        ("timestamp", 0, "1970-01-02 00:00:00", "86400000"),
        ("timestamptz", -1, "2024-02-29 12:00:00.25+00", "2024-02-29T12:00:00.250000Z"),
        ("interval", -1, "P1M-1DT1M-0.5S", "2543459500000"),
        ("inet", -1, "10.0.0.0/8", "10.0.0.0/8"),
    ];

    #[test]
    fn built_in_types_are_parsed() {
        for (name, modifier, text, expected) in CASES {
            let codec = Codec::of_built_in(name, *modifier, Modes::default());
            let value = codec.parse(text).unwrap();
            value.check(&codec.mapping.schema()).unwrap();
            assert_eq!(value.to_string(), *expected, "{name} {text}");
        }
    }

    #[test]
    fn arrays_keep_quotes_and_nulls_apart() {
        let parse = |text| Codec::from(Mapping::String).into_array().parse(text);
        let expected = vec!["a".into(), "b,\"}\\".into(), Value::Null, "NULL".into(), "".into()];
        assert_eq!(parse(r#"[0:4]={a,"b,\"}\\",NULL,"NULL",""}"#), Ok(Value::Array(expected)));
        assert_eq!(parse("{}"), Ok(Value::Array(Vec::new())));
        assert!(parse("{{a},{b}}").is_err());
    }

    #[test]
    fn a_value_without_a_representation_is_an_error() {
        let error = Codec::of_built_in("numeric", -1, Modes::default()).parse("NaN").unwrap_err();
        assert!(error.to_string().contains("decimal.handling.mode"), "{error}");
    }

    #[test]
    fn corrupt_text_yields_an_error_or_a_value_of_the_schema() {
        let mut random = fastrand::Rng::with_seed(1);
        for (name, modifier, text, _) in CASES.iter().cycle().take(4000) {
            let scalar = Codec::of_built_in(name, *modifier, Modes::default());
            for (codec, text) in [(scalar.clone().into_array(), format!("{{\"{text}\",NULL}}")), (scalar, (*text).to_owned())] {
                if let Ok(value) = codec.parse(&milena_connect_api::support::lossy_text(&mutate(&mut random, text.as_bytes()))) {
                    value.check(&codec.mapping.schema()).unwrap();
                }
            }
        }
    }
}
