//! `db.timezone`: converts between instants and the clock times in columns without a time zone. Both are microseconds since 1970.

use chrono::{DateTime, Offset, TimeZone};
use chrono_tz::Tz;
use milena_connect_api::{Config, Error, Result};

use crate::sink::options::UTC;

/// The most by which any zone sets its clocks back.
const MAX_SETBACK_MICROS: i64 = 2 * 3_600_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Zone(Tz);

impl Zone {
    pub(crate) const UTC: Self = Self(Tz::UTC);

    pub(crate) fn of(config: &Config) -> Result<Self> {
        if config.get("db.timezone").is_none() || UTC.iter().any(|name| config.is("db.timezone", name)) {
            return Ok(Self::UTC);
        }
        let zone = config.string("db.timezone")?.parse();
        zone.map(Self).map_err(|_| config.invalid("db.timezone", "the name of a time zone, such as Europe/Zurich"))
    }

    /// How far the zone's clocks are ahead of UTC.
    pub(crate) fn offset(self, instant: i64) -> i64 {
        let Some(time) = DateTime::from_timestamp_micros(instant) else { return 0 };
        i64::from(self.0.offset_from_utc_datetime(&time.naive_utc()).fix().local_minus_utc()) * 1_000_000
    }

    pub(crate) fn clock(self, instant: i64) -> i64 {
        instant.saturating_add(self.offset(instant))
    }

    /// The earliest time that the clocks show from `instant` on. It is before their current time if they are about to be set back.
    pub(crate) fn earliest_clock(self, instant: i64) -> i64 {
        instant.saturating_add(self.offset(instant).min(self.offset(instant.saturating_add(MAX_SETBACK_MICROS))))
    }

    /// A time that the clocks show twice is read as the later one.
    pub(crate) fn instant(self, clock: i64) -> Result<i64> {
        let time = DateTime::from_timestamp_micros(clock).and_then(|time| self.0.from_local_datetime(&time.naive_utc()).latest());
        let missing = || Error::data(format_args!("the time does not exist in {}; check db.timezone", self.0));
        time.map(|time| time.timestamp_micros()).ok_or_else(missing)
    }
}
