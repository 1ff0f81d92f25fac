//! What Kafka's `BrokerTopicMetrics` count, for one topic or for all. Nothing counts here without `milena.metrics.kafka.names`.

use milena_protocol::ErrorCode;

use super::metrics::Counter;

/// As in Kafka, a request counts once for each of its partitions, and an error that a client expects is no failure.
#[derive(Debug, Default)]
pub struct Traffic {
    pub bytes_in: Counter,
    pub messages_in: Counter,
    pub bytes_out: Counter,
    pub produce_requests: Counter,
    pub failed_produce_requests: Counter,
    pub fetch_requests: Counter,
    pub failed_fetch_requests: Counter,
}

impl Traffic {
    /// `outcome` has the bytes and records that were appended.
    pub fn note_produce(&self, outcome: Result<(u64, u64), ErrorCode>) {
        use ErrorCode::{
            CorruptMessage, InvalidTopicException, KafkaStorageError, MessageTooLarge, NotLeaderOrFollower, RecordListTooLarge,
        };
        self.produce_requests.increment();
        match outcome {
            Ok((bytes, records)) => {
                self.bytes_in.add(bytes);
                self.messages_in.add(records);
            }
            Err(
                CorruptMessage | InvalidTopicException | KafkaStorageError | MessageTooLarge | NotLeaderOrFollower | RecordListTooLarge,
            ) => {}
            Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => {}
            Err(_) => self.failed_produce_requests.increment(),
        }
    }

    /// `outcome` has the bytes that were sent to a consumer.
    pub fn note_fetch(&self, outcome: Result<u64, ErrorCode>) {
        use ErrorCode::{FencedLeaderEpoch, KafkaStorageError, NotLeaderOrFollower, OffsetOutOfRange, UnknownLeaderEpoch};
        self.fetch_requests.increment();
        match outcome {
            Ok(bytes) => self.bytes_out.add(bytes),
            Err(FencedLeaderEpoch | KafkaStorageError | NotLeaderOrFollower | OffsetOutOfRange | UnknownLeaderEpoch) => {}
            Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => {}
            Err(ErrorCode::OffsetMovedToTieredStorage | ErrorCode::TopicAuthorizationFailed) => {}
            Err(_) => self.failed_fetch_requests.increment(),
        }
    }
}
