//! Follows the groups whose offsets a link no longer copies: those that the source has deleted, and those that stay there after a promotion.

use std::collections::{BTreeMap, BTreeSet};

use milena_coordinator::OFFSETS_TOPIC;
use milena_engine::metadata::links::Link;
use milena_protocol::ErrorCode;
use milena_reports::link::{Finding, FindingKind};
use milena_support::CollectByInsert;

use super::driver::Driver;
use super::nodes::{Action, GroupCopy, Imported, OffsetCopy};
use super::settings::pattern;
use super::source::SourceError;
use super::source_groups::{SourceOffset, Wanted, is_share, read_groups, read_offsets};
use super::survey::Survey;

impl Driver {
    /// A listing also omits a group that the link may no longer describe, so its coordinator must confirm that the offsets are gone.
    pub(crate) async fn forget_deleted_groups(&mut self, link: &Link, listed: &BTreeSet<String>, wanted: Wanted<'_>) {
        let mut unlisted: BTreeMap<String, Vec<OffsetCopy>> =
            self.groups.sent.extract_if(.., |group, _| !listed.contains(group)).collect_by_insert();
        // The offsets in a topic that has moved to another link are that link's.
        let topics = self.node.image().linked_topics(&link.name);
        unlisted.values_mut().for_each(|offsets| offsets.retain(|offset| topics.iter().any(|linked| linked.topic.id.0 == offset.topic_id)));
        let names: Vec<&str> = unlisted.keys().map(String::as_str).collect();
        let responses = self.source().on_each(|_, connection| read_offsets(connection, &names, wanted)).await;
        let mut deleted = BTreeMap::new();
        for (group, offsets) in responses.into_iter().flatten().flatten() {
            let is_gone = match offsets {
                Ok(offsets) => offsets.is_empty(),
                Err(error) => matches!(error, SourceError::Refused(code) if code == ErrorCode::GroupIdNotFound.code()),
            };
            if is_gone && let Some(offsets) = unlisted.remove(&group) {
                deleted.insert(group.clone(), GroupCopy { group, is_share: false, offsets });
            }
        }
        for (group, result) in self.nodes.import(link, (OFFSETS_TOPIC, deleted.clone()), Action::ForgetGroups).await {
            // The next round tries again.
            if let (Imported::Failed(_), Some(copy)) = (result, deleted.remove(&group)) {
                self.groups.sent.insert(group, copy.offsets);
            }
        }
    }

    /// Notes for the consumer groups that have read copied records in the source which they have yet to read here.
    pub(crate) async fn groups_left_behind(&mut self, link: &Link, survey: &Survey) -> Vec<Finding> {
        let Ok(selection) = pattern(&link.spec.groups) else { return Vec::new() };
        let (image, statuses) = (self.node.image(), survey.statuses(link));
        let topics = statuses.iter().map(|status| status.topic.clone()).collect_by_insert();
        let ends: BTreeMap<(&str, i32), i64> =
            statuses.iter().filter_map(|it| Some(((it.topic.as_str(), it.partition), it.copy_end?))).collect_by_insert();
        let within_copy = |source: SourceOffset| {
            let offset = source.offset.min(*ends.get(&(source.topic.as_str(), source.partition))?);
            Some(OffsetCopy { topic_id: image.topic(&source.topic)?.id.0, partition: source.partition, offset, ..OffsetCopy::default() })
        };
        let wanted = Wanted { groups: &selection, topics: &topics, is_final: false };
        let read = self.source().on_each(|_, connection| read_groups(connection, wanted)).await;
        let (mut is_complete, mut copies) = (read.iter().all(Result::is_ok), BTreeMap::new());
        for source in read.into_iter().flatten().flatten().filter(|group| !is_share(&group.listed)) {
            is_complete &= source.offsets.is_ok();
            let offsets: Vec<OffsetCopy> = source.offsets.into_iter().flatten().filter_map(&within_copy).collect();
            if !offsets.is_empty() {
                copies.insert(source.listed.group_id.clone(), GroupCopy { group: source.listed.group_id, is_share: false, offsets });
            }
        }
        let mut notes = Vec::new();
        for (group, result) in self.nodes.import(link, (OFFSETS_TOPIC, copies), Action::CompareGroups).await {
            is_complete &= !matches!(result, Imported::Failed(_));
            if matches!(result, Imported::Moved { is_behind: true, .. }) {
                notes.push(format!(
                    "group {group:?} is further in the source, so it repeats records here; `milena link verify` shows its offsets"
                ));
            }
        }
        notes.extend((!is_complete).then(|| "some groups could not be compared with the source; `milena link verify` says why".to_owned()));
        notes.into_iter().map(|note| Finding::new(FindingKind::Note, note)).collect()
    }
}
