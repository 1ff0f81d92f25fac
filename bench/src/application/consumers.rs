//! A consumer that follows some partitions of one leader with long polls.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Error, Result, bail, ensure};
use milena_protocol::batch::batches;
use milena_system::wire::{Body, Connection, Fields};

use super::{Sample, Share};

const FETCH: (i16, i16) = (1, 11);
const OFFSET_COMMIT: (i16, i16) = (8, 7);
/// The session epoch of a fetch without a session.
const NO_SESSION: i32 = -1;
/// As in Java's consumer.
const COMMITS_IN_FLIGHT: usize = 100;

/// How the consumers fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// Each request lists all partitions, as librdkafka's do.
    Sessionless,
    /// With a fetch session, as Java's consumer has.
    Sessions,
    /// With a session, and an asynchronous commit after each fetch that has returned records. The cluster must have one node.
    Committing,
}

impl FromStr for Reading {
    type Err = Error;

    fn from_str(word: &str) -> Result<Self> {
        match word {
            "sessionless" => Ok(Self::Sessionless),
            "sessions" => Ok(Self::Sessions),
            "committing" => Ok(Self::Committing),
            _ => bail!("{word} is not one of none, sessionless, sessions and committing"),
        }
    }
}

pub(super) struct Consumer<'a> {
    /// It also names the group.
    topic: &'a str,
    reading: Reading,
    leader: Connection,
    coordinator: Connection,
    session_id: i32,
    session_epoch: i32,
    /// The next offset of each partition.
    offsets: BTreeMap<i32, i64>,
    /// The next offsets of the partitions that have moved since the last fetch.
    moved: BTreeMap<i32, i64>,
    commits_in_flight: usize,
}

impl<'a> Consumer<'a> {
    /// The partitions must be empty.
    pub(super) fn open(topic: &'a str, share: &Share, reading: Reading) -> Result<Self> {
        let offsets: BTreeMap<i32, i64> = share.partitions.iter().map(|partition| (*partition, 0)).collect();
        let mut coordinator = Connection::open(share.leader)?;
        if reading == Reading::Committing {
            coordinator.find_coordinator(topic)?;
            coordinator.commit(topic, topic, 0, 0)?;
        }
        let leader = Connection::open(share.leader)?;
        let moved = offsets.clone();
        let session_epoch = if reading == Reading::Sessionless { NO_SESSION } else { 0 };
        Ok(Self { topic, reading, leader, coordinator, session_id: 0, session_epoch, offsets, moved, commits_in_flight: 0 })
    }

    /// Ends with the first empty fetch after the producers are done.
    pub(super) fn run(mut self, origin: Instant, is_done: &AtomicBool) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        loop {
            let is_last = is_done.load(Ordering::Acquire);
            self.fetch(origin, &mut samples)?;
            if self.moved.is_empty() && is_last {
                self.await_commits(0)?;
                return Ok(samples);
            }
            if !self.moved.is_empty() && self.reading == Reading::Committing {
                self.commit()?;
            }
        }
    }

    fn fetch(&mut self, origin: Instant, samples: &mut Vec<Sample>) -> Result<()> {
        let mut body = Body::default().i32(-1).i32(100).i32(1).i32(50 << 20).i8(0).i32(self.session_id).i32(self.session_epoch);
        let listed = if self.reading == Reading::Sessionless { &self.offsets } else { &self.moved };
        body = body.array(1).string(self.topic).array(listed.len());
        for (partition, offset) in listed {
            body = body.i32(*partition).i32(-1).i64(*offset).i64(-1).i32(1 << 20);
        }
        self.moved.clear();
        self.leader.send(FETCH, &body.array(0).string("").0)?;
        let response = self.leader.receive()?;
        let arrived = origin.elapsed();
        let mut fields = Fields(&response);
        let _throttle = fields.i32()?;
        let error = fields.i16()?;
        self.session_id = fields.i32()?;
        ensure!(error == 0, "a fetch failed with error code {error}");
        if self.reading != Reading::Sessionless {
            ensure!(self.session_id != 0, "the broker has created no fetch session");
            self.session_epoch += 1;
        }
        for _ in 0..fields.array()? {
            let _topic = fields.string()?;
            for _ in 0..fields.array()? {
                let partition = fields.i32()?;
                let error = fields.i16()?;
                ensure!(error == 0, "a fetch failed with error code {error}");
                let _offsets_aborted_and_replica = (fields.i64()?, fields.i64()?, fields.i64()?, fields.array()?, fields.i32()?);
                for batch in batches(fields.bytes()?).map_while(Result::ok) {
                    samples.push(Sample { due: super::batches::due(batch.bytes())?, arrived });
                    self.moved.insert(partition, batch.last_offset() + 1);
                    self.offsets.insert(partition, batch.last_offset() + 1);
                }
            }
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        self.await_commits(COMMITS_IN_FLIGHT - 1)?;
        let mut body = Body::default().string(self.topic).i32(-1).string("").i16(-1).array(1).string(self.topic).array(self.moved.len());
        for (partition, offset) in &self.moved {
            body = body.i32(*partition).i64(*offset).i32(-1).string("");
        }
        self.commits_in_flight += 1;
        self.coordinator.send(OFFSET_COMMIT, &body.0)
    }

    fn await_commits(&mut self, left: usize) -> Result<()> {
        while self.commits_in_flight > left {
            let response = self.coordinator.receive()?;
            ensure!(response.ends_with(&[0, 0]), "a commit failed: {response:?}");
            self.commits_in_flight -= 1;
        }
        Ok(())
    }
}
