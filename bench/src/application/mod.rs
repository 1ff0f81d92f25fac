//! An application's load, for `tests/system/cluster/everyday`: many idempotent producers with keys, and consumers that commit.
//!
//!     milena-bench application ADDRESS TOPIC CONNECTIONS PARTITIONS BATCH_BYTES RECORD_BYTES json|random SECONDS RATE
//!
//! With a `RATE` of 0, the producers run at full speed, and the latency ends with the acknowledgement. Otherwise they send that many records
//! a second, and the latency runs from the scheduled send time to the receipt by one of four consumers.
//!
//! It prints `ready` when the load begins. The next line has the records per second, the p50 and the p99, and then the p99 of each second.
//! Times are in milliseconds.

mod batches;
mod consumers;
mod producers;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use self::batches::Payload;
use self::consumers::Consumer;
use self::producers::Producers;
use crate::measure::percentile;

const CONSUMERS: usize = 4;

#[derive(Debug)]
struct Load {
    address: SocketAddr,
    topic: String,
    connections: usize,
    partitions: usize,
    batch_bytes: usize,
    record_bytes: usize,
    payload: Payload,
    length: Duration,
    /// Records per second; `None` for full speed.
    rate: Option<u32>,
}

/// The latency of one batch. Times count from the start of the load.
#[derive(Debug, Clone, Copy)]
struct Sample {
    due: Duration,
    arrived: Duration,
}

impl Load {
    fn parse(arguments: &[String]) -> Result<Self> {
        let [address, topic, connections, partitions, batch_bytes, record_bytes, payload, seconds, rate] = arguments else {
            bail!("usage: application ADDRESS TOPIC CONNECTIONS PARTITIONS BATCH_BYTES RECORD_BYTES json|random SECONDS RATE");
        };
        Ok(Self {
            address: address.parse()?,
            topic: topic.clone(),
            connections: connections.parse()?,
            partitions: partitions.parse()?,
            batch_bytes: batch_bytes.parse()?,
            record_bytes: record_bytes.parse()?,
            payload: payload.parse()?,
            length: Duration::from_secs(seconds.parse()?),
            rate: Some(rate.parse()?).filter(|rate| *rate > 0),
        })
    }
}

pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let load = Load::parse(arguments)?;
    let mut producers = Producers::connect(&load)?;
    let count = if load.rate.is_some() { CONSUMERS.min(load.partitions) } else { 0 };
    let consumers = (0..count).map(|first| Consumer::open(&load, (first..load.partitions).step_by(count))).collect::<Result<Vec<_>>>()?;
    let is_done = &AtomicBool::new(false);
    println!("ready");
    let origin = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> = consumers.into_iter().map(|consumer| scope.spawn(move || consumer.run(origin, is_done))).collect();
        let acknowledged = producers.run(origin);
        let elapsed = origin.elapsed();
        is_done.store(true, Ordering::Release);
        let mut consumed = Vec::new();
        for thread in threads {
            consumed.extend(thread.join().expect("a consumer does not panic")?);
        }
        let acknowledged = acknowledged?;
        ensure!(count == 0 || consumed.len() == acknowledged.len(), "{} of {} batches were consumed", consumed.len(), acknowledged.len());
        let rate = (acknowledged.len() * producers.records_per_batch()) as f64 / elapsed.as_secs_f64();
        report(rate, if count == 0 { &acknowledged } else { &consumed }, load.length);
        Ok(())
    })
}

fn report(rate: f64, samples: &[Sample], length: Duration) {
    let millis = |second: Option<u64>, share: f64| {
        let chosen = samples.iter().filter(|sample| second.is_none_or(|second| sample.due.as_secs() == second));
        let mut micros: Vec<u64> = chosen.map(|sample| (sample.arrived - sample.due).as_micros().try_into().unwrap_or(u64::MAX)).collect();
        micros.sort_unstable();
        // At full speed, a second in which nothing was acknowledged has no sends either.
        if micros.is_empty() { f64::INFINITY } else { percentile(&micros, share) as f64 / 1e3 }
    };
    let by_second: Vec<String> = (0..length.as_secs()).map(|second| millis(Some(second), 0.99).to_string()).collect();
    println!("{rate} {} {} {}", millis(None, 0.5), millis(None, 0.99), by_second.join(" "));
}
