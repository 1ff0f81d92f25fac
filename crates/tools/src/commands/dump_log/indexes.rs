//! Prints offset, time and transaction indexes, and producer snapshots.

use std::fs::File;
use std::io::{BufReader, Seek, SeekFrom};
use std::path::Path;

use milena_protocol::Cursor;
use milena_protocol::batch::batches;
use milena_protocol::records::log_files::aborted_txn::AbortedTxn;
use milena_protocol::records::log_files::producer_snapshot::ProducerSnapshot;

use super::segment::read_batch;
use super::{Arguments, Findings, base_offset, optional_long, unreadable};
use crate::context::Context;
use crate::failure::Result;
use crate::files;

/// A producer snapshot's checksum covers what follows its version and the checksum itself.
const SNAPSHOT_CRC_END: usize = 6;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Offset,
    Time,
}

/// The last offset of a batch, with its position (offset index) or the largest timestamp so far (time index).
#[derive(Clone, Copy)]
struct Entry {
    offset: i64,
    value: i64,
}

pub(super) fn dump(arguments: &Arguments, path: &Path, kind: Kind, context: &mut Context) -> Result<Findings> {
    let (bytes, base) = (files::bytes(path)?, base_offset(path)?);
    let chunks = bytes.chunks_exact(if kind == Kind::Offset { 8 } else { 12 });
    let mut findings = Findings::new();
    if !chunks.remainder().is_empty() {
        findings.push(format!("the last entry has only {} bytes", chunks.remainder().len()));
    }
    // The index of an active segment is preallocated with zeros.
    let entries: Vec<Entry> =
        chunks.take_while(|chunk| chunk.iter().any(|byte| *byte != 0)).map(|chunk| entry(chunk, kind, base)).collect();
    if entries.is_empty() {
        outln!(context, "{} is empty.", path.display());
        return Ok(findings);
    }
    if let Some(pair) = entries.windows(2).find(|pair| pair[1].offset < pair[0].offset || pair[1].value <= pair[0].value) {
        findings.push(format!("the entry for offset {} is out of order", pair[1].offset));
    }
    if arguments.index_sanity_check {
        if findings.is_empty() {
            outln!(context, "{} passed sanity check.", path.display());
        }
        return Ok(findings);
    }
    for Entry { offset, value } in entries.iter().filter(|_| !arguments.verify_index_only) {
        match kind {
            Kind::Offset => outln!(context, "offset: {offset} position: {value}"),
            Kind::Time => outln!(context, "timestamp: {value} offset: {offset}"),
        }
    }
    let segment = path.with_extension("log");
    let mut reader = BufReader::new(File::open(&segment).map_err(unreadable(&segment))?);
    let compare = if kind == Kind::Offset { compare_positions } else { compare_timestamps };
    findings.extend(compare(&mut reader, &entries, arguments.max_message_size).map_err(unreadable(&segment))?);
    Ok(findings)
}

fn entry(chunk: &[u8], kind: Kind, base: i64) -> Entry {
    let mut cursor = Cursor::new(chunk);
    match kind {
        Kind::Offset => Entry { offset: base.saturating_add(cursor.i32().into()), value: cursor.i32().into() },
        Kind::Time => Entry { value: cursor.i64(), offset: base.saturating_add(cursor.i32().into()) },
    }
}

fn compare_positions(segment: &mut BufReader<File>, entries: &[Entry], limit: usize) -> std::io::Result<Findings> {
    let (mut findings, mut bytes) = (Findings::new(), Vec::new());
    for Entry { offset, value } in entries {
        segment.seek(SeekFrom::Start(value.unsigned_abs()))?;
        let complete = *value >= 0 && read_batch(segment, limit, &mut bytes)?;
        match batches(&bytes).next().filter(|_| complete) {
            Some(Ok(batch)) if batch.last_offset() == *offset => {}
            Some(Ok(batch)) => findings.push(format!("offset {offset} points to the batch that ends at offset {}", batch.last_offset())),
            _ => findings.push(format!("offset {offset} points to position {value}, where no batch starts")),
        }
    }
    Ok(findings)
}

fn compare_timestamps(segment: &mut BufReader<File>, entries: &[Entry], limit: usize) -> std::io::Result<Findings> {
    let (mut findings, mut bytes, mut entries) = (Findings::new(), Vec::new(), entries.iter().peekable());
    while entries.peek().is_some() && read_batch(segment, limit, &mut bytes)? {
        let Some(Ok(batch)) = batches(&bytes).next() else { break };
        while let Some(Entry { offset, value }) = entries.next_if(|entry| entry.offset <= batch.last_offset()) {
            if let Some(header) = batch.header().ok().filter(|header| header.max_timestamp != *value) {
                findings.push(format!("offset {offset} is indexed with timestamp {value}, but its batch has {}", header.max_timestamp));
            }
        }
    }
    findings.extend(entries.next().map(|entry| format!("the segment ends before the indexed offset {}", entry.offset)));
    Ok(findings)
}

pub(super) fn dump_aborted_transactions(path: &Path, context: &mut Context) -> Result<Findings> {
    let bytes = files::bytes(path)?;
    let mut cursor = Cursor::new(&bytes);
    while cursor.left() > 0 {
        match AbortedTxn::decode_framed(&mut cursor) {
            Ok(AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset }) => outln!(
                context,
                "version: 0 producerId: {producer_id} firstOffset: {first_offset} lastOffset: {last_offset} lastStableOffset: {last_stable_offset}"
            ),
            Err(error) => return Ok(vec![error.to_string()]),
        }
    }
    Ok(Findings::new())
}

pub(super) fn dump_producers(path: &Path, context: &mut Context) -> Result<Findings> {
    let bytes = files::bytes(path)?;
    let snapshot = match ProducerSnapshot::decode_framed(&mut Cursor::new(&bytes)) {
        Ok(snapshot) if milena_protocol::hash::crc32c(&bytes[SNAPSHOT_CRC_END..]) == snapshot.crc => snapshot,
        Ok(_) => return Ok(vec!["CRC mismatch".to_owned()]),
        Err(error) => return Ok(vec![error.to_string()]),
    };
    for it in snapshot.producer_entries {
        let open = optional_long(Some(it.current_txn_first_offset).filter(|offset| *offset >= 0));
        let mut line = format!(
            "producerId: {} producerEpoch: {} coordinatorEpoch: {} currentTxnFirstOffset: {open} lastTimestamp: {}",
            it.producer_id, it.epoch, it.coordinator_epoch, it.timestamp
        );
        if it.last_offset >= 0 {
            // Sequences wrap from 2^31 - 1 to 0.
            let first = it.last_sequence.wrapping_sub(it.offset_delta) & i32::MAX;
            line += &format!(
                " firstSequence: {first} lastSequence: {} lastOffset: {} offsetDelta: {} timestamp: {}",
                it.last_sequence, it.last_offset, it.offset_delta, it.timestamp
            );
        }
        outln!(context, "{line}");
    }
    Ok(Findings::new())
}
