//! The name of a partition's topic, which changes when the topic is held or undeleted.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

/// Dereferences to the current name. Readers take no lock, because earlier names stay allocated.
#[derive(Debug)]
pub struct TopicName {
    name: Arc<str>,
    next: OnceLock<Box<TopicName>>,
}

impl TopicName {
    pub(super) fn new(name: Arc<str>) -> Self {
        Self { name, next: OnceLock::new() }
    }

    fn latest(&self) -> &Self {
        let mut latest = self;
        while let Some(next) = latest.next.get() {
            latest = next;
        }
        latest
    }

    pub fn shared(&self) -> Arc<str> {
        Arc::clone(&self.latest().name)
    }

    /// The caller holds the lock of the partition table.
    pub(crate) fn set(&self, name: &Arc<str>) {
        let latest = self.latest();
        if latest.name != *name {
            latest.next.set(Box::new(Self::new(Arc::clone(name)))).expect("one thread renames at a time");
        }
    }
}

impl Deref for TopicName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.latest().name
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}
