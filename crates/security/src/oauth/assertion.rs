//! Provides the JWT assertion that a client exchanges for an access token: read from a file, or signed with a private key.
//!
//! The files are read for each assertion, so they can be replaced at any time.

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use milena_config::property;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Map, Value};

use crate::{ConfigError, Options, ReadFile, Secret, tls};

pub(super) const FILE: &str = "sasl.oauthbearer.assertion.file";
pub(super) const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
pub(super) const ISSUER: &str = "sasl.oauthbearer.assertion.claim.iss";
const PASSPHRASE: &str = "sasl.oauthbearer.assertion.private.key.passphrase";
const TEMPLATE: &str = "sasl.oauthbearer.assertion.template.file";
const ALGORITHM: &str = "sasl.oauthbearer.assertion.algorithm";
const HAS_ID: &str = "sasl.oauthbearer.assertion.claim.jti.include";

type Object = Map<String, Value>;

#[derive(Debug)]
pub(super) struct Assertion(Options);

impl Assertion {
    /// Creates one assertion, so that a wrong option or key is reported before the first login.
    pub(super) fn load(options: &Options, read: ReadFile<'_>) -> Result<Self, ConfigError> {
        let assertion = Self(options.clone());
        assertion.create(0, read).map(|_| assertion)
    }

    pub(super) fn create(&self, now_ms: i64, read: ReadFile<'_>) -> Result<Secret, ConfigError> {
        if let Some(bytes) = self.0.file(FILE, read)? {
            let text = milena_config::decode_text(&bytes).map_err(|error| ConfigError::new(FILE, error))?;
            let is_jwt = text.trim().bytes().all(|byte| byte.is_ascii_graphic()) && text.split('.').count() == 3;
            return is_jwt.then(|| Secret::new(text.trim())).ok_or_else(|| ConfigError::new(FILE, "the file does not hold one signed JWT"));
        }
        let missing = || ConfigError::new(KEY_FILE, format_args!("a JWT assertion needs it, or {FILE}"));
        let key = tls::private_key(KEY_FILE, &self.0.file(KEY_FILE, read)?.ok_or_else(missing)?, self.0.get(PASSPHRASE))?;
        let algorithm = self.0.get(ALGORITHM).unwrap_or("RS256").to_ascii_uppercase();
        let (mut header, from_template) = self.template(read)?;
        header.extend([("alg".to_owned(), algorithm.as_str().into()), ("typ".to_owned(), "JWT".into())]);
        let parts = [header, self.claims(now_ms / 1000, from_template)?];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(Value::Object(part).to_string())).join(".");
        let (signature, needed) = match algorithm.as_str() {
            "RS256" => (sign_rsa(&key, signed.as_bytes()), "an RSA key of 2048 to 8192 bits"),
            "ES256" => (sign_ecdsa(&key, signed.as_bytes()), "an ECDSA key on the curve P-256"),
            other => return Err(ConfigError::new(ALGORITHM, format_args!("`{other}` is neither RS256 nor ES256"))),
        };
        let signature = signature.ok_or_else(|| ConfigError::new(KEY_FILE, format_args!("{ALGORITHM}={algorithm} needs {needed}")))?;
        Ok(Secret::new(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))))
    }

    /// The template's header and payload; both empty without a template.
    fn template(&self, read: ReadFile<'_>) -> Result<(Object, Object), ConfigError> {
        let Some(bytes) = self.0.file(TEMPLATE, read)? else { return Ok(Default::default()) };
        let invalid = || ConfigError::new(TEMPLATE, "expected a JSON object with the optional objects `header` and `payload`");
        let text = milena_config::decode_text(&bytes).map_err(|_| invalid())?;
        let template: Object = serde_json::from_str(&text).map_err(|_| invalid())?;
        let part = |name: &str| template.get(name).map_or(Some(Object::new()), |part| part.as_object().cloned()).ok_or_else(invalid);
        Ok((part("header")?, part("payload")?))
    }

    /// As in Kafka, the template overrides the options, and the times and the identifier override the template.
    fn claims(&self, now: i64, from_template: Object) -> Result<Object, ConfigError> {
        let option = |claim: &str| format!("sasl.oauthbearer.assertion.claim.{claim}");
        let seconds = |claim: &str, default: u64, limit: u32| {
            let name = option(claim);
            let seconds = u32::try_from(self.0.number(&name, default)?).ok().filter(|seconds| *seconds <= limit);
            seconds.map(i64::from).ok_or_else(|| ConfigError::new(&name, format_args!("expected 0 to {limit}")))
        };
        let configured = |claim: &str| Some((claim.to_owned(), Value::from(self.0.get(&option(claim))?)));
        let mut claims: Object = ["iss", "sub", "aud"].into_iter().filter_map(configured).collect();
        claims.extend(from_template);
        let times = [("iat", now), ("exp", now + seconds("exp.seconds", 300, 86_400)?), ("nbf", now - seconds("nbf.seconds", 60, 3600)?)];
        claims.extend(times.map(|(claim, time)| (claim.to_owned(), Value::from(time))));
        if self.0.get(HAS_ID).map_or(Ok(false), property::boolean).map_err(|_| ConfigError::new(HAS_ID, "expected true or false"))? {
            let mut id = [0; 16];
            SystemRandom::new().fill(&mut id).map_err(|_| ConfigError::new(HAS_ID, "the system provides no random numbers"))?;
            claims.insert("jti".to_owned(), URL_SAFE_NO_PAD.encode(id).into());
        }
        Ok(claims)
    }
}

fn sign_rsa(key: &PrivateKeyDer<'_>, message: &[u8]) -> Option<Vec<u8>> {
    let key = RsaKeyPair::from_pkcs8(key.secret_der()).or_else(|_| RsaKeyPair::from_der(key.secret_der())).ok()?;
    let mut signature = vec![0; key.public_modulus_len()];
    key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).ok().map(|()| signature)
}

fn sign_ecdsa(key: &PrivateKeyDer<'_>, message: &[u8]) -> Option<Vec<u8>> {
    let key = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_FIXED_SIGNING, key.secret_der()).ok()?;
    Some(key.sign(&SystemRandom::new(), message).ok()?.as_ref().to_vec())
}
