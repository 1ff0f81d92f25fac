//! Detects a file system that takes names that differ only in letter case for one, as those of macOS and Windows do by default.

use milena_config::BrokerConfig;
use milena_os::disk::Disk;

/// Whether any data directory finds its `meta.properties` in upper case. The directories must be formatted.
pub fn is_ignored(disk: &Disk, config: &BrokerConfig) -> bool {
    let mut directories = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    // A simulated disk never ignores case. A directory that cannot be read stores no partition.
    matches!(disk, Disk::Real) && directories.any(|directory| disk.exists(&directory.join("META.PROPERTIES")).unwrap_or(false))
}
