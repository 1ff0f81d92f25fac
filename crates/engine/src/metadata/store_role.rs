//! Records a cluster's role in its object store (`tier/owner`).
//!
//! The role is stored as options of a broker resource whose name is no node ID, which clients can neither describe nor alter.

use serde::{Deserialize, Serialize};

use crate::metadata::gates::OWNER_EPOCHS;
use crate::metadata::{ConfigKind, ConfigResource, Image, Metadata, Record, Reply};
use crate::tier::owner::{ClaimId, StoreRole};

const TOKEN: &str = "token";
const CLAIM: &str = "claim";
const REHEARSAL: &str = "rehearsal";
const UNFINISHED: &str = "restore.unfinished";

/// A change of the [`StoreRole`]. Repeating one changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreChange {
    /// Gives the cluster `token`, unless it has one.
    Prepare {
        token: u64,
    },
    /// Gives the cluster `token` in place of any other.
    Renew {
        token: u64,
    },
    /// Records a claim, unless one with the same or a later epoch is recorded.
    Confirm(ClaimId),
    /// Makes the cluster a rehearsal of the records in `owner_epoch`, unless it is one.
    Rehearse {
        owner_epoch: u64,
    },
    MarkRestore {
        is_unfinished: bool,
    },
}

/// Why the role was not changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StoreChangeError {
    #[error("this cluster is a rehearsal, and can never write to the store; restore into a new cluster")]
    Rehearsal,
    #[error("this cluster has written to an object store of its own; rehearse on a new cluster")]
    HasClaimed,
}

fn resource() -> ConfigResource {
    ConfigResource { kind: ConfigKind::Broker, name: "object-store".to_owned() }
}

impl Image {
    /// What the cluster has recorded about its object store.
    pub fn store_role(&self) -> StoreRole {
        let Some(values) = self.configs(&resource()) else { return StoreRole::default() };
        let claim = |text: &String| {
            let (epoch, nonce) = text.split_once(':')?;
            Some(ClaimId { epoch: epoch.parse().ok()?, nonce: nonce.parse().ok()? })
        };
        StoreRole {
            token: values.get(TOKEN).and_then(|token| token.parse().ok()),
            claim: values.get(CLAIM).and_then(claim),
            is_rehearsal: values.contains_key(REHEARSAL),
            rehearsed_epoch: values.get(REHEARSAL).and_then(|epoch| epoch.parse().ok()).unwrap_or(0),
            is_restore_unfinished: values.contains_key(UNFINISHED),
        }
    }
}

impl Metadata {
    pub(super) fn change_store_role(&self, change: StoreChange) -> (Vec<Record>, Reply) {
        match self.store_role_records(change) {
            Ok(records) => (records, Reply::Store(Ok(()))),
            Err(error) => (Vec::new(), Reply::Store(Err(error))),
        }
    }

    fn store_role_records(&self, change: StoreChange) -> Result<Vec<Record>, StoreChangeError> {
        let role = self.image.store_role();
        let set = |name: &str, value: Option<String>| Some(Record::Config { resource: resource(), name: name.to_owned(), value });
        let record = match change {
            StoreChange::Prepare { .. } | StoreChange::Renew { .. } | StoreChange::Confirm(_) if role.is_rehearsal => {
                return Err(StoreChangeError::Rehearsal);
            }
            StoreChange::Rehearse { .. } if role.claim.is_some() => return Err(StoreChangeError::HasClaimed),
            StoreChange::Prepare { .. } if role.token.is_some() => None,
            StoreChange::Prepare { token } | StoreChange::Renew { token } => set(TOKEN, Some(token.to_string())),
            StoreChange::Confirm(claim) if role.claim.is_some_and(|recorded| recorded.epoch >= claim.epoch) => None,
            StoreChange::Confirm(claim) => set(CLAIM, Some(format!("{}:{}", claim.epoch, claim.nonce))),
            StoreChange::Rehearse { .. } if role.is_rehearsal => None,
            StoreChange::Rehearse { owner_epoch } => set(REHEARSAL, Some(owner_epoch.to_string())),
            StoreChange::MarkRestore { is_unfinished } if is_unfinished == role.is_restore_unfinished => return Ok(Vec::new()),
            StoreChange::MarkRestore { is_unfinished } => set(UNFINISHED, is_unfinished.then(|| "true".to_owned())),
        };
        let level = self.image.level_record(OWNER_EPOCHS);
        Ok(level.into_iter().chain(record).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Request;
    use crate::metadata::brokers::tests::{step, with_brokers};

    fn change(metadata: &mut Metadata, change: StoreChange) -> Result<StoreRole, StoreChangeError> {
        let Reply::Store(result) = step(metadata, Request::Store(change)).replies.remove(0).1 else { panic!() };
        result.map(|()| metadata.image().store_role())
    }

    #[test]
    fn the_first_token_and_the_first_claim_of_an_epoch_stay() {
        let mut metadata = with_brokers(&[1]);
        for token in [7, 8] {
            assert_eq!(change(&mut metadata, StoreChange::Prepare { token }).unwrap().token, Some(7));
        }
        for (epoch, nonce, expected) in [(2, 1, 1), (2, 2, 1), (1, 3, 1), (3, 4, 4)] {
            let role = change(&mut metadata, StoreChange::Confirm(ClaimId { epoch, nonce })).unwrap();
            assert_eq!(role.claim.unwrap().nonce, expected);
        }
        assert_eq!(change(&mut metadata, StoreChange::Rehearse { owner_epoch: 1 }), Err(StoreChangeError::HasClaimed));
    }

    #[test]
    fn a_rehearsal_never_becomes_an_owner() {
        let mut metadata = with_brokers(&[1]);
        assert!(change(&mut metadata, StoreChange::Rehearse { owner_epoch: 1 }).unwrap().is_rehearsal);
        for refused in [StoreChange::Prepare { token: 7 }, StoreChange::Confirm(ClaimId { epoch: 1, nonce: 1 })] {
            assert_eq!(change(&mut metadata, refused), Err(StoreChangeError::Rehearsal));
        }
    }
}
