//! The secrets of delegation tokens (KIP-48). They are derived from a key that all nodes share, and never stored.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::Secret;

/// `delegation.token.secret.key`.
#[derive(Debug, Clone)]
pub struct TokenKey(hmac::Key);

impl TokenKey {
    pub fn new(secret: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes()))
    }

    pub fn hmac(&self, token_id: &str) -> Vec<u8> {
        hmac::sign(&self.0, token_id.as_bytes()).as_ref().to_vec()
    }

    /// Compares in constant time.
    pub fn is_hmac_of(&self, token_id: &str, claimed: &[u8]) -> bool {
        hmac::verify(&self.0, token_id.as_bytes(), claimed).is_ok()
    }

    /// What the token's holder uses as the SCRAM password.
    pub fn password(&self, token_id: &str) -> Secret {
        Secret::new(STANDARD.encode(self.hmac(token_id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hmac_is_hmac_sha_512_of_the_token_id() {
        // RFC 4231, test case 2.
        let (key, id) = (TokenKey::new("Jefe"), "what do ya want for nothing?");
        assert_eq!(key.hmac(id)[..8], [0x16, 0x4b, 0x7a, 0x7b, 0xfc, 0xf8, 0x19, 0xe2]);
        assert!(key.is_hmac_of(id, &key.hmac(id)));
        assert!(!key.is_hmac_of(id, &key.hmac(id)[..63]) && !key.is_hmac_of(id, &[]));
        assert!(!format!("{key:?}").contains("Jefe"));
    }
}
