//! PostgreSQL's types whose input functions take the text of other types, so that 12 becomes 12 seconds or `12.0.0.0/8`.

use std::net::IpAddr;

use milena_connect_api::{Schema, Type};

use crate::capture::mapping::names;
use crate::sink::column::Notation;

const BRACKETS: [char; 6] = ['[', ']', '(', ')', '{', '}'];

impl Notation {
    /// Whether `text` is a value of the type itself.
    pub(super) fn accepts(self, schema: &Schema, text: &str) -> bool {
        let text = text.trim();
        match self {
            Self::Unsigned { max } => is_unsigned(text, max),
            Self::OidVector => text.split_whitespace().all(|oid| is_unsigned(oid, u32::MAX.into())),
            Self::Address => is_address(text),
            Self::LongMacAddress => *schema.kind() == Type::String && text.bytes().filter(u8::is_ascii_hexdigit).count() == 16,
            // A single point needs the brackets of a list around its own.
            Self::Points => text.matches(',').count() > 1 || text.matches(['(', '[']).count() > 1,
            Self::Words => true,
        }
    }
}

/// The server reads a bare number as seconds, and ignores punctuation.
pub(super) fn is_interval(text: &str) -> bool {
    let text = text.trim();
    let is_number = text.parse::<f64>().is_ok_and(f64::is_finite);
    !is_number && !text.starts_with(':') && !has_brackets(text)
}

/// The server ignores the brackets of a range or list in a date, a time or an interval.
pub(super) fn has_brackets(text: &str) -> bool {
    text.trim_start().starts_with(BRACKETS)
}

/// Whether the text is the sink's own spelling of a time or a point, and not what the record has.
pub(super) fn is_respelled(schema: &Schema) -> bool {
    let name = schema.name().unwrap_or_default();
    let is_time = name.starts_with("io.debezium.time.") && ![names::YEAR, names::INTERVAL, names::ZONED_TIME].contains(&name);
    is_time || [Schema::DATE, Schema::TIME, Schema::TIMESTAMP, names::POINT].contains(&name)
}

/// A leading zero would make it octal.
fn is_unsigned(text: &str, max: u64) -> bool {
    text.parse::<u64>().is_ok_and(|number| number <= max && number.to_string() == text)
}

fn is_address(text: &str) -> bool {
    if text.contains('/') {
        // With a prefix length, even a shortened address such as `10/8` has one meaning.
        return true;
    }
    let Ok(address) = text.parse::<IpAddr>() else { return false };
    let is_mac_address = text.split(':').filter(|group| group.len() == 2).count() == 8;
    !is_mac_address || address.to_string() == text
}
