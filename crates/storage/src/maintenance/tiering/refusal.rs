//! The error of the commands that describe, claim or restore a store.

use milena_reports::storage::OwnerState;

use crate::replica::tier::TierError;

/// Why a restore or a claim has stopped.
#[derive(Debug)]
pub enum Refused {
    /// The owner of the prefix runs, or may.
    Owner(OwnerState),
    /// A request to the store has failed, and may succeed later.
    Store(String),
    Because(String),
}

impl Refused {
    /// The message for the operator.
    pub fn message(&self) -> String {
        let remedy = "Stop it, or use --rehearse to leave it alone. --fence-live-owner takes the prefix from it, which stops its uploads";
        match self {
            Self::Owner(OwnerState::Running) => format!("the cluster that owns the store's prefix is running. {remedy}"),
            Self::Owner(_) => "it is not known yet whether the cluster that owns the store's prefix has stopped; try again".to_owned(),
            Self::Store(message) | Self::Because(message) => message.clone(),
        }
    }
}

impl From<String> for Refused {
    fn from(message: String) -> Self {
        Self::Because(message)
    }
}

impl From<TierError> for Refused {
    fn from(error: TierError) -> Self {
        match error {
            TierError::Changed => Self::Because("the controller or the store changed meanwhile; run the command again".to_owned()),
            TierError::Store(milena_os::store::StoreError::Failed(_)) => Self::Store(error.to_string()),
            error => Self::Because(error.to_string()),
        }
    }
}
