//! Obtains access tokens with a client secret, with a JWT assertion (KIP-1139, KIP-1258), or from a file.

use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_support::lock;
use serde_json::Value;

use super::assertion::{self, Assertion};
use super::endpoint::{Endpoint, Form};
use super::{FetchError, jwt};
use crate::sasl::Verdicts;
use crate::{ConfigError, Options, ReadFile, Secret};

const RETRIEVER_OPTION: &str = "sasl.oauthbearer.jwt.retriever.class";
const CLIENT_ID_OPTION: &str = "sasl.oauthbearer.client.credentials.client.id";
const BEARER_RETRIEVER: &str = "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever";
const RETRIEVERS: [&str; 4] = [
    BEARER_RETRIEVER,
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
    "org.apache.kafka.common.security.oauthbearer.ClientCredentialsJwtRetriever",
    "org.apache.kafka.common.security.oauthbearer.FileJwtRetriever",
];
/// The pause after a failed renewal while the previous token is still valid, and before a token that has never worked is replaced.
const RETRY_PAUSE_MS: i64 = 10_000;

#[derive(Debug)]
pub(crate) struct TokenSource {
    endpoint: Endpoint,
    /// `None` for a file, which is read for every login.
    grant: Option<Grant>,
    scope: Option<String>,
    window_factor: f64,
    min_period_ms: f64,
    buffer_ms: f64,
    /// Locked during a request, so that concurrent logins share its token.
    cached: Mutex<Option<Cached>>,
}

/// How the client proves its identity to the token endpoint.
#[derive(Debug)]
enum Grant {
    /// The `Authorization` header.
    ClientSecret(Secret),
    /// RFC 7523, section 2.2.
    ClientAssertion { assertion: Assertion, client_id: Option<String> },
    /// RFC 7523, section 2.1.
    JwtBearer(Assertion),
}

#[derive(Debug)]
struct Cached {
    token: Secret,
    verdicts: Arc<Verdicts>,
    renew_at_ms: i64,
    expires_at_ms: i64,
    /// When the provider was last asked, and whether that failed.
    asked_at_ms: i64,
    has_renewal_failed: bool,
}

impl Cached {
    fn is_due(&self, now_ms: i64) -> bool {
        let has_paused = now_ms >= self.asked_at_ms.saturating_add(RETRY_PAUSE_MS);
        let is_old = now_ms >= self.renew_at_ms;
        if self.has_renewal_failed {
            has_paused
        } else {
            is_old || self.verdicts.was_withdrawn() || self.verdicts.was_refused() && has_paused
        }
    }

    fn lend(&self) -> (Secret, Arc<Verdicts>) {
        (self.token.clone(), Arc::clone(&self.verdicts))
    }
}

impl TokenSource {
    pub(crate) fn load(options: &Options, module: &Options, read: ReadFile<'_>) -> Result<Self, ConfigError> {
        const FACTOR: &str = "sasl.login.refresh.window.factor";
        options.require_built_in(RETRIEVER_OPTION, &RETRIEVERS)?;
        let endpoint = Endpoint::load("sasl.oauthbearer.token.endpoint.url", "sasl.login.retry.backoff", options, module, read)?;
        let factor = options.get(FACTOR).map_or(Some(0.8), |text| text.parse().ok()).filter(|factor| (0.5..=1.0).contains(factor));
        Ok(Self {
            grant: Grant::load(&endpoint, options, module, read)?,
            endpoint,
            scope: options.get("sasl.oauthbearer.scope").or(module.get("scope")).map(str::to_owned),
            window_factor: factor.ok_or_else(|| ConfigError::new(FACTOR, "expected a number from 0.5 to 1"))?,
            min_period_ms: options.number("sasl.login.refresh.min.period.seconds", 60)? as f64 * 1000.0,
            buffer_ms: options.number("sasl.login.refresh.buffer.seconds", 300)? as f64 * 1000.0,
            cached: Mutex::default(),
        })
    }

    /// Blocks unless a cached token is fresh enough. The login notes the server's answer in the verdicts.
    pub(crate) fn token(&self, now_ms: i64, read: ReadFile<'_>) -> Result<(Secret, Arc<Verdicts>), FetchError> {
        let Some(grant) = &self.grant else { return Ok((self.checked(self.endpoint.fetch(None, read)?.trim())?, Arc::default())) };
        let mut cached = lock(&self.cached);
        let Some(valid) = cached.as_mut().filter(|cached| now_ms < cached.expires_at_ms) else {
            let fetched = self.parse(now_ms, &self.endpoint.with_retries(|| self.request(now_ms, grant, read))?)?;
            return Ok(cached.insert(fetched).lend());
        };
        if valid.is_due(now_ms) {
            match self.request(now_ms, grant, read).and_then(|body| self.parse(now_ms, &body)) {
                Ok(renewed) => *valid = renewed,
                Err(_) => {
                    valid.asked_at_ms = now_ms;
                    valid.has_renewal_failed = true;
                }
            }
        }
        Ok(valid.lend())
    }

    /// Each request gets a new assertion, because a provider may accept an identifier only once.
    fn request(&self, now_ms: i64, grant: &Grant, read: ReadFile<'_>) -> Result<String, FetchError> {
        let create = |assertion: &Assertion| assertion.create(now_ms, read).map_err(|error| self.endpoint.invalid(error));
        let jwt;
        let (mut fields, mut authorization) = (vec![("grant_type", "client_credentials")], None);
        match grant {
            Grant::ClientSecret(header) => authorization = Some(header.expose()),
            Grant::ClientAssertion { assertion, client_id } => {
                jwt = create(assertion)?;
                fields.push(("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"));
                fields.push(("client_assertion", jwt.expose()));
                fields.extend(client_id.as_deref().map(|id| ("client_id", id)));
            }
            Grant::JwtBearer(assertion) => {
                jwt = create(assertion)?;
                fields = vec![("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"), ("assertion", jwt.expose())];
            }
        }
        fields.extend(self.scope.as_deref().map(|scope| ("scope", scope)));
        self.endpoint.fetch(Some(&Form { authorization, fields: &fields }), read)
    }

    fn parse(&self, now_ms: i64, body: &str) -> Result<Cached, FetchError> {
        let response: Value = serde_json::from_str(body).map_err(|_| self.endpoint.invalid("the response is not JSON"))?;
        let token = response["access_token"].as_str().ok_or_else(|| self.endpoint.invalid("the response has no access_token"))?;
        let claims = jwt::Token::parse(token).and_then(|token| token.claims()).unwrap_or_default();
        let lifetimes = [response["expires_in"].as_f64().map(|s| s * 1000.0), claims["exp"].as_f64().map(|s| s * 1000.0 - now_ms as f64)];
        let lifetime = lifetimes.into_iter().flatten().reduce(f64::min).unwrap_or(0.0);
        let mut period = lifetime * self.window_factor;
        if self.min_period_ms + self.buffer_ms <= lifetime {
            period = period.min(lifetime - self.buffer_ms).max(self.min_period_ms);
        }
        let after = |ms: f64| now_ms.saturating_add(ms as i64);
        Ok(Cached {
            token: self.checked(token)?,
            verdicts: Arc::default(),
            renew_at_ms: after(period),
            expires_at_ms: after(lifetime),
            asked_at_ms: now_ms,
            has_renewal_failed: false,
        })
    }

    /// A control character would add fields to the SASL message.
    fn checked(&self, token: &str) -> Result<Secret, FetchError> {
        let is_valid = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then(|| Secret::new(token)).ok_or_else(|| self.endpoint.invalid("the token is empty or has characters that no token has"))
    }
}

impl Grant {
    /// `None` for a token file. As in Kafka, an assertion takes precedence over a client secret.
    fn load(endpoint: &Endpoint, options: &Options, module: &Options, read: ReadFile<'_>) -> Result<Option<Self>, ConfigError> {
        let is_bearer = options.get(RETRIEVER_OPTION) == Some(BEARER_RETRIEVER);
        let has_assertion = is_bearer || options.get(assertion::FILE).or(options.get(assertion::ISSUER)).is_some();
        if !has_assertion && options.get(assertion::KEY_FILE).is_some() {
            return Err(ConfigError::new(assertion::KEY_FILE, format_args!("a client assertion also needs {}", assertion::ISSUER)));
        }
        Ok(Some(match (endpoint.is_file(), has_assertion) {
            (true, false) => return Ok(None),
            (true, true) => return Err(endpoint.invalid("a JWT assertion needs an https: or http: endpoint, not a token file").into()),
            (false, false) => Self::ClientSecret(authorization(options, module)?),
            (false, true) if is_bearer => Self::JwtBearer(Assertion::load(options, read)?),
            (false, true) => {
                let client_id = options.get(CLIENT_ID_OPTION).or(module.get("clientId")).map(str::to_owned);
                Self::ClientAssertion { assertion: Assertion::load(options, read)?, client_id }
            }
        }))
    }
}

fn authorization(options: &Options, module: &Options) -> Result<Secret, ConfigError> {
    let encodes = options.get("sasl.oauthbearer.header.urlencode").map(milena_config::property::boolean) == Some(Ok(true));
    let value = |option: &str, name: &str| -> Result<String, ConfigError> {
        let missing = || ConfigError::new(option, format_args!("a token endpoint needs it, or {name} in the JAAS entry"));
        let value = options.get(option).or(module.get(name)).ok_or_else(missing)?;
        let is_kept = |byte: u8| byte.is_ascii_alphanumeric() || b"-._*".contains(&byte);
        let encode = |byte: u8| if is_kept(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
        Ok(if encodes { value.bytes().map(encode).collect() } else { value.to_owned() })
    };
    let id = value(CLIENT_ID_OPTION, "clientId")?;
    let secret = value("sasl.oauthbearer.client.credentials.client.secret", "clientSecret")?;
    Ok(Secret::new(format!("Basic {}", STANDARD.encode(format!("{id}:{secret}")))))
}
