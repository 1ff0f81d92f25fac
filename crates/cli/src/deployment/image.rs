//! The configuration file and the data directories of a node in the container image.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::bail;
use milena_config::BrokerConfig;
use milena_config::sources::{DEFAULTS_MARKER, parse_file};
use milena_os::disk::Disk;

use super::mounts::Mounts;
use super::{directories, exists, holds_node, is_image, is_new, kafka_variable, variable};

const OWN_FILE: &str = "/etc/milena/server.properties";
pub(super) const OWN_DATA: &str = "/var/lib/milena";
/// In Apache's image, a `KAFKA_*` variable overrides a file in these directories.
const APACHE_DIRECTORIES: [&str; 3] = ["/mnt/shared/config", "/opt/kafka/config", "/etc/kafka/docker"];

/// A volume of another Kafka image.
struct Volume {
    point: &'static str,
    data: &'static str,
}

const VOLUMES: [Volume; 7] = [
    Volume { point: "/var/lib/kafka/data", data: "/var/lib/kafka/data" },
    Volume { point: "/var/lib/kafka", data: "/var/lib/kafka/data" },
    Volume { point: "/bitnami/kafka/data", data: "/bitnami/kafka/data" },
    Volume { point: "/bitnami/kafka", data: "/bitnami/kafka/data" },
    Volume { point: "/bitnami", data: "/bitnami/kafka/data" },
    Volume { point: "/tmp/kraft-combined-logs", data: "/tmp/kraft-combined-logs" },
    Volume { point: "/tmp/kafka-logs", data: "/tmp/kafka-logs" },
];

/// The file for a command that names none: the user's in `/etc/milena`, else one that is mounted as for another image, else the image's.
pub(crate) fn find_file() -> Option<PathBuf> {
    // A node that was started without a file keeps its data.
    if !is_image() || (holds_node("milena-data") && !holds_node(OWN_DATA)) {
        return None;
    }
    let is_users = Disk::Real.read(OWN_FILE.as_ref()).is_ok_and(|bytes| !bytes.starts_with(DEFAULTS_MARKER.as_bytes()));
    let bitnami = variable("KAFKA_MOUNTED_CONF_DIR").unwrap_or_else(|| "/bitnami/kafka/config".to_owned());
    let [shared, apache, docker] = APACHE_DIRECTORIES;
    let mounted = [shared, &bitnami, "/opt/bitnami/kafka/config", apache, docker].map(|path| Path::new(path).join("server.properties"));
    Some(mounted.into_iter().find(|file| !is_users && exists(file)).unwrap_or_else(|| OWN_FILE.into()))
}

/// Renames each `KAFKA_*` variable to `MILENA_*` if it must override an option of `file`, which [`find_file`] has chosen.
pub(crate) fn prefer_variables(file: &Path, environment: &mut [(String, String)]) {
    let is_apache = APACHE_DIRECTORIES.iter().any(|directory| file.starts_with(directory));
    let bytes = Disk::Real.read(file).ok().filter(|_| is_apache);
    let Some(options) = bytes.and_then(|bytes| parse_file(&bytes, &mut Vec::new()).ok()) else { return };
    // A variable may spell an underscore or a hyphen with one underscore, or with two or three.
    let words = |name: &str| name.split(['.', '_', '-']).filter(|word| !word.is_empty()).map(str::to_uppercase).collect::<Vec<_>>();
    for (name, value) in environment {
        let Some(rest) = name.strip_prefix("KAFKA_").filter(|_| !value.is_empty()) else { continue };
        let renamed = format!("MILENA_{rest}");
        if options.iter().any(|(option, _)| words(option) == words(rest)) && variable(&renamed).is_none() {
            *name = renamed;
        }
    }
}

/// The data directory on a volume at another image's path, unless the image's own directory is in use.
pub(super) fn mounted_directory() -> anyhow::Result<Option<PathBuf>> {
    if holds_node(OWN_DATA) {
        return Ok(None);
    }
    let mounts = Mounts::read();
    let mut mounted: Vec<&str> = VOLUMES.iter().filter(|volume| mounts.has(volume.point)).map(|volume| volume.data).collect();
    mounted.dedup();
    // Wurstmeister's image, which always has a ZooKeeper, keeps its data there. Other set-ups mount scripts at that path.
    mounted.extend((mounts.has("/kafka") && kafka_variable("ZOOKEEPER_CONNECT").is_some()).then_some("/kafka/milena"));
    let used: Vec<&str> = mounted.iter().copied().filter(|directory| holds_node(directory)).collect();
    if let [one, other, ..] = used[..] {
        bail!("both {one} and {other} hold a node's data; set KAFKA_LOG_DIRS");
    }
    Ok(used.first().or(mounted.first()).map(PathBuf::from))
}

pub(super) fn check_directories(config: &BrokerConfig, overrides: &[String]) -> anyhow::Result<Vec<String>> {
    let (mounts, all, is_new) = (Mounts::read(), directories(config), is_new(config));
    let is_explicit = variable("MILENA_LOG_DIRS").is_some() || overrides.iter().any(|pair| pair.starts_with("log.dir"));
    let list = all.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
    if is_new && !is_explicit && holds_node(OWN_DATA) {
        bail!("{OWN_DATA} holds a node's data, but the options would start a new node in {list}; remove log.dirs, or set MILENA_LOG_DIRS");
    }
    let uses_volume = all.iter().any(|directory| mounts.holding(directory).is_some());
    if let Some(Volume { point, .. }) = VOLUMES.iter().find(|volume| is_new && !uses_volume && mounts.has(volume.point)) {
        bail!(
            "the data would be in {list}, outside the volume at {point}; remove log.dirs or KAFKA_LOG_DIRS, or name a directory on the volume"
        );
    }
    let warning = |directory: &Path| match mounts.holding(directory) {
        None => Some(format!("{} is not on a volume, so its data is lost when the container is replaced", directory.display())),
        Some(mount) if mount.is_in_memory => Some(format!("{} is on a tmpfs, so its data is lost at a restart", directory.display())),
        Some(mount) if mount.is_erased_by_containerd() => {
            Some(format!("{} is on no volume of the pod, so its data is lost at a restart; mount a claim there", directory.display()))
        }
        Some(_) => None,
    };
    Ok(all.into_iter().filter_map(warning).collect())
}

/// Brokers that share a ZooKeeper would each form a cluster of their own. Returns a warning if one broker may be intended.
pub(crate) fn check_zookeeper(config: &BrokerConfig) -> anyhow::Result<Option<String>> {
    const REMEDY: &str = "for several brokers, set KAFKA_CONTROLLER_QUORUM_VOTERS and a controller listener";
    let has_voters = kafka_variable("CONTROLLER_QUORUM_VOTERS").or_else(|| variable("MILENA_CONTROLLER_QUORUM_VOTERS")).is_some();
    if !is_image() || kafka_variable("ZOOKEEPER_CONNECT").is_none() || has_voters {
        return Ok(None);
    }
    let factor = |name: &str| kafka_variable(&format!("{name}_REPLICATION_FACTOR"))?.trim().parse::<i16>().ok();
    if is_new(config) && ["OFFSETS_TOPIC", "DEFAULT", "TRANSACTION_STATE_LOG"].into_iter().filter_map(factor).any(|factor| factor > 1) {
        bail!("the replication factors need several brokers, but Milena does not find them through ZooKeeper; {REMEDY}");
    }
    Ok(Some(format!("ZooKeeper is not used, so this node is a cluster of its own; {REMEDY}")))
}

/// Confluent's image listens on the port that it advertises. This one does so only if a listener is not named `PLAINTEXT`.
pub(crate) fn port_warning(config: &BrokerConfig) -> Option<String> {
    let is_derived = is_image() && kafka_variable("ZOOKEEPER_CONNECT").is_some() && kafka_variable("LISTENERS").is_none();
    let [listener] = &config.listeners[..] else { return None };
    let port = listener.advertised.as_ref().map(|advertised| advertised.port).filter(|port| is_derived && *port != listener.port)?;
    let remedy = format!("unless you publish it as port {port}, set KAFKA_LISTENERS={}://:{port}", listener.name);
    Some(format!("the broker advertises port {port}, but listens on port {}; {remedy}", listener.port))
}

/// The other images run as user 1000 or 1001, so the data that they left belongs to that user.
pub(super) fn access_remedy(config: &BrokerConfig) -> Option<String> {
    let user = Path::new("/proc/self").metadata().ok()?.uid();
    directories(config).into_iter().find_map(|directory| {
        let owner = directory.join("__cluster_metadata-0").ancestors().find_map(|path| path.metadata().ok())?;
        let (uid, gid, path) = (owner.uid(), owner.gid(), directory.display());
        let remedy = match variable("KUBERNETES_SERVICE_HOST") {
            Some(_) => format!("run the pod as its owner, with `runAsUser: {uid}` in its security context"),
            None => format!("run the container as its owner, in Compose with `user: \"{uid}:{gid}\"`"),
        };
        (uid != user).then(|| format!("user {user} cannot write to {path}; {remedy}"))
    })
}
