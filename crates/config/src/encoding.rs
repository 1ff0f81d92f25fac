//! Decodes the files that users write: UTF-8, or UTF-16 with a byte order mark.

use std::borrow::Cow;
use std::ops::Range;

/// What invalid bytes become, and the second byte of a character in UTF-16 without a mark.
const INVALID: [char; 2] = [char::REPLACEMENT_CHARACTER, '\0'];

/// A file has bytes that are not text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid text; save the file as UTF-8")]
pub struct EncodingError {
    pub line: usize,
}

/// The comments of a file format. Invalid bytes are harmless in them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comments {
    /// `#` to the end of the line, as in TOML.
    Hash,
    /// `//` to the end of the line and `/* */`, as in JAAS files and Protobuf.
    Slashes,
}

/// Decodes a file of a format without comments.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    match text.find(|character| character == '\0' || has_errors && character == char::REPLACEMENT_CHARACTER) {
        Some(at) => Err(error_at(&text, at)),
        None => Ok(text.into_owned()),
    }
}

/// Decodes a file of a format with quoted strings and `comments`.
pub fn decode_with_comments(bytes: &[u8], comments: Comments) -> Result<String, EncodingError> {
    decode(bytes).or_else(|_| {
        let text = decode_lossy(bytes);
        let ranges = comment_ranges(&text, comments);
        let is_in_comment = |at: usize| ranges.get(ranges.partition_point(|range| range.end <= at)).is_some_and(|range| range.start <= at);
        match text.match_indices(INVALID).find(|(at, _)| !is_in_comment(*at)) {
            Some((at, _)) => Err(error_at(&text, at)),
            None => Ok(text.into_owned()),
        }
    })
}

/// Replaces invalid bytes by U+FFFD. The caller must refuse that character in what it uses.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(bytes).0
}

/// Checks one line of the result of [`decode_lossy`].
pub(crate) fn check_line(text: &str, line: usize) -> Result<(), EncodingError> {
    if text.contains(INVALID) { Err(EncodingError { line }) } else { Ok(()) }
}

fn error_at(text: &str, at: usize) -> EncodingError {
    EncodingError { line: text[..at].replace("\r\n", "\n").split(['\n', '\r']).count() }
}

fn comment_ranges(text: &str, comments: Comments) -> Vec<Range<usize>> {
    let pattern = match comments {
        Comments::Hash => r#"(?s)"""(?:[^\\]|\\.)*?"""|'{3}.*?'{3}|"(?:[^"\\]|\\.)*"|'[^']*'|(#[^\r\n]*)"#,
        Comments::Slashes => r#"(?s)"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|(//[^\r\n]*|/\*.*?\*/)"#,
    };
    let strings_and_comments = regex::Regex::new(pattern).expect("the pattern is valid");
    strings_and_comments.captures_iter(text).filter_map(|found| Some(found.get(1)?.range())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wide(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        let text = "log.dirs=données😀\u{fffd}\r\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [wide(&marked, u16::to_le_bytes), wide(&marked, u16::to_be_bytes), marked.clone().into(), text.into()] {
            assert_eq!(decode(&bytes).unwrap(), text);
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        let unmarked = wide("a=1\n", u16::to_le_bytes);
        assert_eq!(decode(&[b"b=2\r\n", &unmarked[..]].concat()), Err(EncodingError { line: 2 }));
        assert_eq!(decode(b"a\rb\nc\xe9"), Err(EncodingError { line: 3 }));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(EncodingError { line: 1 }));
    }

    #[test]
    fn invalid_bytes_are_harmless_only_in_comments() {
        let cases: [(&[u8], Comments, Option<usize>); 7] = [
            (b"# l'\xe9t\xe9\na = 'C:\\' # \xe9\n", Comments::Hash, None),
            (b"# \xe9\na = \"\\\"# \xe9\"", Comments::Hash, Some(2)),
            (b"a = \"\"\"\n\"\n# \xe9\"\"\"", Comments::Hash, Some(3)),
            (b"/* l'\xe9t\xe9\n \xe9 */ a = \"b\"; // \xe9", Comments::Slashes, None),
            (b"// \xe9\nurl = \"http://\xe9\"", Comments::Slashes, Some(2)),
            (b"/* a */ \xe9 /* b */", Comments::Slashes, Some(1)),
            (b"# \xe9", Comments::Slashes, Some(1)),
        ];
        for (bytes, comments, line) in cases {
            assert_eq!(decode_with_comments(bytes, comments).err().map(|error| error.line), line, "{}", bytes.escape_ascii());
        }
    }
}
