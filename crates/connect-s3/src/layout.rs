//! The path of a record's object: `<topics.dir>/<topic>/<partition directories>/<topic>+<partition>+<first offset>.json`.
//!
//! The directory has the topic after transforms. The name has the consumed topic and partition, which makes it unique.

use std::fmt::Write;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use milena_connect_api::support::TimeFormat;
use milena_connect_api::{Config, Error, Key, Kind, Result, SinkRecord, TopicPartition, Value};
use object_store::path::Path;

use super::{Rule, class};

pub(super) const OPTIONS: &[Key] = &[
    Key::with_default("topics.dir", Kind::String, "topics", "The directory above those of the topics. It may be empty."),
    Key::with_default("partitioner.class", Kind::Class, "DefaultPartitioner", "Default, Field, TimeBased, Daily or Hourly Partitioner."),
    Key::optional("partition.field.name", Kind::List, "The fields whose values name directories, above those for the time."),
    Key::optional("path.format", Kind::String, "The date pattern of the directories, such as 'year'=YYYY/'month'=MM."),
    Key::optional("partition.duration.ms", Kind::Integer(1, i64::MAX), "Times are rounded down to a multiple of this."),
    Key::with_default("timestamp.extractor", Kind::Choice(&["Record", "RecordField", "Wallclock"]), "Record", "A record's time."),
    Key::with_default("timestamp.field", Kind::String, "timestamp", "The field that RecordField reads."),
    Key::with_default("timezone", Kind::Choice(&["UTC", "Etc/UTC", "GMT"]), "UTC", "Directories are named in UTC."),
    Key::with_default("locale", Kind::String, "en", "Names of months and days are English."),
    Key::with_default("file.delim", Kind::Choice(&["+", "-", "_", "."]), "+", "The text between the parts of an object's name."),
    Key::with_default("filename.offset.zero.pad.width", Kind::Integer(0, 20), "10", "The least number of digits of the offset."),
];

/// Hive and Spark read this directory value as null.
const NULL_VALUE: &str = "__HIVE_DEFAULT_PARTITION__";
/// The limit of file systems on one name.
const MAX_NAME_BYTES: usize = 255;
/// The limit of S3 on a key.
const MAX_PATH_BYTES: usize = 1024;
/// The most that an object's name takes besides its topic: an escape, partition, offset, hash, delimiters and extension.
const NAME_SUFFIX_BYTES: usize = 60;
const HOUR_MS: i64 = 3_600_000;
/// The years 1 to 9999. A later time is most likely in a smaller unit than milliseconds.
const YEARS: std::ops::Range<i64> = -62_135_596_800_000..253_402_300_800_000;

/// A value and the name of its schema.
type Member<'a> = (&'a Value, Option<&'a str>);

pub(super) struct Layout {
    /// Empty, or ends in a slash.
    root: String,
    fields: Vec<String>,
    periods: Option<Periods>,
    clock: Clock,
    delimiter: String,
    offset_width: usize,
}

/// The directories for time.
struct Periods {
    format: TimeFormat,
    duration_ms: i64,
    /// The start and the directories of the last record's period.
    last: Option<(i64, String)>,
}

enum Clock {
    Record,
    Field(String),
    Wall,
}

pub(super) fn rules(config: &Config) -> Vec<Rule> {
    let (partitioner, is_set) = (class(config, "partitioner.class"), |option| config.get(option).is_some());
    let by_time = matches!(partitioner, "TimeBasedPartitioner" | "DailyPartitioner" | "HourlyPartitioner");
    let is_path = |text: &str| Path::parse(text).is_ok_and(|path| path.parts().all(|part| part.as_ref().len() <= MAX_NAME_BYTES));
    let is_pattern = |pattern| time_format(pattern).and_then(|it| it.format(0).ok()).is_some_and(|it| is_path(&it) && it != "/");
    let has_fields = !config.list("partition.field.name").is_empty();
    const ONLY_BY_TIME: &str = "no value unless partitioner.class is TimeBasedPartitioner, DailyPartitioner or HourlyPartitioner";
    vec![
        (
            "partitioner.class",
            by_time || matches!(partitioner, "DefaultPartitioner" | "FieldPartitioner"),
            "DefaultPartitioner, FieldPartitioner, TimeBasedPartitioner, DailyPartitioner or HourlyPartitioner",
        ),
        ("partition.field.name", has_fields || partitioner != "FieldPartitioner", "field names, which FieldPartitioner needs"),
        ("partition.field.name", !has_fields || partitioner != "DefaultPartitioner", "no value with DefaultPartitioner"),
        ("path.format", is_set("path.format") || partitioner != "TimeBasedPartitioner", "a pattern, which TimeBasedPartitioner needs"),
        ("path.format", by_time || !is_set("path.format"), ONLY_BY_TIME),
        ("partition.duration.ms", by_time || !is_set("partition.duration.ms"), ONLY_BY_TIME),
        (
            "path.format",
            config.get("path.format").is_none_or(is_pattern),
            "a date pattern such as 'year'=YYYY/'month'=MM/'day'=dd, with other letters in quotes and no empty, . or .. directory",
        ),
        ("topics.dir", config.get("topics.dir").is_none_or(is_path), "a path without an empty, . or .. directory"),
        ("timestamp.field", is_set("timestamp.field"), "a field name"),
        ("locale", config.get("locale").is_none_or(|it| it.starts_with("en") || it == "US"), "an English locale, such as en-US"),
    ]
}

impl Layout {
    /// `config` must satisfy the [`rules`].
    pub(super) fn new(config: &Config) -> Result<Self> {
        let preset = match class(config, "partitioner.class") {
            "DailyPartitioner" => Some(("'year'=YYYY/'month'=MM/'day'=dd", Value::MILLIS_PER_DAY)),
            "HourlyPartitioner" => Some(("'year'=YYYY/'month'=MM/'day'=dd/'hour'=HH", HOUR_MS)),
            _ => None,
        };
        // A pattern may be finer than the preset that it replaces.
        let pattern = config.get("path.format").map(|pattern| (pattern, 1)).or(preset);
        let periods = pattern.and_then(|(pattern, duration_ms)| {
            let duration_ms = config.number("partition.duration.ms").unwrap_or(duration_ms);
            Some(Periods { format: time_format(pattern)?, duration_ms, last: None })
        });
        let clock = match config.string("timestamp.extractor")?.to_lowercase().as_str() {
            "recordfield" => Clock::Field(config.string("timestamp.field")?.to_owned()),
            "wallclock" => Clock::Wall,
            _ => Clock::Record,
        };
        let root = config.get("topics.dir").unwrap_or_default().trim_matches('/');
        Ok(Self {
            root: if root.is_empty() { String::new() } else { format!("{root}/") },
            fields: config.list("partition.field.name").into_iter().map(str::to_owned).collect(),
            periods,
            clock,
            delimiter: config.string("file.delim")?.to_owned(),
            offset_width: config.number("filename.offset.zero.pad.width")?,
        })
    }

    /// The record's time in milliseconds since 1970.
    pub(super) fn time(&self, SinkRecord { record, .. }: &SinkRecord, now: i64) -> Result<i64> {
        match &self.clock {
            Clock::Wall => Ok(now),
            Clock::Record => record.timestamp.ok_or_else(|| Error::data("the record has no timestamp")),
            Clock::Field(name) => field(&record.value.value, name).and_then(millis).filter(|time| YEARS.contains(time)).ok_or_else(|| {
                Error::data(format_args!(
                    "the timestamp.field {name} must have a time up to the year 9999, in milliseconds since 1970 or in ISO 8601"
                ))
            }),
        }
    }

    /// Replaces `out` with the directory of `record`.
    pub(super) fn directory(&mut self, record: &SinkRecord, now: i64, out: &mut String) -> Result<()> {
        out.clone_from(&self.root);
        escape(&record.record.topic, out);
        if out.len() == self.root.len() {
            return Err(Error::data("the topic name is empty"));
        }
        for name in &self.fields {
            out.push('/');
            escape(name, out);
            out.push('=');
            escape_value(name, &record.record.value.value, out)?;
        }
        let time = self.periods.as_ref().map(|_| self.time(record, now)).transpose()?;
        if let (Some(periods), Some(time)) = (&mut self.periods, time) {
            out.extend(["/", periods.directories(time)?]);
        } else if self.fields.is_empty() {
            write!(out, "/partition={}", record.origin.partition()).expect("writing to a string cannot fail");
        }
        let name_bytes = record.origin.topic().len() + NAME_SUFFIX_BYTES;
        if out.split('/').map(str::len).chain([name_bytes]).any(|bytes| bytes > MAX_NAME_BYTES) || out.len() + name_bytes >= MAX_PATH_BYTES
        {
            return Err(Error::data(format_args!("the record's path exceeds {MAX_PATH_BYTES} bytes, or a name in it {MAX_NAME_BYTES}")));
        }
        Ok(())
    }

    /// The path, without an extension, of the object that starts at `offset`. `hash` tells it from another one that does.
    pub(super) fn object(&self, directory: &str, partition: &TopicPartition, offset: i64, hash: Option<u64>) -> String {
        let (delimiter, width) = (&self.delimiter, self.offset_width);
        let hash = hash.map(|hash| format!("{delimiter}{hash:016x}")).unwrap_or_default();
        let mut topic = String::new();
        escape(partition.topic(), &mut topic);
        format!("{directory}/{topic}{delimiter}{}{delimiter}{offset:0width$}{hash}", partition.partition())
    }
}

impl Periods {
    fn directories(&mut self, time: i64) -> Result<&str> {
        let start = time.saturating_sub(time.rem_euclid(self.duration_ms));
        let last = match self.last.take().filter(|(known, _)| *known == start) {
            Some(last) => last,
            None => (start, self.format.format(start)?.trim_matches('/').to_owned()),
        };
        Ok(&self.last.insert(last).1)
    }
}

/// These patterns are Joda-Time's, in which `Y` is the calendar year.
fn time_format(pattern: &str) -> Option<TimeFormat> {
    let parts = pattern.split('\'').enumerate().map(|(index, part)| if index % 2 == 0 { part.replace('Y', "y") } else { part.to_owned() });
    TimeFormat::from_pattern(&parts.collect::<Vec<_>>().join("'"))
}

/// A member of a struct or map. Unless a member has the whole name, dots lead into nested ones.
fn field<'a>(value: &'a Value, name: &str) -> Option<Member<'a>> {
    member(value, name).or_else(|| name.split('.').try_fold((value, None), |(value, _), name| member(value, name)))
}

fn member<'a>(value: &'a Value, name: &str) -> Option<Member<'a>> {
    match value {
        Value::Struct(members) => {
            let (field, value) = members.schema().fields().iter().zip(members.values()).find(|(field, _)| field.name == name)?;
            Some((value, field.schema.name()))
        }
        Value::Map(entries) => {
            entries.iter().find(|(key, _)| matches!(key, Value::String(key) if key == name)).map(|(_, value)| (value, None))
        }
        _ => None,
    }
}

/// A time without an offset is in UTC.
fn millis((value, logical_type): Member<'_>) -> Option<i64> {
    let local = |text: &str| {
        let time = text.replacen(' ', "T", 1).parse::<NaiveDateTime>();
        time.or_else(|_| text.parse::<NaiveDate>().map(|date| date.and_time(NaiveTime::MIN)))
    };
    match value {
        Value::Int64(micros) if logical_type == Some("io.debezium.time.MicroTimestamp") => Some(micros.div_euclid(1000)),
        Value::Int64(nanos) if logical_type == Some("io.debezium.time.NanoTimestamp") => Some(nanos.div_euclid(1_000_000)),
        Value::Int32(days) if logical_type == Some("io.debezium.time.Date") => Some(i64::from(*days) * Value::MILLIS_PER_DAY),
        Value::Int64(millis) | Value::Timestamp(millis) => Some(*millis),
        Value::Date(days) => Some(i64::from(*days) * Value::MILLIS_PER_DAY),
        Value::String(text) => match DateTime::parse_from_rfc3339(text.trim()) {
            Ok(time) => Some(time.timestamp_millis()),
            Err(_) => local(text.trim()).ok().map(|time| time.and_utc().timestamp_millis()),
        },
        _ => None,
    }
}

/// JSON often omits null members, so a map without the field counts as having a null.
fn escape_value(name: &str, container: &Value, out: &mut String) -> Result<()> {
    match (field(container, name).map(|(value, _)| value), container) {
        (Some(Value::Null), _) | (None, Value::Map(_) | Value::Null) => out.push_str(NULL_VALUE),
        (Some(Value::String(text)), _) => {
            if text.is_empty() {
                out.push_str(NULL_VALUE)
            } else {
                escape(text, out)
            }
        }
        (Some(Value::Array(_) | Value::Map(_) | Value::Struct(_)), _) => {
            return Err(Error::data(format_args!("the partition field {name} must have a primitive value")));
        }
        (Some(value), _) => escape(&value.to_string(), out),
        (None, _) => return Err(Error::data(format_args!("the {} value has no partition field {name}", container.type_name()))),
    }
    Ok(())
}

/// Percent-encodes ASCII punctuation, which Hive and Spark decode. They would skip a name that starts with `.` or `_`.
fn escape(text: &str, out: &mut String) {
    for (index, character) in text.char_indices() {
        if character.is_ascii_alphanumeric() || !character.is_ascii() || character == '-' || matches!(character, '.' | '_') && index > 0 {
            out.push(character);
        } else {
            write!(out, "%{:02X}", u32::from(character)).expect("writing to a string cannot fail");
        }
    }
}
