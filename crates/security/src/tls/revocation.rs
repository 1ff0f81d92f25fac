//! Loads the certificate revocation lists of `milena.ssl.crl.location`: one in DER, or any number in PEM.

use std::collections::BTreeMap;
use std::sync::Mutex;

use milena_support::lock;
use x509_parser::oid_registry::OID_X509_EXT_DELTA_CRL_INDICATOR;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use super::expiry::Expiry;
use super::name::describe_name;
use super::policy::is_strong_signature;
use super::x509::{Certificate, RevocationList};
use crate::{ConfigError, Options, ReadFile};

pub(super) const OPTION: &str = "milena.ssl.crl.location";
/// In DER. Path validation hashes a list in every handshake that uses it, on a network thread.
const MAX_LIST_BYTES: usize = 1 << 20;
const MAX_CACHED_ISSUERS: usize = 16;

#[derive(Debug)]
pub(super) struct Revocations {
    pub(super) lists: Vec<List>,
    /// Of the list that is due first.
    pub(super) expiry: Option<Expiry>,
}

#[derive(Debug)]
pub(super) struct List {
    pub(super) parsed: RevocationList,
    /// Whether an issuer has signed the list, by the encoding of its certificate.
    pub(super) verdicts: Mutex<BTreeMap<Vec<u8>, bool>>,
}

impl List {
    /// Checks the issuer's name and the signature.
    pub(super) fn is_signed_by(&self, issuer: &Certificate) -> bool {
        if !self.parsed.names_as_issuer(issuer) {
            return false;
        }
        let verdicts = || lock(&self.verdicts);
        if let Some(verdict) = verdicts().get(issuer.der.as_ref()) {
            return *verdict;
        }
        let (verdict, mut verdicts) = (self.parsed.is_signed_by(issuer), verdicts());
        if verdicts.len() < MAX_CACHED_ISSUERS {
            verdicts.insert(issuer.der.to_vec(), verdict);
        }
        verdict
    }
}

#[derive(Debug, thiserror::Error)]
enum ListError {
    #[error("a list has {0} bytes in DER, and the limit is {MAX_LIST_BYTES}; remove the entries of expired certificates")]
    TooLarge(usize),
    #[error("expected one revocation list in DER, or `X509 CRL` blocks in PEM")]
    Format,
    #[error("the list of {0} is a delta list, which is not supported; use a complete list")]
    Delta(String),
    #[error("the list of {0} is signed with SHA-1, MD5 or an unsupported algorithm")]
    WeakSignature(String),
}

impl Revocations {
    /// `None` if the option is not set. Signatures and dates are checked when a list is used.
    pub(super) fn load(options: &Options, read: ReadFile<'_>) -> Result<Option<Self>, ConfigError> {
        options.file(OPTION, read)?.map(|bytes| Self::parse(&bytes)).transpose().map_err(|error| ConfigError::new(OPTION, error))
    }

    fn parse(bytes: &[u8]) -> Result<Self, ListError> {
        let mut encoded = super::stores::pem_contents(bytes, "X509 CRL").ok_or(ListError::Format)?;
        if encoded.is_empty() {
            encoded.push(bytes.to_vec());
        }
        let (mut lists, mut expiries) = (Vec::new(), Vec::new());
        for der in &encoded {
            if der.len() > MAX_LIST_BYTES {
                return Err(ListError::TooLarge(der.len()));
            }
            let (_, list) = CertificateRevocationList::from_der(der).map_err(|_| ListError::Format)?;
            if list.extensions().iter().any(|extension| extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR) {
                return Err(ListError::Delta(describe_name(list.issuer())));
            }
            if !is_strong_signature(&list.signature_algorithm) {
                return Err(ListError::WeakSignature(describe_name(list.issuer())));
            }
            lists.push(List { parsed: RevocationList::parse(der).ok_or(ListError::Format)?, verdicts: Mutex::default() });
            expiries.extend(Expiry::of_list(&list));
        }
        if lists.is_empty() {
            Err(ListError::Format)
        } else {
            Ok(Self { lists, expiry: expiries.into_iter().min_by_key(|expiry| expiry.at) })
        }
    }
}
