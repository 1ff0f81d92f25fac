//! Options: creation of topics, and replication.

use crate::option::options;
use crate::reasons::{AUTOTUNING, PURGATORY};

options! { TOPICS_ROWS:
    /// Default number of partitions of a new topic.
    NUM_PARTITIONS: int "num.partitions" = "1", AtLeast(1), Medium, ReadOnly, Works;
    /// Default replication factor of a new topic. Unless it is set, it is the number of brokers, up to three.
    DEFAULT_REPLICATION_FACTOR: int "default.replication.factor" = "1", Any, Medium, ReadOnly, Works;
    /// Whether a topic is created when a client requests metadata for one that does not exist.
    AUTO_CREATE_TOPICS_ENABLE: boolean "auto.create.topics.enable" = "true", Any, High, ReadOnly, Works;
    /// Whether topics can be deleted.
    DELETE_TOPIC_ENABLE: boolean "delete.topic.enable" = "true", Any, High, ReadOnly, Works;
    /// How many replicas must hold a batch before a write with acks=all is acknowledged; with fewer in sync it is refused.
    /// Unless it is set, it is 2 for a partition with three or more replicas.
    MIN_INSYNC_REPLICAS: int "min.insync.replicas" = "1", AtLeast(1), High, ClusterWide, Works;
    /// Whether a replica that may lack acknowledged records can become leader when no other is left.
    UNCLEAN_LEADER_ELECTION_ENABLE: boolean "unclean.leader.election.enable" = "false", Any, High, ClusterWide, Works;
    /// How often the controller checks for partitions that need an unclean leader election.
    UNCLEAN_LEADER_ELECTION_INTERVAL_MS: long "unclean.leader.election.interval.ms" = "300000", AtLeast(1), Medium, ReadOnly, Works, internal;
    /// Whether leadership returns automatically to the preferred (first) replica.
    AUTO_LEADER_REBALANCE_ENABLE: boolean "auto.leader.rebalance.enable" = "true", Any, High, ReadOnly, Works;
    /// How often the controller checks whether leadership should return to preferred replicas.
    LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS: long "leader.imbalance.check.interval.seconds" = "300", AtLeast(1), High, ReadOnly, Works;
    /// Connections over which a follower fetches from one leader. Bulk topics and replicas outside the ISR each get as many more.
    NUM_REPLICA_FETCHERS: int "num.replica.fetchers" = "1", AtLeast(1), High, ClusterWide, Works;
    /// A follower that has lagged for this long is removed from the ISR.
    REPLICA_LAG_TIME_MAX_MS: long "replica.lag.time.max.ms" = "30000", Any, High, ReadOnly, Works;
    /// Bytes that a follower requests per partition in one fetch; a larger first batch is still returned whole.
    REPLICA_FETCH_MAX_BYTES: int "replica.fetch.max.bytes" = "1048576", AtLeast(0), Medium, ReadOnly, Works;
    /// How long a leader lets a follower's fetch wait for new records.
    REPLICA_FETCH_WAIT_MAX_MS: int "replica.fetch.wait.max.ms" = "500", Any, High, ReadOnly, Works;
    /// Minimum bytes that a follower's fetch waits for.
    REPLICA_FETCH_MIN_BYTES: int "replica.fetch.min.bytes" = "1", Any, High, ReadOnly, Works;
    /// Bytes that a follower requests in one fetch, across all partitions.
    REPLICA_FETCH_RESPONSE_MAX_BYTES: int "replica.fetch.response.max.bytes" = "10485760", AtLeast(0), Medium, ReadOnly, Works;
    /// Backoff of a follower after a fetch that failed.
    REPLICA_FETCH_BACKOFF_MS: int "replica.fetch.backoff.ms" = "1000", AtLeast(0), Medium, ReadOnly, Works;
    /// The longest that a follower waits for the response to a fetch. It first reconnects after `milena.peer.stall.timeout.ms`.
    REPLICA_SOCKET_TIMEOUT_MS: int "replica.socket.timeout.ms" = "30000", Any, High, ReadOnly, Works;
    /// Size of the kernel's receive buffer on a follower's connection.
    REPLICA_SOCKET_RECEIVE_BUFFER_BYTES: int "replica.socket.receive.buffer.bytes" = "65536", Any, High, ReadOnly, Never(AUTOTUNING);
    /// How often the high watermarks of replicated partitions are written to disk while they change.
    REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS: long "replica.high.watermark.checkpoint.interval.ms" = "5000", Any, High, ReadOnly, Works;
    /// Selects the replica that a consumer reads from. The class name of Kafka's rack-aware selector is recognized.
    REPLICA_SELECTOR_CLASS: string "replica.selector.class" = null, Any, Medium, ReadOnly, Works;
    /// Whether a new follower starts after the data that is already in the remote tier.
    FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE: boolean "follower.fetch.last.tiered.offset.enable" = "false", Any, Medium, ClusterWide, Works;
    /// Maximum bytes in a fetch response, whatever the client requests; a larger first batch is still returned whole.
    FETCH_MAX_BYTES: int "fetch.max.bytes" = "57671680", AtLeast(1024), Medium, ReadOnly, Works;
    /// Maximum number of fetch sessions that are cached; clients beyond it send full fetches.
    MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS: int "max.incremental.fetch.session.cache.slots" = "1000", AtLeast(0), Medium, ReadOnly, Works;
    /// How often Kafka purges its list of waiting fetches.
    FETCH_PURGATORY_PURGE_INTERVAL_REQUESTS: int "fetch.purgatory.purge.interval.requests" = "1000", Any, Medium, ReadOnly, Never(PURGATORY);
    /// How often Kafka purges its list of waiting produce requests.
    PRODUCER_PURGATORY_PURGE_INTERVAL_REQUESTS: int "producer.purgatory.purge.interval.requests" = "1000", Any, Medium, ReadOnly, Never(PURGATORY);
    /// How often Kafka purges its list of waiting record deletions.
    DELETE_RECORDS_PURGATORY_PURGE_INTERVAL_REQUESTS: int "delete.records.purgatory.purge.interval.requests" = "1", Any, Medium, ReadOnly, Never(PURGATORY);
    /// Largest record batch, compressed, of topics that set no `max.message.bytes`.
    MESSAGE_MAX_BYTES: int "message.max.bytes" = "1048588", AtLeast(0), High, ClusterWide, Works;
}
