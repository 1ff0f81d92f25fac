//! The copy of a response in parts, and their encryption with AES-256-GCM.
//!
//! Each response has its own key, and a part's number is its nonce. So no object can stand in for another one (X2).

use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::Bytes;
use milena_engine::replica::transit::{Key, PART_BYTES};
use milena_node::runtime::admission::{Admission, CopyCharge};

/// What encryption adds to a part.
pub(super) const TAG_BYTES: usize = 16;

/// The bytes of a response, as they would be on its connection.
#[derive(Debug)]
pub struct Parcel {
    pub(super) parts: Vec<Vec<u8>>,
    capacity: usize,
    charge: Arc<CopyCharge>,
}

/// A part stays charged while the store's client holds it, which can be longer than its request is awaited.
struct SealedPart {
    bytes: Vec<u8>,
    _charge: Arc<CopyCharge>,
}

impl AsRef<[u8]> for SealedPart {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Parcel {
    /// `None` unless `capacity` bytes of the request memory are free for copies.
    pub(super) fn new(admission: &Arc<Admission>, capacity: usize) -> Option<Self> {
        Some(Self { parts: Vec::new(), capacity, charge: Arc::new(admission.charge_copy(capacity)?) })
    }

    pub fn length(&self) -> usize {
        self.parts.iter().map(Vec::len).sum()
    }

    pub fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let Some(part) = self.parts.last_mut().filter(|part| part.len() < PART_BYTES) else {
                let expected = self.capacity.saturating_sub(self.length());
                self.parts.push(Vec::with_capacity(expected.min(PART_BYTES) + TAG_BYTES));
                continue;
            };
            let (fitting, rest) = bytes.split_at(bytes.len().min(PART_BYTES - part.len()));
            part.extend_from_slice(fitting);
            bytes = rest;
        }
    }

    /// Takes the parts, which stay charged until the parcel is dropped.
    pub fn take_parts(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.parts)
    }

    /// Encrypts one of its parts in place.
    pub(super) fn seal(&self, key: &Key, number: usize, mut bytes: Vec<u8>) -> Bytes {
        cipher(key).seal_in_place_append_tag(nonce(number), Aad::empty(), &mut bytes).expect("a part is far below the limit of GCM");
        Bytes::from_owner(SealedPart { bytes, _charge: Arc::clone(&self.charge) })
    }
}

/// Decrypts a part. `None` unless `sealed` is exactly what was sealed with this key and number.
pub(super) fn open(key: &Key, number: usize, sealed: Bytes) -> Option<Vec<u8>> {
    let mut bytes = Vec::from(sealed);
    let length = cipher(key).open_in_place(nonce(number), Aad::empty(), &mut bytes).ok()?.len();
    bytes.truncate(length);
    Some(bytes)
}

fn cipher(key: &Key) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has 256 bits"))
}

fn nonce(number: usize) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[4..].copy_from_slice(&(number as u64).to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_opens_only_unchanged_and_with_its_own_key_and_number() {
        let admission = Arc::new(Admission::new(1000));
        let key = [7; 32];
        let sealed = Parcel::new(&admission, 100).unwrap().seal(&key, 1, b"a record".to_vec());
        assert_eq!(open(&key, 1, sealed.clone()).unwrap(), b"a record");
        assert!(open(&key, 0, sealed.clone()).is_none() && open(&[8; 32], 1, sealed.clone()).is_none());
        for place in 0..sealed.len() {
            let mut altered = sealed.to_vec();
            altered[place] ^= 1;
            assert!(open(&key, 1, altered.into()).is_none() && open(&key, 1, sealed.slice(..place)).is_none(), "{place}");
        }
        assert_eq!(admission.held(), 100, "the part outlives its parcel");
        drop(sealed);
        assert_eq!(admission.held(), 0);
    }
}
