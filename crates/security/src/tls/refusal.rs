//! Says in plain words why a certificate was refused, by this side or by the peer.
//!
//! rustls derives the alert for the peer from a `CertificateError`, whose specific variants cannot carry text. The verifier therefore
//! leaves its message in a thread-local slot. rustls calls the verifier synchronously, so [`explain`] finds it on the same thread.

use std::cell::RefCell;
use std::io;

use aws_lc_sys as ffi;
use rustls::{AlertDescription, CertificateError};
use x509_parser::time::ASN1Time;

use super::name::{describe, describe_name, parse};
use super::policy::has_path_length_without_ca;
use super::revocation::OPTION as CRL_OPTION;
use super::trust::{MAX_CHAIN_BYTES, MAX_CHAIN_LENGTH};
use super::x509::PathError;

thread_local! {
    static LAST: RefCell<Option<(CertificateError, String)>> = const { RefCell::new(None) };
}

/// What is wrong with one certificate. Each message continues a sentence whose subject is that certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum Reason {
    #[error("is malformed")]
    Malformed,
    #[error("comes in a chain of more than {MAX_CHAIN_LENGTH} certificates or {MAX_CHAIN_BYTES} bytes")]
    ChainTooLarge,
    #[error("was issued by {0}, which is neither in the trust store nor certified by a CA in it")]
    UnknownIssuer(String),
    #[error("names a serial number in its authority key identifier that its issuer {0} does not have, as after a renewal of that CA")]
    IssuerSerial(String),
    #[error("has a path length in its basic constraints, although it is not a CA")]
    PathLengthWithoutCa,
    #[error("is not a CA, so it may not issue certificates")]
    NotAuthority,
    #[error("may not issue certificates, because its key usage lacks keyCertSign")]
    NoCertificateSigning,
    #[error("has a signature that the key of its issuer {0} did not make")]
    Signature(String),
    #[error("expired on {0}")]
    Expired(ASN1Time),
    #[error("is not valid before {0}")]
    NotYetValid(ASN1Time),
    #[error("is signed with SHA-1, MD5 or an unsupported algorithm")]
    WeakSignature,
    #[error("has a key that is not RSA of 2048 to 8192 bits, ECDSA of 256 bits or more, or Ed25519")]
    WeakKey,
    #[error("may not sign a TLS handshake, because its key usage lacks digitalSignature")]
    NoDigitalSignature,
    #[error("is not for a TLS {0}, according to its extended key usage or Netscape certificate type")]
    Purpose(&'static str),
    #[error("has neither a subject nor critical alternative names")]
    Nameless,
    #[error("is not valid for name {host:?}; its alternative names are [{names}]")]
    Host { host: String, names: String },
    #[error("has a name that the name constraints of its CA do not allow")]
    NameConstraints,
    #[error("allows fewer CAs below it than the chain has")]
    PathLength,
    #[error("has a critical extension that is not supported")]
    CriticalExtension,
    #[error("is revoked")]
    Revoked,
    #[error("cannot be checked for revocation, because {CRL_OPTION} has no applicable list signed by its issuer {0}")]
    NoList(String),
    #[error("cannot be checked for revocation, because the list of its issuer {0} in {CRL_OPTION} has expired or is not valid yet")]
    StaleList(String),
    #[error("fails path validation: {0}")]
    Other(String),
}

/// A certificate of the peer's path, and what is wrong with it.
#[derive(Debug)]
pub(super) struct Refusal {
    subject: String,
    pub(super) reason: Reason,
}

impl Refusal {
    pub(super) fn new(der: &[u8], reason: Reason) -> Self {
        Self { subject: describe(der), reason }
    }

    /// The error for rustls. `leaf` is the peer's own certificate.
    pub(super) fn report(self, leaf: &[u8]) -> rustls::Error {
        let (Self { subject, reason }, leaf) = (self, describe(leaf));
        let message = match subject == leaf {
            true => format!("the certificate {leaf} {reason}"),
            false => format!("the certificate {leaf} depends on the certificate {subject}, which {reason}"),
        };
        let error = match reason {
            Reason::Malformed | Reason::ChainTooLarge | Reason::Nameless | Reason::NameConstraints | Reason::Other(_) => {
                CertificateError::BadEncoding
            }
            Reason::UnknownIssuer(_) | Reason::NotAuthority | Reason::NoCertificateSigning | Reason::PathLength | Reason::Signature(_) => {
                CertificateError::UnknownIssuer
            }
            Reason::IssuerSerial(_) => CertificateError::UnknownIssuer,
            Reason::PathLengthWithoutCa => CertificateError::BadEncoding,
            Reason::Expired(_) => CertificateError::Expired,
            Reason::NotYetValid(_) => CertificateError::NotValidYet,
            Reason::WeakSignature | Reason::WeakKey | Reason::NoDigitalSignature | Reason::Purpose(_) => CertificateError::InvalidPurpose,
            Reason::Host { .. } => CertificateError::NotValidForName,
            Reason::CriticalExtension => CertificateError::UnhandledCriticalExtension,
            Reason::Revoked => CertificateError::Revoked,
            Reason::NoList(_) => CertificateError::UnknownRevocationStatus,
            Reason::StaleList(_) => CertificateError::ExpiredRevocationList,
        };
        LAST.set(Some((error.clone(), message)));
        error.into()
    }
}

impl From<PathError<'_>> for Refusal {
    fn from(error: PathError<'_>) -> Self {
        let der = &error.certificate.der;
        let Some(certificate) = parse(der) else { return Self::new(der, Reason::Malformed) };
        let issuer = describe_name(certificate.issuer());
        let reason = match error.code {
            ffi::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT
            | ffi::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
            | ffi::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
            | ffi::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN => Reason::UnknownIssuer(issuer),
            ffi::X509_V_ERR_INVALID_EXTENSION if has_path_length_without_ca(&certificate) => Reason::PathLengthWithoutCa,
            ffi::X509_V_ERR_INVALID_CA => Reason::NotAuthority,
            ffi::X509_V_ERR_CERT_SIGNATURE_FAILURE => Reason::Signature(issuer),
            ffi::X509_V_ERR_CERT_HAS_EXPIRED => Reason::Expired(certificate.validity().not_after),
            ffi::X509_V_ERR_CERT_NOT_YET_VALID => Reason::NotYetValid(certificate.validity().not_before),
            ffi::X509_V_ERR_PERMITTED_VIOLATION | ffi::X509_V_ERR_EXCLUDED_VIOLATION => Reason::NameConstraints,
            ffi::X509_V_ERR_PATH_LENGTH_EXCEEDED => Reason::PathLength,
            ffi::X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION => Reason::CriticalExtension,
            ffi::X509_V_ERR_CERT_REVOKED => Reason::Revoked,
            ffi::X509_V_ERR_UNABLE_TO_GET_CRL | ffi::X509_V_ERR_DIFFERENT_CRL_SCOPE => Reason::NoList(issuer),
            ffi::X509_V_ERR_CRL_HAS_EXPIRED | ffi::X509_V_ERR_CRL_NOT_YET_VALID => Reason::StaleList(issuer),
            _ => Reason::Other(error.text()),
        };
        Self::new(der, reason)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Explained {
    message: String,
    error: rustls::Error,
}

/// Replaces the message of a refused certificate with [`explanation`]. Other errors are returned unchanged.
pub fn explain(error: io::Error) -> io::Error {
    match explanation(&error).zip(tls_error(&error).cloned()) {
        Some((message, inner)) => io::Error::new(error.kind(), Explained { message, error: inner }),
        None => error,
    }
}

/// Why a certificate was refused, if `error` says that one was. Call it on the thread of the handshake, before that runs another.
pub fn explanation(error: &io::Error) -> Option<String> {
    let alert = match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(error) => return LAST.take().filter(|(last, _)| last == error).map(|(_, message)| message),
        rustls::Error::AlertReceived(alert) => alert,
        _ => return None,
    };
    let reason = match alert {
        AlertDescription::CertificateRequired => {
            return Some(format!("the peer requires a certificate in the key store (alert {alert:?})"));
        }
        AlertDescription::UnknownCA => "it does not trust the issuer, or has no current revocation list of it",
        AlertDescription::CertificateExpired => "it has expired or is not valid yet",
        AlertDescription::CertificateRevoked => "it is revoked",
        AlertDescription::UnsupportedCertificate => "its key usage, key or signature algorithm is not acceptable",
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => "the peer's log has the reason",
        _ => return None,
    };
    Some(format!("the peer refused the certificate in the key store: {reason} (alert {alert:?})"))
}

pub(super) fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    let inner = error.get_ref()?;
    inner.downcast_ref().or_else(|| inner.downcast_ref::<Explained>().map(|explained| &explained.error))
}
