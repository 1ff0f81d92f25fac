//! Appends the broker's own records, such as dead letters and audit events, like those of a producer with `acks=all`.

use std::sync::Arc;
use std::time::Duration;

use milena_config::TopicConfig;
use milena_config::topic_config::TimestampType;
use milena_engine::log::transactions::Verification;
use milena_engine::types::Timestamp;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::batch;
use milena_protocol::batch::validate::{self, Checks};
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::role::Tenure;
use milena_storage::replica::partition::transactions::Origin;
use milena_storage::replica::partition::turn::Turns;
use milena_storage::replica::partition::{Acks, Incoming};

use super::queues::DECOMPRESSED_MAX;
use crate::shard::one_writer;

/// Returns once the batch is committed. `tenure` was read before the batch was built, so that any later loss of leadership is noticed.
pub async fn append(
    replicas: &Replicas,
    (partition, tenure): (&Arc<Partition>, Tenure),
    mut bytes: Vec<u8>,
    timeout: Duration,
) -> Result<(), Refusal> {
    let now = replicas.node.now();
    let end = {
        let hosted = replicas.partitions.hosted();
        let topic = hosted.by_id(partition.topic_id).filter(|_| partition.tenure() == Some(tenure));
        let config = topic.ok_or(Refusal::of(ErrorCode::NotLeaderOrFollower))?.config();
        let checked = validate::produced(&mut bytes, &checks(&config, now.wall), &mut Vec::new())?;
        let acks = Acks::All;
        let incoming = Incoming { bytes: &mut bytes, at: None, checked: &checked, acks, by: one_writer() };
        let mut turns = Turns::of(replicas);
        let appended = partition.append(now, incoming, Origin::Coordinator(Verification::None), &mut turns);
        turns.perform(&[], replicas);
        appended?.counts_at
    };
    match partition.wait_committed(replicas, (tenure, end), now.monotonic + timeout).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Refusal::of(ErrorCode::RequestTimedOut)),
        Err(why) => Err(Refusal::of(why.into())),
    }
}

fn checks(config: &TopicConfig, now: Timestamp) -> Checks {
    Checks {
        produce_version: ProduceRequest::HIGHEST,
        max_message_bytes: usize::try_from(config.max_message_bytes).unwrap_or(0),
        timestamp_type: match config.message_timestamp_type {
            TimestampType::CreateTime => batch::TimestampType::CreateTime,
            TimestampType::LogAppendTime => batch::TimestampType::LogAppendTime,
        },
        now_ms: now.get(),
        before_max_ms: i64::MAX,
        after_max_ms: i64::MAX,
        compacted: config.cleanup_policy.compact,
        check_compressed_records: true,
        inflated_limit: DECOMPRESSED_MAX,
    }
}
