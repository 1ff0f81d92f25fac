//! The automatic commits of one instance.
//!
//! The positions after each response are kept as a commit that has not started. A request confirms the responses that were sent before
//! it arrived, so one of two overlapping fetches does not confirm the other. Nothing else starts a commit: neither a rebalance nor the
//! instance's expiry.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use milena_client::{Consumer, ErrorKind, TopicPartition};
use tokio::task::JoinHandle;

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
    /// The commit that started last. The consumer sends commits in order.
    running: Option<JoinHandle<()>>,
}

impl AutoCommits {
    pub(super) fn new(group: String, metrics: Arc<Metrics>) -> Self {
        Self { group, metrics, unconfirmed: VecDeque::new(), last: None, running: None }
    }

    /// `sent` is a time before the caller can have received the response.
    pub(super) fn on_response(&mut self, consumer: &Consumer, sent: Instant, has_records: bool) {
        let assignment = consumer.assignment();
        let is_recent = self.last.as_ref().is_some_and(|(at, known)| at.elapsed() < EMPTY_INTERVAL && *known == assignment);
        if has_records || !is_recent {
            self.unconfirmed.push_back((sent, Box::pin(consumer.commit())));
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
        let group = self.group.clone();
        let metrics = Arc::clone(&self.metrics);
        self.running = Some(tokio::spawn(async move {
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
        }));
    }

    /// Waits for the commits that have started, and drops the others.
    pub(super) async fn finish(&mut self) {
        self.unconfirmed.clear();
        if let Some(running) = self.running.take() {
            let _ = running.await;
        }
    }
}
