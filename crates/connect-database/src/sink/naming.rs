//! Derives the name of a record's table.

use std::fmt;

use milena_connect_api::{Config, Error, Result, Struct, Value};

use super::options::Vendor;

/// The whole format of [`NameFormat::Source`].
pub(crate) const SOURCE_FORMAT: &str = "${source}";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Target {
    /// A schema of PostgreSQL or a database of MySQL; `None` for the connection's default.
    pub(crate) namespace: Option<String>,
    pub(crate) table: String,
}

pub(super) enum NameFormat {
    /// The parts of the format before and after its first dot. Dots in a substituted value become underscores, so a record cannot
    /// choose another schema than the format allows.
    Debezium(Target),
    /// The name is split at its dots after `${topic}` has been replaced.
    Confluent(String),
    /// See [`Target::of_source`].
    Source,
}

/// What happens to upper-case letters in PostgreSQL, which folds the names that a JDBC sink does not quote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Case {
    Exact,
    Folded,
    /// As `Folded`, but a table with the exact name wins, because it may be in use.
    Unspecified,
}

impl NameFormat {
    pub(super) fn option(vendor: Vendor, config: &Config) -> &'static str {
        let has_newer = vendor == Vendor::Debezium && config.get("collection.name.format").is_some();
        if has_newer { "collection.name.format" } else { "table.name.format" }
    }

    pub(super) fn new(vendor: Vendor, config: &Config) -> Result<Self> {
        let option = Self::option(vendor, config);
        let format = config.get(option).unwrap_or("${topic}");
        if format == SOURCE_FORMAT && vendor == Vendor::Debezium {
            return Ok(Self::Source);
        }
        let is_known = |name: &str| name == "topic" || vendor == Vendor::Debezium && name.starts_with("source.");
        if !format.split("${").skip(1).all(|part| part.split_once('}').is_some_and(|(name, _)| is_known(name))) {
            let variables = vendor.choose("variables are ${topic} or ${source.FIELD}", "only variable is ${topic}");
            return Err(config.invalid(option, format_args!("a name whose {variables}")));
        }
        // A JDBC sink passes them on as SQL. Here they would become part of the name of a second table.
        if format.contains(['"', '`']) {
            let option_for_case = vendor.choose("quote.identifiers=true", "quote.sql.identifiers=always");
            return Err(config.invalid(option, format_args!("a name without quotes; {option_for_case} keeps its case")));
        }
        if vendor == Vendor::Confluent {
            return Ok(Self::Confluent(format.to_owned()));
        }
        let mut dots = format.match_indices('.').map(|(index, _)| index);
        let dot = dots.find(|index| format[..*index].rfind("${") <= format[..*index].rfind('}'));
        let (namespace, table) = (dot.map(|dot| format[..dot].to_owned()), format[dot.map_or(0, |dot| dot + 1)..].to_owned());
        Ok(Self::Debezium(Target { namespace, table }))
    }

    /// Whether it may give the records of two topics one table. `are_namesakes` tells that their last parts are equal.
    pub(super) fn may_merge(&self, are_namesakes: bool) -> bool {
        let text = match self {
            Self::Debezium(format) => format.unquoted(),
            Self::Confluent(format) => format.clone(),
            Self::Source => return false,
        };
        !text.contains("${") || are_namesakes && !["${topic}", "${source.schema}", "${source.db}"].iter().any(|part| text.contains(part))
    }

    /// Whether it has a variable that a tombstone lacks.
    pub(super) fn needs_source(&self) -> bool {
        let Self::Debezium(format) = self else { return matches!(self, Self::Source) };
        format.namespace.iter().chain([&format.table]).any(|part| part.contains("${source."))
    }

    /// `None` if the format needs a field that `source` lacks. `catalog` is PostgreSQL's database, which may start a name of three parts.
    pub(super) fn target(&self, topic: &str, source: Option<&Struct>, catalog: Option<&str>) -> Result<Option<Target>> {
        let format = match self {
            Self::Debezium(format) => {
                let namespace = format.namespace.as_deref().map_or(Some(None), |format| expand(format, topic, source).map(Some));
                return Ok(namespace.zip(expand(&format.table, topic, source)).map(|(namespace, table)| Target { namespace, table }));
            }
            Self::Source => {
                let text = |field| if let Value::String(text) = source?.get(field)? { Some(text.as_str()) } else { None };
                return Ok(text("table").map(|table| Target::of_source(text("schema"), table, catalog.is_some())));
            }
            Self::Confluent(format) => format,
        };
        let name = format.replace("${topic}", topic);
        let (namespace, table) = match name.split('.').collect::<Vec<_>>()[..] {
            [table] => (None, table),
            [namespace, table] => (Some(namespace), table),
            [database, namespace, table] if Some(database) == catalog => (Some(namespace), table),
            _ => {
                let remedy = "set table.name.format, or shorten the topic's name with the transform RegexRouter";
                return Err(Error::failed(format_args!("the table name {name:?} has too many dots; {remedy}")));
            }
        };
        Ok(Some(Target { namespace: namespace.map(str::to_owned), table: table.to_owned() }))
    }
}

impl Case {
    pub(super) fn new(vendor: Vendor, config: &Config) -> Self {
        match vendor {
            Vendor::Debezium if config.get("quote.identifiers").is_none() => Self::Unspecified,
            Vendor::Debezium if config.flag("quote.identifiers") => Self::Exact,
            Vendor::Confluent if config.is("quote.sql.identifiers", "always") => Self::Exact,
            Vendor::Debezium | Vendor::Confluent => Self::Folded,
        }
    }
}

impl Target {
    /// The copy of a source's table. PostgreSQL's `public` becomes the default schema. A target without schemas has the others in the name.
    pub(crate) fn of_source(schema: Option<&str>, table: &str, has_schemas: bool) -> Self {
        match schema.filter(|schema| *schema != "public") {
            Some(schema) if !has_schemas => Self { namespace: None, table: format!("{schema}_{table}") },
            schema => Self { namespace: schema.map(str::to_owned), table: table.to_owned() },
        }
    }

    /// The name for a log event, with its namespace if it has one.
    pub(crate) fn unquoted(&self) -> String {
        self.namespace.as_ref().map_or_else(|| self.table.clone(), |namespace| format!("{namespace}.{}", self.table))
    }

    pub(super) fn folded(&self) -> Self {
        Self { namespace: self.namespace.as_deref().map(str::to_ascii_lowercase), table: self.table.to_ascii_lowercase() }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.namespace.iter().try_for_each(|namespace| write!(f, "{namespace:?}."))?;
        write!(f, "{:?}", self.table)
    }
}

fn expand(format: &str, topic: &str, source: Option<&Struct>) -> Option<String> {
    let mut parts = format.split("${");
    let start = parts.next()?.to_owned();
    parts.try_fold(start, |name, part| {
        let (variable, literal) = part.split_once('}')?;
        let value = match variable.strip_prefix("source.") {
            Some(field) => source?.get(field).filter(|value| **value != Value::Null)?.to_string(),
            None => topic.to_owned(),
        };
        Some(name + &value.replace('.', "_") + literal)
    })
}
