//! OffsetCommit (8) in a connection's pipeline. `offset_commit` decides the request and states its behaviour.

use std::task::{self, Waker};

use milena_protocol::api::{self as wire, ApiKey};
use milena_protocol::messages::offset_commit_request::OffsetCommitRequest;
use milena_protocol::{DecodeError, EncodeError};
use milena_requests::api::context::{Context, RequestInfo};
use milena_requests::api::limits;
use milena_requests::api::offset_commit::Commit;

use crate::api::reply::{Output, ReplyHead};

/// A larger request is handled alone, which bounds the memory of the commits that a connection has in flight.
pub(crate) const PIPELINED_BYTES_MAX: usize = 16 * 1024;

/// A pipelined request that waits in its connection's ring.
#[derive(Debug)]
pub(crate) struct PendingCommit {
    pub(crate) reply: ReplyHead,
    commit: Commit,
    client_id: Box<[u8]>,
    throttle_time_ms: i32,
}

/// Decides the request and appends its records, without waiting.
pub(crate) fn begin(context: &Context<'_>, reply: ReplyHead, body: &[u8]) -> Result<Box<PendingCommit>, DecodeError> {
    let request = OffsetCommitRequest::decode(&mut limits::cursor(context.node, body), reply.version)?;
    let commit = Commit::decide(context, request);
    Ok(Box::new(PendingCommit { reply, commit, client_id: context.client_id.into(), throttle_time_ms: context.throttle(0) }))
}

impl PendingCommit {
    /// Whether the response can be made. If not, `waker` is woken when that changes.
    pub(crate) fn is_ready(&mut self, waker: &Waker) -> bool {
        self.commit.poll(&mut task::Context::from_waker(waker)).is_ready()
    }

    /// Writes the response, which must be ready. The client ID and the version of `connection` are ignored.
    pub(crate) fn finish(self, connection: Context<'_>, output: &mut Output) -> Result<(), EncodeError> {
        let ReplyHead { correlation_id, version, .. } = self.reply;
        let request = RequestInfo { client_id: &self.client_id, version, ..connection.request };
        let mut response = self.commit.into_response(&Context::new(request, connection.caller));
        response.throttle_time_ms = self.throttle_time_ms;
        let encoder = output.begin_frame(correlation_id, wire::response_header_version(ApiKey::OffsetCommit, version));
        response.encode(encoder, version).inspect_err(|_| output.abandon_frame())?;
        output.end_frame();
        Ok(())
    }
}
