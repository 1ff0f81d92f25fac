//! The loads from which `cargo xtask release` learns which code of the broker is hot. The compiler optimizes other code for size.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use milena_protocol::batch::builder::{BatchBuilder, BatchOptions};
use milena_protocol::batch::{Codec, batches};
use milena_system::batch::now_ms;
use milena_system::server::{Program, free_address, properties};
use milena_system::wire::Connection;

use crate::application;

const PARTITIONS: i32 = 12;
/// Segments roll, expire and are compacted while the loads run.
const OPTIONS: &str = "log.segment.bytes=8388608\nlog.retention.check.interval.ms=100\nlog.segment.delete.delay.ms=0\n\
                       log.initial.task.delay.ms=0\nlog.cleaner.backoff.ms=100\n";
/// The cleanup policy of a topic, and the arguments of `application` from the number of connections on.
const LOADS: [(&str, &str); 7] = [
    ("delete", "64 16384 100 json 2 0 none"),
    ("delete", "64 0 1024 json 2 0 none"),
    ("delete", "8 65536 1024 random 2 0 none"),
    ("compact", "8 16384 100 json 2 0 none"),
    ("delete", "50 16384 1024 json 2 10000 sessionless"),
    ("delete", "50 16384 1024 json 2 10000 sessions"),
    ("delete", "50 0 1024 json 2 1000 committing"),
];

pub(crate) fn run(milena: &Path) -> Result<()> {
    for durability in ["power-safe", "page-cache"] {
        let directory = tempfile::tempdir()?;
        let address = free_address()?;
        let text = properties(address, &directory.path().join("data"), &format!("durability={durability}\n{OPTIONS}"));
        let mut server = Program(milena.to_owned()).start_with(directory.path(), address, &text)?;
        let loaded = send_loads(address);
        // An instrumented broker writes its counts only when it exits normally.
        let status = server.close(Duration::from_secs(60))?;
        loaded?;
        ensure!(status.success(), "the broker ended with {status}");
    }
    Ok(())
}

fn send_loads(address: SocketAddr) -> Result<()> {
    let mut connection = Connection::open(address)?;
    let leaders = vec![address.to_string(); PARTITIONS as usize].join(",");
    for (number, (policy, load)) in LOADS.into_iter().enumerate() {
        let topic = format!("load-{number}");
        connection.create_topic(&topic, PARTITIONS, &[("cleanup.policy", policy), ("retention.bytes", "33554432")])?;
        let arguments: Vec<&str> = [leaders.as_str(), &topic].into_iter().chain(load.split(' ')).collect();
        application::run(&arguments)?;
    }
    [Codec::Lz4, Codec::Zstd].into_iter().try_for_each(|codec| write_and_catch_up(&mut connection, codec))
}

/// Sends compressed batches, and then reads them as a backlog.
fn write_and_catch_up(connection: &mut Connection, codec: Codec) -> Result<()> {
    let topic = format!("{codec:?}");
    connection.create_topic(&topic, 1, &[])?;
    let mut builder = BatchBuilder::new(BatchOptions { codec, ..BatchOptions::default() });
    for number in 0..600_u64 {
        let value = format!(r#"{{"order":{},"status":"shipped","note":"{:060}"}}"#, number * 2_654_435_761, number * number);
        builder.append(now_ms(), None, Some(value.as_bytes()), &[])?;
    }
    let batch = builder.build();
    let began = Instant::now();
    let mut last = 0;
    while began.elapsed() < Duration::from_secs(2) {
        last = connection.produce(&topic, 0, &batch)?;
    }
    let mut next = 0;
    while next <= last {
        let fetched = connection.fetch(&topic, 0, next, 256 << 10)?;
        let end = batches(&fetched.records).map_while(Result::ok).last().map_or(next, |batch| batch.last_offset() + 1);
        ensure!(end > next, "a fetch from offset {next} returned no batch");
        next = end;
    }
    Ok(())
}
