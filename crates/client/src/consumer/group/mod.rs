//! The task that keeps a consumer in its group, and the steps that both group protocols share.
//!
//! A protocol's `participate` runs for one membership and returns why it ended. The task then reports the partitions as lost and joins
//! again after the application's next poll.
//!
//! Reading order: this file, `classic` with `assignor`, `sticky` and `custom`, `incremental` (KIP-848).

mod assignor;
mod classic;
mod custom;
mod incremental;
mod sticky;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_support::CollectByInsert;
use regex::Regex;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use self::classic::Classic;
pub use self::custom::{AssignorMember, CustomAssignor, MemberAssignment};
use self::incremental::Incremental;
pub(super) use self::incremental::new_member_id;
use super::rebalance::Notice;
use super::state::Membership;
use super::{GroupProtocol, RebalanceKind, Shared};
use crate::backoff::{Backoff, deadline_after};
use crate::cluster::{Lane, Metadata, Query, Route, Target, Topics};
use crate::{Error, ErrorKind, Result, TopicPartition, lock};

/// Leaving only speeds up the next rebalance, so it is not worth a long wait.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A topic that is created automatically, or right after the subscription, exists within this time.
const TOPIC_CREATION_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub(super) enum Subscription {
    /// Sorted.
    Topics(Vec<String>),
    /// The pattern as given, and compiled to match whole names.
    Pattern(String, Regex),
}

impl Subscription {
    pub(super) fn pattern(pattern: &str) -> Result<Self> {
        let invalid = |reason: String| Error::new(ErrorKind::InvalidArgument, format!("invalid subscription pattern: {reason}"));
        if pattern.is_empty() {
            return Err(invalid("it is empty".into()));
        }
        // Compiled alone first, so that an unbalanced parenthesis cannot pair up with the added ones.
        let whole = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
        Ok(Self::Pattern(pattern.to_owned(), whole.map_err(|error| invalid(error.to_string()))?))
    }
}

impl PartialEq for Subscription {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Topics(a), Self::Topics(b)) => a == b,
            (Self::Pattern(a, _), Self::Pattern(b, _)) => a == b,
            _ => false,
        }
    }
}

/// Why a membership ended.
#[derive(Debug)]
enum End {
    /// The coordinator no longer knows this member, or must be assumed not to.
    Expired(Error),
    /// The application exceeded `max.poll.interval.ms`.
    Idle,
    /// The application must be told.
    Failed(Error),
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        match error.code() {
            Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::FencedMemberEpoch) => Self::Expired(error),
            _ => Self::Failed(error),
        }
    }
}

enum Protocol {
    Classic(Classic),
    Incremental(Incremental),
}

struct Group {
    shared: Arc<Shared>,
    id: String,
    subscription: watch::Receiver<Option<Subscription>>,
    /// Held while the assignment changes. The final revocation keeps it, so no other change can follow.
    changing: tokio::sync::Mutex<()>,
}

/// A run of failed requests to the coordinator.
struct Outage {
    backoff: Backoff,
    since: Option<Instant>,
    reported_at: Option<Instant>,
}

/// Runs until the subscription is cleared or dropped. Returns the result of the last automatic commit.
pub(super) async fn run(shared: Arc<Shared>, subscription: watch::Receiver<Option<Subscription>>) -> Result<()> {
    let mut protocol = match shared.config.protocol {
        GroupProtocol::Classic => Protocol::Classic(Classic::default()),
        GroupProtocol::Consumer => Protocol::Incremental(Incremental::new()?),
    };
    let group = Group { id: shared.config.group()?.to_owned(), shared, subscription, changing: tokio::sync::Mutex::new(()) };
    let mut lost = Vec::new();
    let mut checked = None;
    let result = loop {
        let uncommitted = !lost.is_empty() && group.shared.config.commits_automatically();
        group.notify(RebalanceKind::Lost, lost).await;
        if group.is_stopping() {
            let message = "cannot commit: the consumer had been removed from its group";
            break if uncommitted { Err(Error::new(ErrorKind::InvalidState, message)) } else { Ok(()) };
        }
        lock(&group.shared.state).membership = Membership::Joining;
        let end = tokio::select! {
            biased;
            result = group.revoke_on_stop() => break result,
            end = protocol.participate(&group) => end,
            () = group.poll_timeout() => End::Idle,
            never = group.warn_of_missing_topics(&mut checked) => match never {},
        };
        lost = group.lose_all();
        group.recover(end, &mut protocol).await;
    };
    protocol.leave(&group).await;
    result
}

impl Protocol {
    async fn participate(&mut self, group: &Group) -> End {
        let Err(end) = match self {
            Self::Classic(classic) => classic.participate(group).await,
            Self::Incremental(incremental) => incremental.participate(group).await,
        };
        end
    }

    async fn leave(&mut self, group: &Group) {
        let deadline = deadline_after(LEAVE_TIMEOUT.min(group.shared.config.client.request_timeout));
        let result = match self {
            Self::Classic(classic) => classic.leave(group, deadline).await,
            Self::Incremental(incremental) => incremental.leave(group, deadline).await,
        };
        if let Err(error) = result {
            tracing::debug!(group = group.id, %error, "leave_group_failed");
        }
        // A cancelled JoinGroup may still be waiting at the broker, and would hold up the next membership's requests.
        group.shared.cluster.close_lane(Lane::Group);
    }
}

impl Group {
    /// The route of heartbeats. They time out early enough to try another coordinator within the session.
    fn route(&self) -> Route {
        let config = &self.shared.config;
        let timeout = config.client.request_timeout.min(config.session_timeout() / 2);
        Route { lane: Lane::Group, timeout, ..self.shared.cluster.route(Target::Group(self.id.clone())) }
    }

    fn is_stopping(&self) -> bool {
        self.subscription.has_changed().is_err() || self.subscription.borrow().is_none()
    }

    async fn stopping(&self) {
        drop(self.subscription.clone().wait_for(Option::is_none).await);
    }

    /// The current subscription. Never returns once the consumer is stopping.
    async fn subscription(&self) -> Subscription {
        let current = self.subscription.borrow().clone();
        match current {
            Some(subscription) => subscription,
            None => std::future::pending().await,
        }
    }

    /// Returns when the application has subscribed to something other than `known`.
    async fn subscription_change(&self, known: &Subscription) {
        let changed = self.subscription.clone().wait_for(|current| current.as_ref().is_some_and(|current| current != known)).await.is_ok();
        if !changed {
            std::future::pending().await
        }
    }

    /// Fetches metadata for `subscription` and the `other` topics.
    async fn metadata(&self, subscription: &Subscription, other: &[String]) -> Result<Arc<Metadata>> {
        let topics = match subscription {
            Subscription::Topics(topics) => {
                Topics::Named(topics.iter().chain(other).cloned().collect_by_insert::<BTreeSet<_>>().into_iter().collect())
            }
            Subscription::Pattern(..) => Topics::All,
        };
        self.shared.cluster.refresh(&Query { auto_create: self.shared.config.auto_create, ..Query::new(topics) }).await
    }

    /// Reports the subscribed topics that cannot be read, and returns whether any is missing.
    fn check_topics(&self, topics: &[String], metadata: &Metadata) -> bool {
        let errors: Vec<Error> = topics.iter().filter_map(|topic| metadata.topic(topic).err()).collect();
        if let Some(error) = errors.iter().find(|error| !error.is_retriable()) {
            lock(&self.shared.state).report(error.clone());
        }
        !errors.is_empty()
    }

    /// Warns once of each subscribed topic that does not exist, and of a pattern that matches none. `checked` is the last subscription
    /// for which it has done so.
    async fn warn_of_missing_topics(&self, checked: &mut Option<Subscription>) -> std::convert::Infallible {
        loop {
            if let Some(checked) = checked {
                self.subscription_change(checked).await;
            }
            let subscription = self.subscription().await;
            tokio::time::sleep(TOPIC_CREATION_TIME).await;
            if self.subscription().await == subscription && self.may_lack_topics(&subscription) {
                let Ok(metadata) = self.metadata(&subscription, &[]).await else { continue };
                self.log_missing_topics(&subscription, &metadata);
            }
            *checked = Some(subscription);
        }
    }

    fn may_lack_topics(&self, subscription: &Subscription) -> bool {
        let cached = self.shared.cluster.cached();
        match subscription {
            Subscription::Topics(topics) => topics.iter().any(|topic| cached.topic(topic).is_err()),
            Subscription::Pattern(..) => self.owned().is_empty(),
        }
    }

    fn log_missing_topics(&self, subscription: &Subscription, metadata: &Metadata) {
        match subscription {
            Subscription::Topics(topics) => {
                for topic in topics {
                    if metadata.topic(topic).is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition)) {
                        tracing::warn!(group = self.id, topic, "subscribed_topic_missing");
                    }
                }
            }
            Subscription::Pattern(pattern, whole) => {
                if !metadata.topics.keys().any(|name| whole.is_match(name)) {
                    let hint = "a pattern must match a whole name; end a prefix with .*";
                    tracing::warn!(group = self.id, pattern, hint, "subscribed_pattern_unmatched");
                }
            }
        }
    }

    fn owned(&self) -> BTreeSet<TopicPartition> {
        lock(&self.shared.state).partitions.keys().cloned().collect_by_insert()
    }

    fn set_member(&self, id: &str, generation: i32) {
        let mut state = lock(&self.shared.state);
        state.membership = Membership::Member { id: id.to_owned(), generation };
        state.last_member = Some((id.to_owned(), generation));
    }

    /// Adds `partitions`, and starts reading them after the application's callback.
    async fn assign(&self, partitions: Vec<TopicPartition>) {
        let _changing = self.changing.lock().await;
        tracing::info!(group = self.id, ?partitions, "partitions_assigned");
        lock(&self.shared.state).counters.rebalances += 1;
        for partition in &partitions {
            lock(&self.shared.state).add(partition.clone(), self.shared.cluster.backoff());
        }
        self.shared.wake_fetcher.notify_one();
        self.notify(RebalanceKind::Assigned, partitions).await;
        lock(&self.shared.state).partitions.values_mut().for_each(|partition| partition.active = true);
        self.shared.wake_fetcher.notify_one();
    }

    async fn revoke(&self, partitions: BTreeSet<TopicPartition>) {
        let _changing = self.changing.lock().await;
        self.shared.on_auto_commit(self.give_up(partitions).await);
    }

    async fn revoke_on_stop(&self) -> Result<()> {
        self.stopping().await;
        let _changing = self.changing.lock().await;
        self.give_up(self.owned()).await
    }

    /// Stops reading `partitions`, waits for the application's callback, commits automatically, and removes them.
    async fn give_up(&self, partitions: BTreeSet<TopicPartition>) -> Result<()> {
        if partitions.is_empty() {
            return Ok(());
        }
        tracing::info!(group = self.id, ?partitions, "partitions_revoked");
        for name in &partitions {
            let mut state = lock(&self.shared.state);
            state.rewind(name);
            state.partitions.entry(name.clone()).and_modify(|partition| partition.active = false);
        }
        self.notify(RebalanceKind::Revoked, partitions.iter().cloned().collect()).await;
        let commit = {
            let mut state = lock(&self.shared.state);
            // A consumer that was dropped may not have processed its last records.
            (self.shared.config.commits_automatically() && !state.closed)
                .then(|| state.commit_positions(|name, _| partitions.contains(name)))
        };
        let deadline = deadline_after(self.shared.config.client.request_timeout);
        let result = match commit {
            Some(commit) => self.shared.commit(commit, deadline).await,
            None => Ok(()),
        };
        // Commits that the application has spawned get to finish first.
        drop(timeout_at(deadline, self.shared.committed.lock()).await);
        lock(&self.shared.state).retain(|name| !partitions.contains(name));
        result
    }

    /// Removes all partitions at once, without a commit.
    fn lose_all(&self) -> Vec<TopicPartition> {
        let mut state = lock(&self.shared.state);
        let lost = state.partitions.keys().cloned().collect();
        state.lost_positions = state.positions(|_, _| true);
        state.retain(|_| false);
        (state.membership, state.notice) = (Membership::Lost, None);
        lost
    }

    async fn recover(&self, end: End, protocol: &mut Protocol) {
        let pause = || timeout_at(deadline_after(self.shared.config.client.retry_backoff_max), self.stopping());
        match end {
            End::Expired(error) => {
                tracing::warn!(group = self.id, %error, "group_membership_lost");
                // The coordinator may still count a member that only assumes it has expired, and would wait for it to rejoin.
                protocol.leave(self).await;
            }
            End::Idle => {
                tracing::warn!(group = self.id, "max_poll_interval_exceeded");
                protocol.leave(self).await;
            }
            // Rejoining would fence the other process with this instance ID, which would then do the same.
            End::Failed(error) if error.code() == Some(ErrorCode::FencedInstanceId) => loop {
                lock(&self.shared.state).report(error.clone().context(format_args!("group {}", self.id)));
                if pause().await.is_ok() {
                    break;
                }
            },
            End::Failed(error) => {
                lock(&self.shared.state).report(error.context(format_args!("group {}", self.id)));
                protocol.leave(self).await;
                drop(pause().await);
            }
        }
    }

    /// Waits until the application's next poll has run the callback, or the consumer is dropped.
    async fn notify(&self, kind: RebalanceKind, partitions: Vec<TopicPartition>) {
        let (done, finished) = oneshot::channel();
        {
            let mut state = lock(&self.shared.state);
            if state.closed {
                return;
            }
            state.notice = Some(Notice { kind, partitions, done });
            state.wake();
        }
        drop(finished.await);
    }

    /// Returns when the application has not polled for `max.poll.interval.ms`.
    async fn poll_timeout(&self) {
        const CHECKS: u32 = 10;
        let (mut polls, mut idle_checks) = (0, 0);
        while idle_checks < CHECKS {
            sleep_until(deadline_after((self.shared.config.max_poll_interval / CHECKS).max(Duration::from_millis(10)))).await;
            let mut state = lock(&self.shared.state);
            idle_checks = if std::mem::replace(&mut polls, state.polls) == state.polls { idle_checks + 1 } else { 0 };
            // A task that is waiting for records polls again when woken. One that has abandoned its poll does not.
            state.wake();
        }
    }

    fn outage(&self) -> Outage {
        Outage { backoff: self.shared.cluster.backoff(), since: None, reported_at: None }
    }

    /// Backs off after a failed request, or ends the membership if a retry cannot help or the session must have expired.
    async fn back_off(&self, outage: &mut Outage, error: Error) -> Result<(), End> {
        if !error.is_retriable() {
            return Err(error.into());
        }
        tracing::debug!(group = self.id, %error, "group_request_failed");
        let (config, now) = (&self.shared.config, Instant::now());
        self.shared.cluster.invalidate(&Target::Group(self.id.clone()));
        if now - *outage.since.get_or_insert(now) > config.session_timeout() && !self.owned().is_empty() {
            return Err(End::Expired(Error::timeout("no heartbeat succeeded within the session timeout", Some(error))));
        }
        if now - *outage.reported_at.get_or_insert(now) >= config.client.api_timeout {
            outage.reported_at = Some(now);
            lock(&self.shared.state).report(Error::timeout(format!("cannot reach the coordinator of group {}", self.id), Some(error)));
        }
        sleep_until(outage.backoff.next_attempt()).await;
        Ok(())
    }
}
