//! Pairs each request type with its response type.

pub use milena_client::wire::Request;
