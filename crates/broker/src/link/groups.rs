//! Copies the offsets of the source's consumer and share groups, and holds each group until its offsets are final.
//!
//! An offset beyond the copy is lowered to the copy's end, so a failover skips nothing. A group is held while it has members in the
//! source or a lowered offset: a member that joined here would repeat records, which an exactly-once application must not.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::link::{Finding, FindingKind};
use milena_engine::metadata::links::{Link, LinkState, LinkStep, LinkedTopic};
use milena_engine::types::{BrokerId, PartitionIndex};
use milena_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use milena_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use milena_protocol::messages::list_groups_request::ListGroupsRequest;
use milena_protocol::messages::list_groups_response::ListedGroup;
use milena_protocol::messages::offset_fetch_request::OffsetFetchRequest;
use milena_protocol::{ApiKey, ErrorCode};
use regex::Regex;

use super::driver::{Depth, Driver};
use super::nodes::{Action, GroupCopy, Imported, OffsetCopy};
use super::observations::Problem;
use super::settings::pattern;
use super::source::{Connection, SourceError, View, check};
use super::survey::Survey;
use crate::coordinator::OFFSETS_TOPIC;

/// What the driver remembers of the groups.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// What each group's coordinator here has confirmed.
    copied: BTreeMap<String, GroupCopy>,
    /// The groups whose type has options.
    pub(super) configurable: Vec<String>,
    /// The groups that have members in the source.
    pub(super) active: BTreeSet<String>,
    /// The last count of deletions that each broker here has reported.
    deletions: BTreeMap<BrokerId, u64>,
}

impl Groups {
    /// A deletion here makes the link copy every group again, although its offsets have not changed in the source.
    pub(super) fn on_deletions(&mut self, broker: BrokerId, count: u64) {
        if self.deletions.insert(broker, count).unwrap_or(0) != count {
            self.copied.clear();
        }
    }

    pub(super) fn count(&self) -> usize {
        self.copied.len()
    }
}

/// A group in the source.
struct SourceGroup {
    listed: ListedGroup,
    offsets: Result<Vec<SourceOffset>, SourceError>,
}

struct SourceOffset {
    topic: String,
    partition: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: String,
    /// A share group has finished every record. Kafka's stored start offset then still trails by the last acknowledgements.
    is_drained: bool,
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
    pub(super) async fn copy_groups(&mut self, link: &Link, (view, survey): (&View, &Survey), depth: Depth) -> Vec<Finding> {
        let selection = match pattern(&link.spec.groups) {
            Ok(selection) => selection,
            Err(problem) => return vec![problem.finding(FindingKind::Groups, "groups")],
        };
        let is_final = link.state == LinkState::Frozen;
        let read = self.source().on_each(|_, connection| read_groups(connection, &selection, is_final)).await;
        let image = self.node.image();
        let (topics, held_before) = (image.linked_topics(&link.name), image.held_groups(&link.name));
        let topics = topics.iter().filter(|linked| view.original(linked).is_ok()).map(|linked| (&*linked.topic.name, linked)).collect();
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
        let listed: BTreeSet<String> = groups.iter().map(|group| group.listed.group_id.clone()).collect();
        if plan.findings.is_empty() {
            self.groups.copied.retain(|group, _| listed.contains(group));
        } else {
            plan.held.extend(held_before.difference(&listed).cloned());
        }
        let is_configurable = |group: &&SourceGroup| !["", "classic"].contains(&group.listed.group_type.to_lowercase().as_str());
        self.groups.configurable = groups.iter().filter(is_configurable).map(|group| group.listed.group_id.clone()).collect();
        self.groups.active.clear();
        for group in groups {
            self.plan_group(&mut plan, group, (&topics, survey), &held_before);
        }
        if is_final {
            let behind = plan.incomplete.iter().map(|group| format!("group {group:?} has an offset that cannot be copied yet"));
            plan.findings.extend(behind.map(|message| Finding::new(FindingKind::Pending, message)));
        }
        self.import_groups(link, &mut plan, depth).await;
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
            // A client may commit an offset beyond the end of the source too.
            let source_end = compared.and_then(|compared| compared.source.as_ref().ok()).map(|(end, _)| *end);
            // The survey read the end before the group was described, so a drained group has passed it.
            let offset = source_end.filter(|_| is_drained).map_or(offset, |end| end.max(offset));
            is_behind |= offset > copy.high_watermark && (is_active || source_end != Some(copy.high_watermark));
            let is_exact = offset <= copy.high_watermark && leader_epoch < own.leader_epoch.get();
            let (offset, leader_epoch) = (offset.min(copy.high_watermark), if is_exact { leader_epoch } else { -1 });
            copies.push(OffsetCopy { topic_id: linked.topic.id.0, partition, offset, leader_epoch, metadata });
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
        for (group, result) in self.nodes.import(link, (OFFSETS_TOPIC, plan.copies.clone()), Action::CopyGroups).await {
            match result {
                Imported::Copied => self.groups.copied.extend(plan.copies.remove_entry(&group)),
                Imported::Moved { is_behind } => {
                    plan.held.remove(&group);
                    let is_active = self.groups.active.remove(&group);
                    let message = "has been used here, so its offsets are not copied, but it is further in the source";
                    let message = format!("group {group:?} {message}; stop it and delete it here to copy them again");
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

fn is_share(listed: &ListedGroup) -> bool {
    listed.group_type.eq_ignore_ascii_case("share")
}

/// The selected groups that one broker coordinates. States are read first, so the offsets of an empty group are final.
async fn read_groups(connection: &mut Connection, selection: &Regex, is_final: bool) -> Result<Vec<SourceGroup>, SourceError> {
    let response = connection.call(&ListGroupsRequest::default(), 0..=5).await?;
    check(response.error_code)?;
    let mut listed: Vec<ListedGroup> = response.groups.into_iter().filter(|group| selection.is_match(&group.group_id)).collect();
    // Before Kafka 2.6, the list has no states.
    let groups: Vec<String> = listed.iter().filter(|group| group.group_state.is_empty()).map(|group| group.group_id.clone()).collect();
    if !groups.is_empty() {
        let described = connection.call(&DescribeGroupsRequest { groups, ..Default::default() }, 0..=4).await?.groups;
        let mut states: BTreeMap<String, String> = described.into_iter().map(|group| (group.group_id, group.group_state)).collect();
        for group in &mut listed {
            group.group_state = states.remove(&group.group_id).unwrap_or_else(|| group.group_state.clone());
        }
    }
    let mut groups = Vec::new();
    for listed in listed {
        let offsets = match is_share(&listed) {
            true => read_share_offsets(connection, &listed.group_id).await,
            false => read_offsets(connection, &listed.group_id, is_final).await,
        };
        if let Err(error @ SourceError::Unreachable { .. }) = offsets {
            return Err(error);
        }
        groups.push(SourceGroup { listed, offsets });
    }
    Ok(groups)
}

async fn read_offsets(connection: &mut Connection, group: &str, is_final: bool) -> Result<Vec<SourceOffset>, SourceError> {
    let version = connection.version(ApiKey::OffsetFetch, 2..=7).await?;
    let request =
        OffsetFetchRequest { group_id: group.to_owned(), topics: None, require_stable: is_final && version >= 7, ..Default::default() };
    let response = connection.call(&request, version..=version).await?;
    check(response.error_code)?;
    let mut offsets = Vec::new();
    for topic in response.topics {
        for found in topic.partitions {
            check(found.error_code)?;
            let (partition, offset, leader_epoch) = (found.partition_index, found.committed_offset, found.committed_leader_epoch);
            let (topic, metadata) = (topic.name.clone(), found.metadata.unwrap_or_default());
            offsets.extend((offset >= 0).then_some(SourceOffset { topic, partition, offset, leader_epoch, metadata, is_drained: false }));
        }
    }
    Ok(offsets)
}

async fn read_share_offsets(connection: &mut Connection, group: &str) -> Result<Vec<SourceOffset>, SourceError> {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.to_owned(), topics: None, ..Default::default() }];
    let response = connection.call(&DescribeShareGroupOffsetsRequest { groups, ..Default::default() }, 0..=1).await?;
    let described = response.groups.into_iter().next().ok_or(SourceError::Refused(ErrorCode::NotCoordinator.code()))?;
    check(described.error_code)?;
    let mut offsets = Vec::new();
    for topic in described.topics {
        for found in topic.partitions {
            check(found.error_code)?;
            let (topic, partition, offset) = (topic.topic_name.clone(), found.partition_index, found.start_offset);
            let (metadata, is_drained) = (String::new(), found.lag == 0);
            offsets.extend((offset >= 0).then_some(SourceOffset { topic, partition, offset, leader_epoch: -1, metadata, is_drained }));
        }
    }
    Ok(offsets)
}
