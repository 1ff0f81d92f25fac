//! Appends records to one partition of the source at a time, in order, and sends none after one that the source has refused.

use milena_client::{Acks, Compression, ConsumerRecord, Delivery, ErrorCode, Producer, ProducerConfig, ProducerRecord, TopicPartition};

use super::tail::Tally;
use crate::failure::{Result, rejected};

/// Half of Kafka's default limit. The producer splits a batch that the source finds too large.
const BATCH_BYTES: usize = 512 * 1024;
/// More than a record's framing in a batch.
const RECORD_OVERHEAD: usize = 32;
/// The source's own limit decides which records are too large.
const RECORD_BYTES_MAX: &str = "134217728";
pub(super) const OTHER_WRITER: &str =
    "another run of this command or a producer is writing to the source; wait for that run or stop the producer, and run the command again";

struct Sent {
    /// `None` for a tombstone that this cluster no longer has.
    own_offset: Option<i64>,
    delivery: Delivery,
}

struct CodecProducer {
    codec: Compression,
    producer: Producer,
}

pub(super) struct Appender {
    config: ProducerConfig,
    /// Only the last has unflushed records.
    producers: Vec<CodecProducer>,
    unflushed: Vec<Sent>,
    unflushed_bytes: usize,
}

impl Appender {
    pub(super) fn new(config: ProducerConfig) -> Result<Self> {
        let config = config.set("max.request.size", RECORD_BYTES_MAX)?.set("buffer.memory", RECORD_BYTES_MAX)?.set("linger.ms", "1000")?;
        let config = config.batch_size(2 * BATCH_BYTES).acks(Acks::All).halt_failed_partitions();
        Ok(Self { config, producers: Vec::new(), unflushed: Vec::new(), unflushed_bytes: 0 })
    }

    /// Adds the acknowledged offsets to `tally`. Fails if another producer has written, so that two runs at once repeat at most a batch.
    pub(super) async fn flush(&mut self, tally: &mut Tally) -> Result<()> {
        let Some(current) = self.producers.last() else { return Ok(()) };
        match current.producer.flush().await {
            Err(error) if error.code() == Some(ErrorCode::MessageTooLarge) => {
                return rejected(format!("{error}; raise the topic's max.message.bytes there, and run the command again"));
            }
            flushed => flushed?,
        }
        self.unflushed_bytes = 0;
        for sent in self.unflushed.drain(..) {
            let offset = sent.delivery.await?.offset.unwrap_or(tally.source_end);
            if offset != tally.source_end {
                return rejected(format!("the last batch may be there twice, because {OTHER_WRITER}"));
            }
            tally.on_acknowledged(sent.own_offset, offset);
        }
        Ok(())
    }

    /// The producer for a record of `bytes`, after the earlier records are flushed if it cannot join their batch.
    async fn producer(&mut self, own_codec: Compression, bytes: usize, tally: &mut Tally) -> Result<&Producer> {
        let fits = self.unflushed_bytes + bytes + RECORD_OVERHEAD <= BATCH_BYTES;
        let open = self.producers.last().filter(|_| !self.unflushed.is_empty()).map(|current| current.codec);
        let codec = choose_codec(open, own_codec, fits);
        let is_current = self.producers.last().is_some_and(|current| current.codec == codec);
        if !is_current || !fits {
            self.flush(tally).await?;
        }
        if !is_current {
            let next = match self.producers.iter().position(|known| known.codec == codec) {
                Some(index) => self.producers.remove(index),
                None => CodecProducer { codec, producer: Producer::new(self.config.clone().compression(codec))? },
            };
            self.producers.push(next);
        }
        self.unflushed_bytes += bytes + RECORD_OVERHEAD;
        Ok(&self.producers.last().expect("it was pushed above").producer)
    }

    pub(super) async fn copy(&mut self, record: &ConsumerRecord, tally: &mut Tally) -> Result<()> {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers: Vec<_> = record.headers().map(|(name, value)| (String::from_utf8_lossy(name), value)).collect();
        let header_bytes: usize = headers.iter().map(|(name, value)| name.len() + length(*value) + RECORD_OVERHEAD).sum();
        let copy = ProducerRecord::new(record.topic()).partition(record.partition());
        let copy = Some(record.timestamp()).filter(|timestamp| *timestamp >= 0).into_iter().fold(copy, ProducerRecord::timestamp);
        let copy = record.value().into_iter().fold(record.key().into_iter().fold(copy, ProducerRecord::key), ProducerRecord::value);
        let copy = headers.iter().fold(copy, |copy, (name, value)| copy.header(name, *value));
        let bytes = length(record.key()) + length(record.value()) + header_bytes;
        let delivery = self.producer(record.compression(), bytes, tally).await?.send(copy).await?;
        self.unflushed.push(Sent { own_offset: Some(record.offset()), delivery });
        Ok(())
    }

    pub(super) async fn delete(&mut self, partition: &TopicPartition, key: &[u8], tally: &mut Tally) -> Result<()> {
        let tombstone = ProducerRecord::new(partition.topic()).partition(partition.partition()).key(key);
        let delivery = self.producer(Compression::None, key.len(), tally).await?.send(tombstone).await?;
        self.unflushed.push(Sent { own_offset: None, delivery });
        Ok(())
    }
}

/// Each change of codec costs a round trip, so a record takes the codec of the `open` batch. A compressed record never becomes
/// uncompressed, which could exceed the source's limit.
fn choose_codec(open: Option<Compression>, own: Compression, fits: bool) -> Compression {
    match open {
        Some(open) if own == Compression::None || (fits && open != Compression::None) => open,
        _ => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_mixture_of_codecs_changes_the_open_batch_at_most_once() {
        let codecs = [Compression::None, Compression::Gzip, Compression::Lz4];
        for mixture in 0..3_usize.pow(6) {
            let mut open = None;
            let mut changes = 0;
            for own in (0..6).map(|place| codecs[mixture / 3_usize.pow(place) % 3]) {
                let chosen = choose_codec(open, own, true);
                assert!(own == Compression::None || chosen != Compression::None);
                changes += usize::from(open.is_some_and(|open| open != chosen));
                open = Some(chosen);
            }
            assert!(changes <= 1, "{mixture}");
        }
        assert_eq!(choose_codec(Some(Compression::Lz4), Compression::Gzip, false), Compression::Gzip);
    }
}
