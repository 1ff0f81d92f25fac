//! Prints the batches and records of a segment or a metadata snapshot.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use milena_protocol::batch::header::LENGTH_END;
use milena_protocol::batch::split::size_of_next;
use milena_protocol::batch::{BatchHeader, RawBatch, Record, TimestampType, batches};

use super::payload::{self, Decoder};
use super::{Arguments, Findings, base_offset, optional_long, stem, unreadable};
use crate::arguments::join;
use crate::context::Context;
use crate::failure::Result;
use crate::{files, progress};

/// Limits the memory for the findings of a thoroughly corrupt file.
const MAX_FINDINGS: usize = 100;

pub(super) fn dump(arguments: &Arguments, path: &Path, context: &mut Context) -> Result<Findings> {
    let decoder = arguments.decoders.decoder(arguments.print_data_log)?;
    let file = File::open(path).map_err(unreadable(path))?;
    let length = file.metadata().map_err(unreadable(path))?.len();
    print_heading(path, context)?;
    let end = length.min(arguments.max_bytes.unwrap_or(u64::MAX));
    // A bar would be torn apart by the lines if both went to the terminal.
    let bar = (!io::IsTerminal::is_terminal(&io::stdout())).then(|| progress::bar(context, end, "bytes"));
    let mut reader = BufReader::new(file.take(end));
    let (mut findings, mut bytes, mut scratch, mut position, mut last_offset) = (Findings::new(), Vec::new(), Vec::new(), 0, None);
    while read_batch(&mut reader, arguments.max_message_size, &mut bytes).map_err(unreadable(path))? {
        let Some(Ok(batch)) = batches(&bytes).next() else { break };
        let header = batch.header().ok();
        print_batch(&batch, header.as_ref(), position, context);
        let mut problems = Vec::new();
        if !batch.checksum_matches() {
            problems.push("CRC mismatch".to_owned());
        }
        if last_offset.replace(batch.last_offset()).is_some_and(|last| batch.first_field() <= last) {
            problems.push("offsets that do not increase".to_owned());
        }
        if arguments.deep_iteration || decoder.is_some() {
            let printer = Printer { header, decoder, with_metadata: !arguments.skip_record_metadata };
            problems.extend(
                printer.print_records(&batch, arguments.max_message_size, &mut scratch, context).map_err(|it| files::invalid(path, it))?,
            );
        }
        let room = MAX_FINDINGS.saturating_sub(findings.len());
        findings.extend(problems.iter().take(room).map(|problem| format!("{problem} in the batch at position {position}")));
        position += bytes.len() as u64;
        bar.iter().for_each(|bar| bar.set_position(position));
        context.check_output()?;
    }
    if position < length && end == length {
        outln!(context, "Found {} invalid bytes at the end of {}", length - position, path.file_name().unwrap_or_default().display());
        findings.push(format!("no complete batch of at most {} bytes at position {position}", arguments.max_message_size));
    }
    Ok(findings)
}

fn print_heading(path: &Path, context: &mut Context) -> Result<()> {
    let snapshot_id =
        stem(path).split_once('-').and_then(|(offset, epoch)| Some((offset.parse::<i64>().ok()?, epoch.parse::<i32>().ok()?)));
    match snapshot_id {
        _ if path.extension().is_some_and(|extension| extension == "log") => outln!(context, "Log starting offset: {}", base_offset(path)?),
        Some((offset, epoch)) => outln!(context, "Snapshot end offset: {offset}, epoch: {epoch}"),
        None => outln!(context, "KRaft bootstrap snapshot"),
    }
    Ok(())
}

/// Reads the next batch into `bytes`. Returns false if the length is invalid or above `limit`, or the input ends first.
pub(super) fn read_batch(reader: &mut impl Read, limit: usize, bytes: &mut Vec<u8>) -> io::Result<bool> {
    bytes.clear();
    reader.by_ref().take(LENGTH_END as u64).read_to_end(bytes)?;
    let Some(size) = size_of_next(bytes).ok().flatten().filter(|size| *size <= limit) else { return Ok(false) };
    reader.take((size - LENGTH_END) as u64).read_to_end(bytes)?;
    Ok(bytes.len() == size)
}

fn timestamp_label(header: Option<&BatchHeader>) -> &'static str {
    if header.is_some_and(|header| header.timestamp_type() == TimestampType::LogAppendTime) { "LogAppendTime" } else { "CreateTime" }
}

fn print_batch(batch: &RawBatch<'_>, header: Option<&BatchHeader>, position: u64, context: &mut Context) {
    let (size, magic, valid) = (batch.bytes().len(), batch.magic(), batch.checksum_matches());
    let Some(it) = header else {
        return outln!(context, "offset: {} position: {position} size: {size} magic: {magic} isvalid: {valid}", batch.last_offset());
    };
    outln!(
        context,
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} producerEpoch: {} partitionLeaderEpoch: {} \
         isTransactional: {} isControl: {} deleteHorizonMs: {} position: {position} {}: {} size: {size} magic: {magic} compresscodec: {} crc: {} \
         isvalid: {valid}",
        it.base_offset,
        it.last_offset(),
        it.records_count,
        it.base_sequence,
        it.last_sequence(),
        it.producer_id,
        it.producer_epoch,
        it.partition_leader_epoch,
        it.is_transactional(),
        it.is_control(),
        optional_long(it.delete_horizon()),
        timestamp_label(header),
        it.max_timestamp,
        it.compression().map_or("unknown", |codec| codec.name()),
        it.crc,
    );
}

struct Printer {
    /// `None` for the formats before Kafka 0.11.
    header: Option<BatchHeader>,
    decoder: Option<Decoder>,
    with_metadata: bool,
}

impl Printer {
    /// Returns what is corrupt in the batch. Fails if the decoder does not fit the records.
    fn print_records(
        &self,
        batch: &RawBatch<'_>,
        limit: usize,
        scratch: &mut Vec<u8>,
        context: &mut Context,
    ) -> std::result::Result<Option<String>, String> {
        let records = match batch.records(limit, scratch) {
            Ok(records) => records,
            Err(error) => return Ok(Some(error.to_string())),
        };
        for record in records {
            let record = match record {
                Ok(record) => record,
                Err(error) => return Ok(Some(error.to_string())),
            };
            let metadata = if self.with_metadata { self.metadata(&record) } else { String::new() };
            let contents = match self.decoder {
                _ if self.header.is_some_and(|header| header.is_control()) => Ok(payload::control(&record)),
                Some(decoder) => decoder.describe(&record),
                None => Ok(String::new()),
            };
            outln!(context, "|{metadata}{}", contents.as_deref().unwrap_or_default());
            contents.map_err(|problem| format!("cannot decode the record at offset {}: {problem}", record.offset))?;
        }
        Ok(None)
    }

    fn metadata(&self, record: &Record<'_>) -> String {
        let size = |field: Option<&[u8]>| field.map_or(-1, |bytes| bytes.len() as i64);
        let (label, key, value) = (timestamp_label(self.header.as_ref()), size(record.key), size(record.value));
        let mut text = format!(" offset: {} {label}: {} keySize: {key} valueSize: {value}", record.offset, record.timestamp);
        if let Some(header) = &self.header {
            let keys = join(record.headers.iter().map(|(key, _)| String::from_utf8_lossy(key)), ",");
            text += &format!(" sequence: {} headerKeys: [{keys}]", record.sequence(header).unwrap_or(-1));
        }
        text
    }
}
