//! Options of a group. Each falls back to the broker option of the same name behind `group.`.

use crate::broker;
use crate::option::{OptionRow, options};

options! { KAFKA:
    /// Minimum time between two assignments of this group.
    CONSUMER_ASSIGNMENT_INTERVAL_MS: int "consumer.assignment.interval.ms" = "1000", AtLeast(0), Medium, OnResource, Works => [broker::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS.times(1)];
    /// How often members of this group send heartbeats.
    CONSUMER_HEARTBEAT_INTERVAL_MS: int "consumer.heartbeat.interval.ms" = "5000", AtLeast(1), Medium, OnResource, Works => [broker::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS.times(1)];
    /// After this long without a heartbeat a member is removed from this group.
    CONSUMER_SESSION_TIMEOUT_MS: int "consumer.session.timeout.ms" = "45000", AtLeast(1), Medium, OnResource, Works => [broker::GROUP_CONSUMER_SESSION_TIMEOUT_MS.times(1)];
    /// Minimum time between two assignments of this share group.
    SHARE_ASSIGNMENT_INTERVAL_MS: int "share.assignment.interval.ms" = "1000", AtLeast(0), Medium, OnResource, Works => [broker::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS.times(1)];
    /// Where this share group begins on a partition that is new to it.
    SHARE_AUTO_OFFSET_RESET: string "share.auto.offset.reset" = "latest", OffsetReset, Medium, OnResource, Works;
    /// Maximum number of delivery attempts for a record in this group.
    SHARE_DELIVERY_COUNT_LIMIT: int "share.delivery.count.limit" = "5", AtLeast(2), Medium, OnResource, Works => [broker::GROUP_SHARE_DELIVERY_COUNT_LIMIT.times(1)];
    /// How often members of this share group send heartbeats.
    SHARE_HEARTBEAT_INTERVAL_MS: int "share.heartbeat.interval.ms" = "5000", AtLeast(1), Medium, OnResource, Works => [broker::GROUP_SHARE_HEARTBEAT_INTERVAL_MS.times(1)];
    /// Whether this share group sees records of transactions that are not committed.
    SHARE_ISOLATION_LEVEL: string "share.isolation.level" = "read_uncommitted", OneOf(&["read_committed", "read_uncommitted"]), Medium, OnResource, Works;
    /// Maximum records of one partition that members of this group may hold at one time.
    SHARE_PARTITION_MAX_RECORD_LOCKS: int "share.partition.max.record.locks" = "2000", AtLeast(100), Medium, OnResource, Works => [broker::GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS.times(1)];
    /// How long a member of this group holds the lock on an acquired record before it can be delivered to another.
    SHARE_RECORD_LOCK_DURATION_MS: int "share.record.lock.duration.ms" = "30000", AtLeast(1000), Medium, OnResource, Works => [broker::GROUP_SHARE_RECORD_LOCK_DURATION_MS.times(1)];
    /// Whether a member may renew its lock on a record.
    SHARE_RENEW_ACKNOWLEDGE_ENABLE: boolean "share.renew.acknowledge.enable" = "true", Any, Medium, OnResource, Works;
    /// After this long without a heartbeat a member is removed from this share group.
    SHARE_SESSION_TIMEOUT_MS: int "share.session.timeout.ms" = "45000", AtLeast(1), Medium, OnResource, Works => [broker::GROUP_SHARE_SESSION_TIMEOUT_MS.times(1)];
    /// Minimum time between two assignments of this streams group.
    STREAMS_ASSIGNMENT_INTERVAL_MS: int "streams.assignment.interval.ms" = "1000", AtLeast(0), Medium, OnResource, Works => [broker::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS.times(1)];
    /// How often members of this streams group send heartbeats.
    STREAMS_HEARTBEAT_INTERVAL_MS: int "streams.heartbeat.interval.ms" = "5000", AtLeast(1), Medium, OnResource, Works => [broker::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS.times(1)];
    /// How long the first assignment of this streams group waits for more members.
    STREAMS_INITIAL_REBALANCE_DELAY_MS: int "streams.initial.rebalance.delay.ms" = "3000", AtLeast(0), Medium, OnResource, Works => [broker::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS.times(1)];
    /// Standby replicas of each state store that this streams group keeps.
    STREAMS_NUM_STANDBY_REPLICAS: int "streams.num.standby.replicas" = "0", AtLeast(0), Medium, OnResource, Works => [broker::GROUP_STREAMS_NUM_STANDBY_REPLICAS.times(1)];
    /// After this long without a heartbeat a member is removed from this streams group.
    STREAMS_SESSION_TIMEOUT_MS: int "streams.session.timeout.ms" = "45000", AtLeast(1), Medium, OnResource, Works => [broker::GROUP_STREAMS_SESSION_TIMEOUT_MS.times(1)];
}

options! { OWN:
    /// Whether a dead letter has the key, value and headers of its record, or only the headers that say where it came from and why.
    DEAD_LETTER_COPY_RECORD_ENABLE: boolean "errors.deadletterqueue.copy.record.enable" = "true", Any, Medium, OnResource, Works, own;
    /// Topic that receives the records which this share group rejects or delivers too often; empty for none.
    /// It must exist and have `errors.deadletterqueue.group.enable=true`.
    DEAD_LETTER_TOPIC_NAME: string "errors.deadletterqueue.topic.name" = "", Any, Medium, OnResource, Works, own;
    /// Whether this share group holds a record back until the time in its `milena.deliver.at` or `milena.delay.ms` header.
    SHARE_DELAY_ENABLE: boolean "share.delay.enable" = "false", Any, Medium, OnResource, Works, own;
    /// With a dead-letter topic, a record whose header asks for a longer delay becomes a dead letter of this share group.
    SHARE_DELAY_MAX_MS: long "share.delay.max.ms" = "86400000", AtLeast(1), Medium, OnResource, Works, own;
    /// With `key`, this share group has at most one record of a key in flight, in offset order.
    SHARE_ORDERING: string "share.ordering" = "none", OneOf(&["none", "key"]), Medium, OnResource, Works, own;
    /// Maximum records of one partition that wait for their time, their key or the dead-letter topic. At the limit, later records are not
    /// read.
    SHARE_PARTITION_MAX_WAITING_RECORDS: int "share.partition.max.waiting.records" = "1000000", Between(10, 2_000_000), Medium, OnResource, Works, own;
    /// Maximum backoff before a record is delivered again to this share group.
    SHARE_RETRY_BACKOFF_MAX_MS: int "share.retry.backoff.max.ms" = "300000", AtLeast(0), Medium, OnResource, Works, own;
    /// Backoff before the second delivery of a record to this share group; it doubles with each further one.
    SHARE_RETRY_BACKOFF_MS: int "share.retry.backoff.ms" = "0", AtLeast(0), Medium, OnResource, Works, own;
    /// Whether this share group is a work queue: any idle member takes a job, gets about a second's worth of jobs at a time, and keeps
    /// them while it lives. `share.record.lock.duration.ms` is then 30 minutes by default, and may be up to 12 hours.
    /// By default, it starts at the earliest offset, reads committed records, honours delays, and retries after 1 s and then later. Without
    /// a dead-letter topic or a stated `share.delivery.count.limit`, it never gives up a job.
    SHARE_WORK_QUEUE_ENABLE: boolean "share.work.queue.enable" = "false", Any, Medium, OnResource, Works, own;
}

/// The row of that name.
pub fn row(name: &str) -> Option<&'static OptionRow> {
    rows().find(|row| row.name == name)
}

/// Kafka's rows by name, then ours.
pub fn rows() -> impl Iterator<Item = &'static OptionRow> {
    KAFKA.iter().chain(OWN).copied()
}
