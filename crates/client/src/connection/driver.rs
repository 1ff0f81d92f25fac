//! The task that owns a socket: it writes requests, matches responses to them and enforces their timeouts.
//!
//! Its queues are bounded by the callers, which each limit their own outstanding requests.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use milena_protocol::ApiKey;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

use super::frames::Frames;
use crate::backoff::deadline_after;
use crate::{Error, ErrorKind, Result};

/// The most buffers in one vectored write.
const WRITE_PARTS: usize = 64;

/// Receives the response frame, which is empty for a one-way request.
pub(super) type Callback = Box<dyn FnOnce(Result<Bytes>) + Send>;

pub(super) enum Command {
    Send(Outgoing),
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
}

pub(super) async fn run(
    mut stream: TcpStream,
    mut commands: UnboundedReceiver<Command>,
    address: Arc<str>,
    frames: Frames,
    max_idle: Duration,
) {
    let mut queues = Queues::default();
    let Err(error) = serve(&mut stream, &mut commands, &mut queues, frames, max_idle).await;
    let error = error.context(&address);
    tracing::debug!(%error, "connection_closed");
    drop(stream);
    commands.close();
    while let Some(command) = commands.recv().await {
        if let Command::Send(outgoing) = command {
            queues.push(outgoing);
        }
    }
    for (request, _) in queues.pending {
        (request.done)(Err(error.clone()));
    }
}

async fn serve(
    stream: &mut TcpStream,
    commands: &mut UnboundedReceiver<Command>,
    queues: &mut Queues,
    mut frames: Frames,
    max_idle: Duration,
) -> Result<std::convert::Infallible> {
    let (mut reader, mut writer) = stream.split();
    let mut idle_at = deadline_after(max_idle);
    // The timer is only ever moved earlier while it runs, so a busy connection does not touch it for each request.
    let mut timer = pin!(tokio::time::sleep_until(idle_at));
    loop {
        tokio::select! {
            biased;
            command = commands.recv() => {
                let Some(Command::Send(outgoing)) = command else { return Err(Error::new(ErrorKind::Connection, "closed by the client")) };
                if outgoing.request.deadline < timer.deadline() {
                    timer.as_mut().reset(outgoing.request.deadline);
                }
                idle_at = deadline_after(max_idle);
                queues.push(outgoing);
            }
            written = write(&mut writer, &queues.unwritten), if !queues.unwritten.is_empty() => queues.on_written(written?),
            frame = frames.read(&mut reader) => queues.on_frame(frame?)?,
            () = &mut timer => timer.as_mut().reset(queues.next_deadline(idle_at)?),
        }
    }
}

async fn write(writer: &mut (impl AsyncWrite + Unpin), parts: &VecDeque<Bytes>) -> Result<usize> {
    let mut slices = [IoSlice::new(&[]); WRITE_PARTS];
    let count = slices.iter_mut().zip(parts).map(|(slice, part)| *slice = IoSlice::new(part)).count();
    match writer.write_vectored(&slices[..count]).await {
        Ok(0) => Err(Error::new(ErrorKind::Connection, "the server closed the connection")),
        Ok(written) => Ok(written),
        Err(error) => Err(Error::new(ErrorKind::Connection, format!("cannot write: {error}"))),
    }
}

impl Queues {
    fn push(&mut self, Outgoing { parts, request }: Outgoing) {
        self.queued_bytes += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.unwritten.extend(parts.into_iter().filter(|part| !part.is_empty()));
        self.pending.push_back((request, self.queued_bytes));
    }

    fn on_written(&mut self, mut written: usize) {
        self.written_bytes += written as u64;
        while let Some(part) = self.unwritten.pop_front_if(|part| part.len() <= written) {
            written -= part.len();
        }
        if let Some(part) = self.unwritten.front_mut() {
            part.advance(written);
        }
        self.complete_one_way();
    }

    fn on_frame(&mut self, frame: Bytes) -> Result<()> {
        let found = frame.first_chunk().copied().map(i32::from_be_bytes);
        let Some((request, _)) = self.pending.pop_front_if(|(request, _)| request.correlation_id == found) else {
            return Err(Error::new(ErrorKind::Protocol, format!("unexpected response with correlation id {}", found.unwrap_or(-1))));
        };
        (request.done)(Ok(frame));
        self.complete_one_way();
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
