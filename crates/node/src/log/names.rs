//! Identifies the topic and partition that a partition directory belongs to.

use std::io;
use std::path::Path;

use milena_engine::log::FileKind;
use milena_engine::types::{Offset, PartitionIndex, TopicId};
use milena_os::disk::Disk;
use milena_protocol::Uuid;

/// Name of the file that ties a folder to a topic id. Synced with the first flush: a folder that lost it belongs to whoever asks.
pub const PARTITION_METADATA: &str = "partition.metadata";

/// The topic that a partition's folder belongs to; `None`: it does not say.
pub fn topic_of(disk: &Disk, folder: &Path) -> io::Result<Option<TopicId>> {
    match disk.read(&folder.join(PARTITION_METADATA)) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes)
            .lines()
            .find_map(|line| line.strip_prefix("topic_id:")?.trim().parse::<Uuid>().ok())
            .map(|id| TopicId(id.0))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The partition that a folder's name stands for.
pub fn partition_of(name: &str) -> Option<(String, PartitionIndex)> {
    let (topic, index) = name.rsplit_once('-')?;
    let number: i32 = index.parse().ok()?;
    (!topic.is_empty() && number >= 0 && number.to_string() == index).then(|| (topic.to_owned(), PartitionIndex(number)))
}

/// The base offsets of the segments in a partition directory, in order.
pub fn segment_bases(disk: &Disk, folder: &Path) -> io::Result<Vec<Offset>> {
    let names = disk.read_dir(folder)?;
    Ok(names.iter().filter_map(|name| FileKind::of_name(name)).filter(|(kind, _)| *kind == FileKind::Log).map(|(_, base)| base).collect())
}
