//! Obtains access tokens with the client credentials grant, or from a file.

use std::sync::{Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::FetchError;
use super::endpoint::{Endpoint, Form};
use crate::{ConfigError, Options, ReadFile, Secret};

const RETRIEVERS: [&str; 3] = [
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
    "org.apache.kafka.common.security.oauthbearer.ClientCredentialsJwtRetriever",
    "org.apache.kafka.common.security.oauthbearer.FileJwtRetriever",
];
/// The pause after a failed renewal, while the previous token is still valid.
const RETRY_PAUSE_MS: i64 = 10_000;

#[derive(Debug)]
pub(crate) struct TokenSource {
    endpoint: Endpoint,
    /// The `Authorization` header; `None` for a file, which is read for every login.
    authorization: Option<Secret>,
    scope: Option<String>,
    window_factor: f64,
    min_period_ms: f64,
    buffer_ms: f64,
    /// Locked during a request, so that concurrent logins share its token.
    cached: Mutex<Option<Cached>>,
}

#[derive(Debug)]
struct Cached {
    token: Secret,
    renew_at_ms: i64,
    expires_at_ms: i64,
}

impl TokenSource {
    pub(crate) fn load(options: &Options, module: &Options, read: ReadFile<'_>) -> Result<Self, ConfigError> {
        const FACTOR: &str = "sasl.login.refresh.window.factor";
        options.require_built_in("sasl.oauthbearer.jwt.retriever.class", &RETRIEVERS)?;
        for option in ["sasl.oauthbearer.assertion.file", "sasl.oauthbearer.assertion.private.key.file"] {
            if options.get(option).is_some() {
                return Err(ConfigError::new(option, "JWT assertions are not supported; use a client secret or a token file"));
            }
        }
        let endpoint = Endpoint::load("sasl.oauthbearer.token.endpoint.url", "sasl.login.retry.backoff", options, module, read)?;
        let factor = options.get(FACTOR).map_or(Some(0.8), |text| text.parse().ok()).filter(|factor| (0.5..=1.0).contains(factor));
        Ok(Self {
            authorization: (!endpoint.is_file()).then(|| authorization(options, module)).transpose()?,
            endpoint,
            scope: options.get("sasl.oauthbearer.scope").or(module.get("scope")).map(str::to_owned),
            window_factor: factor.ok_or_else(|| ConfigError::new(FACTOR, "expected a number from 0.5 to 1"))?,
            min_period_ms: options.number("sasl.login.refresh.min.period.seconds", 60)? as f64 * 1000.0,
            buffer_ms: options.number("sasl.login.refresh.buffer.seconds", 300)? as f64 * 1000.0,
            cached: Mutex::default(),
        })
    }

    /// Blocks unless a cached token is fresh enough.
    pub(crate) fn token(&self, now_ms: i64, read: ReadFile<'_>) -> Result<Secret, FetchError> {
        let Some(authorization) = &self.authorization else { return self.checked(self.endpoint.fetch(None, read)?.trim()) };
        let mut fields = vec![("grant_type", "client_credentials")];
        fields.extend(self.scope.as_deref().map(|scope| ("scope", scope)));
        let form = Form { authorization: authorization.expose(), fields: &fields };
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(valid) = cached.as_mut().filter(|cached| now_ms < cached.expires_at_ms) else {
            let fetched = self.parse(now_ms, &self.endpoint.fetch_with_retries(Some(&form), read)?)?;
            return Ok(cached.insert(fetched).token.clone());
        };
        if now_ms >= valid.renew_at_ms {
            match self.endpoint.fetch(Some(&form), read).and_then(|body| self.parse(now_ms, &body)) {
                Ok(renewed) => *valid = renewed,
                Err(_) => valid.renew_at_ms = now_ms.saturating_add(RETRY_PAUSE_MS),
            }
        }
        Ok(valid.token.clone())
    }

    fn parse(&self, now_ms: i64, body: &str) -> Result<Cached, FetchError> {
        let response: Value = serde_json::from_str(body).map_err(|_| self.endpoint.invalid("the response is not JSON"))?;
        let token = response["access_token"].as_str().ok_or_else(|| self.endpoint.invalid("the response has no access_token"))?;
        let claims = jsonwebtoken::dangerous::insecure_decode_claims::<Value>(token).unwrap_or_default();
        let lifetimes = [response["expires_in"].as_f64().map(|s| s * 1000.0), claims["exp"].as_f64().map(|s| s * 1000.0 - now_ms as f64)];
        let lifetime = lifetimes.into_iter().flatten().reduce(f64::min).unwrap_or(0.0);
        let mut period = lifetime * self.window_factor;
        if self.min_period_ms + self.buffer_ms <= lifetime {
            period = period.min(lifetime - self.buffer_ms).max(self.min_period_ms);
        }
        let after = |ms: f64| now_ms.saturating_add(ms as i64);
        Ok(Cached { token: self.checked(token)?, renew_at_ms: after(period), expires_at_ms: after(lifetime) })
    }

    /// A control character would add fields to the SASL message.
    fn checked(&self, token: &str) -> Result<Secret, FetchError> {
        let is_valid = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then(|| Secret::new(token)).ok_or_else(|| self.endpoint.invalid("the token is empty or has characters that no token has"))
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
    let id = value("sasl.oauthbearer.client.credentials.client.id", "clientId")?;
    let secret = value("sasl.oauthbearer.client.credentials.client.secret", "clientSecret")?;
    Ok(Secret::new(format!("Basic {}", STANDARD.encode(format!("{id}:{secret}")))))
}
