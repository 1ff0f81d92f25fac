//! The names of a topic: the one that clients use, the one of its directories, and those that it had before a deletion.
//!
//! A topic's directories are never renamed. Deleting and undeleting it therefore change only the metadata, and a new topic whose name is
//! still used by the directories of another gets directories with a suffix.

use std::sync::Arc;

use milena_protocol::Uuid;
use rpds::RedBlackTreeSetSync;
use serde::{Deserialize, Serialize};

use crate::metadata::{Image, Topic};
use crate::types::{Timestamp, TopicId};

/// Separates the parts of a held topic's name. No client can create a topic with it.
const HELD_MARK: char = '~';
/// Leaves room in a file name for the suffix, the partition and the `-future` of a move.
const STEM_MAX: usize = 180;

/// Replaces the names of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLabel {
    pub topic_id: [u8; 16],
    pub name: String,
    pub directory: String,
    pub former: Vec<FormerName>,
    pub held_until_ms: Option<i64>,
}

/// A name under which a topic was deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerName {
    pub name: String,
    pub deleted_at_ms: i64,
}

/// Finds topics by their labels.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Labels {
    directories: RedBlackTreeSetSync<Arc<str>>,
    former: RedBlackTreeSetSync<(String, TopicId)>,
    held: RedBlackTreeSetSync<TopicId>,
}

/// Whether `name` has the form of a held topic's name.
pub fn is_held_name(name: &str) -> bool {
    name.contains(HELD_MARK)
}

/// The name under which the cluster holds a deleted topic.
pub(super) fn held_name(name: &str, id: TopicId) -> String {
    format!("{}{HELD_MARK}{}", stem(name), Uuid(id.0))
}

/// The name that the directories of a new topic get if those of another topic have its own.
pub fn second_directory_name(name: &str, id: TopicId) -> String {
    format!("{}.{:016x}", stem(name), u128::from_be_bytes(id.0) >> 64)
}

fn stem(name: &str) -> &str {
    &name[..name.floor_char_boundary(STEM_MAX)]
}

impl Labels {
    pub(super) fn unused_directory(&self, name: &Arc<str>, id: TopicId) -> Arc<str> {
        if !self.directories.contains(name) {
            return Arc::clone(name);
        }
        let mut second = second_directory_name(name, id);
        while self.directories.contains(second.as_str()) {
            second.push('_');
        }
        second.into()
    }

    pub(super) fn add(&mut self, topic: &Topic) {
        self.directories.insert_mut(Arc::clone(&topic.directory));
        for former in &topic.former {
            self.former.insert_mut((former.name.clone(), topic.id));
        }
        if topic.is_held() {
            self.held.insert_mut(topic.id);
        }
    }

    pub(super) fn remove(&mut self, topic: &Topic) {
        self.directories.remove_mut(&topic.directory);
        for former in &topic.former {
            self.former.remove_mut(&(former.name.clone(), topic.id));
        }
        self.held.remove_mut(&topic.id);
    }

    pub(super) fn directory_count(&self) -> usize {
        self.directories.size()
    }
}

impl Topic {
    /// Whether it is deleted, and kept only so that it can be undeleted.
    pub fn is_held(&self) -> bool {
        self.held_until.is_some()
    }

    /// Whether it is held, or has been undeleted.
    pub fn was_ever_held(&self) -> bool {
        !self.former.is_empty()
    }

    /// The name and the time of its deletion, if it is held.
    pub fn deletion(&self) -> Option<&FormerName> {
        self.former.last().filter(|_| self.is_held())
    }

    /// The name under which groups store their offsets. That of a held topic follows from its ID alone.
    pub fn offsets_name(&self) -> String {
        if self.is_held() { held_offsets_name(self.id) } else { self.name.to_string() }
    }

    pub(super) fn label(&self) -> TopicLabel {
        TopicLabel {
            topic_id: self.id.0,
            name: self.name.to_string(),
            directory: self.directory.to_string(),
            former: self.former.clone(),
            held_until_ms: self.held_until.map(Timestamp::get),
        }
    }

    /// Whether a snapshot needs more than its name.
    pub(super) fn has_label(&self) -> bool {
        self.directory != self.name || !self.former.is_empty()
    }
}

/// See [`Topic::offsets_name`]. It sorts after every name that clients use.
pub fn held_offsets_name(id: TopicId) -> String {
    format!("{HELD_MARK}{}", Uuid(id.0))
}

impl Image {
    /// The held topics, in the order of their deletion.
    pub fn held_topics(&self) -> Vec<&Arc<Topic>> {
        let mut held: Vec<_> = self.labels().held.iter().filter_map(|id| self.topic_or_held(*id)).collect();
        held.sort_by_key(|topic| topic.deletion().map(|deletion| deletion.deleted_at_ms));
        held
    }

    pub fn has_held_topics(&self) -> bool {
        !self.labels().held.is_empty()
    }

    /// The topics that clients may have known as `name` at any time since `since`.
    pub fn topics_named_since<'a>(&'a self, name: &'a str, since: Timestamp) -> impl Iterator<Item = &'a Arc<Topic>> {
        let index = &self.labels().former;
        let bounds = (!index.is_empty()).then(|| (name.to_owned(), TopicId([0; 16]))..=(name.to_owned(), TopicId([u8::MAX; 16])));
        let renamed = bounds.into_iter().flat_map(|bounds| index.range(bounds)).filter_map(|(_, id)| self.topic_or_held(*id));
        let had_name = move |topic: &&Arc<Topic>| {
            *topic.name != *name && topic.former.iter().any(|former| former.name == name && former.deleted_at_ms >= since.get())
        };
        self.topic(name).into_iter().chain(renamed.filter(had_name))
    }
}
