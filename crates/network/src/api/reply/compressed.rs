//! Sends the responses to a follower as compressed pieces (`runtime/compression`).
//!
//! Whether an output is compressed is decided while it is empty, and holds for all that joins it until it has been sent.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;

use milena_engine::replica::compression::Gain;
use milena_node::observability::metrics::racks::{Flow, Proximity};
use milena_node::runtime::admission::Admission;
use milena_node::runtime::compression::{Compressor, PIECE_BYTES};
use milena_node::runtime::transport::Transport;
use milena_storage::replica::Replicas;

use super::{Output, Promised, check_whole};

thread_local! {
    static PLAIN: RefCell<Box<[u8]>> = RefCell::new(vec![0; PIECE_BYTES].into());
}

#[derive(Debug)]
pub(super) struct Compression {
    compressor: Compressor,
    gain: Gain,
    proximity: Proximity,
    /// Whether the current output is compressed.
    is_on: bool,
    /// The piece that is being written, or nothing.
    piece: Vec<u8>,
    written: usize,
}

impl Output {
    /// Compresses the next frame, unless that has gained little lately, its memory is not free, or plain frames precede it.
    pub(crate) fn try_to_compress(&mut self, admission: &Arc<Admission>, proximity: Proximity) {
        if !self.is_empty() {
            return;
        }
        if self.compression.is_none() {
            let new =
                |compressor| Compression { compressor, gain: Gain::default(), proximity, is_on: false, piece: Vec::new(), written: 0 };
            self.compression = Compressor::new(admission).map(new).map(Box::new);
        }
        if let Some(compression) = &mut self.compression {
            compression.is_on = compression.gain.is_worth_trying();
        }
    }

    /// Call it once after [`Output::end_frame`]. Returns the frame's bytes, or 0 if they are counted when they have been compressed.
    pub(crate) fn note_plain_frame(&mut self) -> u64 {
        if self.is_compressed() {
            return 0;
        }
        let size = self.frame_size();
        if let Some(compression) = &mut self.compression {
            compression.gain.on_sent_plain(size.into());
        }
        self.note_route_bytes(size.into());
        size.into()
    }

    pub(super) fn is_compressed(&self) -> bool {
        self.compression.as_ref().is_some_and(|compression| compression.is_on)
    }

    /// Sends one piece, and lets the thread's other tasks run if more follow. Cancel-safe.
    pub(super) async fn send_compressed_piece(&mut self, transport: &mut Transport, replicas: &Replicas) -> io::Result<()> {
        if self.compression().piece.is_empty() {
            self.warm_next_slice(replicas).await?;
            self.compress_piece(replicas)?;
            let Compression { proximity, piece, .. } = self.compression();
            let length = piece.len() as u64;
            replicas.node.metrics.rack_bytes.of(Flow::Replication, *proximity).add(length);
            self.note_route_bytes(length);
        }
        let compression = self.compression();
        loop {
            let mut rest = &compression.piece[compression.written..];
            let is_sent = transport.try_write_rest(&mut rest)?;
            compression.written = compression.piece.len() - rest.len();
            if is_sent {
                break;
            }
            transport.stream.writable().await?;
        }
        compression.piece.clear();
        compression.written = 0;
        if self.has_untaken_bytes() {
            tokio::task::yield_now().await;
            return Ok(());
        }
        self.end_pieces();
        Ok(())
    }

    /// Passes the bytes that the connection would carry to `copy`, compressed or not, and lets other tasks run between the pieces.
    pub(super) async fn copy_pieces(&mut self, replicas: &Replicas, mut copy: impl FnMut(&[u8])) -> io::Result<()> {
        while self.has_untaken_bytes() {
            self.warm_next_slice(replicas).await?;
            if self.is_compressed() {
                self.compress_piece(replicas)?;
                copy(self.compression().piece.drain(..).as_slice());
            } else {
                PLAIN.with_borrow_mut(|plain| self.take_bytes(plain, replicas).map(|length| copy(&plain[..length])))?;
            }
            tokio::task::yield_now().await;
        }
        self.end_pieces();
        Ok(())
    }

    fn has_untaken_bytes(&self) -> bool {
        self.sent < self.encoder.buf.len() || self.sent_splices < self.encoder.splices.len()
    }

    fn end_pieces(&mut self) {
        if let Some(compression) = &mut self.compression {
            compression.is_on = false;
        }
        self.reset();
    }

    fn compression(&mut self) -> &mut Compression {
        self.compression.as_mut().expect("the output is compressed")
    }

    async fn warm_next_slice(&self, replicas: &Replicas) -> io::Result<()> {
        let next = self.encoder.splices.get(self.sent_splices).map(|splice| &self.slices[splice.token as usize]);
        let Some(Promised { slice, end, fresh: false, .. }) = next else { return Ok(()) };
        let length = (*end - slice.position).min(PIECE_BYTES as u64);
        replicas.cold_reads.warm(slice, length).await.inspect_err(|error| replicas.on_send_error(slice, error))
    }

    fn compress_piece(&mut self, replicas: &Replicas) -> io::Result<()> {
        PLAIN.with_borrow_mut(|plain| {
            let length = self.take_bytes(plain, replicas)?;
            let Compression { compressor, gain, piece, .. } = self.compression();
            compressor.compress(&plain[..length], piece)?;
            gain.on_compressed(length as u64, piece.len() as u64);
            replicas.node.metrics.replication_saved_bytes.add(length.saturating_sub(piece.len()) as u64);
            Ok(())
        })
    }

    /// Copies the next bytes into `room`, file bytes included, and counts them as sent. The next slice must be warm, and the copy ends
    /// before a later one that is not.
    fn take_bytes(&mut self, room: &mut [u8], replicas: &Replicas) -> io::Result<usize> {
        let warmed = self.sent_splices;
        let mut filled = 0;
        while filled < room.len() {
            let free = &mut room[filled..];
            let next = self.encoder.splices.get(self.sent_splices);
            let until = next.map_or(self.encoder.buf.len(), |splice| splice.at);
            if self.sent < until {
                let count = free.len().min(until - self.sent);
                free[..count].copy_from_slice(&self.encoder.buf[self.sent..][..count]);
                self.sent += count;
                filled += count;
                continue;
            }
            let Some(splice) = next else { break };
            let Promised { slice, end, fresh, truncatable } = &mut self.slices[splice.token as usize];
            let count = usize::try_from(*end - slice.position).map_or(free.len(), |left| left.min(free.len()));
            if !*fresh && self.sent_splices != warmed && !slice.file.is_warm(slice.position, count as u64) {
                break;
            }
            slice.file.read_exact_at(slice.position, &mut free[..count]).inspect_err(|error| replicas.on_send_error(slice, error))?;
            check_whole(truncatable.as_deref())?;
            slice.position += count as u64;
            filled += count;
            self.sent_splices += usize::from(slice.position == *end);
        }
        Ok(filled)
    }
}
