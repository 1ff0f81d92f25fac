//! Finds the copies whose records have already expired.
//!
//! The source may have been down, or may not have reported their arrival. So the end of the link counts as their arrival: it pauses the topic's
//! retention for its `retention.ms`.

use std::collections::BTreeMap;

use milena_reports::link::{Finding, FindingKind};

use super::cutover::some_of;
use super::survey::Survey;

/// The `retention.ms` of each topic that has expired records.
#[derive(Debug, Default)]
pub(crate) struct Overdue(BTreeMap<String, i64>);

impl Overdue {
    pub(crate) fn of(survey: &Survey) -> Self {
        let mut topics = BTreeMap::new();
        for ((topic, _), compared) in &survey.partitions {
            topics.extend(compared.copy.as_ref().and_then(|copy| copy.exceeded_retention_ms).map(|ms| (topic.clone(), ms)));
        }
        Self(topics)
    }

    /// For how many milliseconds the end of the link pauses the retention of each topic.
    pub(crate) fn pauses(&self) -> BTreeMap<String, i64> {
        self.0.clone()
    }

    /// What the end of the link does.
    pub(crate) fn note(&self) -> Option<Finding> {
        let topics = some_of(&Vec::from_iter(self.0.keys()));
        let message = format!(
            "these topics have records whose timestamps are older than retention.ms: {topics}; the end of the link pauses each topic's \
             retention for its retention.ms"
        );
        (!self.0.is_empty()).then(|| Finding::new(FindingKind::Note, message))
    }
}
