//! Reads request bodies within a shared limit on memory.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

use crate::failure::{Code, Failure, Result};

/// The limit for the routes that produce.
pub(crate) const MAX_RECORDS_BYTES: u32 = 8 << 20;
/// The limit for the other routes.
pub(crate) const MAX_COMMAND_BYTES: u32 = 1 << 20;
/// A body that has sent more than this waits until all such bodies together have at most `MAX_BUFFERED_BYTES`.
const SMALL_BYTES: usize = 32 << 10;
const MAX_BUFFERED_BYTES: usize = 64 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

pub(crate) struct Bodies(Arc<Semaphore>);

/// A complete body. Its memory is charged until it is dropped.
pub(crate) struct Received {
    bytes: Vec<u8>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Default for Bodies {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_BUFFERED_BYTES)))
    }
}

impl Bodies {
    pub(crate) async fn read(&self, body: &mut Body, limit: u32) -> Result<Received> {
        let declared = body.size_hint().upper().map(|bytes| u32::try_from(bytes).unwrap_or(u32::MAX));
        if declared.is_some_and(|bytes| bytes > limit) {
            return Err(too_large(limit));
        }
        let mut deadline = Instant::now() + TIMEOUT;
        let mut bytes = Vec::new();
        let mut permit = None;
        let late = |_| Code::RequestTimeout.because("The request body did not arrive within 30 seconds");
        while let Some(data) = timeout_at(deadline, next_data(body)).await.map_err(late)?? {
            if bytes.len() + data.len() > limit as usize {
                return Err(too_large(limit));
            }
            if permit.is_none() && bytes.len() + data.len() > SMALL_BYTES {
                permit = Some(self.reserve(declared.unwrap_or(limit)).await?);
                deadline = Instant::now() + TIMEOUT;
                bytes.reserve_exact((declared.unwrap_or(0) as usize).saturating_sub(bytes.len()));
            }
            bytes.extend_from_slice(&data);
        }
        // A chunked body has reserved the limit.
        let permit = permit.and_then(|mut permit| permit.split(bytes.len()));
        Ok(Received { bytes, _permit: permit })
    }

    /// The result has at most `limit` bytes, which it reserves first.
    pub(crate) async fn gunzip(&self, packed: Received, limit: u32) -> Result<Received> {
        let mut permit = self.reserve(limit).await?;
        let bytes = tokio::task::spawn_blocking(move || milena_gateway::gunzip(&packed.bytes, limit as usize)).await??;
        Ok(Received { _permit: permit.split(bytes.len()), bytes })
    }

    async fn reserve(&self, bytes: u32) -> Result<OwnedSemaphorePermit> {
        let reserved = timeout(TIMEOUT, Arc::clone(&self.0).acquire_many_owned(bytes)).await;
        reserved
            .ok()
            .and_then(|it| it.ok())
            .ok_or_else(|| Code::Unavailable.because("The proxy is busy with other large requests; try again"))
    }
}

impl Received {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Without a byte order mark and surrounding white space, as an editor may save them.
    pub(crate) fn text(&self) -> &[u8] {
        self.bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&self.bytes).trim_ascii()
    }
}

/// Reads the rest of a refused request, because closing a connection with unread data can discard the response.
pub(crate) async fn discard(body: &mut Body) {
    let _ = timeout(DISCARD_TIMEOUT, async { while let Ok(Some(_)) = next_data(body).await {} }).await;
}

async fn next_data(body: &mut Body) -> Result<Option<Bytes>> {
    let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await.transpose();
    let frame = frame.map_err(|error| Code::BadRequest.because(format_args!("The request body is incomplete: {error}")))?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

fn too_large(limit: u32) -> Failure {
    Code::TooLarge.because(format_args!("The request body has more than {limit} bytes, which is a fixed limit of the proxy"))
}
