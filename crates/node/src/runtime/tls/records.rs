//! Follows the record boundaries in a stream of TLS ciphertext, so that a read can end at one. Only rustls validates the records.

/// The content type, the version and the length of the body.
const HEADER_BYTES: usize = 5;

/// A position in the current record.
#[derive(Debug, Default)]
pub(super) struct RecordCursor {
    header: [u8; HEADER_BYTES],
    /// Including the header.
    passed: usize,
}

impl RecordCursor {
    pub(super) fn advance(&mut self, mut ciphertext: &[u8]) {
        while !ciphertext.is_empty() {
            let (part, rest) = ciphertext.split_at(self.missing().min(ciphertext.len()));
            if self.passed < HEADER_BYTES {
                self.header[self.passed..][..part.len()].copy_from_slice(part);
            }
            self.passed += part.len();
            if self.missing() == 0 {
                self.passed = 0;
            }
            ciphertext = rest;
        }
    }

    /// The bytes of an incomplete record that have passed.
    pub(super) fn partial_bytes(&self) -> usize {
        self.passed
    }

    /// The most ciphertext whose plaintext certainly fits into `room`, but at least the rest of the header or of the record.
    pub(super) fn ciphertext_for(&self, room: usize) -> usize {
        room.saturating_sub(self.passed).max(self.missing())
    }

    /// The bytes that complete the header, or else the record.
    fn missing(&self) -> usize {
        let [.., high, low] = self.header;
        let body = if self.passed < HEADER_BYTES { 0 } else { usize::from(u16::from_be_bytes([high, low])) };
        HEADER_BYTES + body - self.passed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_boundaries_are_found_however_the_stream_is_cut() {
        let mut stream = Vec::new();
        let mut starts = vec![0];
        for length in [0_u16, 1, 300, 0, 16_401, 5] {
            stream.extend([23, 3, 3]);
            stream.extend(length.to_be_bytes());
            stream.resize(stream.len() + usize::from(length), 0xff);
            starts.push(stream.len());
        }
        for piece in [1, 2, 5, 7, 306, 4096, stream.len()] {
            let mut cursor = RecordCursor::default();
            let mut position = 0;
            for part in stream.chunks(piece) {
                cursor.advance(part);
                position += part.len();
                let start = starts.iter().rfind(|start| **start <= position).unwrap();
                assert_eq!(cursor.partial_bytes(), position - start, "pieces of {piece}");
                if let Some(end) = starts.iter().find(|start| **start > position) {
                    assert!((1..=end - position).contains(&cursor.ciphertext_for(1)), "pieces of {piece}");
                }
            }
        }
    }
}
