//! Splits signed JSON Web Tokens (RFC 7515), reads public JSON Web Keys (RFC 7517), and selects the AWS-LC algorithm for a pair of them.
#![deny(clippy::indexing_slicing, clippy::unwrap_used, clippy::panic)]

use aws_lc_rs::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

const MAX_TOKEN_BYTES: usize = 256 << 10;

/// A token whose signature has not been checked.
pub(super) struct Token<'a> {
    pub(super) key_id: Option<String>,
    algorithm_name: String,
    algorithm: Algorithm,
    /// The encoded header and payload.
    signed: &'a str,
    payload: &'a str,
    signature: Vec<u8>,
}

#[derive(Clone, Copy)]
enum Algorithm {
    Rsa(&'static RsaParameters),
    /// With the curve's name in a key set.
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

/// A key that may verify signatures.
#[derive(Debug)]
pub(super) struct Key {
    pub(super) id: Option<String>,
    algorithm_name: Option<String>,
    material: Material,
}

#[derive(Debug)]
enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Curve { name: String, point: Vec<u8> },
}

impl<'a> Token<'a> {
    /// `None` unless it has three parts, an asymmetric algorithm and no critical header.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (signed, signature) = Some(text).filter(|text| text.len() <= MAX_TOKEN_BYTES)?.rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        let header = object(header).filter(|header| header.get("crit").is_none())?;
        let algorithm_name = header.get("alg")?.as_str()?.to_owned();
        let algorithm = match algorithm_name.as_str() {
            "RS256" => Algorithm::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Algorithm::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Algorithm::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Algorithm::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Algorithm::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Algorithm::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Algorithm::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED),
            "ES384" => Algorithm::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED),
            "ES512" => Algorithm::Curve("P-521", &signature::ECDSA_P521_SHA512_FIXED),
            "EdDSA" => Algorithm::Curve("Ed25519", &signature::ED25519),
            _ => return None,
        };
        let key_id = optional_text(&header, "kid")?;
        Some(Self { key_id, algorithm_name, algorithm, signed, payload, signature: URL_SAFE_NO_PAD.decode(signature).ok()? })
    }

    /// `None` unless the payload is a JSON object.
    pub(super) fn claims(&self) -> Option<Value> {
        object(self.payload)
    }
}

impl Key {
    /// `None` for a key that is malformed, symmetric, of an unknown type, or not meant for verifying.
    pub(super) fn parse(jwk: &Value) -> Option<Self> {
        let operations = jwk.get("key_ops").filter(|operations| !operations.is_null());
        let may_verify = operations.is_none_or(|list| list.as_array().is_some_and(|list| list.iter().any(|name| name == "verify")));
        if !may_verify || optional_text(jwk, "use")?.is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let curve = |name: &str, point| Material::Curve { name: name.to_owned(), point };
        let material = match (jwk.get("kty")?.as_str()?, jwk.get("crv").and_then(Value::as_str)) {
            ("RSA", _) => Material::Rsa(RsaPublicKeyComponents { n: integer(jwk, "n")?, e: integer(jwk, "e")? }),
            ("EC", Some(name @ "P-256")) => curve(name, point(jwk, 32)?),
            ("EC", Some(name @ "P-384")) => curve(name, point(jwk, 48)?),
            ("EC", Some(name @ "P-521")) => curve(name, point(jwk, 66)?),
            ("OKP", Some(name @ "Ed25519")) => curve(name, bytes(jwk, "x")?),
            _ => return None,
        };
        Some(Self { id: optional_text(jwk, "kid")?, algorithm_name: optional_text(jwk, "alg")?, material })
    }

    /// Whether the signature of `token` is valid; `None` if the token asks for another key or algorithm.
    pub(super) fn verifies(&self, token: &Token<'_>) -> Option<bool> {
        let is_named = token.key_id.is_none() || token.key_id == self.id;
        if !is_named || self.algorithm_name.as_ref().is_some_and(|name| *name != token.algorithm_name) {
            return None;
        }
        let (message, signature) = (token.signed.as_bytes(), &token.signature[..]);
        match (&self.material, token.algorithm) {
            (Material::Rsa(key), Algorithm::Rsa(parameters)) => Some(key.verify(parameters, message, signature).is_ok()),
            (Material::Curve { name, point }, Algorithm::Curve(curve, algorithm)) if name == curve => {
                Some(UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok())
            }
            _ => None,
        }
    }
}

/// serde_json limits nesting to 128 levels.
fn object(encoded: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(encoded).ok()?).ok().filter(Value::is_object)
}

/// `None` if the member is present but not a string.
fn optional_text(object: &Value, name: &str) -> Option<Option<String>> {
    object.get(name).filter(|value| !value.is_null()).map_or(Some(None), |value| value.as_str().map(|text| Some(text.to_owned())))
}

/// Some issuers pad their keys or use the standard base64 alphabet, and Kafka accepts both.
fn bytes(jwk: &Value, name: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(jwk.get(name)?.as_str()?.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()
}

/// Without the leading zeros that Java's `BigInteger` writes.
fn integer(jwk: &Value, name: &str) -> Option<Vec<u8>> {
    Some(bytes(jwk, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// The uncompressed point (SEC 1, 2.3.3), with coordinates of `width` bytes.
fn point(jwk: &Value, width: usize) -> Option<Vec<u8>> {
    let mut point = vec![4];
    for coordinate in [integer(jwk, "x")?, integer(jwk, "y")?] {
        point.extend(std::iter::repeat_n(0, width.checked_sub(coordinate.len())?).chain(coordinate));
    }
    Some(point)
}
