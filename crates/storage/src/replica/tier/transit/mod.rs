//! Writes a leader's responses to the object store, and reads them for a follower. `engine/replica/transit` has the rules.
//!
//! Not here: copying a response (`api/reply/stored`), applying it (`replication/fetcher`), and deleting the objects
//! (`maintenance/tiering/sweep`).

mod parcel;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::try_join_all;
use milena_config::broker::REPLICATION_STORE_INTERVAL_MS;
use milena_config::tiering::replicates_through_store;
use milena_engine::metadata::Image;
use milena_engine::planted::Planted;
use milena_engine::replica::transit::{BREAK_EVEN_BYTES, DEADLINE, Key, Outage, Part, RESPONSE_BYTES_MAX, Reference};
use milena_node::observability::metrics::racks::Operation;
use milena_os::store::StoreError;
use milena_support::Limiter;
use tokio::sync::Notify;

pub use self::parcel::Parcel;
use super::{Tier, lock};
use crate::replica::Replicas;
use crate::replica::partition::Partition;

/// This many of the largest responses fit into the memory for copies.
const RESPONSES_IN_MEMORY: usize = 3;

/// The state of the route on this broker.
#[derive(Debug, Default)]
pub(crate) struct Transit {
    /// The last periodic check has confirmed that this cluster owns the prefix.
    is_owner: AtomicBool,
    outages: Mutex<BTreeMap<Operation, (Outage, TransitError)>>,
    /// Limits the log lines about single failures.
    interruptions: Limiter<5>,
    /// A topic has the route, so objects may appear.
    pub(crate) in_use: Notify,
}

/// Why a response did not go through the store.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TransitError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the store takes longer than {DEADLINE:?}")]
    TimedOut,
    #[error("object {0} is corrupt")]
    Corrupt(String),
    #[error("no request memory is free; raise milena.request.memory.bytes")]
    NoMemory,
    #[error("the broker cannot confirm that its cluster owns the store; the finding tier_failing has the cause")]
    NotOwner,
}

impl Transit {
    pub(crate) fn set_owner(&self, is_owner: bool) {
        self.is_owner.store(is_owner, Ordering::Relaxed);
    }

    pub(crate) fn is_owner(&self) -> bool {
        self.is_owner.load(Ordering::Relaxed)
    }
}

impl Tier {
    /// The least time between two fetches that ask for the route.
    pub fn transit_interval(&self) -> Duration {
        Duration::from_millis(self.option(REPLICATION_STORE_INTERVAL_MS).unsigned_abs().into())
    }

    /// The most bytes of records in a response that may go through the store.
    pub fn transit_bytes_max(&self) -> i32 {
        let fitting = self.node.admission.share_of_copies() / RESPONSES_IN_MEMORY;
        i32::try_from(fitting).unwrap_or(i32::MAX).min(RESPONSE_BYTES_MAX)
    }

    /// Whether the requests for a response of `bytes` cost less than sending it directly.
    pub fn is_worth_transit(&self, bytes: usize) -> bool {
        bytes >= BREAK_EVEN_BYTES || !self.store.bills_requests()
    }

    /// An empty parcel for a leader's response, if the memory is free now.
    pub fn new_parcel(&self, capacity: usize) -> Option<Parcel> {
        let parcel = Parcel::new(&self.node.admission, capacity);
        if parcel.is_none() {
            self.note_transit(Operation::Put, Some(&TransitError::NoMemory));
        }
        parcel
    }

    /// Writes a response to the store. After a failure, `parcel` still has its bytes.
    pub async fn put_response(&self, parcel: &mut Parcel) -> Result<Reference, TransitError> {
        let result = if self.transit.is_owner() { self.put_parts(parcel).await } else { Err(TransitError::NotOwner) };
        self.note_transit(Operation::Put, result.as_ref().err());
        result
    }

    async fn put_parts(&self, parcel: &mut Parcel) -> Result<Reference, TransitError> {
        let node = &self.node;
        let mut key = Key::default();
        if !Planted::ReuseTransitKey.is_on() {
            node.os.entropy.fill(&mut key);
        }
        let length = u32::try_from(parcel.length()).expect("a response is below 2 GiB");
        let reference = Reference::new(node.now().wall, node.id(), node.os.entropy.next_u64(), length, key);
        let mut sealed = Vec::new();
        for (number, bytes) in parcel.take_parts().into_iter().enumerate() {
            sealed.push(parcel.seal(&key, number, bytes));
            tokio::task::yield_now().await;
        }
        let put = |part: Part| {
            let bytes = sealed[part.number].clone();
            async move { Ok(self.store.put(&part.name, bytes).await?) }
        };
        let Err(error) = self.transfer(Operation::Put, reference.parts().map(put).collect()).await else { return Ok(reference) };
        // Decrypting after a rare failure saves a second copy of every response.
        for (number, bytes) in sealed.into_iter().enumerate() {
            parcel.parts.push(parcel::open(&key, number, bytes).expect("the part was sealed above"));
            tokio::task::yield_now().await;
        }
        Err(error)
    }

    /// Reads the response that `reference` stands for.
    pub async fn get_response(&self, reference: &Reference) -> Result<Parcel, TransitError> {
        let result = self.get_parts(reference).await;
        self.note_transit(Operation::Get, result.as_ref().err());
        result
    }

    async fn get_parts(&self, reference: &Reference) -> Result<Parcel, TransitError> {
        let mut parcel = Parcel::new(&self.node.admission, reference.length()).ok_or(TransitError::NoMemory)?;
        let get = |part: Part| async move {
            // The range bounds the memory, whatever has replaced the object.
            let sealed = self.store.get(&part.name, Some(0..(part.length + parcel::TAG_BYTES) as u64)).await?;
            parcel::open(reference.key(), part.number, sealed).ok_or_else(|| TransitError::Corrupt(self.store.full_name(&part.name)))
        };
        parcel.parts = self.transfer(Operation::Get, reference.parts().map(get).collect()).await?;
        Ok(parcel)
    }

    /// Sends `requests` concurrently, and cancels all of them at the first failure or at the deadline.
    async fn transfer<T>(
        &self,
        operation: Operation,
        requests: Vec<impl Future<Output = Result<T, TransitError>>>,
    ) -> Result<Vec<T>, TransitError> {
        self.node.metrics.replication_store_requests.of(operation).add(requests.len() as u64);
        self.node.os.clock.timeout(DEADLINE, try_join_all(requests)).await.ok_or(TransitError::TimedOut)?
    }

    /// Records a failure or a success.
    pub(crate) fn note_transit(&self, operation: Operation, failure: Option<&TransitError>) {
        let mut outages = lock(&self.transit.outages);
        let before = outages.remove(&operation).map(|(outage, _)| outage);
        let Some(error) = failure else { return };
        let now = self.node.monotonic();
        let outage = Outage::after_failure(before, now);
        outages.insert(operation, (outage, error.clone()));
        drop(outages);
        self.node.metrics.replication_store_failures.of(operation).increment();
        if outage.is_reported(now) && !before.is_some_and(|before| before.is_reported(now)) {
            tracing::warn!(operation = operation.name(), %error, "store_route_failing");
        } else if before.is_none()
            && !matches!(error, TransitError::NoMemory)
            && self.transit.interruptions.admit_at(now.0, operation.name()).is_some()
        {
            tracing::info!(operation = operation.name(), %error, "store_route_interrupted");
        }
    }
}

fn has_route(image: &Image, topic: &str) -> bool {
    image.topic_configs(topic).is_some_and(|overrides| replicates_through_store(overrides))
}

/// Whether any topic of the cluster has the route.
pub(crate) fn is_route_in_use(image: &Image) -> bool {
    image.topics_with_held().any(|topic| has_route(image, &topic.name))
}

impl Replicas {
    /// Applies the `milena.replication.route` of `topic` to its `partitions`.
    pub(crate) fn set_route<'a>(&self, image: &Image, topic: &str, partitions: impl IntoIterator<Item = &'a Arc<Partition>>) {
        let has_route = has_route(image, topic);
        let mut has_changed = false;
        for partition in partitions {
            has_changed |= partition.set_store_route(has_route);
        }
        if has_changed {
            self.replication.route_changed.notify_one();
        }
        if let Some(tier) = self.tier.as_ref().filter(|_| has_route) {
            tier.transit.in_use.notify_one();
        }
    }

    /// What the operator should know about the route.
    pub fn store_route_problem(&self) -> Option<String> {
        let Some(tier) = &self.tier else {
            let hosted = self.partitions.hosted();
            let topic = hosted.topics().find(|topic| topic.partitions().next().is_some_and(|partition| partition.has_store_route()))?;
            return Some(format!("topic {} has the route, but the broker lacks remote.log.storage.system.enable=true", topic.name));
        };
        let now = self.node.monotonic();
        let outages = lock(&tier.transit.outages);
        let (operation, (_, error)) = outages.iter().find(|(_, (outage, _))| outage.is_reported(now))?;
        Some(format!("no attempt to {} its objects has succeeded for five minutes: {error}", operation.name()))
    }
}
