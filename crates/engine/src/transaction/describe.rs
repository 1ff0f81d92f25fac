//! Read-only views for DescribeTransactions, ListTransactions and metrics.
//!
//! Source: KIP-664, KIP-994, KIP-1152.

use std::collections::BTreeSet;

use milena_support::CollectByInsert;
use regex::Regex;

use super::{State, Transaction, TransactionShard, TransactionalId};
use crate::group::compile_pattern;
use crate::types::{ProducerId, Timestamp};

/// States that Kafka names but never stores.
const TRANSIENT_STATES: [&str; 2] = ["PrepareEpochFence", "Dead"];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid transactional ID pattern: {0}")]
pub struct InvalidPattern(String);

/// Selects the transactional IDs that meet all of its conditions.
#[derive(Debug, Clone)]
pub struct ListFilter {
    states: Option<Vec<State>>,
    producers: BTreeSet<ProducerId>,
    started_before: Option<Timestamp>,
    pattern: Option<Regex>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub id: TransactionalId,
    pub producer: ProducerId,
    pub state: State,
}

impl ListFilter {
    /// An empty list or pattern selects everything. `pattern` has RE2 syntax and must match the whole ID.
    pub fn new(states: &[String], producers: &[i64], started_before: Option<Timestamp>, pattern: &str) -> Result<Self, InvalidPattern> {
        let named = |state: &State| states.iter().any(|name| name == state.name());
        Ok(Self {
            states: (!states.is_empty()).then(|| State::ALL.into_iter().filter(named).collect()),
            producers: producers.iter().copied().map(ProducerId).collect_by_insert(),
            started_before,
            pattern: (!pattern.is_empty()).then(|| compile_pattern(pattern)).transpose().map_err(InvalidPattern)?,
        })
    }

    pub fn is_state_name(name: &str) -> bool {
        State::ALL.iter().any(|state| state.name() == name) || TRANSIENT_STATES.contains(&name)
    }

    /// Applies the pattern. [`TransactionShard::list`] leaves this to the caller, because it can be slow and needs no lock.
    pub fn matches_id(&self, id: &str) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
    }

    fn matches(&self, transaction: &Transaction) -> bool {
        self.states.as_ref().is_none_or(|states| states.contains(&transaction.state))
            && (self.producers.is_empty() || self.producers.contains(&transaction.producer.id))
            && self.started_before.is_none_or(|limit| transaction.started_at < limit)
    }
}

impl TransactionShard {
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.transactions.get(id)
    }

    /// The IDs that meet the filter's conditions other than its pattern.
    pub fn list(&self, filter: &ListFilter) -> Vec<Listed> {
        let selected = self.transactions.iter().filter(|(_, transaction)| filter.matches(transaction));
        selected.map(|(id, transaction)| Listed { id: id.clone(), producer: transaction.producer.id, state: transaction.state }).collect()
    }

    pub fn id_count(&self) -> usize {
        self.transactions.len()
    }

    pub fn ongoing_count(&self) -> usize {
        self.deadlines.len()
    }
}
