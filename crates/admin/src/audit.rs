//! Submits events to the audit log, and searches it.

mod reporter;
pub mod search;
pub use self::reporter::{Pending, Reporter};

pub use milena_reports::audit::*;
