//! A `file:`, `http:` or `https:` URL of an identity provider.

use std::path::PathBuf;
use std::time::Duration;

use milena_http::client::{Body, Client, Limits, Method, Proxy, Response, Uri};

use super::{FetchError, redirect};
use crate::tls::{self, ClientTls};
use crate::{ConfigError, Options, ReadFile, Secret};

pub(super) const PROXY_OPTION: &str = "milena.oauth.proxy.url";
const MAX_RESPONSE_BYTES: u64 = 1 << 20;
const DEFAULT_TIMEOUT_MS: u64 = 10_000;

#[derive(Debug)]
pub(super) struct Endpoint {
    /// Errors name the option and not the URL, which may contain credentials.
    option: &'static str,
    location: Location,
    first_backoff: Duration,
    total_backoff: Duration,
}

#[derive(Debug)]
enum Location {
    File(PathBuf),
    Http(Http),
}

#[derive(Debug)]
struct Http {
    url: Secret,
    /// The `ssl.*` options. The stores are read for each request, so a replaced file needs no reload.
    tls: Options,
    proxy: Option<Proxy>,
    limits: Limits,
}

/// The `Authorization` header and form fields of a POST request.
pub(super) struct Form<'a> {
    pub(super) authorization: Option<&'a str>,
    pub(super) fields: &'a [(&'a str, &'a str)],
}

impl Endpoint {
    /// `backoff` is the common prefix of the retry options. As in Kafka, the trust store for `https:` is among the JAAS `module`'s options.
    pub(super) fn load(
        option: &'static str,
        backoff: &str,
        options: &Options,
        module: &Options,
        read: ReadFile<'_>,
    ) -> Result<Self, ConfigError> {
        let missing = || ConfigError::new(option, "OAUTHBEARER needs it; unsigned tokens are not supported");
        let url = options.get(option).ok_or_else(missing)?;
        let location = match url.split_once(':') {
            Some(("file", path)) => Location::File(path.strip_prefix("//").unwrap_or(path).into()),
            Some((scheme @ ("http" | "https"), _)) if url.parse::<Uri>().is_ok() => {
                let mut tls = module.clone();
                // As in Kafka, the host name of an identity provider is always checked.
                tls.set("ssl.endpoint.identification.algorithm", "https");
                if scheme == "https" {
                    ClientTls::load(&tls, read)?;
                }
                Location::Http(Http { url: Secret::new(url), tls, proxy: proxy(options)?, limits: limits(options)? })
            }
            _ => return Err(ConfigError::new(option, "expected a URL that starts with https:, http: or file:")),
        };
        let first_backoff = options.millis(&format!("{backoff}.ms"), 100)?.max(Duration::from_millis(1));
        Ok(Self { option, location, first_backoff, total_backoff: options.millis(&format!("{backoff}.max.ms"), 10_000)? })
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self.location, Location::File(_))
    }

    /// Repeats `fetch` with exponential back-off after transient failures.
    pub(super) fn with_retries(&self, fetch: impl Fn() -> Result<String, FetchError>) -> Result<String, FetchError> {
        let (started, mut pause) = (std::time::Instant::now(), self.first_backoff);
        loop {
            match fetch() {
                Err(error) if error.is_transient && started.elapsed().saturating_add(pause) <= self.total_backoff => {
                    std::thread::sleep(pause)
                }
                result => return result,
            }
            pause = pause.saturating_mul(2);
        }
    }

    /// Reads the file, or makes one request and follows its redirects: a POST if `form` is given.
    pub(super) fn fetch(&self, form: Option<&Form<'_>>, read: ReadFile<'_>) -> Result<String, FetchError> {
        let http = match &self.location {
            Location::Http(http) => http,
            Location::File(path) => {
                let bytes = read(path).map_err(|error| self.invalid(format_args!("cannot read {}: {error}", path.display())))?;
                return milena_config::decode_text(&bytes).map_err(|error| self.invalid(error));
            }
        };
        let mut url = http.url.expose().to_owned();
        for _ in 0..=redirect::MAX_REDIRECTS {
            let response = self.send(http, &url, form, read)?;
            url = match (response.status().as_u16(), response.location()) {
                (200, _) => {
                    return String::from_utf8(response.read_body().map_err(|error| self.invalid(error))?)
                        .map_err(|error| self.invalid(error));
                }
                (303, Some(location)) if form.is_none() => redirect::target(&url, location, false).map_err(|error| self.invalid(error))?,
                (301 | 302 | 307 | 308, Some(location)) => redirect::target(&url, location, form.is_some()).map_err(|e| self.invalid(e))?,
                (status @ (408 | 429 | 500..), _) => return Err(self.transient(format_args!("HTTP status {status}"))),
                (status, _) => return Err(self.invalid(format_args!("HTTP status {status}"))),
            };
        }
        Err(self.invalid(redirect::RedirectError::TooMany))
    }

    fn send(&self, http: &Http, url: &str, form: Option<&Form<'_>>, read: ReadFile<'_>) -> Result<Response, FetchError> {
        let tls = if url.starts_with("http:") { Ok(ClientTls::trusting(&[], true)) } else { ClientTls::load(&http.tls, read) };
        let client = Client::with_tls(tls.map_err(|error| self.invalid(error))?.config(), http.proxy.as_ref(), http.limits);
        let response = match form {
            Some(form) => client.send(Method::POST, url, form.authorization, Body::Form(form.fields)),
            None => client.send(Method::GET, url, None, Body::Empty),
        };
        response.map_err(|error| {
            let reason = error.as_io().and_then(tls::explanation).unwrap_or_else(|| error.to_string());
            let route = if http.proxy.is_some() { format!(" through {PROXY_OPTION}") } else { String::new() };
            self.transient(format_args!("the request{route} failed: {reason}"))
        })
    }

    fn transient(&self, reason: impl std::fmt::Display) -> FetchError {
        FetchError { is_transient: true, ..self.invalid(reason) }
    }

    pub(super) fn invalid(&self, reason: impl std::fmt::Display) -> FetchError {
        FetchError { option: self.option, reason: reason.to_string(), is_transient: false }
    }
}

fn proxy(options: &Options) -> Result<Option<Proxy>, ConfigError> {
    let invalid = || ConfigError::new(PROXY_OPTION, "expected http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, percent-encoded");
    options.get(PROXY_OPTION).map(|url| Proxy::parse(url).ok_or_else(invalid)).transpose()
}

fn limits(options: &Options) -> Result<Limits, ConfigError> {
    let connect_timeout = options.millis("sasl.login.connect.timeout.ms", DEFAULT_TIMEOUT_MS)?;
    let read_timeout = options.millis("sasl.login.read.timeout.ms", DEFAULT_TIMEOUT_MS)?;
    Ok(Limits { connect_timeout, total_timeout: connect_timeout.saturating_add(read_timeout), max_body_bytes: MAX_RESPONSE_BYTES })
}
