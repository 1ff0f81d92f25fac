//! Reads Protobuf with a `.proto` file and its imports, without a registry. For Milena's tools and console; not a stable interface.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::Read;
use std::path::{Path, PathBuf};

use prost_reflect::{DynamicMessage, ReflectMessage, Value};

use milena_config::encoding::{Comments, decode_with_comments};

use crate::wire::Framed;
use crate::{Error, Format, MAX_REFERENCED_BYTES, MAX_REFERENCES, Result, Schema, Source, file};

struct Import {
    name: String,
    text: String,
}

struct Loader<'a> {
    roots: Vec<PathBuf>,
    roots_option: &'a str,
    seen: BTreeSet<String>,
    /// Each comes after those that it imports.
    imports: Vec<Import>,
}

/// Parses the file at `path`. `roots_option` is the flag or option with which the user gives `roots`. Each error names its file.
pub fn load(path: &Path, roots: &[PathBuf], roots_option: &str) -> Result<Schema> {
    let mut loader = Loader { roots: search_path(path, roots), roots_option, seen: BTreeSet::new(), imports: Vec::new() };
    let text = loader.read(path)?;
    let sources = Vec::from_iter(loader.imports.iter().map(|import| Source { name: &import.name, text: &import.text }));
    Schema::parse(Format::Protobuf, &text, &sources).map_err(|error| invalid(path, error))
}

/// Without `roots`, an import is searched in the directory of `file` and in those above it.
pub fn search_path(file: &Path, roots: &[PathBuf]) -> Vec<PathBuf> {
    let absolute = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    if roots.is_empty() { absolute.ancestors().skip(1).map(Path::to_owned).collect() } else { roots.to_vec() }
}

/// Converts a key or value to JSON, as the `message` with these indexes.
pub fn decode(schema: &Schema, message: &[usize], bytes: &[u8]) -> Result<String> {
    schema.decode_json(payload(bytes)?, message)
}

/// Names a field in `bytes` that the file does not define, and that the JSON therefore lacks.
pub fn omitted_field(schema: &Schema, message: &[usize], bytes: &[u8]) -> Option<String> {
    let message = DynamicMessage::decode(schema.as_message(message).ok()?, payload(bytes).ok()?).ok()?;
    unknown_field(&Value::Message(message))
}

/// Removes a schema ID, if there is one. No message starts like a schema ID, because no field has the number 0.
pub fn payload(bytes: &[u8]) -> Result<&[u8]> {
    match Framed::read(bytes, None) {
        Ok(framed) => Ok(framed.split(Format::Protobuf)?.1),
        Err(_) => Ok(bytes),
    }
}

fn unknown_field(value: &Value) -> Option<String> {
    match value {
        Value::Message(message) => match message.unknown_fields().next() {
            Some(field) => Some(format!("field {} of {}", field.number(), message.descriptor().name())),
            None => message.fields().find_map(|(_, value)| unknown_field(value)),
        },
        Value::List(items) => items.iter().find_map(unknown_field),
        Value::Map(entries) => entries.values().find_map(unknown_field),
        _ => None,
    }
}

impl Loader<'_> {
    /// Returns the text of `path`, and collects its imports.
    fn read(&mut self, path: &Path) -> Result<String> {
        let definition = file::read(&read_text(path)?, Some(Format::Protobuf), None).map_err(|error| invalid(path, error))?;
        for name in file::unresolved_imports(&definition).map_err(|error| invalid(path, error))? {
            if self.imports.iter().any(|import| import.name == name) {
                continue;
            } else if !self.seen.insert(name.clone()) {
                return Err(invalid(path, format!("the import of {name} forms a cycle")));
            } else if self.seen.len() > MAX_REFERENCES {
                return Err(invalid(path, format!("there are more than {MAX_REFERENCES} imports")));
            }
            let found = self.roots.iter().map(|root| root.join(&name)).find(|path| path.is_file());
            let found = found
                .ok_or_else(|| invalid(path, format!("cannot find the import {name}; name its directory with {}", self.roots_option)))?;
            let text = self.read(&found)?;
            self.imports.push(Import { name, text });
        }
        Ok(definition.text)
    }
}

fn read_text(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_REFERENCED_BYTES as u64 + 1).read_to_end(&mut bytes));
    if read.map_err(|error| Error::schema(format_args!("cannot read {}: {error}", path.display())))? > MAX_REFERENCED_BYTES {
        return Err(invalid(path, format_args!("the file is larger than the limit of {MAX_REFERENCED_BYTES} bytes")));
    }
    decode_with_comments(&bytes, Comments::Slashes).map_err(|error| invalid(path, error))
}

fn invalid(path: &Path, problem: impl Display) -> Error {
    Error::schema(format_args!("{}: {problem}", path.display()))
}
