//! Stores what a link must still report after its source and its driver are gone: the stopped topics, the conflicts of groups,
//! and the losses of a failover.

use std::collections::{BTreeMap, BTreeSet};

use super::Link;
use super::stored::{self, CONFLICT, REPORT, STOPPED, resource};
use crate::metadata::configs::MAX_TEXT;
use crate::metadata::gates::{LINK_CONFLICTS, LINK_REPORTS};
use crate::metadata::{Metadata, Record};

const REPORT_BYTES_MAX: usize = 1 << 20;

impl Metadata {
    pub(super) fn note_conflicts(&self, link: &Link, groups: &BTreeMap<String, BTreeSet<String>>) -> Vec<Record> {
        let mut records = Vec::new();
        for linked in self.image.linked_topics(&link.name) {
            let resource = stored::topic_resource(linked.topic.id);
            let mut values = self.image.configs(&resource).map(|values| stored::Values::clone(values)).unwrap_or_default();
            values.retain(|key, _| !key.starts_with(CONFLICT));
            let keys = groups.get(&*linked.topic.name).into_iter().flatten().map(|group| format!("{CONFLICT}{group}"));
            values.extend(keys.filter(|key| key.len() <= MAX_TEXT).map(|key| (key, String::new())));
            records.extend(stored::replace(&self.image, &resource, &values));
        }
        let level = self.image.level_record(LINK_CONFLICTS).filter(|_| !records.is_empty());
        level.into_iter().chain(records).collect()
    }

    pub(super) fn note_stops(&self, link: &Link, causes: &BTreeMap<String, String>) -> Vec<Record> {
        let mut records = Vec::new();
        for linked in self.image.linked_topics(&link.name) {
            let cause = causes.get(&*linked.topic.name).map(|cause| &cause[..cause.floor_char_boundary(MAX_TEXT)]);
            if cause != linked.stop() {
                let resource = stored::topic_resource(linked.topic.id);
                records.push(Record::Config { resource, name: STOPPED.to_owned(), value: cause.map(str::to_owned) });
            }
        }
        let level = self.image.level_record(LINK_REPORTS).filter(|_| !records.is_empty());
        level.into_iter().chain(records).collect()
    }

    /// Empty if the report cannot be stored, which must not hold up a failover.
    pub(super) fn report_records(&self, link: &Link, report: &str) -> Vec<Record> {
        if !(1..=REPORT_BYTES_MAX).contains(&report.len()) {
            return Vec::new();
        }
        let pieces = stored::replace(&self.image, &resource(REPORT, &link.name), &stored::pieces("part", report));
        self.image.level_record(LINK_REPORTS).into_iter().chain(pieces).collect()
    }
}
