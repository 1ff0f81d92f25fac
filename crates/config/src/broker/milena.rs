//! Options: those that only Milena has. A name without `milena.` means what a reader of Kafka's names would expect.

use crate::option::options;

options! { MILENA_ROWS:
    /// What an acknowledgement with acks=all guarantees. `power-safe`: every in-sync replica has the batch on stable storage. `majority`:
    /// all have written it and all but one have it on stable storage, which hides one slow disk. It applies only to new topics whose
    /// `min.insync.replicas` is at least 2 and below their replication factor. `page-cache`, as in Kafka: all have written it, and a power cut on all of them may lose it.
    DURABILITY: string "durability" = "power-safe", OneOf(&["majority", "page-cache", "power-safe"]), High, ReadOnly, Works, own;
    /// Records logins, denials and administrative changes in the topic `__milena_audit`. A change that cannot be recorded is refused.
    /// Set it for the whole cluster: a node without it records nothing.
    AUDIT_ENABLE: boolean "milena.audit.enable" = "false", Any, Medium, ClusterWide, Works, own;
    /// How long the audit log keeps its events, or -1 for ever. The active controller's value applies, and clients cannot change it.
    AUDIT_RETENTION_MS: long "milena.audit.retention.ms" = "7776000000", AtLeast(-1), Medium, ReadOnly, Works, own;
    /// Lets the cluster create the dead letter topic that a share group names, when the first dead letter is due.
    DEAD_LETTER_AUTO_CREATE: boolean "errors.deadletterqueue.auto.create.topics.enable" = "false", Any, Medium, ClusterWide, Works, own;
    /// The prefix that the dead letter topic of every share group must have. Kafka 4.4's default is `dlq.`.
    DEAD_LETTER_TOPIC_PREFIX: string "errors.deadletterqueue.topic.name.prefix" = "", Any, Medium, ClusterWide, Works, own;
    /// How long a broker must be down before the balancer replaces its replicas. A controller failover restarts the wait.
    BALANCER_BROKER_TIMEOUT_MS: long "milena.balancer.broker.timeout.ms" = "900000", AtLeast(0), Medium, ClusterWide, Works, own;
    /// The bytes per second that each broker sends, and receives, for the balancer's moves, in addition to what producers write to the
    /// moving partitions.
    BALANCER_BYTES_PER_SECOND: long "milena.balancer.bytes.per.second" = "52428800", AtLeast(1024), Medium, ClusterWide, Works, own;
    /// Whether the active controller replaces the replicas of lost brokers and keeps the brokers evenly loaded.
    BALANCER_ENABLE: boolean "milena.balancer.enable" = "false", Any, High, ClusterWide, Works, own;
    /// How often the balancer plans. Brokers report their load twice as often. Balancing waits 3 intervals after a change, and leaves a
    /// moved partition alone for 60.
    BALANCER_INTERVAL_MS: int "milena.balancer.interval.ms" = "30000", AtLeast(100), Low, ClusterWide, Works, own;
    /// The disk usage above which the balancer moves replicas off a broker. Balancing fills a disk to 5 points below it, and a repair to
    /// halfway between it and 100.
    BALANCER_MAX_DISK_PERCENT: int "milena.balancer.max.disk.percent" = "85", Between(10, 99), Medium, ClusterWide, Works, own;
    /// How many partitions the balancer copies at the same time.
    BALANCER_MAX_MOVES: int "milena.balancer.max.moves" = "20", Between(1, 100), Low, ClusterWide, Works, own;
    /// Topics whose replicas the balancer and `milena cluster rebalance` never move: names, or prefixes followed by `*`.
    BALANCER_PINNED_TOPICS: list "milena.balancer.pinned.topics" = "", Any, Medium, ClusterWide, Works, own;
    /// Which compressed batches are decompressed to validate their records: `all`, as in Kafka; `sampled`, those in the first 100 produce
    /// requests of a connection and in every 16th after that, or all of them once a batch was refused or corrected; or `none`. Other batches
    /// get only CRC, header and frame checks. That saves CPU, but a malformed record is then acknowledged and can block consumers or make them
    /// skip records. Gzip batches, compacted topics and topics that recompress are always validated.
    COMPRESSED_RECORDS_CHECK: string "milena.compressed.records.check" = "all", OneOf(&["all", "sampled", "none"]), Medium, ReadOnly, Works, own;
    /// The free space at which a log directory refuses produce requests. If not set, a twentieth of its file system, between 64 MiB and
    /// 1 GiB and at most a quarter of it. 0 turns the protection off, so a full disk fails the directory.
    DISK_RESERVE_BYTES: long "milena.disk.reserve.bytes" = null, AtLeast(0), Medium, ReadOnly, Works, own;
    /// How long a read, write or fsync may take before its log directory counts as failed. Some disks recover after a minute or two, by
    /// themselves or over another path; lower this if failing fast matters more.
    DISK_STALL_TIMEOUT_MS: int "milena.disk.stall.timeout.ms" = "120000", AtLeast(100), Medium, ReadOnly, Works, own;
    /// Format of the log on standard error: `text`, or `json` with one object per line.
    LOG_FORMAT: string "log.format" = "text", OneOf(&["text", "json"]), Low, ReadOnly, Works, own;
    /// Log level: error, warn, info, debug, trace or off; or per-module directives such as `warn,milena_broker=debug`. Other modules log at
    /// `info` unless a default level is given.
    LOG_LEVEL: string "log.level" = "info", NotEmpty, Low, ReadOnly, Works, own;
    /// A `power-safe` partition that receives this many bytes between two commits bypasses the journal and fsyncs its segment, so that the
    /// data is written once. It returns below three quarters of the value.
    JOURNAL_BYPASS_BYTES: int "milena.journal.bypass.bytes" = "131072", AtLeast(1), Low, ReadOnly, Works, own;
    /// Bytes that the journal of one log directory may take, and so the most that recovery after a power cut reads of it. At a quarter,
    /// partitions are fsynced in the background; when it is full, producers wait for that. If the option is not set, a disk below 8 GiB
    /// gives the journal a sixteenth of its size.
    JOURNAL_BYTES: long "milena.journal.bytes" = "536870912", AtLeast(8_388_608), Medium, ReadOnly, Works, own;
    /// The host:port that serves Prometheus metrics (`/metrics`), serving status (`/health`) and readiness (`/ready`). Do not use
    /// `/health` or `/ready` as a liveness probe: both return 503 during log recovery. Port 0 selects a free port and logs it, so that
    /// brokers on one machine never collide; empty disables the listener.
    METRICS_LISTENER: string "metrics.listener" = "127.0.0.1:0", NotNull, Low, ReadOnly, Works, own;
    /// Secures `metrics.listener` like a listener named `metrics`. `SSL` serves HTTPS with the `ssl.*` options. `SASL_PLAINTEXT` and `SASL_SSL`
    /// require HTTP Basic authentication as a user of `listener.name.metrics.plain.sasl.jaas.config`.
    METRICS_SECURITY_PROTOCOL: string "milena.metrics.security.protocol" = "PLAINTEXT", OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), Medium, ReadOnly, Works, own;
    /// Whether size, offsets and group lag are reported per partition. Otherwise they are reported per topic, so that 10,000 partitions do
    /// not produce a scrape of several megabytes.
    METRICS_PER_PARTITION: boolean "milena.metrics.per.partition" = "false", Any, Low, ReadOnly, Works, own;
    /// Whether `/metrics` also has the names that the JMX exporter rules of Strimzi and Confluent give Kafka's metrics, so that existing
    /// dashboards and alerts work. As in Kafka, that includes several series for each partition.
    METRICS_KAFKA_NAMES: boolean "milena.metrics.kafka.names" = "false", Any, Medium, ReadOnly, Works, own;
    /// The claim of an OAuth token that lists its holder's groups, such as `groups`. ACLs for `Group:NAME` then apply to the holder. It takes
    /// a listener prefix.
    OAUTH_GROUPS_CLAIM_NAME: string "milena.oauth.groups.claim.name" = null, Any, Medium, ReadOnly, Works, own;
    /// Accepts OAuth tokens for any audience while `sasl.oauthbearer.expected.audience` is not set, as in Kafka 4.4. A token that was issued
    /// for another service then logs in.
    OAUTH_ALLOW_UNVERIFIED_AUDIENCE: boolean "sasl.oauthbearer.allow.unverified.audience" = "false", Any, Medium, ReadOnly, Works, own;
    /// Silences the warning about a missing `sasl.oauthbearer.expected.issuer`. Kafka 4.4 needs one of the two options in order to start.
    OAUTH_ALLOW_UNVERIFIED_ISSUER: boolean "sasl.oauthbearer.allow.unverified.issuer" = "false", Any, Medium, ReadOnly, Works, own;
    /// An HTTP proxy for requests to OAuth key sets and token endpoints: `http://HOST:PORT` or `http://USER:PASSWORD@HOST:PORT`. It takes
    /// a listener prefix.
    OAUTH_PROXY_URL: password "milena.oauth.proxy.url" = null, Any, Low, ReadOnly, Works, own;
    /// How long a frozen leader or a slow follower may hold up `acks=all` before the cluster routes around it. 0 leaves that to
    /// `broker.session.timeout.ms` and `replica.lag.time.max.ms`. Values below 1000 count as 1000.
    PEER_STALL_TIMEOUT_MS: int "milena.peer.stall.timeout.ms" = "2000", AtLeast(0), Medium, ReadOnly, Works, own;
    /// The racks of clients that name none, as `RANGE=RACK` entries such as `10.0.0.0/20=a,10.0.16.0/20=b`. A range is an IPv4 or IPv6
    /// address with a prefix length, and the longest match wins. A consumer's own `client.rack` wins over it. With the rack-aware
    /// `replica.selector.class`, such consumers read from a replica in their rack.
    CLIENT_RACKS: list "milena.client.racks" = "", Any, Medium, ReadOnly, Works, own;
    /// With `zstd`, replication is compressed between two brokers that both have this value, unless they have the same `broker.rack`. Logs
    /// keep the producers' bytes.
    REPLICATION_COMPRESSION: string "milena.replication.compression" = "none", OneOf(&["none", "zstd"]), Medium, ReadOnly, Works, own;
    /// The least time between two small fetches of a follower from a leader that does not have the same `broker.rack`. With small batches,
    /// fewer fetches save traffic between racks and CPU time, but an acknowledgement takes up to twice this time longer. 0 turns the limit off.
    REPLICATION_INTERVAL_MS: int "milena.replication.interval.ms" = "0", Between(0, 100), Low, ClusterWide, Works, own;
    /// The least time between two fetches of a follower for the topics with `milena.replication.route=store`. A longer time needs fewer
    /// requests to the object store, and delays acknowledgements.
    REPLICATION_STORE_INTERVAL_MS: int "milena.replication.store.interval.ms" = "250", Between(10, 1000), Low, ClusterWide, Works, own;
    /// Memory that requests in flight may hold together where `queued.max.request.bytes` sets no limit.
    /// If not set, the default is lowered to an eighth of the cgroup memory limit, but not below 16 MiB. The value in effect, clamped to between
    /// 128 MiB and 1 GiB, also limits a single request to one array element (such as a topic or partition) per KiB.
    REQUEST_MEMORY_BYTES: long "milena.request.memory.bytes" = "268435456", AtLeast(1_048_576), Medium, ReadOnly, Works, own;
    /// A connection is closed if a partly received request makes no progress for this long, so that it does not hold memory indefinitely.
    REQUEST_STALL_TIMEOUT_MS: int "milena.request.stall.timeout.ms" = "10000", AtLeast(1), Medium, ReadOnly, Works, own;
    /// The rate at which the background scrub reads segments. `milena cluster scrub` is not limited by it.
    SCRUB_BYTES_PER_SECOND: long "milena.scrub.bytes.per.second" = "8388608", AtLeast(1024), Medium, ClusterWide, Works, own;
    /// The time after which the background scrub verifies a replica again. 0 turns it off.
    SCRUB_INTERVAL_MS: long "milena.scrub.interval.ms" = "86400000", AtLeast(0), Medium, ClusterWide, Works, own;
    /// The most that one log directory keeps of committed records that were truncated, for example after an unclean election. Beyond it,
    /// they are deleted.
    SET_ASIDE_BYTES: long "milena.set.aside.bytes" = "1073741824", AtLeast(0), Low, ReadOnly, Works, own;
    /// How long a stopping broker may take to finish requests and close files before it exits regardless.
    SHUTDOWN_TIMEOUT_MS: int "milena.shutdown.timeout.ms" = "5000", AtLeast(0), Medium, ReadOnly, Works, own;
    /// A file of certificate revocation lists, in PEM or DER. If it is set, every CA in a peer's chain needs a current list there. The file
    /// is reloaded when it changes. It takes a listener prefix, and an empty value turns the check off for that listener.
    SSL_CRL_LOCATION: string "milena.ssl.crl.location" = null, Any, Medium, ReadOnly, Works, own;
    /// Whether a group that has read a topic gets offset 0 in the partitions that are added to it. With `false`, the members' own
    /// `auto.offset.reset` applies there, as in Kafka, so they can skip the first records.
    ADDED_PARTITIONS_FROM_START: boolean "milena.added.partitions.from.start" = "true", Any, Medium, ClusterWide, Works, own;
    /// How long a deleted topic is held, so that `milena topics undelete` can bring it back. 0 erases topics at once. Without a value it is
    /// one day in a cluster that was created by a release with this option, and 0 in an upgraded one. The active controller's value applies.
    UNDELETE_MS: long "milena.undelete.ms" = null, AtLeast(0), High, ClusterWide, Works, own;
}
