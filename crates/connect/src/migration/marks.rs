//! The marks with which earlier releases recorded a connector's output.

use serde::Deserialize;
use serde_json::{Value as Json, json};

/// The value of `output-version-<name>` in the config topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) struct OutputRecord {
    /// 1 is the output of release 0.2.0, and 2 is today's. `None` if the stored state fitted both.
    pub(super) version: Option<u32>,
    /// Whether a sink has the paths and names of 0.2.0.
    #[serde(rename = "legacy")]
    pub(super) is_legacy: Option<bool>,
    /// Whether a sink lets the database round values.
    #[serde(default)]
    pub(super) rounds: bool,
}

/// The words that earlier releases added to the stamps of a sink's offsets.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamps {
    /// `legacy`
    pub(super) is_legacy: bool,
    /// `output=1`
    pub(super) may_have_first_output: bool,
}

impl OutputRecord {
    /// That of a new or a migrated connector.
    pub(crate) const MIGRATED: Self = Self { version: Some(2), is_legacy: Some(false), rounds: false };

    /// Whether it has a mark that no task has migrated yet.
    pub(crate) fn is_pending(self) -> bool {
        self.version != Some(2) || self.is_legacy == Some(true) || self.rounds
    }

    pub(crate) fn to_json(self) -> Json {
        json!({ "version": self.version, "legacy": self.is_legacy, "rounds": self.rounds })
    }
}

impl Stamps {
    /// `None` if no `metadata` of an offset is a stamp.
    pub(super) fn of<'a>(metadata: impl Iterator<Item = &'a str>) -> Option<Self> {
        let stamps = Vec::from_iter(metadata.filter(|text| text.split(' ').next() == Some("milena")));
        let has = |wanted: &str| stamps.iter().flat_map(|stamp| stamp.split(' ')).any(|word| word == wanted);
        (!stamps.is_empty()).then(|| Self { is_legacy: has("legacy"), may_have_first_output: has("output=1") })
    }
}
