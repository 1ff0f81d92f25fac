//! Describing many groups with a few requests to each coordinator.

use std::collections::BTreeMap;

use milena_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use milena_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use milena_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use milena_support::CollectByInsert;

use super::group_offsets::{BY_NAME, fetched_offsets};
use super::groups::{classic_group, consumer_group};
use super::routing::{AtMost, ITEMS_PER_REQUEST};
use super::{Admin, GroupDescription, GroupOffset};
use crate::cluster::Target;
use crate::{Error, ErrorKind, Node, Result, TopicPartition};

/// The first versions of FindCoordinator and OffsetFetch that take several groups.
const FINDS_MANY: i16 = 4;
const FETCHES_MANY: i16 = 8;

/// What [`Admin::describe_group`] and [`Admin::list_group_offsets`] return.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SurveyedGroup {
    /// The group's state and members.
    pub description: GroupDescription,
    /// The group's committed offsets.
    pub offsets: BTreeMap<TopicPartition, GroupOffset>,
}

impl Admin {
    /// Describes classic and KIP-848 groups, with their offsets. It makes one attempt, and leaves out every group that this did not
    /// describe. Ask for such a group alone, which retries and returns the reason.
    pub async fn survey_groups(&self, groups: &[String]) -> BTreeMap<String, SurveyedGroup> {
        let mut surveyed = BTreeMap::new();
        for (coordinator, groups) in self.coordinators(groups).await.unwrap_or_default().into_values() {
            for part in groups.chunks(ITEMS_PER_REQUEST) {
                let Ok(found) = self.survey_at(&coordinator, part).await else { break };
                surveyed.extend(found);
            }
        }
        surveyed
    }

    async fn coordinators(&self, groups: &[String]) -> Result<BTreeMap<i32, (Node, Vec<String>)>> {
        let build = |version| {
            takes_many(version, FINDS_MANY).map(|()| FindCoordinatorRequest { coordinator_keys: groups.to_vec(), ..Default::default() })
        };
        let response = self.cluster.call(&Target::Any, self.cluster.deadline(), build, Ok).await?;
        let mut by_node = BTreeMap::new();
        for found in response.coordinators.into_iter().filter(|found| found.error_code == 0) {
            let node = || (Node::new(found.node_id, found.host, found.port, None), Vec::new());
            by_node.entry(found.node_id).or_insert_with(node).1.push(found.key);
        }
        Ok(by_node)
    }

    async fn survey_at(&self, coordinator: &Node, groups: &[String]) -> Result<BTreeMap<String, SurveyedGroup>> {
        let (node, deadline) = (coordinator.id, self.cluster.deadline());
        let mut described = BTreeMap::new();
        let build = |_| Ok(ConsumerGroupDescribeRequest { group_ids: groups.to_vec(), ..Default::default() });
        let mut classic = Vec::new();
        match self.call_once(node, deadline, build).await {
            Ok(response) => {
                for group in response.groups {
                    match Error::check(group.error_code, None) {
                        Ok(()) => drop(described.insert(group.group_id.clone(), consumer_group(group, coordinator.clone()))),
                        Err(error) => classic.extend(super::groups::may_be_classic(&error).then_some(group.group_id)),
                    }
                }
            }
            Err(error) if super::groups::may_be_classic(&error) => classic = groups.to_vec(),
            Err(error) => return Err(error),
        }
        let build = |_| Ok(DescribeGroupsRequest { groups: classic.clone(), ..Default::default() });
        for group in self.call_once(node, deadline, build).await?.groups {
            if group.error_code == 0 && group.group_state != "Dead" {
                described.insert(group.group_id.clone(), classic_group(group, coordinator.clone()));
            }
        }
        let build = |version| {
            let whole = |id: &String| OffsetFetchRequestGroup { group_id: id.clone(), topics: None, ..Default::default() };
            let request = OffsetFetchRequest { groups: described.keys().map(whole).collect(), ..Default::default() };
            takes_many(version, FETCHES_MANY).map(|()| AtMost::<_, BY_NAME>(request))
        };
        let fetched = self.call_once(node, deadline, build).await?.groups;
        let surveyed = fetched.into_iter().filter_map(|group| {
            let (id, description) = described.remove_entry(&group.group_id)?;
            let offsets = fetched_offsets(OffsetFetchResponse { groups: vec![group], ..Default::default() }).ok()?;
            Some((id, SurveyedGroup { description, offsets }))
        });
        Ok(surveyed.collect_by_insert())
    }
}

fn takes_many(version: i16, first: i16) -> Result<()> {
    if version >= first { Ok(()) } else { Err(Error::new(ErrorKind::UnsupportedVersion, "the broker takes one group in a request")) }
}
