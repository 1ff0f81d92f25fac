//! Applies `engine/log/overtaking` to the batches of a connection. While no batch has been refused, it costs one header's decoding.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use milena_engine::log::overtaking::{Refusals, Target};
use milena_engine::types::{PartitionIndex, ProducerId, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::batch::BatchHeader;
use milena_storage::replica::partition::table::HostedTopic;

use super::{Outcome, Received};

/// A partition as a request names it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Addressed<'a> {
    pub(super) id: TopicId,
    /// `None` if the request has IDs.
    pub(super) name: Option<&'a str>,
    pub(super) index: PartitionIndex,
    pub(super) hosted: Option<&'a Arc<HostedTopic>>,
}

/// Calls `append`, unless the batch would overtake one that its producer has yet to send again.
pub(super) fn append_in_order<'a>(
    refusals: &mut Refusals<ErrorCode>,
    addressed: Addressed<'_>,
    received: Option<Received<'a>>,
    append: impl FnOnce(Option<Received<'a>>) -> Result<Outcome, Refusal>,
) -> Result<Outcome, Refusal> {
    let header = received.as_ref().and_then(|received| BatchHeader::parse(received.batch).ok());
    let Some(header) = header.filter(BatchHeader::has_producer_id) else { return append(received) };
    let overtaken = if refusals.is_empty() { None } else { refusals.take_overtaken(addressed.target(), &header) };
    let result = match overtaken.filter(|_| !addressed.has_batch_before(&header)) {
        Some(error) => Err(Refusal::because(error, &"the producer's previous batch was refused, and has to be sent again first")),
        None => append(received),
    };
    // Clients differ on whether to send a corrupt batch again, and the next one is not corrupt.
    if let Some(refusal) = result.as_ref().err().filter(|refusal| refusal.error.retriable() && refusal.error != ErrorCode::CorruptMessage) {
        refusals.on_refused(addressed.target(), &header, refusal.error);
    }
    result
}

impl Addressed<'_> {
    fn target(&self) -> Target {
        let hash = |name: &str| {
            let mut hasher = DefaultHasher::new();
            name.hash(&mut hasher);
            u128::from(hasher.finish())
        };
        Target { topic: self.name.map_or(u128::from_be_bytes(self.id.0), hash), partition: self.index }
    }

    /// Whether the log has the producer's previous batch after all, because another leader or connection has appended it.
    fn has_batch_before(&self, header: &BatchHeader) -> bool {
        let Some(partition) = self.hosted.and_then(|topic| topic.partition(self.index)) else { return false };
        let last = partition.look(|log, _| Some(log.producers().get(ProducerId(header.producer_id))?.last_batch()?.last_sequence));
        last.ok().flatten().is_some_and(|last| last.get().wrapping_add(1) == header.base_sequence)
    }
}
