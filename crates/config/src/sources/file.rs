//! Parses a hand-edited `server.properties` and reports the lines that have no effect.

use std::collections::BTreeMap;

use super::{Notice, SourceError};
use crate::encoding;
use crate::properties::{Entry, Properties, entries};

/// Unlike [`Properties::parse`], skips lines without a key (such as a ruler of `=`), which Kafka tolerates too.
pub fn parse(bytes: &[u8], notices: &mut Vec<Notice>) -> Result<Properties, SourceError> {
    let mut properties = Properties::default();
    let mut lines = BTreeMap::new();
    for entry in entries(&encoding::decode_lossy(bytes)) {
        let Entry { line, key, value } = entry.map_err(SourceError::File)?;
        // Text pasted from a web page often carries no-break or zero-width spaces.
        let name = key.trim_matches(|character: char| character.is_whitespace() || character == '\u{200b}');
        if name.is_empty() {
            notices.push(Notice::KeylessLine { line });
            continue;
        }
        if let Some(earlier) = lines.insert(name.to_owned(), line)
            && properties.get(name) != Some(&value)
        {
            notices.push(Notice::DuplicateKey { name: name.to_owned(), earlier, line });
        }
        properties.set(name, value);
    }
    Ok(properties)
}
