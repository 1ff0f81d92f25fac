//! Converts what earlier releases have stored for a connector, before the connector runs.
//!
//! Releases up to 0.11.0 kept some connectors on the output of 0.2.0, which they called output version 1. This module turns the marks
//! that they left into options. Where no option keeps the output, the tasks fail until the operator accepts the change.
//!
//! Invariants
//! - M1: only a mark counts as evidence. An offset without a stamp is none, because Java and `--reset-offsets` leave the same.
//! - M2: in a config topic, a connector has a record before its tasks are planned, because the earlier tasks are evidence.
//! - M3: a mark lasts until its option has another value, and no task of a marked connector runs without that option.
//!
//! Not here: capture's offsets and the SQL sink's ledger, which `milena-connect-database` converts.
//!
//! Reading order: `marks` (what was stored), `decision`, this file. `stages` is for `milena copy`.

mod decision;
mod marks;
#[cfg(feature = "copy")]
pub(crate) mod stages;

use std::future::pending;

use serde_json::json;

pub(crate) use self::decision::OUTPUT_VERSION;
use self::decision::{Addition, Obstacle, decide, remaining};
pub(crate) use self::marks::OutputRecord;
use self::marks::Stamps;
use crate::runtime::Shared;
use crate::runtime::offsets::sink_offsets;
use crate::runtime::setup::Setup;
use crate::storage::configs::{ConfigState, FINGERPRINT, connector_entry, output_entry};
use crate::{Error, Json, Result, SourceOffsets};

/// In a standalone worker's offsets, the name under which the sources of an unknown version are listed.
const UNDECIDED_SOURCES: &str = "__milena.undecided";

/// Stores the evidence about a connector that has no record yet (M2).
pub(crate) async fn before_planning(shared: &Shared, setup: &Setup) -> Result<()> {
    let name = setup.name();
    if shared.configs.topic().is_none() || shared.configs.read(|state| state.output(name).is_some()) {
        return Ok(());
    }
    let stamps = stamps(shared, setup).await?;
    let _turn = shared.take_turn().await?;
    let evidence = shared.configs.read(|state| state.output(name).is_none().then(|| evidence(state, name, stamps)));
    match evidence {
        Some(record) => shared.configs.apply(&[output_entry(name, Some(record))]).await,
        None => Ok(()),
    }
}

/// Migrates the connector of a task that was planned in `generation`. Fails if its output would change.
///
/// It does not return if the task's options are outdated by then, because the supervisor is about to stop such a task.
pub(crate) async fn before_task(shared: &Shared, setup: &Setup, generation: i64) -> Result<()> {
    if shared.configs.topic().is_none() {
        return check_standalone(shared, setup).await;
    }
    let name = setup.name();
    let stamps = stamps(shared, setup).await?;
    let is_current = |state: &ConfigState| state.current_tasks(name).is_some_and(|tasks| tasks.generation == generation);
    let is_migrated = shared.configs.read(|state| evidence(state, name, stamps) == OutputRecord::MIGRATED && state.output(name).is_some());
    if is_migrated {
        decide(setup, OutputRecord::MIGRATED)?;
    } else {
        let _turn = shared.take_turn().await?;
        if shared.configs.read(is_current) {
            migrate(shared, setup, stamps).await?;
        }
    }
    if shared.configs.read(is_current) { Ok(()) } else { pending().await }
}

/// Replaces the `error` about invalid options with the upgrade step, if the connector has a value that no longer exists.
pub(crate) fn explain(setup: &Setup, error: Error) -> Error {
    decide(setup, OutputRecord::MIGRATED).err().map_or(error, Error::from)
}

/// Needs the turn, and a `setup` that has the stored options.
async fn migrate(shared: &Shared, setup: &Setup, stamps: Option<Stamps>) -> Result<()> {
    let name = setup.name();
    let stored = shared.configs.read(|state| state.output(name));
    let evidence = shared.configs.read(|state| evidence(state, name, stamps));
    let additions = decide(setup, evidence)?;
    let mut entries = Vec::new();
    if !additions.is_empty() {
        let mut config = shared.connector_config(name)?;
        config.extend(additions.iter().map(|addition| (addition.option.to_owned(), addition.value.to_owned())));
        entries.push(connector_entry(name, Some(&config)));
    }
    let remaining = remaining(setup, evidence);
    if stored != Some(remaining) {
        entries.push(output_entry(name, Some(remaining)));
    }
    // The new options make the supervisor stop this task, so a line after the write might never be logged.
    for Addition { option, value, .. } in additions {
        tracing::warn!(option, value, "connector_option_added");
    }
    if entries.is_empty() { Ok(()) } else { shared.configs.apply(&entries).await }
}

/// A standalone worker stores no connectors, and cannot change their files.
async fn check_standalone(shared: &Shared, setup: &Setup) -> Result<()> {
    let stamps = stamps(shared, setup).await?.unwrap_or_default();
    let partition = json!({ "connector": setup.name() });
    let is_listed = setup.plugin.is_source() && shared.offsets.read(UNDECIDED_SOURCES).await?.get(&partition).is_some();
    // A reset of the offsets has made it a new connector.
    let is_undecided = is_listed && !shared.offsets.read(setup.name()).await?.is_empty();
    let version = if stamps.may_have_first_output || is_undecided { None } else { Some(2) };
    let evidence = OutputRecord { version, is_legacy: Some(stamps.is_legacy), rounds: false };
    if let Some(addition) = decide(setup, evidence)?.pop() {
        return Err(Obstacle::UnsetOption(addition).into());
    }
    if is_listed {
        let mut removal = SourceOffsets::default();
        removal.set(partition, Json::Null);
        shared.offsets.write(UNDECIDED_SOURCES, &removal).await?;
    }
    Ok(())
}

/// What a config topic and the `stamps` say about a connector.
fn evidence(state: &ConfigState, name: &str, stamps: Option<Stamps>) -> OutputRecord {
    // Only Milena writes the fingerprint, and since 0.4.0 it also writes a record.
    let has_own_tasks = state.task_configs(name).iter().any(|task| task.contains_key(FINGERPRINT));
    match (state.output(name), stamps) {
        (Some(record), Some(stamps)) if stamps.is_legacy => OutputRecord { is_legacy: Some(true), ..record },
        (Some(record), _) => record,
        // Release 0.3.0 wrote stamps but no record, and let the database round.
        (None, Some(stamps)) => {
            let version = if stamps.may_have_first_output { None } else { Some(2) };
            OutputRecord { version, is_legacy: Some(stamps.is_legacy), rounds: true }
        }
        (None, None) if has_own_tasks => OutputRecord { version: None, is_legacy: None, rounds: true },
        (None, None) => OutputRecord::MIGRATED,
    }
}

/// `None` for a source, and if no offset has a stamp.
async fn stamps(shared: &Shared, setup: &Setup) -> Result<Option<Stamps>> {
    if setup.plugin.is_source() {
        return Ok(None);
    }
    let offsets = sink_offsets(shared, setup).await?;
    Ok(Stamps::of(offsets.values().map(|offset| offset.metadata.as_str())))
}

impl From<Obstacle> for Error {
    /// It is no data error, so `errors.tolerance` skips no record for it.
    fn from(obstacle: Obstacle) -> Self {
        Self::config(obstacle)
    }
}
