//! A record that is locked for this consumer, and the ways to acknowledge it.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::enums::AcknowledgeType;

use super::state::{Origin, Shared};
use crate::{ConsumerRecord, Result};

/// A record that is locked for this consumer. It dereferences to [`ConsumerRecord`], and can be moved to another task.
///
/// [`accept`](Self::accept), [`release`](Self::release) and [`reject`](Self::reject) only queue the acknowledgement; the next
/// [`commit`](crate::ShareConsumer::commit) reports whether the broker stored it. In implicit mode, they must be called before the next
/// poll or commit, which accepts the record. In explicit mode, dropping the record releases it.
pub struct ShareRecord {
    pub(super) record: ConsumerRecord,
    pub(super) delivery_count: u16,
    pub(super) origin: Arc<Origin>,
    pub(super) shared: Arc<Shared>,
    pub(super) duty: Duty,
}

/// What acknowledges the record if the application does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    /// The next poll, for the record with this sequence number.
    Poll(u64),
    Drop,
    Done,
}

impl ShareRecord {
    /// 1 on the first delivery. A broker failure can make the count repeat.
    pub fn delivery_count(&self) -> u16 {
        self.delivery_count
    }

    /// How long the lock lasts from the fetch, or from a renewal: the group's `share.record.lock.duration.ms`.
    pub fn lock_duration(&self) -> Duration {
        self.origin.lock_duration
    }

    /// The record was processed, and is not to be delivered again.
    pub fn accept(mut self) {
        self.acknowledge(AcknowledgeType::Accept);
    }

    /// The record is to be delivered again, unless it has reached the group's `share.delivery.count.limit`.
    pub fn release(mut self) {
        self.acknowledge(AcknowledgeType::Release);
    }

    /// The record cannot be processed. It goes to the group's dead-letter topic, if there is one, and is not delivered again.
    pub fn reject(mut self) {
        self.acknowledge(AcknowledgeType::Reject);
    }

    /// Restarts the lock (KIP-1222), and waits for the broker's confirmation. After an error, another consumer may have the record.
    pub async fn renew(&self) -> Result<()> {
        self.shared.renew(&self.origin, self.offset()).await.all().inspect(|()| self.origin.restart_lock(self.offset()))
    }

    fn acknowledge(&mut self, kind: AcknowledgeType) {
        let duty = std::mem::replace(&mut self.duty, Duty::Done);
        self.shared.acknowledge(&self.origin, self.record.offset(), kind, duty);
    }
}

impl Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

impl Drop for ShareRecord {
    fn drop(&mut self) {
        if self.duty == Duty::Drop {
            self.acknowledge(AcknowledgeType::Release);
        }
    }
}

impl fmt::Debug for ShareRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareRecord").field("record", &self.record).field("delivery_count", &self.delivery_count).finish_non_exhaustive()
    }
}
