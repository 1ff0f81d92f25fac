//! The `process_*` metrics that Prometheus's client libraries export.

use milena_http::prometheus::{write_family, write_sample};
use milena_node::observability::metrics::Metrics;
use milena_os::usage::Usage;

/// Leaves out what the system does not report.
pub(super) fn write(out: &mut String, metrics: &Metrics, usage: &Usage) {
    let number = |figure: Option<u64>| figure.map(|figure| figure as f64);
    let rows = [
        ("process_cpu_seconds_total", "CPU time in user and kernel mode.", usage.cpu_seconds),
        ("process_open_fds", "File descriptors that are open.", number(usage.open_files)),
        ("process_max_fds", "The limit on open file descriptors.", Some(milena_os::process::open_files_limit() as f64)),
        ("process_resident_memory_bytes", "Resident memory.", number(usage.resident_bytes)),
        ("process_virtual_memory_bytes", "Virtual memory.", number(usage.virtual_bytes)),
        ("process_threads", "Threads of the process.", number(usage.threads)),
        ("process_start_time_seconds", "When the process began to serve, in seconds since 1970.", Some(metrics.process_start.get() as f64)),
    ];
    for (name, help, value) in rows {
        let Some(value) = value else { continue };
        write_family(out, name, if name.ends_with("_total") { "counter" } else { "gauge" }, help);
        write_sample(out, name, "", value);
    }
}
