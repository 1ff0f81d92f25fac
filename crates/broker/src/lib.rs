//! The server process around the engine.
//!
//! The modules are layers, listed here from the lowest to the highest. A layer imports only those before it; `cargo xtask tidy` checks this.
//!
//! `runtime`, `observability`, `log`, `controller`, `startup`, `cluster`, `replica`, `maintenance`, `replication`, `coordinator`, `link`,
//! `api`, `network`, `server`.

pub mod api;
mod audit;
pub mod cluster;
pub mod controller;
pub mod coordinator;
mod link;
pub mod log;
pub mod maintenance;
pub mod network;
pub mod observability;
pub mod replica;
mod replication;
pub mod runtime;
pub mod server;
pub mod startup;
