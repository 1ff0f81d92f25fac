//! The TLS configuration and the users of the metrics listener. They load and reload like those of a Kafka listener.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_config::broker::METRICS_SECURITY_PROTOCOL;
use milena_config::listener::SecurityProtocol;
use milena_config::{BrokerConfig, Levels};
use milena_http::server::Tls;
use milena_security::ConfigError;

use super::{Listener, Security, SecurityError, Verifier};

/// Kafka listeners have upper-case names, so none collides with this one.
pub(super) const NAME: &str = "metrics";

/// `None` if the metrics listener is off.
pub(super) fn protocol(config: &BrokerConfig) -> Option<SecurityProtocol> {
    config.metrics_listener.as_ref()?;
    let name = config.settings.get(METRICS_SECURITY_PROTOCOL);
    let secured = [SecurityProtocol::Ssl, SecurityProtocol::SaslPlaintext, SecurityProtocol::SaslSsl];
    Some(secured.into_iter().find(|protocol| protocol.name() == name).unwrap_or(SecurityProtocol::Plaintext))
}

/// Refuses security options for a metrics listener whose protocol would ignore them.
pub(super) fn check_protocol(config: &BrokerConfig, levels: &Levels) -> Result<(), SecurityError> {
    let is_kafka_listener = config.listeners.iter().any(|listener| listener.name.eq_ignore_ascii_case(NAME));
    let Some(protocol) = protocol(config).filter(|_| !is_kafka_listener) else { return Ok(()) };
    let is_ignored =
        |option: &String| (option.contains("ssl.") && !protocol.has_tls()) || (option.contains("sasl.") && !protocol.has_sasl());
    let Some(option) = levels.prefixed_options(NAME).into_keys().find(is_ignored) else { return Ok(()) };
    let reason = format_args!("it has no effect while {} is {}", METRICS_SECURITY_PROTOCOL.row.name, protocol.name());
    Err(SecurityError::Listener { listener: NAME.to_owned(), source: ConfigError::new(&option, reason) })
}

/// Decides who may read the metrics. The default admits everyone, without TLS.
#[derive(Debug, Clone, Default)]
pub struct MetricsGuard(Option<Arc<Listener>>);

impl Security {
    pub fn metrics_guard(&self) -> MetricsGuard {
        MetricsGuard(self.0.listeners.get(NAME).cloned())
    }
}

impl MetricsGuard {
    /// A function that returns the current TLS configuration. `None` without TLS.
    pub(crate) fn tls(&self) -> Option<impl Fn() -> Tls + Send + Sync + use<>> {
        let listener = self.0.clone()?;
        let first = listener.loaded.load().tls.as_ref()?.config();
        Some(move || listener.loaded.load().tls.as_ref().map_or_else(|| Arc::clone(&first), |tls| tls.config()))
    }

    /// Whether a request with this `Authorization` header may see more than the node's status.
    pub(crate) fn admits(&self, authorization: Option<&[u8]>) -> bool {
        let Some(listener) = self.0.as_ref().filter(|listener| listener.usage.protocol.has_sasl()) else { return true };
        let Some(message) = authorization.and_then(plain_message) else { return false };
        let loaded = listener.loaded.load();
        loaded
            .mechanisms
            .iter()
            .any(|mechanism| matches!(&mechanism.verifier, Verifier::Plain(users) if users.authenticate(&message).is_ok()))
    }
}

/// Converts HTTP Basic credentials to the message of a PLAIN login.
fn plain_message(authorization: &[u8]) -> Option<Vec<u8>> {
    let (scheme, encoded) = str::from_utf8(authorization).ok()?.split_once(' ')?;
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some(format!("\0{user}\0{password}").into_bytes())
}
