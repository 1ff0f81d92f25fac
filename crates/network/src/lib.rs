//! Accepts connections, reads request frames and sends responses.

pub mod api;
pub mod buffer_pool;
pub mod connection;
pub mod controller_listener;
pub mod listener;
mod listener_limits;
