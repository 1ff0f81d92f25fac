//! Reads without a group and without an end. A partition that appears later has only new records, so it is read from its start.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_admin::partitions::offline;
use milena_client::{Consumer, SeekTo, TopicPartition};
use milena_support::ByInsert;
use tokio::sync::mpsc;

use super::range::{self, Start};
use super::selection::{Found, Selection};
use crate::arguments::join;
use crate::context::Context;
use crate::failure::Result;
use crate::time::now_ms;

/// The longest time between two calls of [`Follower::update`].
pub(super) const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Follower {
    assigned: BTreeSet<TopicPartition>,
    /// Their ends were unknown at `started_ms`, because they had no leader.
    deferred: Vec<TopicPartition>,
    started_ms: i64,
    discovered: mpsc::Receiver<Found>,
}

impl Follower {
    /// Returns once the position of every partition that has a leader is fixed.
    pub(super) async fn start(consumer: &mut Consumer, selection: Selection, start: Option<Start>, context: &mut Context) -> Result<Self> {
        let started_ms = now_ms();
        let Found { mut led, leaderless } = selection.find().await?;
        let unavailable = match start {
            None | Some(Start::At(_)) if !leaderless.is_empty() => offline(&selection.admin, &leaderless).await,
            _ => Vec::new(),
        };
        led.extend(leaderless.into_iter().filter(|partition| !unavailable.contains(partition)));
        if !led.is_empty() {
            range::assign(consumer, &led, start, context).await?;
        }
        let (sender, discovered) = mpsc::channel(1);
        let mut follower = Self { assigned: BTreeSet::by_insert(led), deferred: Vec::new(), started_ms, discovered };
        match start {
            Some(Start::At(SeekTo::End)) if !unavailable.is_empty() => {
                context.warn(format!(
                    "there is no leader for {}, so timestamps will decide which records are new there",
                    join(&unavailable, ", ")
                ));
                follower.deferred = unavailable;
            }
            Some(Start::At(position)) => follower.add(consumer, &unavailable, Some(position))?,
            _ => follower.add(consumer, &unavailable, None)?,
        }
        // A lookup can take until the client's timeout, and must not delay the records. The task ends with the follower.
        tokio::spawn(discover(selection, sender));
        Ok(follower)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.assigned.is_empty()
    }

    /// Adds the partitions that have appeared, or that have got a leader.
    pub(super) async fn update(&mut self, consumer: &mut Consumer) -> Result<()> {
        let Ok(Found { led, .. }) = self.discovered.try_recv() else { return Ok(()) };
        let returned = Vec::from_iter(self.deferred.extract_if(.., |partition| led.contains(partition)));
        if !returned.is_empty() {
            let ends = consumer.end_offsets(&returned).await?;
            for (partition, offset) in range::at_time(consumer, &ends, self.started_ms).await? {
                self.add(consumer, &[partition], Some(SeekTo::Offset(offset)))?;
            }
        }
        self.add(consumer, &led, Some(SeekTo::Beginning))
    }

    /// Assigns those of `partitions` that are new. Without `position`, `auto.offset.reset` decides where they start.
    pub(super) fn add(&mut self, consumer: &mut Consumer, partitions: &[TopicPartition], position: Option<SeekTo>) -> Result<()> {
        let new = Vec::from_iter(partitions.iter().filter(|it| !self.deferred.contains(it) && self.assigned.insert((*it).clone())));
        if !new.is_empty() {
            consumer.assign(self.assigned.iter().cloned())?;
        }
        if let Some(position) = position {
            new.into_iter().try_for_each(|partition| consumer.seek(partition, position))?;
        }
        Ok(())
    }
}

/// A failed lookup is repeated. The printer reports a cluster that stays unreachable.
async fn discover(selection: Selection, sender: mpsc::Sender<Found>) {
    let mut interval = UPDATE_INTERVAL;
    while let Ok(permit) = sender.reserve().await {
        tokio::time::sleep(interval).await;
        if let Ok(found) = selection.find().await {
            interval = if found.led.is_empty() && !selection.has_pattern() { UPDATE_INTERVAL } else { DISCOVERY_INTERVAL };
            permit.send(found);
        }
    }
}
