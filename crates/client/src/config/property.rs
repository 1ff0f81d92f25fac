//! Parses Kafka properties through tables of names and setters.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::{Error, ErrorKind, Result};

/// What a valid value would be, such as "true or false".
pub(crate) struct Expected(pub(crate) String);

/// A property name and the function that stores its value in a configuration `C`.
pub(crate) type Property<C> = (&'static str, fn(&mut C, &str) -> Result<(), Expected>);

/// Kafka properties that only make sense in the Java client, or that configure features this client lacks and can run without.
const WITHOUT_EFFECT: &[&str] = &[
    "key.serializer",
    "value.serializer",
    "key.deserializer",
    "value.deserializer",
    "interceptor.classes",
    "config.providers",
    "metric.reporters",
    "metrics.num.samples",
    "metrics.recording.level",
    "metrics.sample.window.ms",
    "enable.metrics.push",
    "client.dns.lookup",
    "socket.connection.setup.timeout.max.ms",
    "compression.lz4.level",
    "partitioner.availability.timeout.ms",
    "transaction.timeout.ms",
];

/// Stores the property if `table` has it, and returns whether it did.
pub(crate) fn apply<C>(table: &[Property<C>], config: &mut C, name: &str, value: &str) -> Result<bool> {
    let Some((_, setter)) = table.iter().find(|(known, _)| *known == name) else { return Ok(false) };
    match setter(config, value.trim()) {
        Ok(()) => Ok(true),
        Err(Expected(expected)) => Err(Error::new(ErrorKind::Config, format!("invalid value `{value}` for {name}: expected {expected}"))),
    }
}

/// The warning for a property that no table has. It omits the value, which may be a secret.
pub(crate) fn ignored<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    if WITHOUT_EFFECT.contains(&name) || name.starts_with("ssl.") || name.starts_with("sasl.") {
        return format!("ignoring property {name}: it has no effect in this client");
    }
    match known.map(|known| (strsim::damerau_levenshtein(name, known), known)).min() {
        Some((distance, nearest)) if distance <= name.len() / 3 => format!("ignoring unknown property {name}; did you mean {nearest}?"),
        _ => format!("ignoring unknown property {name}"),
    }
}

pub(crate) fn integer(value: &str, range: RangeInclusive<i64>) -> Result<i64, Expected> {
    let parsed = value.parse().ok().filter(|number| range.contains(number));
    parsed.ok_or_else(|| Expected(format!("an integer from {} to {}", range.start(), range.end())))
}

pub(crate) fn int32(value: &str, range: RangeInclusive<i32>) -> Result<i32, Expected> {
    integer(value, i64::from(*range.start())..=i64::from(*range.end())).map(|number| number as i32)
}

pub(crate) fn size(value: &str, least: i32) -> Result<usize, Expected> {
    int32(value, least..=i32::MAX).map(|number| number as usize)
}

pub(crate) fn millis(value: &str) -> Result<Duration, Expected> {
    integer(value, 0..=i64::MAX).map(|millis| Duration::from_millis(millis.unsigned_abs()))
}

pub(crate) fn boolean(value: &str) -> Result<bool, Expected> {
    choice(value, &[("true", true), ("false", false)])
}

pub(crate) fn choice<T: Copy>(value: &str, choices: &[(&str, T)]) -> Result<T, Expected> {
    let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value)).map(|(_, chosen)| *chosen);
    chosen.ok_or_else(|| Expected(choices.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(" or ")))
}

/// A duration as the protocol's 32-bit milliseconds, saturating.
pub(crate) fn wire_millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
