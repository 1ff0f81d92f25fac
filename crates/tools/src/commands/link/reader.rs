//! Reads a range of one partition in either cluster.

use std::ops::Range;
use std::time::{Duration, Instant};

use milena_admin::partitions::Offsets;
use milena_client::admin::Admin;
use milena_client::{Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, OffsetReset, SeekTo, TopicPartition};

use super::reverse::ends_of;
use crate::connect::Settings;
use crate::context::Mode;
use crate::failure::{Result, rejected};

const POLL_TIMEOUT: Duration = Duration::from_millis(100);
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads the committed records of one partition at a time.
pub(super) struct Reader(Consumer);

impl Reader {
    pub(super) fn new(config: ConsumerConfig) -> Result<Self> {
        let config = config.auto_commit(false).auto_offset_reset(OffsetReset::Earliest).isolation_level(IsolationLevel::ReadCommitted);
        Ok(Self(Consumer::new(config.set("allow.auto.create.topics", "false")?.set("fetch.max.wait.ms", "50")?)?))
    }

    pub(super) fn of(settings: &Settings) -> Result<Self> {
        let mut settings = settings.clone();
        settings.remove("group.id");
        Self::new(settings.configure_quietly(Mode::Milena)?.0)
    }

    /// Those of `ends` below which a transaction is still open.
    pub(super) async fn held_back(&self, mut ends: Offsets) -> Result<Offsets> {
        if !ends.is_empty() {
            let stable = self.0.end_offsets(&Vec::from_iter(ends.keys().cloned())).await?;
            ends.retain(|partition, end| stable.get(partition).is_none_or(|stable| stable < end));
        }
        Ok(ends)
    }

    pub(super) fn start(&mut self, partition: &TopicPartition, offsets: &Range<i64>) -> Result<()> {
        if !offsets.is_empty() {
            self.0.assign([partition.clone()])?;
            self.0.seek(partition, SeekTo::Offset(offsets.start))?;
        }
        Ok(())
    }

    /// The next records of `offsets`, or none at their end.
    pub(super) async fn next(&mut self, partition: &TopicPartition, offsets: &Range<i64>) -> Result<Vec<ConsumerRecord>> {
        let began = Instant::now();
        while !offsets.is_empty() && self.0.position(partition).await? < offsets.end {
            let polled = self.0.poll(POLL_TIMEOUT).await?.into_iter();
            let records: Vec<ConsumerRecord> = polled.filter(|record| offsets.contains(&record.offset())).collect();
            if !records.is_empty() {
                return Ok(records);
            } else if began.elapsed() > STALL_TIMEOUT {
                let seconds = STALL_TIMEOUT.as_secs();
                return rejected(format!(
                    "no record of {partition} has arrived for {seconds} s; wait until its open transaction has ended"
                ));
            }
        }
        Ok(Vec::new())
    }
}

/// Passes the committed records of a topic with one partition to `take`. A topic that does not exist has none.
pub(super) async fn read_all(admin: &Admin, reader: &mut Reader, topic: &str, mut take: impl FnMut(&ConsumerRecord)) -> Result<()> {
    if !admin.list_topics().await?.iter().any(|listed| listed.name == topic) {
        return Ok(());
    }
    let partition = TopicPartition::new(topic, 0);
    let offsets = 0..ends_of(admin, &[topic.to_owned()]).await?.get(&partition).copied().unwrap_or(0);
    reader.start(&partition, &offsets)?;
    while let records @ [_, ..] = &reader.next(&partition, &offsets).await?[..] {
        records.iter().for_each(&mut take);
    }
    Ok(())
}
