//! What every command-line tool uses: its output and failures, its connection and profile, files, tables, times and schemas.
//!
//! Invariants
//! - T1: a flag either takes effect or is reported. `arguments::Actions` rejects flags that the chosen action does not use.
//! - T2: a failed write to standard output is reported and never panics, so tools print through `context::Context`.
//!
//! Reading order: `program`, `context`, `failure`, `connect`.

#[macro_use]
pub mod context;

pub mod arguments;
pub mod connect;
pub mod failure;
pub mod files;
pub mod group_type;
pub mod offset_spec;
pub mod plans;
pub mod probe;
pub mod profile;
pub mod program;
pub mod progress;
pub mod schemas;
pub mod signals;
pub mod table;
pub mod time;

use milena_admin::units;
