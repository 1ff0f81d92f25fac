//! An application's load, for `tests/system/cluster/everyday`: many idempotent producers with keys, and consumers that commit.
//!
//!     milena-bench application LEADERS TOPIC CONNECTIONS BATCH_BYTES RECORD_BYTES json|random SECONDS RATE CONSUMERS
//!
//! `LEADERS` has the address of each partition's leader, separated by commas. With a `RATE` of 0, the producers run at full speed, and otherwise
//! they send that many records a second. The latency runs from the scheduled send time to the acknowledgement if `CONSUMERS` is `none`, and
//! otherwise to the receipt by one of four consumers; see [`Reading`].
//!
//! It prints `ready` when the load begins. The next line has the records per second, the p50, the p99, the p99.9 and the longest wait, and
//! then the p99 of each second, which shows when the slow moments were. Times are in milliseconds.

mod batches;
mod consumers;
mod producers;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use self::batches::Payload;
use self::consumers::{Consumer, Reading};
use self::producers::Producers;

const CONSUMERS: usize = 4;

#[derive(Debug)]
struct Load {
    /// Of each partition.
    leaders: Vec<SocketAddr>,
    topic: String,
    connections: usize,
    batch_bytes: usize,
    record_bytes: usize,
    payload: Payload,
    length: Duration,
    /// Records per second; `None` for full speed.
    rate: Option<u32>,
    /// `None`: nothing consumes.
    reading: Option<Reading>,
}

/// The partitions of one connection.
#[derive(Debug, Clone)]
struct Share {
    leader: SocketAddr,
    partitions: Vec<i32>,
}

/// The latency of one batch. Times count from the start of the load.
#[derive(Debug, Clone, Copy)]
struct Sample {
    due: Duration,
    arrived: Duration,
}

impl Load {
    fn parse(arguments: &[&str]) -> Result<Self> {
        let [leaders, topic, connections, batch_bytes, record_bytes, payload, seconds, rate, consumers] = arguments else {
            bail!("usage: application LEADERS TOPIC CONNECTIONS BATCH_BYTES RECORD_BYTES json|random SECONDS RATE CONSUMERS");
        };
        Ok(Self {
            leaders: leaders.split(',').map(str::parse).collect::<Result<_, _>>()?,
            topic: (*topic).to_owned(),
            connections: connections.parse()?,
            batch_bytes: batch_bytes.parse()?,
            record_bytes: record_bytes.parse()?,
            payload: payload.parse()?,
            length: Duration::from_secs(seconds.parse()?),
            rate: Some(rate.parse()?).filter(|rate| *rate > 0),
            reading: (*consumers != "none").then(|| consumers.parse()).transpose()?,
        })
    }

    /// Divides the partitions of each leader into at most `count` shares.
    fn shares(&self, count: usize) -> Vec<Share> {
        let mut shares: BTreeMap<(SocketAddr, usize), Vec<i32>> = BTreeMap::new();
        for (partition, (place, leader)) in (0..).zip(self.leaders.iter().enumerate()) {
            shares.entry((*leader, place % count)).or_default().push(partition);
        }
        shares.into_iter().map(|((leader, _), partitions)| Share { leader, partitions }).collect()
    }
}

pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    let load = Load::parse(arguments)?;
    let mut producers = Producers::connect(&load)?;
    let open = |reading| load.shares(CONSUMERS).iter().map(|share| Consumer::open(&load.topic, share, reading)).collect::<Result<Vec<_>>>();
    let consumers = load.reading.map(open).transpose()?.unwrap_or_default();
    let count = consumers.len();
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
        let place = (micros.len().saturating_sub(1) as f64 * share) as usize;
        micros.get(place).map_or(f64::INFINITY, |micros| *micros as f64 / 1e3)
    };
    let by_second: Vec<String> = (0..length.as_secs()).map(|second| millis(Some(second), 0.99).to_string()).collect();
    let overall = [0.5, 0.99, 0.999, 1.0].map(|share| millis(None, share).to_string());
    println!("{rate} {} {}", overall.join(" "), by_second.join(" "));
}
