//! Listing, describing and ending transactions.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::time::Duration;

use milena_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use milena_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use milena_protocol::messages::list_transactions_request::ListTransactionsRequest;
use milena_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};
use tokio::time::Instant;

use super::routing::{check, missing};
use super::{Admin, Each, ItemResults};
use crate::cluster::{Target, Topics};
use crate::config::property::wire_millis;
use crate::{Error, ErrorKind, Result, TopicPartition};

/// Which transactional IDs to list. The default matches all; conditions of different kinds must all hold.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct TransactionFilter(ListTransactionsRequest);

impl TransactionFilter {
    /// Adds a state to match, such as `Ongoing`.
    pub fn state(mut self, state: impl Into<String>) -> Self {
        self.0.state_filters.push(state.into());
        self
    }

    /// Adds a producer ID to match.
    pub fn producer_id(mut self, id: i64) -> Self {
        self.0.producer_id_filters.push(id);
        self
    }

    /// Matches if the latest transaction started more than `age` ago. Needs Kafka 3.8 or Milena.
    pub fn older_than(mut self, age: Duration) -> Self {
        self.0.duration_filter = age.as_millis().try_into().unwrap_or(i64::MAX);
        self
    }

    /// Matches whole transactional IDs, in RE2 syntax. Needs Kafka 4.1 or Milena.
    pub fn id_pattern(mut self, pattern: impl Into<String>) -> Self {
        self.0.transactional_id_pattern = Some(pattern.into());
        self
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionListing {
    /// The transactional ID.
    pub id: String,
    pub coordinator: i32,
    pub producer_id: i64,
    /// `Empty`, `Ongoing`, `PrepareCommit`, `CompleteAbort` and so on.
    pub state: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    pub coordinator: i32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub state: String,
    pub timeout_ms: i32,
    /// When the latest transaction started, in milliseconds since 1970.
    pub start_time: Option<i64>,
    /// The partitions of the open transaction, in order.
    pub partitions: Vec<TopicPartition>,
}

/// A transaction in one partition, as [`Admin::describe_producers`] reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenTransaction {
    pub partition: TopicPartition,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
}

impl Admin {
    /// Lists the transactional IDs of all brokers, in order. Fails if one broker does, because the list would be incomplete.
    pub async fn list_transactions(&self, filter: &TransactionFilter) -> Result<Vec<TransactionListing>> {
        let deadline = self.cluster.deadline();
        self.cluster.retry(deadline, || self.list_transactions_once(filter, deadline)).await
    }

    /// An unknown ID is the error `TRANSACTIONAL_ID_NOT_FOUND`.
    pub async fn describe_transactions(&self, ids: &[String]) -> Result<Each<String, TransactionDescription>> {
        let (mut results, deadline) = (Each::new(), self.cluster.deadline());
        for id in ids {
            results.insert(id.clone(), self.describe_transaction(id, deadline).await);
        }
        Ok(results)
    }

    /// Fences the producer of each transactional ID, and waits until its transaction has ended. An open one is aborted.
    pub async fn try_fence_producers(&self, ids: &[String]) -> Result<ItemResults<String, ()>> {
        let (mut results, deadline) = (Each::new(), self.cluster.deadline());
        for id in ids {
            let request = InitProducerIdRequest {
                transactional_id: Some(id.clone()),
                transaction_timeout_ms: wire_millis(self.cluster.config().request_timeout),
                ..Default::default()
            };
            let target = Target::Transaction(id.clone());
            let fenced = self.cluster.call(&target, deadline, |_| Ok(request.clone()), |response| Error::check(response.error_code, None));
            results.insert(id.clone(), fenced.await);
        }
        Ok(ItemResults(results))
    }

    /// Writes an abort marker to one partition, bypassing the coordinator.
    ///
    /// Use it only for a hanging transaction, one that its coordinator does not know. Any other could still commit in its remaining
    /// partitions; end that one with [`fence_producers`](Self::fence_producers).
    pub async fn abort_transaction(&self, transaction: &OpenTransaction) -> Result<()> {
        let partition = &transaction.partition;
        let marker = WritableTxnMarker {
            producer_id: transaction.producer_id,
            producer_epoch: transaction.producer_epoch,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: partition.topic().to_owned(),
                partition_indexes: vec![partition.partition()],
                ..Default::default()
            }],
            coordinator_epoch: transaction.coordinator_epoch,
            ..Default::default()
        };
        let build = |_: &[TopicPartition], _| Ok(WriteTxnMarkersRequest { markers: vec![marker.clone()], ..Default::default() });
        let written = self.call_leaders(vec![partition.clone()], build, |response| {
            let mut results = Each::new();
            for topic in response.markers.into_iter().flat_map(|marker| marker.topics) {
                for it in topic.partitions {
                    results.insert(TopicPartition::new(&topic.name, it.partition_index), Error::check(it.error_code, None));
                }
            }
            results
        });
        written.await?.remove(partition).unwrap_or_else(|| Err(missing(partition)))
    }

    async fn list_transactions_once(&self, filter: &TransactionFilter, deadline: Instant) -> Result<Vec<TransactionListing>> {
        let mut transactions = Vec::new();
        for &coordinator in self.cluster.metadata(Topics::None, deadline).await?.nodes.keys() {
            let listed = self.call_once(coordinator, deadline, |_| Ok(filter.0.clone())).await?;
            check(listed.error_code, None)?;
            if let Some(state) = listed.unknown_state_filters.first() {
                return Err(Error::new(ErrorKind::InvalidArgument, format!("`{state}` is not a transaction state")));
            }
            transactions.extend(listed.transaction_states.into_iter().map(|it| TransactionListing {
                id: it.transactional_id,
                coordinator,
                producer_id: it.producer_id,
                state: it.transaction_state,
            }));
        }
        transactions.sort_by(|a, b| a.id.cmp(&b.id));
        // Two brokers may list an ID while its coordinator moves.
        transactions.dedup_by(|a, b| a.id == b.id);
        Ok(transactions)
    }

    async fn describe_transaction(&self, id: &str, deadline: Instant) -> Result<TransactionDescription> {
        let target = Target::Transaction(id.to_owned());
        let build = |_| Ok(DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()], ..Default::default() });
        let described = self.cluster.call(&target, deadline, build, |response| {
            let state = response.transaction_states.into_iter().next().ok_or_else(|| missing(&id))?;
            check(state.error_code, None).map(|()| state)
        });
        let described = described.await.map_err(|error| error.context(format_args!("transactional ID {id}")))?;
        let topics = described.topics.iter();
        let mut partitions: Vec<_> =
            topics.flat_map(|it| it.partitions.iter().map(|index| TopicPartition::new(&it.topic, *index))).collect();
        partitions.sort();
        Ok(TransactionDescription {
            coordinator: self.cluster.coordinator(&target, deadline).await?.id,
            producer_id: described.producer_id,
            producer_epoch: described.producer_epoch,
            state: described.transaction_state,
            timeout_ms: described.transaction_timeout_ms,
            start_time: (described.transaction_start_time_ms >= 0).then_some(described.transaction_start_time_ms),
            partitions,
        })
    }
}
