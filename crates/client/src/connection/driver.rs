//! The task that owns a socket: it writes requests, matches responses to them and enforces their timeouts.
//!
//! Its queues are bounded by the callers, which each limit their own outstanding requests.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::IoSlice;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use milena_protocol::ApiKey;
use milena_security::tls::ClientStream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, Sleep};

use super::frames::Frames;
use super::renewal::Renewal;
use crate::backoff::{deadline_after, later};
use crate::{Error, ErrorKind, Result};

/// The most buffers in one vectored write.
const WRITE_PARTS: usize = 64;

/// Receives the response frame, which is empty for a one-way request.
pub(super) type Callback = Box<dyn FnOnce(Result<Bytes>) + Send>;

pub(super) enum Command {
    Send(Outgoing),
    /// Holds back new requests until then.
    Throttle(Instant),
    Close,
}

pub(super) struct Outgoing {
    pub(super) parts: Vec<Bytes>,
    pub(super) request: Pending,
}

pub(super) struct Pending {
    pub(super) api: ApiKey,
    /// `None` for a one-way request.
    pub(super) correlation_id: Option<i32>,
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    pub(super) done: Callback,
}

#[derive(Default)]
struct Queues {
    unwritten: VecDeque<Bytes>,
    /// Each request, with the value of `queued_bytes` at its end.
    pending: VecDeque<(Pending, u64)>,
    queued_bytes: u64,
    written_bytes: u64,
    throttled_until: Option<Instant>,
    /// Requests that wait for `throttled_until`.
    held: Vec<Outgoing>,
    /// With TLS, a write may leave bytes in a buffer.
    needs_flushes: bool,
    is_unflushed: bool,
}

pub(super) struct Driver {
    commands: UnboundedReceiver<Command>,
    frames: Frames,
    renewal: Renewal,
    max_idle: Duration,
    queues: Queues,
}

impl Driver {
    pub(super) fn new(commands: UnboundedReceiver<Command>, frames: Frames, renewal: Renewal, max_idle: Duration) -> Self {
        Self { commands, frames, renewal, max_idle, queues: Queues::default() }
    }

    pub(super) async fn run(mut self, stream: ClientStream, address: Arc<str>) {
        let Err(error) = match stream.into_plain() {
            Ok(mut stream) => self.serve(stream.split()).await,
            Err(encrypted) => {
                self.queues.needs_flushes = true;
                self.serve(tokio::io::split(encrypted)).await
            }
        };
        let error = error.context(&address);
        tracing::debug!(%error, "connection_closed");
        self.commands.close();
        for outgoing in self.renewal.abandon().into_iter().chain(std::mem::take(&mut self.queues.held)) {
            self.queues.push(outgoing);
        }
        while let Some(command) = self.commands.recv().await {
            if let Command::Send(outgoing) = command {
                self.queues.push(outgoing);
            }
        }
        for (request, _) in self.queues.pending {
            (request.done)(Err(error.clone()));
        }
    }

    async fn serve(&mut self, (mut reader, mut writer): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin)) -> Result<Infallible> {
        let Self { commands, frames, renewal, max_idle, queues } = self;
        let mut idle_at = deadline_after(*max_idle);
        // The timer is only ever moved earlier while it runs, so a busy connection does not touch it for each request.
        let mut timer = pin!(tokio::time::sleep_until(idle_at));
        let push = |queues: &mut Queues, timer: Pin<&mut Sleep>, outgoing: Outgoing| {
            if outgoing.request.deadline < timer.deadline() {
                timer.reset(outgoing.request.deadline);
            }
            queues.push(outgoing);
        };
        loop {
            tokio::select! {
                biased;
                command = commands.recv() => {
                    match command {
                        Some(Command::Send(outgoing)) if queues.throttled_until.is_some() => queues.held.push(outgoing),
                        Some(Command::Send(outgoing)) => renewal.admit(outgoing).into_iter().for_each(|it| push(queues, timer.as_mut(), it)),
                        Some(Command::Throttle(until)) => timer.as_mut().reset(queues.on_throttle(until)),
                        Some(Command::Close) | None => return Err(Error::new(ErrorKind::Connection, "closed by the client")),
                    }
                    idle_at = deadline_after(*max_idle);
                }
                written = write(&mut writer, &queues.unwritten, queues.is_unflushed), if queues.has_output() => queues.on_written(written?),
                frame = frames.read(&mut reader) => queues.on_frame(frame?)?,
                ready = renewal.next() => ready?.into_iter().for_each(|outgoing| push(queues, timer.as_mut(), outgoing)),
                () = &mut timer => {
                    // The timer fires by the last request's deadline, so an idle connection keeps no buffers beyond that.
                    frames.release();
                    queues.end_throttle().into_iter().filter_map(|held| renewal.admit(held)).for_each(|outgoing| queues.push(outgoing));
                    timer.as_mut().reset(queues.next_deadline(idle_at)?);
                }
            }
        }
    }
}

/// Flushes if `is_unflushed`, and then returns 0.
async fn write(writer: &mut (impl AsyncWrite + Unpin), parts: &VecDeque<Bytes>, is_unflushed: bool) -> Result<usize> {
    let failed = |error| Error::new(ErrorKind::Connection, format!("cannot write: {error}"));
    if is_unflushed {
        return writer.flush().await.map(|()| 0).map_err(failed);
    }
    let mut slices = [IoSlice::new(&[]); WRITE_PARTS];
    let count = slices.iter_mut().zip(parts).map(|(slice, part)| *slice = IoSlice::new(part)).count();
    match writer.write_vectored(&slices[..count]).await {
        Ok(0) => Err(Error::new(ErrorKind::Connection, "the server closed the connection")),
        Ok(written) => Ok(written),
        Err(error) => Err(failed(error)),
    }
}

impl Queues {
    /// Returns when the timer has to fire at the latest.
    fn on_throttle(&mut self, until: Instant) -> Instant {
        *self.throttled_until.insert(self.throttled_until.map_or(until, |earlier| earlier.max(until)))
    }

    /// Returns the held requests if the throttle time is over. The broker has read nothing meanwhile, so every timeout starts again.
    fn end_throttle(&mut self) -> Vec<Outgoing> {
        let Some(until) = self.throttled_until.take_if(|until| *until <= Instant::now()) else { return Vec::new() };
        for request in self.pending.iter_mut().map(|(request, _)| request).chain(self.held.iter_mut().map(|held| &mut held.request)) {
            request.deadline = request.deadline.max(later(until, request.timeout));
        }
        std::mem::take(&mut self.held)
    }

    fn push(&mut self, Outgoing { parts, request }: Outgoing) {
        self.queued_bytes += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.unwritten.extend(parts.into_iter().filter(|part| !part.is_empty()));
        self.pending.push_back((request, self.queued_bytes));
    }

    fn has_output(&self) -> bool {
        self.is_unflushed || !self.unwritten.is_empty()
    }

    fn on_written(&mut self, mut written: usize) {
        self.written_bytes += written as u64;
        self.is_unflushed = self.needs_flushes && written > 0;
        while let Some(part) = self.unwritten.pop_front_if(|part| part.len() <= written) {
            written -= part.len();
        }
        if let Some(part) = self.unwritten.front_mut() {
            part.advance(written);
        }
        if !self.is_unflushed {
            self.complete_one_way();
        }
    }

    fn on_frame(&mut self, frame: Bytes) -> Result<()> {
        // The server has received whatever preceded the request that it answers, flushed or not.
        self.complete_one_way();
        let found = frame.first_chunk().copied().map(i32::from_be_bytes);
        let Some((request, _)) = self.pending.pop_front_if(|(request, _)| request.correlation_id == found) else {
            return Err(Error::new(ErrorKind::Protocol, format!("unexpected response with correlation id {}", found.unwrap_or(-1))));
        };
        (request.done)(Ok(frame));
        if !self.is_unflushed {
            self.complete_one_way();
        }
        Ok(())
    }

    fn complete_one_way(&mut self) {
        let written = self.written_bytes;
        while let Some((request, _)) = self.pending.pop_front_if(|(request, end)| request.correlation_id.is_none() && *end <= written) {
            (request.done)(Ok(Bytes::new()));
        }
    }

    /// When to check again, or the reason to close the connection now.
    fn next_deadline(&self, idle_at: Instant) -> Result<Instant> {
        let now = Instant::now();
        if let Some(until) = self.throttled_until {
            return Ok(until);
        }
        match self.pending.iter().map(|(request, _)| request).min_by_key(|request| request.deadline) {
            Some(request) if request.deadline > now => Ok(request.deadline),
            Some(Pending { api, timeout, .. }) => {
                Err(Error::new(ErrorKind::Timeout, format!("no response to {api} in {} ms", timeout.as_millis())))
            }
            None if idle_at > now => Ok(idle_at),
            None => Err(Error::new(ErrorKind::Connection, "idle for connections.max.idle.ms")),
        }
    }
}
