//! Writes the checkpoint files of the log directories, and closes all partitions at shutdown.

use std::path::Path;
use std::sync::Arc;

use milena_engine::log::marks::LogMarks;
use milena_engine::log::own_file::ByPartition;
use milena_node::log::PartitionFiles;
use milena_node::log::closing::Left;
use milena_support::{ByInsert, CollectByInsert};

use super::Replicas;
use super::log_dirs::Standing;
use super::log_dirs::offline::DirectoryFailed;
use super::partition::Partition;
use super::partition::table::Hosted;

impl Replicas {
    /// Closes every partition: everything it has is flushed, and the checkpoints say so. Nothing may be in work any more.
    pub(crate) fn close_partitions(&self) -> std::io::Result<()> {
        let hosted = self.partitions.hosted();
        let mut closed = Vec::new();
        // What is in a directory that failed is found by the next start as the failure has left it.
        for partition in hosted.topics_with_held().flat_map(|topic| topic.partitions()).filter(|partition| !self.is_offline(partition)) {
            if let Some(left) = partition.leave()? {
                closed.push((partition, partition.site(), left));
            }
        }
        let left: Vec<(&PartitionFiles, &Left)> = closed.iter().map(|(_, site, left)| (&site.files, left)).collect();
        self.log_directories.make_durable(&left)?;
        closed.iter().try_for_each(|(partition, ..)| partition.on_closed())?;
        self.write_checkpoints()?;
        hosted.topics_with_held().flat_map(|topic| topic.partitions()).try_for_each(|partition| partition.extend_manifest())?;
        self.log_directories.remove_resume_points()?;
        let written = self.log_directories.write_closed_logs(|directory| {
            let here = self.partitions_in(directory);
            here.iter()
                .filter(|partition| partition.lies_in(directory))
                .filter_map(|partition| partition.closed().transpose())
                .collect::<Result<Vec<_>, _>>()
                .map(ByInsert::by_insert)
        });
        if let Err(error) = written {
            // The stop is clean without them, and the next start takes longer.
            tracing::warn!(%error, "closed_logs_not_written");
        }
        Ok(())
    }

    /// Writes the checkpoints of all log directories, and tells each partition what they say of it.
    ///
    /// Errors, as of all that write to each directory: the broker cannot go on. Without the one that failed it does, and the others are written.
    pub fn write_checkpoints(&self) -> std::io::Result<()> {
        self.log_directories.paths().try_for_each(|directory| self.write_checkpoints_in(directory))
    }

    /// As [`Replicas::write_checkpoints`], of one directory: who works for that does not wait for the disks of the others.
    pub fn write_checkpoints_in(&self, directory: &Path) -> std::io::Result<()> {
        let mut written = Vec::new();
        self.in_each_directory(|| {
            written.clear();
            self.write_marks(directory)?;
            self.log_directories.write_checkpoints(directory, |directory| {
                let mut standings = Vec::new();
                for partition in self.partitions_in(directory) {
                    let of_one = partition.standings();
                    let present = of_one.first().filter(|present| present.folder.parent() == Some(directory));
                    written.extend(present.map(|present| (Arc::clone(&partition), present.recovery_point)));
                    standings.extend(of_one);
                }
                standings
            })
        })?;
        for (partition, recovery_point) in written {
            partition.note_checkpointed(recovery_point);
        }
        Ok(())
    }

    /// Writes the marks and high watermarks of each directory in which they have changed.
    pub fn write_high_watermarks(&self) -> std::io::Result<()> {
        let write = |directory| match self.write_marks(directory)? {
            true => self.log_directories.write_high_watermarks(directory, |directory| self.standings(directory)),
            false => Ok(()),
        };
        self.log_directories.paths().try_for_each(|directory| self.in_each_directory(|| write(directory)))
    }

    fn write_marks(&self, directory: &Path) -> Result<bool, DirectoryFailed> {
        self.log_directories.write_marks(directory, |listed| *listed = self.marks_in(directory))
    }

    pub(super) fn marks_in(&self, directory: &Path) -> ByPartition<LogMarks> {
        let hosted = self.partitions.hosted();
        let here = hosted.topics_with_held().flat_map(|topic| topic.partitions()).filter(|partition| partition.lies_in(directory));
        here.filter_map(|partition| Some(((partition.topic_id, partition.index), partition.marks()?))).collect_by_insert()
    }

    /// Writes the checkpoint of a directory that says where compaction ended.
    pub fn write_cleaned_in(&self, directory: &Path) -> std::io::Result<()> {
        self.in_each_directory(|| self.log_directories.write_cleaned(directory, |directory| self.standings(directory)))
    }

    /// Where every partition in a directory stands, and the copies that are to take a partition's place there.
    pub(super) fn standings(&self, directory: &Path) -> Vec<Standing> {
        in_directory(&self.partitions.hosted(), directory).flat_map(|partition| partition.standings()).collect()
    }

    /// Those that lie in a directory, or are on their way there.
    pub(crate) fn partitions_in(&self, directory: &Path) -> Vec<Arc<Partition>> {
        in_directory(&self.partitions.hosted(), directory).map(Arc::clone).collect()
    }
}

/// Lazy, so that a caller visits each partition while it is in the CPU's cache.
fn in_directory<'a>(hosted: &'a Hosted, directory: &'a Path) -> impl Iterator<Item = &'a Arc<Partition>> {
    let partitions = hosted.topics_with_held().flat_map(|topic| topic.partitions());
    partitions.filter(move |partition| partition.is_bound_for(directory) || partition.lies_in(directory))
}
