//! Stores in the metadata what must outlive a driver: the copies that have diverged or lost their source, and each topic's checkpoint.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_engine::link::checkpoint::{Round, Verdict};
use milena_engine::metadata::Image;
use milena_engine::metadata::links::{CopyNote, Link, LinkStep, LinkedTopic};
use milena_engine::types::PartitionIndex;
use milena_reports::link::{Finding, FindingKind};
use milena_support::CollectByInsert;

use super::driver::Driver;
use super::source::View;
use super::survey::{Compared, Survey};

const NOTE_STOPS_PAUSE: Duration = Duration::from_secs(30);

impl Driver {
    pub(crate) async fn check_integrity(&mut self, link: &Link, survey: &Survey, has_current_options: bool) -> Vec<Finding> {
        let (mut notes, mut findings) = (Vec::new(), Vec::new());
        let image = self.node.image();
        let mut earlier = std::mem::take(&mut self.progress);
        for linked in image.linked_topics(&link.name) {
            let topic = linked.topic.name.to_string();
            let range = survey.partitions.range((topic.clone(), 0)..=(topic.clone(), i32::MAX));
            let partitions: BTreeMap<i32, &Compared> = range.map(|((_, index), compared)| (*index, compared)).collect_by_insert();
            notes.extend(new_divergences(&linked, &partitions));
            let round = Round {
                now: self.node.now().wall.get(),
                tombstone_ms: tombstone_ms(&image, &topic).or_else(|| partitions.values().find_map(|it| it.copy.as_ref()?.tombstone_ms)),
                has_current_options,
                source_ends: partitions.values().map(|compared| Some(compared.source.as_ref().ok()?.0)).collect(),
                copy_ends: partitions.values().map(|compared| Some(compared.copy.as_ref()?.high_watermark)).collect(),
            };
            let progress = self.progress.entry(linked.topic.id).or_insert(earlier.remove(&linked.topic.id).unwrap_or_default());
            match progress.advance(linked.checkpoint(), &round) {
                Verdict::Intact => {}
                // The first checkpoint lets consumers fetch their offsets.
                Verdict::Store(_) if linked.checkpoint().is_none() && !self.groups.is_settled => {}
                Verdict::Store(checkpoint) => notes.push(CopyNote::Checkpoint { topic, checkpoint: Some(checkpoint) }),
                Verdict::Gap => findings.push(Finding::new(
                    FindingKind::Compaction,
                    format!(
                        "topic {topic}: the copy was behind for longer than delete.retention.ms, so it may keep deleted keys or aborted \
                        records; save the records that only this copy has, and delete the topic here to copy it again"
                    ),
                )),
            }
        }
        drop(image);
        if !notes.is_empty() {
            let failure = self.step(link, LinkStep::NoteCopies(notes)).await.err();
            findings.extend(failure.map(|problem| problem.finding(FindingKind::Pending, "the state of the copies")));
        }
        findings
    }

    /// Stores which topics the source has deleted or created again. Until every node has the feature, only this driver remembers that.
    pub(crate) async fn store_stops(&mut self, link: &Link, view: &View) {
        let image = self.node.image();
        let mut causes = BTreeMap::new();
        let mut has_changed = false;
        for linked in image.linked_topics(&link.name) {
            let cause = match view.original(&linked) {
                Ok(_) => None,
                Err(error) if error.is_temporary() => linked.stop().map(str::to_owned),
                Err(error) => Some(error.to_string()),
            };
            has_changed |= cause.as_deref() != linked.stop();
            causes.extend(cause.map(|cause| (linked.topic.name.to_string(), cause)));
        }
        let is_due = has_changed && self.node.monotonic() >= self.note_stops_at;
        drop(image);
        if is_due && let Err(problem) = self.step(link, LinkStep::NoteStops(causes)).await {
            tracing::info!(link = link.name, cause = problem.message, "link_stops_not_stored");
            self.note_stops_at = self.node.monotonic() + NOTE_STOPS_PAUSE;
        }
    }
}

/// `delete.retention.ms` of a compacted topic. The partitions' own options may be a moment older than the metadata.
fn tombstone_ms(image: &Image, topic: &str) -> Option<u64> {
    let options = image.topic_configs(topic)?;
    options.get("cleanup.policy").filter(|policy| policy.contains("compact"))?;
    options.get("delete.retention.ms")?.trim().parse().ok()
}

fn new_divergences(linked: &LinkedTopic, partitions: &BTreeMap<i32, &Compared>) -> Vec<CopyNote> {
    let note = |(&partition, compared): (&i32, &&Compared)| {
        let cause = compared.copy.as_ref()?.divergence.clone().filter(|_| linked.divergence(PartitionIndex(partition)).is_none())?;
        Some(CopyNote::Diverged { topic: linked.topic.name.to_string(), partition, cause })
    };
    partitions.iter().filter_map(note).collect()
}
