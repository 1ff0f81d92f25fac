//! Tracks the topics for which a share group has state at the share coordinator (S1, S2).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_config::broker::GROUP_SHARE_INITIALIZE_RETRY_INTERVAL_MS;
use milena_support::CollectByInsert;

use super::{Draft, ShareGroupError, ShareReply, Topics};
use crate::group::TopicName;
use crate::group::records::ShareFact;
use crate::metadata::Image;
use crate::types::TopicId;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StateTopics {
    pub(in crate::group) initializing: Topics,
    pub(in crate::group) initialized: Topics,
    pub(in crate::group) deleting: BTreeSet<TopicId>,
    /// Of every topic above.
    pub(in crate::group) names: BTreeMap<TopicId, TopicName>,
}

/// What the caller has to do at the share coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StateWork {
    pub state_epoch: i32,
    pub initialize: Topics,
    /// All partitions of these topics.
    pub delete: BTreeSet<TopicId>,
}

impl StateWork {
    pub fn is_empty(&self) -> bool {
        self.initialize.is_empty() && self.delete.is_empty()
    }
}

impl StateTopics {
    /// The partitions without state, in the topics that have some.
    pub(super) fn added_partitions(&self, image: &Image) -> Topics {
        let mut added = Topics::new();
        for (id, known) in &self.initialized {
            let Some(topic) = image.topic_by_id(*id).filter(|topic| known.len() < topic.partitions.size()) else { continue };
            added.insert(*id, topic.partitions.keys().filter(|index| !known.contains(index)).copied().collect_by_insert());
        }
        added
    }
}

impl Draft<'_, '_> {
    pub(super) fn begin_added(&mut self) -> ShareReply {
        let initialize = self.group.topics.added_partitions(self.image);
        self.update_topics(|topics| add(&mut topics.initializing, &initialize));
        ShareReply { work: StateWork { state_epoch: self.group.epoch(), initialize, delete: BTreeSet::new() }, ..ShareReply::default() }
    }

    /// The work that the subscriptions need. Every heartbeat gets it until one reports success, because initializing is idempotent.
    pub(super) fn missing_state(&mut self) -> StateWork {
        let mut work = StateWork { state_epoch: self.group.epoch(), ..StateWork::default() };
        for topic in self.subscribed() {
            let initialized = self.group.topics.initialized.get(&topic.id);
            if self.group.topics.deleting.contains(&topic.id) {
                work.delete.extend((self.timers.deleting_until <= self.turn.now.monotonic).then_some(topic.id));
            } else if initialized.map_or(0, BTreeSet::len) < topic.partitions.size() {
                let missing = topic.partitions.keys().filter(|index| initialized.is_none_or(|known| !known.contains(index)));
                work.initialize.insert(topic.id, missing.copied().collect_by_insert());
            }
        }
        if !work.delete.is_empty() {
            self.defer_deletions();
        }
        if !work.is_empty() || self.group.topics.names.keys().any(|id| self.image.topic_or_held(*id).is_none()) {
            self.update_topics(|topics| add(&mut topics.initializing, &work.initialize));
        }
        work
    }

    pub(super) fn begin_reset(&mut self, mut initialize: Topics) -> Result<ShareReply, ShareGroupError> {
        self.require_empty()?;
        // A topic gets state for all of its partitions at once. Those that lack state later have been added, and start at offset 0.
        for (id, partitions) in initialize.iter_mut().filter(|(id, _)| !self.group.topics.initialized.contains_key(*id)) {
            partitions.extend(self.image.topic_or_held(*id).into_iter().flat_map(|topic| topic.partitions.keys().copied()));
        }
        self.require_no_deletion(|id| initialize.contains_key(id))?;
        // The new epoch fences the leaders that have loaded the old state.
        self.bump_epoch();
        self.update_topics(|topics| {
            topics.deleting.retain(|id| !initialize.contains_key(id));
            add(&mut topics.initializing, &initialize);
        });
        Ok(ShareReply { work: StateWork { state_epoch: self.group.epoch(), initialize, delete: BTreeSet::new() }, ..ShareReply::default() })
    }

    /// The reply's work lists those of `asked` that have state.
    pub(super) fn begin_delete(&mut self, asked: Option<BTreeSet<TopicId>>) -> Result<ShareReply, ShareGroupError> {
        self.require_empty()?;
        let is_asked = |id: &TopicId| asked.as_ref().is_none_or(|asked| asked.contains(id));
        self.require_no_deletion(is_asked)?;
        self.update_topics(|topics| {
            topics.deleting.extend(topics.names.keys().copied().filter(is_asked));
            topics.initializing.retain(|id, _| !is_asked(id));
            topics.initialized.retain(|id, _| !is_asked(id));
        });
        self.defer_deletions();
        let delete = self.group.topics.deleting.iter().copied().filter(is_asked).collect_by_insert();
        Ok(ShareReply { work: StateWork { delete, ..StateWork::default() }, ..ShareReply::default() })
    }

    pub(super) fn complete(&mut self, work: &StateWork) -> ShareReply {
        self.update_topics(|topics| {
            topics.deleting.retain(|id| !work.delete.contains(id));
            for (id, done) in &work.initialize {
                // A deletion may have overtaken the work.
                let Some(initializing) = topics.initializing.get_mut(id) else { continue };
                topics.initialized.entry(*id).or_default().extend(done.iter().filter(|index| initializing.remove(index)));
            }
        });
        ShareReply::default()
    }

    pub(super) fn defer_deletions(&mut self) {
        let interval_ms = self.turn.options.consumer.settings.get(GROUP_SHARE_INITIALIZE_RETRY_INTERVAL_MS);
        self.timers.deleting_until = self.turn.now.monotonic + Duration::from_millis(interval_ms.unsigned_abs().into());
    }

    fn require_empty(&self) -> Result<(), ShareGroupError> {
        if self.group.members.is_empty() { Ok(()) } else { Err(ShareGroupError::NotEmpty) }
    }

    /// A deletion that is still in flight could remove the state that follows it.
    fn require_no_deletion(&self, is_affected: impl Fn(&TopicId) -> bool) -> Result<(), ShareGroupError> {
        let is_deleting = self.turn.now.monotonic < self.timers.deleting_until && self.group.topics.deleting.iter().any(is_affected);
        if is_deleting { Err(ShareGroupError::Deleting) } else { Ok(()) }
    }

    /// Also forgets deleted topics, whose state the share coordinator removes by itself.
    fn update_topics(&mut self, change: impl FnOnce(&mut StateTopics)) {
        let mut topics = self.group.topics.clone();
        change(&mut topics);
        let name = |id: &TopicId| Some(TopicName::from(&*self.image.topic_or_held(*id)?.name));
        topics.initializing.retain(|id, partitions| !partitions.is_empty() && name(id).is_some());
        topics.initialized.retain(|id, partitions| !partitions.is_empty() && name(id).is_some());
        topics.deleting.retain(|id| name(id).is_some());
        let ids = topics.initializing.keys().chain(topics.initialized.keys()).chain(&topics.deleting);
        topics.names = ids.filter_map(|id| Some((*id, name(id)?))).collect_by_insert();
        if topics != self.group.topics {
            self.record(ShareFact::Topics(Some(topics)));
        }
    }
}

fn add(to: &mut Topics, more: &Topics) {
    more.iter().for_each(|(id, partitions)| to.entry(*id).or_default().extend(partitions));
}
