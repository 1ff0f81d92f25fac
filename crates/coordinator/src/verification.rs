//! The coordinator's confirmation that partitions belong to a transaction, which a leader needs before the first batch (KIP-890).
//!
//! Under v1 the producer has added the partitions, and the leader only checks. Under v2 the leader adds them.
//!
//! Source: semantics rules 61, 127, 128.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_config::broker as options;
use milena_control::cluster::NodeContext;
use milena_engine::log::transactions::{Verification, VerificationGuard};
use milena_engine::planted::Planted;
use milena_engine::transaction::{Identity, Operation, Partitions, Protocol};
use milena_engine::types::PartitionIndex;
use milena_protocol::ErrorCode;
use milena_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use milena_protocol::messages::add_partitions_to_txn_response::{AddPartitionsToTxnResponse, AddPartitionsToTxnResult};
use milena_storage::replica::Replicas;
use milena_support::CollectByInsert;

use super::batcher::Call;
use super::transactions::{code_of, duration, feature_level, retry_limit, transaction_code};
use super::{Coordinator, TRANSACTIONS_TOPIC, partition_of};

/// One transaction's part of AddPartitionsToTxn.
#[derive(Debug, Clone)]
pub struct Enlistment {
    pub id: String,
    pub producer: Identity,
    pub partitions: Partitions,
    pub verify_only: bool,
}

/// The result of each partition of an [`Enlistment`].
#[derive(Debug, Clone)]
pub struct Enlisted {
    exceptions: BTreeMap<Arc<str>, BTreeMap<PartitionIndex, ErrorCode>>,
    others: ErrorCode,
}

impl Enlisted {
    pub(crate) fn all(code: ErrorCode) -> Self {
        Self { exceptions: BTreeMap::new(), others: code }
    }

    fn except(partitions: Partitions, code: ErrorCode, others: ErrorCode) -> Self {
        let codes =
            partitions.into_iter().map(|(topic, indexes)| (topic, indexes.into_iter().map(|index| (index, code)).collect_by_insert()));
        Self { exceptions: codes.collect_by_insert(), others }
    }

    pub fn code(&self, topic: &str, index: PartitionIndex) -> ErrorCode {
        self.exceptions.get(topic).and_then(|codes| codes.get(&index)).copied().unwrap_or(self.others)
    }

    /// The result of the partitions that have none of their own.
    pub fn common_code(&self) -> ErrorCode {
        self.others
    }

    fn is_temporary(&self) -> bool {
        self.exceptions.values().flat_map(BTreeMap::values).chain([&self.others]).any(|code| is_temporary(*code))
    }
}

/// Whether a verification that failed with `code` may succeed when it is repeated.
pub fn is_temporary(code: ErrorCode) -> bool {
    code.retriable() || code == ErrorCode::OperationNotAttempted
}

/// Whether leaders ask the coordinator before a producer of `protocol` opens a transaction.
pub fn is_enabled(node: &NodeContext, protocol: Protocol) -> bool {
    let is_configured = || node.options.config().settings.get(options::TRANSACTION_PARTITION_VERIFICATION_ENABLE);
    protocol == Protocol::V2 || (is_configured() && !Planted::SkipVerification.is_on())
}

/// What a partition may rely on after a successful verification.
pub fn confirmed(node: &NodeContext, protocol: Protocol, guard: VerificationGuard) -> Verification {
    if protocol == Protocol::V2 && feature_level(node) >= 2 {
        Verification::ConfirmedFromZero(guard)
    } else {
        Verification::Confirmed(guard)
    }
}

impl Coordinator {
    /// Asks the transaction's coordinator, wherever it is. Temporary errors are retried for a short time.
    ///
    /// A coordinator below `min_epoch` is not asked: it has been deposed, and this broker's metadata is behind.
    pub async fn verify(&self, replicas: &Replicas, enlistment: Enlistment, min_epoch: i32) -> Enlisted {
        let started = replicas.node.monotonic();
        loop {
            let image = replicas.node.image();
            let topic = image.topic(TRANSACTIONS_TOPIC);
            let partition = topic.and_then(|topic| topic.partitions.get(&partition_of(topic, &enlistment.id)));
            let leader = partition.filter(|partition| partition.leader_epoch.get() >= min_epoch).and_then(|partition| partition.leader);
            drop(image);
            let enlisted = match leader {
                None => None,
                Some(leader) if leader == replicas.node.id() => Some(self.enlist(replicas, enlistment.clone()).await),
                Some(leader) => self.verification_requests.call(&replicas.node, leader, RemoteVerification(enlistment.clone())).await,
            };
            let enlisted = enlisted.unwrap_or_else(|| Enlisted::all(ErrorCode::CoordinatorNotAvailable));
            if !enlisted.is_temporary() {
                return enlisted;
            }
            let backoff = duration(&replicas.node, options::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MS);
            if replicas.node.monotonic() + backoff > started + retry_limit(&replicas.node) {
                return enlisted;
            }
            replicas.node.os.clock.sleep(backoff).await;
        }
    }

    /// Serves an enlistment as the coordinator. Either all partitions are added, or none.
    pub async fn enlist(&self, replicas: &Replicas, enlistment: Enlistment) -> Enlisted {
        let Enlistment { id, producer, partitions, verify_only } = enlistment;
        let unknown = unknown_partitions(&replicas.node, &partitions);
        if !unknown.is_empty() {
            return Enlisted::except(unknown, ErrorCode::UnknownTopicOrPartition, ErrorCode::OperationNotAttempted);
        }
        if id.is_empty() {
            return Enlisted::all(ErrorCode::InvalidRequest);
        }
        if !verify_only {
            return Enlisted::all(
                self.transact(replicas, &id, Operation::Add { producer, partitions }).await.err().unwrap_or(ErrorCode::None),
            );
        }
        let missing =
            async { self.transaction_shard(&replicas.node, &id)?.read(|machine| machine.verify(&id, producer, &partitions)).await };
        match missing.await {
            Ok(Ok(missing)) => Enlisted::except(missing, ErrorCode::TransactionAbortable, ErrorCode::None),
            Ok(Err(error)) => Enlisted::all(transaction_code(error)),
            Err(error) => Enlisted::all(code_of(error)),
        }
    }
}

fn unknown_partitions(node: &NodeContext, partitions: &Partitions) -> Partitions {
    let (image, mut unknown) = (node.image(), Partitions::new());
    for (topic, indexes) in partitions {
        for index in indexes.iter().filter(|index| image.partition(topic, **index).is_none()) {
            unknown.entry(Arc::clone(topic)).or_default().insert(*index);
        }
    }
    unknown
}

#[derive(Debug)]
pub(crate) struct RemoteVerification(Enlistment);

impl Call for RemoteVerification {
    type Request = AddPartitionsToTxnRequest;
    type Result = Enlisted;
    const VERSION: i16 = 5;

    /// Longer than the coordinator waits for its own write.
    fn timeout(node: &NodeContext) -> Duration {
        node.config.groups.offsets.commit_timeout + retry_limit(node) + Duration::from_secs(1)
    }

    fn request(calls: Vec<Self>) -> AddPartitionsToTxnRequest {
        let entry = |Self(Enlistment { id, producer, partitions, verify_only })| {
            let topics = partitions.into_iter().map(|(name, indexes)| AddPartitionsToTxnTopic {
                name: name.to_string(),
                partitions: indexes.into_iter().map(PartitionIndex::get).collect(),
                ..AddPartitionsToTxnTopic::default()
            });
            AddPartitionsToTxnTransaction {
                transactional_id: id,
                producer_id: producer.id.get(),
                producer_epoch: producer.epoch.get(),
                verify_only,
                topics: topics.collect(),
                ..AddPartitionsToTxnTransaction::default()
            }
        };
        AddPartitionsToTxnRequest { transactions: calls.into_iter().map(entry).collect(), ..AddPartitionsToTxnRequest::default() }
    }

    fn results(response: AddPartitionsToTxnResponse) -> Vec<Enlisted> {
        let of_transaction = |result: AddPartitionsToTxnResult| {
            let topics = result.topic_results.into_iter().map(|topic| {
                let code = |code| ErrorCode::from_i16(code).unwrap_or(ErrorCode::UnknownServerError);
                let codes = topic.results_by_partition.iter().map(|it| (PartitionIndex(it.partition_index), code(it.partition_error_code)));
                (Arc::from(topic.name.as_str()), codes.collect_by_insert())
            });
            // Not temporary, because every requested partition is listed.
            Enlisted { exceptions: topics.collect_by_insert(), others: ErrorCode::UnknownServerError }
        };
        if response.error_code != 0 {
            tracing::warn!(error_code = response.error_code, "transaction_verification_refused");
        }
        response.results_by_transaction.into_iter().map(of_transaction).collect()
    }
}
