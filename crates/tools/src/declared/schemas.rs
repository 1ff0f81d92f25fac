//! Declared schemas: for each subject a file, its references and a compatibility level.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use milena_config::broker::REGISTRY_COMPATIBILITY_LEVEL;

use super::access::{checked_name, members};
use super::document::{Entry, Fault, Node};

const FORMATS: [&str; 3] = ["avro", "protobuf", "json"];
const KEYS: &str = "file, format, references, import_path or compatibility";
const REFERENCE_EXAMPLE: &str = r#"references = [{ name = "acme.Money", subject = "money", version = 1 }]"#;

/// By subject.
pub(crate) type DeclaredSchemas = BTreeMap<String, DeclaredSchema>;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct DeclaredSchema {
    /// Such as `shop.toml:12`.
    pub(crate) origin: String,
    /// `None` if only the level is declared.
    pub(crate) file: Option<PathBuf>,
    pub(crate) format: Option<String>,
    pub(crate) references: Vec<DeclaredReference>,
    /// The directories with the imports of a `.proto` file.
    pub(crate) import_path: Vec<PathBuf>,
    /// In capitals.
    pub(crate) compatibility: Option<String>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct DeclaredReference {
    pub(crate) name: String,
    pub(crate) subject: String,
    /// `None` for the declared file of the subject, or else its latest version.
    pub(crate) version: Option<i32>,
}

pub(super) fn parse(section: &Entry, origin: &dyn Fn(usize) -> String) -> Result<DeclaredSchemas, Fault> {
    let mut schemas = DeclaredSchemas::new();
    for table in members(section, "[schemas.SUBJECT]")? {
        let subject = checked_name(table, &table.key)?;
        if subject.starts_with(":.") && (subject.ends_with(':') || subject.matches(':').count() < 2) {
            return Err(table.fault(format!("{subject:?} is a context, and not a subject")));
        }
        schemas.insert(subject.to_owned(), DeclaredSchema::parse(table, origin(table.position))?);
    }
    Ok(schemas)
}

impl DeclaredSchema {
    /// Makes the relative paths start at `directory`.
    pub(super) fn start_paths_at(&mut self, directory: &Path) {
        for path in self.file.iter_mut().chain(&mut self.import_path) {
            *path = directory.join(&path);
        }
    }

    fn parse(table: &Entry, origin: String) -> Result<Self, Fault> {
        let mut schema = Self { origin, ..Self::default() };
        for entry in members(table, &format!("[schemas.SUBJECT], with {KEYS}"))? {
            match entry.key.as_str() {
                "file" => schema.file = Some(one(entry)?.into()),
                "format" => schema.format = Some(format(entry)?),
                "references" => schema.references = references(entry)?,
                "import_path" => schema.import_path = entry.texts()?.iter().map(PathBuf::from).collect(),
                "compatibility" => schema.compatibility = Some(level(entry)?),
                other => return Err(entry.fault(format!("unknown key `{other}`; expected {KEYS}; quote a subject that has dots"))),
            }
        }
        let describes_file = schema.format.is_some() || !schema.references.is_empty() || !schema.import_path.is_empty();
        if schema.file.is_none() && (describes_file || schema.compatibility.is_none()) {
            return Err(table.fault(r#"the subject needs a file, as in file = "order.avsc""#.to_owned()));
        }
        Ok(schema)
    }
}

fn one(entry: &Entry) -> Result<&str, Fault> {
    match &entry.value {
        Node::Text(text) if !text.is_empty() => Ok(text),
        _ => Err(entry.fault(format!("`{}` must be a string that is not empty", entry.key))),
    }
}

fn format(entry: &Entry) -> Result<String, Fault> {
    let text = one(entry)?;
    let known = FORMATS.into_iter().find(|name| name.eq_ignore_ascii_case(text.trim()));
    known.map(str::to_owned).ok_or_else(|| entry.fault(format!("format {text:?}: expected avro, protobuf or json")))
}

fn level(entry: &Entry) -> Result<String, Fault> {
    let text = one(entry)?;
    let checked = REGISTRY_COMPATIBILITY_LEVEL.row.parse(text.trim());
    checked.map(|_| text.trim().to_uppercase()).map_err(|error| entry.fault(format!("compatibility {text:?}: {error}")))
}

/// A bare name is also the name of its subject.
fn references(list: &Entry) -> Result<Vec<DeclaredReference>, Fault> {
    let bare = |name: &String| Ok(DeclaredReference { name: checked_name(list, name)?.to_owned(), subject: name.clone(), version: None });
    let references: Vec<DeclaredReference> = match &list.value {
        Node::Tables(tables) => tables.iter().map(reference).collect(),
        Node::Table(_) => Err(list.fault(format!("`references` must be a list, as in {REFERENCE_EXAMPLE}"))),
        Node::Text(_) | Node::Strings(_) => list.texts()?.iter().map(bare).collect(),
    }?;
    let mut names = BTreeSet::new();
    if let Some(repeated) = references.iter().find(|reference| !names.insert(&reference.name)) {
        return Err(list.fault(format!("the reference {} is listed twice", repeated.name)));
    }
    Ok(references)
}

fn reference(table: &Entry) -> Result<DeclaredReference, Fault> {
    let mut name = None;
    let mut subject = None;
    let mut version = None;
    for entry in members(table, REFERENCE_EXAMPLE)? {
        match entry.key.as_str() {
            "name" => name = Some(checked_name(entry, one(entry)?)?),
            "subject" => subject = Some(checked_name(entry, one(entry)?)?),
            "version" => {
                let number = one(entry)?.trim().parse().ok().filter(|number| *number > 0);
                let problem = "`version` must be a number from 1; omit it for the subject's declared file or latest version";
                version = Some(number.ok_or_else(|| entry.fault(problem.to_owned()))?);
            }
            other => return Err(entry.fault(format!("unknown key `{other}` in a reference; expected name, subject or version"))),
        }
    }
    let name = name.ok_or_else(|| table.fault(format!("a reference needs a name, as in {REFERENCE_EXAMPLE}")))?;
    Ok(DeclaredReference { name: name.to_owned(), subject: subject.unwrap_or(name).to_owned(), version })
}
