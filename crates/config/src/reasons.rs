//! Why an option has no effect, once for all rows that share the reason. Each follows "has no effect yet:" or "has no effect:".

// What a later release brings.

pub(crate) const TWO_PHASE_COMMIT: &str = "two-phase commit comes in a later release";

// What works differently here, and has nothing to adjust.
pub(crate) const ADMISSION: &str = "requests are admitted by their memory use, not by their number";
pub(crate) const AUTOTUNING: &str = "the kernel sizes the buffers of connections between nodes";
pub(crate) const BUFFERS: &str = "write buffers are not cached by size";
pub(crate) const BUILT_IN_STORE: &str = "the object stores are built in, and the rsm.config.storage options select one";
pub(crate) const CHECKPOINTS: &str = "a log start offset is written to disk before it takes effect";
pub(crate) const CONNECT_TIMEOUT: &str = "the timeout of a request to another node includes connecting";
pub(crate) const CONTROLLER_FIRST: &str = "controller listeners always open first, and the others once the broker has joined";
pub(crate) const INSTANT: &str = "startup takes milliseconds";
pub(crate) const JAVA: &str = "it applies only to Java";
pub(crate) const KINIT: &str = "the Kerberos library renews tickets, without running a command";
pub(crate) const MANIFESTS: &str = "manifests in the object store list the remote segments";
pub(crate) const METRICS: &str = "latencies are reported as metrics";
pub(crate) const NO_LINGER: &str = "records are written immediately, and batched if they arrive together";
pub(crate) const NO_NOOP: &str = "an idle node writes nothing";
pub(crate) const ON_DEMAND: &str = "a token is fetched by the login that needs it, not on a schedule";
pub(crate) const ONE_ENTRY: &str = "each metadata change is one log entry, whatever its size";
pub(crate) const PRUNING: &str = "every share partition is written again whenever the log is pruned";
pub(crate) const PURGATORY: &str = "delayed requests are indexed by what they wait for, so there is no list to purge";
pub(crate) const REPORTERS: &str = "metrics are served in Prometheus format on metrics.listener";
pub(crate) const REQUEST_TIMEOUT: &str = "requests to the controller are bounded by request.timeout.ms";
pub(crate) const SCOPE: &str = "ACLs decide what a principal may do; a token's scope is not used";
pub(crate) const SNAPSHOTS: &str =
    "the metadata log keeps metadata.log.max.record.bytes.between.snapshots of the entries before its snapshot";
pub(crate) const STABLE: &str = "only stable versions are implemented";
pub(crate) const THREADS: &str = "all work is done by the threads of num.io.threads";
pub(crate) const THROTTLE_WINDOWS: &str = "throttles of replication and of moves between directories do not use windows";
pub(crate) const TIER_CACHE: &str = "remote indexes are cached in memory, within milena.tier.cache.bytes";
pub(crate) const TIER_PACING: &str = "transfers to and from the object store are paced without windows";
pub(crate) const TIER_TASKS: &str = "requests to the object store are asynchronous, with fixed limits";
pub(crate) const WITH_RETENTION: &str = "idle producers are expired during the retention check";
