//! A share fetch over the queues of a session: acquires records, waits for more, and confirms this broker's leadership (U2).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_config::group_config::ShareConfig;
use milena_control::cluster::NodeContext;
use milena_engine::share::{Acquisition, SharePartition};
use milena_engine::types::{Monotonic, Offset};
use milena_node::runtime::waiters::{Registration, Signal};
use milena_protocol::ErrorCode;
use milena_storage::replica::Replicas;

use super::queue::Unavailable;
use super::sessions::Standing;
use super::{Attachment, Queue, read};

/// The most bytes of records in a response, unless its first batch is larger. They are copied, unlike those of Fetch.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// How long a fetch waits for `min_bytes` after it has acquired its first record, because locks are running by then.
const LINGER_MAX: Duration = Duration::from_millis(500);
/// The longest wait of a fetch that its member may need back. Some clients acknowledge only between fetches, and some fetch from one
/// broker at a time.
const SHORT_WAIT: Duration = Duration::from_millis(100);

/// What is left of a request's limits.
#[derive(Debug)]
pub struct Limits {
    pub deadline: Monotonic,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub max_records: i64,
}

/// One partition of a fetch.
#[derive(Debug)]
pub struct Part {
    attachment: Arc<Attachment>,
    /// The request has had an acknowledgement committed for this queue, which satisfies U2.
    has_written: bool,
    pub acquisition: Acquisition,
    /// The batches that hold the acquired records.
    pub records: Vec<u8>,
    /// With an error, nothing is acquired.
    pub error: Option<ErrorCode>,
    /// Read before the last attempt.
    high_watermark: Offset,
}

/// The totals of a fetch so far.
#[derive(Debug)]
pub(super) struct Progress {
    pub(super) limits: Limits,
    pub(super) bytes: usize,
    /// The next batch does not fit, or the fetch has a last attempt.
    pub(super) is_full: bool,
    /// The member held records of this broker when the fetch began.
    pub(super) was_busy: bool,
}

impl Progress {
    pub(super) fn is_busy(&self) -> bool {
        self.was_busy || self.bytes > 0
    }
}

impl Part {
    /// `written` is the queue for which the request has had an acknowledgement committed.
    pub fn new(attachment: Arc<Attachment>, written: Option<&Arc<Queue>>, acquisition: Acquisition) -> Self {
        let has_written = written.is_some_and(|queue| Arc::ptr_eq(queue, &attachment.queue));
        Self { attachment, has_written, acquisition, records: Vec::new(), error: None, high_watermark: Offset::ZERO }
    }

    pub(super) fn queue(&self) -> &Arc<Queue> {
        &self.attachment.queue
    }

    /// Gives back what it has acquired.
    pub fn fail(&mut self, node: &NodeContext, code: ErrorCode) {
        // A queue that is not active has no locks.
        let _ = self.queue().update(node, |machine, _| machine.cancel(&self.acquisition));
        (self.records, self.error) = (Vec::new(), Some(code));
    }

    /// U2.
    async fn confirm(&mut self, node: &NodeContext) {
        let queue = Arc::clone(self.queue());
        let needs_write = queue.partition.is_replicated() && !self.has_written;
        let confirmed = match queue.update(node, |machine, _| if needs_write { machine.request_write() } else { self.attachment.check }) {
            Ok(write) => queue.wait_written(node, write).await,
            Err(_) => Err(ErrorCode::NotLeaderOrFollower),
        };
        match confirmed {
            Ok(()) => {
                node.metrics.share_deliveries.add(self.acquisition.acquired().iter().map(|(span, _)| span.count().unsigned_abs()).sum())
            }
            // Clients treat a timeout of a partition as fatal.
            Err(_) => self.fail(node, ErrorCode::NotLeaderOrFollower),
        }
    }
}

/// Fills `parts`, in their order.
pub async fn fetch(replicas: &Replicas, parts: &mut [Part], mut limits: Limits, config: &ShareConfig, standing: Standing) {
    limits.max_bytes = limits.max_bytes.min(RESPONSE_BYTES_MAX);
    if config.is_work_queue {
        limits.max_records = limits.max_records.min(standing.room);
        limits.deadline = limits.deadline.min(replicas.node.monotonic() + SHORT_WAIT);
    }
    let has_no_room = standing.holding.last_attempts > 0 || (config.is_work_queue && standing.room == 0);
    let mut progress = Progress { limits, bytes: 0, is_full: false, was_busy: standing.holding.records > 0 };
    let mut parked: Option<Parked> = None;
    loop {
        let last_attempt = parts.iter().position(|part| part.queue().peek(SharePartition::is_last_attempt_next) == Some(true));
        // A member that always holds records would starve the last attempt, so it gets nothing until it has finished them.
        if has_no_room || (last_attempt.is_some() && progress.is_busy()) {
            let deadline = progress.limits.deadline.min(replicas.node.monotonic() + SHORT_WAIT);
            if progress.bytes == 0 {
                replicas.node.os.clock.sleep_until(deadline.0).await;
            }
            break;
        }
        let (before, from_last_attempt) = parts.split_at_mut(last_attempt.unwrap_or(0));
        for part in from_last_attempt.iter_mut().chain(before) {
            part.high_watermark = part.queue().partition.high_watermark();
            match read::acquire(replicas, part, &mut progress).await {
                Ok(()) | Err(Unavailable::Loading) => {}
                Err(Unavailable::Closed(code)) => part.fail(&replicas.node, code),
            }
        }
        let now = replicas.node.monotonic();
        if progress.bytes > 0 {
            progress.limits.deadline = progress.limits.deadline.min(now + LINGER_MAX);
        }
        let has_enough = progress.is_full || progress.limits.max_records <= 0 || progress.bytes >= progress.limits.min_bytes.max(1);
        if has_enough || now >= progress.limits.deadline || parts.iter().any(|part| part.error.is_some()) {
            break;
        }
        match &parked {
            // The attempt is repeated before the first wait, so that no wake-up is missed.
            None => parked = Some(Parked::new(replicas, parts)),
            Some(parked) => parked.wait(&replicas.node, parts, progress.limits.deadline).await,
        }
    }
    drop(parked);
    join_all(parts.iter_mut().filter(|part| !part.records.is_empty()).map(|part| part.confirm(&replicas.node))).await;
}

/// A fetch that is registered with its queues, until it is dropped.
struct Parked {
    signal: Arc<Signal>,
    registration: Registration,
    queues: Vec<Arc<Queue>>,
}

impl Parked {
    fn new(replicas: &Replicas, parts: &[Part]) -> Self {
        let signal = Arc::new(Signal::default());
        let queues: Vec<_> = parts.iter().map(|part| Arc::clone(part.queue())).collect();
        queues.iter().for_each(|queue| queue.lock().fetches.push(Arc::clone(&signal)));
        Self { registration: replicas.waiters.register(Arc::clone(&signal)), signal, queues }
    }

    async fn wait(&self, node: &NodeContext, parts: &[Part], deadline: Monotonic) {
        let waiter = self.registration.waiter();
        for part in parts {
            let partition = &part.queue().partition;
            partition.unpark_reader(waiter);
            if !partition.park_reader(part.high_watermark, waiter) {
                return tokio::task::yield_now().await;
            }
        }
        node.os.clock.timeout_at(deadline.0, self.signal.raised()).await;
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        for queue in &self.queues {
            queue.lock().fetches.retain(|signal| !Arc::ptr_eq(signal, &self.signal));
            queue.partition.unpark_reader(self.registration.waiter());
        }
    }
}
