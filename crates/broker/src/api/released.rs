//! The types of release 0.1.0's API table. The broker no longer uses them, because they cannot carry a principal or a permission.

use milena_protocol::{ApiKey, Encoder};

use super::Handling;
use super::context::RequestInfo;

/// How a request is handled.
#[derive(Clone, Copy)]
pub enum Handler {
    /// One call decodes the request and encodes the response.
    Single(for<'a> fn(&'a RequestInfo<'a>, &'a [u8], &'a mut Encoder) -> Handling<'a>),
    /// The request is pipelined.
    Split,
}

/// One served API.
pub struct Row {
    pub key: ApiKey,
    pub handler: Handler,
}
