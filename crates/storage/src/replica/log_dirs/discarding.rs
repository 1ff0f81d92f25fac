//! Removes a directory that no partition uses any more.

use std::io;
use std::path::Path;

use milena_os::disk::Disk;

/// Removes `folder`, and returns whether it is gone.
///
/// FUSE and NFS keep a file that is unlinked while it is open under a hidden name, so the directory may stay for a while. That is no disk
/// failure. The next startup removes it, unless the caller tries again before.
pub(crate) fn discard(disk: &Disk, folder: &Path) -> io::Result<bool> {
    match disk.remove_dir_all(folder) {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.kind(), io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::ResourceBusy) => {
            tracing::debug!(folder = %folder.display(), %error, "folder_still_in_use");
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
