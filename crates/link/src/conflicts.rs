//! Stores which groups have used a copy and have committed in the source since.
//!
//! The offsets alone do not reveal that, so the next driver, or that of a split link, would take such a group for one that has moved.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_engine::metadata::links::{Link, LinkState, LinkStep};
use milena_support::CollectByInsert;

use super::driver::Driver;

/// A controller of the previous release refuses the first such step while a voter does not respond.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

impl Driver {
    pub(crate) async fn store_conflicts(&mut self, link: &Link) {
        if link.state != LinkState::Active || self.node.monotonic() < self.groups.note_conflicts_at {
            return;
        }
        let sent = &self.groups.sent;
        let found: Vec<(&String, [u8; 16])> = sent
            .iter()
            .flat_map(|(group, offsets)| {
                offsets.iter().filter(|offset| offset.goes_on_in_source).map(move |offset| (group, offset.topic_id))
            })
            .collect();
        let mut conflicts = BTreeMap::new();
        let mut has_changed = false;
        for linked in self.node.image().linked_topics(&link.name) {
            let not_compared = linked.conflicts().filter(|group| !sent.contains_key(*group));
            let confirmed = found.iter().filter(|(_, topic_id)| *topic_id == linked.topic.id.0).map(|(group, _)| group.as_str());
            let groups: BTreeSet<String> = not_compared.chain(confirmed).map(str::to_owned).collect_by_insert();
            has_changed |= !groups.iter().eq(linked.conflicts());
            conflicts.extend((!groups.is_empty()).then(|| (linked.topic.name.to_string(), groups)));
        }
        if has_changed && let Err(problem) = self.step(link, LinkStep::NoteConflicts(conflicts)).await {
            tracing::info!(link = link.name, cause = problem.message, "link_conflicts_not_stored");
            self.groups.note_conflicts_at = self.node.monotonic() + RETRY_PAUSE;
        }
    }
}
