//! Accepts connections, reads request frames and sends responses.

pub mod buffer_pool;
pub mod connection;
pub(crate) mod controller_listener;
pub mod listener;
mod listener_limits;
