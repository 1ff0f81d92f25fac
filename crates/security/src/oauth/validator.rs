//! Validates JSON Web Tokens against a JSON Web Key Set. Only asymmetric signatures count, because a key set is public.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use serde_json::Value;

use super::FetchError;
use super::endpoint::Endpoint;
use crate::{ConfigError, Options, ReadFile, Secret};

const URL_OPTION: &str = "sasl.oauthbearer.jwks.endpoint.url";
const VALIDATORS: [&str; 2] =
    ["org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator", "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator"];
/// Anyone can send a token with an unknown key id, so this bounds the load on the identity provider.
const MIN_REFRESH_PAUSE_MS: u64 = 10_000;
const MAX_TOKEN_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub struct Validator {
    endpoint: Endpoint,
    audiences: Vec<String>,
    issuer: Option<String>,
    subject_claim: String,
    clock_skew_ms: f64,
    refresh_ms: u64,
    key_set: Mutex<KeySet>,
    /// The OAuth options and the JAAS options that it was built from.
    source: (Options, Options),
}

#[derive(Debug)]
struct KeySet {
    keys: Arc<[Key]>,
    fetched_at_ms: i64,
    /// The start of the last refresh.
    attempted_at_ms: Option<i64>,
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

/// The holder of a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subject {
    pub name: String,
    /// When the token stops being accepted, including the allowed clock skew.
    pub expires_at_ms: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    #[error("the token is not a JWT with an asymmetric signature")]
    Malformed,
    #[error("the key set has no key for the token")]
    UnknownKey,
    #[error("the token's signature is invalid")]
    Signature,
    #[error("the token has expired, or has no expiry")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("the token's audience does not match sasl.oauthbearer.expected.audience")]
    Audience,
    #[error("the token's issuer is not sasl.oauthbearer.expected.issuer")]
    Issuer,
    #[error("the token lacks the claim that sasl.oauthbearer.sub.claim.name names")]
    NoSubject,
}

impl Validator {
    /// Fetches the key set, so it blocks. `module` holds the options of the listener's JAAS entry.
    pub fn load(now_ms: i64, options: &Options, module: &Options, read: ReadFile<'_>) -> Result<Self, ConfigError> {
        options.require_built_in("sasl.oauthbearer.jwt.validator.class", &VALIDATORS)?;
        let endpoint = Endpoint::load(URL_OPTION, "sasl.oauthbearer.jwks.endpoint.retry.backoff", options, module, read)?;
        let keys = endpoint.fetch_with_retries(None, read).and_then(|text| parse_keys(&endpoint, &text))?;
        Ok(Self {
            endpoint,
            audiences: options.list("sasl.oauthbearer.expected.audience").map(str::to_owned).collect(),
            issuer: options.get("sasl.oauthbearer.expected.issuer").map(str::to_owned),
            subject_claim: options.get("sasl.oauthbearer.sub.claim.name").unwrap_or("sub").to_owned(),
            clock_skew_ms: options.number("sasl.oauthbearer.clock.skew.seconds", 30)? as f64 * 1000.0,
            refresh_ms: options.number("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?,
            key_set: Mutex::new(KeySet { keys, fetched_at_ms: now_ms, attempted_at_ms: None }),
            source: (oauth_options(options), module.clone()),
        })
    }

    /// Whether [`Validator::load`] would build the same validator from these options.
    pub fn is_for(&self, options: &Options, module: &Options) -> bool {
        self.source.0 == oauth_options(options) && self.source.1 == *module
    }

    /// Whether the caller should [`refresh`](Self::refresh) first: the key set is old, or lacks the token's key. It returns `true` to
    /// one caller in ten seconds at most.
    pub fn claim_refresh(&self, now_ms: i64, token: &Secret) -> bool {
        let id = header(token).ok().and_then(|header| header.kid);
        let mut set = self.key_set();
        let is_wanted = now_ms.abs_diff(set.fetched_at_ms) >= self.refresh_ms || id.is_some() && set.keys.iter().all(|key| key.id != id);
        let is_claimed = is_wanted && set.attempted_at_ms.is_none_or(|at| now_ms.abs_diff(at) >= MIN_REFRESH_PAUSE_MS);
        if is_claimed {
            set.attempted_at_ms = Some(now_ms);
        }
        is_claimed
    }

    /// Fetches the key set, so it blocks. After an error the previous keys stay in use.
    pub fn refresh(&self, now_ms: i64, read: ReadFile<'_>) -> Result<(), FetchError> {
        let keys = parse_keys(&self.endpoint, &self.endpoint.fetch(None, read)?)?;
        let mut set = self.key_set();
        (set.keys, set.fetched_at_ms) = (keys, now_ms);
        Ok(())
    }

    pub fn validate(&self, now_ms: i64, token: &Secret) -> Result<Subject, TokenError> {
        let claims = self.verified_claims(token)?;
        let millis = |claim: &str| claims.get(claim).map(|seconds| seconds.as_f64().map(|seconds| seconds * 1000.0));
        let expires_at_ms = (millis("exp").flatten().ok_or(TokenError::Expired)? + self.clock_skew_ms) as i64;
        if now_ms >= expires_at_ms {
            return Err(TokenError::Expired);
        }
        if millis("nbf").is_some_and(|from| from.is_none_or(|from| (now_ms as f64) < from - self.clock_skew_ms)) {
            return Err(TokenError::NotYetValid);
        }
        let name = claims[&self.subject_claim].as_str().map(str::trim).filter(|name| !name.is_empty()).ok_or(TokenError::NoSubject)?;
        Ok(Subject { name: name.to_owned(), expires_at_ms })
    }

    /// Checks the signature, the audience and the issuer. The library would check times against the system's clock.
    fn verified_claims(&self, token: &Secret) -> Result<Value, TokenError> {
        let header = header(token)?;
        let mut validation = Validation::new(header.alg);
        validation.validate_exp = false;
        validation.aud = (!self.audiences.is_empty()).then(|| self.audiences.iter().cloned().collect());
        validation.iss = self.issuer.clone().map(|issuer| [issuer].into());
        let required = [validation.aud.as_ref().map(|_| "aud"), validation.iss.as_ref().map(|_| "iss")];
        validation.required_spec_claims = required.into_iter().flatten().map(str::to_owned).collect();
        let keys = Arc::clone(&self.key_set().keys);
        let fits = |key: &&Key| {
            (header.kid.is_none() || key.id == header.kid)
                && key.key.family() == header.alg.family()
                && key.algorithm.is_none_or(|algorithm| algorithm == header.alg)
        };
        let mut failure = TokenError::UnknownKey;
        for key in keys.iter().filter(fits) {
            match jsonwebtoken::decode::<Value>(token.expose(), &key.key, &validation).map_err(jsonwebtoken::errors::Error::into_kind) {
                Ok(token) => return Ok(token.claims),
                Err(ErrorKind::InvalidAudience) => return Err(TokenError::Audience),
                Err(ErrorKind::InvalidIssuer) => return Err(TokenError::Issuer),
                Err(ErrorKind::MissingRequiredClaim(claim)) => {
                    return Err(if claim == "aud" { TokenError::Audience } else { TokenError::Issuer });
                }
                Err(ErrorKind::InvalidSignature) => failure = TokenError::Signature,
                Err(_) => failure = TokenError::Malformed,
            }
        }
        Err(failure)
    }

    fn key_set(&self) -> MutexGuard<'_, KeySet> {
        self.key_set.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn oauth_options(options: &Options) -> Options {
    options.with_prefix("sasl.oauthbearer.").chain(options.with_prefix("sasl.login.")).collect()
}

fn header(token: &Secret) -> Result<jsonwebtoken::Header, TokenError> {
    let token = Some(token.expose()).filter(|token| token.len() <= MAX_TOKEN_BYTES);
    let header = token.and_then(|token| jsonwebtoken::decode_header(token).ok());
    header.filter(|header| header.alg.family() != AlgorithmFamily::Hmac && header.crit.is_none()).ok_or(TokenError::Malformed)
}

/// Skips keys that are for encryption, symmetric, or of an unknown type.
fn parse_keys(endpoint: &Endpoint, text: &str) -> Result<Arc<[Key]>, FetchError> {
    let set: Value = serde_json::from_str(text).map_err(|_| endpoint.invalid("the key set is not JSON"))?;
    let parse = |jwk: &Value| {
        let key = DecodingKey::from_jwk(&serde_json::from_value::<Jwk>(jwk.clone()).ok()?).ok()?;
        let algorithm = jwk["alg"].as_str().map(str::parse).transpose().ok()?;
        let is_usable = key.family() != AlgorithmFamily::Hmac && jwk["use"].as_str().is_none_or(|purpose| purpose == "sig");
        is_usable.then(|| Key { id: jwk["kid"].as_str().map(str::to_owned), algorithm, key })
    };
    let keys: Arc<[Key]> = set["keys"].as_array().into_iter().flatten().filter_map(parse).collect();
    if keys.is_empty() { Err(endpoint.invalid("the key set has no RSA, ECDSA or EdDSA signing key")) } else { Ok(keys) }
}
