//! Reads PKCS12 stores and encrypted PKCS #8 keys.

use p12_keystore::Pkcs12Archive;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::asn1_rs::Sequence;
use x509_parser::prelude::{AlgorithmIdentifier, FromDer};

use super::{Contents, DER_SEQUENCE, Passwords, StoreError};

pub(super) fn open_encrypted_key(encrypted: &[u8], passwords: &Passwords<'_>) -> Result<PrivateKeyDer<'static>, StoreError> {
    passwords
        .key
        .and_then(|password| decrypt_key(encrypted, password))
        .ok_or_else(|| unsupported_scheme(encrypted).map_or(StoreError::KeyPassword, StoreError::KeyScheme))
}

/// The encryption scheme of a PKCS #8 key, by OpenSSL's name, if no password could open it here.
fn unsupported_scheme(encrypted: &[u8]) -> Option<String> {
    let (_, outer) = Sequence::from_der(encrypted).ok()?;
    let (_, scheme) = AlgorithmIdentifier::from_der(&outer.content).ok()?;
    let oid = scheme.algorithm.to_id_string();
    let name = match oid.strip_prefix("1.2.840.113549.1.").unwrap_or_default() {
        "5.13" if pkcs8::EncryptedPrivateKeyInfoRef::try_from(encrypted).is_ok() => return None,
        // PBE-SHA1-3DES and PBE-SHA1-RC2-40.
        "12.1.3" | "12.1.6" => return None,
        "5.13" => "PBES2 and a cipher other than AES or 3DES",
        "5.3" => "PBE-MD5-DES",
        "5.6" => "PBE-MD5-RC2-64",
        "5.10" => "PBE-SHA1-DES",
        "5.11" => "PBE-SHA1-RC2-64",
        "12.1.1" => "PBE-SHA1-RC4-128",
        "12.1.2" => "PBE-SHA1-RC4-40",
        "12.1.4" => "PBE-SHA1-2DES",
        "12.1.5" => "PBE-SHA1-RC2-128",
        _ => return Some(format!("the scheme {oid}")),
    };
    Some(name.to_owned())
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

pub(super) fn open_pkcs12(bytes: &[u8], passwords: &Passwords<'_>) -> Result<Contents, StoreError> {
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
