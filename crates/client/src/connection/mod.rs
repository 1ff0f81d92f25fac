//! One connection to a node, shared by any number of concurrent requests.
//!
//! Not here: retries, reconnection and routing (`cluster`).
//!
//! Invariants
//! - C1: requests are written in the order of the `send` calls, and their callbacks run in that order.
//! - C2: every callback runs exactly once, unless the runtime shuts down.
//! - C3: a timeout or an invalid frame closes the connection and fails every outstanding request.
//! - C4: after a response with a throttle time, later requests wait until it is over, and no request times out meanwhile (KIP-219).
//!
//! Reading order: this file, `connect` (socket and version negotiation), `driver` (the I/O task), `frames`, `login`, `renewal`.

mod connect;
mod driver;
mod frames;
mod login;
mod renewal;

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use milena_protocol::Encoder;
use milena_protocol::messages::api_versions_response::ApiVersionsResponse;
use tokio::sync::{mpsc, oneshot};

use self::driver::{Command, Outgoing};
use crate::backoff::deadline_after;
use crate::wire::{self, Header, Request};
use crate::{Error, ErrorKind, Result};

/// A handle to the connection. The socket closes when the last handle is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Connection(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    address: Arc<str>,
    client_id: Bytes,
    versions: ApiVersionsResponse,
    next_correlation_id: AtomicI32,
    commands: mpsc::UnboundedSender<Command>,
}

/// How to send one request.
#[derive(Debug, Default)]
pub(crate) struct SendOptions {
    pub(crate) version: i16,
    pub(crate) timeout: Duration,
    /// Record batches that are written without a copy. A `Records::Splice` token in the request is an index into this list.
    pub(crate) splices: Vec<Bytes>,
}

impl Connection {
    pub(crate) fn address(&self) -> &str {
        &self.0.address
    }

    pub(crate) fn api_versions(&self) -> &ApiVersionsResponse {
        &self.0.versions
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.0.commands.is_closed()
    }

    /// Fails the outstanding requests and closes the socket.
    pub(crate) fn close(&self) {
        let _ = self.0.commands.send(Command::Close);
    }

    /// The highest stable version of `R` that both sides support.
    pub(crate) fn version<R: Request>(&self) -> Result<i16> {
        let (lowest, highest) = milena_protocol::api::info(R::KEY).accepts;
        let highest = highest.min(R::HIGHEST);
        let (api, address) = (R::KEY, self.address());
        let message = match self.api_versions().api_keys.iter().find(|entry| entry.api_key == api.code()) {
            Some(theirs) if theirs.min_version <= highest && theirs.max_version >= lowest => return Ok(theirs.max_version.min(highest)),
            Some(theirs) => {
                let (min, max) = (theirs.min_version, theirs.max_version);
                format!("{address} supports {api} versions {min} to {max}, but this client needs {lowest} to {highest}")
            }
            None => format!("{address} does not support the {api} API"),
        };
        Err(Error::new(ErrorKind::UnsupportedVersion, message))
    }

    /// Sends `request` and waits for its response. Dropping the future does not cancel the request.
    pub(crate) async fn call<R: Request>(&self, request: &R, version: i16, timeout: Duration) -> Result<R::Response> {
        let (header, parts) = self.encode(request, version, &[])?;
        let (sender, receiver) = oneshot::channel();
        self.enqueue::<R>(parts, Some(header.correlation_id), timeout, Box::new(move |frame| drop(sender.send(frame))));
        let response = decode::<R>(&self.0.address, &receiver.await.map_err(|_| Error::closed())??, &header)?;
        throttle::<R>(&self.0.commands.downgrade(), &response);
        Ok(response)
    }

    /// Queues `request`. `done` runs on the connection's task, or inside this call if the request cannot be queued.
    pub(crate) fn send<R: Request>(&self, request: &R, options: &SendOptions, done: impl FnOnce(Result<R::Response>) + Send + 'static) {
        match self.encode(request, options.version, &options.splices) {
            Ok((header, parts)) => {
                let (address, correlation_id) = (self.0.address.clone(), header.correlation_id);
                // Weak, so that a pending request does not keep the socket open.
                let commands = self.0.commands.downgrade();
                let done = move |frame: Result<Bytes>| {
                    done(frame.and_then(|frame| decode::<R>(&address, &frame, &header)).inspect(|it| throttle::<R>(&commands, it)));
                };
                self.enqueue::<R>(parts, Some(correlation_id), options.timeout, Box::new(done));
            }
            Err(error) => done(Err(error)),
        }
    }

    /// Queues a request that gets no response (Produce with `acks=0`). `done` runs once it is written to the socket.
    pub(crate) fn send_one_way<R: Request>(&self, request: &R, options: &SendOptions, done: impl FnOnce(Result<()>) + Send + 'static) {
        match self.encode(request, options.version, &options.splices) {
            Ok((_, parts)) => self.enqueue::<R>(parts, None, options.timeout, Box::new(move |written| done(written.map(drop)))),
            Err(error) => done(Err(error)),
        }
    }

    fn encode<R: Request>(&self, request: &R, version: i16, splices: &[Bytes]) -> Result<(Header, Vec<Bytes>)> {
        let correlation_id = self.0.next_correlation_id.fetch_add(1, Ordering::Relaxed) & i32::MAX;
        let header = Header { version, correlation_id, client_id: self.0.client_id.clone() };
        let mut encoder = Encoder::new();
        encoder.buf.reserve(256);
        wire::encode_request(&mut encoder, &header, request)
            .map_err(|error| Error::encode(error).context(format_args!("{} version {version} for {}", R::KEY, self.address())))?;
        let size = i32::try_from(encoder.size() - 4).map_err(|_| Error::new(ErrorKind::InvalidArgument, "the request exceeds 2 GiB"))?;
        encoder.buf[..4].copy_from_slice(&size.to_be_bytes());
        let buffer = Bytes::from(encoder.buf);
        let mut parts = Vec::with_capacity(2 * splices.len() + 1);
        let mut start = 0;
        for splice in &encoder.splices {
            parts.extend([buffer.slice(start..splice.at), splices[splice.token as usize].clone()]);
            start = splice.at;
        }
        parts.push(buffer.slice(start..));
        Ok((header, parts))
    }

    fn enqueue<R: Request>(&self, parts: Vec<Bytes>, correlation_id: Option<i32>, timeout: Duration, done: driver::Callback) {
        let request = driver::Pending { api: R::KEY, correlation_id, timeout, deadline: deadline_after(timeout), done };
        if let Err(mpsc::error::SendError(Command::Send(outgoing))) = self.0.commands.send(Command::Send(Outgoing { parts, request })) {
            (outgoing.request.done)(Err(Error::new(ErrorKind::Connection, format!("{}: the connection is closed", self.address()))));
        }
    }
}

fn throttle<R: Request>(commands: &mpsc::WeakUnboundedSender<Command>, response: &R::Response) {
    if let Ok(millis @ 1..) = u64::try_from(R::throttle_time_ms(response))
        && let Some(commands) = commands.upgrade()
    {
        tracing::debug!(api = %R::KEY, throttle_time_ms = millis, "throttled");
        let _ = commands.send(Command::Throttle(deadline_after(Duration::from_millis(millis))));
    }
}

fn decode<R: Request>(address: &str, frame: &Bytes, header: &Header) -> Result<R::Response> {
    wire::decode_response::<R>(frame, header).map_err(|error| Error::new(ErrorKind::Protocol, format!("{address}: {}: {error}", R::KEY)))
}
