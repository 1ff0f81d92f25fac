//! MariaDB's `COMPRESSED` columns, whose values the log has as they are stored.

use std::io::Read;

use flate2::read::{DeflateDecoder, ZlibDecoder};
use milena_connect_api::{Error, Result};
use mysql_common::binlog::BinlogCtx;
use mysql_common::binlog::consts::{BinlogVersion, EventType};
use mysql_common::binlog::events::{FormatDescriptionEvent, TableMapEvent};
use mysql_common::constants::ColumnType;
use mysql_common::io::ParseBuf;
use mysql_common::misc::lenenc_int_len;
use mysql_common::proto::MySerialize;

use super::rows::malformed;

const BLOB_COMPRESSED: u8 = 140;
const VARCHAR_COMPRESSED: u8 = 141;
/// Before the column count: the table ID, the flags, and a length and a NUL for each of two names.
const FIXED_MAP_BYTES: usize = 6 + 2 + 2 * 2;
/// In the upper half of a value's first byte.
const ZLIB_METHOD: u8 = 8;
const WITHOUT_WRAPPER: u8 = 0b1000;
const LENGTH_BYTES_MASK: u8 = 0b111;

/// A table map that the library can read.
pub(super) struct PlainMap {
    /// Each compressed column has its plain type, whose metadata and framing are the same.
    pub(super) map: TableMapEvent<'static>,
    /// By column.
    pub(super) is_compressed: Vec<bool>,
}

impl PlainMap {
    pub(super) fn new(map: &TableMapEvent<'_>) -> Result<Self> {
        let mut bytes = Vec::new();
        map.serialize(&mut bytes);
        let names = map.database_name_raw().len() + map.table_name_raw().len();
        let start = FIXED_MAP_BYTES + names + usize::try_from(lenenc_int_len(map.columns_count())).map_err(Error::failed)?;
        let count = usize::try_from(map.columns_count()).map_err(Error::failed)?;
        let mut is_compressed = Vec::new();
        for wire_type in bytes.iter_mut().skip(start).take(count) {
            let plain = match *wire_type {
                BLOB_COMPRESSED => ColumnType::MYSQL_TYPE_BLOB as u8,
                VARCHAR_COMPRESSED => ColumnType::MYSQL_TYPE_VARCHAR as u8,
                other => other,
            };
            is_compressed.push(plain != *wire_type);
            *wire_type = plain;
        }
        let format = FormatDescriptionEvent::new(BinlogVersion::Version4);
        let context = BinlogCtx::new(bytes.len(), &format, EventType::TABLE_MAP_EVENT as u8);
        let map: TableMapEvent<'_> = ParseBuf(&bytes).parse(context).map_err(malformed)?;
        Ok(Self { map: map.into_owned(), is_compressed })
    }
}

/// A stored value is empty, or a zero byte and the value, or a header byte, the value's length and its deflated form.
pub(super) fn decompress(stored: &[u8]) -> Result<Vec<u8>> {
    let corrupt = || Error::data("the compressed value is corrupt");
    let (header, rest) = match stored {
        [] => return Ok(Vec::new()),
        [0, value @ ..] => return Ok(value.to_vec()),
        [header, rest @ ..] if header >> 4 == ZLIB_METHOD => (header, rest),
        [header, ..] => return Err(Error::data(format_args!("the compression method {} is not supported", header >> 4))),
    };
    let (length, deflated) = rest.split_at_checked((header & LENGTH_BYTES_MASK).into()).ok_or_else(corrupt)?;
    let length = length.iter().fold(0, |length, byte| (length << 8) | u64::from(*byte));
    let decoder: Box<dyn Read> =
        if header & WITHOUT_WRAPPER == 0 { Box::new(ZlibDecoder::new(deflated)) } else { Box::new(DeflateDecoder::new(deflated)) };
    let mut value = Vec::new();
    decoder.take(length + 1).read_to_end(&mut value).map_err(|_| corrupt())?;
    if value.len() as u64 == length { Ok(value) } else { Err(corrupt()) }
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::DeflateEncoder;

    use super::*;

    #[test]
    fn a_value_must_have_its_declared_length() {
        let mut deflated = Vec::new();
        DeflateEncoder::new(&[b'a'; 300][..], Compression::default()).read_to_end(&mut deflated).unwrap();
        let stored = |length: u16| [&[0x8a], &length.to_be_bytes()[..], &deflated].concat();
        assert_eq!(decompress(&stored(300)).unwrap(), [b'a'; 300]);
        for corrupt in [stored(299), stored(301), stored(300)[..2].to_vec(), stored(300)[..5].to_vec(), vec![0x41, 0]] {
            assert!(decompress(&corrupt).is_err(), "{corrupt:?}");
        }
    }
}
