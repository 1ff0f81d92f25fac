//! Keeps an upgraded broker on its data.
//!
//! Earlier releases ignored `KAFKA_*`, let the built-in `log.dirs` beat `log.dir`, and decoded a file in a single encoding.
//! Unchanged input can therefore name another directory today, where the broker would create an empty cluster.

use std::path::{Path, PathBuf};

use super::{Notice, Sources};
use crate::environment::Names;
use crate::properties::Properties;
use crate::{BrokerConfig, encoding};

/// The options that tie a node to its data.
const IDENTITY: [&str; 7] =
    ["log.dirs", "log.dir", "metadata.log.dir", "cordoned.log.dirs", "node.id", "broker.id", "controller.quorum.voters"];

/// Restores the earlier reading of the [`IDENTITY`] options if only that reading finds the node's data.
///
/// `current`: the result of loading `properties`. Returns whether `properties` changed.
pub(super) fn protect(
    sources: &Sources<'_>,
    current: &BrokerConfig,
    properties: &mut Properties,
    read_meta: impl Fn(&Path) -> Option<Properties>,
    notices: &mut Vec<Notice>,
) -> bool {
    let Some(legacy_properties) = legacy_properties(sources) else { return false };
    let changed: Vec<&str> = IDENTITY.into_iter().filter(|name| properties.get(name) != legacy_properties.get(name)).collect();
    if changed.is_empty() {
        return false;
    }
    // Input that earlier releases refused cannot belong to a running deployment.
    let Ok(legacy) = BrokerConfig::load(&legacy_properties).map(|loaded| loaded.config) else { return false };
    let Some(meta) = read_meta(&legacy.metadata_log_dir) else { return false };

    // Directories are compared by their `meta.properties`, so that two paths to one directory are equal.
    let in_use: Vec<Properties> = directories(current).filter_map(|path| read_meta(path)).collect();
    let unused = directories(&legacy).find(|path| read_meta(path).is_some_and(|meta| !in_use.contains(&meta)));
    let loses_data = match read_meta(&current.metadata_log_dir) {
        None => true,
        Some(found) => found == meta && (unused.is_some() || current.node_id != legacy.node_id),
    };
    if !loses_data || meta.get("node.id") != Some(&legacy.node_id.to_string()) {
        notices.extend(unused.map(|directory| Notice::ExistingDataUnused { directory: directory.clone() }));
        return false;
    }

    let ignored: Vec<String> = changed.iter().filter_map(|name| Some(format!("{name}={}", properties.get(name)?))).collect();
    let directory = unused.unwrap_or(&legacy.metadata_log_dir).clone();
    notices.retain(|notice| !matches!(notice, Notice::VariableApplied { name, .. } if changed.contains(&name.as_str())));
    notices.push(Notice::ExistingDataKept { directory, node_id: legacy.node_id, ignored: ignored.join(", ") });
    let restored = legacy_properties.iter().filter(|(name, _)| changed.contains(name));
    *properties = properties.iter().filter(|(name, _)| !changed.contains(name)).chain(restored).collect();
    true
}

fn legacy_properties(sources: &Sources<'_>) -> Option<Properties> {
    let mut properties = match sources.file {
        None => BrokerConfig::without_file(),
        Some(bytes) => Properties::parse_text(&encoding::as_one_encoding(bytes)).ok()?,
    };
    let names = Names::new(&properties, sources.environment);
    sources.apply_overrides(&mut properties, &names).ok()?;
    Some(properties)
}

fn directories(config: &BrokerConfig) -> impl Iterator<Item = &PathBuf> {
    config.log_dirs.iter().chain([&config.metadata_log_dir])
}
