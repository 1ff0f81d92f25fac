//! The log directories: partition placement, checkpoints, offline directories and future replicas.

pub(crate) mod checking;
pub(crate) mod discarding;
pub mod future;
pub(crate) mod log_directory;
mod marks;
pub mod offline;
mod restoring;
mod resume_file;
pub mod strays;

pub use log_directory::{LogDirectories, Opened, Standing};
