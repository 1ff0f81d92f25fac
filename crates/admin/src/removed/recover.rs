//! Copies the removed records of a partition to another topic, with their keys, headers and timestamps.
//!
//! Only committed records are copied. A transaction's marker follows its records, so a first pass finds the outcomes and a second copies.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use milena_client::admin::{Admin, PartitionDescription, TopicDescription};
use milena_client::{Producer, ProducerRecord};
use milena_protocol::batch::{self, BatchHeader, ControlType, RawBatch};
use milena_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use milena_protocol::{ErrorCode, Records};

use super::{Holdings, Piece, room};
use crate::extension::{self, Request, Response, call_broker};

const DECOMPRESSED_MAX: usize = 256 << 20;
/// The most that a record takes besides its key, value and headers, in a batch of its own.
const RECORD_OVERHEAD_BYTES: usize = 96;
const FETCH_BYTES: i32 = 4 << 20;
/// The last version that names topics.
const FETCH_VERSION: i16 = 12;

/// The topic that gets the copies.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    pub name: &'a str,
    /// Its records leave the disks, so a copy can wait for room.
    pub is_tiered: bool,
}

/// What was copied of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    pub records: u64,
    /// Records that were left out, because their transaction is still open or its marker is gone.
    pub undecided: u64,
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    #[error("no broker can supply offset {offset}: {reason}")]
    Unreadable { offset: i64, reason: String },
    #[error("the record at offset {0} has a header whose name is not UTF-8")]
    HeaderName(i64),
    #[error("broker {broker} has too little free space, and would purge held records to write more; free some space and try again")]
    NoRoom { broker: i32 },
    #[error("the free space of broker {broker} is unknown: {reason}")]
    UnknownRoom { broker: i32, reason: String },
    #[error(transparent)]
    Client(#[from] milena_client::Error),
}

/// Reads one range of offsets from whichever brokers have it.
struct Reader<'a> {
    admin: &'a Admin,
    topic_id: [u8; 16],
    is_compacted: bool,
    /// The pieces that have not failed.
    pieces: Vec<&'a (i32, Piece)>,
    offsets: Range<i64>,
    /// The piece that is being read, and the position of its next page.
    current: Option<(usize, u64)>,
}

impl Reader<'_> {
    /// The next batches, and the offsets that count in them. `None` at the end.
    async fn next(&mut self) -> Result<Option<(Vec<u8>, Range<i64>)>, RecoverError> {
        let mut reason = "its segment ends early".to_owned();
        while !self.offsets.is_empty() {
            let offset = self.offsets.start;
            let covering = self.pieces.iter().enumerate().filter(|(_, (_, piece))| piece.offsets.contains(&offset));
            let longest = || covering.max_by_key(|(_, (_, piece))| piece.offsets.end).map(|(index, _)| (index, 0));
            let Some((index, position)) = self.current.take().or_else(longest) else {
                return Err(RecoverError::Unreadable { offset, reason });
            };
            let (broker, piece) = self.pieces[index];
            match self.read_page(*broker, piece, position).await {
                Ok((bytes, end, next)) => {
                    self.current = next.filter(|_| end < piece.offsets.end).map(|position| (index, position));
                    self.offsets.start = end.min(piece.offsets.end).max(offset);
                    if self.current.is_none() && end < piece.offsets.end {
                        self.pieces.remove(index);
                        // Compaction may have removed a segment's last records. Otherwise they are lost, unless another piece has them.
                        if self.is_compacted && !self.pieces.iter().any(|(_, other)| other.offsets.contains(&self.offsets.start)) {
                            self.offsets.start = piece.offsets.end;
                        }
                    }
                    return Ok(Some((bytes, offset..self.offsets.start)));
                }
                Err(error) => {
                    reason = format!("broker {broker}: {error}");
                    self.pieces.remove(index);
                }
            }
        }
        Ok(None)
    }

    /// Returns verified batches, their end, and the next position.
    async fn read_page(&self, broker: i32, piece: &Piece, position: u64) -> Result<(Vec<u8>, i64, Option<u64>), String> {
        let request = Request::ReadRemoved { topic_id: self.topic_id, piece: piece.clone(), position };
        let page = match call_broker(self.admin, Some(broker), &request).await {
            Ok(Response::Page(page)) => page,
            other => return Err(other.err().unwrap_or(extension::Error::InvalidResponse).to_string()),
        };
        let (bytes, mut end) = (page.batches().ok_or("the response of the broker is invalid")?, None);
        for batch in batch::batches(&bytes) {
            end = Some(batch.ok().filter(RawBatch::checksum_matches).ok_or("a batch is corrupt")?.last_offset() + 1);
        }
        Ok((bytes, end.ok_or("the segment is corrupt")?, page.next))
    }
}

fn batches_within<'a>(bytes: &'a [u8], offsets: &'a Range<i64>) -> impl Iterator<Item = (RawBatch<'a>, BatchHeader)> {
    let parsed = batch::batches(bytes).map_while(Result::ok).filter_map(|batch| Some((batch, batch.header().ok()?)));
    parsed.filter(|(_, header)| header.last_offset() >= offsets.start && header.base_offset < offsets.end)
}

/// The transactions in one range of offsets.
#[derive(Debug, Default)]
struct Outcomes {
    /// The producers whose latest batch has no marker yet.
    open: BTreeSet<i64>,
    /// Whether each marker commits, by its producer and offset.
    markers: BTreeMap<(i64, i64), bool>,
}

impl Outcomes {
    fn note(&mut self, batch: RawBatch<'_>, header: &BatchHeader, is_removed: bool) {
        if !header.is_control() {
            self.open.extend((header.is_transactional() && is_removed).then_some(header.producer_id));
        } else if self.open.remove(&header.producer_id) {
            let mut scratch = Vec::new();
            let first = batch.records(DECOMPRESSED_MAX, &mut scratch).ok().and_then(|mut records| records.next()?.ok());
            let kind = first.and_then(|record| ControlType::of_key(record.key?));
            self.markers.insert((header.producer_id, header.base_offset), kind == Some(ControlType::Commit));
        }
    }

    fn is_committed(&self, header: &BatchHeader) -> Option<bool> {
        let marker = self.markers.range((header.producer_id, header.base_offset)..=(header.producer_id, i64::MAX)).next();
        if header.is_transactional() { marker.map(|(_, commits)| *commits) } else { Some(true) }
    }

    /// Reads the live log from `offset` on, until every open transaction has its marker. Stops if the log does not have that offset.
    async fn follow(&mut self, admin: &Admin, topic: &str, partition: &PartitionDescription, mut offset: i64) -> Result<(), RecoverError> {
        while let Some(leader) = partition.leader.filter(|_| !self.open.is_empty()) {
            let wanted =
                FetchPartition { partition: partition.index, fetch_offset: offset, partition_max_bytes: FETCH_BYTES, ..Default::default() };
            let topics = vec![FetchTopic { topic: topic.to_owned(), partitions: vec![wanted], ..Default::default() }];
            let request =
                FetchRequest { session_epoch: -1, max_bytes: FETCH_BYTES, max_wait_ms: 5000, min_bytes: 1, topics, ..Default::default() };
            let response = admin.fetch_once(leader, request, FETCH_VERSION).await?;
            let data =
                response.responses.into_iter().flat_map(|topic| topic.partitions).find(|data| data.error_code == ErrorCode::None.code());
            let Some(Records::Bytes(bytes)) = data.map(|data| data.records) else { break };
            let rest = offset..i64::MAX;
            for (batch, header) in batches_within(&bytes, &rest) {
                self.note(batch, &header, false);
                offset = header.last_offset() + 1;
            }
            if offset == rest.start {
                break;
            }
        }
        Ok(())
    }
}

/// Appends what `holdings` has of `partition` to the same partition of `target`, and returns when that is acknowledged.
pub async fn copy_partition(
    (admin, producer): (&Admin, &Producer),
    (topic, partition): (&TopicDescription, &PartitionDescription),
    (holdings, is_compacted): (&Holdings, bool),
    target: Target<'_>,
) -> Result<Recovered, RecoverError> {
    let (mut recovered, mut allowed_bytes) = (Recovered::default(), 0);
    for offsets in holdings.ranges(partition.index) {
        let pieces = holdings.of(partition.index).collect::<Vec<_>>();
        let reader =
            || Reader { admin, topic_id: topic.id.0, is_compacted, pieces: pieces.clone(), offsets: offsets.clone(), current: None };
        let (mut outcomes, mut first_pass, mut second_pass) = (Outcomes::default(), reader(), reader());
        while let Some((bytes, counted)) = first_pass.next().await? {
            batches_within(&bytes, &counted).for_each(|(batch, header)| outcomes.note(batch, &header, true));
        }
        outcomes.follow(admin, &topic.name, partition, offsets.end).await?;
        while let Some((bytes, counted)) = second_pass.next().await? {
            let mut deliveries = Vec::new();
            for (batch, header) in batches_within(&bytes, &counted).filter(|(_, header)| !header.is_control()) {
                let unreadable = |error: &dyn ToString| RecoverError::Unreadable { offset: header.base_offset, reason: error.to_string() };
                let (mut scratch, is_committed) = (Vec::new(), outcomes.is_committed(&header));
                for record in batch.records(DECOMPRESSED_MAX, &mut scratch).map_err(|error| unreadable(&error))? {
                    let record = record.map_err(|error| unreadable(&error))?;
                    match is_committed {
                        _ if !counted.contains(&record.offset) => {}
                        Some(true) => {
                            let size = stored_size(&record);
                            if size > allowed_bytes {
                                producer.flush().await?;
                                allowed_bytes = room::next_step(admin, target, partition.index, size).await?;
                            }
                            allowed_bytes -= size;
                            deliveries.push(producer.send(copy_of(&record, target.name)?.partition(partition.index)).await?);
                        }
                        Some(false) => {}
                        None => recovered.undecided += 1,
                    }
                }
            }
            for delivery in deliveries {
                delivery.await?;
                recovered.records += 1;
            }
        }
    }
    Ok(recovered)
}

fn stored_size(record: &batch::Record<'_>) -> u64 {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers: usize = record.headers.iter().map(|(name, value)| name.len() + length(value)).sum();
    (RECORD_OVERHEAD_BYTES + length(record.key) + length(record.value) + headers) as u64
}

fn copy_of<'a>(record: &batch::Record<'a>, target: &'a str) -> Result<ProducerRecord<'a>, RecoverError> {
    let mut copy = ProducerRecord::new(target);
    if record.timestamp >= 0 {
        copy = copy.timestamp(record.timestamp);
    }
    if let Some(key) = record.key {
        copy = copy.key(key);
    }
    if let Some(value) = record.value {
        copy = copy.value(value);
    }
    for (name, value) in record.headers.iter() {
        copy = copy.header(std::str::from_utf8(name).map_err(|_| RecoverError::HeaderName(record.offset))?, value);
    }
    Ok(copy)
}
