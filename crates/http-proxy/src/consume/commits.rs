//! The automatic commits of one instance.
//!
//! The positions after each response are kept as a commit that has not started. A request confirms the responses that were sent before
//! it arrived, so one of two overlapping fetches does not confirm the other. Nothing else commits a record: neither a rebalance nor the
//! instance's expiry.
//!
//! The position at which the instance starts a partition covers no record, and is committed at once. Without that commit, the partition's
//! next owner would apply `auto.offset.reset` again, and skip the records that have arrived meanwhile.

use std::collections::{BTreeSet, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use milena_client::{CommittedOffset, Consumer, ConsumerRecord, ErrorKind, TopicPartition};
use milena_support::ByInsert;
use tokio::task::JoinSet;

use crate::failure::is_rebalance;
use crate::metrics::{self, Metrics};

/// Empty responses are committed this often. Their positions matter to a new group that starts at the end of a topic.
const EMPTY_INTERVAL: Duration = Duration::from_secs(5);

type Commit = Pin<Box<dyn Future<Output = milena_client::Result<()>> + Send>>;

pub(super) struct AutoCommits {
    group: String,
    metrics: Arc<Metrics>,
    /// Oldest first, each with the time of its response.
    unconfirmed: VecDeque<(Instant, Commit)>,
    /// The time and the assignment of the last entry.
    last: Option<(Instant, Vec<TopicPartition>)>,
    /// The assigned partitions whose starting position has had its commit.
    started: BTreeSet<TopicPartition>,
    running: JoinSet<()>,
}

impl AutoCommits {
    pub(super) fn new(group: String, metrics: Arc<Metrics>) -> Self {
        Self { group, metrics, unconfirmed: VecDeque::new(), last: None, started: BTreeSet::new(), running: JoinSet::new() }
    }

    /// Commits the starting positions of the newly assigned partitions. `polled` has the records of the poll that has just ended.
    pub(super) fn on_poll(&mut self, consumer: &Consumer, polled: &[ConsumerRecord]) {
        let assignment = BTreeSet::by_insert(consumer.assignment());
        self.started.retain(|partition| assignment.contains(partition));
        let mut starts = Vec::new();
        for partition in assignment.difference(&self.started) {
            let start = match polled.iter().find(|record| record.topic_partition() == partition) {
                Some(first) => Some(first.offset()),
                // A position that is not known yet is committed after a later poll, which also reports a failed lookup.
                None => known_position(consumer, partition),
            };
            starts.extend(start.map(|offset| (partition.clone(), CommittedOffset::new(offset))));
        }
        if !starts.is_empty() {
            self.started.extend(starts.iter().map(|(partition, _)| partition.clone()));
            self.start(Box::pin(consumer.commit_offsets(starts)));
        }
    }

    /// Whether [`on_poll`](Self::on_poll) has yet to commit the starting position of an assigned partition.
    pub(super) fn lacks_starts(&self, consumer: &Consumer) -> bool {
        consumer.assignment().iter().any(|partition| !self.started.contains(partition))
    }

    /// `sent` is a time before the caller can have received the response.
    pub(super) fn on_response(&mut self, consumer: &Consumer, sent: Instant, has_records: bool) {
        let assignment = consumer.assignment();
        let is_recent = self.last.as_ref().is_some_and(|(at, known)| at.elapsed() < EMPTY_INTERVAL && *known == assignment);
        if has_records || !is_recent {
            self.unconfirmed.push_back((sent, Box::pin(consumer.commit_kept())));
            self.last = Some((sent, assignment));
        }
    }

    /// The earlier positions may lie after records that the caller wants to read again.
    pub(super) fn on_seek(&mut self, consumer: &Consumer) {
        self.unconfirmed.clear();
        self.on_response(consumer, Instant::now(), true);
    }

    /// Starts the commit for the responses that were sent before `arrived`.
    pub(super) fn confirm(&mut self, arrived: Instant) {
        let count = self.unconfirmed.iter().take_while(|(sent, _)| *sent < arrived).count();
        let Some((_, commit)) = self.unconfirmed.drain(..count).next_back() else { return };
        self.start(commit);
    }

    fn start(&mut self, commit: Commit) {
        while self.running.try_join_next().is_some() {}
        let group = self.group.clone();
        let metrics = Arc::clone(&self.metrics);
        self.running.spawn(async move {
            match commit.await {
                Ok(()) => {}
                Err(error) if is_rebalance(&error) || error.kind() == ErrorKind::InvalidState => {
                    tracing::debug!(?group, %error, "http_proxy_commit_overtaken");
                }
                Err(error) => {
                    metrics::add(&metrics.commit_failures, 1);
                    tracing::warn!(?group, %error, "http_proxy_commit_failed");
                }
            }
        });
    }

    /// Waits for the commits that have started, and drops the others.
    pub(super) async fn finish(&mut self) {
        self.unconfirmed.clear();
        while self.running.join_next().await.is_some() {}
    }
}

fn known_position(consumer: &Consumer, partition: &TopicPartition) -> Option<i64> {
    match pin!(consumer.position(partition)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(position) => position.ok(),
        Poll::Pending => None,
    }
}
