//! A limit on the memory that many clients of one process hold in responses.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Clients that share a budget leave a large response in its socket until the budget has room. A fetch that waits at the broker
/// therefore takes nothing from the budget. For Milena's HTTP proxy; not a stable interface.
///
/// While the budget [is tight](Self::is_tight), the application must pause the consumers that it does not poll, to free their records.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct MemoryBudget {
    limit: u32,
    room: Arc<Semaphore>,
    /// Includes the buffers that could not wait for `room`, such as decompressed batches.
    used: Arc<AtomicUsize>,
}

// `ClientConfig` has these traits, which the semaphore lacks with Tokio's feature `parking_lot`. A panic leaves the counts correct.
impl UnwindSafe for MemoryBudget {}
impl RefUnwindSafe for MemoryBudget {}

/// Counts bytes as used until it is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    bytes: usize,
    used: Arc<AtomicUsize>,
    _permit: Option<OwnedSemaphorePermit>,
}

struct Charged {
    buffer: Bytes,
    _charge: Charge,
}

impl MemoryBudget {
    /// A budget of `limit` bytes.
    pub fn new(limit: u32) -> Self {
        Self { limit, room: Arc::new(Semaphore::new(limit as usize)), used: Arc::default() }
    }

    /// Whether more than half of the budget is in use. This is always true while a response waits for room.
    pub fn is_tight(&self) -> bool {
        self.used.load(Ordering::Relaxed) > self.limit as usize / 2
    }

    /// Counts `buffer` as used until the last clone of the result is dropped. It does not wait for room.
    pub fn track(&self, buffer: Vec<u8>) -> Bytes {
        self.charge(buffer.capacity(), None).attach(buffer.into())
    }

    /// Waits for room, in arrival order. A response above half of the limit waits only for that half.
    pub(crate) async fn reserve(self, bytes: usize) -> Charge {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.limit / 2);
        let permit = Arc::clone(&self.room).acquire_many_owned(permits).await.expect("the semaphore is never closed");
        self.charge(bytes, Some(permit))
    }

    fn charge(&self, bytes: usize, permit: Option<OwnedSemaphorePermit>) -> Charge {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Charge { bytes, used: Arc::clone(&self.used), _permit: permit }
    }
}

impl Charge {
    pub(crate) fn attach(self, buffer: Bytes) -> Bytes {
        Bytes::from_owner(Charged { buffer, _charge: self })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}
