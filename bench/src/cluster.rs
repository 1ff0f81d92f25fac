//! The subcommands that `tests/system/cluster/bench` runs. Each prints its figures on one line.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use milena_system::wire::{Body, Connection, Fields};

use crate::floor;
use crate::load::{Generator, Shape, Target};
use crate::measure::percentile;
use crate::workload::{SMALL, STEADY};

const FETCH: (i16, i16) = (1, 11);
const LIST_OFFSETS: (i16, i16) = (2, 4);
/// The topic name that selects the floor's protocol.
const FLOOR: &str = "-";

/// Runs the subcommand in `words`. Returns `false` if there is none.
pub(crate) fn run(words: &[String]) -> Result<bool> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let addresses = |words: &[&str]| words.iter().map(|word| word.parse()).collect::<Result<Vec<SocketAddr>, _>>();
    match words.as_slice() {
        ["produce", topic, seconds, leaders @ ..] if !leaders.is_empty() => produce(topic, seconds.parse()?, &addresses(leaders)?)?,
        [mode @ ("steady" | "end-to-end"), topic, seconds, rate, leaders @ ..] if !leaders.is_empty() => {
            steady(topic, (seconds.parse()?, rate.parse()?), &addresses(leaders)?, *mode == "end-to-end")?;
        }
        ["replica", port, follower_port, directory, followers @ ..] => {
            floor::replicated::serve((port.parse()?, follower_port.parse()?), directory.as_ref(), &addresses(followers)?)?;
        }
        ["delay", millis, listen, target] => relay(Duration::from_millis(millis.parse()?), listen.parse()?, target.parse()?)?,
        _ => return Ok(false),
    }
    Ok(true)
}

fn target(topic: &str, leaders: &[SocketAddr]) -> Target {
    if topic == FLOOR { Target::Floor } else { Target::Broker { topic: topic.to_owned(), partitions: leaders.len() as u64 } }
}

/// The load of `w1` on an existing topic, with one address per partition. Prints the acknowledged bytes and the elapsed seconds.
fn produce(topic: &str, seconds: u64, leaders: &[SocketAddr]) -> Result<()> {
    let sent = Generator::connect_to_leaders(leaders, target(topic, leaders), SMALL)?.saturate(Duration::from_secs(seconds))?;
    println!("{} {}", sent.bytes, sent.seconds);
    Ok(())
}

/// Sends 16 KiB batches to the partitions in turn, at `rate` bytes per second. Prints the bytes, the seconds, and the p50 and p99 in
/// milliseconds from the scheduled send time to the acknowledgement, or to the receipt by a consumer.
fn steady(topic: &str, (seconds, rate): (u64, u64), leaders: &[SocketAddr], consumes: bool) -> Result<()> {
    let shape = Shape { connections: leaders.len() as u64, ..STEADY };
    let mut by_leader: BTreeMap<SocketAddr, Vec<i32>> = BTreeMap::new();
    for (partition, leader) in (0..).zip(leaders).filter(|_| consumes) {
        by_leader.entry(*leader).or_default().push(partition);
    }
    let consumers = by_leader.iter().map(|(leader, partitions)| Consumer::open(*leader, topic, partitions, shape));
    let (consumers, is_done) = (consumers.collect::<Result<Vec<_>>>()?, &AtomicBool::new(false));
    let mut generator = Generator::connect_to_leaders(leaders, target(topic, leaders), shape)?;
    let (mut sent, received) = std::thread::scope(|scope| {
        let threads: Vec<_> = consumers.into_iter().map(|consumer| scope.spawn(move || consumer.run(is_done))).collect();
        let sent = generator.at_rate(rate, Duration::from_secs(seconds));
        is_done.store(true, Ordering::Release);
        let received = threads.into_iter().map(|thread| thread.join().expect("a consumer does not panic")).collect::<Result<Vec<_>>>()?;
        anyhow::Ok((sent?, received.into_iter().flatten().collect::<BTreeMap<_, _>>()))
    })?;
    sent.answers.sort_by_key(|answer| answer.due);
    let mut micros = Vec::new();
    for (number, answer) in sent.answers.iter().enumerate() {
        let took = match received.get(&i32::try_from(number % leaders.len())?) {
            Some(place) => *place.received.get(number / leaders.len()).context("an acknowledged batch was not consumed")? - answer.due,
            None => answer.took,
        };
        micros.push(u64::try_from(took.as_micros())?);
    }
    micros.sort_unstable();
    println!("{} {} {} {}", sent.bytes, sent.seconds, percentile(&micros, 0.5) as f64 / 1e3, percentile(&micros, 0.99) as f64 / 1e3);
    Ok(())
}

/// Reads the partitions of one leader from their ends, with one fetch in flight.
struct Consumer<'a> {
    connection: Connection,
    topic: &'a str,
    places: BTreeMap<i32, Place>,
    batch_bytes: usize,
    batch_records: i64,
}

struct Place {
    offset: i64,
    /// When each batch arrived.
    received: Vec<Instant>,
}

impl<'a> Consumer<'a> {
    fn open(leader: SocketAddr, topic: &'a str, partitions: &[i32], shape: Shape) -> Result<Self> {
        let (mut connection, mut places) = (Connection::open(leader)?, BTreeMap::new());
        for partition in partitions {
            let body = Body::default().i32(-1).i8(0).array(1).string(topic).array(1).i32(*partition).i32(-1).i64(-1);
            connection.send(LIST_OFFSETS, &body.0)?;
            let response = connection.receive()?;
            let mut fields = Fields(&response);
            let _header = (fields.i32()?, fields.array()?, fields.string()?, fields.array()?, fields.i32()?);
            let (error, _timestamp, offset) = (fields.i16()?, fields.i64()?, fields.i64()?);
            ensure!(error == 0, "ListOffsets failed with error code {error}");
            places.insert(*partition, Place { offset, received: Vec::new() });
        }
        Ok(Self { connection, topic, places, batch_bytes: shape.batch()?.len(), batch_records: i64::try_from(shape.records)? })
    }

    /// Ends with the first empty fetch after the producer is done.
    fn run(mut self, is_done: &AtomicBool) -> Result<BTreeMap<i32, Place>> {
        loop {
            let is_last = is_done.load(Ordering::Acquire);
            if self.fetch()? == 0 && is_last {
                return Ok(self.places);
            }
        }
    }

    fn fetch(&mut self) -> Result<usize> {
        let body = Body::default().i32(-1).i32(100).i32(1).i32(50 << 20).i8(0).i32(0).i32(-1).array(1).string(self.topic);
        let ask = |body: Body, (partition, place): (&i32, &Place)| body.i32(*partition).i32(-1).i64(place.offset).i64(-1).i32(1 << 20);
        let body = self.places.iter().fold(body.array(self.places.len()), ask);
        self.connection.send(FETCH, &body.array(0).string("").0)?;
        let (response, now, mut total) = (self.connection.receive()?, Instant::now(), 0);
        let mut fields = Fields(&response);
        let _header = (fields.i32()?, fields.i16()?, fields.i32()?, fields.array()?, fields.string()?);
        for _ in 0..fields.array()? {
            let (partition, error) = (fields.i32()?, fields.i16()?);
            ensure!(error == 0, "a fetch failed with error code {error}");
            let _offsets_aborted_and_replica = (fields.i64()?, fields.i64()?, fields.i64()?, fields.array()?, fields.i32()?);
            let batches = fields.bytes()?.len() / self.batch_bytes;
            let place = self.places.get_mut(&partition).context("an unknown partition")?;
            place.offset += i64::try_from(batches)? * self.batch_records;
            place.received.extend(std::iter::repeat_n(now, batches));
            total += batches;
        }
        Ok(total)
    }
}

/// Forwards connections from `listen` to `target`, with `delay` in each direction. Serves until it is killed.
fn relay(delay: Duration, listen: SocketAddr, target: SocketAddr) -> Result<()> {
    for client in TcpListener::bind(listen)?.incoming() {
        let (client, Ok(server)) = (client?, TcpStream::connect(target)) else { continue };
        for (from, to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
            to.set_nodelay(true)?;
            let (sender, delayed) = mpsc::channel();
            std::thread::spawn(move || read_chunks(from, &sender));
            std::thread::spawn(move || write_chunks(to, delay, &delayed));
        }
    }
    bail!("the listener has closed")
}

fn read_chunks(mut from: TcpStream, chunks: &mpsc::Sender<(Instant, Vec<u8>)>) {
    let mut buffer = vec![0; 256 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer)
        && chunks.send((Instant::now(), buffer[..count].to_vec())).is_ok()
    {}
}

fn write_chunks(mut to: TcpStream, delay: Duration, chunks: &mpsc::Receiver<(Instant, Vec<u8>)>) {
    // Either end may close at any time.
    let _ = chunks.iter().try_for_each(|(read_at, chunk)| {
        std::thread::sleep(delay.saturating_sub(read_at.elapsed()));
        to.write_all(&chunk)
    });
    let _ = to.shutdown(Shutdown::Both);
}
