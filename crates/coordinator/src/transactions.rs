//! Runs the transaction state machine (`engine/transaction`) in the coordinator runtime.

use std::sync::Arc;
use std::time::Duration;

use milena_config::broker as options;
use milena_config::option::Key;
use milena_control::cluster::NodeContext;
use milena_engine::group::records::{Encoded, Written};
use milena_engine::transaction::{
    Decision, Identity, Markers, Operation, Options, Record, Reply, Request, TransactionError, TransactionShard, TransactionalId,
};
use milena_engine::types::{Monotonic, Now, ProducerId, Timestamp, Waiter};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::batch::Codec;
use milena_protocol::{DecodeError, EncodeError, Encoder, ErrorCode};
use milena_storage::replica::Replicas;

use super::machine::{EventNames, Machine};
use super::{Coordinator, CoordinatorError, Shard, TRANSACTIONS_TOPIC};

impl Coordinator {
    /// Decides a producer's request and waits until the result is committed.
    ///
    /// While the previous transaction is completing, the request waits here for a short time. A client that is told to retry would
    /// back off for much longer than the markers take.
    pub async fn transact(&self, replicas: &Replicas, id: &str, operation: Operation) -> Result<Identity, ErrorCode> {
        let shard = self.transaction_shard(&replicas.node, id).map_err(code_of)?;
        let (id, mut fresh_id, mut deadline) = (TransactionalId::from(id), None, None);
        loop {
            // Created first, so that a completion during the decision is not missed.
            let completed = shard.submitted.notified();
            let request = |waiter| Request::Producer { waiter, id: Arc::clone(&id), operation: operation.clone(), fresh_id };
            match shard.ask(replicas, request).await.map_err(code_of)? {
                Ok(identity) => return Ok(identity),
                Err(TransactionError::NeedsProducerId) => fresh_id = Some(fresh_producer_id(&replicas.node).await?),
                Err(TransactionError::Concurrent) => {
                    let until = *deadline.get_or_insert_with(|| replicas.node.monotonic() + retry_limit(&replicas.node));
                    tokio::select! {
                        biased;
                        () = completed, if replicas.node.monotonic() < until => {}
                        () = replicas.node.os.clock.sleep_until(until.0) => return Err(ErrorCode::ConcurrentTransactions),
                    }
                }
                Err(TransactionError::UnknownProducer | TransactionError::Fenced)
                    if awaits_import(&replicas.node, (&shard, &id), &operation) =>
                {
                    return Err(ErrorCode::CoordinatorLoadInProgress);
                }
                Err(error) => return Err(transaction_code(error)),
            }
        }
    }

    pub fn transaction_shard(&self, node: &NodeContext, id: &str) -> Result<Arc<Shard<TransactionShard>>, CoordinatorError> {
        self.transactions.find(node, id)
    }

    /// In partition order.
    pub fn transaction_shards(&self) -> Vec<Arc<Shard<TransactionShard>>> {
        self.transactions.all()
    }

    /// How many transactional IDs and ongoing transactions this broker coordinates.
    pub fn transaction_counts(&self) -> (usize, usize) {
        let shards = self.transactions.all();
        let counts = shards.iter().filter_map(|shard| shard.with_machine(|machine| (machine.id_count(), machine.ongoing_count())));
        counts.fold((0, 0), |sum, counts| (sum.0 + counts.0, sum.1 + counts.1))
    }
}

/// Whether the producer may come from the source of a link, whose promotion will import its state. It retries until then.
fn awaits_import(node: &NodeContext, (shard, id): (&Shard<TransactionShard>, &str), operation: &Operation) -> bool {
    let (Operation::Add { producer, .. } | Operation::End { producer, .. } | Operation::Init { current: Some(producer), .. }) = operation
    else {
        return false;
    };
    let image = node.image();
    let is_foreign = |identity: Identity| !image.own_producer_ids().contains(&identity.id);
    image.has_unfinished_link()
        && match shard.with_machine(|machine| machine.get(id).map(|known| known.producer)).flatten() {
            Some(known) if known.id == producer.id => known.epoch < producer.epoch,
            known => is_foreign(*producer) && known.is_none_or(is_foreign),
        }
}

/// A producer ID that was never used before.
pub async fn fresh_producer_id(node: &NodeContext) -> Result<ProducerId, ErrorCode> {
    let ids = node.cluster.producer_ids().ok_or(ErrorCode::CoordinatorLoadInProgress)?;
    ids.next_from(node.image().lowest_unused_producer_id()).await.map_err(|error| Refusal::from(error).error)
}

/// The level of `transaction.version`.
pub(crate) fn feature_level(node: &NodeContext) -> i16 {
    node.image().feature_level("transaction.version")
}

/// How long a broker holds a request that it would otherwise answer with a retriable error.
pub(crate) fn retry_limit(node: &NodeContext) -> Duration {
    duration(node, options::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS)
}

pub(crate) fn duration(node: &NodeContext, key: Key<i32>) -> Duration {
    Duration::from_millis(node.config.settings.get(key).unsigned_abs().into())
}

pub(crate) fn code_of(error: CoordinatorError) -> ErrorCode {
    Refusal::from(error).error
}

pub(crate) fn transaction_code(error: TransactionError) -> ErrorCode {
    match error {
        TransactionError::InvalidTimeout { .. } => ErrorCode::InvalidTransactionTimeout,
        TransactionError::UnknownProducer => ErrorCode::InvalidProducerIdMapping,
        TransactionError::Fenced => ErrorCode::ProducerFenced,
        TransactionError::Concurrent => ErrorCode::ConcurrentTransactions,
        TransactionError::InvalidState => ErrorCode::InvalidTxnState,
        // `api/end_txn` chooses the code that the client recovers from.
        TransactionError::Aborted => ErrorCode::TransactionAbortable,
        // Kafka's code for a state that does not fit a batch.
        TransactionError::TooManyPartitions { .. } => ErrorCode::UnknownServerError,
        TransactionError::NeedsProducerId => ErrorCode::CoordinatorLoadInProgress,
    }
}

impl Machine for TransactionShard {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    const EVENTS: EventNames = EventNames {
        loaded: "transactions_loaded",
        not_loaded: "transactions_not_loaded",
        unknown_record: "unknown_transaction_record",
        decision_refused: "transaction_write_refused",
        lost: "transactions_reloading",
        panicked: "transaction_shard_panicked",
    };

    type Request = Request;
    type Reply = Reply;
    type Record = Record;
    type Decision = Decision;
    type Effect = Markers;

    fn new(node: &NodeContext) -> Self {
        Self::new(Options {
            max_timeout: node.config.transactions.max_timeout,
            timeout_check: duration(node, options::TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS),
            id_expiration: duration(node, options::TRANSACTIONAL_ID_EXPIRATION_MS),
            expiration_check: duration(node, options::TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS),
        })
    }

    fn codec(_: &NodeContext) -> Codec {
        Codec::None
    }

    fn load_buffer_bytes(node: &NodeContext) -> u64 {
        node.config.settings.get(options::TRANSACTION_STATE_LOG_LOAD_BUFFER_SIZE).unsigned_abs().into()
    }

    fn activate(&mut self, _: &NodeContext, now: Now) -> Decision {
        self.activate(now)
    }

    fn reconcile(&self, _: &NodeContext) -> Option<Request> {
        None
    }

    fn decide(&mut self, replicas: &Replicas, now: Now, request: Request) -> Decision {
        self.set_feature_level(feature_level(&replicas.node));
        self.decide(now, request)
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.next_deadline()
    }

    fn on_deadline(&mut self, node: &NodeContext, now: Now) -> Decision {
        self.set_feature_level(feature_level(node));
        self.on_deadline(now)
    }

    fn records(decision: &Decision) -> &[Record] {
        &decision.records
    }

    fn take_effects(decision: &mut Decision) -> Vec<Markers> {
        std::mem::take(&mut decision.markers)
    }

    fn apply(&mut self, node: &NodeContext, decision: Decision) -> Vec<(Waiter, Reply)> {
        if let Some(id) = &decision.timed_out {
            tracing::info!(transactional_id = ?id, "transaction_timed_out");
            node.metrics.transactions_timed_out.increment();
        }
        decision.records.into_iter().for_each(|record| self.replay(record));
        decision.replies
    }

    fn take_back(&mut self, now: Now, decision: Decision) -> Vec<Waiter> {
        if let Some(id) = &decision.timed_out {
            let hint = "check the in-sync replicas and max.message.bytes of __transaction_state";
            tracing::warn!(transactional_id = ?id, hint, "transaction_abort_not_written");
        }
        self.take_back(now, decision)
    }

    fn encode(record: &Record, out: &mut Encoder) -> Result<Encoded, EncodeError> {
        record.encode(out)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, DecodeError> {
        Record::decode(key, value)
    }

    fn replay(&mut self, record: Record, _: Written, _: Timestamp) {
        self.replay(record);
    }

    /// The topic has no transactional records.
    fn replay_end_of_transaction(&mut self, _: ProducerId, _: bool) {}
}
