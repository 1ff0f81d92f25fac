//! Reads text by a date pattern. As in Java, a value beyond its field's range carries over, and of two fields that decide the same
//! thing, the later one wins.

use super::calendar::{CUTOVER, Calendar, Date, weekday};
use super::{MONTHS, PatternItem, WEEKDAYS, number};
use crate::{Error, Result, Value};

/// The zone names that are read, with their offsets in hours. Java knows more, but many of those are ambiguous.
const ZONES: &[(&str, i64)] = &[
    ("Coordinated Universal Time", 0),
    ("Greenwich Mean Time", 0),
    ("UTC", 0),
    ("WET", 0),
    ("WEST", 1),
    ("CET", 1),
    ("CEST", 2),
    ("EET", 2),
    ("EEST", 3),
    ("JST", 9),
    ("EST", -5),
    ("EDT", -4),
    ("CST", -6),
    ("CDT", -5),
    ("MST", -7),
    ("MDT", -6),
    ("PST", -8),
    ("PDT", -7),
];

/// The fields that were read, in order, each under the first of the letters that set it.
#[derive(Default)]
struct Fields(Vec<(char, i64)>);

pub(super) fn parse(items: &[PatternItem], text: &str, now: i64) -> Result<i64> {
    read(items, text, now)?.millis().ok_or_else(out_of_range)
}

pub(super) fn parse_strictly(items: &[PatternItem], text: &str, now: i64) -> Result<i64> {
    let fields = read(items, text, now)?;
    let millis = fields.millis().ok_or_else(out_of_range)?;
    let local = millis.checked_add(fields.get('z', 0) * 60_000).ok_or_else(out_of_range)?;
    match fields.0.iter().find(|(letter, _)| *letter != 'z' && fields.get(*letter, 0) != field_of(local, *letter)) {
        None => Ok(millis),
        Some(_) => {
            Err(Error::data("the text is no valid date or time; with lenient=true, a field beyond its range carries over, as in Java"))
        }
    }
}

/// The value that `read` gives the field `letter` in the valid text of `millis`.
fn field_of(millis: i64, letter: char) -> i64 {
    let date = Date::of(millis.div_euclid(Value::MILLIS_PER_DAY));
    let time = millis.rem_euclid(Value::MILLIS_PER_DAY);
    match letter {
        'G' => (date.year > 0).into(),
        'M' => date.month,
        'E' => weekday(date.day),
        'a' => (time >= Value::MILLIS_PER_DAY / 2).into(),
        _ => number(letter, 4, date, time),
    }
}

fn out_of_range() -> Error {
    Error::data("the timestamp is out of range")
}

/// A year of two digits is the one within 80 years before and 20 after `now`.
fn read(items: &[PatternItem], text: &str, now: i64) -> Result<Fields> {
    let (today, mut fields, mut rest) = (Date::of(now.div_euclid(Value::MILLIS_PER_DAY)), Fields::default(), text);
    let (first_year, mut is_borderline) = (today.year - 80, false);
    for (index, item) in items.iter().enumerate() {
        let position = text.len() - rest.len();
        let mismatch = || Error::data(format_args!("the text does not match format at byte {position}"));
        let PatternItem::Field(letter, count) = *item else {
            rest = rest.strip_prefix(|character| PatternItem::Literal(character) == *item).ok_or_else(mismatch)?;
            continue;
        };
        if !is_number(item) {
            rest = rest.trim_start_matches([' ', '\t']);
            fields.0.push(read_text(letter, count, &mut rest).ok_or_else(mismatch)?);
            continue;
        }
        // Only the count tells where a number ends that another one follows.
        let field = if items.get(index + 1).is_some_and(is_number) { rest.get(..count).ok_or_else(mismatch)? } else { rest };
        let signed = field.trim_start_matches([' ', '\t']);
        let sign = usize::from(signed.starts_with('-'));
        let length = sign + signed[sign..].bytes().take_while(u8::is_ascii_digit).count();
        let value = i64::from(signed[..length].parse::<i32>().map_err(|_| mismatch())?);
        rest = &rest[field.len() - signed.len() + length..];
        fields.0.push(match letter {
            'y' | 'Y' if count <= 2 && (sign, length) == (0, 2) => {
                is_borderline = letter == 'y' && value == first_year % 100;
                (letter, first_year + (value - first_year).rem_euclid(100))
            }
            'M' | 'L' => ('M', value - 1),
            'u' => ('E', value.rem_euclid(7)),
            'k' => ('H', if value == 24 { 0 } else { value }),
            'h' => ('K', if value == 12 { 0 } else { value }),
            _ => (letter, value),
        });
    }
    let first_day = Calendar::Gregorian.month_start(first_year, today.month) + today.days_into_month;
    if is_borderline && fields.millis().is_some_and(|millis| millis < now + (first_day - today.day) * Value::MILLIS_PER_DAY) {
        fields.0.push(('y', first_year + 100));
    }
    Ok(fields)
}

fn is_number(item: &PatternItem) -> bool {
    match *item {
        PatternItem::Field('M' | 'L', count) => count <= 2,
        PatternItem::Field(letter, _) => !"GEazZX".contains(letter),
        PatternItem::Literal(_) => false,
    }
}

fn read_text(letter: char, count: usize, rest: &mut &str) -> Option<(char, i64)> {
    let mut one_of = |names: &[&str]| {
        let short = names.iter().map(|name| name.get(..3).unwrap_or(name));
        names.iter().copied().chain(short).position(|name| take(rest, name)).map(|index| (index % names.len()) as i64)
    };
    Some(match letter {
        'G' => ('G', one_of(&["BC", "AD"])?),
        'M' | 'L' => ('M', one_of(&MONTHS)?),
        'E' => ('E', one_of(&WEEKDAYS)?),
        'a' => ('a', one_of(&["AM", "PM"])?),
        _ => ('z', read_zone(letter, count, rest)?),
    })
}

/// The offset in minutes. Unlike Java, `Z`, `XX` and `XXX` read each other's spellings of an offset.
fn read_zone(letter: char, count: usize, rest: &mut &str) -> Option<i64> {
    let has_prefix = letter != 'X' && take(rest, "GMT");
    let Some(sign) = [("+", 1), ("-", -1)].into_iter().find_map(|(text, sign)| take(rest, text).then_some(sign)) else {
        if has_prefix || letter != 'z' && take(rest, "Z") {
            return Some(0);
        }
        return ZONES.iter().find(|(name, _)| letter != 'X' && take(rest, name)).map(|(_, hours)| hours * 60);
    };
    let is_short = has_prefix && rest.as_bytes().get(1) == Some(&b':');
    let hours = digits(rest, if is_short { 1 } else { 2 }).filter(|hours| *hours < 24)?;
    if (letter, count) == ('X', 1) {
        return Some(sign * hours * 60);
    }
    let minutes = (take(rest, ":") || !has_prefix).then(|| digits(rest, 2))?.filter(|minutes| *minutes < 60)?;
    Some(sign * (hours * 60 + minutes))
}

/// Removes `prefix`, in any case, and returns whether it was there.
fn take(rest: &mut &str, prefix: &str) -> bool {
    let found = rest.split_at_checked(prefix.len()).filter(|(start, _)| start.eq_ignore_ascii_case(prefix));
    found.map(|(_, after)| *rest = after).is_some()
}

fn digits(rest: &mut &str, count: usize) -> Option<i64> {
    let (digits, after) = rest.split_at_checked(count).filter(|(digits, _)| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    *rest = after;
    digits.parse().ok()
}

impl Fields {
    fn position(&self, letter: char) -> Option<usize> {
        self.0.iter().rposition(|(known, _)| *known == letter)
    }

    /// The position of the later field, if both are set.
    fn pair(&self, first: char, second: char) -> Option<usize> {
        Some(self.position(first)?.max(self.position(second)?))
    }

    fn get(&self, letter: char, default: i64) -> i64 {
        self.position(letter).map_or(default, |position| self.0[position].1)
    }

    fn millis(&self) -> Option<i64> {
        let hour = if self.position('H') > self.pair('K', 'a') { self.get('H', 0) } else { self.get('K', 0) + 12 * self.get('a', 0) };
        let time = ((hour * 60 + self.get('m', 0) - self.get('z', 0)) * 60 + self.get('s', 0)) * 1000 + self.get('S', 0);
        let day = Some(self.day(Calendar::Gregorian)).filter(|day| *day >= CUTOVER).unwrap_or_else(|| self.day(Calendar::Julian));
        day.checked_mul(Value::MILLIS_PER_DAY)?.checked_add(time)
    }

    fn day(&self, calendar: Calendar) -> i64 {
        let in_week = |start: i64, week| start - weekday(start) + 7 * (self.get(week, 1) - 1) + self.get('E', 0);
        if self.position('Y') > self.position('y') {
            return in_week(calendar.month_start(self.get('Y', 0), 0), 'w');
        }
        let year = if self.get('G', 1) == 0 { 1 - self.get('y', 1970) } else { self.get('y', 1970) };
        let (year_start, month_start) = (calendar.month_start(year, 0), calendar.month_start(year, self.get('M', 0)));
        let complete = "dDWFw".chars().filter_map(|letter| {
            let own = self.position(letter)?;
            Some((if "dD".contains(letter) { own } else { self.pair(letter, 'E')? }, own, letter))
        });
        let partial = || "WFwE".chars().max_by_key(|letter| self.position(*letter)).filter(|letter| self.position(*letter).is_some());
        match complete.max().map(|(.., letter)| letter).or_else(partial) {
            Some('D') => year_start + self.get('D', 1) - 1,
            Some('w') => in_week(year_start, 'w'),
            Some('W') => in_week(month_start, 'W'),
            Some('F' | 'E') => month_start + (self.get('E', 0) - weekday(month_start)).rem_euclid(7) + 7 * (self.get('F', 1) - 1),
            _ => month_start + self.get('d', 1) - 1,
        }
    }
}
