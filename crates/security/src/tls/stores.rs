//! Reads key stores and trust stores: PEM, PKCS12 and JKS.
//!
//! The contents decide the format, because Java opens a PKCS12 file under the default type JKS and many configurations rely on that.

#[cfg(feature = "keystores")]
mod jks;
#[cfg(feature = "keystores")]
mod keystores;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_config::encoding::decode_lossy;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

#[cfg(feature = "keystores")]
use self::jks::open_jks;
#[cfg(not(feature = "keystores"))]
use self::keystores::open_jks;
use self::keystores::{open_encrypted_key, open_pkcs12};
use super::name::{Identity, parse};
use crate::{ConfigError, Options, ReadFile};

const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const DER_SEQUENCE: u8 = 0x30;

#[derive(Debug, thiserror::Error)]
enum StoreError {
    #[error("it is not in PEM, PKCS12 or JKS format")]
    Format,
    #[cfg(feature = "keystores")]
    #[error("the store password is wrong or missing, or the file is corrupt")]
    StorePassword,
    #[cfg(feature = "keystores")]
    #[error("cannot decrypt the private key; check ssl.key.password")]
    KeyPassword,
    #[cfg(feature = "keystores")]
    #[error("the private key is encrypted with {0}, which is not supported; convert it with `openssl pkcs8 -topk8 -v2 aes-256-cbc`")]
    KeyScheme(String),
    #[error("a PEM block is incomplete or not in base64; an encrypted key must be in PKCS #8 format")]
    Pem,
    #[cfg(feature = "keystores")]
    #[error("invalid PKCS12 file: {0}")]
    Pkcs12(p12_keystore::error::Error),
    #[cfg(feature = "keystores")]
    #[error("invalid JKS file: {0}")]
    Jks(&'static str),
    #[error("it has no private key")]
    NoKey,
    #[error("the private key is not an RSA key of 2048 to 8192 bits, an ECDSA key or an Ed25519 key")]
    KeyType,
    #[error("it has no certificate for the private key")]
    NoCertificate,
    #[error("it has no certificate")]
    Empty,
    #[cfg(not(feature = "keystores"))]
    #[error("{0} needs the Cargo feature `keystores`, which this build lacks; enable it, or use unencrypted PEM")]
    MissingFeature(&'static str),
}

#[cfg_attr(not(feature = "keystores"), expect(dead_code, reason = "only key stores have passwords"))]
struct Passwords<'a> {
    store: Option<&'a str>,
    key: Option<&'a str>,
}

#[derive(Default)]
struct Contents {
    /// The first key, if keys were asked for.
    key: Option<PrivateKeyDer<'static>>,
    /// Candidates for the key's chain.
    chain: Vec<CertificateDer<'static>>,
    /// As in Java, this includes the certificate of a key, but not the rest of its chain.
    trusted: Vec<CertificateDer<'static>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    Key,
    Trust,
}

/// The key and certificate chain to present; `None` if the options name none.
pub(super) fn own_key(
    options: &Options,
    provider: &CryptoProvider,
    read: ReadFile<'_>,
) -> Result<Option<(CertifiedKey, Identity)>, ConfigError> {
    const LOCATION: &str = "ssl.keystore.location";
    check_type(options, "ssl.keystore.type")?;
    let (option, bytes) = match (options.get("ssl.keystore.key"), options.get("ssl.keystore.certificate.chain"), options.get(LOCATION)) {
        (None, None, _) => (LOCATION, options.file(LOCATION, read)?),
        (Some(key), Some(chain), None) => ("ssl.keystore.key", Some(format!("{key}\n{chain}").into_bytes())),
        _ => return Err(ConfigError::new("ssl.keystore.key", "set it with ssl.keystore.certificate.chain, and without a key store file")),
    };
    let passwords = Passwords { store: options.get("ssl.keystore.password"), key: options.get("ssl.key.password") };
    let load = |bytes: Vec<u8>| certify(open(&bytes, &passwords, Purpose::Key)?, provider);
    bytes.map(load).transpose().map_err(|error| ConfigError::new(option, error))
}

/// The certificates of the trust store, or those of the system if the options name none.
pub(crate) fn trusted_certificates(options: &Options, read: ReadFile<'_>) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    const LOCATION: &str = "ssl.truststore.location";
    const INLINE: &str = "ssl.truststore.certificates";
    check_type(options, "ssl.truststore.type")?;
    let (option, bytes) = match (options.get(INLINE), options.file(LOCATION, read)?) {
        (None, None) => return Ok(system_certificates()),
        (None, Some(bytes)) => (LOCATION, bytes),
        (Some(text), None) => (INLINE, text.as_bytes().to_vec()),
        (Some(_), Some(_)) => return Err(ConfigError::new(INLINE, "it cannot be combined with ssl.truststore.location")),
    };
    let passwords = Passwords { store: options.get("ssl.truststore.password"), key: None };
    let mut trusted = open(&bytes, &passwords, Purpose::Trust).map_err(|error| ConfigError::new(option, error))?.trusted;
    trusted.retain(|certificate| parse(certificate).is_some());
    if trusted.is_empty() { Err(ConfigError::new(option, StoreError::Empty)) } else { Ok(trusted) }
}

/// The private key in `bytes`, the contents of the file that `option` names: PEM, or only the base64 text of a PKCS #8 key.
#[cfg(feature = "oauth")]
pub(crate) fn private_key(option: &str, bytes: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, ConfigError> {
    let mut text = decode_lossy(bytes).into_owned();
    if !text.contains("-----BEGIN ") {
        text = format!("-----BEGIN {}PRIVATE KEY-----{text}-----END ", if password.is_some() { "ENCRYPTED " } else { "" });
    }
    let key = open_pem(&text, &Passwords { store: None, key: password }, Purpose::Key).and_then(|it| it.key.ok_or(StoreError::NoKey));
    key.map_err(|error| match error {
        #[cfg(feature = "keystores")]
        StoreError::KeyPassword => ConfigError::new(option, "cannot decrypt the private key; check its passphrase"),
        error => ConfigError::new(option, error),
    })
}

/// The certificates that the operating system trusts.
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// The valid certificates of a PEM file; `None` if it is malformed or has none.
pub fn pem_certificates(bytes: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let text = decode_lossy(bytes);
    let mut trusted = open_pem(&text, &Passwords { store: None, key: None }, Purpose::Trust).ok()?.trusted;
    trusted.retain(|certificate| parse(certificate).is_some());
    Some(trusted).filter(|trusted| !trusted.is_empty())
}

/// The unencrypted private key of a PEM file.
pub fn pem_private_key(bytes: &[u8]) -> Option<PrivateKeyDer<'static>> {
    open_pem(&decode_lossy(bytes), &Passwords { store: None, key: None }, Purpose::Key).ok()?.key
}

fn check_type(options: &Options, option: &str) -> Result<(), ConfigError> {
    match options.get(option).filter(|kind| !["JKS", "PKCS12", "PEM"].iter().any(|known| known.eq_ignore_ascii_case(kind))) {
        Some(kind) => Err(ConfigError::new(option, format_args!("`{kind}` is not supported; convert the store to PKCS12, JKS or PEM"))),
        None => Ok(()),
    }
}

/// Puts the key's certificate first, followed by its issuers.
fn certify(contents: Contents, provider: &CryptoProvider) -> Result<(CertifiedKey, Identity), StoreError> {
    let key = provider.key_provider.load_private_key(contents.key.ok_or(StoreError::NoKey)?).map_err(|_| StoreError::KeyType)?;
    let public_key = key.public_key().ok_or(StoreError::KeyType)?.to_vec();
    let mut rest: Vec<_> = contents.chain.iter().filter_map(|der| Some((parse(der)?, der))).collect();
    let mut next = rest.iter().position(|(certificate, _)| certificate.public_key().raw == public_key);
    let mut chain = Vec::new();
    while let Some((certificate, der)) = next.map(|index| rest.remove(index)) {
        chain.push(der.clone());
        next = rest.iter().position(|(issuer, _)| issuer.subject() == certificate.issuer());
    }
    let identity = chain.first().and_then(|leaf| Identity::of(leaf)).ok_or(StoreError::NoCertificate)?;
    Ok((CertifiedKey::new(chain, key), identity))
}

fn open(bytes: &[u8], passwords: &Passwords<'_>, purpose: Purpose) -> Result<Contents, StoreError> {
    if bytes.starts_with(&JKS_MAGIC) {
        return open_jks(bytes, passwords, purpose);
    }
    match decode_lossy(bytes) {
        text if text.contains("-----BEGIN ") => open_pem(&text, passwords, purpose),
        _ if bytes.first() == Some(&DER_SEQUENCE) => open_pkcs12(bytes, passwords),
        _ => Err(StoreError::Format),
    }
}

/// The label and the base64 text of each block of a PEM file. `None` if one is incomplete. Text between the blocks is ignored.
///
/// Line breaks are optional, because properties files and environment variables lose them.
fn pem_blocks(text: &str) -> Option<Vec<(&str, &str)>> {
    let blocks = text.split("-----BEGIN ").skip(1).map(|block| {
        let (label, rest) = block.split_once("-----")?;
        Some((label, rest.split_once("-----END ")?.0))
    });
    blocks.collect()
}

fn der_of(body: &str) -> Option<Vec<u8>> {
    STANDARD.decode(body.split_whitespace().collect::<String>()).ok()
}

/// The contents of the blocks with this label. `None` if the file is malformed.
pub(super) fn pem_contents(bytes: &[u8], label: &str) -> Option<Vec<Vec<u8>>> {
    pem_blocks(&decode_lossy(bytes))?.into_iter().filter(|(own, _)| *own == label).map(|(_, body)| der_of(body)).collect()
}

fn open_pem(text: &str, passwords: &Passwords<'_>, purpose: Purpose) -> Result<Contents, StoreError> {
    let mut contents = Contents::default();
    for (label, body) in pem_blocks(text).ok_or(StoreError::Pem)? {
        let der = || der_of(body).ok_or(StoreError::Pem);
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" => contents.chain.push(der()?.into()),
            _ if purpose == Purpose::Trust || contents.key.is_some() => {}
            "PRIVATE KEY" => contents.key = Some(PrivateKeyDer::Pkcs8(der()?.into())),
            "RSA PRIVATE KEY" => contents.key = Some(PrivateKeyDer::Pkcs1(der()?.into())),
            "EC PRIVATE KEY" => contents.key = Some(PrivateKeyDer::Sec1(der()?.into())),
            "ENCRYPTED PRIVATE KEY" => contents.key = Some(open_encrypted_key(&der()?, passwords)?),
            _ => {}
        }
    }
    contents.trusted.clone_from(&contents.chain);
    Ok(contents)
}

/// Stands in for the module of this name in a build without the feature.
#[cfg(not(feature = "keystores"))]
mod keystores {
    use super::{Contents, Passwords, PrivateKeyDer, Purpose, StoreError};

    pub(super) fn open_encrypted_key(_: &[u8], _: &Passwords<'_>) -> Result<PrivateKeyDer<'static>, StoreError> {
        Err(StoreError::MissingFeature("an encrypted key"))
    }

    pub(super) fn open_pkcs12(_: &[u8], _: &Passwords<'_>) -> Result<Contents, StoreError> {
        Err(StoreError::MissingFeature("a PKCS12 store"))
    }

    pub(super) fn open_jks(_: &[u8], _: &Passwords<'_>, _: Purpose) -> Result<Contents, StoreError> {
        Err(StoreError::MissingFeature("a JKS store"))
    }
}
