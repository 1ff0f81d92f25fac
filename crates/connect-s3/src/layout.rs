//! The path of a record's object: `<topics.dir>/<topic>/<partition directories>/<topic>+<partition>+<first offset><extension>`.
//!
//! The directory has the topic after transforms. The name has the consumed topic and partition, which makes it unique.

use std::fmt::Write;

use milena_connect_api::{Config, Error, Key, Kind, Result, SinkRecord, TopicPartition, Value};
use object_store::path::Path;

use super::time::{PathFormat, Zone, parse_iso};
use super::{Dialect, Rule, class, is_safe_in_name};

pub(super) const OPTIONS: &[Key] = &[
    Key::with_default("topics.dir", Kind::String, "topics", "The directory above those of the topics. It may be empty."),
    Key::with_default("partitioner.class", Kind::Class, "DefaultPartitioner", "Default, Field, TimeBased, Daily or Hourly Partitioner."),
    Key::optional("partition.field.name", Kind::List, "The fields whose values name directories."),
    Key::optional("path.format", Kind::String, "The date pattern of the directories, such as 'year'=YYYY/'month'=MM."),
    Key::optional("partition.duration.ms", Kind::Integer(-1, i64::MAX), "Times are rounded down to a multiple of this."),
    Key::with_default("timestamp.extractor", Kind::Class, "Record", "A record's time: Record, RecordField or Wallclock."),
    Key::with_default("timestamp.field", Kind::String, "timestamp", "The field that RecordField reads."),
    Key::with_default("timezone", Kind::String, "UTC", "The time zone of the directories and of scheduled rotations."),
    Key::with_default("locale", Kind::String, "en", "Names of months and days are English."),
    Key::with_default("file.delim", Kind::String, "+", "The text between the parts of an object's name."),
    Key::with_default("filename.offset.zero.pad.width", Kind::Integer(0, 20), "10", "The least number of digits of the offset."),
];

/// Hive and Spark read this directory value as null.
const NULL_VALUE: &str = "__HIVE_DEFAULT_PARTITION__";
/// The limit of file systems on one name.
const MAX_NAME_BYTES: usize = 255;
/// The limit of S3 on a key.
const MAX_PATH_BYTES: usize = 1024;
/// The most that an object's name takes besides its topic: an escape, partition, offset, hash, delimiters and extension.
const NAME_SUFFIX_BYTES: usize = 80;
/// The same for `JsonFormat`, whose extensions are shorter. Raising it would refuse paths that earlier releases wrote.
const JSON_NAME_SUFFIX_BYTES: usize = 60;
const HOUR_MS: i64 = 3_600_000;
/// The years 1 to 9999. A later time is most likely in a smaller unit than milliseconds.
const YEARS: std::ops::Range<i64> = -62_135_596_800_000..253_402_300_800_000;

/// A value and the name of its schema.
type Member<'a> = (&'a Value, Option<&'a str>);

pub(super) struct Layout {
    dialect: Dialect,
    zone: Zone,
    /// Empty, or ends in a slash.
    root: String,
    fields: Vec<String>,
    periods: Option<Periods>,
    clock: Clock,
    delimiter: String,
    offset_width: usize,
    name_suffix_bytes: usize,
}

/// The directories for time.
struct Periods {
    format: PathFormat,
    duration_ms: i64,
    /// The local start and the directories of the last record's period.
    last: Option<(i64, String)>,
}

enum Clock {
    Record,
    Field(String),
    Wall,
}

pub(super) fn rules(config: &Config) -> Vec<Rule> {
    let (partitioner, zone) = (class(config, "partitioner.class"), zone(config));
    let is_root = |text: &str| Path::parse(text).is_ok_and(|path| path.parts().all(|part| part.as_ref().len() <= MAX_NAME_BYTES));
    let uses_pattern = partitioner == "TimeBasedPartitioner" || Dialect::of(config) == Dialect::Original && preset(partitioner).is_some();
    let pattern = config.get("path.format").filter(|_| uses_pattern).zip(zone).map(|(pattern, zone)| PathFormat::new(pattern, zone));
    let is_usable = |format: &PathFormat| format.format(0).is_ok_and(|path| is_root(&path) && path != "/");
    let is_english = config.get("locale").is_none_or(|it| it.starts_with("en") || it == "US");
    vec![
        (
            "partitioner.class",
            preset(partitioner).is_some() || matches!(partitioner, "DefaultPartitioner" | "FieldPartitioner" | "TimeBasedPartitioner"),
            "DefaultPartitioner, FieldPartitioner, TimeBasedPartitioner, DailyPartitioner or HourlyPartitioner; for fields and a time \
             together, set partition.field.name beside one of the last three, with store.dialect=original",
        ),
        ("partition.field.name", partitioner != "FieldPartitioner" || !config.list("partition.field.name").is_empty(), "field names"),
        (
            "path.format",
            config.get("path.format").is_some() || partitioner != "TimeBasedPartitioner",
            "a pattern, for TimeBasedPartitioner",
        ),
        (
            "path.format",
            pattern.as_ref().is_none_or(|format| format.as_ref().is_some_and(is_usable)),
            "a date pattern such as 'year'=YYYY/'month'=MM/'day'=dd, with other letters in quotes and no empty, . or .. directory",
        ),
        ("topics.dir", config.get("topics.dir").is_none_or(is_root), "a path without an empty, . or .. directory"),
        ("timestamp.extractor", clock(config).is_some(), "Record, RecordField or Wallclock"),
        ("timestamp.field", config.get("timestamp.field").is_some(), "a field name"),
        ("timezone", zone.is_some(), "a zone such as UTC or Europe/Zurich, or an offset such as +01:00"),
        ("locale", is_english || !pattern.flatten().is_some_and(|it| it.has_names()), "an English locale, or a path.format without names"),
        ("file.delim", config.get("file.delim").is_none_or(|it| it.len() == 1 && it.chars().all(is_safe_in_name)), "a sign such as + or _"),
    ]
}

impl Layout {
    /// `config` must satisfy the [`rules`].
    pub(super) fn new(config: &Config, dialect: Dialect) -> Result<Self> {
        let partitioner = class(config, "partitioner.class");
        let (preset, zone) = (preset(partitioner), zone(config).ok_or_else(|| config.invalid("timezone", "a time zone"))?);
        let is_combined = dialect == Dialect::Original && (preset.is_some() || partitioner == "TimeBasedPartitioner");
        // Confluent's partitioners each read only their own options.
        let used = |option: &'static str, by: &str| {
            let value = config.get(option)?;
            if partitioner != by && !is_combined {
                tracing::warn!(option, reason = format!("only {by} reads it"), "connector_option_ignored");
                return None;
            }
            Some(value)
        };
        let fields = used("partition.field.name", "FieldPartitioner").map(|_| config.list("partition.field.name")).unwrap_or_default();
        let duration_ms = used("partition.duration.ms", "TimeBasedPartitioner").and_then(|text| text.parse().ok()).filter(|it| *it > 0);
        // A pattern may be finer than the preset that it replaces.
        let periods = used("path.format", "TimeBasedPartitioner").map(|pattern| (pattern, 1)).or(preset).map(|(pattern, default_ms)| {
            let format = PathFormat::new(pattern, zone).ok_or_else(|| config.invalid("path.format", "a date pattern"))?;
            Ok::<_, Error>(Periods { format, duration_ms: duration_ms.unwrap_or(default_ms), last: None })
        });
        let root = config.get("topics.dir").unwrap_or_default().trim_matches('/');
        Ok(Self {
            dialect,
            zone,
            root: if root.is_empty() { String::new() } else { format!("{root}/") },
            fields: fields.into_iter().map(str::to_owned).collect(),
            periods: periods.transpose()?,
            clock: clock(config).ok_or_else(|| config.invalid("timestamp.extractor", "a built-in extractor"))?,
            delimiter: config.get("file.delim").unwrap_or("+").to_owned(),
            offset_width: config.number("filename.offset.zero.pad.width")?,
            name_suffix_bytes: if class(config, "format.class") == "JsonFormat" { JSON_NAME_SUFFIX_BYTES } else { NAME_SUFFIX_BYTES },
        })
    }

    pub(super) fn root(&self) -> &str {
        &self.root
    }

    /// The local time of the last scheduled rotation. Intervals of up to a day count from the local midnight.
    pub(super) fn schedule_start(&self, now: i64, interval_ms: i64) -> i64 {
        let local = self.zone.local(now);
        local - (if interval_ms <= Value::MILLIS_PER_DAY { local.rem_euclid(Value::MILLIS_PER_DAY) } else { local }) % interval_ms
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
        out.push_str(&record.record.topic);
        if self.dialect == Dialect::Original || !is_path(&record.record.topic) {
            out.truncate(self.root.len());
            escape(&record.record.topic, out);
        }
        if out.len() == self.root.len() {
            return Err(Error::data("the topic name is empty"));
        }
        for name in &self.fields {
            out.push('/');
            self.push_field(name, partition_value(name, &record.record.value.value)?.as_deref(), out);
        }
        let time = self.periods.as_ref().map(|_| self.time(record, now)).transpose()?;
        if let (Some(periods), Some(time)) = (&mut self.periods, time) {
            out.extend(["/", periods.directories(self.zone.local(time))?]);
        } else if self.fields.is_empty() {
            write!(out, "/partition={}", record.origin.partition()).expect("writing to a string cannot fail");
        }
        let name_bytes = record.origin.topic().len() + self.name_suffix_bytes;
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
        match self.dialect {
            Dialect::Confluent => topic.push_str(partition.topic()),
            Dialect::Original => escape(partition.topic(), &mut topic),
        }
        format!("{directory}/{topic}{delimiter}{}{delimiter}{offset:0width$}{hash}", partition.partition())
    }

    /// Confluent's connector writes a value as it is. One that would leave its directory, or that no path can hold, is escaped anyway.
    fn push_field(&self, name: &str, value: Option<&str>, out: &mut String) {
        let plain = (self.dialect == Dialect::Confluent).then(|| format!("{name}={}", value.unwrap_or("null")));
        if let Some(plain) = plain.filter(|plain| is_path(plain)) {
            return out.push_str(&plain);
        }
        escape(name, out);
        out.push('=');
        match value.filter(|value| !value.is_empty()) {
            Some(value) => escape(value, out),
            None => out.push_str(NULL_VALUE),
        }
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

/// The pattern and the period of a partitioner that has its own.
fn preset(partitioner: &str) -> Option<(&'static str, i64)> {
    match partitioner {
        "DailyPartitioner" => Some(("'year'=YYYY/'month'=MM/'day'=dd", Value::MILLIS_PER_DAY)),
        "HourlyPartitioner" => Some(("'year'=YYYY/'month'=MM/'day'=dd/'hour'=HH", HOUR_MS)),
        _ => None,
    }
}

fn zone(config: &Config) -> Option<Zone> {
    Zone::parse(config.get("timezone").unwrap_or("UTC"))
}

/// The extractor may be named by its class, such as `…TimeBasedPartitioner$RecordTimestampExtractor`.
fn clock(config: &Config) -> Option<Clock> {
    let given = config.get("timestamp.extractor")?;
    let nested = given.strip_prefix("io.confluent.connect.storage.partitioner.TimeBasedPartitioner$");
    match nested.and_then(|name| name.strip_suffix("TimestampExtractor")).unwrap_or(given).to_lowercase().as_str() {
        "record" => Some(Clock::Record),
        "recordfield" => Some(Clock::Field(config.get("timestamp.field").unwrap_or_default().to_owned())),
        "wallclock" => Some(Clock::Wall),
        _ => None,
    }
}

/// Whether `text` names directories below the current one.
fn is_path(text: &str) -> bool {
    text.split('/').all(|name| !matches!(name, "" | "." | "..") && !name.contains(|character: char| character.is_ascii_control()))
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
    match value {
        Value::Int64(micros) if logical_type == Some("io.debezium.time.MicroTimestamp") => Some(micros.div_euclid(1000)),
        Value::Int64(nanos) if logical_type == Some("io.debezium.time.NanoTimestamp") => Some(nanos.div_euclid(1_000_000)),
        Value::Int32(days) if logical_type == Some("io.debezium.time.Date") => Some(i64::from(*days) * Value::MILLIS_PER_DAY),
        Value::Int64(millis) | Value::Timestamp(millis) => Some(*millis),
        Value::Date(days) => Some(i64::from(*days) * Value::MILLIS_PER_DAY),
        Value::Int32(millis) => Some((*millis).into()),
        Value::Float64(millis) if millis.is_finite() => Some(*millis as i64),
        Value::String(text) => text.trim().parse().ok().or_else(|| parse_iso(text.trim())),
        _ => None,
    }
}

/// `None` for a null. JSON often omits null members, so a map without the field counts as having one.
fn partition_value(name: &str, container: &Value) -> Result<Option<String>> {
    match (field(container, name).map(|(value, _)| value), container) {
        (Some(Value::Null), _) | (None, Value::Map(_) | Value::Null) => Ok(None),
        (Some(Value::Array(_) | Value::Map(_) | Value::Struct(_)), _) => {
            Err(Error::data(format_args!("the partition field {name} must have a primitive value")))
        }
        (Some(value), _) => Ok(Some(value.to_string())),
        (None, _) => Err(Error::data(format_args!("the {} value has no partition field {name}", container.type_name()))),
    }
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
