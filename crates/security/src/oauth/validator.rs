//! Validates JSON Web Tokens against a JSON Web Key Set. Only asymmetric signatures count, because a key set is public.

use std::sync::{Arc, Mutex, MutexGuard};

use milena_config::property::boolean;
use milena_support::lock;
use serde_json::Value;

use super::FetchError;
use super::endpoint::{Endpoint, PROXY_OPTION};
use super::jwt::{Key, Token};
use crate::{ConfigError, Options, ReadFile, Secret};

const URL_OPTION: &str = "sasl.oauthbearer.jwks.endpoint.url";
const GROUPS_OPTION: &str = "milena.oauth.groups.claim.name";
/// Every check of a permission looks up each group.
const GROUPS_MAX: usize = 1000;
const VALIDATORS: [&str; 2] =
    ["org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator", "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator"];
/// Anyone can send a token with an unknown key id, so this bounds the load on the identity provider.
const MIN_REFRESH_PAUSE_MS: u64 = 10_000;
const NO_KEYS: &str = "the key set has no RSA, ECDSA or EdDSA signing key";

#[derive(Debug)]
pub struct Validator {
    endpoint: Endpoint,
    audiences: Vec<String>,
    allows_any_audience: bool,
    issuer: Option<String>,
    allows_any_issuer: bool,
    subject_claim: String,
    groups_claim: Option<String>,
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
    /// Why there are no keys.
    absence: Option<String>,
}

/// The holder of a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subject {
    pub name: String,
    /// When the token stops being accepted: its `exp` claim.
    pub expires_at_ms: i64,
    /// The names in the claim of `milena.oauth.groups.claim.name`. Empty without that option, or without that claim.
    pub groups: Vec<String>,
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
    #[error("the token has no valid iat claim")]
    NoIssueTime,
    #[error("the claim that {GROUPS_OPTION} names is neither a string nor a list of at most {GROUPS_MAX} strings")]
    Groups,
}

impl Validator {
    /// Fetches the key set, so it blocks. `module` holds the options of the listener's JAAS entry.
    pub fn load(now_ms: i64, options: &Options, module: &Options, read: ReadFile<'_>) -> Result<Self, ConfigError> {
        let validator = Self::without_keys(now_ms, options, module, read)?;
        let text = validator.endpoint.with_retries(|| validator.endpoint.fetch(None, read))?;
        validator.set_first_keys(&text)?;
        Ok(validator)
    }

    /// As [`Validator::load`], but tries once, and has no keys if the provider does not supply them. [`Validator::refresh`] then fetches them.
    pub fn load_despite_outage(now_ms: i64, options: &Options, module: &Options, read: ReadFile<'_>) -> Result<Self, ConfigError> {
        let validator = Self::without_keys(now_ms, options, module, read)?;
        // A gateway in front of a provider that is down may respond with anything.
        match validator.endpoint.fetch(None, read).and_then(|text| validator.set_first_keys(&text)) {
            Err(error) if validator.endpoint.is_file() => return Err(error.into()),
            Err(error) => validator.key_set().absence = Some(error.to_string()),
            Ok(()) => {}
        }
        Ok(validator)
    }

    fn without_keys(now_ms: i64, options: &Options, module: &Options, read: ReadFile<'_>) -> Result<Self, ConfigError> {
        options.require_built_in("sasl.oauthbearer.jwt.validator.class", &VALIDATORS)?;
        let is_true = |name| options.get(name).map_or(Ok(false), boolean).map_err(|error| ConfigError::new(name, error));
        let audiences: Vec<String> = options.list("sasl.oauthbearer.expected.audience").map(str::to_owned).collect();
        Ok(Self {
            endpoint: Endpoint::load(URL_OPTION, "sasl.oauthbearer.jwks.endpoint.retry.backoff", options, module, read)?,
            allows_any_audience: is_true("sasl.oauthbearer.allow.unverified.audience")? && audiences.is_empty(),
            audiences,
            issuer: options.get("sasl.oauthbearer.expected.issuer").map(str::to_owned),
            allows_any_issuer: is_true("sasl.oauthbearer.allow.unverified.issuer")?,
            subject_claim: options.get("sasl.oauthbearer.sub.claim.name").unwrap_or("sub").to_owned(),
            groups_claim: options.get(GROUPS_OPTION).map(str::to_owned),
            clock_skew_ms: options.number("sasl.oauthbearer.clock.skew.seconds", 30)? as f64 * 1000.0,
            refresh_ms: options.number("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?,
            key_set: Mutex::new(KeySet { keys: Arc::default(), fetched_at_ms: now_ms, attempted_at_ms: None, absence: None }),
            source: (oauth_options(options), module.clone()),
        })
    }

    fn set_first_keys(&self, text: &str) -> Result<(), FetchError> {
        let keys = parse_keys(&self.endpoint, text)?;
        if keys.is_empty() {
            return Err(self.endpoint.invalid(NO_KEYS));
        }
        self.key_set().keys = keys;
        Ok(())
    }

    /// Why it has no keys; `None` if it has any.
    pub fn missing_keys(&self) -> Option<String> {
        self.key_set().absence.clone()
    }

    /// Whether it reads the groups of a token's holder.
    pub fn has_groups(&self) -> bool {
        self.groups_claim.is_some()
    }

    /// Whether it accepts any issuer, although no option asks for that.
    pub fn lacks_issuer(&self) -> bool {
        self.issuer.is_none() && !self.allows_any_issuer
    }

    /// Whether [`Validator::load`] would build the same validator from these options.
    pub fn is_for(&self, options: &Options, module: &Options) -> bool {
        self.source.0 == oauth_options(options) && self.source.1 == *module
    }

    /// Whether the caller should [`refresh`](Self::refresh) first: the key set is old, or lacks the token's key. It returns `true` to
    /// one caller in ten seconds at most.
    pub fn claim_refresh(&self, now_ms: i64, token: &Secret) -> bool {
        let id = Token::parse(token.expose()).and_then(|token| token.key_id);
        let mut set = self.key_set();
        let lacks_key = set.keys.iter().all(|key| id.is_some() && key.id != id);
        let is_wanted = now_ms.abs_diff(set.fetched_at_ms) >= self.refresh_ms || lacks_key;
        let is_claimed = is_wanted && set.attempted_at_ms.is_none_or(|at| now_ms.abs_diff(at) >= MIN_REFRESH_PAUSE_MS);
        if is_claimed {
            set.attempted_at_ms = Some(now_ms);
        }
        is_claimed
    }

    /// Fetches the key set, so it blocks. After an error the previous keys stay in use. A set without keys withdraws them all.
    pub fn refresh(&self, now_ms: i64, read: ReadFile<'_>) -> Result<(), FetchError> {
        let fetched = self.endpoint.fetch(None, read).and_then(|text| parse_keys(&self.endpoint, &text));
        let mut set = self.key_set();
        if let (Err(error), Some(absence)) = (&fetched, &mut set.absence) {
            *absence = error.to_string();
        }
        set.keys = fetched?;
        set.fetched_at_ms = now_ms;
        set.absence = set.keys.is_empty().then(|| self.endpoint.invalid(NO_KEYS).to_string());
        Ok(())
    }

    pub fn validate(&self, now_ms: i64, token: &Secret) -> Result<Subject, TokenError> {
        let claims = self.verified_claims(token)?;
        self.check_parties(&claims)?;
        let millis = |claim: &str| claims.get(claim).map(|seconds| seconds.as_f64().map(|seconds| seconds * 1000.0));
        // As in Kafka, the clock skew does not extend a token, because its session ends at `exp`.
        let expires_at_ms = millis("exp").flatten().ok_or(TokenError::Expired)? as i64;
        if now_ms >= expires_at_ms {
            return Err(TokenError::Expired);
        }
        if millis("nbf").is_some_and(|from| from.is_none_or(|from| (now_ms as f64) < from - self.clock_skew_ms)) {
            return Err(TokenError::NotYetValid);
        }
        millis("iat").flatten().filter(|issued| *issued >= 0.0).ok_or(TokenError::NoIssueTime)?;
        // Java's `trim`. Removing Unicode spaces too would merge principals that the issuer keeps apart.
        let name = claims[&self.subject_claim].as_str().map(|name| name.trim_matches(|c| c <= ' '));
        let name = name.filter(|name| !name.is_empty()).ok_or(TokenError::NoSubject)?;
        Ok(Subject { name: name.to_owned(), expires_at_ms, groups: self.groups(&claims).ok_or(TokenError::Groups)? })
    }

    /// Some providers write a single group as a string, and omit the claim for none.
    fn groups(&self, claims: &Value) -> Option<Vec<String>> {
        let Some(name) = &self.groups_claim else { return Some(Vec::new()) };
        let nested = || name.split('.').fold(claims, |outer, key| &outer[key]);
        match claims.get(name).unwrap_or_else(nested) {
            Value::Null => Some(Vec::new()),
            Value::String(group) => Some(vec![group.clone()]),
            Value::Array(groups) if groups.len() <= GROUPS_MAX => groups.iter().map(|group| group.as_str().map(str::to_owned)).collect(),
            _ => None,
        }
    }

    /// The claims, if a key of the set has signed them.
    fn verified_claims(&self, token: &Secret) -> Result<Value, TokenError> {
        let (token, keys) = (Token::parse(token.expose()).ok_or(TokenError::Malformed)?, Arc::clone(&self.key_set().keys));
        let mut failure = TokenError::UnknownKey;
        for is_valid in keys.iter().filter_map(|key| key.verifies(&token)) {
            if is_valid {
                return token.claims().ok_or(TokenError::Malformed);
            }
            failure = TokenError::Signature;
        }
        Err(failure)
    }

    /// A token with an audience is only for those that it names, even if no audience is configured (RFC 7519, 4.1.3).
    fn check_parties(&self, claims: &Value) -> Result<(), TokenError> {
        let is_expected = |audience: &Value| self.audiences.iter().any(|expected| audience == expected);
        let is_addressed = match &claims["aud"] {
            Value::Null => self.audiences.is_empty(),
            Value::Array(audiences) => audiences.iter().all(Value::is_string) && audiences.iter().any(is_expected),
            audience => is_expected(audience),
        };
        let is_issued = match (&claims["iss"], &self.issuer) {
            (issuer, Some(expected)) => issuer == expected,
            (issuer, None) => issuer.is_null() || issuer.is_string(),
        };
        (is_addressed || self.allows_any_audience).then_some(()).ok_or(TokenError::Audience)?;
        is_issued.then_some(()).ok_or(TokenError::Issuer)
    }

    fn key_set(&self) -> MutexGuard<'_, KeySet> {
        lock(&self.key_set)
    }
}

fn oauth_options(options: &Options) -> Options {
    ["sasl.oauthbearer.", "sasl.login.", PROXY_OPTION, GROUPS_OPTION].into_iter().flat_map(|prefix| options.with_prefix(prefix)).collect()
}

/// Skips keys that are not for verifying signatures, symmetric, or of an unknown type.
fn parse_keys(endpoint: &Endpoint, text: &str) -> Result<Arc<[Key]>, FetchError> {
    let set: Value = serde_json::from_str(text).map_err(|_| endpoint.invalid("the key set is not JSON"))?;
    let keys = set["keys"].as_array().ok_or_else(|| endpoint.invalid("the key set has no list `keys`"))?;
    Ok(keys.iter().filter_map(Key::parse).collect())
}
