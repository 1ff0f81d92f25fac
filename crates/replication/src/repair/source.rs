//! Finds the batches of a hole on the other replicas.

use std::ops::Range;

use milena_engine::log::hole;
use milena_engine::log::lost_markers::is_original;
use milena_engine::replica::integrity::Outdated;
use milena_engine::types::Offset;
use milena_protocol::batch::{RawBatch, batches};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::peers::{Action, PeerResponse, Peers};
use milena_storage::replica::tier::{Policy, TierError};

use super::RepairError;

/// What belongs at the start of the requested offsets.
#[derive(Debug, Default)]
pub(super) struct Supply {
    /// Verified batches.
    pub(super) bytes: Vec<u8>,
    /// Nothing else belongs below this offset.
    pub(super) covers_to: Offset,
    /// No replica has these offsets, and an operator has given them up.
    pub(super) is_skipped: bool,
    /// The batches hold records and leave no offset out.
    is_dense: bool,
}

impl Supply {
    /// No batches below `covers_to`. `is_skipped` if there were some, which are given up.
    pub(super) fn nothing(covers_to: Offset, is_skipped: bool) -> Self {
        Self { covers_to, is_skipped, ..Self::default() }
    }
}

/// The replicas that can fill one partition's holes.
pub(super) struct Sources<'a> {
    replicas: &'a Replicas,
    partition: &'a Partition,
    peers: Peers,
}

impl<'a> Sources<'a> {
    pub(super) fn new(replicas: &'a Replicas, partition: &'a Partition) -> Self {
        Self { replicas, partition, peers: Peers::of(&replicas.node, partition) }
    }

    /// Fails unless some hole of `segment` can be filled at least in part, which saves scanning it in vain.
    pub(super) async fn check_any_hole(&mut self, segment: Offset) -> Result<(), RepairError> {
        let mut result = Ok(());
        for hole in self.partition.integrity(|it| it.holes().to_vec()).into_iter().filter(|hole| hole.segment == segment) {
            result = self.check(&hole.offsets).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Fails unless the first of `offsets` can be filled.
    pub(super) async fn check(&mut self, offsets: &Range<Offset>) -> Result<(), RepairError> {
        if offsets.is_empty() { Ok(()) } else { self.supply(offsets.clone()).await.map(drop) }
    }

    /// Covers at least the first of `wanted`, which ends where its hole does.
    pub(super) async fn supply(&mut self, wanted: Range<Offset>) -> Result<Supply, RepairError> {
        let (start, end, compacts) =
            self.partition.look(|log, _| (log.start(), log.end(), log.options().compact)).map_err(|_| RepairError::Changed)?;
        if start >= wanted.end {
            return Ok(Supply::nothing(wanted.end, false));
        }
        // The batch that contains the log start may begin below it.
        let from = wanted.start.max(start);
        // The epoch right after a hole is unreliable if compaction or the damage has hidden the batch that began it.
        let mut probes = vec![wanted.end.min(end.plus(-1)), end.plus(-1)];
        probes.dedup();
        let is_outdated = self.partition.integrity(|it| it.is_outdated());
        let (mut sparse, mut resumes_at, replicas) = (Vec::new(), wanted.end, self.peers.ids());
        let mut admitted = None;
        let questions: Vec<_> = replicas.iter().flat_map(|replica| probes.iter().map(|probe| (*replica, *probe))).collect();
        for (replica, probe) in questions {
            if admitted == Some(replica) {
                continue;
            }
            let action = Action::Read { offsets: from.get()..wanted.end.get(), probe: probe.get() };
            let Some(response) = self.peers.call(replica, action).await else { continue };
            self.replicas.node.metrics.repair_bytes.add(response.batches.len() as u64);
            resumes_at = response.resumes_at.map(Offset).filter(|at| *at > from).map_or(resumes_at, |at| at.min(resumes_at));
            if !is_outdated && wanted.start <= start && begins_below(&response.batches, wanted.start) {
                // The segment was recreated at the log start, and cannot hold the batch that contains it.
                let _ = self.partition.change_integrity(self.replicas, |integrity, _| integrity.on_outdated(Outdated::FirstSegmentLost));
                self.partition.announce_damage(self.replicas);
                return Err(RepairError::Changed);
            }
            match self.admit(&response, &wanted, (from, probe)) {
                Some(supply) if supply.is_dense => return Ok(supply),
                Some(supply) => {
                    sparse.push(supply);
                    admitted = Some(replica);
                }
                None => {
                    let PeerResponse { covers_to, witness_offset, witness_epoch, high_watermark, .. } = response;
                    let bytes = response.batches.len();
                    tracing::debug!(%replica, ?wanted, bytes, covers_to, witness_offset, witness_epoch, high_watermark, "repair_source_rejected");
                }
            }
        }
        let stored = self.supply_from_store(&wanted, from).await;
        if let Ok(Some(supply)) = stored {
            return Ok(supply);
        }
        // Without compaction, a gap on one replica may be damage that it has not noticed.
        let is_gap_real = compacts || self.partition.cleaned_to().is_some() || sparse.len() == replicas.len();
        // Records are not given up while the store may have them.
        let is_accepted = self.partition.integrity(|it| it.is_loss_accepted(&wanted)) && stored.is_ok();
        match sparse.into_iter().max_by_key(|supply| supply.bytes.len()) {
            Some(supply) if is_gap_real || is_accepted => Ok(supply),
            None if is_accepted => Ok(Supply::nothing(resumes_at, true)),
            Some(_) | None => Err(RepairError::NoSource(from)),
        }
    }

    /// The uploaded batches from `from` on. Fails if the store cannot tell at the moment.
    async fn supply_from_store(&self, wanted: &Range<Offset>, from: Offset) -> Result<Option<Supply>, TierError> {
        let (node, key) = (&self.replicas.node, self.partition.key());
        let is_uploaded = Policy::of_partition(node, self.partition).mode.kind().is_some();
        // The upload may have values whose tombstones have left the log since.
        let may_revive = self.partition.purged_to() > from;
        let Some(tier) = self.replicas.tier.as_ref().filter(|_| is_uploaded && !may_revive) else { return Ok(None) };
        let read = async {
            tier.check_owner().await?;
            let manifest = tier.load_manifest(key).await?;
            let end = self.partition.look(|log, _| manifest.agreed_end(log))?.min(wanted.end);
            if manifest.segment_at(from).is_none() || end <= from {
                return Ok(None);
            }
            let part = tier.read(key, from..end).await?;
            let bytes = part.rest(from);
            let covers_to = batches(&bytes).map_while(Result::ok).last().map(|last| Offset(last.last_offset()).plus(1));
            let covers_to = covers_to.filter(|_| hole::batches_within(&bytes, wanted).is_some());
            Ok(covers_to.map(|covers_to| Supply { bytes: bytes.to_vec(), covers_to, ..Supply::default() }))
        };
        match tier.in_time(read).await {
            Some(Err(error)) if TierError::is_final(&error) => Ok(None),
            Some(result) => result,
            None => Err(TierError::Changed),
        }
    }

    /// The part of a response that belongs to this replica's history. `None` if that does not reach beyond `from`.
    fn admit(&self, response: &PeerResponse, wanted: &Range<Offset>, (from, probe): (Offset, Offset)) -> Option<Supply> {
        let (witness, high_watermark) = (response.witness(), Offset(response.high_watermark));
        let holes = self.partition.integrity(|it| it.holes().to_vec());
        let shared_end = self.partition.look(|log, view| log.shared_end(&holes, view.high_watermark, probe, witness)).ok()?;
        // A leader's history has every committed record, even above its own high watermark, unless an election was unclean.
        let is_clean = self.replicas.node.image().unclean_epoch(self.partition.topic_id, self.partition.index).is_none();
        let leads = self.partition.is_leader() && is_clean && shared_end != Offset::NONE;
        let shared_end = if leads { shared_end.max(high_watermark) } else { shared_end };
        let limit = shared_end.min(Offset(response.covers_to)).min(wanted.end);
        let mut supply = Supply { covers_to: limit, is_dense: true, ..Supply::default() };
        let mut next = from;
        for batch in hole::batches_within(&response.batches, wanted)? {
            let (first, last) = (Offset(batch.first_field()), Offset(batch.last_offset()));
            if last >= limit {
                supply.covers_to = first.min(limit);
                break;
            }
            supply.is_dense &= first <= next && is_original(batch);
            supply.bytes.extend_from_slice(batch.bytes());
            next = last.plus(1);
        }
        supply.is_dense &= next == supply.covers_to;
        Some(supply).filter(|supply| supply.covers_to > from)
    }
}

fn begins_below(bytes: &[u8], offset: Offset) -> bool {
    batches(bytes).next().and_then(Result::ok).is_some_and(|batch| has_records(batch) && Offset(batch.first_field()) < offset)
}

fn has_records(batch: RawBatch<'_>) -> bool {
    batch.header().ok().is_none_or(|header| header.records_count > 0)
}
