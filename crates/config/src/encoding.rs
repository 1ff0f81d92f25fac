//! Detects the text encoding of a properties file and decodes it.

/// Why a configuration file cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodingError {
    #[error("the file is encoded in UTF-32; save it as UTF-8")]
    Utf32,
    #[error("the file starts as UTF-16 but is truncated or continues in another encoding; save it as UTF-8")]
    BrokenUtf16,
    #[error("line {line} contains a NUL character, so the file is binary or partly UTF-16; save it as UTF-8")]
    Nul { line: usize },
}

/// Decodes UTF-16 of either byte order, with or without a byte order mark; anything else as UTF-8 or, failing that, as Latin-1.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(EncodingError::Utf32),
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => utf8_or_latin1(bytes),
    };
    match text.lines().position(|line| line.contains('\0')) {
        Some(index) => Err(EncodingError::Nul { line: index + 1 }),
        None => Ok(text),
    }
}

/// Decodes each line as UTF-8 or, failing that, as Latin-1, so that editing one line never changes the meaning of another.
///
/// A byte order mark is dropped from every line, because concatenated files have several.
pub(crate) fn utf8_or_latin1(bytes: &[u8]) -> String {
    bytes
        .split_inclusive(|byte| matches!(byte, b'\n' | b'\r'))
        .map(|line| as_one_encoding(line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line)))
        .collect()
}

/// Decodes all of `bytes` as UTF-8 or, failing that, all of them as Latin-1.
pub(crate) fn as_one_encoding(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.strip_prefix('\u{feff}').unwrap_or(text).to_owned(),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(EncodingError::BrokenUtf16) };
    // A line appended by `echo name=value >>` would decode as valid CJK characters.
    let tail = bytes.rsplit(|byte| *byte == 0).next().unwrap_or_default();
    if tail.is_ascii() && tail.contains(&b'=') && tail.ends_with(b"\n") {
        return Err(EncodingError::BrokenUtf16);
    }
    let units: Vec<u16> = pairs.iter().copied().map(unit).filter(|unit| *unit != 0xfeff).collect();
    String::from_utf16(&units).map_err(|_| EncodingError::BrokenUtf16)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wide(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn utf16_is_decoded_in_both_byte_orders() {
        let text = "log.dirs=données😀\r\n";
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            for mark in ["", "\u{feff}"] {
                assert_eq!(decode(&wide(&format!("{mark}{text}"), order)).unwrap(), text);
            }
        }
    }

    #[test]
    fn a_latin1_line_does_not_affect_other_lines() {
        assert_eq!(decode(b"\xef\xbb\xbfa=\xc3\xa9\r# \xe9\n\xef\xbb\xbfb=\xe9").unwrap(), "a=é\r# é\nb=é");
    }

    #[test]
    fn mixed_and_unsupported_encodings_are_refused() {
        let utf16 = wide("a=1\n", u16::to_le_bytes);
        assert_eq!(decode(&[b"b=2\n", &utf16[..]].concat()), Err(EncodingError::Nul { line: 2 }));
        for appended in [&b"b=2\n"[..], b"b=22\n", b"\x00\xd8"] {
            assert_eq!(decode(&[&utf16, appended].concat()), Err(EncodingError::BrokenUtf16));
        }
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(EncodingError::Utf32));
    }
}
