//! Turns a line into a record: `h1:v1,h2:v2<TAB>key<TAB>value`, where the headers and the key are optional.

use std::collections::BTreeMap;

use milena_client::ProducerRecord;
use regex::bytes::Regex;

use crate::arguments::{regex_problem, take_flag};
use crate::failure::{Failure, Result, usage};

pub(super) struct LineFormat {
    /// Present if lines have a key.
    key_separator: Option<String>,
    headers: Option<HeaderFormat>,
    null_marker: Option<String>,
    /// A missing separator means that the part before it is missing.
    lenient: bool,
}

struct HeaderFormat {
    delimiter: String,
    separator: Regex,
    key_separator: String,
}

impl LineFormat {
    /// Removes the options that it knows from `options`.
    pub(super) fn new(options: &mut BTreeMap<String, String>) -> Result<Self> {
        let (has_key, has_headers) = (take_flag(options, "parse.key", false)?, take_flag(options, "parse.headers", false)?);
        let lenient = take_flag(options, "ignore.error", false)?;
        let mut take = |name: &str, default: &str| match options.remove(name) {
            Some(text) if text.is_empty() => usage(format!("{name} is empty")),
            text => Ok(text.unwrap_or_else(|| default.to_owned())),
        };
        let (key_separator, delimiter) = (take("key.separator", "\t")?, take("headers.delimiter", "\t")?);
        let (separator, header_key_separator) = (take("headers.separator", ",")?, take("headers.key.separator", ":")?);
        if has_headers && (delimiter == separator || delimiter == header_key_separator || separator == header_key_separator) {
            return usage("headers.delimiter, headers.separator and headers.key.separator must differ from each other");
        }
        // As in Kafka, this one separator is a regular expression.
        let separator = Regex::new(&separator).map_err(|error| Failure::Usage(format!("headers.separator: {}", regex_problem(&error))))?;
        if has_headers && separator.is_match(b"") {
            return usage("headers.separator is a regular expression and must not match the empty text; write | as \\|");
        }
        Ok(Self {
            key_separator: has_key.then_some(key_separator),
            headers: has_headers.then_some(HeaderFormat { delimiter, separator, key_separator: header_key_separator }),
            null_marker: options.remove("null.marker"),
            lenient,
        })
    }

    pub(super) fn record<'a>(&self, topic: &'a str, line: &'a [u8]) -> std::result::Result<ProducerRecord<'a>, String> {
        let (mut record, mut rest) = (ProducerRecord::new(topic), line);
        if let Some(format) = &self.headers
            && let Some(headers) = self.take(&mut rest, &format.delimiter, "headers.delimiter")?.and_then(|text| self.unless_null(text))
        {
            for mut pair in format.separator.split(headers) {
                let (name, value) = match self.take(&mut pair, &format.key_separator, "headers.key.separator")? {
                    Some(name) => (name, self.unless_null(pair)),
                    None => (pair, None),
                };
                let name = self.unless_null(name).ok_or("a header's name cannot be null")?;
                record = record.header(std::str::from_utf8(name).map_err(|_| "a header's name is not UTF-8")?, value);
            }
        }
        if let Some(separator) = &self.key_separator
            && let Some(key) = self.take(&mut rest, separator, "key.separator")?.and_then(|key| self.unless_null(key))
        {
            record = record.key(key);
        }
        Ok(match self.unless_null(rest) {
            Some(value) => record.value(value),
            None => record,
        })
    }

    /// Removes everything up to the first `separator` from `rest`, and returns what came before it.
    fn take<'a>(&self, rest: &mut &'a [u8], separator: &str, option: &str) -> std::result::Result<Option<&'a [u8]>, String> {
        let Some(position) = rest.windows(separator.len()).position(|window| window == separator.as_bytes()) else {
            let excerpt = String::from_utf8_lossy(&rest[..rest.len().min(80)]);
            return if self.lenient { Ok(None) } else { Err(format!("{excerpt:?} has no {option}, which is {separator:?}")) };
        };
        let before = &rest[..position];
        *rest = &rest[position + separator.len()..];
        Ok(Some(before))
    }

    fn unless_null<'a>(&self, text: &'a [u8]) -> Option<&'a [u8]> {
        self.null_marker.as_ref().is_none_or(|marker| marker.as_bytes() != text).then_some(text)
    }
}
