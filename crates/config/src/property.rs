//! Reads the text of a property. The broker, the clients, Streams, Connect and the console all use these readers, so a value means the
//! same everywhere.
//!
//! A component declares its properties in one of two ways. One that describes them to others has rows with defaults and documentation
//! ([`option`](crate::option), and Connect's `Key`). A library that only stores them has a table of [`Property`] setters.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

/// What a valid value would be, such as "true or false".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Expected(pub String);

/// A value that its property refuses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value `{value}` for {name}: expected {expected}")]
pub struct InvalidValue {
    name: String,
    value: String,
    expected: Expected,
}

/// A property name and the function that stores its value in a configuration `C`.
pub type Property<C> = (&'static str, fn(&mut C, &str) -> Result<(), Expected>);

impl Expected {
    /// The error for `value`, which must not be a secret, in the property `name`.
    pub fn instead_of(self, name: &str, value: &str) -> InvalidValue {
        InvalidValue { name: name.to_owned(), value: value.to_owned(), expected: self }
    }
}

/// Stores the property if `table` has it, and returns whether it did. White space around the value is ignored.
pub fn apply<C>(table: &[Property<C>], config: &mut C, name: &str, value: &str) -> Result<bool, InvalidValue> {
    let Some((_, setter)) = table.iter().find(|(known, _)| *known == name) else { return Ok(false) };
    setter(config, value.trim()).map(|()| true).map_err(|expected| expected.instead_of(name, value))
}

/// The property names of `table`.
pub fn names<C>(table: &[Property<C>]) -> impl Iterator<Item = &'static str> {
    table.iter().map(|(name, _)| *name)
}

/// The warning for a property that is not `known`, with the nearest known name. It omits the value, which may be a secret.
pub fn unknown_warning<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    match known.map(|known| (strsim::damerau_levenshtein(name, known), known)).min() {
        Some((distance, nearest)) if distance <= name.len() / 3 => format!("ignoring unknown property {name}; did you mean {nearest}?"),
        _ => format!("ignoring unknown property {name}"),
    }
}

/// `true` or `false`, ignoring case.
pub fn boolean(value: &str) -> Result<bool, Expected> {
    choice(value, &[("true", true), ("false", false)])
}

/// The meaning of one of several names, ignoring case.
pub fn choice<T: Copy>(value: &str, choices: &[(&str, T)]) -> Result<T, Expected> {
    let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value)).map(|(_, chosen)| *chosen);
    chosen.ok_or_else(|| Expected(choices.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(" or ")))
}

/// Any number that fits `T`. `expected` describes such a number.
pub fn number<T: FromStr>(value: &str, expected: &str) -> Result<T, Expected> {
    value.parse().map_err(|_| Expected(expected.to_owned()))
}

/// An integer within `range`.
pub fn integer(value: &str, range: RangeInclusive<i64>) -> Result<i64, Expected> {
    let parsed = value.parse().ok().filter(|number| range.contains(number));
    parsed.ok_or_else(|| Expected(format!("an integer from {} to {}", range.start(), range.end())))
}

/// A 32-bit integer within `range`.
pub fn int32(value: &str, range: RangeInclusive<i32>) -> Result<i32, Expected> {
    integer(value, i64::from(*range.start())..=i64::from(*range.end())).map(|number| number as i32)
}

/// A count or a number of bytes from `least`, which is not negative, to `i32::MAX`.
pub fn size(value: &str, least: i32) -> Result<usize, Expected> {
    int32(value, least..=i32::MAX).map(|number| number as usize)
}

/// A number of milliseconds, 0 or more.
pub fn millis(value: &str) -> Result<Duration, Expected> {
    integer(value, 0..=i64::MAX).map(|millis| Duration::from_millis(millis.unsigned_abs()))
}

/// The elements of a comma-separated list, without surrounding white space. Empty elements are skipped.
pub fn list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|element| !element.is_empty())
}

/// An ISO 8601 duration `PnDTnHnMn.nS`, ignoring case and without signs. One that is too long for the type is [`Duration::MAX`].
pub fn iso_duration(value: &str) -> Option<Duration> {
    let value = value.to_ascii_uppercase();
    let value = value.strip_prefix('P').filter(|rest| rest.ends_with(['D', 'H', 'M', 'S']))?;
    let (days, time) = value.split_once('T').unwrap_or((value, ""));
    let mut total = Duration::ZERO;
    for (mut rest, units) in [(days, &[('D', 86_400)][..]), (time, &[('H', 3600), ('M', 60), ('S', 1)])] {
        for (unit, seconds) in units {
            let Some((count, after)) = rest.split_once(*unit) else { continue };
            total = total.saturating_add(decimal_seconds(count, *unit == 'S')?.saturating_mul(*seconds));
            rest = after;
        }
        if !rest.is_empty() {
            return None;
        }
    }
    Some(total)
}

/// Digits and, if allowed, a fraction of up to nine digits.
fn decimal_seconds(text: &str, allows_fraction: bool) -> Option<Duration> {
    let (whole, fraction) = text.split_once('.').filter(|_| allows_fraction).unwrap_or((text, ""));
    if whole.is_empty() || fraction.len() > 9 || !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let nanoseconds = format!("{fraction:0<9}").parse().ok()?;
    Some(whole.parse().map_or(Duration::MAX, |seconds| Duration::new(seconds, nanoseconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_follow_iso_8601() {
        let valid =
            [("P1D", 86_400_000), ("PT1H30M", 5_400_000), ("pt0.5s", 500), ("P1DT2H3M4.5S", 93_784_500), ("PT0S", 0), ("PT1.S", 1000)];
        for (text, millis) in valid {
            assert_eq!(iso_duration(text), Some(Duration::from_millis(millis)), "{text}");
        }
        let invalid =
            "P PT 1H P1H P1M P1W PT-1S -PT1S PT+1S PT1S1M PT1.5H PTS P1DT PT1E9S PT.5S PT1.0000000001S PT1TS PT1D P1D1D PT1..S PT٣S";
        for text in invalid.split(' ').chain(["", "PT1 S"]) {
            assert_eq!(iso_duration(text), None, "{text}");
        }
        assert_eq!(iso_duration(&format!("P{}DT1S", "9".repeat(400))), Some(Duration::MAX));
    }

    #[test]
    fn a_duration_is_the_exact_sum_of_its_parts() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            let ([days, hours, minutes, seconds], nanoseconds) = ([(); 4].map(|()| random.u64(..1 << 40)), random.u32(..1_000_000_000));
            let text = format!("P{days}DT{hours}H{minutes}M{seconds}.{nanoseconds:09}S");
            assert_eq!(
                iso_duration(&text),
                Some(Duration::new(((days * 24 + hours) * 60 + minutes) * 60 + seconds, nanoseconds)),
                "{text}"
            );
        }
    }

    #[test]
    fn a_table_stores_refuses_or_passes_on_a_property() {
        const TABLE: &[Property<bool>] = &[("auto.commit", |c, v| boolean(v).map(|v| *c = v))];
        let mut config = false;
        assert_eq!((apply(TABLE, &mut config, "auto.commit", " TRUE\r"), config), (Ok(true), true));
        let error = apply(TABLE, &mut config, "auto.commit", "yes").unwrap_err();
        assert_eq!(error.to_string(), "invalid value `yes` for auto.commit: expected true or false");
        assert_eq!((apply(TABLE, &mut config, "auto.comit", "false"), config), (Ok(false), true));
        assert_eq!(unknown_warning("auto.comit", names(TABLE)), "ignoring unknown property auto.comit; did you mean auto.commit?");
        assert_eq!(unknown_warning("color", names(TABLE)), "ignoring unknown property color");
    }
}
