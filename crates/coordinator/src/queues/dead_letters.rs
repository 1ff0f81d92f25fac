//! Copies the records that a queue has given up to its group's dead-letter topic (KIP-1191), at least once.

use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::{DEAD_LETTER_AUTO_CREATE, DEAD_LETTER_TOPIC_PREFIX};
use milena_config::group_config::{ShareConfig, accepts_dead_letters};
use milena_control::cluster::NodeContext;
use milena_engine::metadata::CreateDeadLetterTopic;
use milena_engine::replica::view::Isolation;
use milena_engine::share::DeadLetter;
use milena_engine::types::{BrokerId, PartitionIndex, Timestamp, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::batch::{self, BatchBuilder, BatchOptions, Codec, Record};
use milena_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use milena_protocol::{ErrorCode, Records, Uuid};
use milena_storage::replica::Replicas;
use milena_support::Backoff;

use super::Queue;
use super::read::{DECOMPRESSED_MAX, ask};
use crate::Coordinator;
use crate::own_writes;
use crate::share_state::remote::{Whole, result_of};
use crate::share_state::write_timeout;

const HEADER_PREFIX: &[u8] = b"__dlq.errors.";
/// Records in one round.
const LETTERS_MAX: usize = 256;
const READ_BYTES: u64 = 256 << 10;
/// A batch takes no further record beyond this size, and is split into single records if the topic allows less.
const BATCH_BYTES: usize = 128 << 10;
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const LAST_BACKOFF: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, thiserror::Error)]
enum DeadLetterError {
    #[error("the topic does not exist")]
    UnknownTopic,
    #[error("the topic needs errors.deadletterqueue.group.enable=true")]
    NotEnabled,
    #[error("the topic's name must start with `{0}`, the value of errors.deadletterqueue.topic.name.prefix")]
    Prefix(String),
    #[error("the topic cannot be created: {0}")]
    NotCreated(String),
    #[error("the record cannot be read: {}", .0.name())]
    Read(ErrorCode),
    #[error("the write failed: {}", .0.name())]
    Write(ErrorCode),
}

#[derive(Debug, Clone, Copy)]
struct Target {
    topic: TopicId,
    partition: PartitionIndex,
    leader: BrokerId,
}

/// Builds the batches of one round.
struct Packer<'a> {
    queue: &'a Queue,
    now: Timestamp,
    batch_bytes: usize,
    batches: Vec<(Vec<DeadLetter>, BatchBuilder)>,
}

impl Coordinator {
    /// Never returns.
    pub(super) async fn write_dead_letters(&self, replicas: &Replicas, queue: &Queue) {
        let (mut backoff, mut next_warning, mut batch_bytes) = (FIRST_BACKOFF, replicas.node.monotonic(), BATCH_BYTES);
        loop {
            let taken = queue.update(&replicas.node, |machine, _| (machine.take_dead_letters(LETTERS_MAX), Arc::clone(machine.config())));
            let Some((letters, config)) = taken.ok().filter(|(letters, _)| !letters.is_empty()) else {
                queue.dead_letters.raised().await;
                continue;
            };
            let (committed, error) = self.write_round(replicas, queue, &config, (&letters, batch_bytes)).await;
            // A queue that has closed finds the records again when it is loaded.
            let _ = queue.update(&replicas.node, |machine, _| {
                for letter in &letters {
                    if committed.contains(letter) {
                        machine.on_dead_letter_committed(*letter)
                    } else {
                        machine.on_dead_letter_failed(*letter)
                    }
                }
            });
            queue.lock().are_dead_letters_failing = committed.is_empty();
            let Some(error) = error else {
                (backoff, batch_bytes) = (FIRST_BACKOFF, BATCH_BYTES);
                continue;
            };
            replicas.node.metrics.share_dead_letter_failures.add((letters.len() - committed.len()) as u64);
            if matches!(error, DeadLetterError::Write(ErrorCode::MessageTooLarge | ErrorCode::InvalidRecord)) {
                // One record must not keep the others of its batch out.
                batch_bytes = 0;
            }
            if replicas.node.monotonic() >= next_warning {
                next_warning = replicas.node.monotonic() + WARNING_INTERVAL;
                let (group, topic, partition) = (queue.key.group.as_str(), &*queue.partition.topic, queue.key.partition.get());
                let dead_letter_topic = config.dead_letter_topic.as_deref();
                tracing::warn!(?group, topic, partition, dead_letter_topic, %error, "dead_letter_write_failed");
            }
            queue.timer.raise();
            backoff = if committed.is_empty() { Backoff::new(FIRST_BACKOFF, LAST_BACKOFF).after(backoff) } else { FIRST_BACKOFF };
            replicas.node.os.clock.sleep(backoff).await;
        }
    }

    /// Returns the letters that are done, and an error if there are others.
    async fn write_round(
        &self,
        replicas: &Replicas,
        queue: &Queue,
        config: &ShareConfig,
        (mut letters, batch_bytes): (&[DeadLetter], usize),
    ) -> (Vec<DeadLetter>, Option<DeadLetterError>) {
        // The operator has removed the topic from the group's options.
        let Some(topic) = &config.dead_letter_topic else { return (letters.to_vec(), None) };
        let target = match find_or_create(&replicas.node, topic, queue.key.partition).await {
            Ok(target) => target,
            Err(error) => return (Vec::new(), Some(error)),
        };
        let (mut committed, mut failure) = (Vec::new(), None);
        while !letters.is_empty() {
            let mut packer = Packer { queue, now: replicas.node.now().wall, batch_bytes, batches: Vec::new() };
            match packer.pack_some(replicas, config, letters).await {
                Ok(rest) => letters = rest,
                Err(code) => (letters, failure) = (&letters[1..], Some(DeadLetterError::Read(code))),
            }
            for (packed, builder) in packer.batches {
                match self.produce(replicas, target, builder.build()).await {
                    Ok(()) => {
                        replicas.node.metrics.share_dead_letters.add(packed.len() as u64);
                        committed.extend(packed);
                    }
                    Err(code @ (ErrorCode::MessageTooLarge | ErrorCode::InvalidRecord)) => failure = Some(DeadLetterError::Write(code)),
                    Err(code) => return (committed, Some(DeadLetterError::Write(code))),
                }
            }
        }
        (committed, failure)
    }

    /// Like a producer with `acks=all`.
    async fn produce(&self, replicas: &Replicas, target: Target, batch: Vec<u8>) -> Result<(), ErrorCode> {
        if target.leader == replicas.node.id() {
            return append(replicas, target, batch).await.map_err(|refusal| refusal.error);
        }
        let data = PartitionProduceData { index: target.partition.get(), records: Records::Bytes(batch.into()), ..Default::default() };
        let topic = TopicProduceData { topic_id: Uuid(target.topic.0), partition_data: vec![data], ..Default::default() };
        let timeout_ms = i32::try_from(write_timeout(&replicas.node).as_millis()).unwrap_or(i32::MAX);
        let request = ProduceRequest { acks: -1, timeout_ms, topic_data: vec![topic], ..Default::default() };
        let response = Box::pin(self.share_state.requests.produce.call(&replicas.node, target.leader, Whole(request))).await;
        let code = response.and_then(|response| Some(response.responses.first()?.partition_responses.first()?.error_code));
        result_of(code.ok_or(ErrorCode::RequestTimedOut)?)
    }
}

fn target(node: &NodeContext, name: &str, source: PartitionIndex) -> Result<Target, DeadLetterError> {
    let image = node.image();
    let topic = image.topic(name).filter(|topic| !topic.is_held()).ok_or(DeadLetterError::UnknownTopic)?;
    if !image.topic_configs(name).is_some_and(|overrides| accepts_dead_letters(overrides)) {
        return Err(DeadLetterError::NotEnabled);
    }
    let partition = PartitionIndex(source.get() % i32::try_from(topic.partitions.size().max(1)).unwrap_or(i32::MAX));
    let leader = topic.partitions.get(&partition).and_then(|partition| partition.leader);
    Ok(Target { topic: topic.id, partition, leader: leader.ok_or(DeadLetterError::Write(ErrorCode::LeaderNotAvailable))? })
}

async fn append(replicas: &Replicas, target: Target, bytes: Vec<u8>) -> Result<(), Refusal> {
    let not_leader = || Refusal::of(ErrorCode::NotLeaderOrFollower);
    let partition = Arc::clone(replicas.partitions.hosted().by_id(target.topic).ok_or_else(not_leader)?.led(target.partition)?);
    let tenure = partition.tenure().ok_or_else(not_leader)?;
    own_writes::append(replicas, (&partition, tenure), bytes, write_timeout(&replicas.node)).await
}

/// As [`target`], after it has created a missing topic if the options allow that.
async fn find_or_create(node: &NodeContext, name: &str, source: PartitionIndex) -> Result<Target, DeadLetterError> {
    let settings = Arc::clone(&node.options.config().settings);
    let prefix = settings.get(DEAD_LETTER_TOPIC_PREFIX);
    if !name.starts_with(&*prefix) {
        return Err(DeadLetterError::Prefix(prefix.to_string()));
    }
    if node.image().topic(name).is_none() && settings.get(DEAD_LETTER_AUTO_CREATE) {
        let ask = CreateDeadLetterTopic { name: name.to_owned(), topic_id: node.os.entropy.uuid() };
        let created = Box::pin(node.cluster.call_extension(ask)).await.unwrap_or_else(|error| Err(error.to_string()));
        created.map_err(DeadLetterError::NotCreated)?;
    }
    target(node, name, source)
}

impl Packer<'_> {
    /// Packs the first of `letters` and those that the same read covers, and returns the rest. A record that has been deleted or cannot be
    /// decoded gets a letter with only the cause headers.
    async fn pack_some<'l>(
        &mut self,
        replicas: &Replicas,
        config: &ShareConfig,
        letters: &'l [DeadLetter],
    ) -> Result<&'l [DeadLetter], ErrorCode> {
        let partition = &self.queue.partition;
        let log_start = partition.log_start();
        let bare = letters.partition_point(|letter| !config.dead_letter_copies_record || letter.offset < log_start);
        if bare > 0 {
            letters[..bare].iter().for_each(|letter| self.push(*letter, None));
            return Ok(&letters[bare..]);
        }
        let read = partition.read_bytes(replicas, ask(Isolation::ReadUncommitted, letters[0].offset, READ_BYTES)).await;
        let (bytes, mut rest) = (read.map_err(|refusal| refusal.error)?.0, letters);
        for raw in batch::batches(&bytes).map_while(Result::ok) {
            let (mut inside, after) = rest.split_at(rest.partition_point(|letter| letter.offset.get() <= raw.last_offset()));
            rest = after;
            let mut scratch = Vec::new();
            let records = (!inside.is_empty()).then(|| raw.records(DECOMPRESSED_MAX, &mut scratch).ok()).flatten();
            for record in records.into_iter().flatten().map_while(Result::ok) {
                while let Some((letter, later)) = inside.split_first().filter(|(letter, _)| letter.offset.get() <= record.offset) {
                    self.push(*letter, (letter.offset.get() == record.offset).then_some(&record));
                    inside = later;
                }
            }
            inside.iter().for_each(|letter| self.push(*letter, None));
        }
        // The high watermark of a new leader may still be behind.
        if rest.len() == letters.len() { Err(ErrorCode::OffsetNotAvailable) } else { Ok(rest) }
    }

    fn push(&mut self, letter: DeadLetter, record: Option<&Record<'_>>) {
        let causes = [
            ("__dlq.errors.topic", self.queue.partition.topic.to_string()),
            ("__dlq.errors.partition", self.queue.key.partition.to_string()),
            ("__dlq.errors.offset", letter.offset.to_string()),
            ("__dlq.errors.group", self.queue.key.group.to_string()),
            ("__dlq.errors.delivery.count", letter.delivery_count.to_string()),
            ("__dlq.errors.message", letter.cause.message().to_owned()),
        ];
        let own = record.into_iter().flat_map(|record| record.headers.iter()).filter(|(name, _)| !name.starts_with(HEADER_PREFIX));
        let headers: Vec<_> = own.chain(causes.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())))).collect();
        let (key, value) = (record.and_then(|record| record.key), record.and_then(|record| record.value));
        let size =
            headers.iter().flat_map(|(name, value)| [Some(*name), *value]).chain([key, value]).flatten().map(<[u8]>::len).sum::<usize>();
        if self.batches.last().is_none_or(|(_, builder)| builder.uncompressed_size() + size > self.batch_bytes) {
            // A large record may have fitted its own topic only because it was compressed.
            let codec = if size > BATCH_BYTES { Codec::Zstd } else { Codec::None };
            self.batches.push((Vec::new(), BatchBuilder::new(BatchOptions { codec, ..BatchOptions::default() })));
        }
        let (packed, builder) = self.batches.last_mut().expect("a batch was just ensured");
        builder.append(self.now.get(), key, value, &headers).expect("a record of at most 256 MiB fits a batch");
        packed.push(letter);
    }
}
