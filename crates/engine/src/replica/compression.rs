//! Decides whether compressing the responses to a follower is worth its CPU time. A wrong decision only costs bytes or time.

/// The gain is judged after this many plain bytes.
const SAMPLE_BYTES: u64 = 512 << 10;
/// After a sample that shrank by less than a tenth, this many bytes are sent plain. So compression takes 3% of its full cost meanwhile.
const SKIPPED_BYTES: u64 = 32 * SAMPLE_BYTES;

/// The recent gain of one connection.
#[derive(Debug, Default)]
pub struct Gain {
    plain: u64,
    compressed: u64,
    to_skip: u64,
}

impl Gain {
    pub fn is_worth_trying(&self) -> bool {
        self.to_skip == 0
    }

    /// `plain` bytes have become `compressed` ones.
    pub fn on_compressed(&mut self, plain: u64, compressed: u64) {
        self.plain += plain;
        self.compressed += compressed;
        if self.plain >= SAMPLE_BYTES {
            let gains_little = self.compressed > self.plain - self.plain / 10;
            // A large response can give several samples, and each earns its own pause.
            *self = Self { to_skip: if gains_little { self.to_skip + SKIPPED_BYTES } else { 0 }, ..Self::default() };
        }
    }

    pub fn on_sent_plain(&mut self, bytes: u64) {
        self.to_skip = self.to_skip.saturating_sub(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of `responses` that is compressed, in percent.
    fn tried(gain: &mut Gain, responses: u64, bytes: u64, compressed_percent: u64) -> u64 {
        let mut count = 0;
        for _ in 0..responses {
            if gain.is_worth_trying() {
                count += 1;
                (0..bytes / 1024).for_each(|_| gain.on_compressed(1024, 1024 * compressed_percent / 100));
            } else {
                gain.on_sent_plain(bytes);
            }
        }
        100 * count / responses
    }

    #[test]
    fn random_bytes_are_rarely_tried_and_text_is_found_again() {
        for (responses, bytes) in [(100_000, 1 << 10), (2000, 128 << 10), (100, 8 << 20)] {
            let mut gain = Gain::default();
            assert_eq!(tried(&mut gain, responses, bytes, 80), 100, "{bytes}");
            assert!(tried(&mut gain, responses, bytes, 100) <= 4, "{bytes}");
            assert!(tried(&mut gain, responses, bytes, 20) >= 65, "{bytes}");
        }
    }
}
