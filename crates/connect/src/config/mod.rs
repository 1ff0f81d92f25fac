//! The sources of a worker's and a connector's options: files, JSON, variables (`environment`), `${...}` placeholders
//! (`providers`) and client settings (`clients`).

pub(crate) mod clients;
pub(crate) mod environment;
pub(crate) mod providers;

use std::path::Path;

use milena_support::{ByInsert, CollectByInsert};

#[cfg(test)]
pub(crate) use milena_connect_api::support::properties;
pub(crate) use milena_connect_api::support::{HIDDEN, MAX_CONFIG_BYTES, read_file};

use crate::{Error, Properties, Result};

/// Reads a Java properties file. Byte order marks, UTF-16 and CRLF line ends are accepted.
pub fn read_properties(path: &Path) -> Result<Properties> {
    parse_properties(path, &read_file(path)?)
}

pub(crate) fn parse_properties(path: &Path, bytes: &[u8]) -> Result<Properties> {
    let mut notices = Vec::new();
    let parsed = milena_config::sources::parse_file(bytes, &mut notices).map_err(|error| Error::file(path, error))?;
    for notice in notices {
        tracing::warn!(path = %path.display(), %notice, "properties_file_notice");
    }
    Ok(parsed.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect_by_insert())
}

/// Describes what precedes the JSON object of a connector file, which would otherwise be read as properties without a class.
pub(crate) fn text_before_json(text: &str) -> Option<String> {
    let lines = || text.lines().map(str::trim_start);
    if !text.contains("\"connector.class\"") || lines().any(|line| line.starts_with("connector.class")) {
        return None;
    }
    let (index, first) = lines().enumerate().find(|(_, line)| !line.is_empty()).filter(|(_, line)| !line.starts_with('{'))?;
    let problem = match first.as_bytes() {
        [b'/', b'/' | b'*', ..] | [b'#', ..] => "is a comment, which JSON does not allow; remove it",
        [b'`', ..] => "is a Markdown code fence; remove the fences",
        _ => "must start with the `{` of one connector's object",
    };
    Some(format!("line {} {problem}", index + 1))
}

/// Converts a JSON object to properties. Numbers and booleans become text, and null values are omitted.
pub(crate) fn properties_from_json(json: &serde_json::Value) -> Result<Properties> {
    use serde_json::Value as Json;
    let object = json.as_object().ok_or_else(|| Error::config("a connector configuration must be a JSON object"))?;
    let entry = |(name, value): (&String, &Json)| match value {
        Json::String(text) => Ok((name.clone(), text.clone())),
        Json::Bool(_) | Json::Number(_) => Ok((name.clone(), value.to_string())),
        _ => Err(Error::config(format_args!("the value of {name} must be a string, a number or a boolean"))),
    };
    object.iter().filter(|(_, value)| !value.is_null()).map(entry).collect::<Result<Vec<_>>>().map(ByInsert::by_insert)
}
