//! Derives the connection of a service's callers from the service's own client properties.

use milena_client::ClientConfig;
use milena_config::properties::Properties;
use milena_security::jaas;
use milena_security::sasl::{Hash, Mechanism};

/// These belong to the service's own identity, and must not reach a caller's client.
const CREDENTIALS: [&str; 6] =
    ["sasl.jaas.config", "sasl.username", "sasl.password", "sasl.mechanism", "sasl.mechanisms", jaas::FILE_OPTION];

/// How the cluster identifies a connection with given client properties.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Security {
    Sasl,
    /// By a client certificate, without SASL.
    Certificate,
    Anonymous,
}

/// How callers log in to the cluster.
#[derive(Clone)]
pub struct CallerConnection {
    /// Without credentials.
    pub client: ClientConfig,
    /// The mechanisms with which a password is tried, in order.
    pub(crate) mechanisms: Vec<Mechanism>,
}

impl Security {
    pub fn of(connection: &Properties) -> Self {
        let protocol = connection.get("security.protocol").unwrap_or_default().trim().to_ascii_uppercase();
        if protocol.starts_with("SASL_") {
            Self::Sasl
        } else if connection.iter().any(|(name, _)| name.starts_with("ssl.key")) {
            Self::Certificate
        } else {
            Self::Anonymous
        }
    }
}

impl CallerConnection {
    /// Applies the properties of `connection` to `defaults`, except for the credentials.
    pub fn new(defaults: ClientConfig, connection: &Properties) -> milena_client::Result<Self> {
        let name = connection.get("sasl.mechanism").or(connection.get("sasl.mechanisms")).unwrap_or("GSSAPI").trim().to_ascii_uppercase();
        let scram = [Mechanism::Scram(Hash::Sha512), Mechanism::Scram(Hash::Sha256)];
        // PLAIN reveals the password to the network, so a service that uses SCRAM does not try it.
        let mechanisms = match name.parse() {
            Ok(own @ (Mechanism::Plain | Mechanism::Scram(_))) => {
                [own].into_iter().chain(scram.into_iter().filter(|it| *it != own)).collect()
            }
            Ok(Mechanism::OAuthBearer | Mechanism::Gssapi) | Err(_) => scram.into_iter().chain([Mechanism::Plain]).collect(),
        };
        let is_own = |name: &str| CREDENTIALS.contains(&name) || name.starts_with("sasl.oauthbearer.");
        let client =
            connection.iter().filter(|(name, _)| !is_own(name)).try_fold(defaults, |client, (name, value)| client.set(name, value))?;
        Ok(Self { client, mechanisms })
    }
}
