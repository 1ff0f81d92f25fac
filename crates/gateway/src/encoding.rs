//! Request bodies with `Content-Encoding: gzip`.

use std::io::Read;

use flate2::read::MultiGzDecoder;
use milena_http::server::Parts;

/// Why a body cannot be decompressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    #[error("The only supported Content-Encoding is gzip")]
    Unsupported,
    #[error("The request body is not valid gzip")]
    Malformed,
    #[error("The request body has more than {0} bytes once it is decompressed")]
    TooLarge(usize),
}

/// Whether the body of `request` needs [`gunzip`].
pub fn is_gzip(request: &Parts) -> Result<bool, EncodingError> {
    match request.headers.get("content-encoding").map(|name| name.as_bytes().trim_ascii().to_ascii_lowercase()).as_deref() {
        None | Some(b"identity") => Ok(false),
        Some(b"gzip") => Ok(true),
        Some(_) => Err(EncodingError::Unsupported),
    }
}

/// The result has at most `limit` bytes.
pub fn gunzip(body: &[u8], limit: usize) -> Result<Vec<u8>, EncodingError> {
    let mut bytes = Vec::new();
    MultiGzDecoder::new(body).take(limit as u64 + 1).read_to_end(&mut bytes).map_err(|_| EncodingError::Malformed)?;
    if bytes.len() > limit { Err(EncodingError::TooLarge(limit)) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_decompressed_only_within_the_limit() {
        let mut packed = Vec::new();
        flate2::read::GzEncoder::new(&[b'x'; 100][..], flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
        assert_eq!(gunzip(&packed, 100), Ok(vec![b'x'; 100]));
        assert_eq!(gunzip(&packed, 99), Err(EncodingError::TooLarge(99)));
        assert_eq!(gunzip(&packed[..packed.len() - 1], 100), Err(EncodingError::Malformed));
    }
}
