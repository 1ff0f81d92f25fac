//! When the certificates and revocation lists of a listener expire.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::CertificateRevocationList;

use super::name::{describe, describe_name, parse};

const WARNING_SECONDS: i64 = 14 * 86_400;

/// The file that holds something with an expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Store {
    /// The listener's certificate and its chain.
    Key,
    Trust,
    RevocationLists,
}

/// The certificate or list that expires first in its store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    pub store: Store,
    /// The subject of the certificate or the issuer of the list, quoted for messages.
    pub name: String,
    /// Seconds since 1970.
    pub at: i64,
    /// When an operator should be warned, in seconds since 1970.
    pub warn_at: i64,
}

impl Store {
    /// The name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "keystore",
            Self::Trust => "truststore",
            Self::RevocationLists => "crl",
        }
    }
}

impl Expiry {
    pub(super) fn first_of(store: Store, certificates: &[CertificateDer<'_>]) -> Option<Self> {
        let ends = certificates.iter().filter_map(|der| Some((parse(der)?.validity().not_after.timestamp(), der)));
        let (at, der) = ends.min_by_key(|(at, _)| *at)?;
        Some(Self { store, name: describe(der), at, warn_at: at - WARNING_SECONDS })
    }

    /// Lists often last only days, so the warning waits for the last fifth of that time.
    pub(super) fn of_list(list: &CertificateRevocationList<'_>) -> Option<Self> {
        let at = list.next_update()?.timestamp();
        let warn_at = at - ((at - list.last_update().timestamp()) / 5).clamp(0, WARNING_SECONDS);
        Some(Self { store: Store::RevocationLists, name: describe_name(list.issuer()), at, warn_at })
    }
}
