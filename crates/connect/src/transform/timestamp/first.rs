//! Date patterns in output version 1, which translates them for `chrono`. Times are in UTC. Its results must not change.

use chrono::DateTime;
use chrono::format::{Parsed, StrftimeItems};

use crate::{Config, Error, Result};

pub(super) struct FirstTimeFormat {
    output: String,
    input: String,
}

impl FirstTimeFormat {
    pub(super) fn new(config: &Config, option: &str) -> Result<Self> {
        let invalid = || {
            config
                .invalid(option, "a date pattern of y, M, d, D, E, a, H, h, m, s, SSS, X, Z, z and quoted text, or milena.output.version=2")
        };
        Self::from_pattern(config.string(option)?).ok_or_else(invalid)
    }

    fn from_pattern(pattern: &str) -> Option<Self> {
        let (mut format, mut rest) = (Self { output: String::new(), input: String::new() }, pattern);
        let mut quoted = false;
        while let Some(letter) = rest.chars().next() {
            let count = if rest.starts_with("''") { 2 } else { 1 };
            if letter == '\'' && count == 1 {
                quoted = !quoted;
            } else if quoted || !letter.is_ascii_alphabetic() {
                let literal = if letter == '%' { "%%".to_owned() } else { letter.to_string() };
                format.output.push_str(&literal);
                format.input.push_str(&literal);
            } else {
                let run = rest.len() - rest.trim_start_matches(letter).len();
                let (output, input) = translate(letter, run)?;
                format.output.push_str(output);
                format.input.push_str(input);
                rest = &rest[run - 1..];
            }
            rest = &rest[count * letter.len_utf8()..];
        }
        (!quoted).then_some(format)
    }

    pub(super) fn format(&self, millis: i64) -> Result<String> {
        let time = DateTime::from_timestamp_millis(millis).ok_or_else(|| Error::data("the timestamp is out of range"))?;
        Ok(time.format(&self.output).to_string())
    }

    /// Fields that the pattern lacks are those of 1970-01-01T00:00:00Z.
    pub(super) fn parse(&self, text: &str) -> Result<i64> {
        let mut parsed = Parsed::new();
        let result = chrono::format::parse(&mut parsed, text, StrftimeItems::new(&self.input)).and_then(|()| {
            // A setter fails, and changes nothing, if the text has set the field to another value.
            if parsed.year_mod_100().is_none() {
                let _ = parsed.set_year(1970);
            }
            if parsed.ordinal().is_none() {
                let _ = (parsed.set_month(1), parsed.set_day(1));
            }
            if parsed.hour_mod_12().is_none() {
                let _ = parsed.set_hour(0);
            }
            let _ = (parsed.set_ampm(false), parsed.set_minute(0), parsed.set_offset(0));
            parsed.to_datetime()
        });
        result.map(|time| time.timestamp_millis()).map_err(|error| Error::data(format_args!("the text does not match format: {error}")))
    }
}

/// The `chrono` items that write and read `count` repetitions of `letter`.
fn translate(letter: char, count: usize) -> Option<(&'static str, &'static str)> {
    let item = match (letter, count) {
        ('X', 1..=3) => return Some(("Z", "%#z")),
        ('Z', _) => return Some(("+0000", "%#z")),
        // Zone names are ambiguous, so only UTC is read.
        ('z', 1..=3) => "UTC",
        ('y', 2) => "%y",
        ('y', 1..=4) => "%Y",
        ('M', 1) => "%-m",
        ('M', 2) => "%m",
        ('M', 3) => "%b",
        ('M', _) => "%B",
        ('d', 1) => "%-d",
        ('d', 2) => "%d",
        ('D', 1) => "%-j",
        ('D', 3) => "%j",
        ('E', 1..=3) => "%a",
        ('E', _) => "%A",
        ('a', _) => "%p",
        ('H', 1) => "%-H",
        ('H', 2) => "%H",
        ('h', 1) => "%-I",
        ('h', 2) => "%I",
        ('m', 1) => "%-M",
        ('m', 2) => "%M",
        ('s', 1) => "%-S",
        ('s', 2) => "%S",
        ('S', 3) => "%3f",
        _ => return None,
    };
    Some((item, item))
}
