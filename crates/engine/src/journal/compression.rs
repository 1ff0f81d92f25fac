//! Compresses batches for the journal while its disk is the limit (`load`). Segments keep the producer's bytes.
//!
//! ```text
//! compressed entry   0 length of the batch u32 · 4 one LZ4 block
//! ```

#![deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use lz4_flex::block;
use milena_protocol::batch::{BatchHeader, Codec};

use super::FrameError;

/// A smaller batch gains too little to be worth an entry of its own.
const BATCH_MIN: usize = 1024;
/// Bounds the buffers of compression and of recovery. Partitions with larger batches usually bypass the journal.
const BATCH_MAX: usize = 256 * 1024;
/// After a batch that gained little, this many of the partition's batches are not tried.
const SKIPPED: u8 = 63;
const LENGTH_BYTES: usize = size_of::<u32>();

/// Decides which batches of one partition are worth compressing.
#[derive(Debug, Default)]
pub struct Attempts {
    to_skip: u8,
}

impl Attempts {
    /// As [`compress`], but only if that saves at least a quarter.
    pub fn compress<'a>(&mut self, batch: &[u8], buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
        let is_plain = BatchHeader::parse(batch).is_ok_and(|header| matches!(Codec::from_attributes(header.attributes), Ok(Codec::None)));
        if !is_plain || batch.len() < BATCH_MIN {
            return None;
        }
        if let Some(fewer) = self.to_skip.checked_sub(1) {
            self.to_skip = fewer;
            return None;
        }
        let compressed = compress(batch, buffer)?;
        if compressed.len() > batch.len().saturating_sub(batch.len() / 4) {
            self.to_skip = SKIPPED;
            return None;
        }
        Some(compressed)
    }
}

/// The content of a compressed entry, at the start of `buffer`. `None` if the batch is too large.
pub fn compress<'a>(batch: &[u8], buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let length = u32::try_from(batch.len()).ok().filter(|_| batch.len() <= BATCH_MAX)?;
    let needed = block::get_maximum_output_size(batch.len()).saturating_add(LENGTH_BYTES);
    buffer.resize(needed.max(buffer.len()), 0);
    let (head, rest) = buffer.split_first_chunk_mut::<LENGTH_BYTES>()?;
    *head = length.to_be_bytes();
    let written = block::compress_into(batch, rest).ok()?;
    buffer.get(..written.saturating_add(LENGTH_BYTES))
}

/// The batch of a compressed entry. It replaces the content of `buffer`.
pub fn decompress<'a>(compressed: &[u8], buffer: &'a mut Vec<u8>) -> Result<&'a [u8], FrameError> {
    let (head, rest) = compressed.split_first_chunk::<LENGTH_BYTES>().ok_or(FrameError::Malformed)?;
    let length = usize::try_from(u32::from_be_bytes(*head)).ok().filter(|length| *length <= BATCH_MAX).ok_or(FrameError::Malformed)?;
    buffer.resize(length, 0);
    match block::decompress_into(rest, buffer) {
        Ok(written) if written == length => Ok(buffer),
        Ok(_) | Err(_) => Err(FrameError::Malformed),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::arithmetic_side_effects, reason = "tests may panic")]
mod tests {
    use milena_protocol::batch::{BatchBuilder, BatchOptions};
    use proptest::prelude::*;

    use super::*;

    fn batch(value: &[u8], codec: Codec) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions { codec, ..BatchOptions::default() });
        builder.append(0, None, Some(value), &[]).unwrap();
        builder.build()
    }

    fn noise(length: u64) -> Vec<u8> {
        (0..length / 8).flat_map(|number| twox_hash::XxHash3_64::oneshot(&number.to_be_bytes()).to_be_bytes()).collect()
    }

    #[test]
    fn only_batches_that_gain_are_compressed() {
        let cases = [
            ("text", batch(&[7; 16_000], Codec::None), true),
            ("small", batch(&[7; 500], Codec::None), false),
            ("large", batch(&vec![7; BATCH_MAX], Codec::None), false),
            ("random", batch(&noise(16_000), Codec::None), false),
            ("compressed by its producer", batch(&[7; 100_000], Codec::Snappy), false),
        ];
        for (name, batch, expected) in cases {
            assert_eq!(Attempts::default().compress(&batch, &mut Vec::new()).is_some(), expected, "{name}");
        }
    }

    #[test]
    fn a_partition_that_gains_little_is_tried_again_later() {
        let mut attempts = Attempts::default();
        let text = batch(&[7; 16_000], Codec::None);
        assert!(attempts.compress(&batch(&noise(16_000), Codec::None), &mut Vec::new()).is_none());
        let skipped = (0..1000).take_while(|_| attempts.compress(&text, &mut Vec::new()).is_none()).count();
        assert_eq!(skipped, usize::from(SKIPPED));
    }

    proptest! {
        #[test]
        fn bytes_come_back_and_a_shortened_entry_is_refused(bytes in prop::collection::vec(0_u8..3, 1..5000), cut in 1_usize..50) {
            let compressed = compress(&bytes, &mut vec![9; 100]).unwrap().to_vec();
            prop_assert_eq!(decompress(&compressed, &mut vec![9; 100]).map(<[u8]>::to_vec), Ok(bytes));
            let shortened = &compressed[..compressed.len().saturating_sub(cut)];
            prop_assert_eq!(decompress(shortened, &mut Vec::new()).err(), Some(FrameError::Malformed));
        }
    }
}
