//! Cluster links: copying another cluster's partitions with the same offsets, and making the copies writable.
//!
//! Each broker runs a `copier` per active link for the partitions that it leads. The live broker with the lowest ID also runs each link's
//! `driver`, which copies everything but records, and performs promotion and failover. A driver keeps no state that its successor needs.
//!
//! Not here: the decisions of the controller (`engine/metadata/links`), of the driver (`engine/link`) and of a copy (`engine/replica/link`).
//!
//! Reading order: this file, `source`, `lookup`, `copier`, `fetcher`, `observations`; then `nodes`, `driver`, `survey`, `integrity`,
//! `settings`, `users`, `source_groups`, `groups`, `conflicts`, `transactions`, `losses`, `overdue`, `fence`, `cutover`, `commands`.

pub(crate) mod commands;
mod conflicts;
mod copier;
mod cutover;
pub mod driver;
mod fence;
mod fetcher;
mod group_upkeep;
mod groups;
mod held_back;
mod integrity;
mod lookup;
mod losses;
pub mod nodes;
pub mod observations;
mod overdue;
mod settings;
pub mod source;
mod source_groups;
mod survey;
mod transactions;
mod users;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_engine::metadata::Image;
use milena_engine::metadata::links::{Link, LinkState};
use milena_engine::types::BrokerId;
use milena_node::runtime::Compiled;
use milena_storage::replica::Replicas;
use milena_support::CollectByInsert;
use milena_support::lock;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};

use self::driver::{Driver, Handle};
use self::nodes::LocalNode;
use self::observations::Observations;

/// This broker's part in all links.
#[derive(Debug, Default)]
pub struct Links {
    pub observations: Observations,
    /// Counts the groups and offsets that clients have deleted here, which a link then copies again.
    pub group_deletions: std::sync::atomic::AtomicU64,
    /// Empty unless this broker coordinates links.
    drivers: Mutex<BTreeMap<String, Arc<Handle>>>,
    changed: Notify,
}

/// What the tasks of a link share.
#[derive(Clone)]
pub struct Environment {
    pub replicas: Arc<Replicas>,
    pub links: Arc<Links>,
    pub local: LocalNode,
    pub has_authorizer: bool,
    pub allows_without_acl: bool,
}

impl Links {
    pub fn on_group_deleted(&self) {
        self.group_deletions.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    }

    /// Call it after each publication of the metadata.
    pub fn follow(&self, image: &Image) {
        if image.has_been_linked() {
            self.changed.notify_one();
        }
    }

    fn drivers(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Handle>>> {
        lock(&self.drivers)
    }
}

/// Starts and stops the copiers and drivers as the metadata changes. Dropping it stops them.
#[inline(never)]
pub fn run(environment: Environment) -> Compiled<'static, ()> {
    Box::pin(follow_links(environment))
}

async fn follow_links(environment: Environment) {
    let (node, links) = (&environment.replicas.node, &environment.links);
    let (mut tasks, mut copiers, mut drivers) = (JoinSet::new(), BTreeMap::new(), BTreeMap::new());
    loop {
        let image = node.image();
        let all = image.links();
        // A new generation may have other credentials or another limit.
        let copying = all.iter().filter(|link| link.state == LinkState::Active).map(|link| ((link.name.clone(), link.generation), link));
        reconcile(&mut copiers, copying, |link| tasks.spawn(copier::run(environment.clone(), link.clone())));
        let driven = all.iter().filter(|_| coordinator(&image) == Some(node.id())).map(|link| (link.name.clone(), link));
        reconcile(&mut drivers, driven, |link| {
            let (driver, handle) = Driver::new(environment.clone(), &link.name);
            links.drivers().insert(link.name.clone(), handle);
            tasks.spawn(driver.run())
        });
        links.drivers().retain(|name, _| drivers.contains_key(name));
        links.observations.forget_unlinked(&image);
        tokio::select! {
            biased;
            Some(ended) = tasks.join_next() => {
                if ended.is_err_and(|error| error.is_panic()) {
                    node.stopping.fail("a cluster link's task panicked".to_owned());
                }
            }
            () = links.changed.notified() => {}
        }
    }
}

/// Makes `running` hold one task for each key of `wanted`.
fn reconcile<'a, K: Ord>(
    running: &mut BTreeMap<K, AbortHandle>,
    wanted: impl Iterator<Item = (K, &'a Link)>,
    mut start: impl FnMut(&Link) -> AbortHandle,
) {
    let wanted: BTreeMap<K, &Link> = wanted.collect_by_insert();
    running.extract_if(.., |key, _| !wanted.contains_key(key)).for_each(|(_, task)| task.abort());
    for (key, link) in wanted {
        running.entry(key).or_insert_with(|| start(link));
    }
}

/// The broker that drives all links.
fn coordinator(image: &Image) -> Option<BrokerId> {
    image.brokers().map(|broker| broker.id).find(|id| image.is_live(*id))
}
