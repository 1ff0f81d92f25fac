//! Sends pending letters, and records the progress.
//!
//! The letters between two commits are sent together. No two of those have the same key, so a letter that is refused is overtaken by no
//! later value of its key.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::Producer;
use milena_support::{ByInsert, CollectByInsert};

use super::target::is_about_record;
use super::{Error, Letter, Origin, Pending, ReplayLock, Target};

/// A killed run repeats at most this many letters.
const MAX_UNRECORDED: usize = 100;

pub struct Replay {
    pending: Pending,
    lock: ReplayLock,
    producer: Producer,
    targets: BTreeMap<Origin, Target>,
    /// The origin of each letter that is done, and not recorded as done.
    unrecorded: Vec<Origin>,
    /// The letters whose copies are acknowledged, and which the caller has yet to reach.
    ahead: Vec<Letter>,
    /// How many of the next letters are sent alone, because a copy among them has failed.
    suspects: usize,
    /// The number of acknowledged copies.
    pub sent: u64,
}

impl Replay {
    /// Replays only the origins in `targets`. It fails before it has sent anything if the user may not record the progress.
    pub async fn start(mut pending: Pending, producer: Producer, targets: BTreeMap<Origin, Target>) -> Result<Self, Error> {
        let lock = pending.progress.lock().await?;
        let mut replay = Self { pending, lock, producer, targets, unrecorded: Vec::new(), ahead: Vec::new(), suspects: 0, sent: 0 };
        let prepared = async {
            replay.pending.restart_with(replay.targets.keys().cloned().collect_by_insert()).await?;
            replay.record_all().await
        };
        match prepared.await {
            Ok(()) => Ok(replay),
            Err(error) => {
                replay.release().await;
                Err(error)
            }
        }
    }

    /// See [`Pending::peek`].
    pub async fn peek(&mut self) -> Result<Option<Letter>, Error> {
        self.pending.peek().await
    }

    /// Sends the `letter` that [`Replay::peek`] has returned, and perhaps later ones, until the run has sent `limit`.
    /// After [`Error::Letter`] or [`Error::Empty`], the caller may [skip](Replay::mark_done) it.
    pub async fn send(&mut self, letter: &Letter, limit: u64) -> Result<(), Error> {
        self.lock.check().await?;
        if self.ahead.is_empty() && self.suspects == 0 {
            let allowed = usize::try_from(limit.saturating_sub(self.sent)).unwrap_or(usize::MAX);
            self.send_together(allowed.min(MAX_UNRECORDED - self.unrecorded.len())).await?;
        }
        let place = |letter: &Letter| (letter.record.partition(), letter.record.offset());
        if let Some(index) = self.ahead.iter().position(|it| place(it) == place(letter)) {
            self.ahead.remove(index);
        } else {
            // One bad record fails its whole batch, so only an attempt of its own shows whether the letter is at fault.
            self.suspects = self.suspects.saturating_sub(1);
            self.targets[&letter.origin()].send(&self.producer, letter).await?;
            self.sent += 1;
        }
        self.mark_done(letter).await
    }

    /// Stops before a letter that repeats a key or cannot be copied. An error that no letter has caused ends the run.
    async fn send_together(&mut self, limit: usize) -> Result<(), Error> {
        let letters = self.pending.upcoming(limit).await?;
        let (mut keys, mut deliveries, mut result) = (BTreeSet::new(), Vec::new(), Ok(()));
        for letter in letters.iter().take_while(|letter| letter.record.key().is_none_or(|key| keys.insert(key))) {
            let Ok(copy) = self.targets[&letter.origin()].copy_of(letter) else { break };
            match self.producer.send(copy).await {
                Ok(delivery) => deliveries.push(delivery),
                Err(error) => {
                    result = if is_about_record(&error) { Ok(()) } else { Err(Error::Client(error)) };
                    break;
                }
            }
        }
        for (letter, delivery) in letters.iter().zip(deliveries) {
            match delivery.await {
                Ok(_) => self.ahead.push(letter.clone()),
                Err(error) if is_about_record(&error) => self.suspects += 1,
                Err(error) => result = Err(Error::Client(error)),
            }
        }
        self.sent += self.ahead.len() as u64;
        result
    }

    /// Moves past the `letter` that [`Replay::peek`] has returned.
    pub async fn mark_done(&mut self, letter: &Letter) -> Result<(), Error> {
        self.pending.advance();
        self.unrecorded.push(letter.origin());
        if self.unrecorded.len() == MAX_UNRECORDED {
            self.lock.check().await?;
            for origin in BTreeSet::by_insert(std::mem::take(&mut self.unrecorded)) {
                self.pending.record(&origin, &self.ahead).await?;
            }
        }
        Ok(())
    }

    /// Whether copies are acknowledged of letters that the caller has yet to reach.
    pub fn is_ahead(&self) -> bool {
        !self.ahead.is_empty()
    }

    /// Whether the progress has had no room for an earlier filter or single letter, whose letters therefore count as waiting again.
    pub fn has_forgotten_filter(&self) -> bool {
        self.pending.progress.has_forgotten
    }

    /// Lets the next replay begin.
    pub async fn release(self) {
        self.lock.release().await;
    }

    /// Call this and [`Replay::release`] however the run ends.
    pub async fn record_all(&mut self) -> Result<(), Error> {
        self.lock.check().await?;
        for origin in self.targets.keys() {
            self.pending.record(origin, &self.ahead).await?;
        }
        Ok(())
    }
}
