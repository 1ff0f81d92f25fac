//! The pipelined requests, which a connection begins without waiting for earlier responses, and the responses' way out.

pub(crate) mod fetch;
pub(crate) mod pipelined_commit;
pub mod produce;
pub(crate) mod reply;
mod spare;
