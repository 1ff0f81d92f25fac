//! A session's background task that samples the health model. It is separate from `monitor`, whose requests can wait for a dead broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use milena_admin::health::{Health, RegistryHealth, Status, assess, poll, registry_urls};
use milena_client::TopicPartition;
use milena_client::admin::{Admin, TopicDescription};
use milena_schema::client::RegistryClient;
use milena_support::CollectByInsert;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::lock;
use crate::monitor::IDLE_TIMEOUT;
use crate::session::Session;

const INTERVAL: Duration = Duration::from_secs(3);
/// Above the time after which a registry that cannot read its topic says why.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(6);
/// Large clusters are sampled less often.
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(100);

pub(crate) struct Sample {
    pub(crate) health: Health,
    /// The brokers that did not respond. Without an active controller, the metadata still lists them as leaders and in sync.
    pub(crate) unreachable: BTreeSet<i32>,
    /// The new replicas of each partition that is moving.
    pub(crate) adding: BTreeMap<TopicPartition, Vec<i32>>,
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

    /// Removes the replicas that a move is still filling, which are no sign of a fault.
    pub(crate) fn remove_unfinished(&self, topic: &mut TopicDescription) {
        for partition in &mut topic.partitions {
            if let Some(adding) = self.adding.get(&TopicPartition::new(topic.name.as_str(), partition.index)) {
                partition.replicas.retain(|replica| partition.isr.contains(replica) || !adding.contains(replica));
            }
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

/// Asks the console's registry, or else those in the brokers. A registry that hangs is asked once, and does not delay later samples.
#[derive(Default)]
struct Registries {
    asking: Option<tokio::task::JoinHandle<Vec<RegistryHealth>>>,
}

impl Registries {
    async fn check(&mut self, session: &Session) -> Vec<RegistryHealth> {
        let mut limit = Duration::ZERO;
        if self.asking.is_none() {
            let own = session.registry();
            let urls = if own.is_some() { Vec::new() } else { registry_urls(&session.health.admin).await };
            self.asking = Some(tokio::task::spawn_blocking(move || ask(own, &urls)));
            limit = REGISTRY_TIMEOUT;
        }
        match tokio::time::timeout(limit, self.asking.as_mut().expect("it was set above")).await {
            Ok(asked) => {
                self.asking = None;
                asked.unwrap_or_default()
            }
            Err(_) => vec![RegistryHealth::new("check".to_owned(), Some(false), format!("no response within {REGISTRY_TIMEOUT:?}"))],
        }
    }
}

fn ask(own: Option<RegistryClient>, urls: &[String]) -> Vec<RegistryHealth> {
    let is_named = own.is_some();
    let clients = own.into_iter().chain(urls.iter().filter_map(|url| RegistryClient::new(url).ok()));
    let describe = |(url, health): (String, milena_schema::client::Health)| {
        let (is_ready, detail) = health.verdict(is_named);
        RegistryHealth::new(url, is_ready, detail)
    };
    clients.flat_map(|client| client.health(is_named)).map(describe).collect()
}

async fn run(session: Weak<Session>) {
    let mut registries = Registries::default();
    while let Some(session) = session.upgrade().filter(|session| !session.health.stop_if_idle()) {
        let view = poll(&session.health.admin).await;
        let unreachable = view.brokers().filter(|(_, broker)| broker.contact.has_failed()).map(|(node, _)| node.id).collect_by_insert();
        let mut health = assess(&view);
        // As in `cluster status`: a broker that is down would delay the search for registries, and is a problem already.
        if health.status == Status::Healthy {
            health.add_registries(&registries.check(&session).await);
        }
        let moving = view.partitions().filter(|(_, partition)| partition.is_reassigning());
        let adding = moving.map(|(topic, it)| (TopicPartition::new(topic.name.as_str(), it.index), it.adding.clone())).collect_by_insert();
        session.health.sample.send_replace(Some(Arc::new(Sample { health, unreachable, adding })));
        let partitions = u32::try_from(view.partitions().count()).unwrap_or(u32::MAX);
        drop((session, view));
        tokio::time::sleep(INTERVAL + INTERVAL_PER_PARTITION * partitions).await;
    }
}
