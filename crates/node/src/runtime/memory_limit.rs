//! Fits the broker's large buffers into the memory limit of its cgroup.

/// The limit also has to cover the other buffers, responses, the broker's state and the page cache.
const DIVISOR: u64 = 8;
const LOWEST_SHARE: u64 = 16 << 20;

/// The size of a buffer whose option has the value `configured`. An explicit value is used as it is, and a default shrinks to fit.
pub fn fit(configured: u64, is_explicit: bool, cgroup_limit: Option<u64>) -> u64 {
    match cgroup_limit {
        Some(limit) if !is_explicit => configured.min((limit / DIVISOR).max(LOWEST_SHARE)),
        _ => configured,
    }
}
