//! What this broker counts and times: one row each, kept in atomics.
//!
//! A row is a field of [`Metrics`]: its kind, name, sentence, and the metric of Kafka that operators know it by. The text for
//! Prometheus and the page `docs/reference/metrics.md` follow from the rows.
//!
//! Not here: serving them (`metrics_listener`); what is looked up when somebody asks, topics and groups among it (`scrape`); any decision.
//! Names are `milena_<subject>_<what>_<unit>` in base units. No label is without a bound: `api`, `version`, `error`, `cause`, `quota` and `state` have
//! Kafka's lists, topics, groups and directories those of `scrape`, what clients push that of `telemetry/pushed`. Series that never moved
//! are left out of the text.
//!
//! Budget: a count is one relaxed add on a cache line of its own, a time two of them and a search in 17 bounds. Nothing allocates.
//!
//! Reading order: this file, `metrics/versions`, `metrics/series`.

pub mod racks;
pub mod series;
pub mod versions;

use std::fmt::Write;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use milena_engine::group::Cause;
use milena_engine::quota::QuotaKind;
use milena_http::prometheus::{write_family, write_sample};
use milena_protocol::api::ApiKey;
use milena_protocol::errors::ErrorCode;

use self::racks::ByRack;
use self::series::{
    ByClient, ByDirectory, ByFinding, ByGroup, ByGroupAndTopic, ByGroupKind, ByGroupPartition, ByGroupState, ByLink, ByPartition, ByStore,
    ByTopic, ByTransaction, ByUser, ByWork, Counts, Numbers, Series,
};
use self::versions::ByVersion;
use crate::observability::pushed::Pushed;

/// Declares the fields of [`Metrics`] and their rows.
macro_rules! metrics {
    ($( $(#[doc = $doc:literal])+ $field:ident: $kind:ty = $name:literal $(, kafka $kafka:literal)?; )+) => {
        /// Everything that one broker measures.
        #[derive(Debug, Default)]
        pub struct Metrics {
            $( $(#[doc = $doc])+ pub $field: $kind, )+
        }

        impl Metrics {
            /// By subject.
            pub const ROWS: &[MetricRow] = &[
                $( MetricRow {
                    name: $name,
                    kind: <$kind as Metric>::KIND,
                    label: <$kind as Metric>::LABEL,
                    kafka: [$($kafka,)? ""][0],
                    doc: &[$($doc),+],
                } ),+
            ];

            fn write_each(&self, out: &mut String) {
                let mut rows = Self::ROWS.iter();
                $( if let Some(row) = rows.next() {
                    row.write_head(out);
                    self.$field.write(row.name, "", out);
                } )+
            }
        }
    };
}

metrics! {
    /// Connections that are open.
    connections_open: Gauge = "milena_connections_open", kafka "kafka.server:type=socket-server-metrics,name=connection-count";
    /// Connections that were accepted.
    connections_accepted: Counter = "milena_connections_accepted_total", kafka "kafka.server:type=socket-server-metrics,name=connection-creation-total";
    /// Connections that were closed at once, because a limit on connections was reached.
    connections_refused: Counter = "milena_connections_refused_total";
    /// Connections that had to wait for `max.connection.creation.rate`.
    connections_delayed: Counter = "milena_connections_delayed_total", kafka "kafka.server:type=socket-server-metrics,name=connection-accept-throttle-time";
    /// Connections that were closed because of an oversized, unknown or malformed frame.
    connections_failed: Counter = "milena_connections_failed_total";
    /// TLS handshakes and SASL logins that established a principal, including re-authentications.
    authentications: Counter = "milena_authentications_total", kafka "kafka.server:type=socket-server-metrics,name=successful-authentication-total";
    /// Connections that were closed because their TLS handshake or SASL login failed or stalled, or their session had ended.
    authentications_failed: Counter = "milena_authentications_failed_total", kafka "kafka.server:type=socket-server-metrics,name=failed-authentication-total";

    /// Requests that were fully received, by API and version.
    requests: ByVersion = "milena_requests_total", kafka "kafka.network:type=RequestMetrics,name=RequestsPerSec";
    /// Time from when the broker starts processing a fully received request until it builds the response, by API. Includes waits that the
    /// client requested, but not sending the response.
    request_time: ByApi<Seconds> = "milena_request_seconds", kafka "kafka.network:type=RequestMetrics,name=TotalTimeMs";
    /// Errors returned for partitions in Produce and Fetch, and for whole Fetch requests, by error.
    errors: ByError = "milena_errors_total", kafka "kafka.network:type=RequestMetrics,name=ErrorsPerSec";
    /// Memory that requests in flight hold.
    request_memory: Gauge = "milena_request_memory_bytes", kafka "kafka.network:type=SocketServer,name=MemoryPoolUsed";
    /// Memory that large produce requests may hold together before further ones wait. Other APIs have a quarter as much in addition,
    /// and small requests that have wholly arrived have an eighth.
    request_memory_limit: Gauge = "milena_request_memory_limit_bytes";
    /// Connections that were closed because no request got memory or made progress for 30 s, or because their upload kept other requests
    /// waiting for ten minutes.
    request_memory_disconnects: Counter = "milena_request_memory_disconnects_total";
    /// Times that a connection had to wait for memory before it could continue reading.
    request_memory_waits: Counter = "milena_request_memory_waits_total", kafka "kafka.network:type=SocketServer,name=MemoryPoolDepletedTimeTotal";

    /// Operations that the authorizer denied. Topics and groups that are only left out of a list do not count.
    authorization_denials: Counter = "milena_authorization_denials_total";
    /// ACLs in the metadata of the cluster.
    acls: Gauge = "milena_acls";
    /// Throttle times above zero that clients were given, by the quota that they exceeded.
    quota_throttle_time: ByQuota<Seconds> = "milena_quota_throttle_seconds", kafka "kafka.server:type={Produce,Fetch,Request,ControllerMutation},name=throttle-time";

    /// Bytes of record batches that producers appended.
    produce_bytes: Counter = "milena_produce_bytes_total", kafka "kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec";
    /// Records that producers appended.
    produce_records: Counter = "milena_produce_records_total", kafka "kafka.server:type=BrokerTopicMetrics,name=MessagesInPerSec";
    /// Produced batches that were refused.
    produce_refused: Counter = "milena_produce_refused_total", kafka "kafka.server:type=BrokerTopicMetrics,name=FailedProduceRequestsPerSec";
    /// Bytes of record batches that were sent to consumers.
    fetch_bytes: Counter = "milena_fetch_bytes_total", kafka "kafka.server:type=BrokerTopicMetrics,name=BytesOutPerSec";
    /// Bytes of record batches that were appended to a topic since startup, by producers and by the broker itself.
    topic_produce_bytes: Series<Counts, ByTopic> = "milena_topic_produce_bytes_total", kafka "kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec,topic=…";
    /// Records that were appended to a topic since startup.
    topic_produce_records: Series<Counts, ByTopic> = "milena_topic_produce_records_total", kafka "kafka.server:type=BrokerTopicMetrics,name=MessagesInPerSec,topic=…";
    /// Bytes of a topic's record batches that were sent to consumers since startup. There is no record count, because batches are sent as
    /// stored.
    topic_fetch_bytes: Series<Counts, ByTopic> = "milena_topic_fetch_bytes_total", kafka "kafka.server:type=BrokerTopicMetrics,name=BytesOutPerSec,topic=…";
    /// Bytes of a user's Produce requests. Like the next three, it has series for the 20 with the most bytes in the last 5 to 10 minutes.
    user_produce_bytes: Series<Counts, ByUser> = "milena_user_produce_bytes_total";
    /// Bytes of record batches that were sent to a user's consumers.
    user_fetch_bytes: Series<Counts, ByUser> = "milena_user_fetch_bytes_total";
    /// Bytes of a client's Produce requests. Beyond 2,000 connected clients, further ones count as `(others)`.
    client_produce_bytes: Series<Counts, ByClient> = "milena_client_produce_bytes_total";
    /// Bytes of record batches that were sent to a client.
    client_fetch_bytes: Series<Counts, ByClient> = "milena_client_fetch_bytes_total";
    /// Fetch sessions that are cached.
    fetch_sessions: Gauge = "milena_fetch_sessions", kafka "kafka.server:type=FetchSessionCache,name=NumIncrementalFetchSessions";

    /// Partitions on this broker.
    partitions: Gauge = "milena_partitions", kafka "kafka.server:type=ReplicaManager,name=PartitionCount";
    /// Partitions that this broker leads.
    partitions_led: Gauge = "milena_partitions_led", kafka "kafka.server:type=ReplicaManager,name=LeaderCount";
    /// Idempotent and transactional producers that this broker remembers, counted once for each partition that they have written to.
    producer_ids: Gauge = "milena_producer_ids", kafka "kafka.server:type=ReplicaManager,name=ProducerIdCount";
    /// Partitions here that are offline until the broker is restarted.
    partitions_failed: Gauge = "milena_partitions_failed", kafka "kafka.server:type=ReplicaManager,name=OfflineReplicaCount";
    /// Partitions led here whose ISR lacks a replica, not counting replicas that a reassignment is adding.
    partitions_under_replicated: Gauge = "milena_partitions_under_replicated", kafka "kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions";
    /// Partitions led here whose ISR is smaller than `min.insync.replicas`. They refuse acks=all and commit nothing.
    partitions_under_min_isr: Gauge = "milena_partitions_under_min_isr", kafka "kafka.server:type=ReplicaManager,name=UnderMinIsrPartitionCount";
    /// Partitions led here that are being reassigned.
    partitions_reassigning: Gauge = "milena_partitions_reassigning", kafka "kafka.server:type=ReplicaManager,name=ReassigningPartitions";
    /// The largest number of offsets by which a follower is behind a partition led here.
    replication_max_lag: Gauge = "milena_replication_max_lag_records", kafka "kafka.server:type=ReplicaFetcherManager,name=MaxLag";
    /// Bytes of record batches that this broker copied from the sources of cluster links.
    link_fetched_bytes: Counter = "milena_link_fetched_bytes_total";
    /// Offsets that a link's source has beyond the copies. Without the source it is a lower bound, or NaN if none is known to be missing.
    /// Like the other link gauges, it comes from the broker that coordinates links.
    link_lag: Series<Numbers, ByLink> = "milena_link_lag_records";
    /// How long ago a link's copies were last known to be complete. It is NaN if that is unknown, and 0 once the link has ended.
    link_lag_time: Series<Numbers, ByLink> = "milena_link_lag_seconds";
    /// Partitions of a link that cannot be copied or compared at the moment.
    link_partitions_failing: Series<Numbers, ByLink> = "milena_link_partitions_failing";
    /// Problems that `milena link status` lists for a link, without notes.
    link_findings: Series<Numbers, ByLink> = "milena_link_findings";
    /// Bytes of record batches that this broker uploaded to the object store.
    tier_uploaded_bytes: Counter = "milena_tier_uploaded_bytes_total", kafka "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyBytesPerSec";
    /// Bytes of record batches that this broker downloaded from the object store.
    tier_downloaded_bytes: Counter = "milena_tier_downloaded_bytes_total", kafka "kafka.server:type=BrokerTopicMetrics,name=RemoteFetchBytesPerSec";
    /// Uploads, downloads and deletions that failed.
    tier_errors: Counter = "milena_tier_errors_total", kafka "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyErrorsPerSec";
    /// Bytes of record batches in the object store, over the partitions that this broker leads. It has no sample while one of them is unknown.
    tier_bytes: series::OptionalGauge = "milena_tier_bytes", kafka "kafka.server:type=BrokerTopicMetrics,name=RemoteLogSizeBytes";
    /// How long the oldest upload that is due has been pending. It has no sample instead of 0 while a leader has not read its manifest.
    tier_upload_delay: series::OptionalGauge = "milena_tier_upload_delay_seconds";
    /// How long a local segment has stayed on this broker's disks beyond its topic's local retention.
    tier_eviction_delay: Gauge = "milena_tier_eviction_delay_seconds";
    /// Bytes of a topic in the object store, over the partitions that this broker leads. It has no sample while one of them is unknown.
    topic_tier_bytes: Series<Numbers, ByTopic> = "milena_topic_tier_bytes";
    /// How long the oldest upload that is due has been pending, over the same partitions.
    topic_tier_upload_delay: Series<Numbers, ByTopic> = "milena_topic_tier_upload_delay_seconds";
    /// Problems with the object store that `milena cluster status` lists for this broker.
    tier_problems: Gauge = "milena_tier_problems";
    /// The age of the oldest verified recovery point among the partitions that this broker leads: a restore would lose later records.
    /// It has no sample if there is no such point.
    tier_recovery_point_age: series::OptionalGauge = "milena_tier_recovery_point_age_seconds";
    /// Partitions that this broker leads and uploads, and that have no verified recovery point.
    tier_unverified: Gauge = "milena_tier_unverified_partitions";
    /// Partitions that this broker leads and does not upload, because tiering, copying or backups are off for them. A restore would lose
    /// their new records. It has no sample without an object store.
    tier_excluded: series::OptionalGauge = "milena_tier_excluded_partitions";
    /// Downloads that had to wait for space in the cache.
    tier_cache_waits: Counter = "milena_tier_cache_waits_total";
    /// Bytes of record batches that this broker fetched as a follower.
    replication_fetched_bytes: Counter = "milena_replication_fetched_bytes_total", kafka "kafka.server:type=BrokerTopicMetrics,name=ReplicationBytesInPerSec";
    /// Bytes of record batches that this broker sent to followers.
    replication_sent_bytes: Counter = "milena_replication_sent_bytes_total", kafka "kafka.server:type=BrokerTopicMetrics,name=ReplicationBytesOutPerSec";
    /// Bytes of produce requests, of fetch responses and of responses to followers, as they are on the wire without TLS. `traffic` is
    /// `produce`, `fetch` or `replication`, and `peer` says whether the other end is in the `same` rack, in an `other` one or in an `unknown` one.
    /// Responses that a leader has written to the object store have the `peer` `store`.
    rack_bytes: ByRack = "milena_rack_bytes_total";
    /// Bytes that `milena.replication.compression` has saved in responses to followers.
    replication_saved_bytes: Counter = "milena_replication_saved_bytes_total";
    /// Requests to the object store for `milena.replication.route=store`. `operation` is `put`, `get`, `list` or `delete`.
    replication_store_requests: racks::ByOperation = "milena_replication_store_requests_total";
    /// Responses that went directly because they could not be written to the object store (`put`) or read from it (`get`), and sweeps of
    /// their objects that failed (`list` and `delete`).
    replication_store_failures: racks::ByOperation = "milena_replication_store_failures_total";
    /// Responses of a leader that this broker could not decode. The follower fetches them again on a new connection.
    replication_invalid_responses: Counter = "milena_replication_invalid_responses_total";
    /// Times that a follower on this broker truncated its log to match the leader's.
    replica_truncations: Counter = "milena_replication_truncations_total";
    /// Time in which commits of this leader waited for one broker alone, in waits of over 50 ms. Waits of several partitions count once.
    commit_delay: Series<Counts, series::ByReplica> = "milena_commit_delay_seconds_total";
    /// Times that this broker, as leader, removed lagging followers from an ISR.
    isr_shrinks: Counter = "milena_isr_shrinks_total", kafka "kafka.server:type=ReplicaManager,name=IsrShrinksPerSec";
    /// Times that this broker, as leader, added a follower to an ISR.
    isr_expands: Counter = "milena_isr_expands_total", kafka "kafka.server:type=ReplicaManager,name=IsrExpandsPerSec";
    /// Replicas here that have corrupt or missing records, or have lost the end of their log.
    replicas_damaged: Gauge = "milena_replicas_damaged";
    /// Replicas here that keep committed records which their leader lacks, and so do not follow it.
    replicas_refusing: Gauge = "milena_replicas_refusing_truncation";
    /// Damaged ranges and lost log ends that this broker has found.
    damage_found: Counter = "milena_damage_found_total";
    /// Damaged ranges and lost log ends that this broker has restored from other replicas.
    repairs: Counter = "milena_repairs_total";
    /// Bytes that repairs have fetched from other replicas.
    repair_bytes: Counter = "milena_repair_fetched_bytes_total";
    /// Committed offsets that replicas here have given up, after an unclean election or `milena cluster accept-loss`.
    offsets_lost: Counter = "milena_committed_offsets_lost_total";
    /// Partitions that this node saw elect a leader that may lack committed records.
    unclean_elections: Counter = "milena_unclean_elections_total", kafka "kafka.controller:type=ControllerStats,name=UncleanLeaderElectionsPerSec";
    /// Bytes of segments that the scrub has verified.
    scrub_bytes: Counter = "milena_scrub_read_bytes_total";
    /// Times that this node has found its copy of the metadata damaged.
    metadata_damage_found: Counter = "milena_metadata_damage_found_total";
    /// Partitions of a topic that are here.
    topic_partitions: Series<Numbers, ByTopic> = "milena_topic_partitions";
    /// Segments of a topic's partitions.
    topic_segments: Series<Numbers, ByTopic> = "milena_topic_segments";
    /// Bytes of a topic's segments.
    topic_log_bytes: Series<Numbers, ByTopic> = "milena_topic_log_bytes";
    /// Bytes of a partition's segments. Like the other per-partition log metrics, it needs `milena.metrics.per.partition`.
    partition_log_bytes: Series<Numbers, ByPartition> = "milena_partition_log_bytes", kafka "kafka.log:type=Log,name=Size";
    /// First offset of a partition.
    partition_log_start: Series<Numbers, ByPartition> = "milena_partition_log_start_offset", kafka "kafka.log:type=Log,name=LogStartOffset";
    /// Offset after the last record of a partition. Consumers can read up to the high watermark, which never exceeds it.
    partition_log_end: Series<Numbers, ByPartition> = "milena_partition_log_end_offset", kafka "kafka.log:type=Log,name=LogEndOffset";
    /// 1 while everything in a log directory can be read and written, else 0.
    directory_in_service: Series<Numbers, ByDirectory> = "milena_log_directory_in_service", kafka "kafka.log:type=LogManager,name=LogDirectoryOffline";
    /// Partitions in a log directory.
    directory_partitions: Series<Numbers, ByDirectory> = "milena_log_directory_partitions";
    /// Bytes of the segments in a log directory.
    directory_log_bytes: Series<Numbers, ByDirectory> = "milena_log_directory_log_bytes";
    /// Bytes of the deleted topics and removed segments that a log directory holds. They give way when the disk is 80 % full.
    directory_held_bytes: Series<Numbers, ByDirectory> = "milena_log_directory_held_bytes";
    /// Free bytes of the file system of a log directory.
    directory_free_bytes: Series<Numbers, ByDirectory> = "milena_log_directory_free_bytes";
    /// 1 while a log directory refuses produce requests because its free space is below the reserve, else 0.
    directory_full: Series<Numbers, ByDirectory> = "milena_log_directory_full";
    /// Bytes in the `-stray` directories of a log directory, which belong to no replica.
    directory_stray_bytes: Series<Numbers, ByDirectory> = "milena_log_directory_stray_bytes";
    /// Size of the file system of a log directory, without the free blocks that it reserves for root.
    directory_size_bytes: Series<Numbers, ByDirectory> = "milena_log_directory_size_bytes";
    /// Segments that were deleted by retention.
    segments_deleted: Counter = "milena_log_segments_deleted_total";
    /// Log bytes that compaction read to decide which records to keep, excluding the scan for keys.
    cleaner_read_bytes: Counter = "milena_cleaner_read_bytes_total";
    /// Bytes of logs that compaction kept.
    cleaner_written_bytes: Counter = "milena_cleaner_written_bytes_total";
    /// Duration of a partition's compaction, including throttling.
    cleaner_pass_time: Seconds = "milena_cleaner_pass_seconds", kafka "kafka.log:type=LogCleaner,name=max-clean-time-secs";
    /// Partitions that cannot be compacted; the log says why.
    cleaner_left_alone: Gauge = "milena_cleaner_uncleanable_partitions", kafka "kafka.log:type=LogCleanerManager,name=uncleanable-partitions-count";
    /// Bytes of the partitions that cannot be compacted.
    cleaner_left_alone_bytes: Gauge = "milena_cleaner_uncleanable_bytes", kafka "kafka.log:type=LogCleanerManager,name=uncleanable-bytes";
    /// Partitions that are eligible for compaction and are queued.
    cleaner_waiting: Gauge = "milena_cleaner_waiting_partitions";
    /// Partitions that are being compacted.
    cleaner_in_work: Gauge = "milena_cleaner_working_partitions";
    /// Uncompacted bytes in a topic's partitions that a compaction pass starting now would process.
    topic_dirty_bytes: Series<Numbers, ByTopic> = "milena_topic_dirty_bytes";
    /// Highest uncompacted fraction of any partition, by topic; compaction begins above `min.cleanable.dirty.ratio`.
    topic_dirty_ratio: Series<Numbers, ByTopic> = "milena_topic_dirty_ratio", kafka "kafka.log:type=LogCleanerManager,name=max-dirty-percent";
    /// When the last compaction of a partition ended, in seconds since 1970; 0 if there was none since startup.
    cleaner_last_pass: Gauge = "milena_cleaner_last_pass_timestamp_seconds", kafka "kafka.log:type=LogCleanerManager,name=time-since-last-run-ms";
    /// Number of log cleaner threads.
    cleaner_threads: Gauge = "milena_cleaner_threads";
    /// Partitions that are being moved to another log directory.
    partitions_moving: Gauge = "milena_partitions_moving";
    /// Bytes that were copied from one log directory to another.
    moved_bytes: Counter = "milena_moved_bytes_total";
    /// Moves between log directories that were aborted; the log says why.
    moves_failed: Counter = "milena_moves_failed_total";
    /// Duration of an fsync of a partition's segments.
    log_sync_time: Seconds = "milena_log_sync_seconds", kafka "kafka.log:type=LogFlushStats,name=LogFlushRateAndTimeMs";
    /// Bytes written to the journal, including padding.
    journal_bytes: Counter = "milena_journal_bytes_total";
    /// Bytes that the journal has saved by compressing batches while its disk was the limit.
    journal_saved_bytes: Counter = "milena_journal_saved_bytes_total";
    /// Bytes of `power-safe` partitions that bypassed the journal and were fsynced in their segments.
    journal_bypassed_bytes: Counter = "milena_journal_bypassed_bytes_total";
    /// How long a write of the journal took.
    journal_write_time: Seconds = "milena_journal_write_seconds";
    /// Bytes in a directory's journal that are not known to be in fsynced segments. Recovery after a power cut would read them.
    journal_held_bytes: Series<Numbers, ByDirectory> = "milena_journal_held_bytes";
    /// Bytes of the files of a directory's journal.
    journal_file_bytes: Series<Numbers, ByDirectory> = "milena_journal_file_bytes";
    /// 1 if a directory's journal is written with direct I/O, 0 if it goes through the page cache with an fsync per write.
    journal_direct: Series<Numbers, ByDirectory> = "milena_journal_direct";
    /// The share of the last half minute in which `power-safe` records queued for the throughput of a directory's disk. From 0.8, the disk
    /// is the limit.
    disk_saturation: Series<Numbers, ByDirectory> = "milena_disk_saturation_ratio";
    /// Bytes that each kind of work has transferred on a directory's disk: `produce` for the journal, `write` for records that bypass the
    /// journal, `read` for records that were not cached, `checkpoint`, and `move`. Compaction, the scrub and uploads are not counted.
    disk_work_bytes: Series<Counts, ByWork> = "milena_disk_work_bytes_total";
    /// Time for which each kind of work has waited for its turn on a directory's disk, summed over threads. For `produce`, it is the time
    /// for which producers' connections were paused.
    disk_work_wait_time: Series<Counts, ByWork> = "milena_disk_work_wait_seconds_total";
    /// Times that a connection had to wait for a journal before it could continue reading.
    journal_waits: Counter = "milena_journal_waits_total";
    /// Log bytes that were read for validation when partitions were opened.
    log_recovery_bytes: Counter = "milena_log_recovery_bytes_total", kafka "kafka.log:type=LogManager,name=remainingLogsToRecover";
    /// Reads and writes of logs that failed.
    disk_errors: Counter = "milena_disk_errors_total";

    /// Groups that this broker coordinates, by type and state.
    groups: Series<Numbers, ByGroupKind> = "milena_groups", kafka "kafka.server:type=group-coordinator-metrics,name=group-count";
    /// Rebalances that began, by cause.
    group_rebalances: ByCause = "milena_group_rebalances_total", kafka "kafka.server:type=group-coordinator-metrics,name=consumer-group-rebalance-count";
    /// Generations of classic groups whose leader received the member list.
    group_generations: Counter = "milena_group_generations_total", kafka "kafka.server:type=group-coordinator-metrics,name=group-completed-rebalance-count";
    /// Always 1; the labels give the state of a group.
    group_state: Series<Numbers, ByGroupState> = "milena_group_state";
    /// Members of a group.
    group_members: Series<Numbers, ByGroup> = "milena_group_members";
    /// Members that a group's rebalance is waiting for: to join, to receive their assignment, or to revoke partitions.
    group_awaited: Series<Numbers, ByGroup> = "milena_group_awaited_members";
    /// Generation or epoch of a group; each rebalance raises it.
    group_epoch: Series<Numbers, ByGroup> = "milena_group_epoch";
    /// Offsets that a group has yet to read, summed over all partitions of a topic. A partition without a commit counts from its log start,
    /// and 0 if only markers and aborted records remain. Absent while the end of a partition is unknown.
    group_lag_records: Series<Numbers, ByGroupAndTopic> = "milena_group_lag_records";
    /// Age of the oldest record of a topic that a group has not committed, by the timestamp of its batch; 0 if the group has caught up.
    /// Markers and aborted records do not count. While the lag of a partition is unknown, it is a lower bound or absent.
    group_lag_seconds: Series<Numbers, ByGroupAndTopic> = "milena_group_lag_seconds";
    /// Offsets of a topic that were deleted before a group had read them: those between its commits and the log starts. Absent if there are
    /// none, and once the group has committed a later offset.
    group_missed_records: Series<Numbers, ByGroupAndTopic> = "milena_group_missed_records";
    /// Offsets that a group has yet to read in a partition.
    group_partition_lag_records: Series<Numbers, ByGroupPartition> = "milena_group_partition_lag_records";
    /// Partitions in which a group's lag in seconds is unknown: the leader or the object store did not respond in time, or the record has no
    /// timestamp. Absent if there are none.
    group_lag_unknown: Series<Numbers, ByGroupAndTopic> = "milena_group_lag_unknown_partitions";
    /// Partitions of a group's topic in which it has no committed offset. Their lag is an estimate. Absent if there are none.
    group_uncommitted: Series<Numbers, ByGroupAndTopic> = "milena_group_uncommitted_partitions";
    /// The sum of `milena_group_lag_unknown_partitions`.
    group_lag_left_out: Gauge = "milena_group_lag_left_out_partitions";
    /// Offsets that groups committed.
    offset_commits: Counter = "milena_offset_commits_total", kafka "kafka.server:type=group-coordinator-metrics,name=offset-commit-count";

    /// Share sessions that are open.
    share_sessions: Gauge = "milena_share_sessions", kafka "kafka.server:type=ShareSessionCache,name=ShareSessionsCount";
    /// Records that were delivered to members of share groups, including repeated deliveries.
    share_deliveries: Counter = "milena_share_deliveries_total";
    /// Records whose lock timed out before they were acknowledged.
    share_lock_timeouts: Counter = "milena_share_lock_timeouts_total", kafka "kafka.server:type=SharePartitionMetrics,name=AcquisitionLockTimeoutPerSec";
    /// Records that were committed to a dead-letter topic.
    share_dead_letters: Counter = "milena_share_dead_letters_total";
    /// Failed attempts to write a record to a dead-letter topic. The record is kept and tried again.
    share_dead_letter_failures: Counter = "milena_share_dead_letter_failures_total";
    /// Records whose delay header was malformed or exceeded `share.delay.max.ms`.
    share_invalid_delays: Counter = "milena_share_invalid_delays_total";
    /// Offsets that retention or DeleteRecords removed before a share group had finished them.
    share_records_expired: Counter = "milena_share_records_expired_total";
    /// Records of a partition that a share group has not finished. Reported by the share coordinator, even without consumers.
    share_partition_lag: Series<Numbers, ByGroupPartition> = "milena_share_partition_lag_records";
    /// Records of a partition that members of a share group hold. Reported by the leader.
    share_partition_locked: Series<Numbers, ByGroupPartition> = "milena_share_partition_locked_records", kafka "kafka.server:type=SharePartitionMetrics,name=InFlightMessageCount";
    /// Records of a partition that wait for their time, their key or the dead-letter topic. Reported by the leader, even without consumers.
    share_partition_waiting: Series<Numbers, ByGroupPartition> = "milena_share_partition_waiting_records";
    /// Records of a partition that a member of a share group would get if it asked. Reported by the leader, even without consumers.
    share_partition_due: Series<Numbers, ByGroupPartition> = "milena_share_partition_due_records";
    /// Records of a partition that a share group has rejected, or that ran out of deliveries, with or without a dead-letter topic. Reported by the leader.
    share_partition_given_up: Series<Counts, ByGroupPartition> = "milena_share_partition_given_up_records_total";
    /// How long the oldest of the due records has been due; 0 without any. Absent while it is unknown.
    share_partition_due_age: Series<Numbers, ByGroupPartition> = "milena_share_partition_due_seconds";

    /// Transactional IDs that this broker coordinates.
    transactional_ids: Gauge = "milena_transactional_ids";
    /// Transactions of this coordinator that have begun and are not decided yet.
    transactions_ongoing: Gauge = "milena_transactions_ongoing";
    /// Transactions that this coordinator committed.
    transactions_committed: Counter = "milena_transactions_committed_total";
    /// Transactions that this coordinator aborted, for any reason.
    transactions_aborted: Counter = "milena_transactions_aborted_total";
    /// Transactions that this coordinator aborted because they exceeded their timeout.
    transactions_timed_out: Counter = "milena_transactions_timed_out_total";
    /// Age of the oldest open transaction of a partition, which holds back its `read_committed` consumers. Reported by the leader, from one second on.
    blocking_transaction_age: Series<Numbers, ByTransaction> = "milena_partition_blocking_transaction_age_seconds", kafka "kafka.server:type=ReplicaManager,name=PartitionsWithLateTransactionsCount";

    /// Registered brokers that are not fenced.
    cluster_brokers_active: Gauge = "milena_cluster_brokers_active", kafka "kafka.controller:type=KafkaController,name=ActiveBrokerCount";
    /// Registered brokers that are starting, stopped or unreachable.
    cluster_brokers_fenced: Gauge = "milena_cluster_brokers_fenced", kafka "kafka.controller:type=KafkaController,name=FencedBrokerCount";
    /// Partitions in the cluster.
    cluster_partitions: Gauge = "milena_cluster_partitions", kafka "kafka.controller:type=KafkaController,name=GlobalPartitionCount";
    /// Partitions in the cluster that have no leader.
    cluster_partitions_offline: Gauge = "milena_cluster_partitions_offline", kafka "kafka.controller:type=KafkaController,name=OfflinePartitionsCount";
    /// Partitions in the cluster that their preferred replica does not lead.
    cluster_partitions_imbalanced: Gauge = "milena_cluster_partitions_without_preferred_leader", kafka "kafka.controller:type=KafkaController,name=PreferredReplicaImbalanceCount";
    /// Reassignments that the balancer has in progress.
    balancer_moves: Gauge = "milena_balancer_moves";
    /// 1 while the balancer is stopped or blocked and needs an operator, else 0. `milena cluster balancer` gives the reason.
    balancer_blocked: Gauge = "milena_balancer_blocked";
    /// 1 while the balancer is replacing the replicas of a lost broker, else 0.
    balancer_repairing: Gauge = "milena_balancer_repairing";
    /// Partitions of internal topics that have fewer than three replicas, and fewer than there are brokers.
    cluster_internal_too_few_replicas: Gauge = "milena_cluster_internal_partitions_with_too_few_replicas";
    /// 1 while this node is ready, as `/ready` reports it, else 0.
    node_ready: Gauge = "milena_node_ready";
    /// Findings of the health model, from this node's own state and metadata. Codes without a finding are left out.
    health_findings: Series<Numbers, ByFinding> = "milena_health_findings";
    /// When the first entry of a listener's store expires, in seconds since 1970. The stores are `keystore`, with the whole chain,
    /// `truststore` and `crl`. The stores of a running cluster link have the listener `link:NAME`.
    tls_expiry: Series<Numbers, ByStore> = "milena_tls_expiry_timestamp_seconds";
    /// Topics in the metadata of the cluster.
    metadata_topics: Gauge = "milena_metadata_topics", kafka "kafka.controller:type=KafkaController,name=GlobalTopicCount";
    /// Last entry of the metadata log that this node has applied.
    metadata_applied_offset: Gauge = "milena_metadata_applied_offset", kafka "kafka.server:type=broker-metadata-metrics,name=last-applied-record-offset";
    /// 1 on the active controller, else 0.
    quorum_active: Gauge = "milena_quorum_active_controller", kafka "kafka.controller:type=KafkaController,name=ActiveControllerCount";
    /// Node id of the leader of the metadata quorum; -1 while this node knows none.
    quorum_leader: Gauge = "milena_quorum_leader_id", kafka "kafka.server:type=raft-metrics,name=current-leader";
    /// The newest epoch of the metadata quorum that this node knows.
    quorum_epoch: Gauge = "milena_quorum_epoch", kafka "kafka.server:type=raft-metrics,name=current-epoch";
    /// Leaders of the metadata quorum that this node has seen since it started, not counting a sole voter.
    quorum_leader_changes: Counter = "milena_quorum_leader_changes_total", kafka "kafka.controller:type=KafkaController,name=NewActiveControllersCount";
    /// Voters of the metadata quorum.
    quorum_voters: Gauge = "milena_quorum_voters", kafka "kafka.server:type=raft-metrics,name=number-of-voters";
    /// On the active controller, voters that have not answered within `controller.quorum.fetch.timeout.ms`.
    quorum_voters_unreachable: Gauge = "milena_quorum_voters_unreachable";
    /// Offset after the last entry in this node's metadata log.
    quorum_log_end: Gauge = "milena_quorum_log_end_offset", kafka "kafka.server:type=raft-metrics,name=log-end-offset";
    /// Offset after the last metadata entry that this node knows to be committed.
    quorum_high_watermark: Gauge = "milena_quorum_high_watermark", kafka "kafka.server:type=raft-metrics,name=high-watermark";
    /// Size of this node's metadata log, without its snapshot.
    quorum_log_bytes: Gauge = "milena_quorum_log_bytes";
    /// Offset of the last entry in this node's metadata snapshot; -1 without one.
    quorum_snapshot_offset: Gauge = "milena_quorum_snapshot_offset";

    /// The latest values that subscribed clients pushed (KIP-714). `metric` is the client's metric name; further labels identify the client
    /// and the data point's attributes.
    client_metrics: Pushed = "milena_client_metric";
    /// Data points that clients pushed and that are not exposed because there were too many clients, data points or labels.
    client_metrics_left_out: Counter = "milena_client_metrics_left_out_total";

    /// Topics, partitions and groups that have no series of their own, because there are too many or their name is too long.
    left_out: Gauge = "milena_scrape_left_out";
    /// Time taken to collect the metrics for a scrape.
    scrape_time: Seconds = "milena_scrape_seconds";

    /// Resident memory of the process.
    process_resident: Gauge = "milena_process_resident_bytes";
    /// When the process began to serve, in seconds since 1970.
    process_start: Gauge = "milena_process_start_seconds";
    /// Always 1; the label gives the version of Milena.
    build_info: Build = "milena_build_info", kafka "kafka.server:type=app-info,name=version";
}

/// What is known about a metric without its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetricRow {
    pub name: &'static str,
    pub kind: MetricKind,
    pub label: Option<&'static str>,
    /// Empty where Kafka has nothing like it.
    pub kafka: &'static str,
    doc: &'static [&'static str],
}

/// The kinds of Prometheus that we use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    Counter,
    Gauge,
    Histogram,
}

/// A value that can be written in Prometheus' text form.
pub trait Metric {
    const KIND: MetricKind;
    const LABEL: Option<&'static str>;

    /// `labels`: what stands between the braces, without them; may be empty.
    fn write(&self, name: &str, labels: &str, out: &mut String);
}

/// Only grows. On a cache line of its own, so that threads that count different things do not wait for each other.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Counter(AtomicU64);

/// Goes up and down.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Gauge(AtomicI64);

/// How long something took.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Seconds {
    /// One for each bound, and one beyond the last.
    buckets: [AtomicU64; BOUNDS.len() + 1],
    nanoseconds: AtomicU64,
}

/// Upper ends of the buckets, in microseconds, from a warm request to the longest poll.
const BOUNDS: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 10_000_000, 60_000_000,
];

/// One of something for each API key.
#[derive(Debug)]
pub struct ByApi<T>(Vec<T>);

/// A count for each error code.
#[derive(Debug)]
pub struct ByError(Vec<Counter>);

/// A count for each cause of a rebalance.
#[derive(Debug, Default)]
pub struct ByCause([Counter; Cause::ALL.len()]);

/// One for each kind of client quota.
#[derive(Debug, Default)]
pub struct ByQuota<T>([T; QuotaKind::ALL.len()]);

/// Names the version.
#[derive(Debug, Default)]
pub struct Build;

impl Counter {
    pub fn increment(&self) {
        self.add(1);
    }

    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl Gauge {
    pub fn set(&self, value: i64) {
        self.0.store(value, Relaxed);
    }

    pub fn set_count(&self, count: usize) {
        self.set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub fn add(&self, change: i64) {
        self.0.fetch_add(change, Relaxed);
    }

    pub fn get(&self) -> i64 {
        self.0.load(Relaxed)
    }
}

impl Seconds {
    pub fn observe(&self, took: Duration) {
        let microseconds = took.as_micros();
        let bucket = BOUNDS.partition_point(|bound| u128::from(*bound) < microseconds);
        if let Some(bucket) = self.buckets.get(bucket) {
            bucket.fetch_add(1, Relaxed);
        }
        self.nanoseconds.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX), Relaxed);
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }
}

impl<T: Default> Default for ByApi<T> {
    fn default() -> Self {
        let last = ApiKey::ALL.iter().map(|key| key.code()).max().and_then(|code| usize::try_from(code).ok()).unwrap_or(0);
        Self((0..=last).map(|_| T::default()).collect())
    }
}

impl<T> ByApi<T> {
    pub fn of(&self, key: ApiKey) -> &T {
        let place = usize::try_from(key.code()).ok().and_then(|code| self.0.get(code));
        place.expect("there is one for each key")
    }
}

impl<T> ByQuota<T> {
    /// The series of one kind.
    pub fn of(&self, kind: QuotaKind) -> &T {
        &self.0[kind as usize]
    }
}

impl Default for ByError {
    fn default() -> Self {
        Self(ErrorCode::ALL.iter().map(|_| Counter::default()).collect())
    }
}

impl ByError {
    /// Counts an answer of this code; 0 is no error and is not counted.
    pub fn count(&self, error: ErrorCode) {
        if error != ErrorCode::None
            && let Some(counter) = ErrorCode::ALL.binary_search(&error).ok().and_then(|at| self.0.get(at))
        {
            counter.increment();
        }
    }

    pub fn get(&self, error: ErrorCode) -> u64 {
        ErrorCode::ALL.binary_search(&error).ok().and_then(|at| self.0.get(at)).map_or(0, Counter::get)
    }
}

impl ByCause {
    pub fn count(&self, cause: Cause) {
        if let Some(counter) = self.counter(cause) {
            counter.increment();
        }
    }

    pub fn get(&self, cause: Cause) -> u64 {
        self.counter(cause).map_or(0, Counter::get)
    }

    fn counter(&self, cause: Cause) -> Option<&Counter> {
        Cause::ALL.iter().zip(&self.0).find_map(|(known, counter)| (*known == cause).then_some(counter))
    }
}

impl Metrics {
    /// The whole text for Prometheus (exposition format 0.0.4).
    pub fn text(&self) -> String {
        self.process_resident.set(i64::try_from(milena_os::memory::resident_bytes()).unwrap_or(i64::MAX));
        let mut out = String::with_capacity(16 << 10);
        self.write_each(&mut out);
        out
    }
}

impl MetricRow {
    /// Our sentence about it.
    pub fn doc(&self) -> String {
        self.doc.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ")
    }

    fn write_head(&self, out: &mut String) {
        write_family(out, self.name, self.kind.name(), &self.doc());
    }
}

impl MetricKind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

impl Metric for Counter {
    const KIND: MetricKind = MetricKind::Counter;
    const LABEL: Option<&'static str> = None;

    fn write(&self, name: &str, labels: &str, out: &mut String) {
        write_sample(out, name, labels, self.get());
    }
}

impl Metric for Gauge {
    const KIND: MetricKind = MetricKind::Gauge;
    const LABEL: Option<&'static str> = None;

    fn write(&self, name: &str, labels: &str, out: &mut String) {
        write_sample(out, name, labels, self.get());
    }
}

impl Metric for Seconds {
    const KIND: MetricKind = MetricKind::Histogram;
    const LABEL: Option<&'static str> = None;

    fn write(&self, name: &str, labels: &str, out: &mut String) {
        let comma = if labels.is_empty() { "" } else { "," };
        let mut below = 0;
        for (at, bucket) in self.buckets.iter().enumerate() {
            below += bucket.load(Relaxed);
            match BOUNDS.get(at) {
                Some(bound) => {
                    let bound = Duration::from_micros(*bound).as_secs_f64();
                    write_sample(out, &format!("{name}_bucket"), &format!("{labels}{comma}le=\"{bound}\""), below);
                }
                None => write_sample(out, &format!("{name}_bucket"), &format!("{labels}{comma}le=\"+Inf\""), below),
            }
        }
        write_sample(out, &format!("{name}_sum"), labels, Duration::from_nanos(self.nanoseconds.load(Relaxed)).as_secs_f64());
        write_sample(out, &format!("{name}_count"), labels, below);
    }
}

/// What tells whether a series has ever moved.
trait Moved {
    fn moved(&self) -> bool;
}

impl Moved for Counter {
    fn moved(&self) -> bool {
        self.get() > 0
    }
}

impl Moved for Seconds {
    fn moved(&self) -> bool {
        self.count() > 0
    }
}

#[allow(private_bounds, reason = "only the kinds of this file are kept by API")]
impl<T: Metric + Moved> Metric for ByApi<T> {
    const KIND: MetricKind = T::KIND;
    const LABEL: Option<&'static str> = Some("api");

    fn write(&self, name: &str, _labels: &str, out: &mut String) {
        for key in ApiKey::ALL {
            let series = self.of(key);
            if series.moved() {
                series.write(name, &format!("api=\"{}\"", key.name()), out);
            }
        }
    }
}

impl<T: Metric + Moved> Metric for ByQuota<T> {
    const KIND: MetricKind = T::KIND;
    const LABEL: Option<&'static str> = Some("quota");

    fn write(&self, name: &str, _labels: &str, out: &mut String) {
        for kind in QuotaKind::ALL.into_iter().filter(|kind| self.of(*kind).moved()) {
            self.of(kind).write(name, &format!("quota=\"{}\"", kind.key()), out);
        }
    }
}

impl Metric for ByError {
    const KIND: MetricKind = MetricKind::Counter;
    const LABEL: Option<&'static str> = Some("error");

    fn write(&self, name: &str, _labels: &str, out: &mut String) {
        for (error, counter) in ErrorCode::ALL.iter().zip(&self.0) {
            if counter.moved() {
                counter.write(name, &format!("error=\"{}\"", error.name()), out);
            }
        }
    }
}

impl Metric for ByCause {
    const KIND: MetricKind = MetricKind::Counter;
    const LABEL: Option<&'static str> = Some("cause");

    /// All of them, moved or not: a rate needs to have seen the 0 before the first.
    fn write(&self, name: &str, _labels: &str, out: &mut String) {
        for (cause, counter) in Cause::ALL.iter().zip(&self.0) {
            counter.write(name, &format!("cause=\"{}\"", cause.name()), out);
        }
    }
}

impl Metric for Build {
    const KIND: MetricKind = MetricKind::Gauge;
    const LABEL: Option<&'static str> = Some("version");

    fn write(&self, name: &str, _labels: &str, out: &mut String) {
        write_sample(out, name, &format!("version=\"{}\"", env!("CARGO_PKG_VERSION")), 1);
    }
}

const OPENING: &str = "\
# Metrics

Generated from the definitions in `crates/node/src/observability/metrics.rs` by the test `the_reference_page_is_current`; edit those, not this page.

Served in Prometheus' text format at `/metrics` on `metrics.listener`; `/health` returns 200 while the broker is serving and 503
otherwise. A metric with a label has one series for each value that has occurred. *Kafka* names the nearest Kafka metric.
The page also has the standard `process_*` metrics and, with an option, [Kafka's names](kafka-metrics.md).

| Name | Kind | Label | Description | Kafka |
| --- | --- | --- | --- | --- |
";

/// The page `docs/reference/metrics.md`.
pub fn reference() -> String {
    let mut page = OPENING.to_owned();
    for row in Metrics::ROWS {
        let kafka = if row.kafka.is_empty() { String::new() } else { format!("`{}`", row.kafka) };
        let (name, kind, label) = (row.name, row.kind.name(), row.label.unwrap_or_default());
        let _ = writeln!(page, "| `{name}` | {kind} | {label} | {} | {kafka} |", row.doc());
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_rule_and_are_unique() {
        let mut names: Vec<&str> = Metrics::ROWS.iter().map(|row| row.name).collect();
        for row in Metrics::ROWS {
            assert!(row.name.starts_with("milena_") && row.doc().ends_with('.'), "{}", row.name);
            assert_eq!(row.name.ends_with("_total"), row.kind == MetricKind::Counter, "{}", row.name);
            assert_eq!(row.name.ends_with("_seconds") && row.kind != MetricKind::Gauge, row.kind == MetricKind::Histogram, "{}", row.name);
        }
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Metrics::ROWS.len());
    }

    #[test]
    fn the_text_is_what_prometheus_reads() {
        let metrics = Metrics::default();
        metrics.produce_bytes.add(7);
        metrics.connections_open.add(2);
        metrics.requests.count(ApiKey::Fetch, 12);
        metrics.errors.count(ErrorCode::UnknownTopicOrPartition);
        metrics.errors.count(ErrorCode::None);
        let text = metrics.text();
        for wanted in [
            "# HELP milena_produce_bytes_total Bytes of record batches that producers appended.\n# TYPE milena_produce_bytes_total counter\nmilena_produce_bytes_total 7\n",
            "milena_connections_open 2\n",
            "milena_requests_total{api=\"Fetch\",version=\"12\"} 1\n",
            "milena_errors_total{error=\"UNKNOWN_TOPIC_OR_PARTITION\"} 1\n",
            "milena_build_info{version=\"",
        ] {
            assert!(text.contains(wanted), "{wanted}");
        }
        assert!(!text.contains("api=\"Produce\"") && !text.contains("error=\"NONE\""), "what never moved is left out");
    }

    #[test]
    fn times_are_counted_up_to_each_bound() {
        let times = Seconds::default();
        for microseconds in [50, 51, 1_000, 70_000_000] {
            times.observe(Duration::from_micros(microseconds));
        }
        let mut text = String::new();
        times.write("t_seconds", "api=\"Fetch\"", &mut text);
        for wanted in [
            "t_seconds_bucket{api=\"Fetch\",le=\"0.00005\"} 1\n",
            "t_seconds_bucket{api=\"Fetch\",le=\"0.0001\"} 2\n",
            "t_seconds_bucket{api=\"Fetch\",le=\"0.001\"} 3\n",
            "t_seconds_bucket{api=\"Fetch\",le=\"60\"} 3\n",
            "t_seconds_bucket{api=\"Fetch\",le=\"+Inf\"} 4\n",
            "t_seconds_sum{api=\"Fetch\"} 70.001101\n",
            "t_seconds_count{api=\"Fetch\"} 4\n",
        ] {
            assert!(text.contains(wanted), "{wanted} in\n{text}");
        }
    }

    /// The dashboard and the alarms may leave metrics out; what they name must be there, and each alarm must be in the manual.
    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test that holds files of the repository")]
    fn dashboard_and_alarms_name_what_there_is() {
        let docs = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
        let read = |name: &str| std::fs::read_to_string(docs.join(name)).unwrap();
        let known: std::collections::BTreeSet<String> = Metrics::ROWS
            .iter()
            .flat_map(|row| match row.kind {
                MetricKind::Histogram => ["_bucket", "_sum", "_count"].map(|part| format!("{}{part}", row.name)).to_vec(),
                MetricKind::Counter | MetricKind::Gauge => vec![row.name.to_owned()],
            })
            .collect();
        let dashboard = read("../deploy/helm/milena/files/dashboard.json");
        let alarms = read("../deploy/helm/milena/files/alerts.yml");
        let manual = read("manual/monitoring.md");
        let parsed: serde_json::Value = serde_json::from_str(&dashboard).unwrap();
        assert!(parsed["panels"].as_array().is_some_and(|panels| panels.len() > 20));
        for (file, text, least) in [("dashboard.json", &dashboard, 40), ("alerts.yml", &alarms, 10)] {
            let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            let named: std::collections::BTreeSet<&str> = words.filter(|word| word.starts_with("milena_")).collect();
            assert!(named.len() >= least, "{file} names {} metrics", named.len());
            // The pages of Connect and the registry list their metrics without these prefixes.
            let is_listed =
                |name: &str, prefix: &str, page: &str| name.strip_prefix(prefix).is_some_and(|it| read(page).contains(&format!("`{it}")));
            let is_other = |name: &str| {
                is_listed(name, "milena_connect_", "manual/connect.md") || is_listed(name, "milena_registry_", "manual/schemas.md")
            };
            let unknown: Vec<&&str> = named.iter().filter(|name| !known.contains(**name) && !is_other(name)).collect();
            assert!(unknown.is_empty(), "{file} names what is no metric: {unknown:?}");
        }
        let headings: Vec<&str> = manual.lines().filter_map(|line| line.strip_prefix("### Milena")).collect();
        let alarms: Vec<&str> = alarms.lines().filter_map(|line| line.trim().strip_prefix("- alert: Milena")).collect();
        assert_eq!(headings, alarms, "each alarm has its paragraph in docs/manual/monitoring.md, in order");
    }

    /// With `MILENA_PRINT` set (as `cargo xtask docs` does), the page is written anew instead.
    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test that holds a file of the repository")]
    fn the_reference_page_is_current() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/metrics.md");
        let page = reference();
        if std::env::var_os("MILENA_PRINT").is_some() {
            std::fs::write(&path, page).unwrap();
            return;
        }
        let found = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(found == page, "docs/reference/metrics.md is stale: run `cargo xtask docs` and commit it");
    }
}
