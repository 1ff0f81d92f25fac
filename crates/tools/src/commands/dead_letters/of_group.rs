//! `milena dead-letters --group`: lists the dead letters of a share group, and sends them back to their topic.
//!
//! Replay is at least once. Its progress is the committed offsets of a consumer group, which advance only after the copies are
//! acknowledged. A run ends at the end offsets that it started with, so records that fail again are left for the next one.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_admin::dead_letters::{self, Cause, DeadLetter, PRODUCER_DEFAULTS, ReplayError, Replayer, TOPIC_OPTION};
use milena_admin::partitions::{Offsets, all_partitions, look_up};
use milena_admin::reader::{ReadError, RecordReader};
use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{CommittedOffset, Consumer, ConsumerConfig, ConsumerRecord, Producer, ProducerConfig, SeekTo, TopicPartition};
use milena_operations::dead_letters::ReplayLock;
use milena_support::CollectByInsert;
use serde_json::json;

use super::{Arguments, hash_note};
use crate::arguments::plural;
use crate::connect::{Settings, setup};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::signals::Signals;

const POLL_TIMEOUT: Duration = Duration::from_millis(200);
/// For the record of a dead letter that has no copy.
const SOURCE_READ_TIMEOUT: Duration = Duration::from_secs(60);

struct Run<'a> {
    arguments: &'a Arguments,
    group: &'a str,
    admin: Admin,
    /// `None` when listing.
    replayer: Option<(Replayer, &'a mut ReplayLock)>,
    /// The offset of the next dead letter in each partition, and where the run ends.
    next: Offsets,
    ends: Offsets,
    /// The progress of earlier runs, which `--from-beginning` must not move back.
    stored: Offsets,
    handled: u64,
    skipped: u64,
}

pub(super) async fn run(arguments: &Arguments, group: &str, settings: Settings, context: &mut Context) -> Result<()> {
    let admin = settings.clone().admin(context).await?;
    let mut lock = if arguments.replay { Some(ReplayLock::acquire(&admin, group).await?) } else { None };
    let result = run_locked(arguments, group, (admin, settings), lock.as_mut(), context).await;
    if let Some(lock) = lock {
        lock.release().await;
    }
    result
}

async fn run_locked(
    arguments: &Arguments,
    group: &str,
    (admin, mut settings): (Admin, Settings),
    lock: Option<&mut ReplayLock>,
    context: &mut Context,
) -> Result<()> {
    let topic = dead_letter_topic(arguments, group, &admin).await?;
    if arguments.to_topic.as_ref() == Some(&topic) {
        return rejected(format!("--to-topic is the dead-letter topic {topic} itself"));
    }
    let partitions = all_partitions(&admin, &topic).await?;
    let ends = look_up(&admin, &partitions, OffsetSpec::Latest).await?;
    let mut next = look_up(&admin, &partitions, OffsetSpec::Earliest).await?;
    let committed = admin.list_group_offsets(&progress_group(group)).await?.into_iter();
    let mut stored: Offsets = committed.map(|(partition, committed)| (partition, committed.offset)).collect_by_insert();
    // An offset beyond the end belongs to an earlier topic of this name.
    stored.retain(|partition, offset| ends.get(partition).is_some_and(|end| *offset <= *end));
    if !arguments.from_beginning {
        next = furthest(&next, &stored);
    }
    settings.set("auto.offset.reset", Some("earliest"));
    settings.set("allow.auto.create.topics", Some(false));
    settings.set("enable.auto.commit", Some(false));
    settings.set_default("fetch.max.wait.ms", 20);
    let config = settings.configure_quietly::<ConsumerConfig>(context.mode)?.0;
    let mut replayer = None;
    if let Some(lock) = lock {
        if arguments.to_topic.is_some() {
            context.note(hash_note(&settings));
        }
        let mut sources = dead_letters::share_group_topics(&admin, group).await?;
        sources.extend(arguments.source_topic.iter().cloned());
        PRODUCER_DEFAULTS.into_iter().for_each(|(name, value)| settings.set_default(name, value));
        let producer = Producer::new(settings.configure_quietly::<ProducerConfig>(context.mode)?.0).map_err(setup)?;
        let reader = RecordReader::new(config.clone(), SOURCE_READ_TIMEOUT).map_err(setup)?;
        replayer = Some((Replayer::new(admin.clone(), producer, reader, sources), lock));
    }
    let mut consumer = Consumer::new(config).map_err(setup)?;
    consumer.assign(next.keys().cloned())?;
    next.iter().try_for_each(|(partition, offset)| consumer.seek(partition, SeekTo::Offset(*offset)))?;
    let mut run = Run { arguments, group, admin, replayer, next, ends, stored, handled: 0, skipped: 0 };
    let result = run.read_all(&mut consumer, context).await;
    if arguments.replay {
        outln!(context, "Replayed {} dead letter{} of group {group}.", run.handled, plural(run.handled as usize));
    }
    result?;
    if run.skipped == 0 { Ok(()) } else { Err(Failure::Partial(format!("skipped {} that could not be read", run.skipped))) }
}

/// The consumer group whose offsets record how far the dead letters of `group` have been replayed.
fn progress_group(group: &str) -> String {
    format!("dead-letters.{group}")
}

fn furthest(offsets: &Offsets, other: &Offsets) -> Offsets {
    offsets.iter().map(|(partition, offset)| (partition.clone(), *offset.max(other.get(partition).unwrap_or(offset)))).collect_by_insert()
}

async fn dead_letter_topic(arguments: &Arguments, group: &str, admin: &Admin) -> Result<String> {
    if let Some(topic) = &arguments.topic {
        return Ok(topic.clone());
    }
    match dead_letters::configured_topic(admin, group).await? {
        Some(topic) => Ok(topic),
        None => rejected(format!("group '{group}' has no {TOPIC_OPTION}; name the dead-letter topic with --topic")),
    }
}

/// `Failure::Rejected` concerns only one dead letter. The other failures end the run.
fn replay_failure(error: ReplayError) -> Failure {
    match error {
        ReplayError::UntrustedSource(_) => Failure::Rejected(format!("{error}, and --source-topic does not name it")),
        ReplayError::Cause(_)
        | ReplayError::InternalSource(_)
        | ReplayError::UnknownSource(_)
        | ReplayError::RecordDeleted { .. }
        | ReplayError::HeaderName
        | ReplayError::Refused(_) => Failure::Rejected(error.to_string()),
        ReplayError::UnknownDestination(_) | ReplayError::InternalDestination(_) | ReplayError::Read(ReadError::Timeout { .. }) => {
            Failure::Setup(error.to_string())
        }
        ReplayError::Client(error) | ReplayError::Read(ReadError::Client(error)) => Failure::Client(error),
    }
}

impl Run<'_> {
    async fn read_all(&mut self, consumer: &mut Consumer, context: &mut Context) -> Result<()> {
        let mut signals = Signals::install()?;
        // Progress that 0.8.0 has stored expires unless it is committed again.
        if self.replayer.is_some() && !self.stored.is_empty() {
            self.commit().await?;
        }
        while !self.is_at_limit() && self.next.iter().any(|(partition, next)| self.is_wanted(partition, *next)) {
            let records = signals.unless_stopped(consumer.poll(POLL_TIMEOUT)).await??;
            let (before, handled) = (self.next.clone(), self.handle_all(&records, context).await);
            if handled.is_ok() && !self.is_at_limit() {
                // A log can end in transaction markers or in offsets that compaction has removed.
                for (partition, next) in &mut self.next {
                    *next = consumer.position(partition).await?.min(self.ends.get(partition).copied().unwrap_or(*next));
                }
            }
            if self.replayer.is_some() && self.next != before {
                self.commit().await?;
            }
            handled?;
            context.flush()?;
        }
        Ok(())
    }

    async fn handle_all(&mut self, records: &[ConsumerRecord], context: &mut Context) -> Result<()> {
        for record in records {
            if self.is_at_limit() || !self.is_wanted(record.topic_partition(), record.offset()) {
                continue;
            }
            // A dead-letter topic can serve several groups.
            if let Some(letter) = DeadLetter::of_share_group(record, self.group) {
                match self.handle(record, letter, context).await {
                    Ok(()) => self.handled += 1,
                    Err(Failure::Rejected(problem)) => {
                        let problem = format!("offset {} of {}: {problem}", record.offset(), record.topic_partition());
                        if !self.arguments.skip_message_on_error {
                            return rejected(format!("{problem}; use --skip-message-on-error to skip it"));
                        }
                        context.warn(format!("skipping {problem}"));
                        self.skipped += 1;
                    }
                    Err(failure) => return Err(failure),
                }
            }
            self.next.insert(record.topic_partition().clone(), record.offset() + 1);
        }
        Ok(())
    }

    /// `Failure::Rejected` concerns only this dead letter.
    async fn handle(&mut self, record: &ConsumerRecord, letter: DeadLetter<'_>, context: &mut Context) -> Result<()> {
        if let Some((replayer, lock)) = &mut self.replayer {
            lock.check().await.map_err(|error| Failure::Setup(error.to_string()))?;
            return replayer.send(letter, self.arguments.to_topic.as_deref()).await.map(drop).map_err(replay_failure);
        }
        let Cause { source, offset, delivery_count, message } = &letter.cause().or_else(|error| rejected(error.to_string()))?;
        if self.arguments.output.is_json() {
            let cause = json!({
                "topic": source.topic(), "partition": source.partition(), "offset": offset, "delivery_count": delivery_count, "message": message,
            });
            let mut document = milena_admin::records::document(record);
            document["cause"] = cause;
            outln!(context, "{document}");
        } else {
            let (count, key) = (crate::table::or_dash(*delivery_count), record.key().map_or("null".into(), String::from_utf8_lossy));
            let message = message.as_deref().unwrap_or("-");
            outln!(context, "{source}\tOffset:{offset}\tDelivery:{count}\t{}\t{}", key.escape_debug(), message.escape_debug());
        }
        Ok(())
    }

    async fn commit(&self) -> Result<()> {
        let mut commits = BTreeMap::new();
        commits.extend(furthest(&self.next, &self.stored).into_iter().map(|(partition, next)| (partition, CommittedOffset::new(next))));
        Ok(self.admin.commit_lasting_offsets(&progress_group(self.group), &commits).await?)
    }

    fn is_at_limit(&self) -> bool {
        self.arguments.max_messages.is_some_and(|limit| self.handled >= limit)
    }

    fn is_wanted(&self, partition: &TopicPartition, offset: i64) -> bool {
        self.ends.get(partition).is_some_and(|end| offset < *end)
    }
}
