//! A log directory fails: it goes offline, and the others go on.
//!
//! Behaviour
//! - One line in the log says which directory, why, and what to do. Nothing reads or writes it until a start finds it sound.
//! - Its partitions are out of service at once, and whoever waits for one is woken to find that out: KAFKA_STORAGE_ERROR. Groups whose state lies
//!   there are not coordinated here any more.
//! - The metadata are told: first where its partitions really lie, then that the broker does not have the directory. Then nobody leads them. If that
//!   does not succeed for `log.dir.failure.timeout.ms`, the broker stops.
//! - Moves out of it and into it are over. New partitions go elsewhere.
//! - Without its last directory, or the one with the metadata log, a broker stops.
//!
//! Not here: which directories are offline, and what may lie in them (`log_dirs/offline`).
//!
//! Source: KIP-112, KIP-858; semantics rule 84.

use std::fmt::{self, Display};
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use milena_node::log::FileSlice;
use tokio::sync::Notify;

use crate::replica::Replicas;
use crate::replica::log_dirs::offline::{DirectoryFailed, Outcome};
use crate::replica::partition::{OutOfService, Partition};

/// What a person is to do about it.
const TO_DO: &str = "its partitions are offline; repair the disk, then restart the broker";

/// Notifies higher layers that partitions went offline.
#[derive(Default)]
pub struct FailureListeners {
    callback: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// Wakes the task that reports offline directories to the controller.
    pub(crate) offline: Notify,
}

impl FailureListeners {
    /// `callback` runs synchronously, before the requests that wait on the failed partitions are woken.
    pub fn register(&self, callback: impl Fn() + Send + Sync + 'static) {
        self.callback.get_or_init(|| Box::new(callback));
    }
}

impl fmt::Debug for FailureListeners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FailureListeners").finish_non_exhaustive()
    }
}

impl Replicas {
    /// A file of a partition could not be read or written: the partition is out of service at once, whatever becomes of its directory.
    /// No disk is to blame where the topic was deleted meanwhile: then its files are gone by intent, and who was at work on them finds
    /// that out here. Whoever finds the partition out of service has not met the disk's error himself.
    pub fn on_disk_error(&self, partition: &Partition, error: &io::Error) {
        let mut woken = Vec::new();
        partition.take_out_of_service(OutOfService::Failed, &mut woken);
        self.waiters.wake(&woken);
        let met_by_another = error.get_ref().is_some_and(|inner| inner.is::<OutOfService>());
        if partition.out_of_service() == Some(OutOfService::Deleted) || met_by_another {
            return;
        }
        let site = partition.site();
        if let Some(directory) = site.files.folder().parent() {
            self.on_directory_error(directory, &format_args!("{}-{}: {error}", partition.topic, partition.index));
        }
    }

    /// Records could not be sent, which is mostly because their reader has gone.
    pub fn on_send_error(&self, slice: &FileSlice, error: &io::Error) {
        if let Some(directory) = slice.folder.parent().filter(|_| milena_os::disk::is_device_error(error)) {
            self.on_directory_error(directory, &format_args!("{}: {error}", slice.folder.display()));
        }
    }

    /// `directory` could not be read or written. Returns whether the broker goes on without it.
    pub fn on_directory_error(&self, directory: &Path, why: &dyn Display) -> bool {
        match self.log_directories.take_offline(directory, &self.node.config.metadata_log_dir, &why.to_string()) {
            Outcome::Known => return true,
            Outcome::Needed => {
                self.node.metrics.disk_errors.increment();
                tracing::error!(directory = %directory.display(), reason = %why, "log_directory_failed");
                self.node.stopping.fail(format!("{}: {why}", directory.display()));
                return false;
            }
            Outcome::Offline => {}
        }
        self.node.metrics.disk_errors.increment();
        tracing::error!(directory = %directory.display(), reason = %why, to_do = TO_DO, "log_directory_offline");
        if let Some(journal) = self.log_directories.journal(directory) {
            journal.give_up();
        }
        let hosted = self.partitions.hosted();
        let partitions = hosted.topics_with_held().flat_map(|topic| topic.partitions());
        self.take_out_of_service(partitions.filter(|partition| partition.lies_in(directory)));
        true
    }

    /// `directory` hangs: partitions that were about to arrive there are out of service, or everybody who needs their files would wait for its disk.
    pub fn give_up_moves_into(&self, directory: &Path) {
        let hosted = self.partitions.hosted();
        let partitions = hosted.topics_with_held().flat_map(|topic| topic.partitions());
        self.take_out_of_service(partitions.filter(|partition| partition.give_move_up(directory)));
    }

    /// As long as a directory fails, it is taken offline, and `write` does it once more for the others.
    ///
    /// Errors: the broker cannot go on without the one that failed.
    pub(crate) fn in_each_directory(&self, mut write: impl FnMut() -> Result<(), DirectoryFailed>) -> io::Result<()> {
        while let Err(failed) = write() {
            if !self.on_directory_error(&failed.directory, &failed.source) {
                return Err(failed.into());
            }
        }
        Ok(())
    }

    /// `partitions` have just been opened, or have just arrived where they lie: who took that directory offline a moment ago has not seen them there.
    pub(crate) fn look_for_failed<'a>(&self, partitions: impl Iterator<Item = &'a Arc<Partition>>) {
        let fails = |partition: &&Arc<Partition>| self.is_offline(partition) && !partition.is_out_of_service();
        let mut failed = partitions.filter(fails).peekable();
        if failed.peek().is_some() {
            self.take_out_of_service(failed);
        }
    }

    /// Whether a partition lies in a directory that is offline.
    pub fn is_offline(&self, partition: &Partition) -> bool {
        self.log_directories.offline().any(|(directory, _)| partition.lies_in(directory))
    }

    fn take_out_of_service<'a>(&self, partitions: impl Iterator<Item = &'a Arc<Partition>>) {
        let mut woken = Vec::new();
        partitions.for_each(|partition| partition.take_out_of_service(OutOfService::Failed, &mut woken));
        if let Some(callback) = self.failure_listeners.callback.get() {
            callback();
        }
        self.waiters.wake(&woken);
        self.failure_listeners.offline.notify_one();
    }
}

/// Tells of directories that this start could not use. `Err`: the broker cannot do without one of them.
pub fn look_at_start(replicas: &Replicas) -> Result<(), String> {
    for (directory, why) in replicas.log_directories.offline() {
        if directory == replicas.node.config.metadata_log_dir {
            return Err(format!("{}, which has the metadata log: {why}", directory.display()));
        }
        replicas.node.metrics.disk_errors.increment();
        tracing::error!(directory = %directory.display(), reason = why, to_do = TO_DO, "log_directory_offline");
    }
    Ok(())
}
