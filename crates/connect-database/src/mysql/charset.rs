//! Decodes text in the binary log, which is in the character set of its column.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_connect_api::{Error, Result};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::client::error;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Charset {
    Binary,
    Utf8,
    Utf16 {
        big_endian: bool,
    },
    Utf32,
    /// The character of each byte.
    SingleByte(Arc<[char]>),
    Unsupported(String),
}

/// The server's character sets, by name and by collation ID.
#[derive(Debug, Default)]
pub(super) struct Charsets {
    pub(super) by_name: BTreeMap<String, Charset>,
    pub(super) collations: BTreeMap<u16, String>,
}

impl Charsets {
    /// The server supplies the tables of its single-byte character sets.
    pub(super) async fn load(connection: &mut Conn) -> Result<Self> {
        let sets = "SELECT CHARACTER_SET_NAME, MAXLEN FROM information_schema.CHARACTER_SETS";
        let (mut by_name, all_bytes) = (BTreeMap::new(), (0..=u8::MAX).map(|byte| format!("{byte:02x}")).collect::<String>());
        for (name, width) in connection.query::<(String, u32), _>(sets).await.map_err(error)? {
            let charset = match (name.as_str(), width) {
                ("binary", _) => Charset::Binary,
                ("ascii" | "utf8" | "utf8mb3" | "utf8mb4", _) => Charset::Utf8,
                ("ucs2" | "utf16" | "utf16le", _) => Charset::Utf16 { big_endian: name != "utf16le" },
                ("utf32", _) => Charset::Utf32,
                (_, 1) => {
                    let query = format!("SELECT CONVERT(CONVERT(x'{all_bytes}' USING {}) USING utf8mb4)", super::client::quote(&name)?);
                    let text = connection.query_first::<Option<String>, _>(query).await.map_err(error)?.flatten().unwrap_or_default();
                    let characters: Arc<[char]> = text.chars().collect();
                    if characters.len() == 256 { Charset::SingleByte(characters) } else { Charset::Unsupported(name.clone()) }
                }
                _ => Charset::Unsupported(name.clone()),
            };
            by_name.insert(name, charset);
        }
        // Since 10.10, MariaDB lists some collations only in the first of these tables.
        let ids = |table| format!("SELECT ID, CHARACTER_SET_NAME FROM information_schema.{table} WHERE ID IS NOT NULL");
        let collations = match connection.query(ids("COLLATION_CHARACTER_SET_APPLICABILITY")).await {
            Err(mysql_async::Error::Server(_)) => connection.query(ids("COLLATIONS")).await,
            listed => listed,
        };
        Ok(Self { by_name, collations: collations.map_err(error)?.into_iter().collect() })
    }

    pub(super) fn named(&self, name: &str) -> Charset {
        self.by_name.get(name).cloned().unwrap_or_else(|| Charset::Unsupported(name.to_owned()))
    }

    pub(super) fn of_collation(&self, id: u16) -> Charset {
        self.collations.get(&id).map_or_else(|| Charset::Unsupported(format!("of collation {id}")), |name| self.named(name))
    }
}

impl Charset {
    pub(super) fn decode(&self, bytes: Vec<u8>) -> Result<String> {
        let text = match self {
            Self::Binary | Self::Utf8 => String::from_utf8(bytes).ok(),
            Self::SingleByte(characters) => bytes.iter().map(|byte| characters.get(usize::from(*byte))).collect(),
            Self::Utf16 { big_endian } => {
                let unit = if *big_endian { u16::from_be_bytes } else { u16::from_le_bytes };
                char::decode_utf16(bytes.as_chunks().0.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
            }
            Self::Utf32 => bytes.as_chunks().0.iter().map(|unit| char::from_u32(u32::from_be_bytes(*unit))).collect(),
            Self::Unsupported(name) => {
                return Err(Error::data(format_args!("the character set {name} is not supported; convert or exclude the column")));
            }
        };
        text.ok_or_else(|| Error::data("the text is not valid in its character set"))
    }
}
