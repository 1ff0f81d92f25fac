//! Reports leaders that stop responding to this broker's fetches (`engine/metadata/suspicions`).
//!
//! Time is counted in ticks of this task, not read from the clock. So a broker that was itself frozen or starved of CPU suspects nobody.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use milena_config::broker::PEER_STALL_TIMEOUT_MS;
use milena_engine::metadata::{Evidence, Suspicion};
use milena_engine::types::BrokerId;
use tokio::sync::Notify;

use crate::cluster::NodeContext;
use crate::controller::stall_timeout;

const TICK: Duration = Duration::from_millis(200);

/// The fetchers of this broker.
#[derive(Debug, Default)]
pub(super) struct Silences {
    fetchers: Mutex<Vec<Weak<Silence>>>,
    added: Notify,
}

/// How long one fetcher has waited for its leader.
#[derive(Debug)]
pub(super) struct Silence {
    leader: BrokerId,
    /// One more than the ticks since the first request without a response; 0 if there is none.
    ticks: AtomicU32,
    is_unreachable: AtomicBool,
    /// The leader's broker epoch at the last tick.
    epoch: Mutex<Option<i64>>,
}

impl Silence {
    pub(super) fn on_request(&self) {
        let _ = self.ticks.compare_exchange(0, 1, Ordering::Relaxed, Ordering::Relaxed);
    }

    pub(super) fn set_unreachable(&self, is_unreachable: bool) {
        self.is_unreachable.store(is_unreachable, Ordering::Relaxed);
    }

    /// The leader has responded, or there is nothing to fetch from it.
    pub(super) fn end(&self) {
        self.ticks.store(0, Ordering::Relaxed);
        self.is_unreachable.store(false, Ordering::Relaxed);
    }

    /// `epoch` is `None` while the leader is fenced. A wait for one incarnation says nothing about the next.
    fn tick(&self, epoch: Option<i64>, limit: u32) -> Option<Suspicion> {
        let is_same = std::mem::replace(&mut *self.epoch.lock().unwrap_or_else(PoisonError::into_inner), epoch) == epoch && epoch.is_some();
        let next = |ticks: u32| (ticks > 0).then_some(if is_same { ticks.saturating_add(1) } else { 1 });
        let ticks = self.ticks.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).ok()?;
        let evidence = if self.is_unreachable.load(Ordering::Relaxed) { Evidence::Unreachable } else { Evidence::Silent };
        (is_same && ticks >= limit).then_some((self.leader, epoch?, evidence))
    }
}

impl Silences {
    /// Watches a fetcher until it drops the result.
    pub(super) fn watch(&self, leader: BrokerId) -> Arc<Silence> {
        let silence =
            Arc::new(Silence { leader, ticks: AtomicU32::new(0), is_unreachable: AtomicBool::new(false), epoch: Mutex::default() });
        self.fetchers.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&silence));
        self.added.notify_one();
        silence
    }

    /// Sets no timer before the first fetcher starts.
    pub(super) async fn report(self: Arc<Self>, node: Arc<NodeContext>) {
        let Some(stall) = stall_timeout(node.config.settings.get(PEER_STALL_TIMEOUT_MS)) else { return };
        // A healthy leader holds a fetch for this long.
        let limit = stall.max(2 * node.config.replication().fetch_wait_max);
        let limit = u32::try_from(limit.as_millis() / TICK.as_millis()).unwrap_or(u32::MAX);
        self.added.notified().await;
        loop {
            node.os.clock.sleep(TICK).await;
            let (image, mut suspicions) = (node.image(), Vec::new());
            self.fetchers.lock().unwrap_or_else(PoisonError::into_inner).retain(|fetcher| {
                let Some(silence) = fetcher.upgrade() else { return false };
                let epoch = image.broker(silence.leader).filter(|leader| !leader.fenced).map(|leader| leader.epoch);
                suspicions.extend(silence.tick(epoch, limit));
                true
            });
            node.cluster.report_suspicions(suspicions);
        }
    }
}
