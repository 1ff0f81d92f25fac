//! One write of the journal, as bytes.
//!
//! ```text
//! frame   0 magic u32 · 4 crc32c u32 of all that follows · 8 length u32 with this head · 12 entries u32
//!        16 sequence u64 · 24 directory id (16) · 40 entries · overlap u8, unless it is 0 · padding up to a multiple of 4096
//! entry   0 kind u8 · 1 topic id (16) · 17 partition i32 · 21 length u32 · 25 whole record batches (kind 1), or one compressed batch (kind 2)
//! ```
//!
//! Releases before 0.7.0 refuse a journal with an entry of kind 2. They would take a new magic inside a file for a torn end.
//!
//! `overlap` counts the earlier frames that were still in flight. Releases before 0.6.0 ignore it.
//!
//! All numbers are big-endian, as in Kafka's formats. Bytes that no write of ours has left, a torn write, and a frame of another directory
//! are all told from a frame by the head.

#![deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use milena_protocol::batch::batches;
use milena_protocol::batch::header::CRC_FROM as BATCH_CRC_FROM;
use milena_protocol::hash::{JoinedCrc32c, crc32c};

use super::compression;
use crate::planted::Planted;
use crate::types::{PartitionIndex, TopicId};

/// Bytes in front of the entries.
pub const HEAD: usize = 40;
/// Bytes in front of an entry's batches.
pub const ENTRY_HEAD: usize = 25;
/// `MJ01`: the journal's first format.
const MAGIC: u32 = u32::from_be_bytes(*b"MJ01");
const CRC_FROM: usize = 8;

/// How an entry stores its batches. The value is the entry's kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    Plain = 1,
    /// See `compression`.
    Compressed = 2,
}

impl Encoding {
    /// The batches of an entry with this `content`. They are in `buffer` if they were compressed.
    pub fn batches<'a>(self, content: &'a [u8], buffer: &'a mut Vec<u8>) -> Result<&'a [u8], FrameError> {
        match self {
            Self::Plain => Ok(content),
            Self::Compressed => compression::decompress(content, buffer),
        }
    }
}

/// Whose batches an entry holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub topic: TopicId,
    pub partition: PartitionIndex,
}

/// Why bytes are no frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Nothing was written here, or something torn.
    #[error("no frame begins here")]
    NotAFrame,
    #[error(
        "the journal has format {}, which this release does not know; start the release that wrote it, stop it in order, and start this one then",
        String::from_utf8_lossy(found)
    )]
    Newer { found: [u8; 4] },
    #[error("the journal was written for directory {found:02x?}; move it back to where it belongs")]
    OtherDirectory { found: [u8; 16] },
    #[error("an entry of a whole frame cannot be read")]
    Malformed,
}

/// Makes a frame of `frame`: room for a head, and entries behind it. `None`: shorter than a head, or above 4 GiB.
pub fn seal(frame: &mut [u8], sequence: u64, directory: [u8; 16], entries: u32) -> Option<()> {
    write_head(frame, sequence, directory, entries)?;
    write_checksum(frame, crc32c(frame.get(CRC_FROM..)?))
}

/// As [`seal`], where every batch is known to have the checksum that it names: their bytes are not read again.
pub fn seal_checked(frame: &mut [u8], sequence: u64, directory: [u8; 16], entries: u32) -> Option<()> {
    write_head(frame, sequence, directory, entries)?;
    let crc = joined_checksum(frame, entries)?;
    debug_assert_eq!(crc, crc32c(frame.get(CRC_FROM..)?), "a batch was staged with a wrong checksum");
    write_checksum(frame, crc)
}

fn write_head(frame: &mut [u8], sequence: u64, directory: [u8; 16], entries: u32) -> Option<()> {
    let length = u32::try_from(frame.len()).ok()?;
    let head: &mut [u8; HEAD] = frame.first_chunk_mut()?;
    let fields: [&[u8]; 6] =
        [&MAGIC.to_be_bytes(), &[0; 4], &length.to_be_bytes(), &entries.to_be_bytes(), &sequence.to_be_bytes(), &directory];
    let mut rest = &mut head[..];
    for field in fields {
        let (place, behind) = rest.split_at_mut_checked(field.len())?;
        place.copy_from_slice(field);
        rest = behind;
    }
    Some(())
}

fn write_checksum(frame: &mut [u8], crc: u32) -> Option<()> {
    frame.get_mut(4..CRC_FROM)?.copy_from_slice(&crc.to_be_bytes());
    Some(())
}

/// Of all that follows the field. Nearly all of it lies in batches, which were checked when they came: reading them once more was 4.6 % of what
/// a small record cost.
fn joined_checksum(frame: &[u8], entries: u32) -> Option<u32> {
    let mut joined = JoinedCrc32c::new(crc32c(frame.get(CRC_FROM..HEAD)?));
    // What is counted already ends here.
    let mut counted = HEAD;
    // The checksum that a compressed batch names does not cover the stored bytes.
    for entry in (Frame { sequence: 0, entries, body: frame.get(HEAD..)? }).entries().map_while(Result::ok) {
        let mut at = entry.at;
        for batch in batches(entry.batches).map_while(Result::ok) {
            let end = at.checked_add(batch.bytes().len())?;
            if let Ok(header) = batch.header() {
                let covered = at.checked_add(BATCH_CRC_FROM)?;
                let before = frame.get(counted..covered)?;
                joined.push(crc32c(before), before.len());
                joined.push(header.crc, end.checked_sub(covered)?);
                counted = end;
            }
            at = end;
        }
    }
    let rest = frame.get(counted..)?;
    joined.push(crc32c(rest), rest.len());
    Some(joined.crc())
}

/// The head of an entry with `length` bytes of batches.
pub fn entry_head(key: Key, length: u32) -> [u8; ENTRY_HEAD] {
    encoded_entry_head(key, Encoding::Plain, length)
}

/// The head of an entry with `length` bytes of content.
pub fn encoded_entry_head(key: Key, encoding: Encoding, length: u32) -> [u8; ENTRY_HEAD] {
    let mut head = [0; ENTRY_HEAD];
    let [kind, rest @ ..] = &mut head;
    *kind = encoding as u8;
    let (topic, rest) = rest.split_at_mut(16);
    topic.copy_from_slice(&key.topic.0);
    let (partition, size) = rest.split_at_mut(4);
    partition.copy_from_slice(&key.partition.get().to_be_bytes());
    size.copy_from_slice(&length.to_be_bytes());
    head
}

/// What a head says, before the entries are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Announced {
    pub sequence: u64,
    /// Bytes of the whole frame, without padding.
    pub length: u32,
}

/// Reads the head in front of `bytes`. Its checksum covers the entries too and is not looked at: it may be torn.
pub fn announced(bytes: &[u8]) -> Result<Announced, FrameError> {
    let head: &[u8; HEAD] = bytes.first_chunk().ok_or(FrameError::NotAFrame)?;
    let field = |at: usize| head.get(at..).and_then(|rest| rest.first_chunk::<4>()).copied().unwrap_or_default();
    let magic = field(0);
    if magic != MAGIC.to_be_bytes() {
        let numbered = matches!(magic, [b'M', b'J', b'0'..=b'9', b'0'..=b'9']);
        return Err(if numbered { FrameError::Newer { found: magic } } else { FrameError::NotAFrame });
    }
    let length = u32::from_be_bytes(field(8));
    if usize::try_from(length).is_ok_and(|length| length < HEAD) {
        return Err(FrameError::NotAFrame);
    }
    let sequence = head.get(16..).and_then(|rest| rest.first_chunk::<8>()).copied().map_or(0, u64::from_be_bytes);
    Ok(Announced { sequence, length })
}

/// A frame that was read back.
#[derive(Debug, Clone, Copy)]
pub struct Frame<'a> {
    pub sequence: u64,
    entries: u32,
    body: &'a [u8],
}

/// An entry of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    pub key: Key,
    /// Where `batches` begin in the frame.
    pub at: usize,
    /// Whole record batches, one behind the other.
    pub batches: &'a [u8],
}

/// An entry of any kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct EncodedEntry<'a> {
    pub key: Key,
    /// Where `content` begins in the frame.
    pub at: usize,
    pub encoding: Encoding,
    pub content: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Reads the frame that `bytes` begin with; they hold at least as many as it announces.
    pub fn parse(bytes: &'a [u8], directory: [u8; 16]) -> Result<Self, FrameError> {
        let Announced { sequence, length } = announced(bytes)?;
        let frame = usize::try_from(length).ok().and_then(|length| bytes.get(..length)).ok_or(FrameError::NotAFrame)?;
        let (head, body) = frame.split_first_chunk::<HEAD>().ok_or(FrameError::NotAFrame)?;
        let is_whole = head.get(4..CRC_FROM) == Some(&crc32c(frame.get(CRC_FROM..).unwrap_or(&[])).to_be_bytes()[..]);
        if !is_whole && !Planted::ReplayTorn.is_on() {
            return Err(FrameError::NotAFrame);
        }
        let found: [u8; 16] = head.get(24..).and_then(|rest| rest.first_chunk()).copied().unwrap_or_default();
        if found != directory {
            return Err(FrameError::OtherDirectory { found });
        }
        let entries = head.get(12..).and_then(|rest| rest.first_chunk::<4>()).copied().map_or(0, u32::from_be_bytes);
        Ok(Self { sequence, entries, body })
    }

    /// Every frame with a lower number than this was on stable storage when this frame's write began.
    pub fn durable_below(self) -> u64 {
        let last = self.encoded_entries().map_while(Result::ok).last();
        let end = last.map_or(0, |entry| entry.at.saturating_add(entry.content.len()).saturating_sub(HEAD));
        self.sequence.saturating_sub(self.body.get(end).copied().map_or(0, u64::from))
    }

    /// As [`Frame::encoded_entries`], without the compressed entries.
    pub fn entries(self) -> impl Iterator<Item = Result<Entry<'a>, FrameError>> {
        let plain = self.encoded_entries().filter(|entry| !entry.is_ok_and(|entry| entry.encoding == Encoding::Compressed));
        plain.map(|entry| entry.map(|EncodedEntry { key, at, content, .. }| Entry { key, at, batches: content }))
    }

    /// Its entries in order; an error ends them.
    pub fn encoded_entries(self) -> impl Iterator<Item = Result<EncodedEntry<'a>, FrameError>> {
        let (mut left, mut rest, mut failed) = (self.entries, self.body, false);
        std::iter::from_fn(move || {
            left = left.checked_sub(1).filter(|_| !failed)?;
            let at = HEAD.saturating_add(self.body.len().saturating_sub(rest.len()));
            let Some((entry, behind)) = entry(rest, at) else {
                failed = true;
                return Some(Err(FrameError::Malformed));
            };
            rest = behind;
            Some(Ok(entry))
        })
    }
}

fn entry(bytes: &[u8], at: usize) -> Option<(EncodedEntry<'_>, &[u8])> {
    let (head, rest) = bytes.split_first_chunk::<ENTRY_HEAD>()?;
    let [kind, fields @ ..] = head;
    let encoding = [Encoding::Plain, Encoding::Compressed].into_iter().find(|encoding| *encoding as u8 == *kind)?;
    let (topic, fields) = fields.split_first_chunk::<16>()?;
    let (partition, length) = fields.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_be_bytes(*length.first_chunk()?)).ok()?;
    let (content, behind) = rest.split_at_checked(length)?;
    let key = Key { topic: TopicId(*topic), partition: PartitionIndex(i32::from_be_bytes(*partition)) };
    Some((EncodedEntry { key, at: at.checked_add(ENTRY_HEAD)?, encoding, content }, behind))
}
