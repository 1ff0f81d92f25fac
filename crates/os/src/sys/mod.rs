//! The system calls that only Linux has, and their replacements on other Unix systems.
//!
//! The `portable` feature selects the replacements on Linux too, so that they can be tested there. They are slower but equally durable.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[path = "linux.rs"]
mod platform;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
#[path = "portable.rs"]
mod platform;

pub(crate) use platform::*;

/// How a range of a file will be used.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Usage {
    Random,
    Soon,
    Never,
}

/// Linux's `struct cachestat`, in pages.
#[repr(C)]
#[derive(Default)]
pub(crate) struct Cachestat {
    pub(crate) cached: u64,
    pub(crate) dirty: u64,
    writeback: u64,
    evicted: u64,
    recently_evicted: u64,
}
