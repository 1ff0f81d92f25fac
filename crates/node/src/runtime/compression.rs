//! Compresses the responses of one replication connection as one zstd stream, because single batches are often too small to gain.
//!
//! ```text
//! piece   0 the negated length of the rest i32 · 4 CRC-32C of the plain bytes · 8 the stream's next bytes, up to a flush
//! ```
//!
//! The plain bytes of consecutive pieces are ordinary responses with their sizes. Plain responses, whose sizes are positive, may stand
//! between those, and change neither end's state. A new connection starts a new stream, so any error only has to close the connection.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use milena_protocol::hash::crc32c;
use zstd::stream::raw::{CParameter, DParameter, Decoder, Encoder, InBuffer, Operation as _, OutBuffer};

use super::admission::{Admission, StreamCharge};

/// A follower that accepts pieces fetches under this client ID.
pub const CLIENT_ID: &str = "replica-fetcher-zstd";
/// The client ID of any other follower.
pub const PLAIN_CLIENT_ID: &str = "replica-fetcher";
/// The plain bytes of a piece at most.
pub const PIECE_BYTES: usize = 128 << 10;
/// What follows the size of a piece at most. zstd adds a few bytes to what it cannot compress.
pub const PIECE_CONTENT_MAX: usize = PIECE_BYTES + 1024;
const SIZE_BYTES: usize = 4;
const HEAD_BYTES: usize = SIZE_BYTES + 4;
const LEVEL: i32 = 1;
/// The window has 256 KiB. A follower refuses a larger one.
const WINDOW_LOG: u32 = 18;
/// The memory of zstd's context and of one piece.
const COMPRESSOR_BYTES: usize = 1280 << 10;
const DECOMPRESSOR_BYTES: usize = 1024 << 10;

/// The leader's end.
pub struct Compressor {
    encoder: Encoder<'static>,
    _charge: StreamCharge,
}

/// The follower's end.
pub struct Decompressor {
    decoder: Decoder<'static>,
    /// The start of a response, including its size.
    partial: Vec<u8>,
    _charge: StreamCharge,
}

impl Compressor {
    /// `None` if the streams have used up their share of the request memory.
    pub fn new(admission: &Arc<Admission>) -> Option<Self> {
        let charge = admission.charge_stream(COMPRESSOR_BYTES)?;
        let mut encoder = Encoder::new(LEVEL).ok()?;
        encoder.set_parameter(CParameter::WindowLog(WINDOW_LOG)).ok()?;
        Some(Self { encoder, _charge: charge })
    }

    /// Replaces `piece` by the piece that carries `plain`, which has at most [`PIECE_BYTES`].
    pub fn compress(&mut self, plain: &[u8], piece: &mut Vec<u8>) -> io::Result<()> {
        piece.clear();
        piece.reserve_exact(HEAD_BYTES + plain.len() + (PIECE_CONTENT_MAX - PIECE_BYTES));
        piece.extend_from_slice(&[0; SIZE_BYTES]);
        piece.extend_from_slice(&crc32c(plain).to_be_bytes());
        let mut input = InBuffer::around(plain);
        let mut output = OutBuffer::around_pos(piece, HEAD_BYTES);
        self.encoder.run(&mut input, &mut output)?;
        let unflushed = self.encoder.flush(&mut output)?;
        let length = i32::try_from(piece.len() - SIZE_BYTES).ok().filter(|_| input.pos() == plain.len() && unflushed == 0);
        let length = length.ok_or_else(|| io::Error::other("a compressed piece exceeds its bound"))?;
        piece[..SIZE_BYTES].copy_from_slice(&(-length).to_be_bytes());
        Ok(())
    }
}

impl Decompressor {
    /// `None` if the streams have used up their share of the request memory.
    pub fn new(admission: &Arc<Admission>) -> Option<Self> {
        let charge = admission.charge_stream(DECOMPRESSOR_BYTES)?;
        let mut decoder = Decoder::new().ok()?;
        decoder.set_parameter(DParameter::WindowLogMax(WINDOW_LOG)).ok()?;
        Some(Self { decoder, partial: Vec::new(), _charge: charge })
    }

    /// Whether the pieces so far end inside a response.
    pub(crate) fn is_inside_response(&self) -> bool {
        !self.partial.is_empty()
    }

    /// Takes a piece without its size, and passes each response that it completes to `complete`, without its size.
    pub(crate) fn decompress(&mut self, piece: &[u8], mut complete: impl FnMut(Bytes)) -> io::Result<()> {
        let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, format!("a compressed response {what}"));
        let (crc, compressed) = piece.split_first_chunk().ok_or_else(|| invalid("has no checksum"))?;
        let start = self.partial.len();
        // One more byte shows that a piece is too long.
        self.partial.reserve(PIECE_BYTES + 1);
        let mut input = InBuffer::around(compressed);
        let mut output = OutBuffer::around_pos(&mut self.partial, start);
        self.decoder.run(&mut input, &mut output).map_err(|error| invalid(&format!("is corrupt: {error}")))?;
        let plain = &self.partial[start..];
        if input.pos() < compressed.len() || plain.len() > PIECE_BYTES {
            return Err(invalid("has a piece that is too long"));
        }
        if crc32c(plain) != u32::from_be_bytes(*crc) {
            return Err(invalid("has a CRC mismatch"));
        }
        let mut taken = 0;
        while let Some(size) = self.partial[taken..].first_chunk() {
            let size = usize::try_from(i32::from_be_bytes(*size)).map_err(|_| invalid("has a negative size"))?;
            let response = taken + SIZE_BYTES..taken + SIZE_BYTES + size;
            if response.end > self.partial.len() {
                break;
            }
            if response.end == self.partial.len() && size > PIECE_BYTES {
                // A large response keeps the buffer, instead of being copied out of it.
                complete(Bytes::from(std::mem::take(&mut self.partial)).slice(response));
                return Ok(());
            }
            taken = response.end;
            complete(Bytes::copy_from_slice(&self.partial[response]));
        }
        self.partial.drain(..taken);
        if taken > 0 {
            self.partial.shrink_to(2 * PIECE_BYTES + 1);
        }
        Ok(())
    }
}

impl std::fmt::Debug for Compressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compressor").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Decompressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Decompressor").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use milena_os::entropy::Random;

    use super::*;

    fn ends() -> (Compressor, Decompressor) {
        let admission = Arc::new(Admission::new(64 << 20));
        (Compressor::new(&admission).unwrap(), Decompressor::new(&admission).unwrap())
    }

    fn pieces_of(compressor: &mut Compressor, responses: &[Vec<u8>], piece_bytes: usize) -> Vec<Vec<u8>> {
        let framed = |response: &Vec<u8>| [&i32::try_from(response.len()).unwrap().to_be_bytes()[..], response].concat();
        let stream: Vec<u8> = responses.iter().flat_map(framed).collect();
        let piece = |plain| {
            let mut piece = Vec::new();
            compressor.compress(plain, &mut piece).unwrap();
            assert!(piece.len() - SIZE_BYTES <= PIECE_CONTENT_MAX);
            piece.split_off(SIZE_BYTES)
        };
        stream.chunks(piece_bytes).map(piece).collect()
    }

    fn response(random: &mut Random, length: usize, symbols: u64) -> Vec<u8> {
        (0..length).map(|_| u8::try_from(random.below(symbols)).unwrap()).collect()
    }

    #[test]
    fn responses_come_back_however_they_are_cut_into_pieces() {
        let mut random = Random::new(1);
        let shapes = [(0, 1), (5, 4), (300_000, 256), (100, 4), (PIECE_BYTES, 3), (700_000, 1)];
        let responses = shapes.map(|(length, symbols)| response(&mut random, length, symbols));
        for piece_bytes in [1001, 70_000, PIECE_BYTES] {
            let (mut compressor, mut decompressor) = ends();
            let mut received = Vec::new();
            for piece in pieces_of(&mut compressor, &responses, piece_bytes) {
                decompressor.decompress(&piece, |response| received.push(response.to_vec())).unwrap();
            }
            assert!(received == responses && !decompressor.is_inside_response(), "pieces of {piece_bytes}");
        }
    }

    #[test]
    fn a_damaged_or_missing_piece_never_gives_other_bytes() {
        let mut random = Random::new(2);
        let responses = [200, 900, 200].map(|length| response(&mut random, length, 5));
        let mut refusals = 0;
        for _ in 0..400 {
            let (mut compressor, mut decompressor) = ends();
            let mut pieces = pieces_of(&mut compressor, &responses, 500);
            let mut below = |limit: usize| usize::try_from(random.below(limit as u64)).unwrap();
            let piece = &mut pieces[below(3)];
            let place = below(piece.len());
            if below(4) == 0 {
                piece.truncate(place)
            } else {
                piece[place] ^= 1 << below(8)
            }
            let mut received = Vec::new();
            let result = pieces.iter().try_for_each(|piece| decompressor.decompress(piece, |response| received.push(response.to_vec())));
            assert!(responses.starts_with(&received) && (result.is_err() || received.len() == responses.len()));
            refusals += usize::from(result.is_err());
        }
        assert!(refusals > 350, "{refusals}");
    }

    #[test]
    fn a_piece_that_expands_too_far_or_needs_a_larger_window_is_refused() {
        let zeros = vec![0; 4 << 20];
        for (window_log, plain) in [(WINDOW_LOG, &zeros[..]), (WINDOW_LOG + 1, &zeros[..100])] {
            let (mut compressor, mut decompressor) = ends();
            compressor.encoder.set_parameter(CParameter::WindowLog(window_log)).unwrap();
            let mut piece = Vec::new();
            compressor.compress(plain, &mut piece).unwrap();
            assert!(decompressor.decompress(&piece[SIZE_BYTES..], |_| panic!("a response")).is_err(), "{window_log}");
            assert!(decompressor.partial.capacity() <= 2 * PIECE_BYTES);
        }
    }

    #[test]
    fn the_charge_covers_the_compressor() {
        let mut context = zstd::zstd_safe::CCtx::create();
        context.set_parameter(CParameter::CompressionLevel(LEVEL)).unwrap();
        context.set_parameter(CParameter::WindowLog(WINDOW_LOG)).unwrap();
        let mut output = Vec::with_capacity(PIECE_CONTENT_MAX);
        context.compress_stream(&mut OutBuffer::around(&mut output), &mut InBuffer::around(&vec![1; PIECE_BYTES])).unwrap();
        assert!(context.sizeof() + PIECE_CONTENT_MAX <= COMPRESSOR_BYTES, "{}", context.sizeof());
    }

    #[test]
    fn the_streams_take_at_most_a_quarter_of_the_request_memory() {
        let admission = Arc::new(Admission::new(16 << 20));
        let mut compressors: Vec<Compressor> = std::iter::from_fn(|| Compressor::new(&admission)).collect();
        assert_eq!(compressors.len(), 3);
        assert_eq!(admission.held(), 3 * COMPRESSOR_BYTES as i64);
        compressors.pop();
        assert!(Decompressor::new(&admission).is_some());
    }
}
