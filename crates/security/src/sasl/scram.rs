//! SCRAM (RFC 5802, RFC 7677) with Kafka's `tokenauth` extension. As in Kafka, there is no channel binding and no SASLprep.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

pub use super::Hash;
use super::{Nonce, SaslError, split_gs2_header, text, unescape_name};
use crate::Secret;

/// The iteration counts that a cluster stores.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
pub const DEFAULT_ITERATIONS: u32 = *ITERATIONS.start();
/// What a client accepts from a server: fewer would weaken the password, and more would stall the client.
const CLIENT_ITERATIONS: RangeInclusive<u32> = DEFAULT_ITERATIONS..=100_000;
/// An exchange holds the first message until the second arrives.
const MAX_MESSAGE_BYTES: usize = 8 << 10;
/// Kafka's tools write salts as 25 or so base-36 digits.
const SALT_DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
const SALT_BYTES: usize = 25;

/// What a server stores instead of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl Hash {
    /// The length of keys and salted passwords.
    pub fn output_bytes(self) -> usize {
        self.algorithm().tag_len()
    }

    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.output_bytes()];
        pbkdf2::derive(algorithm, NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN), salt, password, &mut salted);
        salted
    }

    pub fn keys(self, salted_password: &[u8]) -> Keys {
        Keys { stored_key: self.digest(&self.hmac(salted_password, b"Client Key")), server_key: self.hmac(salted_password, b"Server Key") }
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithm(), key), data).as_ref().to_vec()
    }

    fn digest(self, data: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithm().digest_algorithm(), data).as_ref().to_vec()
    }
}

/// A salt in the form that Kafka's tools use.
pub fn new_salt(random: &Nonce) -> Vec<u8> {
    derived_salt(random, "", None)
}

/// A salt that depends only on `secret` and `name`, and has the length and alphabet of `model`. A server sends it for a user that does
/// not exist, so that repeated attempts cannot tell that user from a real one.
pub fn derived_salt(secret: &[u8], name: &str, model: Option<&[u8]>) -> Vec<u8> {
    let is_text = model.is_none_or(|model| model.iter().all(|byte| SALT_DIGITS.contains(byte)));
    let bytes = (0_u32..).flat_map(|block| Hash::Sha512.hmac(secret, format!("salt {block} {name}").as_bytes()));
    // Bytes from 252 up are skipped, because they would make four digits more likely than the others.
    let digit = |byte: u8| SALT_DIGITS.get(usize::from(byte / 7)).copied();
    bytes.filter_map(|byte| if is_text { digit(byte) } else { Some(byte) }).take(model.map_or(SALT_BYTES, <[u8]>::len)).collect()
}

/// A client's first message.
#[derive(Debug)]
pub struct ClientFirst {
    /// The token id if `is_token` is set.
    pub user: String,
    pub is_token: bool,
    header: String,
    bare: String,
    nonce: String,
}

impl ClientFirst {
    pub fn parse(message: &[u8]) -> Result<Self, SaslError> {
        let message = bounded_text(message)?;
        let (authorization_id, bare) = split_gs2_header(message)?;
        let mut fields = bare.split(',');
        let user = unescape_name(field(&mut fields, "n=")?)?;
        let nonce = field(&mut fields, "r=")?;
        if user.is_empty() || nonce.is_empty() || !nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(SaslError::Malformed);
        }
        if authorization_id.is_some_and(|id| id != user) {
            return Err(SaslError::OtherAuthorizationId);
        }
        let is_token = fields.any(|extension| extension.strip_prefix("tokenauth=").is_some_and(|value| value.eq_ignore_ascii_case("true")));
        let header = message.strip_suffix(bare).unwrap_or_default().to_owned();
        Ok(Self { user, is_token, header, bare: bare.to_owned(), nonce: nonce.to_owned() })
    }
}

/// The server side after the first message.
#[derive(Debug)]
pub struct Challenge {
    hash: Hash,
    first: ClientFirst,
    /// The client's nonce followed by the server's.
    nonce: String,
    message: String,
}

impl Challenge {
    pub fn new(hash: Hash, first: ClientFirst, salt: &[u8], iterations: u32, nonce: &Nonce) -> Self {
        let nonce = format!("{}{}", first.nonce, URL_SAFE_NO_PAD.encode(nonce));
        Self { hash, first, message: format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt)), nonce }
    }

    pub fn message(&self) -> &[u8] {
        self.message.as_bytes()
    }

    pub fn client_first(&self) -> &ClientFirst {
        &self.first
    }

    /// Checks the client's proof and returns the server's. `keys` is `None` for an unknown user, which takes the same steps.
    pub fn verify(&self, client_final: &[u8], keys: Option<&Keys>) -> Result<Vec<u8>, SaslError> {
        let (without_proof, proof) = bounded_text(client_final)?.rsplit_once(",p=").ok_or(SaslError::Malformed)?;
        let mut fields = without_proof.split(',');
        let (binding, nonce, proof) = (decode(field(&mut fields, "c=")?)?, field(&mut fields, "r=")?, decode(proof)?);
        // librdkafka before 2.6.1 repeats its own nonce in front.
        let is_ours = nonce == self.nonce || nonce.strip_prefix(&self.first.nonce) == Some(&self.nonce);
        if !is_ours || binding != self.first.header.as_bytes() {
            return Err(SaslError::Altered);
        }
        let signed = format!("{},{},{without_proof}", self.first.bare, self.message);
        let stored_key = keys.map_or(&[][..], |keys| &keys.stored_key);
        let client_key = xor(&proof, &self.hash.hmac(stored_key, signed.as_bytes()));
        let matches = verify_slices_are_equal(&self.hash.digest(&client_key), stored_key).is_ok() && proof.len() == stored_key.len();
        let keys = keys.filter(|_| matches).ok_or(SaslError::InvalidCredentials)?;
        Ok(format!("v={}", STANDARD.encode(self.hash.hmac(&keys.server_key, signed.as_bytes()))).into_bytes())
    }
}

/// The client side.
#[derive(Debug)]
pub(super) struct Client {
    hash: Hash,
    password: Secret,
    nonce: String,
    bare: String,
    /// Known once the proof has been sent.
    server_final: Option<Secret>,
}

impl Client {
    /// Also returns the first message.
    pub(super) fn new(hash: Hash, user: &str, password: Secret, is_token: bool, nonce: String) -> (Self, String) {
        let extension = if is_token { ",tokenauth=true" } else { "" };
        let bare = format!("n={},r={nonce}{extension}", user.replace('=', "=3D").replace(',', "=2C"));
        let message = format!("n,,{bare}");
        (Self { hash, password, nonce, bare, server_final: None }, message)
    }

    /// The next message; `None` once the server has proved itself.
    pub(super) fn step(&mut self, message: &[u8]) -> Result<Option<String>, SaslError> {
        let message = bounded_text(message)?;
        let mut fields = message.split(',');
        if let Some(expected) = &self.server_final {
            let verified = verify_slices_are_equal(fields.next().unwrap_or_default().as_bytes(), expected.expose().as_bytes());
            return verified.map(|()| None).map_err(|_| SaslError::ServerSignature);
        }
        let (nonce, salt) = (field(&mut fields, "r=")?, decode(field(&mut fields, "s=")?)?);
        let iterations = field(&mut fields, "i=")?.parse().ok().filter(|count| CLIENT_ITERATIONS.contains(count));
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(SaslError::Altered);
        }
        let hash = self.hash;
        let salted = hash.salted_password(self.password.expose().as_bytes(), &salt, iterations.ok_or(SaslError::Iterations)?);
        let (keys, without_proof) = (hash.keys(&salted), format!("c=biws,r={nonce}"));
        let signed = format!("{},{message},{without_proof}", self.bare);
        let proof = xor(&hash.hmac(&salted, b"Client Key"), &hash.hmac(&keys.stored_key, signed.as_bytes()));
        self.server_final = Some(Secret::new(format!("v={}", STANDARD.encode(hash.hmac(&keys.server_key, signed.as_bytes())))));
        Ok(Some(format!("{without_proof},p={}", STANDARD.encode(proof))))
    }
}

fn bounded_text(message: &[u8]) -> Result<&str, SaslError> {
    if message.len() > MAX_MESSAGE_BYTES { Err(SaslError::Malformed) } else { text(message) }
}

fn field<'a>(fields: &mut impl Iterator<Item = &'a str>, prefix: &str) -> Result<&'a str, SaslError> {
    fields.next().and_then(|field| field.strip_prefix(prefix)).ok_or(SaslError::Malformed)
}

fn decode(base64: &str) -> Result<Vec<u8>, SaslError> {
    STANDARD.decode(base64).map_err(|_| SaslError::Malformed)
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(hash: Hash, password: &str) -> Keys {
        hash.keys(&hash.salted_password(password.as_bytes(), b"salt", 4096))
    }

    /// Returns the client, the server and the client's final message.
    fn start(hash: Hash, user: &str) -> (Client, Challenge, String) {
        let (mut client, first) = Client::new(hash, user, Secret::new("pw"), true, "abc".to_owned());
        let server = Challenge::new(hash, ClientFirst::parse(first.as_bytes()).unwrap(), b"salt", 4096, &[7; 24]);
        let last = client.step(server.message()).unwrap().unwrap();
        (client, server, last)
    }

    #[test]
    fn the_client_reproduces_the_example_of_rfc_7677() {
        let (mut client, first) = Client::new(Hash::Sha256, "user", Secret::new("pencil"), false, "rOprNGfwEbeRWgbNEkqO".to_owned());
        assert_eq!(first, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let last = client.step(format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096").as_bytes()).unwrap().unwrap();
        assert_eq!(last, format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(client.step(b""), Err(SaslError::ServerSignature));
        assert_eq!(client.step(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="), Ok(None));
    }

    #[test]
    fn an_unknown_user_fails_like_a_wrong_password() {
        for hash in [Hash::Sha256, Hash::Sha512] {
            let (mut client, server, last) = start(hash, "a=b,c");
            assert_eq!((server.client_first().user.as_str(), server.client_first().is_token), ("a=b,c", true));
            assert_eq!(server.verify(last.as_bytes(), Some(&keys(hash, "other"))), Err(SaslError::InvalidCredentials));
            assert_eq!(server.verify(last.as_bytes(), None), Err(SaslError::InvalidCredentials));
            assert_eq!(client.step(&server.verify(last.as_bytes(), Some(&keys(hash, "pw"))).unwrap()), Ok(None));
        }
    }

    #[test]
    fn altered_messages_are_refused() {
        let (_, server, last) = start(Hash::Sha256, "u");
        let verify = |message: String| server.verify(message.as_bytes(), Some(&keys(Hash::Sha256, "pw")));
        for (from, to) in [("r=abc", "r=abd"), ("r=abc", "r=xabc"), (",p=", "x,p="), ("c=biws", "c=eSws")] {
            assert_eq!(verify(last.replace(from, to)), Err(SaslError::Altered), "{to}");
        }
        assert_eq!(verify(last.replace("r=abc", "r=abcabc")), Err(SaslError::InvalidCredentials), "the proof covers the nonce as sent");
        assert_eq!(verify(format!("c=biws,r={},p=", server.nonce)), Err(SaslError::InvalidCredentials));
        let challenges =
            [("r=abc,s=,i=4096", SaslError::Altered), ("r=xbcd,s=,i=4096", SaslError::Altered), ("r=abcd,s=,i=1", SaslError::Iterations)];
        for (challenge, error) in challenges.into_iter().chain([("r=abcd,s=,i=4000000000", SaslError::Iterations)]) {
            let (mut client, _) = Client::new(Hash::Sha256, "u", Secret::new("pw"), false, "abc".to_owned());
            assert_eq!(client.step(challenge.as_bytes()), Err(error));
        }
        let oversized = format!("n,,n=u,r={}", "x".repeat(MAX_MESSAGE_BYTES));
        for first in ["", "p=tls-unique,,n=u,r=x", "n,a=root,n=u,r=x", "n,,m=x,n=u,r=x", "n,,n=u=,r=x", "n,,n=u,r=", &oversized] {
            assert!(ClientFirst::parse(first.as_bytes()).is_err(), "{first}");
        }
    }

    #[test]
    fn a_derived_salt_is_stable_and_resembles_its_model() {
        assert_eq!(derived_salt(b"k", "ann", None), derived_salt(b"k", "ann", Some(&new_salt(&[1; 24]))));
        assert_ne!(derived_salt(b"k", "ann", None), derived_salt(b"k", "bob", None));
        let binary = derived_salt(b"k", "ann", Some(&[0xff; 100]));
        assert!(binary.len() == 100 && !binary.is_ascii());
    }
}
