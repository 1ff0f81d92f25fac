//! Reports the copies whose records have already expired, which retention deletes as soon as the link has ended.
//!
//! Redpanda counts a record's age from its arrival, so it would keep those records for up to `retention.ms`. Their retention is paused.

use std::collections::BTreeMap;

use milena_config::topic::RETENTION_PAUSED_UNTIL_MS;
use milena_config::transfer::Platform;
use milena_engine::metadata::links::Link;
use milena_reports::link::{Finding, FindingKind};

use super::cutover::some_of;
use super::driver::Driver;
use super::source::platform_of;
use super::survey::Survey;

/// The `retention.ms` of each topic that has expired records.
#[derive(Debug, Default)]
pub(super) struct Overdue(BTreeMap<String, i64>);

impl Overdue {
    pub(super) fn of(survey: &Survey) -> Self {
        let mut topics = BTreeMap::new();
        for ((topic, _), compared) in &survey.partitions {
            topics.extend(compared.copy.as_ref().and_then(|copy| copy.exceeded_retention_ms).map(|ms| (topic.clone(), ms)));
        }
        Self(topics)
    }

    /// For how many milliseconds the end of `link` pauses the retention of each topic.
    pub(super) fn pauses(&self, link: &Link) -> BTreeMap<String, i64> {
        if platform_of(link) == Platform::Redpanda { self.0.clone() } else { BTreeMap::new() }
    }

    /// What the end of `link` will do.
    pub(super) fn preview(&self, link: &Link) -> Option<Finding> {
        let consequence = match platform_of(link) {
            Platform::Redpanda => {
                "Redpanda counts from their arrival, so the end of the link pauses each topic's retention for its retention.ms"
            }
            _ => "retention deletes them once the link has ended, unless you set milena.retention.paused.until.ms on the copies first",
        };
        note(&Vec::from_iter(self.0.keys()), consequence)
    }
}

impl Driver {
    /// What the end of the link has done. A controller of release 0.10.0 ignores the pauses.
    pub(super) fn overdue_notes(&self) -> Vec<Finding> {
        let image = self.node.image();
        let now = self.node.now().wall.get();
        let is_paused = |topic: &&String| {
            let until = image.topic_configs(topic).and_then(|options| options.get(RETENTION_PAUSED_UNTIL_MS.row.name)?.trim().parse().ok());
            until.is_some_and(|until: i64| until > now)
        };
        let (paused, expiring): (Vec<&String>, Vec<&String>) = self.memory.overdue.0.keys().partition(is_paused);
        let pause = "their retention is paused until the time in milena.retention.paused.until.ms";
        note(&paused, pause).into_iter().chain(note(&expiring, "retention now deletes them")).collect()
    }
}

fn note(topics: &[&String], consequence: &str) -> Option<Finding> {
    let message = format!("these topics have records whose timestamps are older than retention.ms: {}; {consequence}", some_of(topics));
    (!topics.is_empty()).then(|| Finding::new(FindingKind::Note, message))
}
