//! The rules for single certificates that path validation leaves to its caller: algorithms, usage, path lengths and host names.
//!
//! Purposes follow Java: only the peer's own certificate must allow its role, and anyExtendedKeyUsage allows both.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use x509_parser::prelude::{AlgorithmIdentifier, GeneralName, ParsedExtension, X509Certificate, X509Version};
use x509_parser::signature_algorithm::RsaSsaPssParams;

use super::name::abbreviated;
use super::refusal::Reason;
use super::x509::{Certificate, PublicKey};

/// RSA and ECDSA with SHA-256, SHA-384, SHA-512 and SHA-224, and Ed25519.
const SIGNATURES: [&str; 9] = [
    "1.2.840.113549.1.1.11",
    "1.2.840.113549.1.1.12",
    "1.2.840.113549.1.1.13",
    "1.2.840.113549.1.1.14",
    "1.2.840.10045.4.3.2",
    "1.2.840.10045.4.3.3",
    "1.2.840.10045.4.3.4",
    "1.2.840.10045.4.3.1",
    "1.3.101.112",
];
const RSA_PSS: &str = "1.2.840.113549.1.1.10";
/// The same four hashes, as parameters of RSA-PSS.
const HASHES: [&str; 4] = ["2.16.840.1.101.3.4.2.1", "2.16.840.1.101.3.4.2.2", "2.16.840.1.101.3.4.2.3", "2.16.840.1.101.3.4.2.4"];

/// The side of the connection that presents a certificate.
#[derive(Debug, Clone, Copy)]
pub(super) enum Role {
    Client,
    Server,
}

pub(super) fn is_strong_signature(algorithm: &AlgorithmIdentifier<'_>) -> bool {
    match algorithm.algorithm.to_id_string().as_str() {
        RSA_PSS => {
            let parameters = algorithm.parameters.as_ref().and_then(|any| RsaSsaPssParams::try_from(any).ok());
            parameters.is_some_and(|parameters| HASHES.contains(&parameters.hash_algorithm_oid().to_id_string().as_str()))
        }
        other => SIGNATURES.contains(&other),
    }
}

pub(super) fn has_strong_key(certificate: &Certificate) -> bool {
    matches!(certificate.public_key(), PublicKey::Rsa(2048..=8192) | PublicKey::Ecdsa(256..) | PublicKey::Ed25519)
}

/// Why `certificate` may not issue others, if it may not.
pub(super) fn check_issuer(certificate: &X509Certificate<'_>) -> Result<(), Reason> {
    let is_old_root = certificate.version() == X509Version::V1 && certificate.subject() == certificate.issuer();
    match certificate.key_usage().map_err(|_| Reason::Malformed)? {
        _ if !certificate.is_ca() && !is_old_root => Err(Reason::NotAuthority),
        Some(usage) if !usage.value.key_cert_sign() => Err(Reason::NoCertificateSigning),
        _ => Ok(()),
    }
}

/// `below` is the number of CAs between `issuer` and the leaf, without those that are self-issued.
pub(super) fn check_path_length(issuer: &X509Certificate<'_>, below: u32) -> Result<(), Reason> {
    let limit = issuer.basic_constraints().map_err(|_| Reason::Malformed)?.and_then(|it| it.value.path_len_constraint);
    if limit.is_some_and(|limit| below > limit) { Err(Reason::PathLength) } else { Ok(()) }
}

/// RFC 8446, 4.4.2.
pub(super) fn check_key_usage(certificate: &X509Certificate<'_>) -> Result<(), Reason> {
    let usage = certificate.key_usage().map_err(|_| Reason::Malformed)?;
    if usage.is_none_or(|usage| usage.value.digital_signature()) { Ok(()) } else { Err(Reason::NoDigitalSignature) }
}

/// RFC 5280, 4.2.1.9, forbids this.
pub(super) fn has_path_length_without_ca(certificate: &X509Certificate<'_>) -> bool {
    matches!(certificate.basic_constraints(), Ok(Some(it)) if !it.value.ca && it.value.path_len_constraint.is_some())
}

/// The serial number of the issuer's certificate, if the authority key identifier has it.
pub(super) fn issuer_serial<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a [u8]> {
    certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(identifier) => identifier.authority_cert_serial,
        _ => None,
    })
}

/// RFC 5280, 4.2.1.6.
pub(super) fn check_name(certificate: &X509Certificate<'_>) -> Result<(), Reason> {
    let names = certificate.subject_alternative_name().map_err(|_| Reason::Malformed)?;
    let has_critical_names = names.is_some_and(|names| names.critical && !names.value.general_names.is_empty());
    if certificate.subject().iter().next().is_none() && !has_critical_names { Err(Reason::Nameless) } else { Ok(()) }
}

pub(super) fn check_purpose(certificate: &X509Certificate<'_>, role: Role) -> Result<(), Reason> {
    let is_allowed = certificate.extensions().iter().all(|extension| match (extension.parsed_extension(), role) {
        (ParsedExtension::NSCertType(types), Role::Client) => types.ssl_client(),
        (ParsedExtension::NSCertType(types), Role::Server) => types.ssl_server(),
        _ => true,
    });
    let usage = certificate.extended_key_usage().map_err(|_| Reason::Malformed)?.map(|usage| usage.value);
    let (name, is_listed) = match role {
        Role::Client => ("client", usage.is_none_or(|usage| usage.any || usage.client_auth)),
        Role::Server => ("server", usage.is_none_or(|usage| usage.any || usage.server_auth)),
    };
    if is_allowed && is_listed { Ok(()) } else { Err(Reason::Purpose(name)) }
}

pub(super) fn check_dates(certificate: &X509Certificate<'_>, now: i64) -> Result<(), Reason> {
    match certificate.validity() {
        validity if now < validity.not_before.timestamp() => Err(Reason::NotYetValid(validity.not_before)),
        validity if now > validity.not_after.timestamp() => Err(Reason::Expired(validity.not_after)),
        _ => Ok(()),
    }
}

pub(super) fn has_name_constraints(certificate: &X509Certificate<'_>) -> bool {
    !matches!(certificate.name_constraints(), Ok(None))
}

/// As in Java, the common name counts if there is no DNS name. It does not if `is_constrained`, because name constraints do not cover
/// every common name.
pub(super) fn check_host(certificate: &X509Certificate<'_>, host: &ServerName<'_>, is_constrained: bool) -> Result<(), Reason> {
    let extension = certificate.subject_alternative_name().map_err(|_| Reason::Malformed)?;
    let names = extension.map_or(&[][..], |extension| &extension.value.general_names);
    let is_listed = names.iter().any(|name| match (name, host) {
        (GeneralName::DNSName(pattern), ServerName::DnsName(host)) => matches_host(pattern, host.as_ref()),
        (GeneralName::IPAddress(bytes), ServerName::IpAddress(address)) => address_of(bytes) == Some(IpAddr::from(*address)),
        _ => false,
    });
    let has_dns_name = names.iter().any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(..)));
    let common_name = certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok()).unwrap_or_default();
    let is_common_name = matches!(host, ServerName::DnsName(host) if matches_host(common_name, host.as_ref()));
    if is_listed || is_common_name && !has_dns_name && !is_constrained {
        return Ok(());
    }
    let hosts = names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(name.escape_debug().to_string()),
        GeneralName::IPAddress(bytes) => address_of(bytes).map(|address| address.to_string()),
        _ => None,
    });
    Err(Reason::Host { host: host.to_str().into_owned(), names: abbreviated(&hosts.collect::<Vec<_>>().join(", ")) })
}

/// A wildcard stands for exactly the first label, and not directly below a top-level domain.
fn matches_host(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.contains('.') && domain.eq_ignore_ascii_case(parent),
        _ => pattern.eq_ignore_ascii_case(host),
    }
}

fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
