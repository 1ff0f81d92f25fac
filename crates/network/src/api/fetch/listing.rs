//! Makes the list of a fetch's partitions, from the request or from its session.

use std::sync::Arc;

use arc_swap::Guard;
use milena_engine::replica::fetch_session::{
    FetchSession, Naming, Opening, Reader, SessionAsk, SessionEpoch, SessionError, SessionId, TopicKey, Want,
};
use milena_engine::types::{Monotonic, Offset, PartitionIndex, TopicId};
use milena_protocol::messages::fetch_request::{FetchPartitionView, FetchRequestView};
use milena_protocol::messages::fetch_response::PartitionData;
use milena_protocol::{ErrorCode, Uuid};
use milena_requests::api::context::Broker;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::table::{Hosted, HostedTopic};
use milena_support::lock;

use super::{Found, Item, KEEP_PARTITIONS, PendingFetch, replica_id};

pub(super) fn open_session(
    broker: &Broker,
    now: Monotonic,
    request: &FetchRequestView<'_>,
    version: i16,
    reader: Reader,
) -> Result<Opening, SessionError> {
    let mut fresh = [0; 4];
    if request.session_epoch == 0 {
        broker.node.os.entropy.fill(&mut fresh);
    }
    let ask = SessionAsk {
        id: SessionId(request.session_id),
        epoch: if version < 7 { SessionEpoch::FINAL } else { SessionEpoch(request.session_epoch) },
        naming: if version >= 13 { Naming::ById } else { Naming::ByName },
        reader,
        partitions: request.topics.iter().map(|topic| topic.partitions.len()).sum(),
        fresh: SessionId(i32::from_be_bytes(fresh) & i32::MAX),
    };
    lock(&broker.fetch_sessions).open(now, ask)
}

pub(super) fn session_error(error: SessionError) -> ErrorCode {
    match error {
        SessionError::NotFound { .. } => ErrorCode::FetchSessionIdNotFound,
        SessionError::WrongEpoch { .. } => ErrorCode::InvalidFetchSessionEpoch,
        SessionError::OtherNaming { .. } => ErrorCode::FetchSessionTopicIdError,
    }
}

/// Makes the list of partitions: of the request, or of its session as the request changes it.
///
/// Errors: the session would name too much; the reader opens a new one, or is served without.
pub(super) fn list(
    pending: &mut PendingFetch,
    broker: &Broker,
    request: &FetchRequestView<'_>,
    version: i16,
    opening: Opening,
    key: &mut TopicKey,
) -> Result<(), ErrorCode> {
    let finder = Finder { table: broker.replicas.partitions.hosted(), by_id: version >= 13, finds_held: replica_id(request) >= 0 };
    match opening {
        Opening::Sessionless => list_asked(&mut pending.items, request, &finder, key),
        Opening::New(mut session) | Opening::Continued(mut session) => {
            if let Err(error) = change(&mut session, request, key) {
                lock(&broker.fetch_sessions).drop_session(session.id());
                if session.is_incremental() {
                    return Err(error);
                }
                // It says everything, and would say the same again.
                list_asked(&mut pending.items, request, &finder, key);
                return Ok(());
            }
            list_session(&mut pending.items, &session, &finder);
            pending.session = Some(session);
        }
    }
    Ok(())
}

fn list_asked(items: &mut Vec<Item>, request: &FetchRequestView<'_>, finder: &Finder, key: &mut TopicKey) {
    for topic in &request.topics {
        name(key, topic.topic, topic.topic_id);
        let hosted = finder.find(key);
        // Shared by its partitions: a name may be 32 KiB long.
        let named = hosted.is_none().then(|| Arc::new(key.clone()));
        for partition in &topic.partitions {
            let item = finder.item(hosted, PartitionIndex(partition.partition), want(&partition));
            items.push(Item { named: named.clone(), ..item });
        }
    }
}

fn change(session: &mut FetchSession, request: &FetchRequestView<'_>, key: &mut TopicKey) -> Result<(), ErrorCode> {
    for topic in &request.topics {
        name(key, topic.topic, topic.topic_id);
        for partition in &topic.partitions {
            if !session.want(key, PartitionIndex(partition.partition), want(&partition)) {
                return Err(ErrorCode::FetchSessionIdNotFound);
            }
        }
    }
    for topic in &request.forgotten_topics_data {
        name(key, topic.topic, topic.topic_id);
        for index in &topic.partitions {
            session.forget(key, PartitionIndex(index));
        }
    }
    session.drop_forgotten();
    Ok(())
}

/// Adds the partitions that the session has activated since it was listed.
pub(super) fn list_activated(replicas: &Replicas, pending: &mut PendingFetch) {
    let (Some(session), Some(idle)) = (&mut pending.session, &mut pending.idle) else { return };
    idle.activate_woken(session);
    if pending.items.len() < session.len() {
        let by_id = pending.reply.is_some_and(|reply| reply.version >= 13);
        let finder = Finder { table: replicas.partitions.hosted(), by_id, finds_held: pending.follower.is_some() };
        list_session(&mut pending.items, session, &finder);
        charge_list(replicas, pending);
    }
}

/// Charges a long list to the request memory.
pub(super) fn charge_list(replicas: &Replicas, pending: &mut PendingFetch) {
    if pending.items.len() > KEEP_PARTITIONS {
        let bytes = pending.items.len() * (size_of::<Item>() + size_of::<PartitionData>());
        pending.charge = Some(replicas.node.admission.enter(bytes));
    }
}

/// Adds the partitions of `session` that follow those in `items`.
fn list_session(items: &mut Vec<Item>, session: &FetchSession, finder: &Finder) {
    let mut last: Option<(&Arc<TopicKey>, Option<&Arc<HostedTopic>>)> = None;
    for partition in (items.len()..session.len()).filter_map(|nth| session.nth(nth)) {
        // Partitions of one topic mostly follow one another.
        let hosted = match last {
            Some((topic, hosted)) if Arc::ptr_eq(topic, &partition.topic) => hosted,
            Some(_) | None => finder.find(&partition.topic),
        };
        last = Some((&partition.topic, hosted));
        items.push(finder.item(hosted, partition.index, partition.want));
    }
}

fn want(partition: &FetchPartitionView) -> Want {
    Want {
        fetch_offset: Offset(partition.fetch_offset),
        max_bytes: partition.partition_max_bytes,
        current_leader_epoch: partition.current_leader_epoch,
        last_fetched_epoch: partition.last_fetched_epoch,
    }
}

fn name(key: &mut TopicKey, name: &str, id: Uuid) {
    key.name.clear();
    key.name.push_str(name);
    key.id = TopicId(id.0);
}

/// What is hosted at one moment, taken once a request and looked into once a topic.
struct Finder {
    table: Guard<Arc<Hosted>>,
    by_id: bool,
    /// Followers keep replicating a held topic.
    finds_held: bool,
}

impl Finder {
    fn find(&self, key: &TopicKey) -> Option<&Arc<HostedTopic>> {
        let found = if self.by_id { self.table.by_id(key.id) } else { self.table.by_name(&key.name) };
        found.filter(|topic| self.finds_held || !topic.is_held)
    }

    fn item(&self, hosted: Option<&Arc<HostedTopic>>, index: PartitionIndex, want: Want) -> Item {
        let place = match hosted {
            None if self.by_id => Err(ErrorCode::UnknownTopicId),
            None => Err(ErrorCode::UnknownTopicOrPartition),
            Some(topic) => topic.find(index).map(Arc::clone).map_err(ErrorCode::from),
        };
        Item {
            named: None,
            index,
            want,
            place,
            hosted: hosted.map(Arc::clone),
            found: Found::NotYet,
            parked: false,
            cold: None,
            download: None,
            preferred: None,
            throttled: false,
            is_whole: false,
        }
    }
}
