//! The date and duration formats of the tools' options.

use chrono::{DateTime, Local, NaiveDateTime, Utc};

use crate::context::Mode;
use crate::failure::{Failure, Result};

pub(crate) fn now_ms() -> i64 {
    Utc::now().timestamp_millis()
}

/// Milliseconds since the epoch of an ISO 8601 date and time. Without an offset it is UTC, as in Kafka.
///
/// The `milena` names also take a date alone, a time without seconds, and spaces before the time and the offset, as the console has them.
pub(crate) fn datetime_ms(text: &str, mode: Mode) -> Result<i64> {
    let (local, zone) = split_zone(text);
    let completed = |suffix: &str| iso_datetime_ms(&format!("{}{suffix}{zone}", local.replacen(' ', "T", 1))).ok();
    let short = ["", ":00", "T00:00:00"].into_iter().filter(|_| mode == Mode::Milena).find_map(completed);
    short.map_or_else(|| iso_datetime_ms(text), Ok)
}

/// Why `text` is refused: it has no offset, and the local zone is not UTC.
pub(crate) fn ambiguity(text: &str) -> Option<String> {
    let time = DateTime::from_timestamp_millis(datetime_ms(text, Mode::Milena).ok().filter(|_| split_zone(text).1.is_empty())?)?;
    let offset = *time.with_timezone(&Local).offset();
    (offset.local_minus_utc() != 0)
        .then(|| format!("'{text}' has no offset; write '{text}{offset}' for your local time, or '{text}Z' for UTC"))
}

/// Splits before a final `Z` or an offset such as `+01:00`.
fn split_zone(text: &str) -> (&str, &str) {
    const DATE_BYTES: usize = "2026-03-01".len();
    let start = text.get(DATE_BYTES..).and_then(|time| time.find(['Z', '+', '-'])).map_or(text.len(), |index| DATE_BYTES + index);
    (text[..start].trim_end(), &text[start..])
}

/// Such as `45s`, `3m20s`, `5h10m` or `2d4h`.
pub fn age(seconds: f64) -> String {
    match seconds.round() as u64 {
        whole @ ..60 => format!("{whole}s"),
        whole @ ..3600 => format!("{}m{}s", whole / 60, whole % 60),
        whole @ ..86_400 => format!("{}h{}m", whole / 3600, whole % 3600 / 60),
        whole => format!("{}d{}h", whole / 86_400, whole % 86_400 / 3600),
    }
}

/// A Unix time in seconds (10 digits) or milliseconds (13 digits). A number of another length is more likely an offset.
pub(crate) fn epoch_ms(text: &str) -> Option<i64> {
    let number = text.parse::<i64>().ok().filter(|number| *number > 0)?;
    [(10, 1000), (13, 1)].into_iter().find(|(digits, _)| text.len() == *digits).map(|(_, factor)| number * factor)
}

/// A Unix time, a date and time, or a duration such as `1h` that counts back from now.
pub(crate) fn moment_ms(text: &str) -> std::result::Result<i64, &'static str> {
    let ago = || crate::units::millis(text).filter(|_| text.parse::<i64>().is_err()).map(|duration| now_ms().saturating_sub(duration));
    let time = epoch_ms(text).or_else(|| datetime_ms(text, Mode::Milena).ok()).or_else(ago);
    time.map(|time| time.max(0)).ok_or("expected a time such as 2026-03-01T12:00Z, a duration such as 1h, or a Unix time")
}

/// Such as `2026-03-01T12:00:00Z`.
pub(crate) fn utc(time_ms: i64) -> String {
    DateTime::from_timestamp_millis(time_ms).map_or_else(|| time_ms.to_string(), |time| time.format("%Y-%m-%dT%H:%M:%SZ").to_string())
}

fn iso_datetime_ms(text: &str) -> Result<i64> {
    let zoned = DateTime::parse_from_str(text, "%Y-%m-%dT%H:%M:%S%.f%#z").map(|time| time.timestamp_millis());
    let parsed =
        zoned.or_else(|_| NaiveDateTime::parse_from_str(text, "%Y-%m-%dT%H:%M:%S%.f").map(|time| time.and_utc().timestamp_millis()));
    // chrono would read `26-12-25` as a day in the year 26.
    parsed.ok().filter(|_| text.find('-') == Some(4)).ok_or_else(|| {
        Failure::Rejected(format!("'{text}' is not a date and time such as 2025-03-01T12:00:00.000 or 2025-03-01T12:00:00+01:00"))
    })
}

/// Milliseconds of an ISO 8601 duration in days, hours, minutes and seconds. The `milena` names also take `1h30m`.
pub(crate) fn duration_ms(text: &str, mode: Mode) -> Result<i64> {
    // Java also takes a decimal comma.
    let millis = milena_config::property::iso_duration(&text.replace(',', ".")).and_then(|duration| duration.as_millis().try_into().ok());
    let (millis, examples) = match mode {
        Mode::Kafka => (millis, "PT30M or P1DT12H"),
        Mode::Milena => (millis.or_else(|| crate::units::millis(text)), "30m, 1d12h or PT30M"),
    };
    millis.ok_or_else(|| Failure::Rejected(format!("'{text}' is not a duration such as {examples}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datetimes_default_to_utc() {
        for text in ["1970-01-01T01:00:00.000", "1970-01-01T01:00:00Z", "1970-01-01T03:00:00.000+02:00", "1970-01-01T00:00:00.000-01"] {
            assert_eq!(datetime_ms(text, Mode::Kafka).unwrap(), 3_600_000, "{text}");
        }
        assert!(datetime_ms("1970-01-01", Mode::Kafka).is_err() && datetime_ms("2025-02-30T00:00:00", Mode::Kafka).is_err());
        let short = ["1970-01-02", "1970-01-01 01:00", "26-12-25", "1970-02-30"].map(|text| datetime_ms(text, Mode::Milena).ok());
        assert_eq!(short, [Some(86_400_000), Some(3_600_000), None, None]);
        for text in ["1970-01-01 06:30:00.000 +05:30", "1970-01-01T01:00Z", "1969-12-31 23:00-02:00", "1970-01-01-01:00"] {
            assert_eq!(datetime_ms(text, Mode::Milena).unwrap(), 3_600_000, "{text}");
        }
    }

    #[test]
    fn durations_add_their_parts() {
        assert_eq!(["P1DT1H1M1.5S", "pt0.0019s", "P2D"].map(|text| duration_ms(text, Mode::Kafka).unwrap()), [90_061_500, 1, 172_800_000]);
        for text in ["", "P", "PT", "P1DT", "P1M", "1h", "P999999999999999999D"] {
            assert!(duration_ms(text, Mode::Kafka).is_err(), "{text}");
        }
    }
}
