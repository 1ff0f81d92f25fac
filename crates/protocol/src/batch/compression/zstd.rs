//! Zstandard frames, one shot. The one C library of this room: no Rust implementation comes near it.
//!
//! Streaming would allocate the window that a frame header states (up to 128 MiB) before a byte of data is read. One shot uses
//! the output as its window; when it does not fit, the room doubles and the work begins anew, at most twice the work in all.

use std::cell::RefCell;

use zstd::zstd_safe::{CCtx, DCtx, compress_bound, find_frame_compressed_size, get_error_name, get_frame_content_size};

use super::{Codec, DecompressError, UnportableFrame};

/// Kafka's default.
const DEFAULT_LEVEL: i32 = 3;
/// Room for a first try: one block of the format.
const FIRST_RESERVE: usize = 128 * 1024;
/// Streaming decoders, including Java's, reject larger windows by default.
const WINDOW_LOG_MAX: u8 = 27;
/// The window descriptor for that size: the exponent above 2^10, then three mantissa bits.
const WINDOW_DESCRIPTOR_MAX: u8 = (WINDOW_LOG_MAX - 10) << 3;
/// Frame header flag: there is no window descriptor, and the window is the content size.
const SINGLE_SEGMENT: u8 = 1 << 5;

thread_local! {
    static COMPRESS: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESS: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

pub(super) fn compress(level: Option<i32>, data: &[u8], out: &mut Vec<u8>) {
    // The library writes from the start of a vector: what it makes is appended when `out` holds something already.
    if out.is_empty() {
        return into_empty(level, data, out);
    }
    let mut compressed = Vec::new();
    into_empty(level, data, &mut compressed);
    out.extend_from_slice(&compressed);
}

#[expect(clippy::expect_used, reason = "with room for the bound, compressing a slice cannot fail")]
fn into_empty(level: Option<i32>, data: &[u8], out: &mut Vec<u8>) {
    out.reserve(compress_bound(data.len()));
    COMPRESS
        .with_borrow_mut(|context| context.compress(out, data, level.unwrap_or(DEFAULT_LEVEL)))
        .map_err(get_error_name)
        .expect("room for the bound");
}

/// `out` is empty.
pub(super) fn decompress(data: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), DecompressError> {
    let damaged = DecompressError::Damaged { codec: Codec::Zstd };
    let too_large = DecompressError::TooLarge { codec: Codec::Zstd, limit };
    if data.is_empty() {
        return Err(DecompressError::Cut { codec: Codec::Zstd }); // zero frames inflate to nothing for the library, not for Kafka
    }
    if out.capacity() < FIRST_RESERVE.min(limit) {
        out.reserve_exact(FIRST_RESERVE.min(limit));
    }
    loop {
        let code = match DECOMPRESS.with_borrow_mut(|context| context.decompress(out, data)) {
            Ok(_) if out.len() > limit => return Err(too_large), // the buffer given to us was larger than the limit
            Ok(_) => return Ok(()),
            Err(code) => code,
        };
        out.clear();
        if !says_too_small(code) {
            return Err(damaged);
        }
        if out.capacity() >= limit {
            return Err(too_large);
        }
        out.reserve_exact(out.capacity().saturating_mul(2).min(limit));
    }
}

/// Walks over the frames' blocks by their lengths.
pub(super) fn looks_whole(data: &[u8]) -> bool {
    let mut rest = data;
    while !rest.is_empty() {
        let after = find_frame_compressed_size(rest).ok().filter(|size| *size > 0).and_then(|size| rest.get(size..));
        let Some(after) = after else { return false };
        rest = after;
    }
    !data.is_empty()
}

pub(super) fn unportable(mut data: &[u8]) -> Option<UnportableFrame> {
    while !data.is_empty() {
        // Skippable frames have another magic number and no window.
        if let [0x28, 0xb5, 0x2f, 0xfd, flags, descriptor, ..] = *data {
            let too_wide = match flags & SINGLE_SEGMENT {
                0 => descriptor > WINDOW_DESCRIPTOR_MAX,
                _ => !matches!(get_frame_content_size(data), Ok(Some(size)) if size <= 1 << WINDOW_LOG_MAX),
            };
            if too_wide {
                return Some(UnportableFrame::ZstdWindow);
            }
        }
        data = data.get(find_frame_compressed_size(data).ok().filter(|size| *size > 0)?..)?;
    }
    None
}

/// The library's error 70: the destination is too small. Codes are handed out negated.
fn says_too_small(code: usize) -> bool {
    code == 70usize.wrapping_neg()
}
