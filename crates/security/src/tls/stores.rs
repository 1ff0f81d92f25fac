//! Reads key stores and trust stores: PEM, PKCS12 and JKS.
//!
//! The contents decide the format, because Java opens a PKCS12 file under the default type JKS and many configurations rely on that.

use aws_lc_rs::digest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use p12_keystore::Pkcs12Archive;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::name::{Identity, parse};
use crate::{ConfigError, Options, ReadFile};

const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const DER_SEQUENCE: u8 = 0x30;

#[derive(Debug, thiserror::Error)]
enum StoreError {
    #[error("it is not in PEM, PKCS12 or JKS format")]
    Format,
    #[error("the store password is wrong or missing, or the file is corrupt")]
    StorePassword,
    #[error("cannot decrypt the private key; check ssl.key.password")]
    KeyPassword,
    #[error("a PEM block is incomplete or not in base64; an encrypted key must be in PKCS #8 format")]
    Pem,
    #[error("invalid PKCS12 file: {0}")]
    Pkcs12(p12_keystore::error::Error),
    #[error("invalid JKS file: {0}")]
    Jks(#[from] jks::KeyStoreError),
    #[error("it has no private key")]
    NoKey,
    #[error("the private key is not an RSA key of 2048 to 8192 bits, an ECDSA key or an Ed25519 key")]
    KeyType,
    #[error("it has no certificate for the private key")]
    NoCertificate,
    #[error("it has no certificate")]
    Empty,
}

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
        (None, None) => return Ok(rustls_native_certs::load_native_certs().certs),
        (None, Some(bytes)) => (LOCATION, bytes),
        (Some(text), None) => (INLINE, text.as_bytes().to_vec()),
        (Some(_), Some(_)) => return Err(ConfigError::new(INLINE, "it cannot be combined with ssl.truststore.location")),
    };
    let passwords = Passwords { store: options.get("ssl.truststore.password"), key: None };
    let mut trusted = open(&bytes, &passwords, Purpose::Trust).map_err(|error| ConfigError::new(option, error))?.trusted;
    trusted.retain(|certificate| parse(certificate).is_some());
    if trusted.is_empty() { Err(ConfigError::new(option, StoreError::Empty)) } else { Ok(trusted) }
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
    match milena_config::decode_text(bytes) {
        Ok(text) if text.contains("-----BEGIN ") => open_pem(&text, passwords, purpose),
        _ if bytes.first() == Some(&DER_SEQUENCE) => open_pkcs12(bytes, passwords),
        _ => Err(StoreError::Format),
    }
}

/// Line breaks are optional, because properties files and environment variables lose them.
fn open_pem(text: &str, passwords: &Passwords<'_>, purpose: Purpose) -> Result<Contents, StoreError> {
    let mut contents = Contents::default();
    for block in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----").ok_or(StoreError::Pem)?;
        let (body, _) = rest.split_once("-----END ").ok_or(StoreError::Pem)?;
        let der = || STANDARD.decode(body.split_whitespace().collect::<String>()).map_err(|_| StoreError::Pem);
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" => contents.chain.push(der()?.into()),
            _ if purpose == Purpose::Trust || contents.key.is_some() => {}
            "PRIVATE KEY" => contents.key = Some(PrivateKeyDer::Pkcs8(der()?.into())),
            "RSA PRIVATE KEY" => contents.key = Some(PrivateKeyDer::Pkcs1(der()?.into())),
            "EC PRIVATE KEY" => contents.key = Some(PrivateKeyDer::Sec1(der()?.into())),
            "ENCRYPTED PRIVATE KEY" => {
                let der = der()?;
                contents.key = Some(passwords.key.and_then(|password| decrypt_key(&der, password)).ok_or(StoreError::KeyPassword)?);
            }
            _ => {}
        }
    }
    contents.trusted.clone_from(&contents.chain);
    Ok(contents)
}

fn decrypt_key(encrypted: &[u8], password: &str) -> Option<PrivateKeyDer<'static>> {
    match pkcs8::EncryptedPrivateKeyInfoRef::try_from(encrypted).and_then(|key| key.decrypt(password)) {
        Ok(key) => Some(PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into())),
        // Older Java versions read no other scheme than PBE-SHA1-3DES, which only the PKCS12 library has.
        Err(_) => open_pkcs12(&archive_of(encrypted), &Passwords { store: Some(password), key: None }).ok()?.key,
    }
}

/// A PKCS12 file that holds nothing but this encrypted PKCS #8 key (RFC 7292, section 4).
fn archive_of(encrypted: &[u8]) -> Vec<u8> {
    const VERSION_3: &[u8] = b"\x02\x01\x03";
    const DATA_OID: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
    const SHROUDED_KEY_BAG_OID: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
    const OCTET_STRING: u8 = 0x04;
    const EXPLICIT_0: u8 = 0xa0;
    let tagged = |tag: u8, value: &[u8]| {
        let length: Vec<u8> = value.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
        let long_form = u8::try_from(0x80 + length.len()).ok().filter(|_| value.len() >= 0x80);
        [&[tag], long_form.as_slice(), &length, value].concat()
    };
    let typed = |oid: &[u8], value: &[u8]| tagged(DER_SEQUENCE, &[oid, &tagged(EXPLICIT_0, value)].concat());
    let list_of = |item: &[u8]| typed(DATA_OID, &tagged(OCTET_STRING, &tagged(DER_SEQUENCE, item)));
    let safes = list_of(&list_of(&typed(SHROUDED_KEY_BAG_OID, encrypted)));
    tagged(DER_SEQUENCE, &[VERSION_3, &safes].concat())
}

fn open_pkcs12(bytes: &[u8], passwords: &Passwords<'_>) -> Result<Contents, StoreError> {
    use p12_keystore::error::Error::{MacError, Pkcs5Error, UnpadError};
    let archive = Pkcs12Archive::from_pkcs12(bytes, passwords.store.unwrap_or_default()).map_err(|error| match error {
        MacError(_) | Pkcs5Error(_) | UnpadError => StoreError::StorePassword,
        other => StoreError::Pkcs12(other),
    })?;
    let der = |bag: &p12_keystore::CertificateBag| CertificateDer::from(bag.cert.as_der().to_vec());
    // OpenSSL writes trust stores without Java's attribute for trusted certificates.
    let trusted = archive.certs.iter().filter(|bag| bag.trusted || bag.local_key_id.is_some() || archive.keys.is_empty());
    Ok(Contents {
        key: archive.keys.first().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())),
        chain: archive.certs.iter().map(der).collect(),
        trusted: trusted.map(der).collect(),
    })
}

/// Uses the library's decoder and not its `KeyStore`, which allocates by unverified lengths, cannot read a trust store without its
/// password, and misreads passwords outside ASCII.
fn open_jks(bytes: &[u8], passwords: &Passwords<'_>, purpose: Purpose) -> Result<Contents, StoreError> {
    let utf16 = |password: &str| password.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<u8>>();
    let (mut body, checksum) = bytes.split_last_chunk::<20>().ok_or(StoreError::Format)?;
    if let Some(password) = passwords.store {
        let signed = [&utf16(password), jks::common::WHITENER_MESSAGE, body].concat();
        if digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &signed).as_ref() != checksum {
            return Err(StoreError::StorePassword);
        }
    }
    let mut header = jks::decoder::Decoder::new(&mut body);
    let (_magic, version, count) = (header.read_u32()?, header.read_u32()?, header.read_u32()?);
    let mut contents = Contents::default();
    for _ in 0..count {
        if passwords.store.is_none() && !body.starts_with(&jks::common::TRUSTED_CERT_TAG.to_be_bytes()) {
            return Err(StoreError::StorePassword);
        }
        match jks::decoder::Decoder::new(&mut body).read_entry(version)?.1 {
            jks::Entry::TrustedCertificate(entry) => contents.trusted.push(entry.certificate.content.into()),
            jks::Entry::PrivateKey(entry) => {
                let chain: Vec<CertificateDer<'_>> = entry.certificate_chain.into_iter().map(|link| link.content.into()).collect();
                contents.trusted.extend(chain.first().cloned());
                if purpose == Purpose::Key && contents.key.is_none() {
                    let password = utf16(passwords.key.or(passwords.store).unwrap_or_default());
                    let key = jks::keyprotector::decrypt(&entry.private_key, &password, <[u8]>::to_vec);
                    (contents.key, contents.chain) = (Some(PrivateKeyDer::Pkcs8(key.map_err(|_| StoreError::KeyPassword)?.into())), chain);
                }
            }
        }
    }
    Ok(contents)
}
