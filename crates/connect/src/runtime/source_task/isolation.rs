//! Sends the records of a source that isolates partitions: a record that fails stops its partition, and nothing else.
//!
//! The producer fails every record behind a failed one until it is resumed. That happens only after the source has learnt the outcome
//! of all records in flight, so no record overtakes the failed one, and none that was stored is sent again.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_client::{Delivery, ErrorKind as ClientErrorKind};
use milena_connect_api::support::Outcome;
use milena_support::CollectByInsert;

use super::SourceTask;
use crate::runtime::pipeline::Rejection;
use crate::{Error, Record, Result, SourceOffsets};

/// A topic and partition.
type Lane = (Arc<str>, Option<i32>);

/// A record whose outcome the source has yet to learn.
pub(super) enum Pending {
    Sent(Delivery, Lane),
    Settled(Outcome),
}

impl SourceTask<'_> {
    pub(super) async fn send_isolated(&mut self, records: Vec<Record>, offsets: SourceOffsets) -> Result<()> {
        self.context.metrics.records_read.add(records.len());
        // Outside a transaction, these are only the offsets of partitions without records in flight.
        self.begin_transaction()?;
        self.offsets.merge(offsets);
        let (mut batch, mut failed, mut topics) = (Vec::with_capacity(records.len()), BTreeSet::new(), BTreeSet::new());
        for record in records {
            let lane = (record.topic.clone(), record.partition);
            let pending = if failed.contains(&lane) { Pending::Settled(Outcome::NotSent) } else { self.send_one(record).await? };
            match &pending {
                Pending::Sent(_, (topic, _)) if !topics.contains(topic) => drop(topics.insert(topic.clone())),
                Pending::Settled(Outcome::Refused(_) | Outcome::NotSent) => drop(failed.insert(lane)),
                Pending::Sent(..) | Pending::Settled(_) => {}
            }
            batch.push(pending);
        }
        self.context.track_topics(&topics.iter().map(|topic| &**topic).collect_by_insert()).await;
        self.isolated.extend(Some(batch).filter(|batch| !batch.is_empty()));
        match (failed.is_empty(), self.in_transaction) {
            (true, _) => Ok(()),
            (false, true) => self.roll_back(Error::retriable("the transaction has failed")).await,
            (false, false) => self.settle(0).await,
        }
    }

    async fn send_one(&mut self, record: Record) -> Result<Pending> {
        self.buffer.clear();
        let rejection = match self.pipeline.serialize(record, &mut self.buffer).and_then(|record| self.check_size(record)) {
            Ok(None) => return Ok(Pending::Settled(Outcome::Dropped)),
            Ok(Some(record)) => {
                self.topics.ensure(&record.topic).await?;
                match self.producer.send(record.record(&self.buffer)).await {
                    Ok(delivery) => return Ok(Pending::Sent(delivery, (record.topic, record.partition))),
                    Err(error) if matches!(error.kind(), ClientErrorKind::RecordTooLarge | ClientErrorKind::InvalidArgument) => {
                        Rejection { stage: "KAFKA_PRODUCE", class: String::new(), error: Error::data(error) }
                    }
                    Err(error) if error.is_fatal() => return Err(error.into()),
                    Err(error) if error.requires_abort() => return Ok(Pending::Settled(Outcome::NotSent)),
                    Err(error) => return Ok(Pending::Settled(refusal(error))),
                }
            }
            Err(rejection) => rejection,
        };
        Ok(Pending::Settled(
            self.tolerance.skip(&rejection, format_args!("the record")).map_or_else(Outcome::Refused, |()| Outcome::Dropped),
        ))
    }

    /// Reports the finished batches in order, and waits for others until at most `limit` records are left.
    pub(super) async fn settle(&mut self, limit: usize) -> Result<()> {
        let (mut left, mut has_failed) = (self.isolated.iter().map(Vec::len).sum::<usize>(), false);
        let is_done = |pending: &Pending| !matches!(pending, Pending::Sent(delivery, _) if !delivery.is_done());
        while let Some(batch) = self.isolated.pop_front_if(|batch| has_failed || left > limit || batch.iter().rev().all(is_done)) {
            left -= batch.len();
            // Taken out meanwhile, so that after a failure or cancellation no later batch can advance the offsets.
            let (later, mut outcomes) = (std::mem::take(&mut self.isolated), Vec::with_capacity(batch.len()));
            for pending in batch {
                outcomes.push(match pending {
                    Pending::Sent(delivery, _) => delivery.await.map_or_else(refusal, Outcome::Stored),
                    Pending::Settled(outcome) => outcome,
                });
            }
            has_failed |= outcomes.iter().any(|outcome| matches!(outcome, Outcome::Refused(_) | Outcome::NotSent));
            self.context.metrics.records_written.add(outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Stored(_))).count());
            let offsets = self.source.delivered(&outcomes).await?;
            if !self.guarantee.is_transactional() {
                self.offsets.merge(offsets);
            }
            self.isolated = later;
        }
        if has_failed {
            self.producer.resume_partitions();
        }
        Ok(())
    }

    /// Aborts the transaction, after which the source sends its records again, up to the one that has failed. Returns `cause` if no
    /// single record has.
    pub(super) async fn roll_back(&mut self, cause: Error) -> Result<()> {
        if self.abort().await.is_err() {
            return Err(cause);
        }
        (self.in_transaction, self.offsets) = (false, SourceOffsets::default());
        let (mut has_culprit, mut blamed) = (false, BTreeSet::new());
        while let Some(batch) = self.isolated.pop_front() {
            let mut outcomes = Vec::with_capacity(batch.len());
            for pending in batch {
                outcomes.push(match pending {
                    // The later records, and those of other partitions, fail with the same error.
                    Pending::Sent(delivery, lane) => match delivery.await {
                        Err(error) if is_about(&error, &lane) && blamed.insert(lane.clone()) => refusal(error),
                        _ => Outcome::NotSent,
                    },
                    Pending::Settled(Outcome::Refused(error)) => Outcome::Refused(error),
                    Pending::Settled(_) => Outcome::NotSent,
                });
            }
            has_culprit |= outcomes.iter().any(|outcome| matches!(outcome, Outcome::Refused(_)));
            self.source.delivered(&outcomes).await?;
        }
        self.producer.resume_partitions();
        if has_culprit { Ok(()) } else { Err(cause) }
    }
}

fn is_about(error: &milena_client::Error, (topic, index): &Lane) -> bool {
    error.partition().is_some_and(|partition| partition.topic() == &**topic && Some(partition.partition()) == *index)
}

fn refusal(error: milena_client::Error) -> Outcome {
    Outcome::Refused(if error.is_retriable() { Error::retriable(error) } else { Error::data(error) })
}
