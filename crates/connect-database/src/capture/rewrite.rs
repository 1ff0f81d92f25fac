//! The options that replace a column's values in records: masks, hashes, truncation, and the text forms of binary values.

use aws_lc_rs::digest;
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
use milena_connect_api::{Config, Error, Result, Schema, Value};
use regex::Regex;

use super::mapping::Mapping;
use super::settings::ignoring_case;
use super::table::Column;

/// Bounds the memory of a mask, which every row repeats.
const MAX_MASK_CHARS: usize = 1 << 16;

#[derive(Debug, Clone)]
pub(super) enum Mask {
    Asterisks(usize),
    /// With `serialized`, the input is the string as Java's `ObjectOutputStream` writes it.
    Hash {
        algorithm: &'static digest::Algorithm,
        salt: String,
        serialized: bool,
    },
    Truncate(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BinaryText {
    Base64,
    Base64UrlSafe,
    Hex,
}

impl Mask {
    /// The mask that the option `name` describes, with its columns. `None` for any other option.
    pub(super) fn parse(config: &Config, name: &str) -> Option<Result<(Regex, Self)>> {
        let rest = name.strip_prefix("column.").filter(|rest| rest.starts_with("mask.") || rest.starts_with("truncate."))?;
        config.get(name)?;
        let length = |prefix| rest.strip_prefix(prefix)?.strip_suffix(".chars")?.parse::<usize>().ok();
        let asterisks = length("mask.with.").filter(|length| *length <= MAX_MASK_CHARS).map(Self::Asterisks);
        let mask = asterisks.or(length("truncate.to.").map(Self::Truncate)).or_else(|| Self::hash(rest.strip_prefix("mask.hash.")?));
        let expected = "expected column.truncate.to.N.chars, column.mask.with.N.chars, or column.mask.hash[.v2].ALGORITHM.with.salt.SALT \
            with SHA-1, SHA-224, SHA-256, SHA-384 or SHA-512";
        let shown = name.split(".with.salt.").next().unwrap_or(name);
        let mask = mask.ok_or_else(|| Error::config(format_args!("the option {shown} is not supported: {expected}")));
        Some(mask.and_then(|mask| Ok((ignoring_case(&config.patterns(name)?)?, mask))))
    }

    /// Of several masks for a column, the lowest applies, which reveals the least.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Self::Asterisks(_) => 0,
            Self::Hash { .. } => 1,
            Self::Truncate(_) => 2,
        }
    }

    pub(super) fn changes(&self, mapping: &Mapping) -> bool {
        matches!((self, mapping), (_, Mapping::String | Mapping::Labels(..)) | (Self::Truncate(_), Mapping::Bytes))
    }

    pub(super) fn annotate(&self, schema: Schema, mapping: &Mapping) -> Schema {
        match self {
            Self::Asterisks(_) if !self.changes(mapping) => schema,
            Self::Asterisks(_) | Self::Hash { .. } => schema.with_parameter("masked", "true"),
            Self::Truncate(length) => schema.with_parameter("truncateLength", length.to_string()),
        }
    }

    /// Asterisks also hide whether a value is null.
    pub(super) fn apply(&self, value: Value, column: &Column) -> Value {
        match (self, value) {
            (Self::Asterisks(length), _) => "*".repeat(*length).into(),
            (Self::Hash { algorithm, salt, serialized }, Value::String(text)) => {
                let input = if *serialized { java_serialized(&text) } else { text.into_bytes() };
                let mut hash = hex::encode(digest::digest(algorithm, &[salt.as_bytes(), &input].concat()).as_ref());
                hash.truncate(column.length.unwrap_or(usize::MAX));
                hash.into()
            }
            // Java counts UTF-16 units.
            (Self::Truncate(length), Value::String(text)) => {
                let fits = |units: &mut usize, character: char| {
                    *units += character.len_utf16();
                    (*units <= *length).then_some(character)
                };
                text.chars().scan(0, fits).collect::<String>().into()
            }
            (Self::Truncate(length), Value::Bytes(bytes)) => bytes.slice(..bytes.len().min(*length)).into(),
            (_, value) => value,
        }
    }

    fn hash(description: &str) -> Option<Self> {
        let (algorithm, salt) = description.strip_prefix("v2.").unwrap_or(description).split_once(".with.salt.")?;
        let algorithm = match algorithm.to_ascii_uppercase().replace('-', "").as_str() {
            "SHA" | "SHA1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            "SHA224" => &digest::SHA224,
            "SHA256" => &digest::SHA256,
            "SHA384" => &digest::SHA384,
            "SHA512" => &digest::SHA512,
            _ => return None,
        };
        (!salt.is_empty()).then(|| Self::Hash { algorithm, salt: salt.to_owned(), serialized: !description.starts_with("v2.") })
    }
}

impl BinaryText {
    /// `None` if binary values stay bytes.
    pub(super) fn new(config: &Config) -> Option<Self> {
        let modes = [("base64", Self::Base64), ("base64-url-safe", Self::Base64UrlSafe), ("hex", Self::Hex)];
        modes.into_iter().find(|(name, _)| config.is("binary.handling.mode", name)).map(|(_, mode)| mode)
    }

    pub(super) fn apply(self, value: Value) -> Value {
        match (self, value) {
            (Self::Base64, Value::Bytes(bytes)) => BASE64_STANDARD.encode(bytes).into(),
            (Self::Base64UrlSafe, Value::Bytes(bytes)) => BASE64_URL_SAFE.encode(bytes).into(),
            (Self::Hex, Value::Bytes(bytes)) => hex::encode(bytes).into(),
            (_, Value::Array(items)) => Value::Array(items.into_iter().map(|item| self.apply(item)).collect()),
            (_, value) => value,
        }
    }
}

/// The stream header, a tag with the length, and the text in modified UTF-8.
fn java_serialized(text: &str) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(text.len());
    for unit in text.encode_utf16() {
        let bits = |shift: u16, mask: u8, prefix: u8| (unit >> shift).to_le_bytes()[0] & mask | prefix;
        match unit {
            1..0x80 => encoded.push(bits(0, 0x7f, 0)),
            0 | 0x80..0x800 => encoded.extend([bits(6, 0x1f, 0xc0), bits(0, 0x3f, 0x80)]),
            _ => encoded.extend([bits(12, 0x0f, 0xe0), bits(6, 0x3f, 0x80), bits(0, 0x3f, 0x80)]),
        }
    }
    match u16::try_from(encoded.len()) {
        Ok(length) => [&b"\xac\xed\0\x05\x74"[..], &length.to_be_bytes(), &encoded].concat(),
        Err(_) => [&b"\xac\xed\0\x05\x7c"[..], &(encoded.len() as u64).to_be_bytes(), &encoded].concat(),
    }
}
