//! Settings that the producer, consumer and admin client share.

mod bootstrap;
pub(crate) mod dialect;
mod placeholders;
pub(crate) mod property;

use std::collections::BTreeMap;
use std::time::Duration;

use milena_config::HostPort;
use milena_security::sasl::{Credentials, Mechanism, SharedToken};
use milena_security::{ClientSecurity, Options};
use milena_support::ByInsert;

pub use self::bootstrap::Bootstrap;
use self::dialect::Role;
use self::placeholders::Placeholders;
pub(crate) use self::placeholders::ProvidedLogin;
use self::property::{Expected, Property, choice, int32, integer, millis, size};
use crate::backoff::Backoff;
use crate::oauth::TokenCallback;
use crate::{Error, ErrorKind, MemoryBudget, OAuthToken, Result};

/// How to reach a cluster. Common settings have typed methods; [`set`](Self::set) takes any of Kafka's property names.
///
/// ```
/// use std::time::Duration;
/// use milena_client::ClientConfig;
///
/// let config = ClientConfig::new("broker-1:9092,broker-2:9092")
///     .request_timeout(Duration::from_secs(10))
///     .set("retry.backoff.ms", "250")?
///     .set("client.idd", "billing")?;
/// assert_eq!(config.warnings(), ["ignoring unknown property client.idd; did you mean client.id?"]);
/// # Ok::<(), milena_client::Error>(())
/// ```
#[derive(Debug, Clone)]
pub struct ClientConfig {
    pub(crate) bootstrap_servers: String,
    pub(crate) bootstrap_controllers: String,
    pub(crate) shared_bootstrap: Option<Bootstrap>,
    pub(crate) client_id: String,
    pub(crate) request_timeout: Duration,
    pub(crate) api_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) max_idle: Duration,
    pub(crate) reconnect_backoff: Duration,
    pub(crate) reconnect_backoff_max: Duration,
    pub(crate) retry_backoff: Duration,
    pub(crate) retry_backoff_max: Duration,
    pub(crate) metadata_max_age: Duration,
    pub(crate) rebootstrap: bool,
    pub(crate) rebootstrap_trigger: Duration,
    /// `None` leaves the size to the operating system.
    pub(crate) send_buffer_bytes: Option<u32>,
    pub(crate) receive_buffer_bytes: Option<u32>,
    pub(crate) max_response_bytes: usize,
    pub(crate) budget: Option<MemoryBudget>,
    /// By advertised address, the address to which the client connects instead.
    pub(crate) address_map: BTreeMap<String, String>,
    /// Shows a diagnosis to the user of a command-line tool. Such a client also refuses every cluster but its first.
    pub(crate) tool_output: Option<fn(&str)>,
    /// `security.protocol` and the TLS and SASL properties.
    security: Options,
    /// Replaces the credentials in `security`.
    token: Option<SharedToken>,
    /// Supplies the credentials of each login.
    pub(crate) token_callback: Option<TokenCallback>,
    pub(crate) placeholders: Placeholders,
    pub(crate) warnings: Vec<String>,
    /// By Java name, the name under which each property was last set.
    spellings: BTreeMap<String, String>,
    /// The properties of producers and consumers, for a configuration that is converted from this one.
    inheritance: Vec<(String, String)>,
    /// Why an inherited property was refused. The conversion cannot fail, so the creation of the client does.
    inheritance_error: Option<String>,
}

const PROPERTIES: &[Property<ClientConfig>] = &[
    ("bootstrap.servers", |c, v| text(v).map(|v| c.bootstrap_servers = v)),
    ("bootstrap.controllers", |c, v| text(v).map(|v| c.bootstrap_controllers = v)),
    ("client.id", |c, v| text(v).map(|v| c.client_id = v)),
    ("request.timeout.ms", |c, v| millis(v).map(|v| c.request_timeout = v)),
    ("default.api.timeout.ms", |c, v| millis(v).map(|v| c.api_timeout = v)),
    ("socket.connection.setup.timeout.ms", |c, v| millis(v).map(|v| c.connect_timeout = v)),
    ("connections.max.idle.ms", |c, v| integer(v, -1..=i64::MAX).map(|v| c.max_idle = Duration::from_millis(v.cast_unsigned()))),
    ("reconnect.backoff.ms", |c, v| millis(v).map(|v| c.reconnect_backoff = v)),
    ("reconnect.backoff.max.ms", |c, v| millis(v).map(|v| c.reconnect_backoff_max = v)),
    ("retry.backoff.ms", |c, v| millis(v).map(|v| c.retry_backoff = v)),
    ("retry.backoff.max.ms", |c, v| millis(v).map(|v| c.retry_backoff_max = v)),
    ("metadata.max.age.ms", |c, v| millis(v).map(|v| c.metadata_max_age = v)),
    ("metadata.recovery.strategy", |c, v| choice(v, &[("rebootstrap", true), ("none", false)]).map(|v| c.rebootstrap = v)),
    ("metadata.recovery.rebootstrap.trigger.ms", |c, v| millis(v).map(|v| c.rebootstrap_trigger = v)),
    ("send.buffer.bytes", |c, v| int32(v, -1..=i32::MAX).map(|v| c.send_buffer_bytes = v.try_into().ok())),
    ("receive.buffer.bytes", |c, v| int32(v, -1..=i32::MAX).map(|v| c.receive_buffer_bytes = v.try_into().ok())),
    ("receive.message.max.bytes", |c, v| size(v, 1000).map(|v| c.max_response_bytes = v)),
    ("milena.address.map", |c, v| address_map(v).map(|v| c.address_map = v)),
    ("security.protocol", |c, v| {
        choice(v, &["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"].map(|name| (name, name)))
            .map(|v| c.security.set("security.protocol", v))
    }),
    ("plugin.library.paths", |_, v| dialect::only_observers(v)),
    ("topic.metadata.refresh.interval.ms", |c, v| {
        match integer(v, -1..=i64::MAX)? {
            ..=0 => c.warnings.push("ignoring topic.metadata.refresh.interval.ms: the refresh cannot be turned off".into()),
            interval => c.metadata_max_age = Duration::from_millis(interval.cast_unsigned()),
        }
        Ok(())
    }),
];

impl Role for ClientConfig {
    const PROPERTIES: &[Property<Self>] = &[];
    const HARMLESS: &[&str] = &[];

    fn client(&mut self) -> &mut ClientConfig {
        self
    }
}

/// Text that fits a protocol string.
pub(crate) fn text(value: &str) -> Result<String, Expected> {
    if value.len() <= i16::MAX as usize { Ok(value.to_owned()) } else { Err(Expected("at most 32767 bytes".into())) }
}

fn address_map(value: &str) -> Result<BTreeMap<String, String>, Expected> {
    let parse = |entry: &str| {
        let (advertised, reachable) = entry.split_once('=')?;
        parse_address(advertised.trim()).zip(parse_address(reachable.trim()))
    };
    let entries = value.split(',').filter(|entry| !entry.trim().is_empty());
    entries.map(parse).collect::<Option<Vec<_>>>().map(ByInsert::by_insert).ok_or_else(|| Expected("a list of HOST:PORT=HOST:PORT".into()))
}

impl Default for ClientConfig {
    /// Kafka's defaults, without bootstrap addresses.
    fn default() -> Self {
        Self {
            bootstrap_servers: String::new(),
            bootstrap_controllers: String::new(),
            shared_bootstrap: None,
            client_id: "milena-client".into(),
            request_timeout: Duration::from_secs(30),
            api_timeout: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(10),
            max_idle: Duration::from_secs(540),
            reconnect_backoff: Duration::from_millis(50),
            reconnect_backoff_max: Duration::from_secs(1),
            retry_backoff: Duration::from_millis(100),
            retry_backoff_max: Duration::from_secs(1),
            metadata_max_age: Duration::from_secs(300),
            rebootstrap: true,
            rebootstrap_trigger: Duration::from_secs(300),
            send_buffer_bytes: None,
            receive_buffer_bytes: None,
            max_response_bytes: 128 << 20,
            budget: None,
            address_map: BTreeMap::new(),
            tool_output: None,
            security: Options::default(),
            placeholders: Placeholders::default(),
            warnings: Vec::new(),
            spellings: BTreeMap::new(),
            inheritance: Vec::new(),
            inheritance_error: None,
            token: None,
            token_callback: None,
        }
    }
}

impl ClientConfig {
    /// Java's name for a property in librdkafka's spelling, or else `name`. It lets the Connect runtime merge layers of properties.
    #[doc(hidden)]
    pub fn java_name(name: &str) -> &str {
        dialect::spellings(name).1
    }

    /// Kafka's defaults with `bootstrap_servers`, a comma-separated list of `host:port`.
    pub fn new(bootstrap_servers: impl Into<String>) -> Self {
        Self::default().bootstrap_servers(bootstrap_servers)
    }

    /// `bootstrap.servers`: the brokers to contact first, as a comma-separated list of `host:port`.
    #[must_use]
    pub fn bootstrap_servers(mut self, addresses: impl Into<String>) -> Self {
        self.bootstrap_servers = addresses.into();
        self
    }

    /// Sets `bootstrap.servers`, and shares the brokers that this client learns with the other clients of `bootstrap`.
    #[doc(hidden)]
    #[must_use]
    pub fn bootstrap(mut self, bootstrap: &Bootstrap) -> Self {
        self.shared_bootstrap = Some(bootstrap.clone());
        self.bootstrap_servers(&bootstrap.servers)
    }

    /// `bootstrap.controllers`: makes an admin client talk to the controllers instead of the brokers (KIP-919).
    #[must_use]
    pub fn bootstrap_controllers(mut self, addresses: impl Into<String>) -> Self {
        self.bootstrap_controllers = addresses.into();
        self
    }

    /// `client.id`: the name under which brokers log this client and apply quotas to it.
    #[must_use]
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.client_id = id.into();
        self
    }

    /// `request.timeout.ms`: how long to wait for one response before closing the connection and retrying. Default: 30 s.
    #[must_use]
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// How long a partition must have failed to count as stalled. By default, that outlasts the election after a broker's crash.
    pub(crate) fn stall_time(&self) -> Duration {
        (self.request_timeout / 2).min(Duration::from_secs(15))
    }

    /// `default.api.timeout.ms`: the limit on a consumer or admin call, including its retries. Default: 60 s.
    #[must_use]
    pub fn api_timeout(mut self, timeout: Duration) -> Self {
        self.api_timeout = timeout;
        self
    }

    /// Sets a property by its Java or librdkafka name. An invalid value is an error; an unknown name adds to [`warnings`](Self::warnings).
    /// A property of producers or consumers applies to those whose configuration is converted from this one.
    ///
    /// A value may contain placeholders of the providers in `config.providers`. Set those properties first.
    pub fn set(mut self, name: &str, value: impl AsRef<str>) -> Result<Self> {
        self.apply(name, value.as_ref())?;
        Ok(self)
    }

    /// Drops the properties of producers and consumers, such as `group.id`, so that a converted configuration has its own defaults.
    #[must_use]
    pub fn connection_only(mut self) -> Self {
        self.inheritance.clear();
        self
    }

    /// Logs in with OAUTHBEARER and the tokens that `callback` returns. `security.protocol` must be `SASL_SSL` or `SASL_PLAINTEXT`.
    ///
    /// All clients that are created from this configuration share a token. The first login calls `callback`, and so does the first one
    /// after 80% of the token's lifetime. Connections log in again before the broker ends their session. If the callback fails, or takes
    /// over half of `socket.connection.setup.timeout.ms`, the client logs a warning, and uses the previous token until that expires.
    ///
    /// ```
    /// use std::time::{Duration, SystemTime};
    /// use milena_client::{ClientConfig, OAuthToken, ProducerConfig};
    ///
    /// let client = ClientConfig::new("broker:9098").set("security.protocol", "SASL_SSL")?.oauth_callback(|| async {
    ///     let token = std::env::var("ACCESS_TOKEN")?;
    ///     Ok(OAuthToken::new(token, SystemTime::now() + Duration::from_secs(900)).extension("logicalCluster", "orders"))
    /// });
    /// let producer = ProducerConfig::from(client);
    /// # Ok::<(), milena_client::Error>(())
    /// ```
    #[must_use]
    pub fn oauth_callback<F>(mut self, callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<OAuthToken, Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        self.token_callback = Some(TokenCallback::new(move || {
            let call = callback();
            Box::pin(async move { call.await.map_err(|error| error.to_string()) })
        }));
        self
    }

    /// Logs in with OAUTHBEARER and a token that the caller renews. For Milena's console; not a stable interface.
    #[doc(hidden)]
    pub fn shared_token(self, token: SharedToken) -> Result<Self> {
        let entry = format!("{} required accessToken=shared;", Mechanism::OAuthBearer.login_module());
        Self { token: Some(token), ..self }.set("sasl.mechanism", Mechanism::OAuthBearer.name())?.set("sasl.jaas.config", entry)
    }

    /// Keeps the client on the first cluster that it reaches, and passes warnings about advertised addresses to `output`. For Milena's
    /// command-line tools; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn for_tool(self, output: fn(&str)) -> Self {
        Self { tool_output: Some(output), ..self }
    }

    /// The names that [`set`](Self::set) honours or refuses.
    pub fn property_names() -> impl Iterator<Item = &'static str> {
        dialect::names(PROPERTIES).chain(ClientSecurity::PROPERTIES.iter().copied())
    }

    /// One message for each property that was ignored. They are also logged when a client is created.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Fails if a property was refused when the configuration was converted.
    pub(crate) fn check_inheritance(&self) -> Result<()> {
        self.inheritance_error.as_ref().map_or(Ok(()), |message| Err(Error::new(ErrorKind::Config, message)))
    }

    pub(crate) fn load_security(&self) -> Result<ClientSecurity> {
        let mut options = self.security.clone();
        if self.token_callback.is_some() {
            TokenCallback::configure(&mut options)?;
        }
        if self.security.get("security.protocol").is_none() && self.security != Options::default() {
            tracing::warn!(warning = "TLS and SASL properties have no effect without security.protocol", "property_ignored");
        }
        let mut security = self.placeholders.load_security(options)?;
        if let Some(token) = self.token.clone().filter(|_| security.sasl.is_some()) {
            security.sasl = Some(Credentials::of_token(token).into());
        }
        Ok(security)
    }

    pub(crate) fn provided_login(&self) -> Option<ProvidedLogin> {
        self.placeholders.provided_login(&self.security)
    }

    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::new(self.retry_backoff, self.retry_backoff_max)
    }

    pub(crate) fn uses_controllers(&self) -> bool {
        !self.bootstrap_controllers.trim().is_empty()
    }

    /// The validated bootstrap addresses, each as `host:port`.
    pub(crate) fn bootstrap_addresses(&self) -> Result<Vec<String>> {
        let (name, list) = match (self.uses_controllers(), self.bootstrap_servers.trim().is_empty()) {
            (true, false) => return Err(Error::new(ErrorKind::Config, "set only one of bootstrap.servers and bootstrap.controllers")),
            (true, true) => ("bootstrap.controllers", &self.bootstrap_controllers),
            (false, _) => ("bootstrap.servers", &self.bootstrap_servers),
        };
        let invalid = |entry| Error::new(ErrorKind::Config, format!("invalid address `{entry}` in {name}: expected host:port"));
        let entries = list.split([',', ' ', '\t', '\r', '\n']).filter(|entry| !entry.is_empty());
        let addresses = entries.map(|entry| parse_address(entry).ok_or_else(|| invalid(entry))).collect::<Result<Vec<_>>>()?;
        if addresses.is_empty() {
            return Err(Error::new(ErrorKind::Config, format!("{name} is empty: expected a list of host:port")));
        }
        Ok(addresses)
    }
}

/// Accepts `host:port` and `[ipv6]:port`, with an optional listener prefix such as `PLAINTEXT://`.
fn parse_address(entry: &str) -> Option<String> {
    let address = entry.split_once("://").map_or(entry, |(_, address)| address);
    let address = HostPort::parse_lenient(address).ok()?;
    let valid = !address.host.is_empty() && address.host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:%".contains(c));
    valid.then(|| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_lists_are_normalized_or_rejected() {
        let parsed = ClientConfig::new(" a:1, PLAINTEXT://b.c:2,[::1]:3,\r\n").bootstrap_addresses().unwrap();
        assert_eq!(parsed, ["a:1", "b.c:2", "[::1]:3"]);
        for list in ["", ",", "host", "host:", ":1", "host:65536", "host:x", "a:1,b", "http://a/b:1"] {
            assert_eq!(ClientConfig::new(list).bootstrap_addresses().unwrap_err().kind(), ErrorKind::Config, "{list}");
        }
        assert!(ClientConfig::new("a:1").bootstrap_controllers("a:2").bootstrap_addresses().is_err());
    }

    #[test]
    fn invalid_values_name_the_property_and_what_is_expected() {
        let error = ClientConfig::default().set("request.timeout.ms", "-1").unwrap_err();
        assert!(error.to_string().starts_with("invalid value `-1` for request.timeout.ms: expected an integer from 0"));
        assert!(!error.is_retriable());
    }

    #[test]
    fn a_secure_protocol_is_never_downgraded_to_plaintext() {
        assert!(ClientConfig::default().set("security.protocol", "TLS").is_err());
        for protocol in ["SSL", "sasl_ssl", "SASL_PLAINTEXT"] {
            let config =
                ClientConfig::default().set("security.protocol", protocol).unwrap().set("ssl.truststore.certificates", "x").unwrap();
            assert_eq!(config.load_security().unwrap_err().kind(), ErrorKind::Config, "{protocol}");
        }
    }

    #[test]
    fn the_refresh_interval_of_librdkafka_is_the_age_of_metadata() {
        for (value, millis, warnings) in [("5000", 5000, 0), ("0", 300_000, 1), ("-1", 300_000, 1)] {
            let config = ClientConfig::default().set("topic.metadata.refresh.interval.ms", value).unwrap();
            assert_eq!((config.metadata_max_age.as_millis(), config.warnings().len()), (millis, warnings), "{value}");
        }
    }

    #[test]
    fn warnings_omit_values() {
        let config = ClientConfig::default().set("ssl.key.password", "secret").unwrap().set("color", "secret").unwrap();
        assert_eq!(config.warnings().len(), 1);
        assert!(!format!("{config:?}").contains("secret"));
    }
}
