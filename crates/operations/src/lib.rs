//! Jobs that the command-line tools and the web console share. Unlike those in `milena-admin`, they need the balancing planner or field
//! filters, on which that published library must not depend.
//!
//! Deliberately absent: printing, HTTP and argument parsing. `dead_letters` and `replication_factor` are independent.

pub mod dead_letters;
pub mod disks;
pub mod replication_factor;
