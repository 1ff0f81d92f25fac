//! Chooses the tables of a record. A record without a table is refused, not dropped.

use std::borrow::Cow;

use milena_connect_api::{Error, Record, Result};
use regex::Regex;

use crate::catalog::TableName;
use crate::record::Part;

pub(crate) enum Routing {
    All(Vec<TableName>),
    /// The tables whose patterns match the route.
    Matching(Selector, Vec<(TableName, Regex)>),
    /// The route is the table's name.
    Dynamic(Selector),
}

/// Where a record has its route.
pub(crate) enum Selector {
    Topic,
    Field(String),
}

impl Routing {
    /// The tables that are known beforehand.
    pub(crate) fn tables(&self) -> Vec<TableName> {
        match self {
            Self::All(tables) => tables.clone(),
            Self::Matching(_, tables) => tables.iter().map(|(name, _)| name.clone()).collect(),
            Self::Dynamic(_) => Vec::new(),
        }
    }

    pub(crate) fn route(&self, record: &Record) -> Result<Cow<'_, [TableName]>> {
        match self {
            Self::All(tables) => Ok(tables.into()),
            Self::Matching(selector, tables) => {
                let route = selector.route(record)?;
                let matching = Vec::from_iter(tables.iter().filter(|(_, pattern)| pattern.is_match(&route)).map(|(name, _)| name.clone()));
                if matching.is_empty() { Err(selector.refuse("it matches the route-regex of no table")) } else { Ok(matching.into()) }
            }
            Self::Dynamic(selector) => match TableName::parse(&selector.route(record)?.to_lowercase()) {
                Some(name) => Ok(vec![name].into()),
                None => Err(selector.refuse(&format!("expected a table: {}", TableName::RULE))),
            },
        }
    }

    /// The failure under a route field is no data error, because a skipped marker would leave its repair unpublished.
    pub(crate) fn route_end_marker(&self, marker: &Record) -> Result<Cow<'_, [TableName]>> {
        if let Self::Matching(Selector::Field(path), _) | Self::Dynamic(Selector::Field(path)) = self {
            let remedy = "replace iceberg.tables.route-field with iceberg.tables.route-by-topic=true";
            return Err(Error::config(format_args!("the end marker of a repair has no field {path}; {remedy}")));
        }
        self.route(marker)
    }
}

impl Selector {
    fn route<'a>(&self, record: &'a Record) -> Result<Cow<'a, str>> {
        let Self::Field(path) = self else { return Ok((*record.topic).into()) };
        let value = Part::of(&record.value);
        let source = if value.is_null() { Part::of(&record.key) } else { value };
        match source.at(path).filter(|part| !part.is_null()) {
            Some(part) => Ok(part.text().map_or_else(|| part.value.to_string().into(), Cow::from)),
            None if value.is_null() => {
                Err(self.refuse("the key of a tombstone lacks this route; route by topic, or drop tombstones with the transform Filter"))
            }
            None => Err(self.refuse("the route is null or missing")),
        }
    }

    fn refuse(&self, problem: &str) -> Error {
        match self {
            Self::Topic => Error::data(format_args!("the record's topic: {problem}")),
            Self::Field(path) => Error::data(format_args!("field {path}: {problem}")),
        }
    }
}
