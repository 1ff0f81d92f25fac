//! Non-blocking access to connections and metadata, for the event loops of the producer and the consumer.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Cluster, Lane, Metadata, Node, Query, Target};
use crate::backoff::{Backoff, deadline_after};
use crate::connection::Connection;
use crate::{Error, Result};

/// Connects and refreshes metadata in the background. Dropping it cancels both.
#[derive(Debug)]
pub(crate) struct Router {
    cluster: Cluster,
    tasks: JoinSet<Finished>,
    /// By node ID; `None` while connecting.
    links: BTreeMap<i32, Option<Connection>>,
    refreshing: bool,
    demand: Demand,
    backoff: Backoff,
    not_before: Instant,
    expires_at: Instant,
}

/// How soon metadata is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Demand {
    /// After `metadata.max.age.ms`.
    Periodic,
    /// After a back-off, because the cache is wrong or incomplete.
    Stale,
    /// At once, because a topic was added.
    NewTopic,
}

#[derive(Debug)]
pub(crate) enum Routed {
    Metadata(Result<Arc<Metadata>>),
    Connected,
    ConnectFailed(i32, Error),
}

#[derive(Debug)]
enum Finished {
    Refresh(Result<Arc<Metadata>>),
    Connect(i32, Result<Connection>),
}

impl Router {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            tasks: JoinSet::new(),
            links: BTreeMap::new(),
            refreshing: false,
            demand: Demand::Periodic,
            backoff: cluster.backoff(),
            not_before: Instant::now(),
            expires_at: deadline_after(cluster.config().metadata_max_age),
            cluster,
        }
    }

    /// The open data connection to `node`. Without one, starts connecting and reports the result through [`next`](Self::next).
    pub(crate) fn connection(&mut self, node: &Node) -> Option<&Connection> {
        if self.links.get(&node.id).is_none_or(|link| link.as_ref().is_some_and(|connection| !connection.is_open())) {
            // With `acks=0`, closing the connection is how a broker says that it is no longer the leader.
            if self.links.insert(node.id, None).is_some() {
                self.demand(Demand::Stale);
            }
            let (cluster, id, target) = (self.cluster.clone(), node.id, Target::Address(node.address()));
            self.tasks.spawn(async move { Finished::Connect(id, cluster.connection_on(&target, Lane::Data).await) });
        }
        self.links.get(&node.id)?.as_ref()
    }

    /// Closes the data connection to `node`, whose requests then fail. Unlike a lost connection, that says nothing about the metadata.
    pub(crate) fn abandon(&mut self, node: i32) {
        if let Some(Some(connection)) = self.links.get(&node) {
            self.cluster.0.pool.close(connection.address(), Lane::Data);
            self.links.remove(&node);
        }
    }

    pub(crate) fn demand(&mut self, demand: Demand) {
        self.demand = self.demand.max(demand);
    }

    /// Starts a refresh with `query` if one is due. Returns when to call again, or `None` while a refresh runs.
    pub(crate) fn maintain(&mut self, now: Instant, query: impl FnOnce() -> Query) -> Option<Instant> {
        let due = match self.demand {
            _ if self.refreshing => return None,
            Demand::Periodic => self.expires_at.max(self.not_before),
            Demand::Stale => self.not_before,
            Demand::NewTopic => now,
        };
        if due > now {
            return Some(due);
        }
        if self.demand != Demand::Stale || now.saturating_duration_since(self.not_before) > self.cluster.config().retry_backoff_max {
            self.backoff.reset();
        }
        let query = Query { second_opinion: self.backoff.failures() > 0, ..query() };
        let cluster = self.cluster.clone();
        self.tasks.spawn(async move { Finished::Refresh(cluster.refresh(&query).await) });
        (self.refreshing, self.demand) = (true, Demand::Periodic);
        None
    }

    /// Waits for a background task to finish. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Routed {
        match self.tasks.join_next().await {
            Some(Ok(Finished::Refresh(result))) => {
                self.refreshing = false;
                self.not_before = self.backoff.next_attempt();
                self.expires_at = deadline_after(self.cluster.config().metadata_max_age);
                match &result {
                    Ok(metadata) => self.close_moved(metadata),
                    Err(_) => self.demand(Demand::Stale),
                }
                Routed::Metadata(result)
            }
            Some(Ok(Finished::Connect(id, Ok(connection)))) => {
                self.links.insert(id, Some(connection));
                Routed::Connected
            }
            Some(Ok(Finished::Connect(id, Err(error)))) => {
                self.links.remove(&id);
                self.demand(Demand::Stale);
                Routed::ConnectFailed(id, error)
            }
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Some(Err(_)) | None => std::future::pending().await,
        }
    }

    /// Closes the connections to nodes that now advertise another address.
    fn close_moved(&self, metadata: &Metadata) {
        for (id, connection) in self.links.iter().filter_map(|(id, link)| Some((id, link.as_ref()?))) {
            if metadata.nodes.get(id).is_some_and(|node| node.address() != connection.address()) {
                connection.close();
            }
        }
    }
}

/// The earliest of several optional deadlines.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct WakeAt(Option<Instant>);

impl WakeAt {
    pub(crate) fn include(&mut self, deadline: impl Into<Option<Instant>>) {
        self.0 = self.0.into_iter().chain(deadline.into()).min();
    }

    pub(crate) async fn sleep(self) {
        match self.0 {
            Some(deadline) => tokio::time::sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    }
}
