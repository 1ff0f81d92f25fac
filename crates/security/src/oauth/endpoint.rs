//! A `file:`, `http:` or `https:` URL of an identity provider.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::{ConfigError, Options, ReadFile, tls};

const MAX_RESPONSE_BYTES: u64 = 1 << 20;
const DEFAULT_TIMEOUT_MS: u64 = 10_000;

/// Why no key set or token could be obtained.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{option}: {reason}")]
pub struct FetchError {
    option: &'static str,
    reason: String,
    is_transient: bool,
}

impl FetchError {
    /// Whether a later attempt may succeed without a change of configuration.
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }
}

impl From<FetchError> for ConfigError {
    fn from(error: FetchError) -> Self {
        Self::new(error.option, error.reason)
    }
}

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
    Http { url: crate::Secret, agent: ureq::Agent },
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
            Some((scheme @ ("http" | "https"), _)) if url.parse::<ureq::http::Uri>().is_ok() => {
                let trusted = if scheme == "https" { tls::trusted_certificates(module, read)? } else { Vec::new() };
                let trusted: Vec<_> = trusted.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
                Location::Http { url: crate::Secret::new(url), agent: agent(options, &trusted)? }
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
        let (url, agent) = match &self.location {
            Location::Http { url, agent } => (url.expose(), agent),
            Location::File(path) => {
                let bytes = read(path).map_err(|error| self.invalid(format_args!("cannot read {}: {error}", path.display())))?;
                return milena_config::decode_text(&bytes).map_err(|error| self.invalid(error));
            }
        };
        let response = match form {
            Some(form) => agent.post(url).header("Authorization", form.authorization).send_form(form.fields.iter().copied()),
            None => agent.get(url).call(),
        };
        let transient = |reason: String| FetchError { option: self.option, reason, is_transient: true };
        let mut response = response.map_err(|error| transient(format!("the request failed: {error}")))?;
        match response.status().as_u16() {
            200 => response.body_mut().with_config().limit(MAX_RESPONSE_BYTES).read_to_string().map_err(|error| self.invalid(error)),
            status @ (408 | 429 | 500..) => Err(transient(format!("HTTP status {status}"))),
            status => Err(self.invalid(format_args!("HTTP status {status}"))),
        }
    }

    pub(super) fn invalid(&self, reason: impl std::fmt::Display) -> FetchError {
        FetchError { option: self.option, reason: reason.to_string(), is_transient: false }
    }
}

/// It follows no redirect and uses no proxy, so credentials go only where the option says.
fn agent(options: &Options, trusted: &[Certificate<'static>]) -> Result<ureq::Agent, ConfigError> {
    let connect = options.millis("sasl.login.connect.timeout.ms", DEFAULT_TIMEOUT_MS)?;
    let read = options.millis("sasl.login.read.timeout.ms", DEFAULT_TIMEOUT_MS)?;
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(trusted))
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = ureq::config::Config::builder().tls_config(tls.build()).proxy(None).max_redirects(0).http_status_as_error(false);
    let limited = |timeout: Duration| Some(timeout.min(Duration::from_secs(3600)));
    let config = config.timeout_connect(limited(connect)).timeout_global(limited(connect.saturating_add(read)));
    Ok(config.accept("application/json").max_idle_connections(0).build().new_agent())
}
