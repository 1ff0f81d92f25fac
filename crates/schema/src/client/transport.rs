//! The client's options, and its HTTP requests with failover between URLs.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_http::client::{Body, Client, Limits, Method, Uri};
use milena_security::tls::{ClientTls, explanation};
use milena_security::{Options, Secret, read_file};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value;

use super::Health;
use super::RegistryClient;
use crate::{Error, ErrorKind, Result};

const URL: &str = "schema.registry.url";
/// The total exceeds the time for which Milena's registry retries a write.
const LIMITS: Limits = Limits { connect_timeout: Duration::from_secs(5), total_timeout: Duration::from_secs(45), max_body_bytes: 64 << 20 };
/// The routes that some registries lack. Their response then need not have the form of an error of a registry.
const OPTIONAL_ROUTES: [&str; 2] = ["contexts", "reserved-ids"];
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

pub(super) struct Transport {
    /// Without credentials or a trailing slash.
    urls: Vec<String>,
    /// The index of the URL that responded last.
    preferred: AtomicUsize,
    http: Client,
    authorization: Option<Secret>,
}

fn invalid(option: &str, reason: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Config, format_args!("{option}: {reason}"))
}

fn basic(user_info: &str) -> Secret {
    Secret::new(format!("Basic {}", BASE64_STANDARD.encode(user_info)))
}

impl Transport {
    pub(super) fn new<'a>(properties: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self> {
        let (mut listed, mut tls, mut authorization) = ("", Options::default(), None);
        for (name, value) in properties
            .into_iter()
            .filter(|(name, value)| RegistryClient::is_property(name) && (!value.is_empty() || name.contains(".ssl.")))
        {
            match name.strip_prefix("schema.registry.").unwrap_or(name) {
                "url" => listed = value,
                "basic.auth.user.info" => authorization = Some(basic(value)),
                "bearer.auth.token" => authorization = Some(Secret::new(format!("Bearer {value}"))),
                "basic.auth.credentials.source" if ["URL", "USER_INFO"].contains(&value) => {}
                "bearer.auth.credentials.source" if value == "STATIC_TOKEN" => {}
                option if option.starts_with("ssl.") => tls.set(option, value),
                _ => return Err(invalid(name, "not supported; use basic.auth.user.info, bearer.auth.token or schema.registry.ssl.*")),
            }
        }
        let mut urls = Vec::new();
        for url in listed.split(',').map(str::trim) {
            let uri = url.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.query().is_none());
            let parts = uri.as_ref().and_then(|uri| Some((uri.scheme_str()?, uri.authority()?.as_str(), uri.path().trim_end_matches('/'))));
            let (scheme, authority, path) = parts.ok_or_else(|| invalid(URL, "expected a URL such as http://127.0.0.1:8081"))?;
            let (user_info, host) = authority.rsplit_once('@').map_or((None, authority), |(user_info, host)| (Some(user_info), host));
            authorization = authorization.or_else(|| user_info.map(|text| basic(&percent_decode_str(text).decode_utf8_lossy())));
            urls.push(format!("{scheme}://{host}{path}"));
        }
        let tls = match urls.iter().any(|url| url.starts_with("https:")) {
            true => ClientTls::load(&tls, &read_file).map_err(|error| invalid("schema.registry.ssl.*", error))?,
            false => ClientTls::trusting(&[], true),
        };
        Ok(Self { urls, preferred: AtomicUsize::new(0), http: Client::with_tls(tls.config(), None, LIMITS), authorization })
    }

    pub(super) fn on_behalf_of(&self, user: &str) -> Self {
        let preferred = AtomicUsize::new(self.preferred.load(Ordering::Relaxed));
        Self { urls: self.urls.clone(), preferred, http: self.http.on_behalf_of(user), authorization: self.authorization.clone() }
    }

    /// Tries each URL once.
    pub(super) fn request(&self, method: &Method, path: &[&str], query: &[(&str, &str)], body: Option<&Value>) -> Result<Value> {
        if let Some(segment) = path.iter().find(|segment| ["", ".", ".."].contains(segment)) {
            return Err(Error::new(ErrorKind::Config, format_args!("{segment:?} is not a valid subject")));
        }
        let mut target: String = path.iter().map(|segment| format!("/{}", utf8_percent_encode(segment, RESERVED))).collect();
        for (index, (name, value)) in query.iter().enumerate() {
            target += &format!("{}{name}={}", if index == 0 { '?' } else { '&' }, utf8_percent_encode(value, RESERVED));
        }
        let (body, first, mut problems) = (body.map(Value::to_string), self.preferred.load(Ordering::Relaxed), Vec::new());
        let is_optional = path.first().is_some_and(|route| OPTIONAL_ROUTES.contains(route));
        for index in (first..self.urls.len()).chain(0..first) {
            match self.exchange(method, &format!("{}{target}", self.urls[index]), body.as_deref(), is_optional) {
                Err(error) if error.kind() == ErrorKind::Unavailable => {
                    problems.push(format!("schema registry at {}: {error}", self.urls[index]))
                }
                result => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return result;
                }
            }
        }
        Err(Error::new(ErrorKind::Unavailable, problems.join("; ")))
    }

    /// With `checks_login`, each URL must also be a registry that accepts this client's credentials.
    pub(super) fn health(&self, checks_login: bool) -> Vec<(String, Health)> {
        self.urls.iter().map(|url| (url.clone(), self.check(url, checks_login).err().unwrap_or(Health::Ready))).collect()
    }

    fn check(&self, url: &str, checks_login: bool) -> std::result::Result<(), Health> {
        let get = |path: &str| {
            let sent = self.http.send(Method::GET, &format!("{url}/{path}"), self.authorization.as_ref().map(Secret::expose), Body::Empty);
            let received = sent.and_then(|response| Ok((response.status(), response.read_body()?)));
            let (status, bytes) =
                received.map_err(|error| Health::Unreachable(error.as_io().and_then(explanation).unwrap_or_else(|| error.to_string())))?;
            let body = serde_json::from_slice::<Value>(&bytes).unwrap_or_default();
            let reason = body["message"].as_str().map_or_else(|| format!("HTTP {status}"), str::to_owned);
            if status.is_server_error() { Err(Health::Failing(reason)) } else { Ok((status.as_u16(), body, reason)) }
        };
        if let (300.., _, reason) = get("")?
            && !checks_login
        {
            return Err(Health::Unreachable(reason));
        }
        // Other registries do not have this route.
        get("health")?;
        if !checks_login {
            return Ok(());
        }
        match get("config")? {
            (200, config, _) if config["compatibilityLevel"].is_string() => Ok(()),
            // The login has worked, and its user may only use some subjects.
            (403, body, _) if body["error_code"].is_number() => Ok(()),
            (401, _, reason) => Err(Health::Failing(format!("the login was refused: {reason}"))),
            (status, ..) => {
                Err(Health::Failing(format!("it is no schema registry: GET /config returned {status} without a compatibility level")))
            }
        }
    }

    fn exchange(&self, method: &Method, url: &str, body: Option<&str>, is_optional: bool) -> Result<Value> {
        let sent =
            self.http.send(method.clone(), url, self.authorization.as_ref().map(Secret::expose), body.map_or(Body::Empty, Body::Json));
        let (status, bytes) = sent.and_then(|response| Ok((response.status(), response.read_body()?))).map_err(|error| {
            Error::new(ErrorKind::Unavailable, error.as_io().and_then(explanation).unwrap_or_else(|| error.to_string()))
        })?;
        let parsed = serde_json::from_slice::<Value>(&bytes).ok();
        let message = parsed.as_ref().and_then(|body| Some((body["error_code"].as_i64()?, body["message"].as_str()?.to_owned())));
        match (status.as_u16(), parsed, message) {
            (200..300, Some(body), _) => Ok(body),
            (204, ..) if method == Method::DELETE => Ok(Value::Null),
            (408 | 429 | 500.., _, Some((_, message))) => Err(Error::new(ErrorKind::Unavailable, message)),
            (400.., _, Some((code, message))) => Err(Error::new(ErrorKind::Registry(code), format_args!("{message} (error code {code})"))),
            (404, ..) if is_optional => Err(Error::new(ErrorKind::Registry(404), "the schema registry does not have this route")),
            (code @ (401 | 403), ..) => {
                Err(Error::new(ErrorKind::Registry(code.into()), format_args!("the schema registry responded with {status}")))
            }
            _ => Err(Error::new(ErrorKind::Unavailable, format_args!("HTTP {status} is not a response of a schema registry"))),
        }
    }
}
