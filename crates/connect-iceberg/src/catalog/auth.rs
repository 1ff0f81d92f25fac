//! How requests to a REST catalog are authenticated: by a token, by OAuth client credentials, or by an AWS signature.

use std::time::Duration;

use http::Method;
use milena_connect_api::{Error, Properties, Result};
use milena_support::ByInsert;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequest;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::http::{Http, request, set_header};
use crate::storage::bucket_config;

/// For a token whose lifetime the server does not state.
const DEFAULT_LIFETIME_SECONDS: u64 = 3600;

pub(super) enum Auth {
    None,
    Token(String),
    ClientCredentials { url: String, form: String, token: Mutex<Option<(String, Instant)>> },
    SigV4 { credentials: AwsCredentialProvider, service: String, region: String },
}

impl Auth {
    pub(super) fn new(properties: &Properties, uri: &str) -> Result<Self> {
        let get = |name: &str| properties.get(name).map(String::as_str);
        let kind = get("rest.auth.type").map(str::to_lowercase);
        let signs = kind.as_deref() == Some("sigv4") || get("rest.sigv4-enabled").is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
        let auth = match (signs, get("token"), get("credential")) {
            (false, None, None) => Self::None,
            (false, Some(token), None) => Self::Token(token.to_owned()),
            (false, None, Some(credential)) => {
                let url = get("oauth2-server-uri").map_or_else(|| format!("{uri}/v1/oauth/tokens"), str::to_owned);
                Self::ClientCredentials { url, form: token_form(properties, credential), token: Mutex::default() }
            }
            (true, None, None) => Self::signing(properties)?,
            _ => return Err(Error::config("set only one of iceberg.catalog.token, iceberg.catalog.credential and SigV4")),
        };
        match (kind.as_deref(), &auth) {
            (None, _)
            | (Some("none"), Self::None)
            | (Some("oauth2"), Self::Token(_) | Self::ClientCredentials { .. })
            | (Some("sigv4"), _) => Ok(auth),
            _ => Err(Error::config("iceberg.catalog.rest.auth.type does not match the token or credential that is set")),
        }
    }

    fn signing(properties: &Properties) -> Result<Self> {
        let first = |names: &[&str]| names.iter().find_map(|name| properties.get(*name)).cloned();
        let region = first(&["rest.signing-region", "client.region", "s3.region"]).or_else(|| std::env::var("AWS_REGION").ok());
        let region = region.ok_or_else(|| Error::config("SigV4 needs the option iceberg.catalog.rest.signing-region"))?;
        let service = first(&["rest.signing-name"]).unwrap_or_else(|| "execute-api".to_owned());
        if !format!("{region}{service}").bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Err(Error::config("the signing region and name may have only letters, digits and hyphens"));
        }
        let source = if properties.contains_key("rest.access-key-id") { "rest" } else { "s3" };
        let mut keys = Properties::by_insert([("client.region".to_owned(), region.clone())]);
        for name in ["access-key-id", "secret-access-key", "session-token"] {
            keys.extend(properties.get(&format!("{source}.{name}")).map(|value| (format!("s3.{name}"), value.clone())));
        }
        // The store's client finds credentials in the environment or the worker's role. It sends no request to this bucket.
        let token = keys.get("s3.session-token").map(String::as_str);
        let bucket = milena_connect_s3::shared::Bucket::with_session_token(&bucket_config(&keys, "credentials")?, token)?;
        Ok(Self::SigV4 { credentials: bucket.client.credentials().clone(), service, region })
    }

    /// It must be the last change to the request.
    pub(super) async fn apply(&self, http: &Http, request: &mut HttpRequest) -> Result<()> {
        match self {
            Self::None => Ok(()),
            Self::Token(token) => set_header(request, "authorization", &format!("Bearer {token}")),
            Self::ClientCredentials { url, form, token } => {
                let mut cached = token.lock().await;
                let current = match cached.take().filter(|(_, renew_at)| Instant::now() < *renew_at) {
                    Some(current) => current,
                    None => fetch_token(http, url, form).await?,
                };
                set_header(request, "authorization", &format!("Bearer {}", cached.insert(current).0))
            }
            Self::SigV4 { credentials, service, region } => {
                let credential = credentials.get_credential().await?;
                Ok(AwsAuthorizer::new(&credential, service, region).try_authorize(request, None)?)
            }
        }
    }

    /// Drops a token that the catalog has refused. Returns whether another can be fetched.
    pub(super) async fn forget(&self) -> bool {
        let Self::ClientCredentials { token, .. } = self else { return false };
        token.lock().await.take().is_some()
    }
}

/// `credential` is `ID:SECRET`, or only the secret.
fn token_form(properties: &Properties, credential: &str) -> String {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "client_credentials");
    match credential.split_once(':') {
        Some((id, secret)) => form.append_pair("client_id", id).append_pair("client_secret", secret),
        None => form.append_pair("client_secret", credential),
    };
    form.append_pair("scope", properties.get("scope").map_or("catalog", String::as_str));
    form.extend_pairs(["audience", "resource"].into_iter().filter_map(|name| Some((name, properties.get(name)?))));
    form.finish()
}

/// Returns the token and the time to renew it.
async fn fetch_token(http: &Http, url: &str, form: &str) -> Result<(String, Instant)> {
    let response = http.send(request(Method::POST, url, "application/x-www-form-urlencoded", form.to_owned())?).await?;
    let body = response.success("get an OAuth token")?;
    let token = body["access_token"].as_str().ok_or_else(|| Error::failed("the OAuth response has no access_token"))?;
    let lifetime = body["expires_in"].as_u64().unwrap_or(DEFAULT_LIFETIME_SECONDS).min(24 * DEFAULT_LIFETIME_SECONDS);
    Ok((token.to_owned(), Instant::now() + Duration::from_secs(lifetime) / 2))
}
