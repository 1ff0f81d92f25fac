//! Gathers the view of a cluster that the health model in [`milena_reports::health`] assesses.

mod collect;
mod fallback;
mod registry;

pub use milena_reports::health::*;

pub use self::collect::{collect, poll};
pub use self::registry::registry_urls;
