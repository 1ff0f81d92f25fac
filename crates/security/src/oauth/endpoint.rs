//! A `file:`, `http:` or `https:` URL of an identity provider.

use std::path::PathBuf;
use std::time::Duration;

use milena_http::client::{Body, Client, Limits, Method, Uri};

use super::FetchError;
use crate::{ConfigError, Options, ReadFile, tls};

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
    Http { url: crate::Secret, client: Client },
}

/// The `Authorization` header and form fields of a POST request.
pub(super) struct Form<'a> {
    pub(super) authorization: &'a str,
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
                let trusted = if scheme == "https" { tls::trusted_certificates(module, read)? } else { Vec::new() };
                Location::Http { url: crate::Secret::new(url), client: Client::new(&trusted, limits(options)?) }
            }
            _ => return Err(ConfigError::new(option, "expected a URL that starts with https:, http: or file:")),
        };
        let first_backoff = options.millis(&format!("{backoff}.ms"), 100)?.max(Duration::from_millis(1));
        Ok(Self { option, location, first_backoff, total_backoff: options.millis(&format!("{backoff}.max.ms"), 10_000)? })
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self.location, Location::File(_))
    }

    /// As [`Endpoint::fetch`], repeated with exponential back-off after transient failures.
    pub(super) fn fetch_with_retries(&self, form: Option<&Form<'_>>, read: ReadFile<'_>) -> Result<String, FetchError> {
        let (started, mut pause) = (std::time::Instant::now(), self.first_backoff);
        loop {
            match self.fetch(form, read) {
                Err(error) if error.is_transient && started.elapsed().saturating_add(pause) <= self.total_backoff => {
                    std::thread::sleep(pause)
                }
                result => return result,
            }
            pause = pause.saturating_mul(2);
        }
    }

    /// Reads the file, or makes one request: a POST if `form` is given.
    pub(super) fn fetch(&self, form: Option<&Form<'_>>, read: ReadFile<'_>) -> Result<String, FetchError> {
        let (url, client) = match &self.location {
            Location::Http { url, client } => (url.expose(), client),
            Location::File(path) => {
                let bytes = read(path).map_err(|error| self.invalid(format_args!("cannot read {}: {error}", path.display())))?;
                return milena_config::decode_text(&bytes).map_err(|error| self.invalid(error));
            }
        };
        let response = match form {
            Some(form) => client.send(Method::POST, url, Some(form.authorization), Body::Form(form.fields)),
            None => client.send(Method::GET, url, None, Body::Empty),
        };
        let transient = |reason: String| FetchError { option: self.option, reason, is_transient: true };
        let response = response.map_err(|error| transient(format!("the request failed: {error}")))?;
        match response.status().as_u16() {
            200 => String::from_utf8(response.read_body().map_err(|error| self.invalid(error))?).map_err(|error| self.invalid(error)),
            status @ (408 | 429 | 500..) => Err(transient(format!("HTTP status {status}"))),
            status => Err(self.invalid(format_args!("HTTP status {status}"))),
        }
    }

    pub(super) fn invalid(&self, reason: impl std::fmt::Display) -> FetchError {
        FetchError { option: self.option, reason: reason.to_string(), is_transient: false }
    }
}

fn limits(options: &Options) -> Result<Limits, ConfigError> {
    let connect_timeout = options.millis("sasl.login.connect.timeout.ms", DEFAULT_TIMEOUT_MS)?;
    let read_timeout = options.millis("sasl.login.read.timeout.ms", DEFAULT_TIMEOUT_MS)?;
    Ok(Limits { connect_timeout, total_timeout: connect_timeout.saturating_add(read_timeout), max_body_bytes: MAX_RESPONSE_BYTES })
}
