//! Decides which options keep a stored connector's output, and whether its operator must act first.

use super::marks::OutputRecord;
use crate::runtime::setup::Setup;
use crate::{Key, Kind};

pub(crate) const OUTPUT_VERSION: Key = Key::optional(
    "milena.output.version",
    Kind::Choice(&["2"]),
    "Lets a connector continue that an upgrade has stopped because its output may change.",
);

const STEPS: &str = "the upgrade steps of 0.12.0 in the changelog";
const DIALECT: Addition = Addition { option: "store.dialect", value: "original", keeps: "its paths and decimals" };
const ROUNDING: Addition = Addition { option: "inexact.fields", value: "*", keeps: "rounding values" };
/// Without transforms, these write the same under both output versions.
const UNCHANGED_CLASSES: [&str; 2] = ["org.apache.kafka.connect.mirror.", "org.apache.iceberg."];

/// An option that takes the place of a mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Addition {
    pub(super) option: &'static str,
    pub(super) value: &'static str,
    keeps: &'static str,
}

/// Why a task must not start.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(
        "this connector may have had output version 1, which no longer exists, so its keys, tombstones, dates or column types can \
         change; check its consumers, and set milena.output.version=2{}; see \"Output version 1\" in {STEPS}",
        if *.needs_dialect { ", with store.dialect=original if its objects have the paths and decimals of release 0.2.0" } else { "" }
    )]
    FirstOutput { needs_dialect: bool },
    #[error(
        "record.format=legacy no longer exists, and the keys of Debezium's format differ; let the consumers finish, and set \
         record.format=debezium; see \"Capture's legacy format\" in {STEPS}"
    )]
    LegacyFormat,
    #[error(
        "this connector needs {}={} to keep {}; add the option to its file; see \"Stored sinks\" in {STEPS}",
        .0.option, .0.value, .0.keeps
    )]
    UnsetOption(Addition),
}

/// The options to add to the connector about which there is this `evidence`.
pub(super) fn decide(setup: &Setup, evidence: OutputRecord) -> Result<Vec<Addition>, Obstacle> {
    let config = &setup.config;
    let has_option = |name: &str| setup.keys.iter().any(|key| key.name == name);
    let lacks_dialect = has_option(DIALECT.option) && config.get(DIALECT.option).is_none();
    let is_legacy = evidence.is_legacy == Some(true) || evidence.version == Some(1);
    let may_be_first = match config.get(OUTPUT_VERSION.name) {
        Some(version) => version == "1",
        None => evidence.version != Some(2) && !has_one_output(setup),
    };
    if may_be_first {
        return Err(Obstacle::FirstOutput { needs_dialect: lacks_dialect });
    }
    if has_option("record.format") && config.is("record.format", "legacy") {
        return Err(Obstacle::LegacyFormat);
    }
    let mut additions = Vec::new();
    if is_legacy && lacks_dialect {
        additions.push(DIALECT);
    }
    // A refusal of the values instead would drop their rows under `errors.tolerance=all`.
    if evidence.rounds && would_round(setup) && config.exact(ROUNDING.option).is_none() {
        additions.push(ROUNDING);
    }
    Ok(additions)
}

/// The marks to keep. A mark lasts until the operator gives its option another value, so a configuration that lacks it gets it again.
pub(super) fn remaining(setup: &Setup, evidence: OutputRecord) -> OutputRecord {
    let is_kept = |addition: Addition| setup.config.exact(addition.option).is_none_or(|value| value.trim() == addition.value);
    let has_dialect = setup.keys.iter().any(|key| key.name == DIALECT.option);
    let is_legacy = evidence.is_legacy == Some(true) || evidence.version == Some(1);
    OutputRecord {
        is_legacy: Some(is_legacy && has_dialect && is_kept(DIALECT)),
        rounds: evidence.rounds && would_round(setup) && is_kept(ROUNDING),
        ..OutputRecord::MIGRATED
    }
}

/// Whether earlier releases applied the mark `rounds` to this connector. `exact.notation` has no other effect any more.
fn would_round(setup: &Setup) -> bool {
    let config = &setup.config;
    setup.keys.iter().any(|key| key.name == "widen.columns") && !config.flag("widen.columns") && !config.flag("exact.notation")
}

fn has_one_output(setup: &Setup) -> bool {
    setup.config.list("transforms").is_empty() && UNCHANGED_CLASSES.iter().any(|package| setup.plugin.class.starts_with(package))
}
