//! The messages of OAUTHBEARER (RFC 7628). [`crate::oauth`] obtains and validates the tokens.

use super::{SaslError, split_gs2_header, text};
use crate::Secret;

/// The server's challenge after an invalid token. The client acknowledges it, and then the exchange fails.
pub const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;
pub(super) const SEPARATOR: &str = "\x01";

/// A client's first message. Its extensions are ignored.
#[derive(Debug)]
#[non_exhaustive]
pub struct ClientFirst {
    /// If present, it must be the token's subject.
    pub authorization_id: Option<String>,
    pub token: Secret,
}

impl ClientFirst {
    pub fn parse(message: &[u8]) -> Result<Self, SaslError> {
        let (authorization_id, rest) = split_gs2_header(text(message)?)?;
        let pairs = rest.strip_prefix(SEPARATOR).and_then(|rest| rest.strip_suffix("\x01\x01")).ok_or(SaslError::Malformed)?;
        let mut values = pairs.split(SEPARATOR).filter_map(|pair| pair.strip_prefix("auth="));
        match (values.next().and_then(|value| value.split_once(' ')), values.next()) {
            (Some((scheme, token)), None) if scheme.eq_ignore_ascii_case("Bearer") => {
                Ok(Self { authorization_id, token: Secret::new(token.trim()) })
            }
            _ => Err(SaslError::Malformed),
        }
    }
}

pub(super) fn client_first(token: &Secret, extensions: &[(String, Secret)]) -> String {
    let extensions: String = extensions.iter().map(|(name, value)| format!("{name}={}\x01", value.expose())).collect();
    format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", token.expose())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_message_has_exactly_one_bearer_token() {
        let message = client_first(&Secret::new("a.b.c"), &[("pool".to_owned(), Secret::new("7"))]);
        assert_eq!(ClientFirst::parse(message.as_bytes()).unwrap().token.expose(), "a.b.c");
        let first = ClientFirst::parse(b"n,a=x=2Cy,\x01host=h\x01auth=bearer t\x01\x01").unwrap();
        assert_eq!(first.authorization_id.as_deref(), Some("x,y"));
        for bad in ["", "\x01", "n,,\x01\x01", "n,,\x01auth=Basic t\x01\x01", "n,,\x01auth=Bearer a\x01auth=Bearer b\x01\x01"] {
            assert_eq!(ClientFirst::parse(bad.as_bytes()).unwrap_err(), SaslError::Malformed, "{bad:?}");
        }
    }
}
