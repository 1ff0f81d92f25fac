//! Decides whether a peer's certificate is trusted.
//!
//! webpki verifies chains. Java accepts three kinds of certificate that webpki does not, and Kafka installations commonly have them:
//! - One that is itself in the trust store, even if it is marked as a CA, as `openssl req -x509` marks it.
//! - One of X.509 version 1, as `openssl x509 -req` wrote it before OpenSSL 3.2. Its issuer must be in the trust store.
//! - A server certificate without DNS alternative names, whose common name is the host.
//!
//! The last two are refused if a CA has name constraints, which only webpki evaluates.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Version};

use super::name::parse;

type Signed = Result<HandshakeSignatureValid, Error>;

#[derive(Debug)]
pub(super) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    /// Those that may issue others. Otherwise the holder of a trusted client certificate could issue one with any name.
    issuers: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>, provider: &CryptoProvider) -> Self {
        let mut issuers = RootCertStore::empty();
        issuers.add_parsable_certificates(certificates.iter().filter(|der| parse(der).is_some_and(|parsed| may_issue(&parsed))).cloned());
        Self { certificates, issuers: Arc::new(issuers), algorithms: provider.signature_verification_algorithms }
    }

    /// `verify_chain` is called for every certificate that needs no exception.
    fn verify(&self, der: &CertificateDer<'_>, now: UnixTime, verify_chain: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        let certificate = parse(der).ok_or(CertificateError::BadEncoding)?;
        if !self.certificates.contains(der) {
            if certificate.version() != X509Version::V1 {
                return verify_chain();
            }
            if !self.certificates.iter().filter_map(|issuer| parse(issuer)).any(|issuer| self.has_issued(&issuer, &certificate)) {
                return Err(CertificateError::UnknownIssuer.into());
            }
        }
        match i64::try_from(now.as_secs()).unwrap_or(i64::MAX) {
            now if now < certificate.validity().not_before.timestamp() => Err(CertificateError::NotValidYet.into()),
            now if now > certificate.validity().not_after.timestamp() => Err(CertificateError::Expired.into()),
            _ => Ok(()),
        }
    }

    fn has_issued(&self, issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
        let (key, signature) = (&issuer.public_key().subject_public_key.data, &certificate.signature_value.data);
        issuer.subject() == certificate.issuer()
            && may_issue(issuer)
            && !has_name_constraints(issuer)
            && self
                .algorithms
                .all
                .iter()
                .any(|algorithm| algorithm.verify_signature(key, certificate.tbs_certificate.as_ref(), signature).is_ok())
    }

    fn verify_tls12(&self, message: &[u8], der: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Signed {
        let Some(certificate) = parse(der).filter(|certificate| certificate.version() == X509Version::V1) else {
            return crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
        };
        let key = &certificate.public_key().subject_public_key.data;
        let mut algorithms = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme).flat_map(|(_, all)| *all);
        let is_valid = algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok());
        if is_valid { Ok(HandshakeSignatureValid::assertion()) } else { Err(CertificateError::BadSignature.into()) }
    }

    fn verify_tls13(&self, message: &[u8], der: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Signed {
        let Some(certificate) = parse(der).filter(|certificate| certificate.version() == X509Version::V1) else {
            return crypto::verify_tls13_signature(message, der, signed, &self.algorithms);
        };
        let key = SubjectPublicKeyInfoDer::from(certificate.public_key().raw);
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

fn may_issue(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca() || certificate.version() == X509Version::V1 && certificate.subject() == certificate.issuer()
}

fn has_name_constraints(certificate: &X509Certificate<'_>) -> bool {
    !matches!(certificate.name_constraints(), Ok(None))
}

/// Verifies the certificates of servers.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) trust: Trust,
    pub(super) checks_host: bool,
}

impl ServerVerifier {
    fn has_common_name(&self, der: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>], name: &ServerName<'_>) -> bool {
        let (ServerName::DnsName(host), Some(certificate)) = (name, parse(der)) else { return false };
        let Ok(extension) = certificate.subject_alternative_name() else { return false };
        let has_dns_name =
            extension.is_some_and(|names| names.value.general_names.iter().any(|name| matches!(name, GeneralName::DNSName(_))));
        let common_name = certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok()).unwrap_or_default();
        let matches = match (common_name.strip_prefix("*."), host.as_ref().split_once('.')) {
            (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
            _ => common_name.eq_ignore_ascii_case(host.as_ref()),
        };
        let is_constrained = |der: &CertificateDer<'_>| parse(der).is_some_and(|issuer| has_name_constraints(&issuer));
        matches && !has_dns_name && !intermediates.iter().any(is_constrained) && !self.trust.certificates.iter().any(is_constrained)
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Trust { issuers, algorithms, .. } = &self.trust;
        let verify_chain =
            || verify_server_cert_signed_by_trust_anchor(&ParsedCertificate::try_from(der)?, issuers, intermediates, now, algorithms.all);
        self.trust.verify(der, now, verify_chain)?;
        if self.checks_host && !self.has_common_name(der, intermediates, name) {
            verify_server_name(&ParsedCertificate::try_from(der).map_err(|_| CertificateError::NotValidForName)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], der: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Signed {
        self.trust.verify_tls12(message, der, signed)
    }

    fn verify_tls13_signature(&self, message: &[u8], der: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Signed {
        self.trust.verify_tls13(message, der, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// Verifies the certificates of clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Trust,
    /// `None` if the trust store has no CA.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    /// Clients choose their certificate by these.
    subjects: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientVerifier {
    pub(super) fn new(trust: Trust, provider: &Arc<CryptoProvider>, is_required: bool) -> Self {
        let chains = WebPkiClientVerifier::builder_with_provider(Arc::clone(&trust.issuers), Arc::clone(provider)).build().ok();
        let subjects: Vec<Vec<u8>> = trust.certificates.iter().filter_map(|der| Some(parse(der)?.subject().as_raw().to_vec())).collect();
        // Java refuses handshake messages above 32 KiB. An empty list lets the client send any certificate.
        let fits = subjects.iter().map(Vec::len).sum::<usize>() < 24 << 10;
        Self { trust, chains, subjects: subjects.into_iter().filter(|_| fits).map(DistinguishedName::from).collect(), is_required }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verify_chain =
            || self.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?.verify_client_cert(der, intermediates, now).map(drop);
        self.trust.verify(der, now, verify_chain).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], der: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Signed {
        self.trust.verify_tls12(message, der, signed)
    }

    fn verify_tls13_signature(&self, message: &[u8], der: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Signed {
        self.trust.verify_tls13(message, der, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
