//! Reads the source's transactional IDs, so that their producers can continue here after a promotion.
//!
//! An imported ID lets this cluster answer its producer. A producer of a later wave goes on in the source, so those answers would be
//! outdated. While the source has other topics, a link therefore imports only the IDs that have written to its own.

use std::collections::BTreeMap;

use milena_coordinator::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use milena_engine::metadata::links::Link;
use milena_protocol::ErrorCode;
use milena_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use milena_protocol::messages::describe_transactions_response::TransactionState;
use milena_protocol::messages::list_transactions_request::ListTransactionsRequest;
use milena_reports::link::{Finding, FindingKind};

use super::driver::Driver;
use super::nodes::{Action, Imported, TransactionalIdCopy};
use super::observations::Problem;
use super::source::{Connection, SourceError, View, check};
use super::survey::Survey;

const IDS_PER_REQUEST: usize = 1000;

/// The IDs without an open transaction.
pub(crate) type IdleIds = BTreeMap<String, TransactionalIdCopy>;

impl Driver {
    /// Also returns the transactions that are open on linked topics, and what could not be read.
    pub(crate) async fn read_transactional_ids(&mut self, link: &Link, (view, survey): (&View, &Survey)) -> (IdleIds, Vec<Finding>) {
        let (mut idle, mut findings) = (IdleIds::new(), Vec::new());
        let unread = |error: SourceError| Problem::from(error).finding(FindingKind::TransactionalIds, "the transactional IDs");
        let bumps_epochs = match self.source().feature_level("transaction.version").await {
            Ok(level) => level >= 2,
            Err(error) => return (idle, vec![unread(error)]),
        };
        if view.topics.get(TRANSACTIONS_TOPIC).is_some_and(|topic| topic.partitions.iter().any(|partition| partition.leader_id < 0)) {
            findings.push(Finding::new(FindingKind::Pending, "a transaction coordinator of the source is offline"));
        }
        let (read, image) = (self.source().on_each(|_, connection| describe_all(connection)).await, self.node.image());
        let own_producers = survey.transactional_producers().filter(|_| !self.topics_left(link, view).is_empty());
        let is_own = |state: &TransactionState| own_producers.as_ref().is_none_or(|own| own.contains(&state.producer_id));
        for result in read {
            let states = match result {
                Ok(states) => states,
                // Before Kafka 3.0. It matters only if the copies hold transactions.
                Err(SourceError::Unsupported(_)) if survey.max_coordinator_epoch() < 0 => continue,
                Err(error) => {
                    findings.push(unread(error));
                    continue;
                }
            };
            let concerns_link = |state: &TransactionState| {
                let has_only_offsets = matches!(&state.topics[..], [only] if only.topic == OFFSETS_TOPIC);
                (has_only_offsets && is_own(state)) || state.topics.iter().any(|it| image.unfinished_link_of(&it.topic) == Some(&link.name))
            };
            for state in states {
                let was_committed = match state.transaction_state.as_str() {
                    "Empty" => None,
                    "CompleteCommit" => Some(true),
                    "CompleteAbort" => Some(false),
                    _ if concerns_link(&state) => {
                        let (id, seconds) = (&state.transactional_id, state.transaction_timeout_ms / 1000);
                        let message =
                            format!("transactional ID {id:?} has a transaction open in the source, with a timeout of {seconds} s");
                        findings.push(Finding::new(FindingKind::Pending, message));
                        continue;
                    }
                    _ => continue,
                };
                if !is_own(&state) {
                    continue;
                }
                let (id, timeout_ms) = (state.transactional_id, state.transaction_timeout_ms.unsigned_abs().into());
                let (producer_id, producer_epoch) = (state.producer_id, state.producer_epoch);
                idle.insert(id.clone(), TransactionalIdCopy { id, producer_id, producer_epoch, timeout_ms, was_committed, bumps_epochs });
            }
        }
        (idle, findings)
    }

    /// Returns the IDs that failed.
    pub(crate) async fn import_transactional_ids(&mut self, link: &Link, ids: IdleIds) -> Vec<Finding> {
        let results = self.nodes.import(link, (TRANSACTIONS_TOPIC, ids), Action::ImportTransactionalIds).await;
        let failed = |(id, result)| match result {
            Imported::Failed(problem) => Some(problem.finding(FindingKind::TransactionalIds, format_args!("transactional ID {id:?}"))),
            Imported::Copied | Imported::Moved { .. } => None,
        };
        results.into_iter().filter_map(failed).collect()
    }
}

async fn describe_all(connection: &mut Connection) -> Result<Vec<TransactionState>, SourceError> {
    let listed = connection.call(&ListTransactionsRequest::default(), 0..=0).await?;
    check(listed.error_code)?;
    let mut states = Vec::new();
    for chunk in listed.transaction_states.chunks(IDS_PER_REQUEST) {
        let transactional_ids = chunk.iter().map(|listed| listed.transactional_id.clone()).collect();
        states.extend(
            connection.call(&DescribeTransactionsRequest { transactional_ids, ..Default::default() }, 0..=0).await?.transaction_states,
        );
    }
    // It has expired since it was listed.
    states.retain(|state| state.error_code != ErrorCode::TransactionalIdNotFound.code());
    states.iter().try_for_each(|state| check(state.error_code))?;
    Ok(states)
}
