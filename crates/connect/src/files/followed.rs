//! One open log file, and how it is recognized again after a rename, a truncation or a restart.
//!
//! The source partition is `{"device", "inode"}` and the offset `{"path", "position", "fingerprint"}`. The fingerprint is a hash of the
//! first and the last bytes before the position. It tells a file that has grown from one that was rewritten, or that reuses an inode.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::stable_hash;

const SAMPLE_BYTES: u64 = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct FileId {
    pub(super) device: u64,
    pub(super) inode: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The name under which the file was first seen. It is the key of the file's records.
    pub(super) path: String,
    pub(super) position: u64,
    /// May be omitted in an offset that an operator sets.
    pub(super) fingerprint: Option<String>,
}

pub(super) struct Followed {
    pub(super) id: FileId,
    pub(super) file: File,
    pub(super) progress: Progress,
    /// The file's size when it last had no complete line left.
    pub(super) drained_at: Option<u64>,
    /// Set while no pattern matches the file: when it was last written or matched.
    pub(super) orphaned_since: Option<Instant>,
    /// Whether its encoding has been reported as unsupported.
    pub(super) rejected: bool,
}

impl FileId {
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

impl Progress {
    pub(super) fn start(path: String) -> Self {
        Self { path, position: 0, fingerprint: None }
    }
}

impl Followed {
    pub(super) fn open(path: &Path, progress: Progress) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self { id: FileId::of(&file.metadata()?), file, progress, drained_at: None, orphaned_since: None, rejected: false })
    }

    /// Whether the file still has the content that has been read.
    pub(super) fn is_intact(&self) -> io::Result<bool> {
        let Progress { position, fingerprint, .. } = &self.progress;
        Ok(self.fingerprint(*position)?.is_some_and(|actual| fingerprint.as_ref().is_none_or(|known| *known == actual)))
    }

    /// `None` if the file is shorter than `position`.
    pub(super) fn fingerprint(&self, position: u64) -> io::Result<Option<String>> {
        let length = position.min(SAMPLE_BYTES);
        let (mut head, mut tail) = (vec![0; length as usize], vec![0; length as usize]);
        match self.file.read_exact_at(&mut head, 0).and_then(|()| self.file.read_exact_at(&mut tail, position - length)) {
            Ok(()) => Ok(Some(format!("{:016x}", stable_hash([&head[..], &tail[..]])))),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }
}
