//! Calls the REST API of a Connect worker.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_http::client::{Body, Client, Limits, Method, StatusCode, Uri};
use milena_operations::changes::Review;
use milena_operations::changes::connectors::{Config, plugins_of, review_options};
use milena_security::read_file;
use milena_security::tls::{ClientTls, explanation, pem_certificates, system_certificates};
use milena_support::CollectByInsert;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::OPTION_PREFIX;
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected, usage};

const URL: &str = "connect.url";
const USERNAME: &str = "connect.username";
const PASSWORD: &str = "connect.password";
const CA: &str = "connect.ca.location";
const DEFAULT_URL: &str = "http://127.0.0.1:8083";
const LIMITS: Limits = Limits { connect_timeout: Duration::from_secs(5), total_timeout: Duration::from_secs(90), max_body_bytes: 64 << 20 };

pub(crate) struct Worker {
    pub(crate) url: String,
    /// The command's flag for a worker's URL.
    flag: &'static str,
    client: Client,
    /// The value of the `Authorization` header.
    authorization: Option<String>,
}

impl Worker {
    /// The worker at `given`, which is the value of `flag`, or else that of the client options.
    pub(crate) fn new(flag: &'static str, given: Option<&str>, settings: &Settings, context: &mut Context) -> Result<Self> {
        let known = [URL, USERNAME, PASSWORD, CA];
        if let Some((name, _)) = settings.iter().find(|(name, _)| name.starts_with(OPTION_PREFIX) && !known.contains(name)) {
            return usage(format!("unknown option {name}; use {}", known.join(", ")));
        }
        let url = match given.or(settings.get(URL)) {
            Some(url) => url.trim_end_matches('/'),
            None if settings.is_local(context.mode)? => DEFAULT_URL,
            None => return usage(format!("name a Connect worker with {flag}, or with the client option {URL}")),
        };
        let is_valid =
            |uri: Uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.authority().is_some_and(|it| !it.as_str().contains('@'));
        if !url.parse().is_ok_and(is_valid) {
            return usage(format!("expected a worker's URL without credentials, such as {DEFAULT_URL}; {USERNAME} and {PASSWORD} log in"));
        }
        let mut login = settings.get(USERNAME).map(|user| format!("{user}:{}", settings.get(PASSWORD).unwrap_or_default()));
        if settings.get(URL).is_some_and(|own| own.trim_end_matches('/') != url) && login.take().is_some() {
            context.warn(format!("ignoring {USERNAME} and {PASSWORD}, which are for another {URL} than {flag}"));
        }
        let trusted = match settings.get(CA) {
            Some(path) => {
                let pem = read_file(path.as_ref()).map_err(|error| Failure::Setup(format!("{CA}: cannot read {path}: {error}")))?;
                pem_certificates(&pem).ok_or_else(|| Failure::Setup(format!("{CA}: {path} has no PEM certificate")))?
            }
            None if url.starts_with("https:") => system_certificates(),
            None => Vec::new(),
        };
        Ok(Self {
            url: url.to_owned(),
            flag,
            client: Client::with_tls(ClientTls::trusting(&trusted, true).config(), None, LIMITS),
            authorization: login.map(|login| format!("Basic {}", BASE64_STANDARD.encode(login))),
        })
    }

    /// Fails if no option names the worker, and it belongs to another cluster. Only a change needs the brokers to be reachable.
    pub(crate) async fn check_guess(&self, settings: &Settings, is_change: bool) -> Result<()> {
        if settings.get(URL).is_some() {
            return Ok(());
        }
        let root = self.get("/")?;
        let Some(id) = root["kafka_cluster_id"].as_str() else { return Ok(()) };
        let problem = match settings.cluster_id().await {
            Ok(Some(own)) if own != id => format!("belongs to cluster {id}, not to {own}"),
            Err(failure) if is_change => format!("may belong to another cluster, because {failure}"),
            Ok(_) | Err(_) => return Ok(()),
        };
        rejected(format!("Connect at {} {problem}; name a worker with {}, or with the client option {URL}", self.url, self.flag))
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value> {
        self.call(Method::GET, path, None)
    }

    /// Looks for options that the connector would ignore. `stored` is its present configuration, or null.
    pub(crate) fn review(&self, config: &Config, stored: &Value) -> Review {
        let classes = plugins_of(&self.get("/").unwrap_or_default(), config);
        review_options(config, stored, &classes.into_iter().map(|class| (class, self.definitions(class))).collect_by_insert())
    }

    /// The definitions of a connector class's options. Null if the plugin is missing, or the worker is older than this route.
    pub(crate) fn definitions(&self, class: &str) -> Value {
        self.get(&format!("/connector-plugins/{}/config", segment(class.trim()))).unwrap_or_default()
    }

    /// Why the worker calls itself unhealthy. `None` also for a Java worker that is older than this route.
    pub(crate) fn fault(&self) -> Option<String> {
        let response = self.client.send(Method::GET, &format!("{}/health", self.url), self.authorization.as_deref(), Body::Empty).ok()?;
        milena_admin::connectors::worker_fault(&serde_json::from_slice(&response.read_body().ok()?).ok()?)
    }

    /// `path` starts with a slash, and may have a query. An empty response is null.
    pub(crate) fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let url = &self.url;
        let body = body.map(Value::to_string);
        let sent = self.client.send(
            method,
            &format!("{url}{path}"),
            self.authorization.as_deref(),
            body.as_deref().map_or(Body::Empty, Body::Json),
        );
        let (status, bytes) = sent.and_then(|response| Ok((response.status(), response.read_body()?))).map_err(|error| {
            let cause = error.as_io().and_then(explanation).unwrap_or_else(|| error.to_string());
            let advice = format!("; start a worker with `milena connect-distributed`, or name one with {}", self.flag);
            let advice = if url == DEFAULT_URL { &advice } else { "" };
            Failure::Setup(format!("cannot reach Connect at {url}: {cause}{advice}"))
        })?;
        match if bytes.is_empty() { Ok(Value::Null) } else { serde_json::from_slice::<Value>(&bytes) } {
            _ if status == StatusCode::UNAUTHORIZED => {
                rejected(format!("Connect at {url} refused the login; set {USERNAME} and {PASSWORD}"))
            }
            Ok(body) if status.is_success() => Ok(body),
            Ok(body) if body["message"].is_string() => rejected(body["message"].as_str().unwrap_or_default()),
            _ => rejected(format!("{url} responded with HTTP {status}, and not as Connect's REST API does")),
        }
    }
}

/// `text` as one segment of a path.
pub(crate) fn segment(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}
