//! Copies the offsets of the source's consumer and share groups, and holds each group until its offsets are final.
//!
//! An offset beyond the copy is lowered to the copy's end, so a failover skips nothing. A group is held while it has members in the
//! source or a lowered offset: a member that joined here would repeat records, which an exactly-once application must not.
//!
//! A group that clients have joined here, in an earlier wave for example, gets only the partitions that it has not used here.

use std::collections::{BTreeMap, BTreeSet};

use milena_coordinator::OFFSETS_TOPIC;
use milena_engine::link::offsets::{SourcePosition, copied_position};
use milena_engine::metadata::links::{Link, LinkState, LinkStep, LinkedTopic};
use milena_engine::types::{BrokerId, Monotonic, PartitionIndex};
use milena_reports::link::{Finding, FindingKind};
use milena_support::CollectByInsert;

use super::driver::{Depth, Driver};
use super::held_back::HeldBack;
use super::losses::Check;
use super::nodes::{Action, GroupCopy, Imported, OffsetCopy};
use super::observations::Problem;
use super::settings::pattern;
use super::source::View;
use super::source_groups::{SourceGroup, SourceOffset, Wanted, is_share, read_groups};
use super::survey::Survey;

/// What the driver remembers of the groups.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    /// What each group's coordinator here has confirmed.
    copied: BTreeMap<String, GroupCopy>,
    /// The offsets that each group's coordinator here has received last.
    pub(crate) sent: BTreeMap<String, Vec<OffsetCopy>>,
    /// The last round has copied the offsets of every group, or found a lasting reason why it cannot.
    pub(crate) is_settled: bool,
    /// The copies of the last settled round. An offset in one of them that has not been sent is new in the source.
    settled_topics: BTreeSet<[u8; 16]>,
    /// The groups whose type has options.
    pub(crate) configurable: Vec<String>,
    /// The groups that have members in the source.
    pub(crate) active: BTreeSet<String>,
    /// The last count of deletions that each broker here has reported.
    deletions: BTreeMap<BrokerId, u64>,
    held_back: HeldBack,
    /// When the conflicts may be sent again, after the controller has refused them.
    pub(crate) note_conflicts_at: Monotonic,
}

impl Groups {
    /// A deletion here makes the link copy every group again, although its offsets have not changed in the source.
    pub(crate) fn on_deletions(&mut self, broker: BrokerId, count: u64) {
        if self.deletions.insert(broker, count).unwrap_or(0) != count {
            self.copied.clear();
        }
    }

    /// `conflicts` has the stored ones, which an earlier driver may have found.
    fn add_history(&self, copy: &mut GroupCopy, conflicts: &BTreeSet<([u8; 16], &str)>) {
        let sent = self.sent.get(&copy.group).map_or(&[][..], Vec::as_slice);
        for offset in &mut copy.offsets {
            let place = sent.binary_search_by_key(&(offset.topic_id, offset.partition), |it| (it.topic_id, it.partition));
            let Ok(place) = place else {
                offset.goes_on_in_source =
                    self.settled_topics.contains(&offset.topic_id) || conflicts.contains(&(offset.topic_id, &copy.group));
                continue;
            };
            offset.previous = Some(sent[place].offset);
            offset.goes_on_in_source = sent[place].goes_on_in_source || sent[place].in_source != offset.in_source;
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.copied.len()
    }
}

/// The groups of one round.
#[derive(Default)]
struct Plan {
    copies: BTreeMap<String, GroupCopy>,
    /// The groups whose offsets are not final.
    held: BTreeSet<String>,
    /// The groups with a partition whose copy has not reported.
    incomplete: BTreeSet<String>,
    findings: Vec<Finding>,
}

impl Driver {
    /// While the link is frozen, the offsets must be stable and complete.
    pub(crate) async fn copy_groups(&mut self, link: &Link, (view, survey): (&View, &Survey), depth: Depth) -> Vec<Finding> {
        let began_at = self.node.monotonic();
        self.groups.is_settled = false;
        let selection = match pattern(&link.spec.groups) {
            Ok(selection) => selection,
            Err(problem) => return vec![problem.finding(FindingKind::Groups, "groups")],
        };
        let is_final = link.state == LinkState::Frozen;
        let names = self.node.image().linked_topics(&link.name).iter().map(|linked| linked.topic.name.to_string()).collect_by_insert();
        let wanted = Wanted { groups: &selection, topics: &names, is_final };
        let read = self.source().on_each(|_, connection| read_groups(connection, wanted)).await;
        let image = self.node.image();
        let (topics, held_before) = (image.linked_topics(&link.name), image.held_groups(&link.name));
        let topics =
            topics.iter().filter(|linked| view.original(linked).is_ok()).map(|linked| (&*linked.topic.name, linked)).collect_by_insert();
        let (mut plan, mut groups) = (Plan::default(), Vec::new());
        for result in read {
            match result {
                Ok(listed) => groups.extend(listed),
                Err(error) => plan.findings.push(Problem::from(error).finding(FindingKind::Groups, "listing the groups")),
            }
        }
        // No broker lists a group whose coordinator is down.
        let offline = view.topics.get(OFFSETS_TOPIC).filter(|topic| topic.partitions.iter().any(|partition| partition.leader_id < 0));
        plan.findings.extend(offline.map(|_| Finding::new(FindingKind::Pending, "a group coordinator of the source is offline")));
        let listed: BTreeSet<String> = groups.iter().map(|group| group.listed.group_id.clone()).collect_by_insert();
        if plan.findings.is_empty() {
            self.groups.copied.retain(|group, _| listed.contains(group));
            self.groups.held_back.retain(&listed);
            self.memory.groups_ahead.retain(|group| listed.contains(group));
            Box::pin(self.forget_deleted_groups(link, &listed, wanted)).await;
        } else {
            plan.held.extend(held_before.difference(&listed).cloned());
        }
        let is_configurable = |group: &&SourceGroup| !["", "classic"].contains(&group.listed.group_type.to_lowercase().as_str());
        self.groups.configurable = groups.iter().filter(is_configurable).map(|group| group.listed.group_id.clone()).collect();
        self.groups.active.clear();
        for group in groups {
            self.plan_group(&mut plan, group, (&topics, survey), &held_before);
        }
        let (now, complete_at) = (self.node.monotonic(), self.groups.held_back.complete_at(survey, is_final));
        for (group, copy) in plan.copies.iter_mut().filter(|(_, copy)| !copy.is_share) {
            let admitted = self.groups.held_back.admit(now, copy.clone(), complete_at);
            plan.held.extend((admitted != *copy).then(|| group.clone()));
            *copy = admitted;
        }
        if is_final {
            let behind = plan.incomplete.iter().map(|group| format!("group {group:?} has an offset that cannot be copied yet"));
            plan.findings.extend(behind.map(|message| Finding::new(FindingKind::Pending, message)));
        }
        self.import_groups(link, &mut plan, depth).await;
        Box::pin(self.store_conflicts(link)).await;
        self.groups.is_settled = plan.incomplete.is_empty() && plan.findings.iter().all(|finding| !finding.kind.is_temporary());
        if self.groups.is_settled {
            self.memory.groups = Some(Check::of(began_at, &plan.findings, FindingKind::Groups));
            self.groups.settled_topics = topics.values().map(|linked| linked.topic.id.0).collect_by_insert();
        }
        if !is_final && plan.held != held_before {
            let held = self.step(link, LinkStep::HoldGroups(plan.held)).await;
            plan.findings.extend(held.err().map(|problem| problem.finding(FindingKind::Groups, "holding groups")));
        }
        plan.findings
    }

    fn plan_group(
        &mut self,
        plan: &mut Plan,
        SourceGroup { listed, offsets }: SourceGroup,
        (topics, survey): (&BTreeMap<&str, &LinkedTopic>, &Survey),
        held_before: &BTreeSet<String>,
    ) {
        let (is_share, is_active) = (is_share(&listed), !["empty", "dead"].contains(&listed.group_state.to_lowercase().as_str()));
        let group = listed.group_id;
        let offsets = match offsets {
            Ok(offsets) => offsets,
            Err(error) => {
                plan.findings.push(Problem::from(error).finding(FindingKind::Groups, format_args!("group {group:?}")));
                plan.held.extend(held_before.get(&group).cloned());
                return;
            }
        };
        let (mut copies, mut is_behind, mut is_incomplete) = (Vec::new(), false, false);
        for SourceOffset { topic, partition, offset, leader_epoch, metadata, is_drained } in offsets {
            let Some(linked) = topics.get(topic.as_str()) else { continue };
            let (own, compared) = (linked.topic.partitions.get(&PartitionIndex(partition)), survey.partitions.get(&(topic, partition)));
            let Some((own, copy)) = own.zip(compared.and_then(|compared| compared.copy.as_ref())) else {
                is_incomplete = true;
                continue;
            };
            // The survey read the end before the group was described, so a drained group has passed it.
            let end = compared.and_then(|compared| compared.source.as_ref().ok()).map(|(end, _)| *end);
            let source = SourcePosition { offset, leader_epoch, end, is_active, is_drained };
            let copied = copied_position(source, copy.high_watermark, own.leader_epoch.get());
            is_behind |= copied.is_behind;
            copies.push(OffsetCopy {
                topic_id: linked.topic.id.0,
                partition,
                offset: copied.offset,
                leader_epoch: copied.leader_epoch,
                metadata,
                previous: None,
                in_source: offset,
                goes_on_in_source: false,
            });
        }
        if copies.is_empty() && !is_incomplete {
            return;
        }
        copies.sort_by_key(|copy| (copy.topic_id, copy.partition));
        self.groups.active.extend(is_active.then(|| group.clone()));
        plan.incomplete.extend(is_incomplete.then(|| group.clone()));
        // A share group does not record whether it was used here, so a later copy could undo its progress.
        plan.held.extend((is_active || is_behind || is_incomplete || is_share).then(|| group.clone()));
        plan.copies.insert(group.clone(), GroupCopy { group, is_share, offsets: copies });
    }

    async fn import_groups(&mut self, link: &Link, plan: &mut Plan, depth: Depth) {
        // Full rounds send unchanged offsets too, which restores any that have expired here.
        // So does a group that is about to be held, because clients may have joined it here.
        let image = self.node.image();
        let is_newly_held = |group: &String| plan.held.contains(group) && image.link_holding(group).is_none();
        plan.copies.retain(|group, copy| depth == Depth::Full || is_newly_held(group) || self.groups.copied.get(group) != Some(copy));
        plan.copies.keys().for_each(|group| drop(self.groups.copied.remove(group)));
        let mut copies: BTreeMap<String, GroupCopy> = plan.copies.clone();
        let topics = image.linked_topics(&link.name);
        let conflicts = topics.iter().flat_map(|linked| linked.conflicts().map(|group| (linked.topic.id.0, group))).collect_by_insert();
        copies.values_mut().for_each(|copy| self.groups.add_history(copy, &conflicts));
        for (group, result) in self.nodes.import(link, (OFFSETS_TOPIC, copies.clone()), Action::CopyGroups).await {
            if let Some(mut sent) = copies.remove(&group).filter(|_| !matches!(result, Imported::Failed(_))) {
                // A conflict is remembered until the group's own offset is deleted.
                let has_conflict = !sent.is_share && matches!(result, Imported::Moved { is_behind: true, .. });
                sent.offsets.iter_mut().for_each(|offset| offset.goes_on_in_source &= has_conflict);
                self.groups.sent.insert(group.clone(), sent.offsets);
                self.memory.groups_ahead.remove(&group);
            }
            match result {
                Imported::Copied => self.groups.copied.extend(plan.copies.remove_entry(&group)),
                Imported::Moved { is_behind, is_ahead } => {
                    self.memory.groups_ahead.extend((is_ahead && !is_behind).then(|| group.clone()));
                    plan.held.remove(&group);
                    let is_active = self.groups.active.remove(&group);
                    let message = format!(
                        "group {group:?} has used a linked partition here, so its offset is not copied, but it has gone on in the source; \
                        to copy it again, stop the group here and run `milena consumer-groups --delete-offsets` for that topic"
                    );
                    plan.findings.extend(is_behind.then(|| Finding::new(FindingKind::Groups, message)));
                    let message = format!("group {group:?} has been used here and has members in the source, so it repeats records");
                    plan.findings.extend((is_active && !is_behind).then(|| Finding::new(FindingKind::Note, message)));
                }
                Imported::Failed(problem) => {
                    plan.findings.push(problem.finding(FindingKind::Groups, format_args!("group {group:?}")));
                    // The group may have moved here, in which case its members must not be locked out.
                    if image.link_holding(&group).is_none() {
                        plan.held.remove(&group);
                    } else {
                        plan.held.insert(group);
                    }
                }
            }
        }
    }
}
