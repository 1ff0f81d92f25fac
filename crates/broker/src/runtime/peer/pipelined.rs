//! A connection to another node with several requests in flight. Responses arrive in the order of the requests.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use milena_client::wire::{self, Header, Request};

use super::{Address, Peer, PeerError, READ_STEP_BYTES, REUSED_FROM_BYTES};
use crate::runtime::transport::Transport;

/// After an error or a cancelled [`Pipelined::send`], it must be dropped.
#[derive(Debug)]
pub(crate) struct Pipelined {
    peer: Peer,
    stream: Transport,
    in_flight: VecDeque<Header>,
    incoming: Incoming,
}

/// Responses that are being received.
#[derive(Debug, Default)]
struct Incoming {
    size: [u8; 4],
    /// Bytes of the current frame that have been read, including its size.
    read: usize,
    buffer: BytesMut,
    /// The buffer of the last response, reused once the caller has dropped it.
    spare: Bytes,
    complete: VecDeque<Bytes>,
}

impl Pipelined {
    /// Connects and logs in.
    pub(crate) async fn open(mut peer: Peer, timeout: Duration) -> Result<Self, PeerError> {
        peer.open(timeout).await?;
        let stream = peer.stream.take().expect("`open` has connected");
        Ok(Self { peer, stream, in_flight: VecDeque::new(), incoming: Incoming::default() })
    }

    pub(crate) fn address(&self) -> &Address {
        &self.peer.address
    }

    /// Whether its SASL session is about to expire.
    pub(crate) fn needs_login(&self) -> bool {
        self.peer.renew_at.is_some_and(|at| self.peer.dialer.os().clock.monotonic() >= at)
    }

    /// Renews the SASL session. No request may be in flight.
    pub(crate) async fn log_in(mut self, timeout: Duration) -> Result<Self, PeerError> {
        assert!(self.in_flight.is_empty(), "a login's frames would mix with responses");
        let clock = self.peer.dialer.os().clock.clone();
        let stream = tokio::select! {
            biased;
            stream = Box::pin(self.peer.log_in(Some(self.stream))) => stream,
            () = clock.sleep(timeout) => return Err(PeerError::TimedOut(timeout)),
        };
        self.stream = stream.inspect_err(|error| self.peer.dialer.report(&self.peer.address, error)).map_err(PeerError::Connect)?;
        Ok(self)
    }

    /// Writes `request`. It reads responses while the socket is full, because the other node may be blocked on writing them.
    pub(crate) async fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<(), PeerError> {
        let Self { peer, stream, in_flight, incoming } = self;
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
                incoming.read_from(stream)?;
            }
        }
        Ok(())
    }

    /// Waits for the response to the oldest request, and also returns the frame that its byte fields point into. Cancel-safe.
    pub(crate) async fn receive<R: Request>(&mut self) -> Result<(R::Response, Bytes), PeerError> {
        let frame = loop {
            if let Some(frame) = self.incoming.complete.pop_front() {
                break frame;
            }
            self.stream.readable().await?;
            let read = self.incoming.read_from(&mut self.stream);
            // With TLS 1.3, a server refuses a client's certificate after the client has completed its handshake.
            if let Err(PeerError::Io(error)) = &read {
                self.peer.dialer.report(&self.peer.address, error);
            }
            read?;
        };
        let header = self.in_flight.pop_front().expect("the caller has sent a request");
        Ok((wire::decode_response::<R>(&frame, &header)?, frame))
    }
}

impl Incoming {
    /// Reads until a frame is complete or the socket is empty.
    fn read_from(&mut self, stream: &mut Transport) -> Result<(), PeerError> {
        loop {
            let room = match self.read.checked_sub(self.size.len()) {
                None => &mut self.size[self.read..],
                Some(filled) => {
                    let size = i32::from_be_bytes(self.size);
                    let length = usize::try_from(size).map_err(|_| PeerError::FrameSize(size))?;
                    if filled == length {
                        self.finish(length);
                        return Ok(());
                    }
                    if self.buffer.is_empty() {
                        self.buffer = std::mem::take(&mut self.spare).try_into_mut().unwrap_or_default();
                    }
                    let end = length.min(filled + READ_STEP_BYTES);
                    self.buffer.resize(end.max(self.buffer.len()), 0);
                    &mut self.buffer[filled..end]
                }
            };
            match stream.try_read(room) {
                Ok(0) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
                Ok(count) => self.read += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn finish(&mut self, length: usize) {
        let buffer = std::mem::take(&mut self.buffer).freeze();
        self.complete.push_back(buffer.slice(..length));
        self.read = 0;
        // A small response releases the buffer, so that an idle connection holds no memory.
        if length >= REUSED_FROM_BYTES {
            self.spare = buffer;
        }
    }
}
