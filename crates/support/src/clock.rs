//! The wall clock of clients and tools. The broker reads its clock through `milena-os`, so that the simulator can replace it.

/// Milliseconds since 1970.
pub fn wall_clock_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_millis().try_into().unwrap_or(i64::MAX))
}
