//! Converts between Avro's dates and times and their text in ISO 8601.

use std::ops::RangeInclusive;

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, Timelike};

use super::{Kind, Node};

const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;

#[derive(Clone, Copy, PartialEq)]
enum Meaning {
    Date,
    Time,
    Instant,
    LocalTimestamp,
}

/// A logical type that counts units since 1970, or since midnight.
#[derive(Clone, Copy)]
pub(super) struct Temporal {
    meaning: Meaning,
    unit_nanos: i128,
}

#[cfg(feature = "client")]
impl Node {
    /// The text that encodes to `number`, if this is a date or time.
    pub(crate) fn time_text(&self, number: i64) -> Option<String> {
        Temporal::of(self)?.text_within(i32::MIN..=i32::MAX, number)
    }
}

impl Temporal {
    pub(super) fn of(node: &Node) -> Option<Self> {
        let (meaning, unit_nanos) = match (&node.kind, node.logical_type()?) {
            (Kind::Int, "date") => (Meaning::Date, DAY),
            (Kind::Int, "time-millis") => (Meaning::Time, 1_000_000),
            (Kind::Long, "time-micros") => (Meaning::Time, 1000),
            (Kind::Long, name) => {
                let (kind, unit) = name.rsplit_once('-')?;
                let meanings = [("timestamp", Meaning::Instant), ("local-timestamp", Meaning::LocalTimestamp)];
                let units = [("millis", 1_000_000), ("micros", 1000), ("nanos", 1)];
                (meanings.iter().find(|it| it.0 == kind)?.1, units.iter().find(|it| it.0 == unit)?.1)
            }
            _ => return None,
        };
        Some(Self { meaning, unit_nanos })
    }

    pub(super) fn has_unit_of(self, other: Self) -> bool {
        self.unit_nanos == other.unit_nanos
    }

    /// The `count` of the units of `written` in this type's units. `None` if the types mean different things, or it would be rounded.
    #[cfg(feature = "client")]
    pub(super) fn convert(self, written: Self, count: i64) -> Option<i64> {
        let nanos = i128::from(count) * written.unit_nanos;
        (self.meaning == written.meaning && nanos % self.unit_nanos == 0).then(|| (nanos / self.unit_nanos).try_into().ok())?
    }

    pub(super) fn example(self) -> &'static str {
        match self.meaning {
            Meaning::Date => "2024-05-06",
            Meaning::Time => "17:30:00",
            Meaning::Instant => "2024-05-06T17:30:00Z",
            Meaning::LocalTimestamp => "2024-05-06T17:30:00",
        }
    }

    /// `None` if the text is malformed, or the type cannot hold it exactly.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        let moment: NaiveDateTime = match self.meaning {
            Meaning::Date => text.parse::<NaiveDate>().ok()?.into(),
            Meaning::Time => DateTime::UNIX_EPOCH.date_naive().and_time(text.parse::<NaiveTime>().ok()?),
            Meaning::Instant => DateTime::parse_from_rfc3339(text).ok()?.naive_utc(),
            Meaning::LocalTimestamp => text.replacen(' ', "T", 1).parse().ok()?,
        };
        // The library drops digits beyond nanoseconds, and puts a leap second into them.
        let digits = text.split_once('.').map_or(0, |(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count());
        let nanos = i128::from(moment.and_utc().timestamp()) * SECOND + i128::from(moment.nanosecond());
        let is_exact = digits <= 9 && i128::from(moment.nanosecond()) < SECOND && nanos % self.unit_nanos == 0;
        i64::try_from(nanos / self.unit_nanos).ok().filter(|_| is_exact)
    }

    /// `None` outside the years 0 to 9999, and for a time outside the day.
    pub(super) fn text(self, number: i64) -> Option<String> {
        self.text_within(0..=9999, number)
    }

    fn text_within(self, years: RangeInclusive<i32>, number: i64) -> Option<String> {
        let nanos = i128::from(number) * self.unit_nanos;
        let moment = DateTime::from_timestamp(nanos.div_euclid(SECOND).try_into().ok()?, nanos.rem_euclid(SECOND).try_into().ok()?);
        let moment = moment.filter(|moment| years.contains(&moment.year()))?;
        let text = moment.to_rfc3339_opts(SecondsFormat::AutoSi, true);
        match self.meaning {
            Meaning::Date => Some(moment.date_naive().to_string()),
            Meaning::Time => (0..DAY).contains(&nanos).then(|| moment.time().to_string()),
            Meaning::Instant => Some(text),
            Meaning::LocalTimestamp => Some(text.trim_end_matches('Z').to_owned()),
        }
    }
}
