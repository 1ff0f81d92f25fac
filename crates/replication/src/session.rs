//! The follower's end of a fetch session (KIP-227): which partitions and offsets the leader knows already.

use std::collections::BTreeMap;

use milena_engine::journal::Key;
use milena_engine::replica::fetch_session::{SessionEpoch, SessionId};
use milena_protocol::Uuid;
use milena_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};

/// Builds requests that name only what changed since the previous one.
#[derive(Debug)]
pub struct Session {
    id: SessionId,
    epoch: SessionEpoch,
    known: BTreeMap<Key, FetchPartition>,
}

impl Default for Session {
    fn default() -> Self {
        Self { id: SessionId::NONE, epoch: SessionEpoch::INITIAL, known: BTreeMap::new() }
    }
}

impl Session {
    /// Starts a request. Call [`Session::update`] in key order, for every partition that may have changed.
    pub fn begin(&self, request: &mut FetchRequest) {
        (request.session_id, request.session_epoch) = (self.id.0, self.epoch.0);
        request.topics.clear();
        request.forgotten_topics_data.clear();
    }

    /// As [`Session::begin`], while `in_flight` earlier requests have no response yet.
    pub(crate) fn begin_after(&self, request: &mut FetchRequest, in_flight: usize) {
        self.begin(request);
        request.session_epoch = (0..in_flight).fold(self.epoch, |epoch, _| epoch.next()).0;
    }

    /// Whether the leader keeps the session, so that a request needs to name only changes.
    pub(crate) fn is_open(&self) -> bool {
        self.epoch != SessionEpoch::INITIAL
    }

    /// Makes the session fetch `wanted` for `key`, or nothing.
    pub fn update(&mut self, request: &mut FetchRequest, key: Key, wanted: Option<FetchPartition>) {
        let topic_id = Uuid(key.topic.0);
        match wanted {
            Some(wanted) if self.known.get(&key) != Some(&wanted) => {
                self.known.insert(key, wanted.clone());
                match request.topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
                    Some(topic) => topic.partitions.push(wanted),
                    None => request.topics.push(FetchTopic { topic_id, partitions: vec![wanted], ..FetchTopic::default() }),
                }
            }
            None if self.known.remove(&key).is_some() => {
                let forgotten = &mut request.forgotten_topics_data;
                match forgotten.last_mut().filter(|topic| topic.topic_id == topic_id) {
                    Some(topic) => topic.partitions.push(key.partition.get()),
                    None => forgotten.push(ForgottenTopic { topic_id, partitions: vec![key.partition.get()], ..ForgottenTopic::default() }),
                }
            }
            Some(_) | None => {}
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// The leader responded with session `id`, which is 0 if it keeps none.
    pub fn on_response(&mut self, id: i32) {
        if SessionId(id) == SessionId::NONE {
            *self = Self::default();
        } else {
            (self.id, self.epoch) = (SessionId(id), self.epoch.next());
        }
    }

    /// The leader's state is unknown. The next request closes the session and opens another.
    pub fn reset(&mut self) {
        *self = Self { id: self.id, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use milena_engine::types::{PartitionIndex, TopicId};

    use super::*;

    /// Returns the session epoch and the partitions that the request names and forgets.
    fn request(session: &mut Session, offsets: [Option<i64>; 2]) -> (i32, Vec<i32>, Vec<i32>) {
        let mut request = FetchRequest::default();
        session.begin(&mut request);
        for (partition, offset) in (0..).zip(offsets) {
            let wanted = offset.map(|fetch_offset| FetchPartition { partition, fetch_offset, ..FetchPartition::default() });
            session.update(&mut request, Key { topic: TopicId([1; 16]), partition: PartitionIndex(partition) }, wanted);
        }
        let named = request.topics.iter().flat_map(|topic| &topic.partitions).map(|wanted| wanted.partition).collect();
        (request.session_epoch, named, request.forgotten_topics_data.into_iter().flat_map(|topic| topic.partitions).collect())
    }

    #[test]
    fn only_changes_are_sent() {
        let mut session = Session::default();
        assert_eq!(request(&mut session, [Some(0), Some(0)]), (0, vec![0, 1], vec![]));
        session.on_response(9);
        assert_eq!(request(&mut session, [Some(0), Some(5)]), (1, vec![1], vec![]));
        session.on_response(9);
        assert_eq!(request(&mut session, [None, Some(5)]), (2, vec![], vec![0]));
        session.reset();
        assert_eq!(request(&mut session, [None, Some(5)]), (0, vec![1], vec![]));
        session.on_response(0);
        assert_eq!(request(&mut session, [None, Some(5)]), (0, vec![1], vec![]), "the leader has no room for a session");
    }
}
