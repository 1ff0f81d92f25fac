//! A connection to another node with several requests in flight. Responses arrive in the order of the requests.

use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use milena_client::wire::{self, Header, Request};

use super::{Address, Peer, PeerError, READ_STEP_BYTES, REUSED_FROM_BYTES};
use crate::runtime::compression::{Decompressor, PIECE_CONTENT_MAX};
use crate::runtime::transport::Transport;

const SIZE_BYTES: usize = 4;
/// How much is read before a frame's size is known. The limit bounds what has to be copied if it includes a part of the next frame.
const FIRST_READ_BYTES: RangeInclusive<usize> = 4096..=64 * 1024;

/// After an error or a cancelled [`Pipelined::send`], it must be dropped.
#[derive(Debug)]
pub struct Pipelined {
    peer: Peer,
    stream: Transport,
    in_flight: VecDeque<Header>,
    /// The request whose response was received last.
    answered: Option<Header>,
    incoming: Incoming,
}

/// Responses that are being received.
#[derive(Debug, Default)]
struct Incoming {
    /// Starts with the current frame, including its size.
    buffer: BytesMut,
    /// Bytes of `buffer` that have been read.
    filled: usize,
    /// The buffer of the last response, reused once the caller has dropped it.
    spare: Bytes,
    complete: VecDeque<Bytes>,
    /// If the other node has been asked for compressed responses.
    decompressor: Option<Box<Decompressor>>,
}

impl Pipelined {
    /// Connects and logs in. Without a `decompressor`, a compressed response is an error.
    pub async fn open(mut peer: Peer, timeout: Duration, decompressor: Option<Box<Decompressor>>) -> Result<Self, PeerError> {
        peer.open(timeout).await?;
        let stream = peer.stream.take().expect("`open` has connected");
        Ok(Self { peer, stream, in_flight: VecDeque::new(), answered: None, incoming: Incoming { decompressor, ..Incoming::default() } })
    }

    pub fn address(&self) -> &Address {
        &self.peer.address
    }

    /// Whether its SASL session is about to expire.
    pub fn needs_login(&self) -> bool {
        self.peer.renew_at.is_some_and(|at| self.peer.dialer.os().clock.monotonic() >= at)
    }

    /// Renews the SASL session. No request may be in flight.
    pub async fn log_in(mut self, timeout: Duration) -> Result<Self, PeerError> {
        assert!(self.in_flight.is_empty(), "a login's frames would mix with responses");
        let clock = self.peer.dialer.os().clock.clone();
        let stream = clock.timeout(timeout, self.peer.log_in(Some(self.stream))).await.ok_or(PeerError::TimedOut(timeout))?;
        self.stream = stream.inspect_err(|error| self.peer.dialer.report(&self.peer.address, error)).map_err(PeerError::Connect)?;
        Ok(self)
    }

    /// Writes `request`. It reads responses while the socket is full, because the other node may be blocked on writing them.
    pub async fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<(), PeerError> {
        let Self { peer, stream, in_flight, incoming, .. } = self;
        peer.correlation_id = peer.correlation_id.wrapping_add(1);
        let header = Header { version, correlation_id: peer.correlation_id, client_id: peer.client_id.clone() };
        wire::encode_request(&mut peer.encoder, &header, request)?;
        in_flight.push_back(header);
        let mut rest = &peer.encoder.buf[..];
        while !stream.try_write_rest(&mut rest)? {
            let is_readable = tokio::select! {
                biased;
                writable = stream.stream.writable() => writable.map(|()| false)?,
                readable = stream.readable(), if incoming.complete.len() < in_flight.len() => readable.map(|()| true)?,
            };
            if is_readable {
                incoming.read_from(|room| stream.try_read(room))?;
            }
        }
        Ok(())
    }

    /// Waits for the response to the oldest request, and also returns the frame that its byte fields point into. Cancel-safe.
    pub async fn receive<R: Request>(&mut self) -> Result<(R::Response, Bytes), PeerError> {
        let frame = loop {
            if let Some(frame) = self.incoming.complete.pop_front() {
                break frame;
            }
            self.stream.readable().await?;
            let read = self.incoming.read_from(|room| self.stream.try_read(room));
            // With TLS 1.3, a server refuses a client's certificate after the client has completed its handshake.
            if let Err(PeerError::Io(error)) = &read {
                self.peer.dialer.report(&self.peer.address, error);
            }
            read?;
            if self.incoming.is_inside_compressed_response() {
                tokio::task::yield_now().await;
            }
        };
        let header = self.in_flight.pop_front().expect("the caller has sent a request");
        Ok((wire::decode_response::<R>(&frame, self.answered.insert(header))?, frame))
    }

    /// Decodes `parts` as if the connection had carried them instead of the last response. After a cancellation, it must be dropped.
    pub async fn receive_instead<R: Request>(&mut self, parts: Vec<Vec<u8>>) -> Result<(R::Response, Bytes), PeerError> {
        let header = self.answered.take().expect("the caller has received a response");
        let mut incoming = Incoming { decompressor: self.incoming.decompressor.take(), ..Incoming::default() };
        for part in parts {
            let mut rest = &part[..];
            while !rest.is_empty() {
                incoming.read_from(|room| if rest.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { rest.read(room) })?;
                tokio::task::yield_now().await;
            }
        }
        let is_one_response = incoming.complete.len() == 1 && incoming.filled == 0 && !incoming.is_inside_compressed_response();
        let frame = incoming.complete.pop_front().filter(|_| is_one_response);
        let frame = frame.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the objects do not hold exactly one response"))?;
        self.incoming.decompressor = incoming.decompressor;
        Ok((wire::decode_response::<R>(&frame, &header)?, frame))
    }
}

impl Incoming {
    /// Reads until a frame is complete or the socket is empty.
    fn read_from(&mut self, mut read: impl FnMut(&mut [u8]) -> io::Result<usize>) -> Result<(), PeerError> {
        loop {
            if self.buffer.is_empty() {
                self.buffer = std::mem::take(&mut self.spare).try_into_mut().unwrap_or_default();
            }
            // Asking for more than the frame gives a short read, which shows without another call that the socket is empty.
            let end = match self.frame_end(&self.buffer[..self.filled])? {
                Some(end) => (end + SIZE_BYTES).min(self.filled + READ_STEP_BYTES),
                None => self.buffer.len().clamp(*FIRST_READ_BYTES.start(), *FIRST_READ_BYTES.end()),
            };
            self.buffer.resize(end.max(self.buffer.len()), 0);
            match read(&mut self.buffer[self.filled..end]) {
                Ok(0) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
                Ok(count) => self.filled += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error.into()),
            }
            if self.frame_end(&self.buffer[..self.filled])?.is_some_and(|end| end <= self.filled) {
                return self.finish();
            }
        }
    }

    /// Queues the complete frames, and copies the start of the next one into a new buffer.
    fn finish(&mut self) -> Result<(), PeerError> {
        let (buffer, filled) = (std::mem::take(&mut self.buffer).freeze(), std::mem::take(&mut self.filled));
        let mut rest = buffer.slice(..filled);
        while let Some(end) = self.frame_end(&rest)?.filter(|end| *end <= rest.len()) {
            let is_piece = rest[0].cast_signed() < 0;
            let content = rest.split_to(end).slice(SIZE_BYTES..);
            match self.decompressor.as_mut().filter(|_| is_piece) {
                Some(decompressor) => decompressor.decompress(&content, |response| self.complete.push_back(response))?,
                None => self.complete.push_back(content),
            }
        }
        (self.buffer, self.filled) = (BytesMut::from(&rest[..]), rest.len());
        // A small response releases the buffer, so that an idle connection holds no memory.
        if filled >= REUSED_FROM_BYTES {
            self.spare = buffer;
        }
        Ok(())
    }

    fn is_inside_compressed_response(&self) -> bool {
        self.decompressor.as_ref().is_some_and(|decompressor| decompressor.is_inside_response())
    }

    /// Where the response or the compressed piece at the start of `bytes` ends. `None` if its size is incomplete.
    fn frame_end(&self, bytes: &[u8]) -> Result<Option<usize>, PeerError> {
        let Some(size) = bytes.first_chunk().map(|size| i32::from_be_bytes(*size)) else { return Ok(None) };
        let length = size.unsigned_abs() as usize;
        let is_expected =
            if size < 0 { self.decompressor.is_some() && length <= PIECE_CONTENT_MAX } else { !self.is_inside_compressed_response() };
        if is_expected { Ok(Some(SIZE_BYTES + length)) } else { Err(PeerError::FrameSize(size)) }
    }
}

#[cfg(test)]
mod tests {
    use milena_os::entropy::Random;

    use super::*;

    fn framed(frame: &[u8]) -> Vec<u8> {
        [&i32::try_from(frame.len()).unwrap().to_be_bytes(), frame].concat()
    }

    /// Returns the frames that `arrived` completes, and the number of reads.
    fn deliver(incoming: &mut Incoming, mut arrived: &[u8]) -> Result<(Vec<Vec<u8>>, usize), PeerError> {
        let (mut frames, mut reads) = (Vec::new(), 0);
        while !arrived.is_empty() {
            incoming.read_from(|room| {
                reads += 1;
                if arrived.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { arrived.read(room) }
            })?;
            frames.extend(incoming.complete.drain(..).map(|frame| frame.to_vec()));
        }
        Ok((frames, reads))
    }

    #[test]
    fn a_response_of_the_usual_size_takes_one_read() {
        let (mut incoming, response) = (Incoming::default(), framed(&[7; 17_000]));
        assert_eq!([(); 3].map(|()| deliver(&mut incoming, &response).unwrap().1), [2, 1, 1]);
    }

    #[test]
    fn a_negative_size_is_refused() {
        for before in [Vec::new(), framed(b"valid")] {
            let arrived = [before, (-2_i32).to_be_bytes().to_vec()].concat();
            assert!(matches!(deliver(&mut Incoming::default(), &arrived), Err(PeerError::FrameSize(-2))));
        }
    }

    #[test]
    fn plain_responses_may_stand_between_compressed_ones_but_not_inside_one() {
        let admission = std::sync::Arc::new(crate::runtime::admission::Admission::new(64 << 20));
        for (order, is_valid) in [([0, 1, 2, 3], true), ([1, 0, 2, 3], false), ([1, 2, 0, 3], true)] {
            let mut compressor = crate::runtime::compression::Compressor::new(&admission).unwrap();
            let compressed = framed(b"compressed");
            let mut piece = |plain: &[u8]| {
                let mut piece = Vec::new();
                compressor.compress(plain, &mut piece).map(|()| piece).unwrap()
            };
            let parts = [framed(b"plain"), piece(&compressed[..7]), piece(&compressed[7..]), piece(&compressed)];
            let stream = order.map(|place| parts[place].clone()).concat();
            let mut incoming = Incoming { decompressor: Decompressor::new(&admission).map(Box::new), ..Incoming::default() };
            let lengths = deliver(&mut incoming, &stream).ok().map(|(frames, _)| frames.iter().map(Vec::len).sum::<usize>());
            assert_eq!(lengths, is_valid.then_some(25), "{order:?}");
            assert!(deliver(&mut Incoming::default(), &stream).is_err(), "it has not asked for compression");
        }
    }

    #[test]
    fn frames_survive_any_division() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let mut length = || {
                let (least, spread) = [(0, 8), (4080, 30), (0, 100_000)][usize::try_from(random.below(3)).unwrap()];
                least + usize::try_from(random.below(spread)).unwrap()
            };
            let frames: Vec<Vec<u8>> = (0..5).map(|first| (0..=250).cycle().skip(first).take(length()).collect()).collect();
            let stream: Vec<u8> = frames.iter().flat_map(|frame| framed(frame)).collect();
            let (mut incoming, mut rest, mut received) = (Incoming::default(), &stream[..], Vec::new());
            while !rest.is_empty() {
                let arrived;
                (arrived, rest) = rest.split_at(length().min(rest.len()));
                received.extend(deliver(&mut incoming, arrived).unwrap().0);
            }
            assert!(received == frames && incoming.filled == 0, "seed {seed}");
        }
    }
}
