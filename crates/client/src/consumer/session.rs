//! A fetch session with one broker (KIP-227): after the first request, only the partitions that changed are sent. No I/O.

use std::collections::BTreeMap;

use milena_protocol::Uuid;
use milena_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};

use crate::TopicPartition;

const FIRST_WITH_SESSIONS: i16 = 7;
const LAST_WITH_NAMES: i16 = 12;
const CLOSING_EPOCH: i32 = -1;

/// What a fetch asks of one partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    pub(super) topic_id: Uuid,
    pub(super) offset: i64,
    pub(super) leader_epoch: i32,
    pub(super) token: u64,
}

#[derive(Debug, Default)]
pub(super) struct Session {
    /// 0 without a session.
    id: i32,
    /// 0 makes the next request a full one, which replaces the session.
    epoch: i32,
    version: i16,
    /// The partitions of the last request, including those it left implicit.
    pub(super) partitions: BTreeMap<TopicPartition, Wanted>,
    full_requests: usize,
}

impl Session {
    /// Fills in the session fields and partitions of `request`, and returns the version to send it in.
    pub(super) fn prepare(
        &mut self,
        request: &mut FetchRequest,
        wanted: BTreeMap<TopicPartition, Wanted>,
        highest: i16,
        max_bytes: i32,
    ) -> i16 {
        let version = if wanted.values().any(|wanted| wanted.topic_id.is_zero()) { highest.min(LAST_WITH_NAMES) } else { highest };
        let recreated = |(partition, old): (_, &Wanted)| wanted.get(partition).is_some_and(|new| new.topic_id != old.topic_id);
        if std::mem::replace(&mut self.version, version) != version || self.partitions.iter().any(recreated) {
            self.epoch = 0;
        }
        if self.epoch == 0 {
            self.partitions.clear();
        }
        let is_known = |partition, new: &Wanted| {
            self.partitions.get(partition).is_some_and(|old| (old.offset, old.leader_epoch) == (new.offset, new.leader_epoch))
        };
        let mut changed: Vec<_> = wanted.iter().filter(|(partition, new)| !is_known(*partition, new)).collect();
        if self.epoch == 0 && !changed.is_empty() {
            // A broker fills a response in request order, so without a session the first partitions would starve the rest.
            let first = self.full_requests % changed.len();
            changed.rotate_left(first);
            self.full_requests += 1;
        }
        for topic in changed.chunk_by(|(a, _), (b, _)| a.topic == b.topic) {
            let partitions = topic.iter().map(|(partition, wanted)| FetchPartition {
                partition: partition.partition,
                current_leader_epoch: wanted.leader_epoch,
                fetch_offset: wanted.offset,
                partition_max_bytes: max_bytes,
                ..Default::default()
            });
            let (topic, topic_id) = (topic[0].0.topic().to_owned(), topic[0].1.topic_id);
            request.topics.push(FetchTopic { topic, topic_id, partitions: partitions.collect(), ..Default::default() });
        }
        let removed: Vec<_> = self.partitions.iter().filter(|(partition, _)| !wanted.contains_key(partition)).collect();
        for topic in removed.chunk_by(|(a, _), (b, _)| a.topic == b.topic) {
            let partitions = topic.iter().map(|(partition, _)| partition.partition).collect();
            let (topic, topic_id) = (topic[0].0.topic().to_owned(), topic[0].1.topic_id);
            request.forgotten_topics_data.push(ForgottenTopic { topic, topic_id, partitions, ..Default::default() });
        }
        (request.session_id, request.session_epoch) = (self.id, self.epoch);
        self.partitions = wanted;
        version
    }

    /// `id` is the session ID in a response without a top-level error.
    pub(super) fn on_response(&mut self, id: i32) {
        self.id = if self.version >= FIRST_WITH_SESSIONS { id } else { 0 };
        self.epoch = if self.id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
    }

    /// The broker may or may not have seen the request, so the next one starts over. Returns whether this one was incremental.
    pub(super) fn on_failure(&mut self) -> bool {
        std::mem::take(&mut self.epoch) != 0
    }

    /// The request that frees the session at the broker, and its version.
    pub(super) fn closing_request(&self) -> Option<(FetchRequest, i16)> {
        (self.id != 0).then(|| (FetchRequest { session_id: self.id, session_epoch: CLOSING_EPOCH, ..Default::default() }, self.version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The epoch, the partitions sent and the partitions forgotten.
    fn prepare(session: &mut Session, topic_id: u8, offsets: &[(i32, i64)]) -> (i32, Vec<i32>, Vec<i32>) {
        let wanted = |&(partition, offset)| {
            (TopicPartition::new("t", partition), Wanted { topic_id: Uuid([topic_id; 16]), offset, leader_epoch: 0, token: 0 })
        };
        let mut request = FetchRequest::default();
        session.prepare(&mut request, offsets.iter().map(wanted).collect(), 18, 100);
        let sent = request.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.partition).collect();
        (request.session_epoch, sent, request.forgotten_topics_data.into_iter().flat_map(|topic| topic.partitions).collect())
    }

    #[test]
    fn incremental_requests_carry_only_changes() {
        let mut session = Session::default();
        assert_eq!(prepare(&mut session, 1, &[(0, 0), (1, 0), (2, 0)]), (0, vec![0, 1, 2], vec![]));
        session.on_response(7);
        assert_eq!(prepare(&mut session, 1, &[(0, 0), (1, 5), (3, 0)]), (1, vec![1, 3], vec![2]));
        session.on_response(7);
        assert_eq!(prepare(&mut session, 1, &[(0, 0), (1, 5), (3, 0)]), (2, vec![], vec![]));
        session.on_failure();
        assert_eq!(prepare(&mut session, 1, &[(0, 0)]), (0, vec![0], vec![]));
        session.on_response(8);
        assert_eq!(prepare(&mut session, 2, &[(0, 0)]), (0, vec![0], vec![]), "a recreated topic needs a new session");
    }

    #[test]
    fn without_a_session_each_partition_gets_to_be_first() {
        let mut session = Session::default();
        for first in [0, 1, 2, 0] {
            assert_eq!(prepare(&mut session, 1, &[(0, 0), (1, 0), (2, 0)]).1[0], first);
            session.on_response(0);
        }
    }
}
