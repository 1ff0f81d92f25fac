//! Detects frames that our decoders accept but Java consumers cannot read. Storing one would block those consumers at its offset.
//!
//! The check is separate from decompression because it applies only to produced batches: stored batches must stay readable.
//! It reads frame and block headers only, and does not allocate.

use super::{Codec, lz4, zstd};

/// Why Java consumers cannot read a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UnportableFrame {
    #[error("the zstd frame declares a window above 128 MiB, which Java consumers reject; use a window log of at most 27")]
    ZstdWindow,
    #[error("the lz4 frame declares a content checksum but ends without one")]
    Lz4ChecksumMissing,
    #[error("the lz4 frame has data after an empty block, where Java consumers stop reading")]
    Lz4DataAfterEnd,
}

/// Checks the compressed records of a batch that has passed validation. Other corruption is not reported here.
#[inline]
pub fn check_portable(codec: Codec, data: &[u8]) -> Result<(), UnportableFrame> {
    let fault = match codec {
        Codec::None | Codec::Gzip | Codec::Snappy => None,
        Codec::Lz4 => lz4::unportable(data),
        Codec::Zstd => zstd::unportable(data),
    };
    fault.map_or(Ok(()), Err)
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "tests")]
mod tests {
    use proptest::prelude::*;

    use super::super::{compress, decompress};
    use super::UnportableFrame::{Lz4ChecksumMissing, Lz4DataAfterEnd, ZstdWindow};
    use super::*;

    /// Also asserts that the frame stays readable when it is already stored.
    fn fault(codec: Codec, parts: &[&[u8]]) -> Option<UnportableFrame> {
        assert_eq!(decompress(codec, &parts.concat(), 100, &mut Vec::new()), Ok(()));
        check_portable(codec, &parts.concat()).err()
    }

    #[test]
    fn every_zstd_frame_has_a_window_of_at_most_128_mib() {
        let frame = |window: u8| [0x28, 0xb5, 0x2f, 0xfd, 0, window, 9, 0, 0, b'x'];
        let skippable = [0x50, 0x2a, 0x4d, 0x18, 0, 0, 0, 0];
        assert_eq!(fault(Codec::Zstd, &[&skippable, &frame(0x88)]), None);
        assert_eq!(fault(Codec::Zstd, &[&frame(0x89)]), Some(ZstdWindow));
        assert_eq!(fault(Codec::Zstd, &[&frame(0), &skippable, &frame(0x90)]), Some(ZstdWindow));
        let single_segment = |size: u32| [&[0x28, 0xb5, 0x2f, 0xfd, 0xa0][..], &size.to_le_bytes(), &[1, 0, 0]].concat();
        assert_eq!(check_portable(Codec::Zstd, &single_segment(1 << 27)), Ok(()));
        assert_eq!(check_portable(Codec::Zstd, &single_segment(1 << 28)), Err(ZstdWindow));
    }

    #[test]
    fn an_lz4_frame_ends_where_java_expects() {
        let (plain, checksummed) = (b"\x04\x22\x4d\x18\x60\x40\x82", b"\x04\x22\x4d\x18\x64\x40\xa7");
        let (data, empty, empty_compressed, end) = (b"\x01\0\0\x80x", b"\0\0\0\x80", b"\x01\0\0\0\0", &[0; 4]);
        assert_eq!(fault(Codec::Lz4, &[checksummed, data, end, &[1; 4]]), None);
        assert_eq!(fault(Codec::Lz4, &[checksummed, data, end, &[1; 3]]), Some(Lz4ChecksumMissing));
        assert_eq!(fault(Codec::Lz4, &[plain, data, empty, end]), None);
        assert_eq!(fault(Codec::Lz4, &[plain, data, empty, data, end]), Some(Lz4DataAfterEnd));
        assert_eq!(fault(Codec::Lz4, &[plain, data, empty_compressed, data, end]), Some(Lz4DataAfterEnd));
    }

    proptest! {
        #[test]
        fn our_frames_pass_and_corrupt_ones_do_not_panic(data: Vec<u8>, at: prop::sample::Index, byte: u8) {
            for codec in [Codec::Lz4, Codec::Zstd] {
                let mut frame = Vec::new();
                compress(codec, None, &data, &mut frame);
                prop_assert_eq!(check_portable(codec, &frame), Ok(()));
                let at = at.index(frame.len());
                frame[at] = byte;
                let _ = (check_portable(codec, &frame), check_portable(codec, &frame[..at]));
            }
        }
    }
}
