//! Changes which topics a link copies, and moves some of them to a link of their own.

use super::stored::{self, GROUPS, INDEX, LINK, resource};
use super::{Link, LinkError, LinkSpec};
use crate::metadata::configs::MAX_TEXT;
use crate::metadata::{Metadata, Record, gates};
use crate::types::Timestamp;

/// The new link of a [`LinkStep::Split`](super::LinkStep::Split).
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Wave {
    pub name: String,
    /// The regular expression that the new link selects, and the old one excludes.
    pub topics: String,
    /// The existing copies that it matches.
    pub moved: Vec<String>,
}

impl Metadata {
    pub(super) fn select(&self, link: &Link, spec: LinkSpec) -> Result<Vec<Record>, LinkError> {
        let level = self.check_selection(&spec)?;
        let selected = Link { spec, generation: link.generation + 1, ..link.clone() };
        Ok(level.into_iter().chain(stored::link_records(&self.image, &selected)).collect())
    }

    /// Returns the record that finalizes the feature level of exclusions, if that is due.
    pub(super) fn check_selection(&self, spec: &LinkSpec) -> Result<Option<Record>, LinkError> {
        if [&spec.topics, &spec.exclude, &spec.groups, &spec.source_cluster_id].iter().any(|text| text.len() > MAX_TEXT) {
            return Err(LinkError::TooLarge(MAX_TEXT));
        }
        if spec.exclude.is_empty() {
            return Ok(None);
        }
        Ok(self.image.level_record(gates::LINK_EXCLUSIONS))
    }

    /// The copies stay read-only throughout (K1), and their groups stay held.
    pub(super) fn split(&self, now: Timestamp, link: &Link, wave: Wave) -> Result<Vec<Record>, LinkError> {
        let image = &self.image;
        self.check_new_link(&wave.name)?;
        let exclude =
            if link.spec.exclude.is_empty() { wave.topics.clone() } else { format!("(?:{})|(?:{})", link.spec.exclude, wave.topics) };
        let mut records = self.select(link, LinkSpec { exclude, ..link.spec.clone() })?;
        // The first link goes on copying the quotas, which belong to no topic.
        let spec = LinkSpec { topics: wave.topics, copies_quotas: false, ..link.spec.clone() };
        let new = Link { name: wave.name.clone(), spec, generation: self.first_generation(), changed_at: now, ..link.clone() };
        records.push(stored::set(&resource(INDEX, ""), &format!("{LINK}{}", new.name), ""));
        records.extend(stored::connection_records(image, &new.name, &image.link_connection(&link.name)));
        records.extend(image.held_groups(&link.name).iter().map(|group| stored::set(&resource(GROUPS, &new.name), group, "")));
        records.extend(stored::link_records(image, &new));
        for name in &wave.moved {
            let topic = image.topic(name).filter(|_| image.link_of_topic(name) == Some(&link.name)).ok_or(LinkError::Stale)?;
            records.push(stored::set(&stored::topic_resource(topic.id), "link", &new.name));
        }
        Ok(records)
    }
}
