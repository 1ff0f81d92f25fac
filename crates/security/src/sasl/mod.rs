//! SASL mechanisms, as messages in and messages out.
//!
//! The client side is [`Credentials`] and its [`Exchange`]. The server side has a module per mechanism, because each needs different
//! stored state.
#![deny(clippy::indexing_slicing, clippy::unwrap_used, clippy::panic)]

mod credentials;
pub mod oauthbearer;
#[cfg(feature = "scram")]
pub mod plain;
#[cfg(feature = "scram")]
pub mod scram;
mod verdicts;

use std::fmt;
use std::str::FromStr;

pub use self::credentials::{Credentials, Exchange, SharedToken};
pub(crate) use self::verdicts::Verdicts;

/// Unpredictable bytes that are used for one exchange.
pub type Nonce = [u8; 24];

/// A SASL mechanism. [`crate::kerberos`] implements GSSAPI.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    Plain,
    Scram(Hash),
    OAuthBearer,
    Gssapi,
}

/// The hash function of a SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hash {
    Sha256,
    Sha512,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a supported mechanism; use GSSAPI, PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER")]
pub struct UnsupportedMechanism(String);

/// Why an exchange fails. The messages may be sent to the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SaslError {
    /// Also for an unknown user.
    #[error("invalid user name or password")]
    InvalidCredentials,
    #[error("malformed SASL message")]
    Malformed,
    #[error("the authorization id differs from the user name")]
    OtherAuthorizationId,
    #[error("the SCRAM nonce or channel binding was altered")]
    Altered,
    #[error("the server asks for an unreasonable number of SCRAM iterations")]
    Iterations,
    #[error("the server could not prove that it knows the SCRAM credential")]
    ServerSignature,
}

impl Mechanism {
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(Hash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(Hash::Sha512) => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    /// The class by which a JAAS configuration refers to the mechanism.
    pub fn login_module(self) -> &'static str {
        match self {
            Self::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            Self::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
            Self::OAuthBearer => "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
            Self::Gssapi => "com.sun.security.auth.module.Krb5LoginModule",
        }
    }
}

impl FromStr for Mechanism {
    type Err = UnsupportedMechanism;

    fn from_str(name: &str) -> Result<Self, UnsupportedMechanism> {
        let all = [Self::Plain, Self::Scram(Hash::Sha256), Self::Scram(Hash::Sha512), Self::OAuthBearer, Self::Gssapi];
        all.into_iter().find(|mechanism| mechanism.name() == name).ok_or_else(|| UnsupportedMechanism(name.to_owned()))
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

fn text(message: &[u8]) -> Result<&str, SaslError> {
    std::str::from_utf8(message).map_err(|_| SaslError::Malformed)
}

/// Splits a GS2 header (RFC 5801) without channel binding from a first message. Returns its authorization id and the rest.
fn split_gs2_header(message: &str) -> Result<(Option<String>, &str), SaslError> {
    let rest = message.strip_prefix("n,").or_else(|| message.strip_prefix("y,"));
    match rest.and_then(|rest| rest.split_once(',')).ok_or(SaslError::Malformed)? {
        ("" | "a=", rest) => Ok((None, rest)),
        (id, rest) => Ok((Some(unescape_name(id.strip_prefix("a=").ok_or(SaslError::Malformed)?)?), rest)),
    }
}

fn unescape_name(name: &str) -> Result<String, SaslError> {
    let mut parts = name.split('=');
    let mut unescaped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_at_checked(2) {
            Some(("2C", rest)) => unescaped.extend([",", rest]),
            Some(("3D", rest)) => unescaped.extend(["=", rest]),
            _ => return Err(SaslError::Malformed),
        }
    }
    Ok(unescaped)
}
