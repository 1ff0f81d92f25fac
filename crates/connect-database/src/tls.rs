//! The TLS configuration of a database connection: how the server is verified, and the client's certificate.

use std::path::Path;
use std::sync::Arc;

use milena_connect_api::support::read_file;
use milena_connect_api::{Error, Result};
use milena_security::tls::{pem_certificates, pem_private_key};
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, DigitallySignedStruct};

use crate::endpoint::{Endpoint, Identity};

/// For the TLS modes that encrypt without verifying the server. Unlike webpki, it accepts certificates of X.509 version 1.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

pub(super) fn config(endpoint: &Endpoint) -> Result<ClientConfig> {
    let mut config = match endpoint.trust()? {
        Some(tls) => Arc::unwrap_or_clone(tls.config()),
        None => {
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let verifier = AnyCertificate(provider.signature_verification_algorithms);
            let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().map_err(Error::failed)?;
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth()
        }
    };
    if let Some(identity) = &endpoint.identity {
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified_key(identity, &config)?));
    }
    Ok(config)
}

/// The key is in PEM, or in the DER form that PostgreSQL's JDBC driver requires.
fn certified_key(identity: &Identity, config: &ClientConfig) -> Result<CertifiedKey> {
    let (chain_path, key_path) = (Path::new(&identity.certificate), Path::new(&identity.key));
    let (chain, key) = (read_file(chain_path)?, read_file(key_path)?);
    let chain = pem_certificates(&chain).ok_or_else(|| Error::file(chain_path, "expected certificates in PEM format"))?;
    let key = pem_private_key(&key).or_else(|| PrivateKeyDer::try_from(key).ok());
    let key = key.and_then(|key| config.crypto_provider().key_provider.load_private_key(key).ok());
    Ok(CertifiedKey::new(chain, key.ok_or_else(|| Error::file(key_path, "expected an unencrypted private key in PEM or DER format"))?))
}

impl AnyCertificate {
    /// The server must still own the key of its certificate, on which SCRAM's channel binding relies.
    fn verify(&self, message: &[u8], certificate: &[u8], signed: &DigitallySignedStruct) -> Result<HandshakeSignatureValid, rustls::Error> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let key = &certificate.public_key().subject_public_key.data;
        let mut algorithms = self.0.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme).flat_map(|(_, algorithms)| *algorithms);
        match algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.supported_schemes()
    }
}
