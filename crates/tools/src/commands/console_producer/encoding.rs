//! Converts standard input to UTF-8 if it starts with a byte order mark, as the files of Windows tools do. Other input is unchanged.

use encoding_rs::{DecoderResult, Encoding, UTF_8};

const MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];
const RAW: &str = "use --input raw to send it without conversion";

enum State {
    /// The input so far may be the start of a mark.
    Undecided(Vec<u8>),
    Unchanged,
    Utf16(encoding_rs::Decoder),
}

pub(super) struct Decoder {
    state: State,
    pub(super) warning: Option<String>,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { state: State::Undecided(Vec::new()), warning: None }
    }
}

impl Decoder {
    pub(super) fn raw() -> Self {
        Self { state: State::Unchanged, warning: None }
    }

    /// Decodes the next chunk, or with `None` what remains at the end of the input.
    pub(super) fn decode(&mut self, chunk: Option<Vec<u8>>) -> Result<Vec<u8>, String> {
        let has_ended = chunk.is_none();
        let mut bytes = chunk.unwrap_or_default();
        if let State::Undecided(start) = &mut self.state {
            start.append(&mut bytes);
            if !has_ended && MARKS.iter().any(|mark| mark.len() > start.len() && mark.starts_with(start)) {
                return Ok(Vec::new());
            }
            let (encoding, mark) = Encoding::for_bom(start).unwrap_or((UTF_8, 0));
            bytes = start.split_off(mark);
            self.state = if encoding == UTF_8 { State::Unchanged } else { State::Utf16(encoding.new_decoder_without_bom_handling()) };
            self.warning = (encoding != UTF_8).then(|| format!("standard input is UTF-16, and is sent as UTF-8; {RAW}"));
        }
        let State::Utf16(decoder) = &mut self.state else { return Ok(bytes) };
        let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len()).expect("a chunk is small");
        let mut text = String::with_capacity(capacity);
        match decoder.decode_to_string_without_replacement(&bytes, &mut text, has_ended) {
            (DecoderResult::InputEmpty, _) => Ok(text.into_bytes()),
            _ => Err(format!("standard input has a UTF-16 byte order mark, but is not valid UTF-16; {RAW}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(input: &[u8], size: usize) -> Result<Vec<u8>, String> {
        let mut decoder = Decoder::default();
        let chunks = input.chunks(size).map(|chunk| Some(chunk.to_vec())).chain([None]);
        chunks.map(|chunk| decoder.decode(chunk)).collect::<Result<Vec<_>, _>>().map(|parts| parts.concat())
    }

    #[test]
    fn decoding_does_not_depend_on_chunk_boundaries() {
        let (text, marked) = ("é😀\r\n\u{a0a}", "\u{feff}é😀\r\n\u{a0a}");
        let [little, big] = [u16::to_le_bytes, u16::to_be_bytes].map(|bytes| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>());
        for size in 1..8 {
            for input in [&little[..], &big, marked.as_bytes(), text.as_bytes()] {
                assert_eq!(decode(input, size).unwrap(), text.as_bytes());
            }
            for binary in [&b"\xff"[..], b"\0\0", b"\xef\xbb", b"a\xff\xfe"] {
                assert_eq!(decode(binary, size).unwrap(), binary);
            }
            assert!(decode(&little[..7], size).unwrap_err().contains("not valid UTF-16"));
        }
    }
}
