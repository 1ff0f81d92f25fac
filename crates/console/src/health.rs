//! A session's background task that samples the health model. It is separate from `monitor`, whose requests can wait for a dead broker.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use milena_admin::health::{Health, assess, collect};
use milena_client::admin::{Admin, TopicDescription};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::lock;
use crate::monitor::IDLE_TIMEOUT;
use crate::session::Session;

const INTERVAL: Duration = Duration::from_secs(3);
/// Large clusters are sampled less often.
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(100);

pub(crate) struct Sample {
    pub(crate) health: Health,
    /// The brokers that did not respond. Without an active controller, the metadata still lists them as leaders and in sync.
    pub(crate) unreachable: BTreeSet<i32>,
}

pub(crate) struct HealthMonitor {
    /// Has its own connections, so that no other request delays a probe.
    admin: Admin,
    /// `None` while the task does not run.
    last_use: Mutex<Option<Instant>>,
    sample: watch::Sender<Option<Arc<Sample>>>,
}

impl Sample {
    /// Removes the unreachable brokers from the leaders and ISRs of `topic`.
    pub(crate) fn remove_unreachable(&self, topic: &mut TopicDescription) {
        for partition in &mut topic.partitions {
            partition.leader.take_if(|leader| self.unreachable.contains(leader));
            partition.isr.retain(|replica| !self.unreachable.contains(replica));
        }
    }
}

impl HealthMonitor {
    pub(crate) fn new(admin: Admin) -> Self {
        Self { admin, last_use: Mutex::default(), sample: watch::Sender::new(None) }
    }

    /// The latest sample. Waits for the first one, so the task must be running.
    pub(crate) async fn latest(&self) -> Arc<Sample> {
        self.wait_for(|_| true).await
    }

    /// The first sample from now on, including the latest, that `accept` accepts.
    pub(crate) async fn wait_for(&self, accept: impl Fn(&Sample) -> bool) -> Arc<Sample> {
        let mut receiver = self.sample.subscribe();
        let accepted = receiver.wait_for(|sample| sample.as_deref().is_some_and(&accept)).await;
        accepted.ok().and_then(|sample| sample.clone()).expect("the sender outlives this call")
    }

    /// Drops the sample if the session is idle, and returns whether it is.
    fn stop_if_idle(&self) -> bool {
        let mut last_use = lock(&self.last_use);
        let is_idle = last_use.take_if(|last_use| last_use.elapsed() > IDLE_TIMEOUT).is_some();
        if is_idle {
            self.sample.send_replace(None);
        }
        is_idle
    }
}

/// Starts the session's task, or keeps it running. It also ends when the session does.
pub(crate) fn keep_running(session: &Arc<Session>) {
    if lock(&session.health.last_use).replace(Instant::now()).is_none() {
        tokio::spawn(run(Arc::downgrade(session)));
    }
}

/// The latest sample, for a page. Waits for the first one.
pub(crate) async fn sample(session: &Arc<Session>) -> Arc<Sample> {
    keep_running(session);
    session.health.latest().await
}

async fn run(session: Weak<Session>) {
    while let Some(session) = session.upgrade().filter(|session| !session.health.stop_if_idle()) {
        let view = collect(&session.health.admin).await;
        let unreachable = view.brokers().filter(|(_, broker)| broker.contact.has_failed()).map(|(node, _)| node.id).collect();
        session.health.sample.send_replace(Some(Arc::new(Sample { health: assess(&view), unreachable })));
        let partitions = u32::try_from(view.partitions().count()).unwrap_or(u32::MAX);
        drop((session, view));
        tokio::time::sleep(INTERVAL + INTERVAL_PER_PARTITION * partitions).await;
    }
}
