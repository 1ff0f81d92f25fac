//! Request and response framing, without I/O. The broker uses it for connections to other nodes.

mod login;
mod request;

use bytes::Bytes;
use milena_protocol::api::{request_header_version, response_header_version};
use milena_protocol::messages::request_header::RequestHeader;
use milena_protocol::messages::response_header::ResponseHeader;
use milena_protocol::{Cursor, DecodeError, EncodeError, Encoder};

pub use login::{Login, LoginError, LoginStep};
pub use request::{Request, implemented_up_to};

/// The header fields that the sender chooses.
#[derive(Debug, Clone)]
pub struct Header {
    /// The API version of the request.
    pub version: i16,
    /// The server repeats it in the response.
    pub correlation_id: i32,
    /// The `client.id` of the sender.
    pub client_id: Bytes,
}

/// Why a frame is not the expected response. The connection cannot be used afterwards.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResponseError {
    /// The response belongs to another request.
    #[error("response has correlation id {found}, expected {expected}")]
    Correlation {
        /// The ID of the request.
        expected: i32,
        /// The ID in the response.
        found: i32,
    },
    /// The response is malformed.
    #[error("malformed response: {0}")]
    Decode(#[from] DecodeError),
}

/// Replaces the contents of `out` with the size-prefixed frame of `request`.
pub fn encode_request<R: Request>(out: &mut Encoder, header: &Header, request: &R) -> Result<(), EncodeError> {
    out.clear();
    out.i32(0);
    let wire_header = RequestHeader {
        request_api_key: R::KEY.code(),
        request_api_version: header.version,
        correlation_id: header.correlation_id,
        client_id: Some(header.client_id.clone()),
        unknown_tagged_fields: Vec::new(),
    };
    wire_header.encode(out, request_header_version(R::KEY, header.version))?;
    request.encode(out, header.version)?;
    // A larger frame is invalid either way, and every server rejects this size.
    let size = i32::try_from(out.buf.len() - 4).unwrap_or(i32::MAX);
    out.buf[..4].copy_from_slice(&size.to_be_bytes());
    Ok(())
}

/// Decodes `frame`, which excludes the size prefix, as the response to the request sent with `header`.
pub fn decode_response<R: Request>(frame: &Bytes, header: &Header) -> Result<R::Response, ResponseError> {
    let mut cursor = Cursor::of_bytes(frame);
    let found = ResponseHeader::decode(&mut cursor, response_header_version(R::KEY, header.version))?.correlation_id;
    if found != header.correlation_id {
        return Err(ResponseError::Correlation { expected: header.correlation_id, found });
    }
    Ok(R::decode_response(&mut cursor, header.version)?)
}
