//! rustls configurations from Kafka's `ssl.*` options.
//!
//! Sessions are never resumed, so every connection verifies certificates against the current trust store and revocation lists.
//!
//! Reading order: this file, `stores`, `trust`, `policy`, `x509`, `revocation`, `refusal`, `expiry`, `name`, `mapping`, `dialect`,
//! `stream`.

mod dialect;
mod expiry;
mod mapping;
mod name;
mod policy;
mod refusal;
mod revocation;
mod stores;
mod stream;
#[cfg(all(test, feature = "keystores"))]
mod tests;
mod trust;
mod x509;

use std::io;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection, SupportedProtocolVersion};

pub use self::expiry::{Expiry, Store};
pub use self::mapping::{MappingError, MappingRules};
use self::name::Identity;
pub use self::refusal::{explain, explanation};
use self::revocation::Revocations;
#[cfg(feature = "oauth")]
pub(crate) use self::stores::private_key;
use self::stores::trusted_certificates;
pub use self::stores::{pem_certificates, pem_private_key, system_certificates};
pub use self::stream::ClientStream;
use self::trust::{ClientVerifier, ServerVerifier, Trust};
use crate::{ConfigError, Options, ReadFile};
/// One end of a TLS connection, without I/O.
pub use rustls::Connection;

/// The TLS configuration of a listener.
#[derive(Debug, Clone)]
pub struct ServerTls {
    config: Arc<ServerConfig>,
    without_lists: Arc<ServerConfig>,
    rules: Arc<MappingRules>,
    identity: Identity,
    expiries: Vec<Expiry>,
}

/// A client certificate that is trusted, but does not yield a principal.
#[derive(Debug, thiserror::Error)]
#[error("no rule in ssl.principal.mapping.rules gives a name for the subject {0:?}")]
pub struct UnmappedSubject(String);

impl ServerTls {
    pub fn load(options: &Options, read: ReadFile<'_>) -> Result<Self, ConfigError> {
        let (provider, versions) = negotiable(options)?;
        let missing = || ConfigError::new("ssl.keystore.location", "a TLS listener needs a key store, or ssl.keystore.key");
        let (key, identity) = stores::own_key(options, &provider, read)?.ok_or_else(missing)?;
        let mut expiries = Vec::from_iter(Expiry::first_of(Store::Key, &key.cert));
        let is_required = match options.get("ssl.client.auth").unwrap_or("none").to_ascii_lowercase().as_str() {
            "none" => None,
            "requested" => Some(false),
            "required" => Some(true),
            other => return Err(ConfigError::new("ssl.client.auth", format_args!("`{other}` is not required, requested or none"))),
        };
        let (trust, of_trust) = is_required.map(|_| load_trust(options, &provider, read)).transpose()?.unzip();
        expiries.extend(of_trust.into_iter().flatten());
        let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions).map_err(no_suite)?;
        let key = Arc::new(SingleCertAndKey::from(key));
        let build = |trust: Option<Trust>| {
            let builder = match trust.zip(is_required) {
                Some((trust, is_required)) => builder.clone().with_client_cert_verifier(Arc::new(ClientVerifier::new(trust, is_required))),
                None => builder.clone().with_no_client_auth(),
            };
            let mut config = builder.with_cert_resolver(key.clone());
            config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Arc::new(config)
        };
        let (without_lists, config) = (build(trust.as_ref().map(Trust::without_lists)), build(trust));
        let rules = options.get("ssl.principal.mapping.rules").unwrap_or("DEFAULT").parse::<MappingRules>();
        let rules = rules.map_err(|error| ConfigError::new("ssl.principal.mapping.rules", error))?;
        Ok(Self { config, without_lists, rules: Arc::new(rules), identity, expiries })
    }

    /// A copy that does not check clients for revocation, to test with [`ServerTls::accepts`] whether two stores fit together.
    pub fn without_revocation_lists(&self) -> Self {
        Self { config: Arc::clone(&self.without_lists), ..self.clone() }
    }

    /// For servers that run on tokio-rustls.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// The server side of a new connection.
    pub fn accept(&self) -> io::Result<Connection> {
        ServerConnection::new(Arc::clone(&self.config)).map(Connection::from).map_err(io::Error::other)
    }

    /// The user name of the client of a completed handshake; `None` if it presented no certificate. As in Kafka, the name
    /// is empty if the subject is.
    pub fn user_of(&self, connection: &Connection) -> Result<Option<String>, UnmappedSubject> {
        let Some(certificate) = connection.peer_certificates().and_then(<[_]>::first) else { return Ok(None) };
        self.user_of_certificate(certificate).map(Some)
    }

    /// The user name for a certificate in DER that a handshake has verified.
    pub fn user_of_certificate(&self, certificate: &[u8]) -> Result<String, UnmappedSubject> {
        let subject = Identity::of(certificate).ok_or_else(|| UnmappedSubject(String::new()))?.subject;
        self.rules.apply(&subject).filter(|name| !name.is_empty() || subject.is_empty()).ok_or(UnmappedSubject(subject))
    }

    /// When the listener's certificate expires, in seconds since 1970.
    pub fn expires_at(&self) -> i64 {
        self.identity.expires_at
    }

    /// What expires first in each store that the listener uses. The system's certificates are left out.
    pub fn expiries(&self) -> &[Expiry] {
        &self.expiries
    }

    /// Whether a handshake with `client`, run in memory, succeeds. The client should not check host names.
    pub fn accepts(&self, client: &ClientTls) -> bool {
        self.handshake_with(client).is_ok()
    }

    /// As [`ServerTls::accepts`]. The error says in plain words why one side refused the other.
    pub fn handshake_with(&self, client: &ClientTls) -> io::Result<()> {
        let mut ends = [client.connect("localhost")?, self.accept()?];
        while let Some(from) = ends.iter().position(|end| end.wants_write()) {
            let mut bytes = Vec::new();
            ends[from].write_tls(&mut bytes)?;
            let mut rest = &bytes[..];
            while !rest.is_empty() && ends[1 - from].read_tls(&mut rest)? > 0 {
                ends[1 - from].process_new_packets().map_err(|error| explain(io::Error::new(io::ErrorKind::InvalidData, error)))?;
            }
        }
        if ends.iter().any(|end| end.is_handshaking()) { Err(io::Error::other("the handshake did not complete")) } else { Ok(()) }
    }

    /// Checks that this certificate may replace that of `old` without a restart: ACLs and clients rely on its names (KIP-978).
    pub fn check_replaces(&self, old: &Self, options: &Options) -> Result<(), ConfigError> {
        let (old, new) = (&old.identity, &self.identity);
        let allows = |option| options.get(option).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if new.subject != old.subject && !allows("ssl.allow.dn.changes") {
            let reason = format_args!("it is false, and the subject would change from {:?} to {:?}", old.subject, new.subject);
            return Err(ConfigError::new("ssl.allow.dn.changes", reason));
        }
        match old.alternative_names.iter().find(|name| !new.alternative_names.contains(name)) {
            Some(name) if !allows("ssl.allow.san.changes") => {
                Err(ConfigError::new("ssl.allow.san.changes", format_args!("it is false, and the new certificate lacks {name}")))
            }
            _ => Ok(()),
        }
    }
}

/// The TLS configuration of a client. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    subject: Option<Arc<str>>,
    expiries: Arc<[Expiry]>,
    key_expiry: Option<Arc<Expiry>>,
}

impl ClientTls {
    /// Without a trust store, the system's certificates are trusted.
    pub fn load(options: &Options, read: ReadFile<'_>) -> Result<Self, ConfigError> {
        const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";
        let (provider, versions) = negotiable(options)?;
        let checks_host = match options.verbatim(IDENTIFICATION).map_or("https", str::trim) {
            "" => false,
            https if https.eq_ignore_ascii_case("https") => true,
            other => return Err(ConfigError::new(IDENTIFICATION, format_args!("`{other}` is neither https nor empty"))),
        };
        let (trust, expiries) = load_trust(options, &provider, read)?;
        let verifier = ServerVerifier { trust, checks_host };
        let key = stores::own_key(options, &provider, read)?;
        let subject = key.as_ref().and_then(|(key, _)| key.cert.first()).map(|leaf| name::describe(leaf).into());
        let key_expiry = key.as_ref().and_then(|(key, _)| Expiry::first_of(Store::Key, &key.cert)).map(Arc::new);
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions).map_err(no_suite)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match key {
            Some((key, _)) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Self { config: Arc::new(config), subject, expiries: expiries.into(), key_expiry })
    }

    /// A client without a certificate that trusts only `certificates`, for protocols that Kafka's options do not configure.
    pub fn trusting(certificates: &[CertificateDer<'_>], checks_host: bool) -> Self {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = Arc::new(ServerVerifier { trust: Trust::new(certificates, None, &provider), checks_host });
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.expect("the default provider supports the default versions").dangerous();
        let mut config = builder.with_custom_certificate_verifier(verifier).with_no_client_auth();
        config.resumption = rustls::client::Resumption::disabled();
        Self { config: Arc::new(config), subject: None, expiries: Arc::default(), key_expiry: None }
    }

    /// For clients that run rustls themselves. They should pass its errors to [`explain`].
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }

    /// What expires first in the configured trust store and revocation lists.
    pub fn expiries(&self) -> &[Expiry] {
        &self.expiries
    }

    /// The first expiry in the chain of the client's own certificate.
    pub fn key_expiry(&self) -> Option<&Expiry> {
        self.key_expiry.as_deref()
    }

    /// The subject of the client's own certificate, quoted for messages. A server's alert does not name what it refused.
    pub fn subject(&self) -> Option<&str> {
        self.subject.as_deref()
    }

    /// The client side of a new connection to `host`, a name or an IP address.
    pub fn connect(&self, host: &str) -> io::Result<Connection> {
        ClientConnection::new(Arc::clone(&self.config), server_name(host)?).map(Connection::from).map_err(io::Error::other)
    }

    async fn handshake(&self, stream: tokio::net::TcpStream, host: &str) -> io::Result<ClientStream> {
        let connecting = tokio_rustls::TlsConnector::from(Arc::clone(&self.config)).connect(server_name(host)?, stream);
        Ok(ClientStream::Tls(Box::new(Box::pin(connecting).await.map_err(explain)?)))
    }
}

/// Whether `error` says that one side refused the other's certificate or TLS parameters, so that a retry will not help.
pub fn is_refusal(error: &io::Error) -> bool {
    use rustls::Error::{AlertReceived, InvalidCertificate, NoCertificatesPresented, PeerIncompatible};
    match refusal::tls_error(error) {
        Some(AlertReceived(alert)) => *alert != rustls::AlertDescription::InternalError,
        Some(InvalidCertificate(_) | NoCertificatesPresented | PeerIncompatible(_)) => true,
        _ => false,
    }
}

fn load_trust(options: &Options, provider: &CryptoProvider, read: ReadFile<'_>) -> Result<(Trust, Vec<Expiry>), ConfigError> {
    let (certificates, revocations) = (trusted_certificates(options, read)?, Revocations::load(options, read)?);
    let is_configured = options.get("ssl.truststore.location").or(options.get("ssl.truststore.certificates")).is_some();
    let of_anchors = is_configured.then(|| Expiry::first_of(Store::Trust, &certificates)).flatten();
    let of_lists = revocations.as_ref().and_then(|revocations| revocations.expiry.clone());
    Ok((Trust::new(&certificates, revocations, provider), of_anchors.into_iter().chain(of_lists).collect()))
}

fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    name.map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, format!("`{host}` is not a host name that a certificate can have")))
}

/// The cipher suites and protocol versions that the options allow.
fn negotiable(options: &Options) -> Result<(Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>), ConfigError> {
    options.require_built_in("security.providers", &[])?;
    options.require_built_in("ssl.provider", &["SunJSSE"])?;
    options.require_built_in("ssl.engine.factory.class", &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"])?;
    options.require_built_in("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"])?;
    options.require_built_in("ssl.trustmanager.algorithm", &["SunX509", "SunPKIX", "PKIX", "X509"])?;
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    let suites: Vec<&str> = options.list("ssl.cipher.suites").collect();
    if !suites.is_empty() {
        let name = |suite: &rustls::SupportedCipherSuite| suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
        provider.cipher_suites.retain(|suite| suites.contains(&name(suite).as_str()));
    }
    Ok((Arc::new(provider), versions(options)?))
}

fn versions(options: &Options) -> Result<Vec<&'static SupportedProtocolVersion>, ConfigError> {
    let enabled: Vec<&str> = options.list("ssl.enabled.protocols").collect();
    let known = [("TLSv1.2", &TLS12), ("TLSv1.3", &TLS13)];
    let by_default = match options.get("ssl.protocol").unwrap_or("TLSv1.3") {
        "TLS" | "TLSv1.3" => &known[..],
        "TLSv1.2" => &known[..1],
        other => return Err(ConfigError::new("ssl.protocol", format_args!("`{other}` is not supported; use TLSv1.3 or TLSv1.2"))),
    };
    let versions: Vec<_> = match enabled.as_slice() {
        [] => by_default.iter().map(|(_, version)| *version).collect(),
        enabled => known.iter().filter(|(name, _)| enabled.contains(name)).map(|(_, version)| *version).collect(),
    };
    if versions.is_empty() { Err(ConfigError::new("ssl.enabled.protocols", "it must include TLSv1.2 or TLSv1.3")) } else { Ok(versions) }
}

fn no_suite(_: rustls::Error) -> ConfigError {
    let reason = "none is supported with ssl.enabled.protocols; use AES-GCM or ChaCha20-Poly1305 suites, with ECDHE for TLS 1.2";
    ConfigError::new("ssl.cipher.suites", reason)
}
