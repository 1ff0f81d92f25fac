//! Validates produced records for a broker in the same process, from the state in memory and without waiting.
//!
//! An ID that this node does not know may have been registered on another node a moment ago. The batch is then undecided, and the
//! producer retries. The ID counts as invalid once the state has been confirmed as current after the ID was first seen.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use milena_config::registry::{SchemaCheck, SchemaValidation};
use milena_protocol::batch::{Record, RecordIter};
use milena_schema::wire::{Framed, Part, SchemaId};
use milena_schema::{Format, Schema, SubjectNameStrategy, cost};

use crate::parsed::{ParsedCache, Purpose};
use crate::rules::alias_target;
use crate::state::State;
use crate::subject::context_of;
use crate::{App, lock};

/// Validation of a batch stops after this many invalid records.
const MAX_FAULTS: usize = 100;
/// Validation of payloads starts no further record of a batch after this time.
const MAX_BATCH_TIME: Duration = Duration::from_secs(5);
/// A full table of misses is emptied.
const MAX_MISSES: usize = 10_000;
/// How long a miss waits for the producer's retry. It exceeds the default delivery timeout, and so any back-off.
const MISS_LIFETIME: Duration = Duration::from_secs(300);
/// This long after its first refusal, a miss needs a new confirmation.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(10);

/// Checks records against the registry.
pub struct Validator {
    app: Arc<App>,
    parsed: ParsedCache,
    /// By reason.
    misses: Mutex<HashMap<String, Miss>>,
}

struct Miss {
    first_seen: Instant,
    first_refused: Option<Instant>,
}

/// Why a batch is not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The invalid records by their index in the batch, each with the reason.
    Invalid(Vec<(i32, String)>),
    /// A retry will be decided.
    Undecided(String),
}

enum Fault {
    Invalid(String),
    /// A newer state may accept the record.
    Miss(String),
}

/// Checks the keys or the values of one batch.
struct Checker<'a> {
    parsed: &'a ParsedCache,
    state: &'a State,
    topic: &'a str,
    part: Part,
    check: SchemaCheck,
    /// The last ID that was accepted, because most batches have only one.
    last: Option<Accepted>,
}

struct Accepted {
    id: SchemaId,
    format: Format,
    /// `None` if only the ID is checked.
    schema: Option<Arc<Schema>>,
    /// The message whose subject was checked, under a record name strategy.
    indexes: Option<Vec<usize>>,
}

impl Validator {
    pub(crate) fn new(app: Arc<App>) -> Self {
        Self { app, parsed: ParsedCache::new(Purpose::Validation), misses: Mutex::default() }
    }

    /// Checks the records of one batch. Null keys and values are valid.
    pub fn validate(&self, topic: &str, validation: SchemaValidation, records: RecordIter<'_>) -> Result<(), Refusal> {
        let confirmed_at =
            self.app.store.confirmed_at().ok_or_else(|| Refusal::Undecided("the schema registry is still loading".to_owned()))?;
        let state = self.app.store.state();
        let checker = |part, check| Checker { parsed: &self.parsed, state: &state, topic, part, check, last: None };
        let mut checkers = [validation.key.map(|it| checker(Part::Key, it)), validation.value.map(|it| checker(Part::Value, it))];
        let (mut faults, mut undecided, mut count) = (Vec::new(), None, 0);
        let checks_payloads = [validation.key, validation.value].iter().flatten().any(|check| check.payload);
        let deadline = checks_payloads.then(|| Instant::now() + MAX_BATCH_TIME);
        for (index, record) in (0..).zip(records) {
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                if !faults.is_empty() {
                    break;
                }
                // The machine may have paused, so the producer can try again.
                let remedy = "send smaller batches, or simplify the schema";
                return Err(Refusal::Undecided(format!("validating the batch took more than {MAX_BATCH_TIME:?}; {remedy}")));
            }
            let record = record.map_err(|error| Refusal::Invalid(vec![(index, error.to_string())]))?;
            let Err(fault) = checkers.iter_mut().flatten().try_for_each(|checker| checker.record(&record)) else { continue };
            match fault {
                Fault::Miss(reason) if !self.is_confirmed(&reason, confirmed_at) => undecided = Some(reason),
                Fault::Miss(reason) | Fault::Invalid(reason) => faults.push((index, reason)),
            }
            count += 1;
            if count == MAX_FAULTS {
                break;
            }
        }
        match undecided {
            _ if !faults.is_empty() => {
                self.app.metrics.invalid_batches.add();
                Err(Refusal::Invalid(faults))
            }
            Some(reason) => Err(Refusal::Undecided(format!("{reason}, as far as this broker has read the schemas; retry"))),
            None => Ok(()),
        }
    }

    fn is_confirmed(&self, reason: &str, confirmed_at: Instant) -> bool {
        let mut misses = lock(&self.misses);
        let is_current = |miss: &&mut Miss| {
            miss.first_seen.elapsed() < MISS_LIFETIME && miss.first_refused.is_none_or(|at| at.elapsed() < REFUSAL_LIFETIME)
        };
        match misses.get_mut(reason).filter(is_current) {
            Some(miss) if confirmed_at >= miss.first_seen => {
                miss.first_refused.get_or_insert_with(Instant::now);
                return true;
            }
            Some(_) => {}
            None => {
                if misses.len() >= MAX_MISSES {
                    misses.clear();
                }
                misses.insert(reason.to_owned(), Miss { first_seen: Instant::now(), first_refused: None });
            }
        }
        self.app.store.request_refresh();
        false
    }
}

impl Checker<'_> {
    #[inline]
    fn record(&mut self, record: &Record<'_>) -> Result<(), Fault> {
        let Some(bytes) = (if self.part == Part::Key { record.key } else { record.value }) else { return Ok(()) };
        let part = self.part;
        let invalid = |error| Fault::Invalid(format!("{}: {error}", part.name()));
        let mut headers = record.headers.iter().filter(|(name, _)| *name == part.header().as_bytes()).map(|(_, value)| value);
        let header = headers.next();
        // Readers disagree on whether the first or the last one counts.
        if headers.any(|other| Some(other) != header) {
            return Err(Fault::Invalid(format!("{}: the record has several different {} headers", part.name(), part.header())));
        }
        let framed = Framed::read(bytes, header.flatten()).map_err(invalid)?;
        if self.last.as_ref().is_none_or(|last| last.id != framed.id) {
            self.last = Some(self.accept(framed)?);
        }
        let Some(Accepted { format, schema: Some(schema), indexes: checked, .. }) = &self.last else { return Ok(()) };
        let (indexes, payload) = framed.split(*format).map_err(invalid)?;
        if self.check.payload {
            cost::validate(schema, payload, &indexes)
                .map_err(|error| Fault::Invalid(format!("{} does not match {}: {error}", part.name(), framed.id)))?;
        }
        if checked.as_ref().is_some_and(|checked| *checked != indexes) {
            self.last = Some(self.accept(framed)?);
        }
        Ok(())
    }

    fn accept(&self, framed: Framed<'_>) -> Result<Accepted, Fault> {
        let (id, part) = (framed.id, self.part.name());
        let invalid = |reason: String| Fault::Invalid(format!("{part}: {id}: {reason}"));
        let by_topic = self.check.strategy == SubjectNameStrategy::TopicName;
        let topic_subject = format!("{}-{part}", self.topic);
        let context = if by_topic { context_of(&alias_target(self.state, &topic_subject)).to_owned() } else { String::new() };
        let any = match id {
            SchemaId::Id(id) => self.state.with_id(&context, id).next(),
            SchemaId::Guid(guid) => self.state.with_guid(guid).find(|version| context_of(&version.subject) == context),
        };
        let any = any.ok_or_else(|| Fault::Miss(format!("{part}: {id} is not registered")))?;
        let format = any.stored.definition.format;
        let schema = (self.check.payload || !by_topic)
            .then(|| self.parsed.get(self.state, any, drop))
            .transpose()
            .map_err(|it| invalid(it.message))?;
        let (subject, indexes) = match schema.as_ref().filter(|_| !by_topic) {
            None => (topic_subject, None),
            Some(schema) => {
                let (indexes, _) = framed.split(format).map_err(|error| invalid(error.to_string()))?;
                let subject = self.part.subject(self.check.strategy, self.topic, || schema.record_name(&indexes));
                (subject.map_err(|error| invalid(error.to_string()))?, Some(indexes))
            }
        };
        let subject = alias_target(self.state, &subject);
        let is_registered = match id {
            SchemaId::Id(id) => self.state.with_id_in(&subject, id).any(|version| !version.is_deleted),
            SchemaId::Guid(guid) => self.state.live_versions(&subject).rev().any(|version| version.stored.guids().contains(&guid)),
        };
        match is_registered {
            true => Ok(Accepted { id, format, schema, indexes }),
            false => Err(Fault::Miss(format!("{part}: {id} is not a version of the subject {subject:?}"))),
        }
    }
}
