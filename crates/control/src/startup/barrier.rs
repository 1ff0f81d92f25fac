//! Keeps a release from starting on a node that uses a feature which the release lacks (`engine/metadata/gates`).
//!
//! The `meta.properties` of the metadata directory lists the features. It also has a version that Kafka refuses before it changes anything:
//!
//! ```text
//! version=2 (needs a later release of Milena; do not edit or restore this file)
//! milena.features=milena.link.version:1,milena.tier.version:1
//! ```
//!
//! The remark is part of the value because a program that refuses the version prints it. The list only grows, since a node that starts
//! sees older metadata first.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use milena_config::properties::Properties;
use milena_engine::metadata::{GATES, Gate, Image};
use milena_node::runtime::image::Published;
use milena_os::Os;
use milena_os::disk::Disk;
use milena_support::ByInsert;

use crate::startup::lifecycle::{HomeError, META};

pub(super) const VERSION: &str = "2";
const REMARK: &str = "(needs a later release of Milena; do not edit or restore this file)";
const FEATURES: &str = "milena.features";

/// The level of each feature that a release must have, by name.
type Required = BTreeMap<String, i16>;

fn required_by(image: &Image) -> Required {
    // A later release may have finalized a level that this one does not know.
    let mut required = Required::new();
    raise(&mut required, image.features().filter(|(name, _)| name.starts_with("milena.")));
    required
}

fn raise<'a>(required: &mut Required, levels: impl IntoIterator<Item = (&'a str, i16)>) {
    for (name, level) in levels {
        let known = required.entry(name.to_owned()).or_default();
        *known = level.max(*known);
    }
}

fn listed(properties: &Properties) -> Result<Required, String> {
    let Some(text) = properties.get(FEATURES) else { return Ok(Required::new()) };
    let feature = |item: &str| {
        let (name, level) = item.trim().split_once(':')?;
        Some((name.to_owned(), level.parse().ok()?))
    };
    text.split(',')
        .map(feature)
        .collect::<Option<Vec<_>>>()
        .map(ByInsert::by_insert)
        .ok_or_else(|| format!("{FEATURES}={text}, which is not a list of NAME:LEVEL"))
}

fn gate_of(name: &str, level: i16) -> Option<&'static Gate> {
    GATES.iter().find(|gate| gate.feature == name && gate.level == level)
}

/// Refuses a `meta.properties` that lists a feature which this release lacks.
pub(super) fn check(path: &Path, properties: &Properties) -> Result<(), HomeError> {
    let required = listed(properties).map_err(|reason| HomeError::Meta { path: path.to_owned(), reason })?;
    match required.into_iter().find(|(name, level)| gate_of(name, *level).is_none()) {
        Some((name, level)) => Err(HomeError::LaterRelease { path: path.to_owned(), name, level }),
        None => Ok(()),
    }
}

/// Replaces the version and the list, and keeps every other line.
fn rewrite(disk: &Disk, path: &Path, bytes: &[u8], required: &Required) -> io::Result<()> {
    let mut text = if required.is_empty() {
        "version=1\n".to_owned()
    } else {
        let list: Vec<String> = required.iter().map(|(name, level)| format!("{name}:{level}")).collect();
        format!("version={VERSION} {REMARK}\n{FEATURES}={}\n", list.join(","))
    };
    let properties = Properties::parse(bytes).map_err(io::Error::other)?;
    let is_of_zookeeper = properties.get("version") == Some("0");
    for (name, value) in properties.iter().filter(|(name, _)| !["version", FEATURES].contains(name)) {
        let name = if is_of_zookeeper && name == "broker.id" { "node.id" } else { name };
        text.push_str(&format!("{name}={}\n", escaped(value)));
    }
    disk.write_atomically(path, text.as_bytes())
}

/// A cluster ID can be any text.
fn escaped(value: &str) -> String {
    let plain = |unit: u16| u8::try_from(unit).ok().filter(|byte| byte.is_ascii_graphic() && *byte != b'\\');
    value.encode_utf16().map(|unit| plain(unit).map_or_else(|| format!("\\u{unit:04x}"), |byte| char::from(byte).to_string())).collect()
}

/// Adds `needed` to the list in the file at `path`.
fn mark(disk: &Disk, path: &Path, needed: &Required) -> io::Result<()> {
    let bytes = disk.read(path)?;
    let properties = Properties::parse(&bytes).map_err(io::Error::other)?;
    let before = listed(&properties).map_err(io::Error::other)?;
    let mut required = before.clone();
    raise(&mut required, needed.iter().map(|(name, level)| (name.as_str(), *level)));
    if required != before {
        rewrite(disk, path, &bytes, &required)?;
        tracing::debug!(file = %path.display(), features = ?required, "earlier_releases_barred");
    }
    Ok(())
}

/// Keeps the list in `directory` current. Subscribe before anything that acts on a feature does.
pub(crate) fn follow(os: &Os, directory: &Path, published: &Published) {
    let (disk, path) = (os.disk.clone(), directory.join(META));
    let (mut marked, mut has_failed) = (Required::new(), false);
    published.subscribe(Box::new(move |image, delta| {
        if !delta.features && !has_failed {
            return;
        }
        let needed = required_by(image);
        if needed == marked {
            return;
        }
        let result = mark(&disk, &path, &needed);
        has_failed = result.is_err();
        match result {
            Ok(()) => marked = needed,
            Err(error) => {
                let hint = "an earlier release could start on this node and lose records; the node tries again at the next metadata change";
                tracing::error!(file = %path.display(), %error, hint, "earlier_releases_not_barred");
            }
        }
    }));
}

/// Removes the list from the file at `path`. Returns whether it had one.
pub(super) fn unmark(disk: &Disk, path: &Path) -> io::Result<bool> {
    let bytes = disk.read(path)?;
    let is_marked = Properties::parse(&bytes).map_err(io::Error::other)?.get(FEATURES).is_some();
    if is_marked {
        rewrite(disk, path, &bytes, &Required::new())?;
    }
    Ok(is_marked)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use milena_config::BrokerConfig;
    use milena_engine::types::BrokerId;

    use super::*;
    use crate::startup::lifecycle::{self, Home};

    fn formatted() -> (Os, BrokerConfig, PathBuf) {
        let (os, config) = (Os::in_memory(), BrokerConfig::default());
        drop(Home::open(&os, &config).unwrap());
        let path = config.metadata_log_dir.join(META);
        (os, config, path)
    }

    fn property(os: &Os, path: &Path, name: &str) -> String {
        Properties::parse(&os.disk.read(path).unwrap()).unwrap().get(name).unwrap().to_owned()
    }

    #[test]
    fn a_marked_node_opens_and_the_mark_can_be_removed() {
        for gate in GATES {
            let (os, config, path) = formatted();
            let cluster_id = property(&os, &path, "cluster.id");
            mark(&os.disk, &path, &[(gate.feature.to_owned(), gate.level)].into()).unwrap();
            assert!(!["0", "1"].contains(&property(&os, &path, "version").as_str()), "Kafka accepts only these");
            let home = Home::open(&os, &config).unwrap();
            assert_eq!(home.cluster_id, cluster_id);
            drop(home);
            assert!(unmark(&os.disk, &path).unwrap());
            assert_eq!(property(&os, &path, "version"), "1");
            assert!(!unmark(&os.disk, &path).unwrap());
        }
    }

    #[test]
    fn a_feature_of_a_later_release_is_refused() {
        for (name, level) in [("milena.tier.version", 99), ("milena.later.version", 1)] {
            let (os, config, path) = formatted();
            mark(&os.disk, &path, &[(name.to_owned(), level)].into()).unwrap();
            assert!(matches!(Home::open(&os, &config), Err(HomeError::LaterRelease { .. })), "{name}");
        }
    }

    #[test]
    fn a_mark_keeps_the_other_properties() {
        let (os, _, path) = formatted();
        os.disk.write_atomically(&path, b"#Kafka\r\nversion=0\r\nbroker.id=1\r\ncluster.id=\\ a\\\\b \\u00e9\r\n").unwrap();
        mark(&os.disk, &path, &[("milena.tier.version".to_owned(), 1)].into()).unwrap();
        let meta = lifecycle::read_meta(&os, path.parent().unwrap(), BrokerId(1)).unwrap().unwrap();
        assert_eq!(meta.cluster_id, " a\\b é");
    }
}
