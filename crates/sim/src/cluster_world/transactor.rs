//! A transactional producer that commits, aborts and abandons transactions of records and offsets, and delivers requests late.
//!
//! Under v2 it replays requests of the previous transaction during the next one. Under v1 no broker could tell them apart, so it sends
//! a late batch only between transactions, and takes a new epoch whenever a request of unknown fate may still arrive.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_testkit::Request;
use milena_testkit::transactions::{self, Transactor};

use super::history::{Fate, Partition, RecordId, TRANSACTIONAL_PARTITIONS, Transaction, Write};
use super::plan::Mode;
use super::session::Session;

const TRANSACTION_TIMEOUT_MS: i32 = 3000;
const TIMEOUT: Duration = Duration::from_millis(1500);
const ATTEMPTS: u32 = 5;
/// Errors that end a transaction or an epoch. Timeouts, late requests and deposed coordinators cause all of them.
const ABORTING: [ErrorCode; 6] = [
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidTxnState,
    ErrorCode::TransactionAbortable,
    ErrorCode::InvalidProducerIdMapping,
    ErrorCode::ConcurrentTransactions,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    V1,
    V2,
}

#[derive(Debug, Clone, Copy)]
enum Route<'a> {
    Coordinator,
    Group(&'a str),
    Leader(Partition),
}

pub(super) struct TransactionalProducer {
    session: Session,
    protocol: Protocol,
    requests: Transactor,
    next: RecordId,
    sequences: BTreeMap<Partition, i32>,
    coordinator: Option<i32>,
    leaders: BTreeMap<Partition, i32>,
    /// A request of this epoch got no response.
    has_lost_request: bool,
    /// The previous transaction's epoch, its place in the history, and whether it was to commit.
    previous: Option<(Transactor, usize, bool)>,
}

impl TransactionalProducer {
    pub(super) fn new(session: Session, protocol: Protocol) -> Self {
        Self {
            session,
            protocol,
            requests: Transactor { id: format!("{protocol:?}"), producer_id: -1, epoch: -1 },
            next: RecordId { producer: protocol as u32, number: 0 },
            sequences: BTreeMap::new(),
            coordinator: None,
            leaders: BTreeMap::new(),
            has_lost_request: false,
            previous: None,
        }
    }

    /// Ends with one commit after the faults, and one transaction that it leaves to time out.
    pub(super) async fn run(mut self) {
        let mut is_usable = false;
        loop {
            let is_last = self.session.shared.finishing.get();
            if is_last && self.session.shared.mode == Mode::Lossy {
                return;
            }
            if !is_usable || (self.protocol == Protocol::V1 && self.has_lost_request) {
                is_usable = self.init().await.is_some();
            }
            let commit = is_last || self.session.random.chance(600);
            is_usable = is_usable && self.transact(commit).await.is_some();
            if is_last && is_usable && self.previous.as_ref().is_some_and(|(_, _, committed)| *committed) {
                let place = self.begin();
                self.write_record(place).await;
                return;
            }
            self.session.idle(400).await;
        }
    }

    async fn init(&mut self) -> Option<()> {
        let request = transactions::init(&self.requests.id, TRANSACTION_TIMEOUT_MS);
        let response = self.call(Route::Coordinator, &request, 5, |response| response.error_code).await?;
        (self.requests.producer_id, self.requests.epoch) = (response.producer_id, response.producer_epoch);
        (self.has_lost_request, self.previous) = (false, None);
        self.sequences.clear();
        Some(())
    }

    /// Returns `None` if the producer needs a new epoch.
    async fn transact(&mut self, commit: bool) -> Option<()> {
        let place = self.begin();
        let is_written = self.write_all(place).await.is_some();
        let may_abandon = !self.session.shared.finishing.get();
        if (!is_written && self.protocol == Protocol::V1) || (may_abandon && self.session.random.chance(80)) {
            self.session.idle(2000).await;
            return None;
        }
        let commit = commit && is_written;
        self.update(place, |transaction| transaction.fate = if commit { Fate::Unknown } else { Fate::Aborted });
        let version = if self.protocol == Protocol::V2 { 5 } else { 4 };
        let response = self.call(Route::Coordinator, &self.requests.end(commit), version, |response| response.error_code).await?;
        tracing::debug!(producer = ?self.requests, place, commit, "transaction_ended");
        self.update(place, |transaction| transaction.fate = if commit { Fate::Committed } else { Fate::Aborted });
        self.previous = Some((self.requests.clone(), place, commit));
        if self.protocol == Protocol::V2 {
            (self.requests.producer_id, self.requests.epoch) = (response.producer_id, response.producer_epoch);
            self.sequences.clear();
        } else if !commit && self.session.random.chance(400) {
            self.session.idle(300).await;
            return self.write_late(self.requests.clone(), place).await;
        }
        Some(())
    }

    fn begin(&mut self) -> usize {
        let transactions = &mut self.session.shared.history.borrow_mut().transactions;
        transactions.started.push(Transaction { writes: Vec::new(), fate: Fate::Aborted });
        transactions.started.len() - 1
    }

    fn update(&self, place: usize, change: impl FnOnce(&mut Transaction)) {
        change(&mut self.session.shared.history.borrow_mut().transactions.started[place]);
    }

    async fn write_all(&mut self, place: usize) -> Option<()> {
        self.write_record(place).await?;
        if self.protocol == Protocol::V2 && self.session.random.chance(300) {
            self.replay_previous().await;
        }
        for _ in 0..self.session.random.between(1, 2) {
            self.write_record(place).await?;
        }
        if self.session.random.chance(400) { self.write_offset(place).await } else { Some(()) }
    }

    /// Delivers the previous transaction's EndTxn again, and one more batch if it was aborted.
    async fn replay_previous(&mut self) {
        let Some((earlier, place, committed)) = self.previous.clone() else { return };
        self.attempt(Route::Coordinator, &earlier.end(committed), 5).await;
        if !committed {
            self.write_late(earlier, place).await;
        }
    }

    fn next_record(&mut self, place: usize) -> (Partition, RecordId) {
        let (partition, id) = (*super::pick(&mut self.session.random, &TRANSACTIONAL_PARTITIONS), self.next);
        self.next.number += 1;
        self.update(place, |transaction| transaction.writes.push(Write::Record(partition, id)));
        (partition, id)
    }

    fn produce_version(&self) -> i16 {
        if self.protocol == Protocol::V2 { 12 } else { 11 }
    }

    async fn write_record(&mut self, place: usize) -> Option<()> {
        let (partition, id) = self.next_record(place);
        if self.protocol == Protocol::V1 {
            self.call(Route::Coordinator, &self.requests.add_partition(partition), 3, |response| {
                response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            })
            .await?;
        }
        let sequence = self.sequences.entry(partition).or_default();
        let request = self.requests.produce(partition, *sequence, self.session.shared.os.clock.now().0, &id.value());
        *sequence += 1;
        let version = self.produce_version();
        self.call(Route::Leader(partition), &request, version, |response| response.responses[0].partition_responses[0].error_code)
            .await
            .map(drop)
    }

    /// Sends a batch of a transaction that is already aborted. Returns `None` if it is unknown whether the batch was appended.
    async fn write_late(&mut self, earlier: Transactor, place: usize) -> Option<()> {
        let (partition, id) = self.next_record(place);
        let sequence = if earlier == self.requests { self.sequences.get(&partition).copied().unwrap_or(0) } else { 0 };
        let request = earlier.produce(partition, sequence, self.session.shared.os.clock.now().0, &id.value());
        let (_, response) = self.attempt(Route::Leader(partition), &request, self.produce_version()).await?;
        let code = response.responses[0].partition_responses[0].error_code;
        if code == 0 && earlier == self.requests {
            self.sequences.insert(partition, sequence + 1);
        }
        (code == 0 || code == ErrorCode::TransactionAbortable.code()).then_some(())
    }

    async fn write_offset(&mut self, place: usize) -> Option<()> {
        let group = Write::group_of(place);
        self.update(place, |transaction| transaction.writes.push(Write::Offset(place)));
        if self.protocol == Protocol::V1 {
            self.call(Route::Coordinator, &self.requests.add_offsets(&group), 4, |response| response.error_code).await?;
        }
        let request = self.requests.commit_offset(&group, TRANSACTIONAL_PARTITIONS[0], 1);
        let version = if self.protocol == Protocol::V2 { 5 } else { 4 };
        self.call(Route::Group(&group), &request, version, |response| response.topics[0].partitions[0].error_code).await.map(drop)
    }

    /// Retries a few times. Returns only a successful response.
    async fn call<R: Request>(
        &mut self,
        route: Route<'_>,
        request: &R,
        version: i16,
        error_of: fn(&R::Response) -> i16,
    ) -> Option<R::Response> {
        for _ in 0..ATTEMPTS {
            if let Some((node, response)) = self.attempt(route, request, version).await {
                let code = error_of(&response);
                if code == 0 {
                    self.remember(route, node);
                    return Some(response);
                }
                if self.session.shared.mode != Mode::Lossy {
                    self.session.shared.expect_retriable(node, format!("{:?} of {:?}", R::KEY, self.requests), code, &ABORTING);
                }
                ErrorCode::from_i16(code).filter(|code| code.retriable())?;
            }
            self.session.idle(300).await;
        }
        None
    }

    /// Forgets the route, which the caller remembers again after a success.
    async fn attempt<R: Request>(&mut self, route: Route<'_>, request: &R, version: i16) -> Option<(i32, R::Response)> {
        let node = match route {
            Route::Coordinator => match self.coordinator.take() {
                Some(node) => node,
                None => self.session.find_coordinator(&transactions::find_coordinator(&self.requests.id)).await?,
            },
            Route::Group(group) => {
                self.session
                    .find_coordinator(&FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() })
                    .await?
            }
            Route::Leader(partition) => match self.leaders.remove(&partition) {
                Some(node) => node,
                None => self.session.locate(partition).await.leader_id,
            },
        };
        let response = self.session.call(node, request, version, TIMEOUT).await;
        self.has_lost_request |= response.is_none();
        Some((node, response?))
    }

    fn remember(&mut self, route: Route<'_>, node: i32) {
        match route {
            Route::Coordinator => self.coordinator = Some(node),
            Route::Group(_) => {}
            Route::Leader(partition) => _ = self.leaders.insert(partition, node),
        }
    }
}
