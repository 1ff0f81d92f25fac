//! Reads size-prefixed frames from a socket.
//!
//! Budget: a frame is read into the buffer that its records are later served from; only its first 16 KiB may be copied.

use std::collections::VecDeque;
use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use milena_security::tls::is_refusal;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::budget::Charge;
use crate::{Error, ErrorKind, MemoryBudget, Result};

/// The read size between frames. One read usually gets all the small responses that have arrived.
const CHUNK: usize = 16 << 10;
/// Replaces that read size under a budget, where a process has thousands of connections.
const BUDGETED_CHUNK: usize = 1 << 10;
/// The number of large frames kept for reuse: a consumer buffers two responses per node, and the application holds records of a third.
const KEPT_FRAMES: usize = 3;

pub(super) struct Frames {
    buffer: BytesMut,
    /// A frame above `CHUNK` and its size. It shares its buffer with no other frame.
    large: Option<(BytesMut, usize)>,
    /// The latest large frames. Reusing their memory avoids a page fault for every 4 KiB received.
    kept: VecDeque<Bytes>,
    limit: usize,
    /// With a budget, no frame is kept for reuse.
    budget: Option<MemoryBudget>,
    /// The wait for room for the next large frame. It is stored here so that a cancelled read keeps its place in the queue.
    reservation: Option<Pin<Box<dyn Future<Output = Charge> + Send + Sync>>>,
    /// The room for the large frame that is being read.
    charge: Option<Charge>,
}

impl Frames {
    pub(super) fn new(limit: usize) -> Self {
        Self { buffer: BytesMut::new(), large: None, kept: VecDeque::new(), limit, budget: None, reservation: None, charge: None }
    }

    pub(super) fn within(self, budget: Option<MemoryBudget>) -> Self {
        Self { budget, ..self }
    }

    /// The next frame, without its size prefix. Cancel-safe.
    pub(super) async fn read(&mut self, socket: &mut (impl AsyncRead + Unpin)) -> Result<Bytes> {
        loop {
            if let Some(frame) = self.take()? {
                return Ok(frame);
            }
            if let Some(reservation) = &mut self.reservation {
                self.charge = Some(reservation.await);
                self.reservation = None;
                continue;
            }
            let read = match &mut self.large {
                Some((frame, size)) => (&mut *socket).take((*size - frame.len()) as u64).read_buf(frame).await,
                None => {
                    let chunk = if self.budget.is_some() { BUDGETED_CHUNK } else { CHUNK };
                    if self.buffer.capacity() - self.buffer.len() < chunk / 4 {
                        self.buffer.reserve(chunk);
                    }
                    socket.read_buf(&mut self.buffer).await
                }
            };
            let message = match read {
                Ok(0) if self.large.is_none() && self.buffer.is_empty() => "the server closed the connection".to_owned(),
                Ok(0) => "the server closed the connection in the middle of a response".to_owned(),
                Ok(_) => continue,
                // With TLS 1.3, a server refuses a client's certificate after the client has completed its handshake.
                Err(error) if is_refusal(&error) => {
                    return Err(Error::new(ErrorKind::Authentication, format!("TLS handshake failed: {error}")));
                }
                Err(error) => format!("cannot read: {error}"),
            };
            return Err(Error::new(ErrorKind::Connection, message));
        }
    }

    /// Stops keeping buffers for reuse. Each is freed with its last record.
    pub(super) fn release(&mut self) {
        self.kept.clear();
    }

    fn take(&mut self) -> Result<Option<Bytes>> {
        if self.large.is_some() {
            let frame = self.large.take_if(|(frame, size)| frame.len() == *size).map(|(frame, _)| frame.freeze());
            if let Some(charge) = self.charge.take_if(|_| frame.is_some()) {
                return Ok(frame.map(|frame| charge.attach(frame)));
            }
            self.kept.extend(frame.clone());
            return Ok(frame);
        }
        let Some(prefix) = self.buffer.first_chunk::<4>() else { return Ok(None) };
        let size = self.check_size(*prefix)?;
        if self.buffer.len() - 4 >= size {
            self.release();
            self.buffer.advance(4);
            return Ok(Some(self.buffer.split_to(size).freeze()));
        }
        if size > CHUNK {
            if let Some(budget) = self.budget.as_ref().filter(|_| self.charge.is_none()) {
                self.reservation.get_or_insert_with(|| Box::pin(budget.clone().reserve(size)));
                return Ok(None);
            }
            let mut frame = self.allocate(size);
            frame.extend_from_slice(&self.buffer[4..]);
            self.buffer.clear();
            self.large = Some((frame, size));
        }
        Ok(None)
    }

    /// An empty buffer for `size` bytes. Its capacity is at most twice `size`, because any record of the frame keeps all of it allocated.
    fn allocate(&mut self, size: usize) -> BytesMut {
        while let Some(unused) = self.kept.iter().position(Bytes::is_unique).and_then(|index| self.kept.remove(index)) {
            let mut buffer = BytesMut::from(unused);
            if buffer.capacity() >= size && buffer.capacity() / 2 <= size {
                buffer.clear();
                return buffer;
            }
        }
        if self.kept.len() == KEPT_FRAMES {
            self.kept.pop_front();
        }
        // The headroom lets the buffer take a slightly larger response later.
        BytesMut::with_capacity(size + size / 8)
    }

    fn check_size(&self, prefix: [u8; 4]) -> Result<usize> {
        let size = i32::from_be_bytes(prefix);
        let message = match (usize::try_from(size), &prefix) {
            (Ok(size), _) if (4..=self.limit).contains(&size) => return Ok(size),
            (_, b"HTTP" | b"<!DO" | b"<htm") => "the server responded with HTTP".to_owned(),
            (_, [0x15 | 0x16, 0x03, ..]) => "the server responded with TLS; check security.protocol".to_owned(),
            (Ok(4..), _) => format!("a response of {size} bytes exceeds the limit of {} (receive.message.max.bytes)", self.limit),
            _ => format!("invalid response size {size}"),
        };
        Err(Error::new(ErrorKind::Protocol, message))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn frames_of_any_size_survive_any_fragmentation() {
        let mut random = fastrand::Rng::with_seed(1);
        for pipe_size in [1, 7, 4096, CHUNK + 1, 1 << 20] {
            let sizes = [4, CHUNK - 4, CHUNK, CHUNK + 1, 5, 3 * CHUNK, random.usize(4..CHUNK), 4];
            let expected: Vec<Vec<u8>> = sizes.iter().map(|size| (0..*size).map(|_| random.u8(..)).collect()).collect();
            let stream: Vec<u8> = expected.iter().flat_map(|frame| [&(frame.len() as u32).to_be_bytes()[..], frame].concat()).collect();
            let (mut writer, mut reader) = tokio::io::duplex(pipe_size);
            tokio::spawn(async move { writer.write_all(&stream).await });
            let mut frames = Frames::new(3 * CHUNK);
            for frame in expected {
                assert_eq!(frames.read(&mut reader).await.unwrap(), frame);
            }
            assert_eq!(frames.read(&mut reader).await.unwrap_err().kind(), ErrorKind::Connection);
        }
    }

    async fn receive(frames: &mut Frames, size: usize, byte: u8) -> Bytes {
        let stream = [&(size as u32).to_be_bytes()[..], &vec![byte; size]].concat();
        frames.read(&mut &stream[..]).await.unwrap()
    }

    #[tokio::test]
    async fn a_buffer_is_reused_only_after_its_last_record_is_dropped() {
        let mut frames = Frames::new(1 << 20);
        let record = receive(&mut frames, 8 * CHUNK, 1).await.slice(..10);
        let second = receive(&mut frames, 8 * CHUNK, 2).await;
        assert_eq!(record, [1; 10][..]);
        let address = record.as_ptr();
        drop(record);
        let third = receive(&mut frames, 7 * CHUNK, 3).await;
        assert_eq!(third.as_ptr(), address);
        assert_eq!(second, vec![2; 8 * CHUNK]);
        assert_eq!(third, vec![3; 7 * CHUNK]);
        frames.release();
        assert_eq!(BytesMut::from(third).capacity(), 9 * CHUNK, "expected the kept buffer, not a new allocation at the same address");
    }

    #[tokio::test]
    async fn a_large_frame_waits_until_another_connection_frees_the_budget() {
        let budget = MemoryBudget::new(8 * CHUNK as u32);
        let connection = || Frames::new(1 << 20).within(Some(budget.clone()));
        let mut first = connection();
        let record = receive(&mut first, 20 * CHUNK, 1).await.slice(..10);
        let held = receive(&mut first, 4 * CHUNK, 2).await;
        assert_eq!(receive(&mut first, 100, 3).await.len(), 100, "a small frame does not wait");
        let mut second = connection();
        let stream = [&(2 * CHUNK as u32).to_be_bytes()[..], &[4; 2 * CHUNK]].concat();
        let mut socket = &stream[..];
        assert!(tokio::time::timeout(std::time::Duration::ZERO, second.read(&mut socket)).await.is_err());
        assert!(budget.is_tight());
        drop(record);
        assert_eq!(second.read(&mut socket).await.unwrap(), [4; 2 * CHUNK][..]);
        drop(held);
        assert!(!budget.is_tight());
    }

    #[tokio::test]
    async fn a_buffer_that_is_too_small_is_not_reused() {
        let mut frames = Frames::new(1 << 20);
        receive(&mut frames, 8 * CHUNK, 1).await;
        assert!(frames.allocate(10 * CHUNK).capacity() >= 10 * CHUNK);
    }

    #[tokio::test]
    async fn kept_memory_is_bounded_and_released_by_a_small_frame() {
        let mut frames = Frames::new(1 << 20);
        let mut held = Vec::new();
        for _ in 0..2 * KEPT_FRAMES {
            held.push(receive(&mut frames, 32 * CHUNK, 1).await);
        }
        assert_eq!(held.iter().filter(|frame| !frame.is_unique()).count(), KEPT_FRAMES);
        drop(held);
        let smaller = receive(&mut frames, 4 * CHUNK, 2).await;
        assert_eq!(frames.kept.len(), 1);
        receive(&mut frames, 4, 3).await;
        assert!(smaller.try_into_mut().unwrap().capacity() <= 8 * CHUNK);
    }

    #[tokio::test]
    async fn sizes_outside_the_limits_are_refused_before_allocating() {
        for size in [-1, 0, 3, 1001, i32::MAX] {
            let error = Frames::new(1000).read(&mut &size.to_be_bytes()[..]).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Protocol, "{size}");
        }
    }
}
