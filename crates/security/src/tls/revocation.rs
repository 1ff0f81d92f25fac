//! Loads the certificate revocation lists of `milena.ssl.crl.location`: one in DER, or any number in PEM.

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::oid_registry::OID_X509_EXT_DELTA_CRL_INDICATOR;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use super::expiry::Expiry;
use super::name::describe_name;
use super::policy::is_strong_signature;
use super::x509::RevocationList;
use crate::{ConfigError, Options, ReadFile};

pub(super) const OPTION: &str = "milena.ssl.crl.location";

#[derive(Debug)]
pub(super) struct Revocations {
    pub(super) lists: Vec<RevocationList>,
    /// Of the list that is due first.
    pub(super) expiry: Option<Expiry>,
}

#[derive(Debug, thiserror::Error)]
enum ListError {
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
        let encoded: Vec<CertificateRevocationListDer<'_>> = match milena_config::decode_text(bytes) {
            Ok(text) if text.contains("-----BEGIN X509 CRL-----") => {
                CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().map_err(|_| ListError::Format)?
            }
            _ => vec![bytes.into()],
        };
        let (mut lists, mut expiries) = (Vec::new(), Vec::new());
        for der in &encoded {
            let (_, list) = CertificateRevocationList::from_der(der).map_err(|_| ListError::Format)?;
            if list.extensions().iter().any(|extension| extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR) {
                return Err(ListError::Delta(describe_name(list.issuer())));
            }
            if !is_strong_signature(&list.signature_algorithm) {
                return Err(ListError::WeakSignature(describe_name(list.issuer())));
            }
            lists.push(RevocationList::parse(der).ok_or(ListError::Format)?);
            expiries.extend(Expiry::of_list(&list));
        }
        if lists.is_empty() {
            Err(ListError::Format)
        } else {
            Ok(Self { lists, expiry: expiries.into_iter().min_by_key(|expiry| expiry.at) })
        }
    }
}
