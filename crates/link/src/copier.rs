//! Copies the partitions of one link that this broker leads: finds their leaders in the source, and runs a `fetcher` for each leader.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use milena_engine::journal::Key;
use milena_engine::metadata::links::{Link, LinkedTopic};
use milena_engine::types::Monotonic;
use milena_node::runtime::peer::Address;
use milena_support::lock;
use tokio::task::{AbortHandle, JoinSet};

use super::Environment;
use super::fetcher::Fetcher;
use super::source::{Route, Source, SourceError, View, settings_of};

/// The least time between two requests for metadata.
const TICK: Duration = Duration::from_millis(200);
const ROUTES_MAX_AGE: Duration = Duration::from_secs(5);

/// What a copier shares with its fetchers.
pub(crate) struct Shared {
    pub(crate) environment: Environment,
    pub(crate) link: Link,
    pub(crate) routes: ArcSwap<BTreeMap<Key, Route>>,
    /// A fetcher has found a route to be outdated.
    pub(crate) wants_routes: AtomicBool,
    /// When the throttle allows the next fetch.
    allowed_at: Mutex<Monotonic>,
}

impl Shared {
    /// Counts fetched bytes against the link's limit, and returns when the next fetch may start.
    pub(crate) fn charge(&self, now: Monotonic, bytes: usize) -> Monotonic {
        let micros = (bytes as u64).saturating_mul(1_000_000).checked_div(self.link.spec.bytes_per_second).unwrap_or(0);
        let mut allowed_at = lock(&self.allowed_at);
        *allowed_at = now.max(*allowed_at) + Duration::from_micros(micros);
        *allowed_at
    }
}

struct Copier {
    shared: Arc<Shared>,
    source: Option<Source>,
    fetchers: BTreeMap<(i32, Address), AbortHandle>,
    tasks: JoinSet<()>,
}

/// Runs until it is dropped, which stops the fetchers too.
pub(crate) async fn run(environment: Environment, link: Link) {
    let node = Arc::clone(&environment.replicas.node);
    environment.links.observations.forget_problems(&node.image().linked_topics(&link.name));
    let shared =
        Shared { environment, link, routes: ArcSwap::default(), wants_routes: AtomicBool::new(true), allowed_at: Mutex::default() };
    let mut copier = Copier { shared: Arc::new(shared), source: None, fetchers: BTreeMap::new(), tasks: JoinSet::new() };
    let (mut generation, mut topics, mut due) = (None, Vec::new(), Monotonic::default());
    loop {
        let current = Some(node.cluster.published.generation());
        if std::mem::replace(&mut generation, current) != current {
            let shape = |topics: &[LinkedTopic]| Vec::from_iter(topics.iter().map(|it| (it.topic.id, it.topic.partitions.size())));
            let before = std::mem::replace(&mut topics, node.image().linked_topics(&copier.shared.link.name));
            copier.shared.wants_routes.fetch_or(shape(&before) != shape(&topics), Ordering::Relaxed);
        }
        let is_wanted = copier.shared.wants_routes.swap(false, Ordering::Relaxed);
        if !topics.is_empty() && (is_wanted || node.monotonic() >= due) {
            let is_complete = copier.refresh(&topics, is_wanted).await;
            due = node.monotonic() + if is_complete { ROUTES_MAX_AGE } else { TICK * 3 };
        }
        while let Some(ended) = copier.tasks.try_join_next() {
            assert!(!ended.is_err_and(|error| error.is_panic()), "a fetcher of the link panicked");
        }
        node.os.clock.sleep(TICK).await;
    }
}

impl Copier {
    /// Returns whether every partition has a route.
    async fn refresh(&mut self, topics: &[LinkedTopic], is_suspect: bool) -> bool {
        let view = self.view(topics, is_suspect).await;
        let Shared { environment, link, .. } = &*self.shared;
        let (hosted, previous) = (environment.replicas.partitions.hosted(), self.shared.routes.load_full());
        let (mut routes, mut is_complete) = (BTreeMap::new(), true);
        for (linked, index) in topics.iter().flat_map(|linked| linked.topic.partitions.keys().map(move |index| (linked, *index))) {
            let key = Key { topic: linked.topic.id, partition: index };
            let route = view.as_ref().map_err(Clone::clone).and_then(|view| view.route(linked, index));
            is_complete &= route.as_ref().err().is_none_or(|error| !error.is_temporary());
            match (route, previous.get(&key).filter(|_| view.is_err())) {
                (Ok(route), _) | (Err(_), Some(&route)) => drop(routes.insert(key, route)),
                (Err(error), None) => {
                    if let Some(partition) = hosted.by_id(key.topic).and_then(|topic| topic.led(index).ok()) {
                        environment.links.observations.note_problem(&link.name, partition, error.into());
                    }
                }
            }
        }
        self.shared.routes.store(Arc::new(routes));
        if let (Ok(view), Some(source)) = (view, &self.source) {
            self.fetchers.extract_if(.., |(id, address), _| view.brokers.get(id) != Some(address)).for_each(|(_, task)| task.abort());
            for (id, address) in view.brokers {
                let start = || Fetcher::new(Arc::clone(&self.shared), id, source.connection_to(address.clone())).run();
                self.fetchers.entry((id, address.clone())).or_insert_with(|| self.tasks.spawn(start()));
            }
        }
        is_complete
    }

    async fn view(&mut self, topics: &[LinkedTopic], is_suspect: bool) -> Result<View, SourceError> {
        let (node, link) = (&self.shared.environment.replicas.node, &self.shared.link);
        let source = match &mut self.source {
            Some(source) => source,
            None => {
                let settings = settings_of(&node.image().link_connection(&link.name));
                self.source.insert(Source::new(node, settings, Some(&link.spec.source_cluster_id)).await?)
            }
        };
        let view = source.view(Some(topics.iter().map(|linked| linked.topic.name.to_string()).collect())).await?;
        let routes = self.shared.routes.load();
        let is_news = |linked: &LinkedTopic| {
            let topic = linked.topic.id;
            linked
                .topic
                .partitions
                .keys()
                .any(|index| view.route(linked, *index).ok().as_ref() != routes.get(&Key { topic, partition: *index }))
        };
        if is_suspect && !topics.iter().any(is_news) {
            source.distrust_view();
        }
        Ok(view)
    }
}
