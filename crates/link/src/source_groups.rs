//! Reads the groups that one broker of the source coordinates, with their offsets.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use milena_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use milena_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use milena_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use milena_protocol::messages::list_groups_request::ListGroupsRequest;
use milena_protocol::messages::list_groups_response::ListedGroup;
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use milena_protocol::messages::offset_fetch_response::{OffsetFetchResponse, OffsetFetchResponseGroup};
use milena_protocol::{ApiKey, ErrorCode};
use milena_support::CollectByInsert;
use regex::Regex;

use super::source::{Connection, SourceError, check};

const GROUPS_PER_REQUEST: usize = 1000;
/// The first version of OffsetFetch that takes several groups, from Kafka 3.0.
const BATCH_VERSION: i16 = 8;
/// An older broker serves one group at a time on each connection. It gets one more connection for this many groups.
const GROUPS_PER_CONNECTION: usize = 16;
const CONNECTIONS_MAX: usize = 32;

pub(crate) struct SourceGroup {
    pub(crate) listed: ListedGroup,
    pub(crate) offsets: Offsets,
}

pub(crate) struct SourceOffset {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: String,
    /// A share group has finished every record.
    pub(crate) is_drained: bool,
}

type Offsets = Result<Vec<SourceOffset>, SourceError>;

pub(crate) fn is_share(listed: &ListedGroup) -> bool {
    listed.group_type.eq_ignore_ascii_case("share")
}

/// Which offsets to read.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) groups: &'a Regex,
    pub(crate) topics: &'a BTreeSet<String>,
    /// An open transaction's offset in one of `topics` is an error.
    pub(crate) is_final: bool,
}

/// States are read first, so the offsets of an empty group are final.
pub(crate) async fn read_groups(connection: &mut Connection, wanted: Wanted<'_>) -> Result<Vec<SourceGroup>, SourceError> {
    let listed = list(connection, wanted.groups).await?;
    let ids = |share: bool| Vec::from_iter(listed.iter().filter(|group| is_share(group) == share).map(|group| group.group_id.as_str()));
    let mut offsets = read_offsets(connection, &ids(false), wanted).await?;
    offsets.extend(read_share_offsets(connection, &ids(true)).await?);
    let with_offsets = |listed: ListedGroup| {
        let offsets = offsets.remove(&listed.group_id).unwrap_or(Err(SourceError::Refused(ErrorCode::NotCoordinator.code())));
        SourceGroup { listed, offsets }
    };
    Ok(listed.into_iter().map(with_offsets).collect())
}

async fn list(connection: &mut Connection, selection: &Regex) -> Result<Vec<ListedGroup>, SourceError> {
    let response = connection.call(&ListGroupsRequest::default(), 0..=5).await?;
    check(response.error_code)?;
    let mut listed: Vec<ListedGroup> = response.groups.into_iter().filter(|group| selection.is_match(&group.group_id)).collect();
    // Before Kafka 2.6, the list has no states.
    let groups: Vec<String> = listed.iter().filter(|group| group.group_state.is_empty()).map(|group| group.group_id.clone()).collect();
    if !groups.is_empty() {
        let described = connection.call(&DescribeGroupsRequest { groups, ..Default::default() }, 0..=4).await?.groups;
        let mut states: BTreeMap<String, String> =
            described.into_iter().map(|group| (group.group_id, group.group_state)).collect_by_insert();
        for group in &mut listed {
            group.group_state = states.remove(&group.group_id).unwrap_or_else(|| group.group_state.clone());
        }
    }
    Ok(listed)
}

pub(crate) async fn read_offsets(
    connection: &mut Connection,
    groups: &[&str],
    wanted: Wanted<'_>,
) -> Result<BTreeMap<String, Offsets>, SourceError> {
    let mut offsets = BTreeMap::new();
    if groups.is_empty() {
        return Ok(offsets);
    }
    let version = connection.version(ApiKey::OffsetFetch, 2..=BATCH_VERSION).await?;
    if version < BATCH_VERSION {
        let count = groups.len().div_ceil(GROUPS_PER_CONNECTION).min(CONNECTIONS_MAX);
        let shares = connection.spares(count).iter_mut().zip(groups.chunks(groups.len().div_ceil(count)));
        let reads: Vec<_> = shares.map(|(connection, groups)| read_singly(connection, groups, version, wanted)).collect();
        for read in join_all(reads).await {
            offsets.extend(read?);
        }
        return Ok(offsets);
    }
    for chunk in groups.chunks(GROUPS_PER_REQUEST) {
        let groups = chunk.iter().map(|id| OffsetFetchRequestGroup { group_id: (*id).to_owned(), topics: None, ..Default::default() });
        let request = OffsetFetchRequest { groups: groups.collect(), require_stable: wanted.is_final, ..Default::default() };
        let response = connection.call(&request, version..=version).await?;
        offsets.extend(response.groups.into_iter().map(|group| (group.group_id.clone(), offsets_in_batch(group, wanted.topics))));
    }
    Ok(offsets)
}

async fn read_singly(
    connection: &mut Connection,
    groups: &[&str],
    version: i16,
    wanted: Wanted<'_>,
) -> Result<Vec<(String, Offsets)>, SourceError> {
    let mut offsets = Vec::new();
    for &group in groups {
        let require_stable = wanted.is_final && version >= 7;
        let request = OffsetFetchRequest { group_id: group.to_owned(), topics: None, require_stable, ..Default::default() };
        offsets.push((group.to_owned(), offsets_in(connection.call(&request, version..=version).await?, wanted.topics)));
    }
    Ok(offsets)
}

fn offsets_in(response: OffsetFetchResponse, topics: &BTreeSet<String>) -> Offsets {
    check(response.error_code)?;
    let mut offsets = Vec::new();
    for topic in response.topics.into_iter().filter(|topic| topics.contains(&topic.name)) {
        for found in topic.partitions {
            check(found.error_code)?;
            offsets.extend(committed(
                &topic.name,
                found.partition_index,
                found.committed_offset,
                found.committed_leader_epoch,
                found.metadata,
            ));
        }
    }
    Ok(offsets)
}

fn offsets_in_batch(group: OffsetFetchResponseGroup, topics: &BTreeSet<String>) -> Offsets {
    check(group.error_code)?;
    let mut offsets = Vec::new();
    for topic in group.topics.into_iter().filter(|topic| topics.contains(&topic.name)) {
        for found in topic.partitions {
            check(found.error_code)?;
            offsets.extend(committed(
                &topic.name,
                found.partition_index,
                found.committed_offset,
                found.committed_leader_epoch,
                found.metadata,
            ));
        }
    }
    Ok(offsets)
}

fn committed(topic: &str, partition: i32, offset: i64, leader_epoch: i32, metadata: Option<String>) -> Option<SourceOffset> {
    let metadata = metadata.unwrap_or_default();
    (offset >= 0).then(|| SourceOffset { topic: topic.to_owned(), partition, offset, leader_epoch, metadata, is_drained: false })
}

async fn read_share_offsets(connection: &mut Connection, groups: &[&str]) -> Result<BTreeMap<String, Offsets>, SourceError> {
    let mut offsets = BTreeMap::new();
    for chunk in groups.chunks(GROUPS_PER_REQUEST) {
        let asked = |id: &&str| DescribeShareGroupOffsetsRequestGroup { group_id: (*id).to_owned(), topics: None, ..Default::default() };
        let request = DescribeShareGroupOffsetsRequest { groups: chunk.iter().map(asked).collect(), ..Default::default() };
        match connection.call(&request, 0..=1).await {
            Ok(response) => offsets.extend(response.groups.into_iter().map(|group| (group.group_id.clone(), share_offsets_in(group)))),
            Err(error @ SourceError::Unsupported(_)) => offsets.extend(chunk.iter().map(|id| ((*id).to_owned(), Err(error.clone())))),
            Err(error) => return Err(error),
        }
    }
    Ok(offsets)
}

fn share_offsets_in(group: DescribeShareGroupOffsetsResponseGroup) -> Offsets {
    check(group.error_code)?;
    let mut offsets = Vec::new();
    for topic in group.topics {
        for found in topic.partitions {
            check(found.error_code)?;
            let start = committed(&topic.topic_name, found.partition_index, found.start_offset, -1, None);
            offsets.extend(start.map(|start| SourceOffset { is_drained: found.lag == 0, ..start }));
        }
    }
    Ok(offsets)
}
