//! Chooses how much memory requests in flight may hold.

use milena_config::BrokerConfig;
use milena_config::broker::{QUEUED_MAX_REQUEST_BYTES, REQUEST_MEMORY_BYTES};
use milena_node::runtime::memory_limit;

/// Applies to a programmatically built configuration that sets the size to zero.
const FALLBACK: usize = 256 << 20;

/// An explicit setting is used as it is; the default shrinks to fit `cgroup_limit`. The result may be less than the largest
/// request, because the largest grant does not count against it.
pub(super) fn bytes(config: &BrokerConfig, cgroup_limit: Option<u64>) -> usize {
    let is_explicit = config.settings.is_given(REQUEST_MEMORY_BYTES) || config.settings.get(QUEUED_MAX_REQUEST_BYTES) > 0;
    let bytes = memory_limit::fit(config.connections.request_memory_bytes, is_explicit, cgroup_limit);
    if bytes < config.connections.request_memory_bytes {
        tracing::info!(bytes, cgroup_limit, "request_memory_lowered");
    }
    usize::try_from(bytes).ok().filter(|bytes| *bytes > 0).unwrap_or(FALLBACK)
}

#[cfg(test)]
mod tests {
    use milena_testkit::broker::config;

    use super::*;

    #[test]
    fn only_the_default_follows_the_cgroup_limit() {
        for (limit, mib) in [(None, 256), (Some(64 << 30), 256), (Some(512 << 20), 64), (Some(64 << 20), 16)] {
            assert_eq!(bytes(&config(&[]), limit), mib << 20, "{limit:?}");
        }
        for option in ["milena.request.memory.bytes", "queued.max.request.bytes"] {
            assert_eq!(bytes(&config(&[(option, "268435456")]), Some(512 << 20)), 256 << 20, "{option}");
        }
        assert_eq!(bytes(&config(&[("milena.request.memory.bytes", "67108864")]), None), 64 << 20, "below socket.request.max.bytes");
    }
}
