//! Writes and reads Java's `SimpleDateFormat` patterns, as a lenient format with the US locale and in UTC does.

mod calendar;
mod parse;
#[cfg(test)]
mod tests;

use std::fmt::Write;

use self::calendar::{Date, weekday};
use crate::{Config, Error, Result, Value};

const LETTERS: &str = "GyYMLwWDdFEuaHkKhmsSzZX";
const MONTHS: [&str; 12] =
    ["January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November", "December"];
const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

pub struct TimeFormat(Vec<PatternItem>);

/// A part of a date pattern. Joda-Time's patterns have the same syntax, with other letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatternItem {
    Literal(char),
    /// A letter and its repetitions.
    Field(char, usize),
}

impl PatternItem {
    /// `None` if a quote is not closed.
    pub fn split(pattern: &str) -> Option<Vec<Self>> {
        let (mut items, mut characters, mut quoted) = (Vec::new(), pattern.chars().peekable(), false);
        while let Some(character) = characters.next() {
            if character == '\'' && characters.next_if_eq(&'\'').is_none() {
                quoted = !quoted;
            } else if quoted || !character.is_ascii_alphabetic() {
                items.push(Self::Literal(character));
            } else {
                items.push(Self::Field(character, 1 + std::iter::from_fn(|| characters.next_if_eq(&character)).count()));
            }
        }
        (!quoted).then_some(items)
    }
}

impl TimeFormat {
    pub fn new(config: &Config, option: &str) -> Result<Self> {
        let invalid = || config.invalid(option, format_args!("a date pattern of the letters {LETTERS}, with other letters in quotes"));
        Self::from_pattern(config.string(option)?).ok_or_else(invalid)
    }

    pub fn from_pattern(pattern: &str) -> Option<Self> {
        let is_valid = |item: &PatternItem| match *item {
            PatternItem::Literal(_) => true,
            PatternItem::Field(letter, count) => LETTERS.contains(letter) && (letter != 'X' || count <= 3),
        };
        PatternItem::split(pattern).filter(|items| items.iter().all(is_valid)).map(Self)
    }

    pub fn format(&self, millis: i64) -> Result<String> {
        let (day, time) = (millis.div_euclid(Value::MILLIS_PER_DAY), millis.rem_euclid(Value::MILLIS_PER_DAY));
        let (date, mut text) = (Date::of(day), String::new());
        for item in &self.0 {
            match *item {
                PatternItem::Literal(character) => text.push(character),
                PatternItem::Field(letter, count) => match name(letter, count, date, time) {
                    Some(name) => text.push_str(name),
                    None => write!(text, "{:0count$}", number(letter, count, date, time)).map_err(Error::data)?,
                },
            }
        }
        Ok(text)
    }

    /// Fields that the pattern lacks are those of 1970-01-01T00:00:00Z. Text after the pattern's end is ignored.
    pub fn parse(&self, text: &str) -> Result<i64> {
        parse::parse(&self.0, text, super::wall_clock_ms())
    }

    /// As [`parse`](Self::parse), but fails unless the time has every field as the text gives it. 30 February is then an error.
    pub fn parse_strictly(&self, text: &str) -> Result<i64> {
        parse::parse_strictly(&self.0, text, super::wall_clock_ms())
    }
}

/// `None` if the field is a number. `time` is in milliseconds since midnight.
fn name(letter: char, count: usize, date: Date, time: i64) -> Option<&'static str> {
    let sized = |name: &'static str| if count >= 4 { name } else { &name[..3] };
    Some(match letter {
        'G' if date.year > 0 => "AD",
        'G' => "BC",
        'M' | 'L' if count >= 3 => sized(MONTHS[date.month as usize]),
        'E' => sized(WEEKDAYS[weekday(date.day) as usize]),
        'a' if time < Value::MILLIS_PER_DAY / 2 => "AM",
        'a' => "PM",
        'z' if count >= 4 => "Coordinated Universal Time",
        'z' => "UTC",
        'Z' => "+0000",
        'X' => "Z",
        _ => return None,
    })
}

fn number(letter: char, count: usize, date: Date, time: i64) -> i64 {
    // Weeks start on Sunday, and belong to the year in which they end.
    let saturday = || Date::of(date.day + 6 - weekday(date.day));
    let shortened = |year: i64| if count == 2 { year.rem_euclid(100) } else { year };
    let hour = time / 3_600_000;
    match letter {
        'y' => shortened(if date.year > 0 { date.year } else { 1 - date.year }),
        'Y' => shortened(saturday().year),
        'M' | 'L' => date.month + 1,
        'w' => saturday().days_into_year / 7 + 1,
        'W' => (date.days_into_month + weekday(date.day - date.days_into_month)) / 7 + 1,
        'D' => date.days_into_year + 1,
        'd' => date.days_into_month + 1,
        'F' => date.days_into_month / 7 + 1,
        'u' => (weekday(date.day) + 6) % 7 + 1,
        'H' => hour,
        'k' => (hour + 23) % 24 + 1,
        'K' => hour % 12,
        'h' => (hour + 11) % 12 + 1,
        'm' => time / 60_000 % 60,
        's' => time / 1000 % 60,
        _ => time % 1000,
    }
}
