//! Commits offsets for many groups and reads them back.
//!
//! A deposed coordinator may serve stale offsets, as in Kafka. The committer therefore reads a group only from a node that has just
//! acknowledged a commit for it, and so must have loaded all earlier ones.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_protocol::messages::offset_fetch_request::OffsetFetchRequest;

use super::history::{CommitRead, Commits, PARTITIONS, Partition};
use super::session::Session;

/// Enough that a lost commit is usually read before it is overwritten.
const GROUPS: u64 = 6;
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Committer {
    session: Session,
    coordinators: BTreeMap<u64, i32>,
    commits: BTreeMap<(u64, Partition), Commits>,
    last_value: i64,
}

impl Committer {
    pub(super) fn new(session: Session) -> Self {
        Self { session, coordinators: BTreeMap::new(), commits: BTreeMap::new(), last_value: 0 }
    }

    pub(super) async fn run(mut self) {
        while !self.session.shared.finishing.get() {
            let group = self.session.random.below(GROUPS);
            self.commit_and_read(group).await;
            self.session.idle(300).await;
        }
        for group in 0..GROUPS {
            while self.commit_and_read(group).await.is_none() {
                self.session.idle(300).await;
            }
        }
    }

    pub(super) async fn coordinator(&mut self, group: u64) -> Option<i32> {
        if let Some(node) = self.coordinators.remove(&group) {
            return Some(node);
        }
        let request = FindCoordinatorRequest { coordinator_keys: vec![name(group)], ..FindCoordinatorRequest::default() };
        let node = self.session.any_broker();
        let found = self.session.call(node, &request, 4, TIMEOUT).await?.coordinators.pop()?;
        self.succeeded(node, "FindCoordinator", found.error_code).map(|()| found.node_id)
    }

    async fn commit_and_read(&mut self, group: u64) -> Option<()> {
        let node = self.coordinator(group).await?;
        self.commit(node, group).await?;
        self.read(node, group).await?;
        self.coordinators.insert(group, node);
        Some(())
    }

    async fn commit(&mut self, node: i32, group: u64) -> Option<()> {
        self.last_value += 1;
        let (value, partition) = (self.last_value, *super::pick(&mut self.session.random, &PARTITIONS));
        let offset = OffsetCommitRequestPartition { partition_index: partition.1, committed_offset: value, ..Default::default() };
        let topic = OffsetCommitRequestTopic { name: partition.0.to_owned(), partitions: vec![offset], ..Default::default() };
        let request =
            OffsetCommitRequest { group_id: name(group), generation_id_or_member_epoch: -1, topics: vec![topic], ..Default::default() };
        let response = self.session.call(node, &request, 8, TIMEOUT).await;
        let code = response.and_then(|mut response| Some(response.topics.pop()?.partitions.pop()?.error_code));
        tracing::debug!(group, ?partition, value, node, ?code, "committed");
        let commits = self.commits.entry((group, partition)).or_default();
        match code {
            Some(0) => {
                commits.acknowledged = Some(value);
                commits.uncertain.clear();
            }
            Some(_) => _ = commits.uncertain.insert(value),
            None => _ = commits.unanswered.insert(value),
        }
        self.succeeded(node, "OffsetCommit", code?)
    }

    async fn read(&mut self, node: i32, group: u64) -> Option<()> {
        let request = OffsetFetchRequest { group_id: name(group), topics: None, ..OffsetFetchRequest::default() };
        let response = self.session.call(node, &request, 7, TIMEOUT).await?;
        self.succeeded(node, "OffsetFetch", response.error_code)?;
        for partition in PARTITIONS {
            let mut offsets = response.topics.iter().filter(|topic| topic.name == partition.0).flat_map(|topic| &topic.partitions);
            let found = offsets.find(|offset| offset.partition_index == partition.1).map(|offset| offset.committed_offset);
            let commits = self.commits.get(&(group, partition)).cloned().unwrap_or_default();
            let read = CommitRead { group: name(group), partition, found, commits, node, at: self.session.shared.now() };
            self.session.shared.history.borrow_mut().commit_reads.push(read);
        }
        Some(())
    }

    fn succeeded(&self, node: i32, request: &str, code: i16) -> Option<()> {
        if code != 0 {
            self.session.shared.expect_retriable(node, request, code, &[]);
        }
        (code == 0).then_some(())
    }
}

fn name(group: u64) -> String {
    format!("group-{group}")
}
