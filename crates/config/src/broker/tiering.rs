//! Options: tiered storage.

use crate::option::options;
use crate::reasons::{BUILT_IN_STORE, JAVA, MANIFESTS, THREADS, TIER_CACHE, TIER_PACING, TIER_TASKS};

options! { TIERING_ROWS:
    /// Whether topics may keep old segments in remote storage.
    REMOTE_LOG_STORAGE_SYSTEM_ENABLE: boolean "remote.log.storage.system.enable" = "false", Any, Medium, ReadOnly, Works;
    /// Which remote storage is used.
    REMOTE_LOG_STORAGE_MANAGER_CLASS_NAME: string "remote.log.storage.manager.class.name" = null, NotEmpty, Medium, ReadOnly, Never(BUILT_IN_STORE);
    /// Where Kafka finds the Java class of the remote storage.
    REMOTE_LOG_STORAGE_MANAGER_CLASS_PATH: string "remote.log.storage.manager.class.path" = null, Any, Medium, ReadOnly, Never(JAVA);
    /// Prefix of the options of the object store. Only the default is accepted.
    REMOTE_LOG_STORAGE_MANAGER_IMPL_PREFIX: string "remote.log.storage.manager.impl.prefix" = "rsm.config.", NotEmpty, Medium, ReadOnly, Works;
    /// The remote log metadata manager, which tracks remote segments.
    REMOTE_LOG_METADATA_MANAGER_CLASS_NAME: string "remote.log.metadata.manager.class.name" = "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager", NotEmpty, Medium, ReadOnly, Never(MANIFESTS);
    /// Class path of Kafka's remote log metadata manager.
    REMOTE_LOG_METADATA_MANAGER_CLASS_PATH: string "remote.log.metadata.manager.class.path" = null, Any, Medium, ReadOnly, Never(JAVA);
    /// Prefix of the options that go to the remote log metadata manager.
    REMOTE_LOG_METADATA_MANAGER_IMPL_PREFIX: string "remote.log.metadata.manager.impl.prefix" = "rlmm.config.", NotEmpty, Medium, ReadOnly, Never(MANIFESTS);
    /// Listener over which the remote log metadata manager talks to brokers.
    REMOTE_LOG_METADATA_MANAGER_LISTENER_NAME: string "remote.log.metadata.manager.listener.name" = null, NotEmpty, Medium, ReadOnly, Never(MANIFESTS);
    /// Maximum bytes of its own that a remote storage may attach to a segment.
    REMOTE_LOG_METADATA_CUSTOM_METADATA_MAX_BYTES: int "remote.log.metadata.custom.metadata.max.bytes" = "128", AtLeast(0), Low, ReadOnly, Never(MANIFESTS);
    /// Space on local disk for indexes of remote segments.
    REMOTE_LOG_INDEX_FILE_CACHE_TOTAL_SIZE_BYTES: long "remote.log.index.file.cache.total.size.bytes" = "1073741824", AtLeast(1), Low, ClusterWide, Never(TIER_CACHE);
    /// How long an unused index of a remote segment stays on local disk; -1 for no limit.
    REMOTE_LOG_INDEX_FILE_CACHE_TTL_MS: long "remote.log.index.file.cache.ttl.ms" = "900000", AtLeast(-1), Low, ReadOnly, Never(TIER_CACHE), internal;
    /// Older name of the follower threads of Kafka's remote log manager.
    REMOTE_LOG_MANAGER_THREAD_POOL_SIZE: int "remote.log.manager.thread.pool.size" = "2", AtLeast(1), Medium, ReadOnly, Never(THREADS);
    /// How many segments are copied to remote storage at one time.
    REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE: int "remote.log.manager.copier.thread.pool.size" = "10", AtLeast(1), Medium, ClusterWide, Never(TIER_TASKS);
    /// How many partitions have their remote segments expired at one time.
    REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE: int "remote.log.manager.expiration.thread.pool.size" = "10", AtLeast(1), Medium, ClusterWide, Never(TIER_TASKS);
    /// How many followers read lists of remote segments at one time.
    REMOTE_LOG_MANAGER_FOLLOWER_THREAD_POOL_SIZE: int "remote.log.manager.follower.thread.pool.size" = "2", AtLeast(1), Medium, ClusterWide, Never(TIER_TASKS);
    /// How often segments are checked for copying or expiry.
    REMOTE_LOG_MANAGER_TASK_INTERVAL_MS: long "remote.log.manager.task.interval.ms" = "30000", AtLeast(1), Low, ReadOnly, Works;
    /// Initial backoff after a failure of remote storage.
    REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS: long "remote.log.manager.task.retry.backoff.ms" = "500", AtLeast(1), Low, ReadOnly, Works, internal;
    /// Maximum backoff after repeated failures of remote storage.
    REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS: long "remote.log.manager.task.retry.backoff.max.ms" = "30000", AtLeast(1), Low, ReadOnly, Works, internal;
    /// Fraction by which those pauses vary at random.
    REMOTE_LOG_MANAGER_TASK_RETRY_JITTER: double "remote.log.manager.task.retry.jitter" = "0.2", Fraction(0.0, 0.5), Low, ReadOnly, Never(TIER_TASKS), internal;
    /// How many fetches read from remote storage at one time.
    REMOTE_LOG_READER_THREADS: int "remote.log.reader.threads" = "10", AtLeast(1), Medium, ClusterWide, Never(TIER_TASKS);
    /// How many fetches may wait for remote storage; further ones fail.
    REMOTE_LOG_READER_MAX_PENDING_TASKS: int "remote.log.reader.max.pending.tasks" = "100", AtLeast(1), Medium, ReadOnly, Never(TIER_TASKS);
    /// Maximum bytes that are copied to remote storage in a second.
    REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND: long "remote.log.manager.copy.max.bytes.per.second" = "9223372036854775807", AtLeast(1), Medium, ClusterWide, Works;
    /// How many windows are kept to measure copying to remote storage.
    REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_NUM: int "remote.log.manager.copy.quota.window.num" = "11", AtLeast(1), Medium, ReadOnly, Never(TIER_PACING);
    /// Length of one window in which copying to remote storage is measured.
    REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_SIZE_SECONDS: int "remote.log.manager.copy.quota.window.size.seconds" = "1", AtLeast(1), Medium, ReadOnly, Never(TIER_PACING);
    /// Maximum bytes that are read from remote storage in a second.
    REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND: long "remote.log.manager.fetch.max.bytes.per.second" = "9223372036854775807", AtLeast(1), Medium, ClusterWide, Works;
    /// How many windows are kept to measure reading from remote storage.
    REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_NUM: int "remote.log.manager.fetch.quota.window.num" = "11", AtLeast(1), Medium, ReadOnly, Never(TIER_PACING);
    /// Length of one window in which reading from remote storage is measured.
    REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_SIZE_SECONDS: int "remote.log.manager.fetch.quota.window.size.seconds" = "1", AtLeast(1), Medium, ReadOnly, Never(TIER_PACING);
    /// How long a fetch waits for remote storage.
    REMOTE_FETCH_MAX_WAIT_MS: int "remote.fetch.max.wait.ms" = "500", AtLeast(1), Medium, ClusterWide, Works;
    /// How long a search for an offset waits for remote storage.
    REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS: long "remote.list.offsets.request.timeout.ms" = "30000", AtLeast(1), Medium, ClusterWide, Works;
    /// How long records that are also remote stay on local disk; -2 means as long as `log.retention.ms`.
    LOG_LOCAL_RETENTION_MS: long "log.local.retention.ms" = "-2", AtLeast(-2), Medium, ClusterWide, Works;
    /// How much of a partition stays on local disk when it is also remote; -2 means `log.retention.bytes`.
    LOG_LOCAL_RETENTION_BYTES: long "log.local.retention.bytes" = "-2", AtLeast(-2), Medium, ClusterWide, Works;
    /// The default of the topic option `remote.copy.lag.ms`.
    LOG_REMOTE_COPY_LAG_MS: long "log.remote.copy.lag.ms" = "0", AtLeast(-1), Medium, ClusterWide, Works, own;
    /// The default of the topic option `remote.copy.lag.bytes`.
    LOG_REMOTE_COPY_LAG_BYTES: long "log.remote.copy.lag.bytes" = "-1", AtLeast(-1), Medium, ClusterWide, Works, own;
    /// Whether the cluster also uploads its metadata, group offsets and compacted topics, so that `milena cluster restore` can rebuild it.
    TIER_BACKUP_ENABLE: boolean "milena.tier.backup.enable" = "true", Any, Medium, ClusterWide, Works, own;
    /// The memory for records and indexes that were downloaded from the object store.
    TIER_CACHE_BYTES: long "milena.tier.cache.bytes" = "268435456", AtLeast(16777216), Medium, ClusterWide, Works, own;
    /// Whether a new topic gets `remote.storage.enable=true`, unless it is compacted or sets that option itself.
    TIER_NEW_TOPICS: boolean "milena.tier.new.topics" = "false", Any, Medium, ClusterWide, Works, own;
    /// How long committed records wait for their segment to close before they are uploaded anyway; -1 for no limit.
    TIER_UPLOAD_DEADLINE_MS: long "milena.tier.upload.deadline.ms" = "300000", AtLeast(-1), Medium, ClusterWide, Works, own;
    /// The requests that a broker may send in a minute to verify the objects of the partitions that it leads.
    TIER_VERIFY_REQUESTS_PER_MINUTE: long "milena.tier.verify.requests.per.minute" = "300", AtLeast(1), Low, ClusterWide, Works, own;
    /// The prefix of all object names. Each cluster needs its own.
    STORE_KEY_PREFIX: string "rsm.config.key.prefix" = "", Any, Medium, ReadOnly, Works, own;
    /// A directory that serves as the object store. It must exist, and all brokers must share it.
    STORE_ROOT: string "rsm.config.storage.root" = null, NotEmpty, Medium, ReadOnly, Works, own;
    /// The S3 bucket that serves as the object store.
    STORE_S3_BUCKET: string "rsm.config.storage.s3.bucket.name" = null, NotEmpty, Medium, ReadOnly, Works, own;
    /// The region of the S3 bucket.
    STORE_S3_REGION: string "rsm.config.storage.s3.region" = null, NotEmpty, Medium, ReadOnly, Works, own;
    /// The URL of an S3-compatible server.
    STORE_S3_ENDPOINT: string "rsm.config.storage.s3.endpoint.url" = null, NotEmpty, Medium, ReadOnly, Works, own;
    /// Whether S3 requests have the bucket in their path instead of their host name. It must be true with an endpoint URL.
    STORE_S3_PATH_STYLE: boolean "rsm.config.storage.s3.path.style.access.enabled" = "true", Any, Low, ReadOnly, Works, own;
    /// Whether uploads to S3 carry a SHA-256 checksum, which a bucket with Object Lock requires.
    STORE_S3_CHECKSUM: boolean "rsm.config.storage.aws.checksum.check.enabled" = "false", Any, Low, ReadOnly, Works, own;
    /// The S3 access key. Without it, credentials come from the `AWS_` environment variables or the host's role.
    STORE_S3_KEY_ID: password "rsm.config.storage.aws.access.key.id" = null, Any, Medium, ReadOnly, Works, own;
    /// The secret of the S3 access key.
    STORE_S3_SECRET_KEY: password "rsm.config.storage.aws.secret.access.key" = null, Any, Medium, ReadOnly, Works, own;
    /// A properties file with `aws.access.key.id`, `aws.secret.access.key` and optionally `aws.session.token`. The broker reads it for each
    /// request, so the key can be replaced without a restart.
    STORE_S3_KEY_FILE: string "rsm.config.storage.aws.credentials.file" = null, Any, Medium, ReadOnly, Works, own;
    /// The Google Cloud Storage bucket that serves as the object store.
    STORE_GCS_BUCKET: string "rsm.config.storage.gcs.bucket.name" = null, NotEmpty, Medium, ReadOnly, Works, own;
    /// The key file of a service account. Without it, the broker uses the application default credentials.
    STORE_GCS_CREDENTIALS_PATH: string "rsm.config.storage.gcs.credentials.path" = null, NotEmpty, Medium, ReadOnly, Works, own;
    /// The Azure Blob Storage container that serves as the object store.
    STORE_AZURE_CONTAINER: string "rsm.config.storage.azure.container.name" = null, NotEmpty, Medium, ReadOnly, Works, own;
    /// The storage account of the Azure container.
    STORE_AZURE_ACCOUNT: string "rsm.config.storage.azure.account.name" = null, NotEmpty, Medium, ReadOnly, Works, own;
    /// The key of the storage account. Without it, credentials come from the `AZURE_` environment variables or the host's identity.
    STORE_AZURE_KEY: password "rsm.config.storage.azure.account.key" = null, Any, Medium, ReadOnly, Works, own;
    /// The URL of the storage account's blob service, if it is not Azure's public one.
    STORE_AZURE_ENDPOINT: string "rsm.config.storage.azure.endpoint.url" = null, NotEmpty, Medium, ReadOnly, Works, own;
}
