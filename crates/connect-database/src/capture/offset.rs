//! What a source stores as its offset, and how it reads the offsets of the first release and of Debezium.

use std::sync::{Arc, Mutex, PoisonError};

use milena_connect_api::support::OutputVersion;
use milena_connect_api::{Config, Error, Json, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Position;
use super::copies::StoredCopies;
use super::progress::{Progress, Replay};
use super::selection::StoredSelection;
use super::signal::Agenda;
use super::topics::StoredTopics;
use super::transaction::Counts;

const UUID_MODE: &str = "uuid.handling.mode";
/// The member that tells `Format::Debezium` from `Format::BinaryUuids`. The release that wrote the latter ignores it.
const UUID_MEMBER: &str = "uuid";

/// The layout of keys and values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    #[default]
    Debezium,
    /// That of the first release with change capture. A connector keeps it, because other keys would go to other partitions.
    Legacy,
    /// Debezium's, except that MariaDB's `UUID` is bytes. It is stored as `debezium` without the member `uuid`.
    #[serde(skip)]
    BinaryUuids,
}

/// Offsets have only primitive members, so each part besides the position is stored as JSON text.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Offset<P> {
    pub(super) position: P,
    pub(super) format: Format,
    /// Until the snapshot is complete.
    pub(super) snapshot: Option<Progress>,
    /// Within a transaction whose BEGIN record is sent.
    pub(super) transaction: Option<Counts>,
    pub(super) agenda: Agenda,
    /// See [`Definitions`].
    pub(super) definitions: Option<Arc<str>>,
    pub(super) selection: Option<StoredSelection>,
    pub(super) copies: Option<StoredCopies>,
    pub(super) topics: StoredTopics,
}

/// The source's latest description of the captured tables. Each offset has it, so that the next run notices the DDL in between.
#[derive(Default)]
pub(crate) struct Definitions(Mutex<Option<Arc<str>>>);

impl Definitions {
    pub(crate) fn get(&self) -> Option<Arc<str>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set(&self, summary: Option<Arc<str>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = summary;
    }
}

impl Format {
    /// `stored` is the format of the records so far.
    pub(super) fn choose(config: &Config, stored: Option<Self>) -> Result<Self> {
        let version = OutputVersion::of(config);
        let is_chosen = stored.is_some() || config.is("record.format", "legacy") || config.is("record.format", "debezium");
        if version == OutputVersion::Unknown && !is_chosen {
            return Err(OutputVersion::undecided("the schemas of change events (1 makes every field optional, and 2 follows Debezium)"));
        }
        let default = if version == OutputVersion::First { Self::Legacy } else { Self::Debezium };
        let format = match stored.unwrap_or(default) {
            _ if config.is("record.format", "legacy") => Self::Legacy,
            Self::Legacy if config.is("record.format", "debezium") => Self::Debezium,
            stored => stored,
        };
        match format {
            // The keys would differ from Debezium's in the order of a decimal's parameters.
            Self::Debezium | Self::BinaryUuids if version == OutputVersion::First => {
                Err(Error::config("Debezium's record format needs milena.output.version=2"))
            }
            Self::Legacy if config.is(UUID_MODE, "string") => Err(Error::config("uuid.handling.mode=string needs record.format=debezium")),
            Self::BinaryUuids if config.is(UUID_MODE, "string") => Ok(Self::Debezium),
            Self::Debezium if config.is(UUID_MODE, "bytes") => Ok(Self::BinaryUuids),
            format => Ok(format),
        }
    }
}

impl<P: Position> Offset<P> {
    pub(super) fn new(position: P, format: Format, snapshot: Option<Progress>) -> Self {
        Self {
            position,
            format,
            snapshot,
            transaction: None,
            agenda: Agenda::default(),
            definitions: None,
            selection: None,
            copies: None,
            topics: Vec::new(),
        }
    }

    pub(super) fn parse(json: &Json) -> Result<Self> {
        Self::read(json).map_err(|error| Error::config(format_args!("invalid offset {json}: {error}")))
    }

    /// Only the first release stored legacy offsets without their format.
    pub(super) fn output_version(json: &Json) -> OutputVersion {
        match Self::read(json) {
            Ok(offset) if offset.format == Format::Legacy && json.get("format").is_none() => OutputVersion::First,
            _ => OutputVersion::Second,
        }
    }

    pub(super) fn to_json(&self) -> Result<Json> {
        let write = || -> serde_json::Result<Json> {
            let mut json = serde_json::to_value(&self.position)?;
            json["format"] = serde_json::to_value(if self.format == Format::BinaryUuids { Format::Debezium } else { self.format })?;
            if P::HAD_BINARY_UUIDS && self.format == Format::Debezium {
                json[UUID_MEMBER] = "string".into();
            }
            let members = [
                ("snapshot", self.snapshot.as_ref().map(serde_json::to_string)),
                ("transaction", self.transaction.as_ref().map(serde_json::to_string)),
                ("signals", (self.agenda != Agenda::default()).then(|| serde_json::to_string(&self.agenda))),
                ("selection", self.selection.as_ref().map(serde_json::to_string)),
                ("copies", self.copies.as_ref().map(serde_json::to_string)),
                ("topics", (!self.topics.is_empty()).then(|| serde_json::to_string(&self.topics))),
                ("definitions", self.definitions.as_deref().map(|summary| Ok(summary.to_owned()))),
            ];
            for (name, text) in members {
                if let Some(text) = text {
                    json[name] = text?.into();
                }
            }
            Ok(json)
        };
        write().map_err(Error::failed)
    }

    fn read(json: &Json) -> Result<Self> {
        let format = Option::<Format>::deserialize(&json["format"]).map_err(Error::config)?;
        if format.is_none()
            && let Some(position) = P::of_debezium(json)?
        {
            // Debezium cannot resume a snapshot either, and its rows may have been deleted since.
            let is_copying = !matches!(json["snapshot"], Json::Null | Json::Bool(false))
                && !json["snapshot"].as_str().is_some_and(|kind| kind.eq_ignore_ascii_case("incremental") || kind == "false")
                && json["snapshot_completed"] != true;
            let snapshot = is_copying.then(|| Progress::new(Replay::Everything));
            return Ok(Self { agenda: Agenda::of_debezium(json), ..Self::new(position, Format::Debezium, snapshot) });
        }
        let has_binary_uuids = P::HAD_BINARY_UUIDS && format == Some(Format::Debezium) && json.get(UUID_MEMBER).is_none();
        let unmarked = if json.get(P::LEGACY_MEMBER).is_some() { Format::Legacy } else { Format::Debezium };
        Ok(Self {
            position: P::deserialize(json).map_err(Error::config)?,
            format: if has_binary_uuids { Format::BinaryUuids } else { format.unwrap_or(unmarked) },
            snapshot: member(json, "snapshot")?,
            transaction: member(json, "transaction")?,
            agenda: member(json, "signals")?.unwrap_or_default(),
            definitions: json["definitions"].as_str().map(Arc::from),
            selection: member(json, "selection")?,
            copies: member(json, "copies")?,
            topics: member(json, "topics")?.unwrap_or_default(),
        })
    }
}

/// Makes `settings` name the topics as the task does that has stored `offset`.
#[cfg(all(feature = "mysql", feature = "postgres"))]
pub(crate) fn restore_topics(settings: &super::Settings, offset: &Json) -> Result<()> {
    settings.restore_topics(member(offset, "topics")?.unwrap_or_default(), member(offset, "copies")?.as_ref());
    Ok(())
}

/// The tables for which the task that has stored `offset` has yet to send an end marker.
#[cfg(all(feature = "mysql", feature = "postgres"))]
pub(crate) fn staged_tables(offset: &Json) -> Result<std::collections::BTreeSet<super::table::TableName>> {
    Ok(member::<StoredCopies>(offset, "copies")?.unwrap_or_default().into_staged())
}

fn member<T: DeserializeOwned>(json: &Json, name: &str) -> Result<Option<T>> {
    let text = Option::<String>::deserialize(&json[name]).map_err(Error::config)?;
    text.as_deref().map(serde_json::from_str).transpose().map_err(Error::config)
}
