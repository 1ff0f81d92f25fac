//! Finds the parts that the text of a date, a time or an interval has.

use crate::sink::column::IntervalField;

/// The digits of `YYYYMMDD`.
const COMPACT_DATE_DIGITS: usize = 8;
/// The digits of `YYYYMMDDhhmmss`.
const COMPACT_DIGITS: usize = 14;
/// The most digits after the second that a column has.
const MAX_DIGITS: usize = 6;

/// A date, a time of day, or both.
pub(super) struct Moment {
    pub(super) has_date: bool,
    /// Also without a time.
    pub(super) is_midnight: bool,
    /// After the second, without trailing zeros.
    pub(super) digits: usize,
    /// Also without a time zone.
    pub(super) is_utc: bool,
}

impl Moment {
    /// `None` for a plain number other than `YYYYMMDD` and `YYYYMMDDhhmmss`. The servers would find a date or a time in the digits of
    /// many counts of days or milliseconds.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text.parse::<f64>().is_ok_and(f64::is_finite) && ![COMPACT_DATE_DIGITS, COMPACT_DIGITS].contains(&leading_digits(text)) {
            return None;
        }
        let Some(clock_start) = clock_start(text) else {
            return Some(Self { has_date: true, is_midnight: true, digits: 0, is_utc: true });
        };
        let (date, rest) = text.split_at(clock_start);
        if date.len() > 1 && date.ends_with(['+', '-']) {
            // The only colon is that of a time zone.
            return None;
        }
        let (clock, suffix) = rest.split_at(rest.find(|it: char| !it.is_ascii_digit() && it != ':' && it != '.').unwrap_or(rest.len()));
        let mut words = suffix.split_whitespace().filter(|word| !["BC", "AD", "AM", "PM"].iter().any(|it| it.eq_ignore_ascii_case(word)));
        Some(Self {
            // MySQL's times may start with a number of days.
            has_date: date.bytes().filter(u8::is_ascii_digit).count() > 2,
            is_midnight: is_zero(clock),
            digits: fraction_digits(clock),
            is_utc: words.all(|zone| ["Z", "UTC", "GMT"].iter().any(|it| it.eq_ignore_ascii_case(zone)) || is_zero(zone)),
        })
    }
}

/// Whether an interval in ISO 8601's form or as `hh:mm:ss` has no part below `finest`, and at most `digits` after the second.
pub(super) fn interval_fits(text: &str, finest: IntervalField, digits: usize) -> bool {
    if finest == IntervalField::Second && (!text.contains('.') || digits == MAX_DIGITS && fraction_digits(text) <= digits) {
        return true;
    }
    if let Some(fields) = text.strip_prefix('P') {
        let mut is_time = false;
        return fields.split_inclusive(|it: char| it.is_ascii_alphabetic()).all(|part| {
            let field = match part.chars().last() {
                Some('Y') => IntervalField::Year,
                Some('M') if is_time => IntervalField::Minute,
                Some('M') => IntervalField::Month,
                Some('W' | 'D') => IntervalField::Day,
                Some('H') => IntervalField::Hour,
                _ => IntervalField::Second,
            };
            is_time |= part == "T";
            let number = part.trim_end_matches(|it: char| it.is_ascii_alphabetic());
            is_zero(number) || field <= finest && fraction_digits(number) <= if field == IntervalField::Second { digits } else { 0 }
        });
    }
    match text.split(':').collect::<Vec<_>>()[..] {
        [hours, minutes, seconds] if finest < IntervalField::Second => {
            is_zero(seconds) && (finest == IntervalField::Minute || is_zero(minutes) && (finest == IntervalField::Hour || is_zero(hours)))
        }
        _ => finest == IntervalField::Second && fraction_digits(text) <= digits,
    }
}

/// `None` for a date without a time.
fn clock_start(text: &str) -> Option<usize> {
    if let Some(colon) = text.find(':') {
        return Some(text[..colon].trim_end_matches(|it: char| it.is_ascii_digit()).len());
    }
    let digits = leading_digits(text);
    if digits == COMPACT_DIGITS || digits == COMPACT_DATE_DIGITS && text[digits..].starts_with('.') {
        return Some(COMPACT_DATE_DIGITS);
    }
    // Such as `2024-01-31T1030`.
    let (date, time) = text.rsplit_once(['T', ' '])?;
    (date.starts_with(|it: char| it.is_ascii_digit())
        && date.len() >= COMPACT_DATE_DIGITS
        && !date.contains(' ')
        && leading_digits(time) > 0)
        .then_some(date.len() + 1)
}

fn leading_digits(text: &str) -> usize {
    text.bytes().take_while(u8::is_ascii_digit).count()
}

fn is_zero(text: &str) -> bool {
    text.bytes().all(|byte| b"0:.+-".contains(&byte))
}

fn fraction_digits(text: &str) -> usize {
    let Some((_, fraction)) = text.rsplit_once('.') else { return 0 };
    let digits = fraction.split(|it: char| !it.is_ascii_digit()).next().unwrap_or_default();
    digits.trim_end_matches('0').len()
}
