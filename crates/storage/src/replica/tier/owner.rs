//! Reads and writes the claim on the prefix. `engine/tier/owner` has the rules.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use milena_engine::metadata::{StoreChange, StoreChangeError};
use milena_engine::tier::names;
use milena_engine::tier::owner::{Claim, Stamp, Standing, StoreRole, standing};
use milena_engine::tier::report::OwnerWatch;
use milena_engine::types::Monotonic;
use milena_os::store::StoreError;

use super::{Tier, TierError};

/// How long a broker relies on its cluster's claim for anything but a commit, a deletion or an eviction.
const CLAIM_LASTS: Duration = Duration::from_secs(60);
/// How long a failed check answers further callers.
const FAILURE_LASTS: Duration = Duration::from_secs(1);
/// How long this broker's metadata may take to show the token in a claim that another broker has just written.
const METADATA_LAG: Duration = Duration::from_millis(300);
/// The first claim takes four steps, and other brokers may cause some to be repeated.
const STEPS_MAX: usize = 8;
const CLAIMS_KEPT: usize = 10;

/// The cluster's right to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub(crate) epoch: u64,
    /// See [`Claim::manifest_epoch`].
    pub(crate) manifest_epoch: u64,
    /// See [`Stamp::reclaimed_in`].
    pub(crate) reclaimed_in: u64,
}

/// What this broker knows about the claim.
#[derive(Debug, Default)]
pub(crate) struct Ownership {
    checked: tokio::sync::Mutex<Option<Checked>>,
    /// The number of checks that have begun.
    checks: AtomicU64,
    /// The store has refused to replace an object in a conditional write.
    is_conditional: AtomicBool,
    is_unstamped: AtomicBool,
    /// The highest owner epoch in any object that this broker has read.
    highest_epoch: AtomicU64,
    /// The broker hosts records that are only in the store, so an empty store is the wrong one.
    needs_objects: AtomicBool,
    /// The owner epoch in which this process has written a report, and the one in which it has found that a copy of it does so too.
    pub(super) reported_in: AtomicU64,
    pub(super) twin_in: AtomicU64,
    pub(super) watch: Mutex<OwnerWatch>,
    pub(super) earlier_report: Mutex<super::reports::EarlierReport>,
}

#[derive(Debug)]
struct Checked {
    sequence: u64,
    at: Monotonic,
    role: StoreRole,
    result: Result<Owner, TierError>,
}

impl Ownership {
    /// Whether the cluster owns the prefix by a claim in the format of release 0.3.0.
    pub(super) fn is_unstamped(&self) -> bool {
        self.is_unstamped.load(Ordering::Relaxed)
    }

    pub(super) fn on_epoch_seen(&self, epoch: u64) {
        self.highest_epoch.fetch_max(epoch, Ordering::Relaxed);
    }

    pub(crate) fn set_needs_objects(&self, needs_objects: bool) {
        self.needs_objects.store(needs_objects, Ordering::Relaxed);
    }
}

impl Tier {
    /// Fails unless the prefix belongs to this cluster, and claims one that has no owner. The result may be a minute old.
    pub async fn check_owner(&self) -> Result<Owner, TierError> {
        self.owner_after(0).await
    }

    /// As [`Tier::check_owner`], from a request that is sent after this call (T7). Concurrent callers share that request.
    pub(crate) async fn recheck_owner(&self) -> Result<Owner, TierError> {
        self.owner_after(self.ownership.checks.load(Ordering::Acquire)).await
    }

    /// Fails unless the cluster still is `owner`.
    pub(crate) async fn confirm_owner(&self, owner: Owner) -> Result<(), TierError> {
        if self.recheck_owner().await? == owner { Ok(()) } else { Err(TierError::Changed) }
    }

    /// Fails unless this cluster may continue the records in the store. `None` for a rehearsal.
    pub(crate) async fn check_reader(&self) -> Result<Option<Owner>, TierError> {
        match self.check_owner().await {
            Err(TierError::Rehearsal) => Ok(None),
            result => result.map(Some),
        }
    }

    async fn owner_after(&self, sequence: u64) -> Result<Owner, TierError> {
        let mut checked = self.ownership.checked.lock().await;
        let role = self.node.image().store_role();
        if role.is_rehearsal {
            self.store.forbid_writes();
            return Err(TierError::Rehearsal);
        }
        if let Some(known) = checked.as_ref().filter(|known| known.role == role) {
            let age = self.node.monotonic() - known.at;
            if if known.result.is_ok() { age < CLAIM_LASTS && known.sequence > sequence } else { age < FAILURE_LASTS } {
                return known.result.clone();
            }
        }
        let sequence = self.ownership.checks.fetch_add(1, Ordering::AcqRel) + 1;
        let result = Box::pin(self.establish()).await;
        self.ownership.is_unstamped.store(result.as_ref().is_ok_and(|owner| owner.manifest_epoch == 0), Ordering::Relaxed);
        *checked = Some(Checked { sequence, at: self.node.monotonic(), role, result: result.clone() });
        result
    }

    /// Takes the steps that are missing for this cluster to own a prefix that no other cluster has claimed.
    async fn establish(&self) -> Result<Owner, TierError> {
        for step in 0..STEPS_MAX {
            let role = self.node.image().store_role();
            let claim = self.read_claim().await?;
            let other_id = || claim.as_ref().map(|claim| claim.cluster_id.escape_debug().to_string()).unwrap_or_default();
            let other_store = || TierError::OtherStore(self.store.full_name(names::OWNER));
            match (standing(&self.node.cluster.id, role, claim.as_ref()), &claim) {
                _ if role != self.node.image().store_role() => {}
                (Standing::Owner, Some(claim)) => {
                    self.prove_conditional_writes(claim).await?;
                    let owner = Owner { epoch: claim.epoch, manifest_epoch: claim.manifest_epoch(), reclaimed_in: claim.reclaimed_in() };
                    return self.check_for_twin(owner).await.map(|()| owner);
                }
                (Standing::Unclaimed, _) if self.ownership.needs_objects.load(Ordering::Relaxed) => return Err(other_store()),
                (Standing::Unclaimed, _) => self.claim_unused(role).await?,
                (Standing::Unconfirmed(id), _) => self.change_role(StoreChange::Confirm(id)).await?.map_err(refused)?,
                (Standing::Foreign, Some(claim)) if step == 0 && role.token.is_none() && claim.cluster_id == self.node.cluster.id => {
                    self.node.os.clock.sleep(METADATA_LAG).await;
                }
                (Standing::Foreign, _) => return Err(TierError::Foreign(other_id())),
                (Standing::Fenced, _) => return Err(TierError::TakenOver(other_id())),
                (Standing::Rehearsal, _) => return Err(TierError::Rehearsal),
                (Standing::OtherStore | Standing::Owner, _) => return Err(other_store()),
            }
        }
        Err(TierError::Changed)
    }

    /// Takes one step towards the first claim.
    async fn claim_unused(&self, role: StoreRole) -> Result<(), TierError> {
        let Some(token) = role.token else {
            return self.change_role(StoreChange::Prepare { token: self.node.os.entropy.next_u64() }).await?.map_err(refused);
        };
        // Such a prefix has lost its claims, and may hold another cluster's records.
        if !self.store.list(names::METADATA).await?.is_empty() && self.latest_number(names::OWNER).await? == 0 {
            let why =
                "it has backups but no claim; run `milena cluster restore`, or `milena cluster tier claim` if they are this cluster's";
            return Err(TierError::Claim(why.to_owned()));
        }
        match self.write_claim(1, token, 0).await {
            Err(TierError::Changed) => Ok(()),
            written => written,
        }
    }

    /// Makes this cluster the owner, unless another one has claimed the prefix since claim `number` was read.
    ///
    /// With `reclaims`, the cluster's own records take precedence over the stored ones.
    pub(crate) async fn take_over(&self, number: u64, reclaims: bool) -> Result<Owner, TierError> {
        self.change_role(StoreChange::Renew { token: self.node.os.entropy.next_u64() }).await?.map_err(refused)?;
        let reclaimed_in = match self.read_claim().await {
            Ok(Some(claim)) if claim.epoch == number => self.prove_conditional_writes(&claim).await.map(|()| claim.reclaimed_in())?,
            Ok(Some(_)) => return Err(TierError::Changed),
            Ok(None) | Err(TierError::Corrupt(_)) => 0,
            Err(error) => return Err(error),
        };
        let role = self.node.image().store_role();
        // The claims may be lost while manifests with their epochs remain.
        let earlier = number.max(role.claim.map_or(0, |claim| claim.epoch)).max(self.ownership.highest_epoch.load(Ordering::Relaxed));
        self.write_claim(earlier + 1, role.token.ok_or(TierError::Changed)?, if reclaims { earlier + 1 } else { reclaimed_in }).await?;
        self.ownership.checked.lock().await.take();
        let owner = self.recheck_owner().await?;
        tracing::warn!(owner_epoch = owner.epoch, "store_taken_over");
        Ok(owner)
    }

    /// Returns when this broker's metadata has the change. Fails if the controller's decision is unknown.
    pub(crate) async fn change_role(&self, change: StoreChange) -> Result<Result<(), StoreChangeError>, TierError> {
        match self.node.cluster.call_extension(change).await {
            Ok(result) => Ok(result),
            Err(error) if error.is_temporary() => Err(TierError::Changed),
            Err(error) => Err(TierError::Claim(error.to_string())),
        }
    }

    async fn write_claim(&self, epoch: u64, token: u64, reclaimed_in: u64) -> Result<(), TierError> {
        let stamp = Some(Stamp { token, nonce: self.node.os.entropy.next_u64(), reclaimed_in });
        let claim = Claim { epoch, cluster_id: self.node.cluster.id.clone(), stamp };
        self.append(names::OWNER, epoch, claim.to_bytes().into(), CLAIMS_KEPT).await
    }

    /// The latest claim.
    pub(crate) async fn read_claim(&self) -> Result<Option<Claim>, TierError> {
        let epoch = self.latest_number(names::OWNER).await?;
        if epoch == 0 {
            return Ok(None);
        }
        let corrupt = || TierError::Corrupt(self.store.full_name(&names::numbered(names::OWNER, epoch)));
        Claim::parse(epoch, &self.read_numbered(names::OWNER, epoch).await?).map(Some).ok_or_else(corrupt)
    }

    /// Creates `claim` again, once in each process. A store that ignores the condition replaces it by the same bytes.
    async fn prove_conditional_writes(&self, claim: &Claim) -> Result<(), TierError> {
        if !self.ownership.is_conditional.load(Ordering::Relaxed) {
            match self.store.create(&names::numbered(names::OWNER, claim.epoch), claim.to_bytes().into()).await {
                Err(StoreError::Exists(_)) => self.ownership.is_conditional.store(true, Ordering::Relaxed),
                Err(error) => return Err(error.into()),
                Ok(()) => return Err(TierError::Unconditional),
            }
        }
        Ok(())
    }
}

fn refused(error: StoreChangeError) -> TierError {
    TierError::Claim(error.to_string())
}
