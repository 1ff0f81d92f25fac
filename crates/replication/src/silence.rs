//! Reports leaders that stop responding to this broker's fetches (`engine/metadata/suspicions`), and then tests its links to all
//! brokers until they work again (`engine/metadata/cuts`). A leader that responds on any connection is not reported.
//!
//! Time is counted in ticks of this task, not read from the clock. So a broker that was itself frozen or starved of CPU suspects nobody.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use milena_config::broker::PEER_STALL_TIMEOUT_MS;
use milena_control::cluster::NodeContext;
use milena_control::controller::stall_timeout;
use milena_engine::metadata::{Evidence, Suspicion};
use milena_engine::types::BrokerId;
use milena_support::lock;
use tokio::sync::Notify;

const TICK: Duration = Duration::from_millis(200);
/// The pause between two tests of the links.
const TEST_PAUSE: Duration = Duration::from_millis(500);

/// The fetchers of this broker.
#[derive(Debug, Default)]
pub(crate) struct Silences {
    fetchers: Mutex<Vec<Weak<Silence>>>,
    added: Notify,
    /// A fetcher has waited for half of the limit.
    overdue: Notify,
}

/// How long one fetcher has waited for its leader.
#[derive(Debug)]
pub(crate) struct Silence {
    leader: BrokerId,
    /// One more than the ticks since the first request without a response; 0 if there is none.
    ticks: AtomicU32,
    /// The ticks for which a healthy leader may wait for the object store.
    excused_ticks: u32,
    is_unreachable: AtomicBool,
    /// The ticks since the last response.
    idle_ticks: AtomicU32,
    /// The leader's broker epoch at the last tick.
    epoch: Mutex<Option<i64>>,
}

impl Silence {
    pub(crate) fn on_request(&self) {
        let _ = self.ticks.compare_exchange(0, 1, Ordering::Relaxed, Ordering::Relaxed);
    }

    pub(crate) fn set_unreachable(&self, is_unreachable: bool) {
        self.is_unreachable.store(is_unreachable, Ordering::Relaxed);
    }

    pub(crate) fn on_response(&self) {
        self.idle_ticks.store(0, Ordering::Relaxed);
        self.end();
    }

    /// The leader has responded, or there is nothing to fetch from it.
    pub(crate) fn end(&self) {
        self.ticks.store(0, Ordering::Relaxed);
        self.is_unreachable.store(false, Ordering::Relaxed);
    }

    /// `epoch` is `None` while the leader is fenced. A wait for one incarnation says nothing about the next.
    fn tick(&self, epoch: Option<i64>, limit: u32) -> Option<Suspicion> {
        let is_same = std::mem::replace(&mut *lock(&self.epoch), epoch) == epoch && epoch.is_some();
        let next = |ticks: u32| (ticks > 0).then_some(if is_same { ticks.saturating_add(1) } else { 1 });
        let ticks = self.ticks.try_update(Ordering::Relaxed, Ordering::Relaxed, next).ok()?;
        let evidence = if self.is_unreachable.load(Ordering::Relaxed) { Evidence::Unreachable } else { Evidence::Silent };
        (is_same && ticks.saturating_sub(self.excused_ticks) >= limit).then_some((self.leader, epoch?, evidence))
    }
}

impl Silences {
    /// Watches a fetcher until it drops the result. Its leader may take `excused` longer to respond.
    pub(crate) fn watch(&self, leader: BrokerId, excused: Duration) -> Arc<Silence> {
        let silence = Arc::new(Silence {
            leader,
            ticks: AtomicU32::new(0),
            excused_ticks: u32::try_from(excused.as_millis().div_ceil(TICK.as_millis())).unwrap_or(u32::MAX),
            is_unreachable: AtomicBool::new(false),
            idle_ticks: AtomicU32::new(u32::MAX),
            epoch: Mutex::default(),
        });
        lock(&self.fetchers).push(Arc::downgrade(&silence));
        self.added.notify_one();
        silence
    }

    /// Sets no timer before the first fetcher starts.
    pub(crate) async fn report(self: Arc<Self>, node: Arc<NodeContext>) {
        let Some(stall) = stall_timeout(node.config.settings.get(PEER_STALL_TIMEOUT_MS)) else { return };
        // A healthy leader holds a fetch for this long.
        let limit = stall.max(2 * node.config.replication().fetch_wait_max);
        let limit = u32::try_from(limit.as_millis() / TICK.as_millis()).unwrap_or(u32::MAX);
        self.added.notified().await;
        tokio::join!(self.count_ticks(&node, limit), Box::pin(self.test_links(&node, limit)));
    }

    async fn test_links(&self, node: &NodeContext, limit: u32) {
        let mut before = Vec::new();
        loop {
            if before.is_empty() {
                self.overdue.notified().await;
            }
            let mut cuts = node.cluster.test_broker_links(&node.image(), |broker| !broker.fenced).await;
            // An established connection may work although new ones fail, as during an outage of the DNS.
            cuts.retain(|(link, _)| !self.is_responding(BrokerId(link.node), limit / 2));
            for (link, _) in cuts.iter().filter(|(link, _)| !before.contains(&link.node)) {
                tracing::warn!(broker = link.node, address = link.address, reason = link.reason, "broker_unreachable");
            }
            before = cuts.iter().map(|(link, _)| link.node).collect();
            node.cluster.report_cuts(cuts);
            node.os.clock.sleep(TEST_PAUSE).await;
        }
    }

    fn is_responding(&self, leader: BrokerId, ticks: u32) -> bool {
        let fetchers = lock(&self.fetchers);
        fetchers.iter().filter_map(Weak::upgrade).any(|it| it.leader == leader && it.idle_ticks.load(Ordering::Relaxed) <= ticks)
    }

    async fn count_ticks(&self, node: &NodeContext, limit: u32) {
        loop {
            node.os.clock.sleep(TICK).await;
            let (image, mut suspicions) = (node.image(), Vec::new());
            lock(&self.fetchers).retain(|fetcher| {
                let Some(silence) = fetcher.upgrade() else { return false };
                let epoch = image.broker(silence.leader).filter(|leader| !leader.fenced).map(|leader| leader.epoch);
                suspicions.extend(silence.tick(epoch, limit));
                let _ = silence.idle_ticks.try_update(Ordering::Relaxed, Ordering::Relaxed, |ticks| ticks.checked_add(1));
                if silence.ticks.load(Ordering::Relaxed).saturating_sub(silence.excused_ticks) > limit / 2 + 1 {
                    self.overdue.notify_one();
                }
                true
            });
            // The fetcher that suspects a leader has itself been idle for longer than this.
            suspicions.retain(|(leader, ..)| !self.is_responding(*leader, limit.saturating_sub(2)));
            node.cluster.report_suspicions(suspicions);
        }
    }
}
