//! The contents of an `Authorization` header.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};

/// A password or a token. The type has no `Debug`, so that it cannot reach a log.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Credentials {
    Password { user: String, password: String },
    Token(String),
}

/// What stays the same when a caller's password or token is renewed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Identity {
    User(String),
    Subject {
        issuer: String,
        subject: String,
    },
    /// A token that names no subject.
    Token(String),
}

impl Credentials {
    pub(crate) fn parse(authorization: &str) -> Option<Self> {
        let (scheme, text) = authorization.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            // Without a token, the client would fetch the service's own.
            return Some(text.trim()).filter(|token| !token.is_empty()).map(|token| Self::Token(token.to_owned()));
        }
        let decoded = String::from_utf8(BASE64_STANDARD.decode(text.trim()).ok()?).ok()?;
        let (user, password) = decoded.split_once(':').filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        Some(Self::Password { user: user.to_owned(), password: password.to_owned() })
    }

    /// Whether the credentials are a token that names an expiry time before `now`.
    pub(crate) fn has_expired(&self, now: SystemTime) -> bool {
        let Self::Token(token) = self else { return false };
        let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        claims_of(token).and_then(|claims| claims["exp"].as_f64()).is_some_and(|expiry| expiry <= seconds)
    }

    /// The result is only a claim until the cluster has accepted the credentials.
    pub(crate) fn identity(&self) -> Identity {
        match self {
            Self::Password { user, .. } => Identity::User(user.clone()),
            Self::Token(token) => subject_of(token).unwrap_or_else(|| Identity::Token(token.clone())),
        }
    }
}

impl Identity {
    /// For messages only. The cluster derives the principal itself.
    pub fn name(&self) -> &str {
        match self {
            Self::User(name) | Self::Subject { subject: name, .. } => name,
            Self::Token(_) => "with this token",
        }
    }
}

fn claims_of(token: &str) -> Option<serde_json::Value> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()
}

fn subject_of(token: &str) -> Option<Identity> {
    let claims = claims_of(token)?;
    let subject = claims["sub"].as_str().filter(|subject| !subject.is_empty())?;
    Some(Identity::Subject { issuer: claims["iss"].as_str().unwrap_or_default().to_owned(), subject: subject.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(claims: &str) -> Identity {
        Credentials::parse(&format!("Bearer e30.{}.", BASE64_URL_SAFE_NO_PAD.encode(claims))).unwrap().identity()
    }

    #[test]
    fn a_renewed_token_keeps_its_identity_only_with_the_same_issuer_and_subject() {
        let first = identity(r#"{"iss":"a","sub":"bob","exp":1}"#);
        assert!(first == identity(r#"{"iss":"a","sub":"bob","exp":2}"#));
        assert!(first != identity(r#"{"iss":"b","sub":"bob","exp":1}"#));
        assert!(first != Identity::User("bob".to_owned()));
        assert!(identity(r#"{"iss":"a","exp":1}"#) != identity(r#"{"iss":"a","exp":2}"#));
        assert!(identity(r#"{"sub":"","exp":1}"#) != identity(r#"{"sub":"","exp":2}"#));
    }
}
