//! The files of one log. `engine/log` decides what to write and read; this layer performs the I/O.

pub mod closing;
pub mod compacted;
mod dirty;
pub mod manifest;
pub mod names;
pub mod open_files;
pub mod partition_files;
pub mod recovery;
pub mod relocated;
pub mod scanning;
pub mod staging;
pub mod stored_batches;
pub mod truncate;

pub use open_files::OpenFiles;
pub use partition_files::{FileSlice, Located, PartitionFiles};
