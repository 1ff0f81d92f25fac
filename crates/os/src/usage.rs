//! What this process uses, as Linux reports it. A figure that the system does not give is `None`.

use std::fs::{read_dir, read_to_string};

/// The figures at one moment.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Usage {
    /// In user and kernel mode.
    pub cpu_seconds: Option<f64>,
    pub threads: Option<u64>,
    pub virtual_bytes: Option<u64>,
    pub resident_bytes: Option<u64>,
    pub open_files: Option<u64>,
    /// Since the start, from block devices. Reads from the page cache do not count.
    pub disk_read_bytes: Option<u64>,
    pub disk_written_bytes: Option<u64>,
}

impl Usage {
    /// Takes time in proportion to the number of open files.
    pub fn now() -> Self {
        let (stat, io) = (read_to_string("/proc/self/stat").unwrap_or_default(), read_to_string("/proc/self/io").unwrap_or_default());
        // By its number in proc(5). The second field is the program's name, which can contain anything.
        let field = |number: usize| stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
        let transferred = |name: &str| io.lines().find_map(|line| line.strip_prefix(name))?.trim().parse().ok();
        let ticks = field(14).zip(field(15)).map(|(user, kernel)| user + kernel);
        Self {
            cpu_seconds: ticks.map(|ticks| ticks as f64 / rustix::param::clock_ticks_per_second() as f64),
            threads: field(20),
            virtual_bytes: field(23),
            resident_bytes: field(24).map(|pages| pages * rustix::param::page_size() as u64),
            // The listing has a descriptor of its own.
            open_files: read_dir("/proc/self/fd").ok().map(|entries| (entries.count() as u64).saturating_sub(1)),
            disk_read_bytes: transferred("read_bytes:"),
            disk_written_bytes: transferred("write_bytes:"),
        }
    }
}
