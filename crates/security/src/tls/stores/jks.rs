//! Reads Java's JKS key stores. Integers are big-endian, a string has a 16-bit length, and other data has a 32-bit length.
//!
//! | Part | Fields |
//! | --- | --- |
//! | File | magic, version (1 or 2), entry count, entries, SHA-1 of the password, a fixed text and all earlier bytes |
//! | Key entry | tag 1, alias, 64-bit time, encrypted key, certificate count, certificates |
//! | Trusted entry | tag 2, alias, 64-bit time, certificate |
//! | Certificate | type (only in version 2), DER encoding |

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::asn1_rs::Sequence;
use x509_parser::prelude::{AlgorithmIdentifier, FromDer};

use super::{Contents, Passwords, Purpose, StoreError};

const SHA1_BYTES: usize = 20;
const CHECKSUM_TEXT: &[u8] = b"Mighty Aphrodite";
const KEY_TAG: u32 = 1;
const TRUSTED_TAG: u32 = 2;
/// The only encryption of keys that the format has.
const KEY_PROTECTOR_OID: &str = "1.3.6.1.4.1.42.2.17.1.1";

/// As in Java, a store opens without its password, and then its checksum is not verified. Such a store must not have a key.
pub(super) fn open_jks(bytes: &[u8], passwords: &Passwords<'_>, purpose: Purpose) -> Result<Contents, StoreError> {
    let (body, checksum) = bytes.split_last_chunk::<SHA1_BYTES>().ok_or(StoreError::Format)?;
    if passwords.store.is_some_and(|password| sha1(&[&utf16(password), CHECKSUM_TEXT, body]) != checksum) {
        return Err(StoreError::StorePassword);
    }
    let mut reader = Reader(body);
    let _magic = reader.u32()?;
    let version = reader.u32()?;
    if !(1..=2).contains(&version) {
        return Err(StoreError::Jks("its version is neither 1 nor 2"));
    }
    let mut contents = Contents::default();
    for _ in 0..reader.u32()? {
        let tag = reader.u32()?;
        let _alias = reader.string()?;
        let _created = reader.array::<8>()?;
        match tag {
            TRUSTED_TAG => contents.trusted.push(reader.certificate(version)?),
            KEY_TAG if passwords.store.is_none() => return Err(StoreError::StorePassword),
            KEY_TAG => {
                let encrypted = reader.data()?;
                let chain = (0..reader.u32()?).map(|_| reader.certificate(version)).collect::<Result<Vec<_>, _>>()?;
                contents.trusted.extend(chain.first().cloned());
                if purpose == Purpose::Key && contents.key.is_none() {
                    let password = passwords.key.or(passwords.store).unwrap_or_default();
                    contents.key = Some(decrypt_key(encrypted, password).ok_or(StoreError::KeyPassword)?);
                    contents.chain = chain;
                }
            }
            _ => return Err(StoreError::Jks("an entry is neither a key nor a certificate")),
        }
    }
    Ok(contents)
}

/// The encrypted data is a salt, the key XORed with a chain of hashes that starts at the salt, and a hash of the plain key.
fn decrypt_key(encrypted: &[u8], password: &str) -> Option<PrivateKeyDer<'static>> {
    let (_, outer) = Sequence::from_der(encrypted).ok()?;
    let (rest, scheme) = AlgorithmIdentifier::from_der(&outer.content).ok()?;
    if scheme.algorithm.to_id_string() != KEY_PROTECTOR_OID {
        return None;
    }
    let (_, data) = <&[u8]>::from_der(rest).ok()?;
    let (salt, data) = data.split_first_chunk::<SHA1_BYTES>()?;
    let (ciphertext, checksum) = data.split_last_chunk::<SHA1_BYTES>()?;
    let password = utf16(password);
    let mut key = Vec::with_capacity(ciphertext.len());
    let mut mask = salt.to_vec();
    for block in ciphertext.chunks(SHA1_BYTES) {
        mask = sha1(&[&password, &mask]);
        key.extend(block.iter().zip(&mask).map(|(byte, mask)| byte ^ mask));
    }
    (sha1(&[&password, &key]) == checksum).then(|| PrivateKeyDer::Pkcs8(key.into()))
}

fn sha1(parts: &[&[u8]]) -> Vec<u8> {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat()).as_ref().to_vec()
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// The bytes that have not been read yet.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    const TRUNCATED: StoreError = StoreError::Jks("it ends inside an entry");

    fn array<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        self.bytes(N)?.try_into().map_err(|_| Self::TRUNCATED)
    }

    fn bytes(&mut self, length: usize) -> Result<&'a [u8], StoreError> {
        self.0.split_off(..length).ok_or(Self::TRUNCATED)
    }

    fn u32(&mut self) -> Result<u32, StoreError> {
        self.array().map(u32::from_be_bytes)
    }

    fn string(&mut self) -> Result<&'a [u8], StoreError> {
        let length = u16::from_be_bytes(self.array()?);
        self.bytes(length.into())
    }

    fn data(&mut self) -> Result<&'a [u8], StoreError> {
        let length = self.u32()?;
        self.bytes(usize::try_from(length).unwrap_or(usize::MAX))
    }

    fn certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, StoreError> {
        if version == 2 {
            let _type = self.string()?;
        }
        Ok(self.data()?.to_vec().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY_STORE: &[u8] = include_bytes!("../../../tests/stores/key.jks");
    const PASSWORDS: Passwords<'static> = Passwords { store: Some("störe-secret"), key: Some("key-secret") };

    /// The checksum is recomputed, so that each change reaches the parser.
    #[test]
    fn a_changed_byte_gives_an_error_or_the_same_key() {
        let key_of = |bytes: &[u8]| open_jks(bytes, &PASSWORDS, Purpose::Key).map(|contents| contents.key);
        let intact = key_of(KEY_STORE).unwrap().unwrap();
        let mut refused = 0;
        for position in 0..KEY_STORE.len() - SHA1_BYTES {
            for flip in [0x01, 0x80, 0xff] {
                let mut body = KEY_STORE[..KEY_STORE.len() - SHA1_BYTES].to_vec();
                body[position] ^= flip;
                body.extend(sha1(&[&utf16("störe-secret"), CHECKSUM_TEXT, &body]));
                match key_of(&body) {
                    Ok(key) => assert!(key.is_none_or(|key| key == intact), "byte {position}"),
                    Err(_) => refused += 1,
                }
            }
        }
        assert!(refused >= 3 * intact.secret_der().len());
    }
}
