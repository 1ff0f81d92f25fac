//! Refuses to start a node empty if its data is where release 0.1.0 put it.
//!
//! That release ignored `KAFKA_*`, let the built-in `log.dirs` beat `log.dir`, and read a whole file as Latin-1 if it was not UTF-8.
//! The same input can therefore name another directory today.

use std::path::{Path, PathBuf};

use super::{Notice, Refusal, Sources};
use crate::BrokerConfig;
use crate::environment::Names;
use crate::properties::Properties;

/// The options that tie a node to its data.
const IDENTITY: [&str; 7] =
    ["log.dirs", "log.dir", "metadata.log.dir", "cordoned.log.dirs", "node.id", "broker.id", "controller.quorum.voters"];

/// Fails if only the first release's reading of the [`IDENTITY`] options finds the node's data. `current` was loaded from `properties`.
pub(super) fn check_directories(
    sources: &Sources<'_>,
    current: &BrokerConfig,
    properties: &Properties,
    read_meta: impl Fn(&Path) -> Option<Properties>,
    notices: &mut Vec<Notice>,
) -> Result<(), Refusal> {
    let Some(first_properties) = first_properties(sources) else { return Ok(()) };
    let changed: Vec<&str> = IDENTITY.into_iter().filter(|name| properties.get(name) != first_properties.get(name)).collect();
    if changed.is_empty() {
        return Ok(());
    }
    // Input that that release refused cannot belong to a running deployment.
    let Ok(first) = BrokerConfig::load(&first_properties).map(|loaded| loaded.config) else { return Ok(()) };
    let Some(meta) = read_meta(&first.metadata_log_dir) else { return Ok(()) };

    // Directories are compared by their `meta.properties`, so that two paths to one directory are equal.
    let in_use: Vec<Properties> = directories(current).filter_map(|path| read_meta(path)).collect();
    let unused = directories(&first).find(|path| read_meta(path).is_some_and(|meta| !in_use.contains(&meta)));
    let loses_data = match read_meta(&current.metadata_log_dir) {
        None => true,
        Some(found) => found == meta && (unused.is_some() || current.node_id != first.node_id),
    };
    if !loses_data || meta.get("node.id") != Some(&first.node_id.to_string()) {
        notices.extend(unused.map(|directory| Notice::ExistingDataUnused { directory: directory.clone() }));
        return Ok(());
    }

    let directory = unused.unwrap_or(&first.metadata_log_dir).display();
    let log_dirs: Vec<String> = first.log_dirs.iter().map(|path| path.display().to_string()).collect();
    let id = first.node_id;
    let mut overrides = vec![
        format!("log.dirs={}", log_dirs.join(",")),
        format!("metadata.log.dir={}", first.metadata_log_dir.display()),
        format!("node.id={id}"),
    ];
    for name in ["cordoned.log.dirs", "controller.quorum.voters"].into_iter().filter(|name| changed.contains(name)) {
        overrides.push(format!("{name}={}", first_properties.get(name).unwrap_or_default()));
    }
    Err(Refusal(format!(
        "{directory} holds the data of node {id}, which this configuration would not use, because of {}. To use the data, add \
         `--override {}`. To start without it, move that directory, or name another one with `--override log.dirs=DIRECTORY`",
        changed.join(", "),
        overrides.join(" --override "),
    )))
}

fn first_properties(sources: &Sources<'_>) -> Option<Properties> {
    let mut properties = match sources.file {
        None => BrokerConfig::without_file(),
        Some(bytes) => match str::from_utf8(bytes) {
            Ok(text) => Properties::parse_text(text).ok()?,
            Err(_) => Properties::parse_text(&encoding_rs::mem::decode_latin1(bytes)).ok()?,
        },
    };
    let names = Names::new(&properties, sources.environment);
    sources.apply_overrides(&mut properties, &names).ok()?;
    Some(properties)
}

fn directories(config: &BrokerConfig) -> impl Iterator<Item = &PathBuf> {
    config.log_dirs.iter().chain([&config.metadata_log_dir])
}
