//! What a consumer of the classic protocol says of itself in its metadata. Clients wrote it, so it may be anything.

use std::collections::BTreeSet;

use milena_protocol::records::consumer_protocol::consumer_protocol_subscription::ConsumerProtocolSubscription;
use milena_protocol::{Budget, Cursor};
use milena_support::CollectByInsert;

use super::TopicName;

/// About a million topics and partitions. The metadata is an opaque field of JoinGroup, so the request's own budget does not cover it.
pub(super) const BUDGET: Budget = Budget::new(1 << 30);

/// None where it cannot be read. A version that is not known yet is read as the latest that is: they only add at the end.
pub(super) fn decode(metadata: &[u8]) -> Option<ConsumerProtocolSubscription> {
    let mut cursor = Cursor::new(metadata).with_budget(BUDGET);
    let version = cursor.i16().min(ConsumerProtocolSubscription::HIGHEST);
    ConsumerProtocolSubscription::decode(&mut cursor, version).ok()
}

/// The topics that it names. They come first in every version, so what else the version has may be missing.
pub(super) fn topics(metadata: &[u8]) -> Option<BTreeSet<TopicName>> {
    let mut cursor = Cursor::new(metadata).with_budget(BUDGET);
    cursor.i16();
    let read = ConsumerProtocolSubscription::decode(&mut cursor, 0).ok()?;
    Some(read.topics.into_iter().map(TopicName::from).collect_by_insert())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_subscription_is_unreadable() {
        for (count, readable) in [(1000_u32, true), (2_000_000, false)] {
            let metadata = [&[0, 0][..], &count.to_be_bytes(), &b"\0\x01t".repeat(count as usize), &[0xff; 4]].concat();
            assert_eq!((decode(&metadata).is_some(), topics(&metadata).is_some()), (readable, readable));
        }
    }
}
