//! The search for the first record at or after an offset. The caller reads the batches, so it works on a log and over the network.

use std::ops::Range;

use milena_protocol::batch::split::size_of_next;
use milena_protocol::batch::{BatchHeader, HeaderError, TimestampType, batches};

/// Most searches end at the first header.
const FIRST_READ_BYTES: usize = 1 << 10;
const MAX_READ_BYTES: usize = 1 << 20;
/// For a compacted batch, whose records must be read.
const MAX_INFLATED_BYTES: usize = 64 << 20;
/// Where a message of format 1 has its timestamp.
const MESSAGE_TIMESTAMP: Range<usize> = 18..26;

/// What a group has yet to read in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backlog {
    Empty,
    /// The timestamp of the batch with its oldest record, in milliseconds since 1970.
    Since(i64),
    /// That batch has no timestamp.
    Undated,
}

/// An aborted transaction that overlaps the batches of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Aborted {
    pub producer_id: i64,
    pub first_offset: i64,
}

/// Everything before its position is known to hold no record for the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Search {
    position: i64,
    /// The high watermark.
    end: i64,
    found: Option<Backlog>,
    read_bytes: usize,
    /// Whether it has reached the last stable offset.
    is_unstable: bool,
}

impl Backlog {
    /// The age of its oldest record, or `None` if that has no timestamp.
    pub fn seconds(self, now_ms: i64) -> Option<f64> {
        match self {
            Self::Empty => Some(0.0),
            // A producer's clock may be ahead.
            Self::Since(timestamp) => Some(now_ms.saturating_sub(timestamp).max(0) as f64 / 1000.0),
            Self::Undated => None,
        }
    }
}

impl Search {
    /// `log` is the range from the log start offset to the high watermark.
    pub fn new(committed: i64, log: Range<i64>) -> Self {
        Self { position: committed.max(log.start), end: log.end, found: None, read_bytes: FIRST_READ_BYTES, is_unstable: false }
    }

    /// The same search at a later time, in the same leader epoch. It keeps its result if that cannot have changed.
    pub fn resume(&self, log: Range<i64>, is_compacted: bool) -> Self {
        let is_final = !is_compacted && !self.is_unstable && self.position >= log.start;
        Self { found: self.found.filter(|_| is_final), ..Self::new(self.position, log) }
    }

    /// `None` while it needs another read.
    pub fn backlog(&self) -> Option<Backlog> {
        self.found.or((self.position >= self.end).then_some(Backlog::Empty))
    }

    /// The offset of the next read.
    pub fn position(&self) -> i64 {
        self.position
    }

    /// How many bytes the next read should return. It may end within a batch.
    pub fn read_bytes(&self) -> usize {
        self.read_bytes
    }

    /// Whether the next read is to be `read_committed`, which lists the aborted transactions.
    pub fn reads_committed(&self) -> bool {
        !self.is_unstable
    }

    /// Takes the result of the read that it has asked for. Returns whether that has changed anything.
    pub fn on_read(&mut self, mut bytes: &[u8], mut aborted: Vec<Aborted>, last_stable: i64) -> bool {
        let before = self.clone();
        if bytes.is_empty() {
            self.is_unstable |= self.position >= last_stable;
        }
        while self.backlog().is_none() && self.on_batch(bytes, &mut aborted) {
            bytes = size_of_next(bytes).ok().flatten().and_then(|size| bytes.get(size..)).unwrap_or_default();
        }
        if self.position > before.position {
            self.read_bytes = self.read_bytes.max((before.read_bytes * 4).min(MAX_READ_BYTES));
        }
        *self != before
    }

    /// `bytes` begins with a batch. Returns whether the search has passed it.
    fn on_batch(&mut self, bytes: &[u8], aborted: &mut Vec<Aborted>) -> bool {
        let header = match BatchHeader::parse(bytes) {
            Ok(header) => header,
            Err(HeaderError::Magic { magic: 0 }) => return self.find(-1),
            Err(HeaderError::Magic { magic: 1 }) => {
                let timestamp = bytes.get(MESSAGE_TIMESTAMP).and_then(|field| field.try_into().ok());
                return timestamp.is_some_and(|field| self.find(i64::from_be_bytes(field)));
            }
            Err(_) => return false,
        };
        let is_own = |it: &Aborted| it.producer_id == header.producer_id && it.first_offset <= header.last_offset();
        if header.is_control() {
            aborted.retain(|it| !is_own(it));
        } else if !(header.is_transactional() && aborted.iter().any(is_own)) {
            match self.has_record(&header, bytes) {
                Some(true) => return self.find(timestamp(&header)),
                Some(false) => {}
                None => return false,
            }
        }
        self.position = self.position.max(header.last_offset().saturating_add(1));
        true
    }

    /// Whether the batch has a record at or after the position. `None` if that needs more of its bytes, or they are corrupt.
    fn has_record(&mut self, header: &BatchHeader, bytes: &[u8]) -> Option<bool> {
        if header.records_count == 0 || header.last_offset() < self.position {
            return Some(false);
        }
        if self.position <= header.base_offset || header.records_count > header.last_offset_delta {
            return Some(true);
        }
        // Compaction keeps the last offset of a batch whose last records it has removed.
        let Some(batch) = batches(bytes).next() else {
            self.read_bytes = self.read_bytes.max(header.size());
            return None;
        };
        let mut inflated = Vec::new();
        for record in batch.ok()?.records(MAX_INFLATED_BYTES, &mut inflated).ok()? {
            if record.ok()?.offset >= self.position {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Ends the search, which has then passed no batch.
    fn find(&mut self, timestamp: i64) -> bool {
        self.found = Some(if timestamp >= 0 { Backlog::Since(timestamp) } else { Backlog::Undated });
        false
    }
}

/// That of the first record. The broker's time, or a delete horizon in its place, leaves only the largest.
fn timestamp(header: &BatchHeader) -> i64 {
    if header.timestamp_type() == TimestampType::LogAppendTime || header.delete_horizon().is_some() {
        header.max_timestamp
    } else {
        header.base_timestamp
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::batch::{BatchBuilder, BatchOptions, HEADER_SIZE};

    use super::*;

    const LOG_APPEND_TIME: i16 = 1 << 3;
    const TRANSACTIONAL: i16 = 1 << 4;
    const MARKER: i16 = TRANSACTIONAL | 1 << 5;
    const DELETE_HORIZON: i16 = 1 << 6;

    /// One record, whose timestamp is ten times its offset. The largest timestamp is one more.
    fn batch(offset: i64, attributes: i16, producer_id: i64, last_offset_delta: i32) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(offset * 10, None, Some(&[0; 2000]), &[]).unwrap();
        let mut bytes = builder.build().to_vec();
        let built = BatchHeader::parse(&bytes).unwrap();
        let header =
            BatchHeader { base_offset: offset, attributes, producer_id, last_offset_delta, max_timestamp: offset * 10 + 1, ..built };
        bytes[..HEADER_SIZE].copy_from_slice(&header.to_bytes());
        bytes
    }

    fn search(log: &[Vec<u8>], committed: i64, aborted: &[(i64, Range<i64>)], last_stable: i64) -> Search {
        let last = |batch: &Vec<u8>| BatchHeader::parse(batch).unwrap().last_offset();
        let mut search = Search::new(committed, 0..last(log.last().unwrap()) + 1);
        while search.backlog().is_none() {
            let visible = search.position()..if search.reads_committed() { last_stable } else { i64::MAX };
            let bytes: Vec<u8> = log.iter().filter(|it| visible.contains(&last(it))).flatten().copied().take(search.read_bytes()).collect();
            let overlapping = aborted.iter().filter(|(_, offsets)| offsets.end >= visible.start);
            let listed = overlapping.map(|(producer_id, offsets)| Aborted { producer_id: *producer_id, first_offset: offsets.start });
            assert!(search.on_read(&bytes, listed.collect(), last_stable), "no progress in {search:?}");
        }
        search
    }

    #[test]
    fn markers_and_aborted_records_are_skipped() {
        let kinds = [
            (TRANSACTIONAL, 1),
            (TRANSACTIONAL, 2),
            (MARKER, 1),
            (MARKER, 2),
            (TRANSACTIONAL, 1),
            (MARKER, 1),
            (TRANSACTIONAL, 1),
            (MARKER, 1),
        ];
        let log: Vec<_> = (0..).zip(kinds).map(|(offset, (attributes, producer))| batch(offset, attributes, producer, 0)).collect();
        let found = (0..=8).map(|committed| search(&log, committed, &[(1, 0..2), (1, 6..7)], 8).backlog().unwrap());
        let expected = [[Backlog::Since(10); 2].as_slice(), &[Backlog::Since(40); 3], &[Backlog::Empty; 4]].concat();
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn an_open_transaction_counts_until_it_is_aborted() {
        let open = search(&[batch(0, MARKER, 1, 0), batch(1, TRANSACTIONAL, 1, 0)], 0, &[], 1);
        assert_eq!((open.backlog(), open.resume(0..3, false).backlog()), (Some(Backlog::Since(10)), None));
    }

    #[test]
    fn a_result_is_kept_unless_its_record_may_be_gone() {
        let found = search(&[batch(3, 0, -1, 0)], 3, &[], 4);
        let resumed = [(0..9, false), (0..9, true), (4..9, false)].map(|(log, is_compacted)| found.resume(log, is_compacted).backlog());
        assert_eq!(resumed, [Some(Backlog::Since(30)), None, None]);
    }

    #[test]
    fn the_compacted_end_of_a_batch_is_empty() {
        let log = [batch(0, 0, -1, 4)];
        assert_eq!([0, 1].map(|committed| search(&log, committed, &[], 5).backlog()), [Some(Backlog::Since(0)), Some(Backlog::Empty)]);
    }

    #[test]
    fn each_format_has_its_timestamp() {
        for attributes in [LOG_APPEND_TIME, DELETE_HORIZON] {
            assert_eq!(search(&[batch(1, attributes, -1, 0)], 1, &[], 2).backlog(), Some(Backlog::Since(11)));
        }
        for (magic, expected) in [(0, Backlog::Undated), (1, Backlog::Since(7))] {
            let (mut message, mut search) = ([0; 34], Search::new(0, 0..1));
            (message[16], message[25]) = (magic, 7);
            search.on_read(&message, Vec::new(), 1);
            assert_eq!(search.backlog(), Some(expected));
        }
    }
}
