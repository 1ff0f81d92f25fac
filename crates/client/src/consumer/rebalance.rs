//! Rebalance callbacks. The group task posts a notice, and the application's next poll runs the callback and acknowledges it.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use milena_support::CollectByInsert;
use tokio::sync::oneshot;

use super::state::Partition;
use super::{CommittedOffset, GroupMetadata, SeekTo, Shared};
use crate::{Result, TopicPartition, lock};

/// What happened to the partitions of a [`Rebalance`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RebalanceKind {
    /// They were added; the list may be empty. None of their records is returned before the callback has finished.
    Assigned,
    /// They are about to go to another member, which waits for the callback. This is the last chance to commit.
    Revoked,
    /// The consumer was removed from the group, and another member may already own them. Commits fail.
    Lost,
}

/// The argument of the callback given to [`Consumer::on_rebalance`](crate::Consumer::on_rebalance). Its methods work like the
/// consumer's.
#[derive(Debug)]
pub struct Rebalance {
    kind: RebalanceKind,
    partitions: Vec<TopicPartition>,
    shared: Arc<Shared>,
}

impl Rebalance {
    pub fn kind(&self) -> RebalanceKind {
        self.kind
    }

    /// The partitions that changed, in order.
    pub fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    pub fn seek(&self, partition: &TopicPartition, to: SeekTo) -> Result<()> {
        self.shared.seek(partition, to)
    }

    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.shared.pause(partitions)
    }

    pub async fn position(&self, partition: &TopicPartition) -> Result<i64> {
        self.shared.position(partition).await
    }

    /// Commits the positions of all partitions, including those being revoked.
    pub async fn commit(&self) -> Result<()> {
        let commit = lock(&self.shared.state).commit_positions(|name, state| self.covers(name, state));
        self.shared.commit(commit, self.shared.cluster.deadline()).await
    }

    /// The positions of all partitions, including those being revoked. It is empty for [`RebalanceKind::Lost`].
    pub fn positions(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let state = lock(&self.shared.state);
        // The membership can also end while this callback runs. Leaving those positions out would let a transaction commit without them.
        let mut positions = state.lost_positions.clone();
        positions.extend(state.positions(|name, state| self.covers(name, state)));
        positions
    }

    pub fn group_metadata(&self) -> Result<GroupMetadata> {
        self.shared.group_metadata()
    }

    pub async fn commit_offsets(&self, offsets: impl IntoIterator<Item = (TopicPartition, CommittedOffset)>) -> Result<()> {
        let offsets = offsets.into_iter().collect_by_insert();
        let commit = lock(&self.shared.state).commit_of(offsets);
        self.shared.commit(commit, self.shared.cluster.deadline()).await
    }

    fn covers(&self, name: &TopicPartition, partition: &Partition) -> bool {
        !partition.released || self.partitions.binary_search(name).is_ok()
    }
}

#[derive(Debug)]
pub(super) struct Notice {
    pub(super) kind: RebalanceKind,
    pub(super) partitions: Vec<TopicPartition>,
    /// Dropped when the callback has finished.
    pub(super) done: oneshot::Sender<()>,
}

pub(super) type Running = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// The application's callback. A running one is stored here, so cancelling a poll only suspends it.
#[derive(Default)]
pub(super) struct Listener {
    pub(super) callback: Option<Box<dyn FnMut(Rebalance) -> Running + Send>>,
    running: Option<(Running, oneshot::Sender<()>)>,
    /// The partitions that the application was told it has. Only these are reported as revoked or lost, and only once.
    announced: BTreeSet<TopicPartition>,
}

impl Listener {
    pub(super) fn start(&mut self, Notice { kind, mut partitions, done }: Notice, shared: &Arc<Shared>) {
        if kind == RebalanceKind::Assigned {
            self.announced.extend(partitions.iter().cloned());
        } else {
            partitions.retain(|partition| self.announced.remove(partition));
        }
        if let Some(callback) = self.callback.as_mut().filter(|_| kind == RebalanceKind::Assigned || !partitions.is_empty()) {
            self.running = Some((callback(Rebalance { kind, partitions, shared: shared.clone() }), done));
        }
    }

    /// Drives the running callback, if there is one. The rebalance continues even if it fails.
    #[inline]
    pub(super) fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        let Some((running, _)) = &mut self.running else { return Poll::Ready(Ok(())) };
        let result = ready!(running.as_mut().poll(context));
        self.running = None;
        Poll::Ready(result)
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("announced", &self.announced).finish_non_exhaustive()
    }
}
