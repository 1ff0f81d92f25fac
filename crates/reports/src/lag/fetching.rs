//! Runs searches with Fetch requests to one leader.

use std::collections::{BTreeMap, VecDeque};

use milena_client::TopicPartition;
use milena_protocol::Records;
use milena_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use milena_protocol::messages::fetch_response::{FetchResponse, PartitionData};

use super::{Aborted, Search};

/// The last version that names topics.
pub const FETCH_VERSION: i16 = 12;
const MAX_RESPONSE_BYTES: i32 = 1 << 20;

/// A request can name a partition only once, so each has a queue.
type Queues<'a> = BTreeMap<&'a TopicPartition, VecDeque<&'a mut Search>>;

/// Returns when every search has its result or cannot advance. `fetch` returns `None` if the leader does not respond.
pub async fn fetch_until_decided<F: Future<Output = Option<FetchResponse>>>(
    searches: Vec<(&TopicPartition, &mut Search)>,
    fetch: impl Fn(FetchRequest) -> F,
) {
    let mut queues = Queues::new();
    for (partition, search) in searches.into_iter().filter(|(_, search)| search.backlog().is_none()) {
        queues.entry(partition).or_default().push_back(search);
    }
    while let Some(reads_committed) = queues.values().find_map(|queue| Some(queue.front()?.reads_committed())) {
        let Some(response) = fetch(request(&queues, reads_committed)).await else { return };
        let mut has_advanced = false;
        for topic in &response.responses {
            for data in &topic.partitions {
                let queue = queues.get_mut(&TopicPartition::new(&topic.topic, data.partition_index));
                has_advanced |= queue.is_some_and(|queue| advance(queue, data));
            }
        }
        if !has_advanced {
            // For example, the object store has not delivered.
            queues.values_mut().for_each(|queue| _ = queue.pop_front_if(|search| search.reads_committed() == reads_committed));
        }
        queues.retain(|_, queue| !queue.is_empty());
    }
}

fn request(queues: &Queues<'_>, reads_committed: bool) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (partition, queue) in queues {
        let Some(search) = queue.front().filter(|search| search.reads_committed() == reads_committed) else { continue };
        let wanted = FetchPartition {
            partition: partition.partition(),
            fetch_offset: search.position(),
            partition_max_bytes: search.read_bytes().try_into().unwrap_or(i32::MAX),
            ..Default::default()
        };
        match topics.last_mut().filter(|topic| topic.topic == partition.topic()) {
            Some(topic) => topic.partitions.push(wanted),
            None => topics.push(FetchTopic { topic: partition.topic().to_owned(), partitions: vec![wanted], ..Default::default() }),
        }
    }
    FetchRequest { max_bytes: MAX_RESPONSE_BYTES, isolation_level: reads_committed.into(), topics, ..Default::default() }
}

/// Returns whether the first search has advanced or left the queue.
fn advance(queue: &mut VecDeque<&mut Search>, data: &PartitionData) -> bool {
    let Some(search) = queue.front_mut() else { return false };
    if data.error_code != 0 {
        return queue.pop_front().is_some();
    }
    let bytes: &[u8] = if let Records::Bytes(bytes) = &data.records { bytes } else { &[] };
    let aborted = data.aborted_transactions.iter().flatten();
    let aborted = aborted.map(|it| Aborted { producer_id: it.producer_id, first_offset: it.first_offset });
    let has_advanced = search.on_read(bytes, aborted.collect(), data.last_stable_offset);
    queue.pop_front_if(|search| search.backlog().is_some());
    has_advanced
}
