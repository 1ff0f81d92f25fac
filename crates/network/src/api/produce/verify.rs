//! The step before a transactional Produce begins: the coordinator confirms each partition whose transaction the request would open.
//!
//! The connection begins no later request meanwhile, which keeps the producer's batches in order. Requests that continue open
//! transactions do not wait, and a request without a transactional ID costs one comparison.
//!
//! Source: KIP-890; semantics rules 61, 128.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use milena_coordinator::verification::{self, Enlistment, is_temporary};
use milena_engine::log::transactions::{Verification, VerificationGuard};
use milena_engine::transaction::{Identity, Partitions, Protocol};
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::batch::BatchHeader;
use milena_protocol::messages::produce_request::ProduceRequestView;
use milena_requests::api::access::{Caller, Operation};
use milena_requests::api::context::Broker;
use milena_requests::api::errors::transaction::of_verification;
use milena_requests::api::limits;
use milena_storage::replica::partition::Partition;
use milena_support::CollectByInsert;

/// The verification state of one connection.
#[derive(Debug, Default)]
pub(crate) struct Verifier {
    /// For the next Produce request.
    ready: Option<Verified>,
}

/// What a request needs confirmed.
#[derive(Debug)]
pub(crate) struct Plan {
    transactional_id: String,
    producer: Identity,
    version: i16,
    batches: Vec<FirstBatch>,
}

/// A batch that would open the transaction in its partition.
#[derive(Debug)]
struct FirstBatch {
    partition: Arc<Partition>,
    guard: VerificationGuard,
}

/// The results for one request.
#[derive(Debug, Default)]
pub(crate) struct Verified(BTreeMap<(TopicId, PartitionIndex, Identity), Result<Verification, Refusal>>);

impl Verified {
    pub(super) fn of(&self, partition: &Partition, header: &BatchHeader) -> Result<Verification, Refusal> {
        let producer = Identity::from_wire(header.producer_id, header.producer_epoch);
        self.0.get(&(partition.topic_id, partition.index, producer)).cloned().unwrap_or(Ok(Verification::None))
    }
}

impl Verifier {
    /// What to pass to [`Verifier::verify`] before the request can begin. What is malformed or denied needs nothing: `begin` rejects it.
    pub(crate) fn plan(&self, broker: &Broker, caller: &mut Caller, peer: &SocketAddr, version: i16, body: &[u8]) -> Option<Box<Plan>> {
        let null_id: &[u8] = if version >= 9 { &[0] } else { &[0xff, 0xff] };
        if body.starts_with(null_id) || self.ready.is_some() {
            return None;
        }
        let request = ProduceRequestView::decode(&mut limits::cursor(&broker.node, body), version).ok()?;
        if !caller.allows_transactional_id(broker, peer, request.transactional_id?) {
            return None;
        }
        let (mut producer, mut batches) = (None, Vec::new());
        let hosted = broker.replicas.partitions.hosted();
        for topic in &request.topic_data {
            let found = if version >= 13 { hosted.by_id(TopicId(topic.topic_id.0)) } else { hosted.by_name(topic.name) };
            let found = found.filter(|topic| !topic.is_held);
            let Some(found) = found.filter(|found| !found.internal && caller.allows_topic(broker, peer, Operation::Write, found)) else {
                continue;
            };
            for data in &topic.partition_data {
                let header = data.records.and_then(|records| BatchHeader::parse(records).ok()).filter(BatchHeader::is_transactional);
                let (Some(header), Ok(partition)) = (header, found.led(PartitionIndex(data.index))) else { continue };
                let identity = Identity::from_wire(header.producer_id, header.producer_epoch);
                // A transactional ID has one producer. The batches of any other stay unverified.
                if let Some(guard) = partition.verification_guard(identity).filter(|_| *producer.get_or_insert(identity) == identity) {
                    batches.push(FirstBatch { partition: Arc::clone(partition), guard });
                }
            }
        }
        let producer = producer?;
        Some(Box::new(Plan { transactional_id: request.transactional_id?.to_owned(), producer, version, batches }))
    }

    pub(crate) async fn verify(&mut self, broker: &Broker, plan: Plan) {
        let Plan { transactional_id: id, producer, version, batches } = plan;
        let protocol = if version >= 12 { Protocol::V2 } else { Protocol::V1 };
        let key = |batch: &FirstBatch| (batch.partition.topic_id, batch.partition.index, producer);
        if !verification::is_enabled(&broker.node, protocol) {
            self.ready = Some(Verified(batches.iter().map(|batch| (key(batch), Ok(Verification::Disabled))).collect_by_insert()));
            return;
        }
        let mut partitions = Partitions::new();
        for FirstBatch { partition, .. } in &batches {
            partitions.entry(partition.topic.shared()).or_default().insert(partition.index);
        }
        let enlistment = Enlistment { id, producer, partitions, verify_only: protocol == Protocol::V1 };
        let min_epoch = batches.iter().map(|batch| batch.guard.coordinator_epoch()).max().unwrap_or(-1);
        let enlisted = broker.coordinator.verify(&broker.replicas, enlistment, min_epoch).await;
        let mut verified = Verified::default();
        for batch in &batches {
            let result = match enlisted.code(&batch.partition.topic, batch.partition.index) {
                ErrorCode::None => Ok(verification::confirmed(&broker.node, protocol, batch.guard)),
                code => Err(refusal(code, version)),
            };
            verified.0.insert(key(batch), result);
        }
        self.ready = Some(verified);
    }

    /// The results for the request that begins now.
    pub(crate) fn take(&mut self) -> Verified {
        self.ready.take().unwrap_or_default()
    }
}

fn refusal(code: ErrorCode, version: i16) -> Refusal {
    let error = match code {
        ErrorCode::ConcurrentTransactions if version >= 12 => code,
        // Clients retry this code on Produce, but not those of a coordinator.
        _ if is_temporary(code) => ErrorCode::NotEnoughReplicas,
        _ => of_verification(code, version >= 11),
    };
    Refusal::because(error, &format_args!("the transaction coordinator did not confirm the partition: {}", code.name()))
}
