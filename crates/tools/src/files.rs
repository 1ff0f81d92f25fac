//! Reads the properties, JSON and CSV files that users write. Byte order marks, UTF-16 and CRLF line ends are accepted in all of them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use milena_client::TopicPartition;
use milena_config::encoding::{Comments, decode_with_comments};
use milena_support::CollectByInsert;
use serde_json::Value;

use crate::context::Context;
use crate::failure::{Failure, Result, rejected};

/// Enough for a reassignment of a million partitions.
const MAX_FILE_BYTES: u64 = 256 << 20;

pub(crate) fn bytes(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| Failure::Rejected(format!("cannot read {}: {error}", path.display())))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(invalid(path, format!("the file is larger than the limit of {} MiB", MAX_FILE_BYTES >> 20)));
    }
    Ok(bytes)
}

pub(crate) fn text(path: &Path) -> Result<String> {
    milena_config::decode_text(&bytes(path)?).map_err(|error| invalid(path, error))
}

pub(crate) fn text_with_comments(path: &Path, comments: Comments) -> Result<String> {
    decode_with_comments(&bytes(path)?, comments).map_err(|error| invalid(path, error))
}

pub(crate) fn invalid(path: &Path, problem: impl std::fmt::Display) -> Failure {
    Failure::Rejected(format!("{}: {problem}", path.display()))
}

pub(crate) fn properties(context: &mut Context, path: &Path) -> Result<BTreeMap<String, String>> {
    let mut notices = Vec::new();
    let properties = milena_config::sources::parse_file(&bytes(path)?, &mut notices).map_err(|error| invalid(path, error))?;
    notices.iter().for_each(|notice| context.warn(format!("{}: {notice}", path.display())));
    Ok(properties.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect_by_insert())
}

/// Reads `{"version": 1, "LIST": [{...}, ...]}` and converts each element, whose known keys are `fields`.
pub(crate) fn json_list<T>(
    context: &mut Context,
    path: &Path,
    list: &str,
    fields: &[&str],
    read: impl Fn(&Element<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    let document: Value = serde_json::from_str(&text(path)?).map_err(|error| invalid(path, format!("not valid JSON: {error}")))?;
    if let Some(version) = document.get("version").filter(|version| version.as_i64() != Some(1)) {
        return Err(invalid(path, format!("\"version\" is {version}, but only the number 1 is supported")));
    }
    let Some(elements) = document.get(list).and_then(Value::as_array) else {
        return Err(invalid(path, format!("expected an object with the array \"{list}\"")));
    };
    let mut unknown: Vec<&String> = elements.iter().filter_map(Value::as_object).flat_map(|object| object.keys()).collect();
    unknown.retain(|key| !fields.contains(&key.as_str()));
    unknown.sort();
    unknown.dedup();
    for key in unknown {
        context.warn(format!("{}: ignoring the unknown field \"{key}\"; the known ones are {}", path.display(), fields.join(", ")));
    }
    let convert = |(index, value)| read(&Element(value)).map_err(|problem| invalid(path, format!("{list}[{index}]: {problem}")));
    elements.iter().enumerate().map(convert).collect()
}

/// Collects entries by partition and rejects a partition that occurs twice.
pub(crate) fn by_partition<T>(path: &Path, entries: Vec<(TopicPartition, T)>) -> Result<BTreeMap<TopicPartition, T>> {
    let mut partitions = BTreeMap::new();
    for (partition, value) in entries {
        if partitions.insert(partition.clone(), value).is_some() {
            return Err(invalid(path, format!("partition {partition} is listed more than once")));
        }
    }
    Ok(partitions)
}

/// One object of a JSON list.
pub(crate) struct Element<'a>(&'a Value);

impl Element<'_> {
    pub(crate) fn partition(&self) -> Result<TopicPartition> {
        let index = |value: &Value| id(value).filter(|index| *index >= 0);
        Ok(TopicPartition::new(self.topic()?, self.field("partition", "a partition number", index)?))
    }

    pub(crate) fn topic(&self) -> Result<String> {
        self.field("topic", "a string", string)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.get(name).is_some()
    }

    pub(crate) fn field<T>(&self, name: &str, expected: &str, convert: impl Fn(&Value) -> Option<T>) -> Result<T> {
        let Some(value) = self.0.get(name) else { return rejected(format!("the field \"{name}\" is missing")) };
        convert(value).ok_or_else(|| Failure::Rejected(format!("\"{name}\" must be {expected}, found {value}")))
    }

    pub(crate) fn array<T>(&self, name: &str, expected: &str, convert: fn(&Value) -> Option<T>) -> Result<Vec<T>> {
        self.field(name, expected, |value| value.as_array()?.iter().map(convert).collect())
    }
}

pub(crate) fn id(value: &Value) -> Option<i32> {
    value.as_i64()?.try_into().ok()
}

pub(crate) fn string(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

/// The non-empty rows of a CSV text with their line numbers. Spreadsheets in some locales separate fields with semicolons or tabs.
pub(crate) fn csv_rows(text: &str) -> std::result::Result<Vec<(usize, Vec<String>)>, csv::Error> {
    let first = text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
    // The last field is a number, so the last separator of a line is never part of a name.
    let delimiter = first.bytes().rfind(|byte| b",;\t".contains(byte)).unwrap_or(b',');
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut rows = Vec::new();
    // One record per line: the reader's own positions do not count skipped empty lines.
    for (index, line) in text.lines().enumerate() {
        let mut reader =
            csv::ReaderBuilder::new().has_headers(false).delimiter(delimiter).trim(csv::Trim::All).from_reader(line.as_bytes());
        let mut cells: Vec<String> = reader.records().next().transpose()?.iter().flatten().map(str::to_owned).collect();
        while cells.pop_if(|cell| cell.is_empty()).is_some() {}
        if !cells.is_empty() {
            rows.push((index + 1, cells));
        }
    }
    Ok(rows)
}
