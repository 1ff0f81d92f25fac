//! Keeps a release from starting on a node that uses a feature which the release lacks (`engine/metadata/gates`).
//!
//! The `meta.properties` of the metadata directory lists the features, and has a version that every earlier release refuses before it
//! changes anything:
//!
//! ```text
//! version=2 (needs a later release of Milena; do not edit or restore this file)
//! milena.features=milena.link.version:1,milena.tier.version:1
//! ```
//!
//! The remark is part of the value because earlier releases print that value, and then advise restoring the file. The list only grows,
//! since a node that starts sees older metadata first.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use milena_config::BrokerConfig;
use milena_config::properties::Properties;
use milena_engine::metadata::{ConfigKind, GATES, Gate, Image};
use milena_engine::types::BrokerId;
use milena_os::Os;
use milena_os::disk::Disk;

use crate::controller::store::stored_image;
use crate::runtime::image::Published;
use crate::startup::lifecycle::{self, HomeError, META};

pub(super) const VERSION: &str = "2";
const REMARK: &str = "(needs a later release of Milena; do not edit or restore this file)";
const FEATURES: &str = "milena.features";
/// These releases refuse any marked node. Later ones read the list themselves.
const RELEASES_WITHOUT_MARKS: [&str; 2] = ["0.2.0", "0.3.0"];

/// The level of each feature that a release must have, by name.
type Required = BTreeMap<String, i16>;

fn required_by(image: &Image) -> Required {
    // A later release may have finalized a level that this one does not know.
    let finalized = image.features().filter(|(name, _)| name.starts_with("milena."));
    let mut required = Required::new();
    raise(&mut required, finalized.chain(image.gates_in_use().map(|gate| (gate.feature, gate.level))));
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
    text.split(',').map(feature).collect::<Option<_>>().ok_or_else(|| format!("{FEATURES}={text}, which is not a list of NAME:LEVEL"))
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
        tracing::info!(file = %path.display(), features = ?required, "earlier_releases_barred");
    }
    Ok(())
}

/// Keeps the list in `directory` current. Subscribe before anything that acts on a feature does.
pub(crate) fn follow(os: &Os, directory: &Path, published: &Published) {
    let (disk, path) = (os.disk.clone(), directory.join(META));
    let (mut marked, mut has_failed) = (Required::new(), false);
    published.subscribe(Box::new(move |image, delta| {
        let may_change = delta.features || delta.configs.iter().any(|resource| resource.kind == ConfigKind::Topic);
        if !may_change && !has_failed {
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

/// Why a node cannot be prepared for an earlier release.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DowngradeError {
    #[error("release {release} lacks {title}, which this node has used, and could lose its records; nothing was changed")]
    Lacks { release: String, title: String },
    #[error("{} is not formatted", path.display())]
    NotFormatted { path: PathBuf },
    #[error(transparent)]
    Home(#[from] HomeError),
}

/// Lets `release` start on a stopped node, if it has every feature that the node has used. Returns whether the node barred it.
///
/// The next start of this release marks the node again.
pub fn allow_downgrade(os: &Os, config: &BrokerConfig, release: &str) -> Result<bool, DowngradeError> {
    // Release 0.4.0 knew 0.3.0 only by its commit.
    let release = if release == "afcace05" { "0.3.0" } else { release };
    let directory = &config.metadata_log_dir;
    if lifecycle::read_meta(os, directory, BrokerId(config.node_id))?.is_none() {
        return Err(DowngradeError::NotFormatted { path: directory.clone() });
    }
    let _lock = os.disk.lock(directory).map_err(HomeError::from)?;
    let path = directory.join(META);
    let failed = |source| HomeError::Io { path: path.clone(), source };
    let bytes = os.disk.read(&path).map_err(failed)?;
    let properties = Properties::parse(&bytes).map_err(|error| failed(io::Error::other(error)))?;
    let marked = listed(&properties).map_err(|reason| HomeError::Meta { path: path.clone(), reason })?;
    // An earlier release may have used a feature without marking the node.
    let mut required = required_by(&stored_image(os, directory).map_err(HomeError::from)?);
    raise(&mut required, marked.iter().map(|(name, level)| (name.as_str(), *level)));
    for (name, level) in &required {
        let gate = gate_of(name, *level);
        if !gate.is_some_and(|gate| gate.is_in(release)) {
            let title = gate.map_or_else(|| format!("{name} {level}"), |gate| gate.title.to_owned());
            return Err(DowngradeError::Lacks { release: release.to_owned(), title });
        }
    }
    let is_barred = !marked.is_empty() && RELEASES_WITHOUT_MARKS.contains(&release);
    if is_barred {
        rewrite(&os.disk, &path, &bytes, &Required::new()).map_err(failed)?;
    }
    Ok(is_barred)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::startup::lifecycle::Home;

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
    fn a_mark_is_lifted_only_for_a_release_with_the_feature() {
        for gate in GATES {
            let (os, config, path) = formatted();
            let cluster_id = property(&os, &path, "cluster.id");
            mark(&os.disk, &path, &[(gate.feature.to_owned(), gate.level)].into()).unwrap();
            assert!(!["0", "1"].contains(&property(&os, &path, "version").as_str()), "earlier releases accept only these");
            let home = Home::open(&os, &config).unwrap();
            assert_eq!(home.cluster_id, cluster_id);
            drop(home);
            assert!(matches!(allow_downgrade(&os, &config, "0.2.0"), Err(DowngradeError::Lacks { .. })));
            assert_eq!(allow_downgrade(&os, &config, "0.4.0").ok(), gate.is_in("0.4.0").then_some(false));
            assert_ne!(property(&os, &path, "version"), "1", "0.4.0 reads the mark, which still bars the releases before it");
            let has_it = gate.is_in("0.3.0");
            assert_eq!(allow_downgrade(&os, &config, "afcace05").ok(), has_it.then_some(true));
            assert_eq!(allow_downgrade(&os, &config, "0.3.0").ok(), has_it.then_some(false));
            assert_eq!(property(&os, &path, "version") == "1", has_it);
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
