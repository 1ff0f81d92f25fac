//! Membership of a share group. An assignment applies at once, because members do not hand partitions over to each other.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use milena_support::CollectByInsert;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::state::{Key, Shared};
use crate::backoff::{Backoff, deadline_after};
use crate::cluster::{Lane, Route, Target};
use crate::{Error, Result, lock};

const LEAVE_EPOCH: i32 = -1;
/// A third of the default session timeout, which leaves time to try another coordinator.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);
/// A member that cannot leave in this time expires with its session.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Member {
    shared: Arc<Shared>,
    topics: watch::Receiver<Vec<String>>,
    /// 0 until the coordinator has accepted this member.
    epoch: i32,
    /// Whether a heartbeat may have reached a coordinator since the last leave.
    known: bool,
    /// The subscription that the coordinator is known to have.
    confirmed: Option<Vec<String>>,
    /// When the first of the current run of failures happened, or the last report of them.
    failing_since: Option<Instant>,
    backoff: Backoff,
    /// Heartbeats since the subscription was sent. The first assignment often needs a few.
    heartbeats: u32,
}

impl Member {
    pub(super) fn new(shared: Arc<Shared>, topics: watch::Receiver<Vec<String>>) -> Self {
        Self {
            backoff: shared.cluster.backoff(),
            shared,
            topics,
            epoch: 0,
            known: false,
            confirmed: None,
            failing_since: None,
            heartbeats: 0,
        }
    }

    pub(super) async fn participate(&mut self) -> Infallible {
        let mut active_at = Instant::now();
        loop {
            let next = match self.heartbeat().await {
                Ok(interval) => deadline_after(interval),
                Err(error) => self.on_failure(error),
            };
            {
                let mut state = lock(&self.shared.state);
                if std::mem::take(&mut state.active) {
                    active_at = Instant::now();
                }
                // A task that is waiting for records polls again when woken. One that has abandoned its poll does not.
                state.wake();
            }
            tokio::select! {
                biased;
                Ok(()) = self.topics.changed() => continue,
                () = sleep_until(next) => {}
            }
            if !lock(&self.shared.state).active && active_at.elapsed() > self.shared.config.consumer.max_poll_interval {
                // This member may be the only one that is assigned its partitions.
                tracing::warn!(group = self.shared.config.group(), "max_poll_interval_exceeded");
                lock(&self.shared.state).has_left = true;
                self.leave().await;
                while !lock(&self.shared.state).active {
                    self.shared.polled.notified().await;
                }
                lock(&self.shared.state).has_left = false;
            }
        }
    }

    pub(super) async fn leave(&mut self) {
        self.restart();
        if !std::mem::take(&mut self.known) {
            return;
        }
        let request = ShareGroupHeartbeatRequest { member_epoch: LEAVE_EPOCH, ..self.request() };
        let (cluster, route) = (&self.shared.cluster, self.route());
        let deadline = deadline_after(route.timeout.min(LEAVE_TIMEOUT));
        if let Err(error) = cluster.call_on(&route, deadline, |_| Ok(request.clone()), |it| Error::check(it.error_code, None)).await {
            tracing::debug!(group = self.shared.config.group(), %error, "leave_group_failed");
        }
    }

    /// Returns the time until the next heartbeat.
    async fn heartbeat(&mut self) -> Result<Duration> {
        let topics = self.topics.borrow_and_update().clone();
        let mut request = self.request();
        // Without the subscription, the coordinator sends the assignment only if it has changed. A lost response may have had it.
        if self.confirmed.take().as_ref() != Some(&topics) {
            (request.subscribed_topic_names, self.heartbeats) = (Some(topics.clone()), 0);
            request.rack_id.clone_from(&self.shared.config.consumer.rack);
        }
        let (route, known) = (self.route(), &mut self.known);
        let build = |_| {
            *known = true;
            Ok(request)
        };
        let response = self.shared.cluster.attempt(&route, build).await?;
        Error::check(response.error_code, response.error_message.as_deref())?;
        (self.epoch, self.confirmed, self.failing_since) = (response.member_epoch, Some(topics), None);
        self.backoff.reset();
        if let Some(assignment) = response.assignment {
            self.assign(
                assignment
                    .topic_partitions
                    .iter()
                    .flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)))
                    .collect_by_insert(),
            );
        }
        self.heartbeats = self.heartbeats.saturating_add(1);
        let interval = Duration::from_millis(response.heartbeat_interval_ms.max(10).unsigned_abs().into());
        // The coordinator initializes new partitions in the background, and assigns them in a later heartbeat.
        let is_unassigned = lock(&self.shared.state).target.is_empty();
        Ok(if is_unassigned { interval.min(Duration::from_millis(25 << self.heartbeats.min(20))) } else { interval })
    }

    /// Returns the time of the next attempt.
    fn on_failure(&mut self, error: Error) -> Instant {
        let (shared, now) = (self.shared.clone(), Instant::now());
        let group = shared.config.group();
        tracing::debug!(group, %error, "group_request_failed");
        if matches!(error.code(), Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch)) {
            self.restart();
        } else if !error.is_retriable() {
            self.restart();
            lock(&shared.state).report(error.context(format_args!("group {group}")));
            return deadline_after(shared.cluster.config().retry_backoff_max);
        } else {
            shared.cluster.invalidate(&Target::Group(group.to_owned()));
            if now - *self.failing_since.get_or_insert(now) >= shared.cluster.config().api_timeout {
                self.failing_since = Some(now);
                lock(&shared.state).report(Error::timeout(format!("cannot reach the coordinator of group {group}"), Some(error)));
            }
        }
        self.backoff.next_attempt()
    }

    /// Makes the next heartbeat join again. Records that the application holds stay locked, because sessions are separate.
    fn restart(&mut self) {
        (self.epoch, self.confirmed) = (0, None);
        self.assign(BTreeSet::new());
    }

    fn assign(&self, target: BTreeSet<Key>) {
        lock(&self.shared.state).target = target;
        self.shared.wake_fetcher.notify_one();
    }

    fn request(&self) -> ShareGroupHeartbeatRequest {
        let (group_id, member_id) = (self.shared.config.group().to_owned(), self.shared.member_id.clone());
        ShareGroupHeartbeatRequest { group_id, member_id, member_epoch: self.epoch, ..Default::default() }
    }

    fn route(&self) -> Route {
        let route = self.shared.cluster.route(Target::Group(self.shared.config.group().to_owned()));
        Route { lane: Lane::Group, timeout: route.timeout.min(HEARTBEAT_TIMEOUT), ..route }
    }
}
