//! The bodies of responses. Large ones share a budget of memory, which a client that reads slowly or not at all cannot exceed or keep.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use super::busy;
use crate::failure::Result;
use crate::rules::entry;
use crate::state::Version;

pub(crate) const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// A body up to this size needs no permit. A larger one is sent in parts of this size.
const CHUNK_BYTES: usize = 32 << 10;
/// A client that accepts no part for this long loses its response.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum Reply {
    Json(Value),
    /// A JSON array that can be as large as the registry, and is therefore serialized while it is sent.
    Entries(Vec<Arc<Version>>),
}

/// `None` ends the body. If the sender goes away without it, the client sees a broken response.
type Chunks = mpsc::Sender<Option<Bytes>>;

/// Fails instead of waiting for the budget, because `text` is in memory already.
pub(super) fn of_text(budget: &Arc<Semaphore>, text: String) -> Result<Body> {
    if text.len() <= CHUNK_BYTES {
        return Ok(Body::from(text));
    }
    let permit = Arc::clone(budget).try_acquire_many_owned(permits(text.len())).map_err(|_| busy())?;
    Ok(stream(async move |chunks| send(chunks, text.as_bytes(), Some(permit)).await))
}

pub(super) fn of_entries(budget: &Arc<Semaphore>, versions: Vec<Arc<Version>>) -> Body {
    let budget = Arc::clone(budget);
    stream(async move |chunks| {
        let mut text = b"[".to_vec();
        for (index, version) in versions.iter().enumerate() {
            let size = version.stored.definition.text.len();
            // Escaping can double the size.
            let wanted = Arc::clone(&budget).acquire_many_owned(if size > CHUNK_BYTES { permits(2 * size) } else { 0 });
            let permit = timeout(3 * STALL_TIMEOUT, wanted).await.ok()?.ok()?;
            text.extend((index > 0).then_some(b','));
            serde_json::to_writer(&mut text, &entry(version)).ok()?;
            if text.len() > CHUNK_BYTES {
                send(chunks.clone(), &std::mem::take(&mut text), Some(permit)).await?;
            }
        }
        text.push(b']');
        send(chunks, &text, None).await
    })
}

fn permits(bytes: usize) -> u32 {
    bytes.min(MAX_RESPONSE_BYTES).try_into().expect("the budget is small")
}

/// `write` runs in a task of its own, so that it notices a stall while the server does not poll the body.
fn stream<F: Future<Output = Option<()>> + Send + 'static>(write: impl FnOnce(Chunks) -> F) -> Body {
    let (sender, mut receiver) = mpsc::channel(1);
    let writing = write(sender.clone());
    tokio::spawn(async move {
        writing.await?;
        sender.send(None).await.ok()
    });
    Body::from_stream(futures_util::stream::poll_fn(move |context| {
        receiver.poll_recv(context).map(|received| match received {
            Some(chunk) => chunk.map(Ok),
            None => Some(Err(io::Error::from(io::ErrorKind::TimedOut))),
        })
    }))
}

async fn send(chunks: Chunks, bytes: &[u8], _permit: Option<OwnedSemaphorePermit>) -> Option<()> {
    for chunk in bytes.chunks(CHUNK_BYTES) {
        chunks.send_timeout(Some(Bytes::copy_from_slice(chunk)), STALL_TIMEOUT).await.ok()?;
    }
    Some(())
}
