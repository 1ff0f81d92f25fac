//! The log directories: partition placement, checkpoints, offline directories and future replicas.

pub mod future;
pub(crate) mod log_directory;
pub mod offline;

pub use log_directory::{LogDirectories, Opened, Standing};
