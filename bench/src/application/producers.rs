//! The producers, on one thread. Each has a connection with up to five requests in flight, and sends one batch to each partition of its leader in turn.

use std::collections::VecDeque;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use milena_system::batch::Producer;
use milena_system::wire::{Body, Connection, PATIENCE, frame};
use rustix::event::{Timespec, epoll};
use rustix::fd::OwnedFd;

use super::batches::{self, Random};
use super::{Load, Sample};

/// The last version before topics had IDs, which most clients use.
const PRODUCE: (i16, i16) = (0, 8);
const IN_FLIGHT: usize = 5;
/// Different batches that are sent in turn.
const PREPARED: usize = 32;

/// A request whose last bytes are a partition's index, the length of its batch and the batch.
struct Prepared {
    frame: Vec<u8>,
    batch_at: usize,
}

struct Client {
    stream: TcpStream,
    producer: Producer,
    /// The next sequence of each partition.
    sequences: Vec<i32>,
    /// The next partition comes first.
    partitions: VecDeque<i32>,
    /// When the requests in flight were due.
    in_flight: VecDeque<Duration>,
    /// When the requests were due that wait for room.
    queued: VecDeque<Duration>,
    responses: Vec<u8>,
}

pub(super) struct Producers<'a> {
    load: &'a Load,
    poll: OwnedFd,
    clients: Vec<Client>,
    prepared: VecDeque<Prepared>,
    acknowledged: Vec<Sample>,
}

impl<'a> Producers<'a> {
    pub(super) fn connect(load: &'a Load) -> Result<Self> {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let mut admin = Connection::open(load.leaders[0])?;
        let mut clients = Vec::new();
        let shares = load.shares(1);
        for (number, share) in (0..load.connections).zip(shares.iter().cycle()) {
            let mut partitions = VecDeque::from(share.partitions.clone());
            partitions.rotate_left(number * share.partitions.len() / load.connections);
            let producer = admin.init_producer_id()?;
            let stream = TcpStream::connect(share.leader)?;
            stream.set_nodelay(true)?;
            epoll::add(&poll, &stream, epoll::EventData::new_u64(number as u64), epoll::EventFlags::IN)?;
            clients.push(Client {
                stream,
                producer,
                sequences: vec![0; load.leaders.len()],
                partitions,
                in_flight: VecDeque::new(),
                queued: VecDeque::new(),
                responses: Vec::new(),
            });
        }
        // Every partition has a leader before the load begins.
        for share in &shares {
            let mut leader = Connection::open(share.leader)?;
            share.partitions.iter().try_for_each(|partition| leader.log_start(&load.topic, *partition).map(drop))?;
        }
        let mut random = Random::default();
        let prepare = |_| {
            let batch = batches::build(load, &mut random)?;
            let body = Body::default().i16(-1).i16(-1).i32(30_000).array(1).string(&load.topic).array(1).i32(0).bytes(&batch);
            let frame = frame(PRODUCE, 0, &body.0);
            Ok(Prepared { batch_at: frame.len() - batch.len(), frame })
        };
        let prepared = (0..PREPARED).map(prepare).collect::<Result<_>>()?;
        Ok(Self { load, poll, clients, prepared, acknowledged: Vec::new() })
    }

    pub(super) fn records_per_batch(&self) -> usize {
        batches::records_per_batch(self.load)
    }

    /// Returns once every request is acknowledged.
    pub(super) fn run(&mut self, origin: Instant) -> Result<Vec<Sample>> {
        match self.load.rate {
            Some(rate) => self.send_at_rate(origin, rate)?,
            None => self.send_at_full_speed(origin)?,
        }
        while self.clients.iter().any(|client| !client.in_flight.is_empty()) {
            ensure!(!self.receive(origin, PATIENCE)?.is_empty(), "requests are left without a response");
        }
        Ok(std::mem::take(&mut self.acknowledged))
    }

    fn send_at_rate(&mut self, origin: Instant, rate: u32) -> Result<()> {
        let interval = Duration::from_secs(self.records_per_batch() as u64) / rate;
        let mut due = Duration::ZERO;
        for number in (0..self.clients.len()).cycle() {
            if due >= self.load.length {
                break;
            }
            while let Some(wait) = due.checked_sub(origin.elapsed()) {
                self.receive(origin, wait)?;
            }
            self.clients[number].queued.push_back(due);
            self.send_queued(number)?;
            due += interval;
        }
        Ok(())
    }

    fn send_at_full_speed(&mut self, origin: Instant) -> Result<()> {
        let mut with_room: Vec<usize> = (0..self.clients.len()).collect();
        while origin.elapsed() < self.load.length {
            for number in with_room {
                let client = &mut self.clients[number];
                client.queued.resize(IN_FLIGHT - client.in_flight.len(), origin.elapsed());
                self.send_queued(number)?;
            }
            with_room = self.receive(origin, Duration::from_millis(100))?;
        }
        Ok(())
    }

    fn send_queued(&mut self, number: usize) -> Result<()> {
        let records = i32::try_from(self.records_per_batch())?;
        let client = &mut self.clients[number];
        while let Some(due) = client.queued.pop_front_if(|_| client.in_flight.len() < IN_FLIGHT) {
            let partition = usize::try_from(client.partitions[0])?;
            client.partitions.rotate_left(1);
            self.prepared.rotate_left(1);
            let Prepared { frame, batch_at } = &mut self.prepared[0];
            frame[*batch_at - 8..][..4].copy_from_slice(&i32::try_from(partition)?.to_be_bytes());
            batches::seal(&mut frame[*batch_at..], client.producer, client.sequences[partition], due);
            client.sequences[partition] += records;
            client.stream.write_all(frame)?;
            client.in_flight.push_back(due);
        }
        Ok(())
    }

    /// Returns the clients that have received something.
    fn receive(&mut self, origin: Instant, wait: Duration) -> Result<Vec<usize>> {
        let mut events = Vec::with_capacity(128);
        epoll::wait(&self.poll, rustix::buffer::spare_capacity(&mut events), Some(&Timespec::try_from(wait)?))?;
        let ready = events.iter().map(|event| usize::try_from(event.data.u64())).collect::<Result<Vec<_>, _>>()?;
        let mut buffer = [0; 1024];
        for number in &ready {
            let client = &mut self.clients[*number];
            let count = client.stream.read(&mut buffer)?;
            ensure!(count > 0, "the broker has closed a connection");
            client.responses.extend_from_slice(&buffer[..count]);
            let answered = take_responses(&mut client.responses, &self.load.topic)?;
            let arrived = origin.elapsed();
            for _ in 0..answered {
                self.acknowledged.push(Sample { due: client.in_flight.pop_front().context("a response without a request")?, arrived });
            }
            self.send_queued(*number)?;
        }
        Ok(ready)
    }
}

/// Removes the whole produce responses from `received`, and returns their number. A refusal is an error.
fn take_responses(received: &mut Vec<u8>, topic: &str) -> Result<usize> {
    // The size, the correlation ID, one topic with its name, and one partition with its index.
    let error_at = 4 + 4 + 4 + 2 + topic.len() + 4 + 4;
    let mut count = 0;
    while let Some(size) = received.first_chunk() {
        let end = 4 + usize::try_from(u32::from_be_bytes(*size))?;
        let Some(response) = received.get(..end) else { break };
        let error = response.get(error_at..).and_then(<[u8]>::first_chunk).context("a short response")?;
        ensure!(*error == [0, 0], "a produce request was refused with error code {}", i16::from_be_bytes(*error));
        received.drain(..end);
        count += 1;
    }
    Ok(count)
}
