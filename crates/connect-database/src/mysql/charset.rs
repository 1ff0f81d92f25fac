//! Decodes text in the binary log, which is in the character set of its column.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use milena_connect_api::{Error, Result};
use milena_support::CollectByInsert;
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
    /// The character of each byte that has one in Unicode.
    SingleByte(Arc<[Option<char>]>),
    MultiByte(Arc<MultiByte>),
    Unsupported(String),
}

/// A Chinese, Japanese or Korean character set with up to three bytes to a character.
#[derive(Debug, PartialEq)]
pub(super) struct MultiByte {
    name: String,
    width: u32,
    /// By their bytes as a big-endian number. They are loaded when a captured table needs them.
    characters: OnceLock<BTreeMap<u32, char>>,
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
        let (mut by_name, all_bytes) = (BTreeMap::new(), hex::encode(Vec::from_iter(0..=u8::MAX)));
        for (name, width) in connection.query::<(String, u32), _>(sets).await.map_err(error)? {
            let charset = match (name.as_str(), width) {
                ("binary", _) => Charset::Binary,
                ("ascii" | "utf8" | "utf8mb3" | "utf8mb4", _) => Charset::Utf8,
                ("ucs2" | "utf16" | "utf16le", _) => Charset::Utf16 { big_endian: name != "utf16le" },
                ("utf32", _) => Charset::Utf32,
                (_, 1) => {
                    let query = format!("SELECT CONVERT(CONVERT(x'{all_bytes}' USING {}) USING utf8mb4)", super::client::quote(&name)?);
                    let text = connection.query_first::<Option<String>, _>(query).await.map_err(error)?.flatten().unwrap_or_default();
                    let characters: Arc<[_]> = (0..).zip(text.chars()).map(|(code, character)| mapped(code, character)).collect();
                    if characters.len() == 256 { Charset::SingleByte(characters) } else { Charset::Unsupported(name.clone()) }
                }
                (_, 2 | 3) => Charset::MultiByte(Arc::new(MultiByte { name: name.clone(), width, characters: OnceLock::new() })),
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
        Ok(Self { by_name, collations: collations.map_err(error)?.into_iter().collect_by_insert() })
    }

    pub(super) fn named(&self, name: &str) -> Charset {
        self.by_name.get(name).cloned().unwrap_or_else(|| Charset::Unsupported(name.to_owned()))
    }

    pub(super) fn of_collation(&self, id: u16) -> Charset {
        self.collations.get(&id).map_or_else(|| Charset::Unsupported(format!("of collation {id}")), |name| self.named(name))
    }
}

impl Charset {
    /// Must precede [`decode`](Self::decode).
    pub(super) async fn load(&self, connection: &mut Conn) -> Result<()> {
        let Self::MultiByte(set) = self else { return Ok(()) };
        if set.characters.get().is_some() {
            return Ok(());
        }
        let bytes = (0..=u8::MAX).map(|byte| format!("SELECT {byte}")).collect::<Vec<_>>().join(" UNION ALL ");
        let pairs = "h.n * 256 + l.n FROM bytes h, bytes l WHERE h.n >= 128";
        // In EUC-JP, 0x8f starts the characters of three bytes.
        let triples = if set.width == 3 { format!(" UNION ALL SELECT {} + {pairs}", 0x8f_0000) } else { String::new() };
        let character = format!("CHAR(n USING {})", super::client::quote(&set.name)?);
        let query = format!(
            "WITH bytes (n) AS ({bytes}), codes (n) AS (SELECT n FROM bytes UNION ALL SELECT {pairs}{triples}) \
             SELECT n, CONVERT({character} USING utf8mb4), LENGTH({character}) FROM codes"
        );
        let listed: Vec<(u32, Option<String>, Option<u32>)> = connection.query(query).await.map_err(error)?;
        // Bytes that are not one character yield null, several characters, or only their valid start.
        let whole = listed.into_iter().filter(|(code, _, length)| *length == Some(code.max(&1).ilog(256) + 1));
        set.characters
            .get_or_init(|| whole.filter_map(|(code, text, _)| Some((code, mapped(code, text?.parse().ok()?)?))).collect_by_insert());
        Ok(())
    }

    pub(super) fn decode(&self, bytes: Vec<u8>) -> Result<String> {
        let text = match self {
            Self::Binary | Self::Utf8 => String::from_utf8(bytes).ok(),
            Self::SingleByte(characters) => bytes.iter().map(|byte| *characters.get(usize::from(*byte))?).collect(),
            Self::Utf16 { big_endian } => {
                let unit = if *big_endian { u16::from_be_bytes } else { u16::from_le_bytes };
                char::decode_utf16(bytes.as_chunks().0.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
            }
            Self::Utf32 => bytes.as_chunks().0.iter().map(|unit| char::from_u32(u32::from_be_bytes(*unit))).collect(),
            Self::MultiByte(set) => set.decode(&bytes),
            Self::Unsupported(name) => {
                return Err(Error::data(format_args!("the character set {name} is not supported; convert or exclude the column")));
            }
        };
        text.ok_or_else(|| Error::data("the text is not valid in its character set, or has no Unicode form"))
    }
}

impl MultiByte {
    fn decode(&self, bytes: &[u8]) -> Option<String> {
        let (mut text, mut code) = (String::new(), 0u32);
        for byte in bytes {
            code = code.checked_mul(256)? + u32::from(*byte);
            if let Some(character) = self.characters.get()?.get(&code) {
                text.push(*character);
                code = 0;
            }
        }
        (code == 0).then_some(text)
    }
}

/// `None` if `character` is what the server substitutes for a code without a Unicode form.
fn mapped(code: u32, character: char) -> Option<char> {
    (u32::from(character) == code && code < 0x80 || !matches!(character, '?' | char::REPLACEMENT_CHARACTER)).then_some(character)
}
