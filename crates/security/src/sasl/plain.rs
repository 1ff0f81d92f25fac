//! The server side of PLAIN (RFC 4616).

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Digest, SHA256, digest};
use milena_support::CollectByInsert;

use super::{SaslError, text};
use crate::jaas::Entry;

/// The `user_NAME="password"` options of a JAAS entry. Digests are compared, so the time does not depend on a password's length.
pub struct Users(BTreeMap<String, Digest>);

impl Users {
    pub fn new(entry: &Entry) -> Self {
        Self(
            entry
                .options
                .with_prefix("user_")
                .map(|(user, password)| (user.to_owned(), digest(&SHA256, password.as_bytes())))
                .collect_by_insert(),
        )
    }

    /// The user that a client's message names, if it is one of these. Any other name may be a mistyped password.
    pub fn named_in<'a>(&self, message: &'a [u8]) -> Option<&'a str> {
        text(message).ok()?.split('\0').nth(1).filter(|user| self.0.contains_key(*user))
    }

    /// Checks a client's only message, and returns its user name.
    pub fn authenticate(&self, message: &[u8]) -> Result<String, SaslError> {
        let fields: Vec<&str> = text(message)?.splitn(4, '\0').collect();
        let [authorization_id, user, password] = fields[..] else { return Err(SaslError::Malformed) };
        if !authorization_id.is_empty() && authorization_id != user {
            return Err(SaslError::OtherAuthorizationId);
        }
        let given = digest(&SHA256, password.as_bytes());
        let matches = self.0.get(user).is_some_and(|known| verify_slices_are_equal(known.as_ref(), given.as_ref()).is_ok());
        if matches && !user.is_empty() && !password.is_empty() { Ok(user.to_owned()) } else { Err(SaslError::InvalidCredentials) }
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_user_with_its_password_passes() {
        let entries = crate::jaas::parse_entries(r#"m required username=own password=own user_ann="pw" user_empty="";"#).unwrap();
        let users = Users::new(entries.first().unwrap());
        let cases: [(&[u8], _); 9] = [
            (b"\0ann\0pw", Ok("ann")),
            (b"ann\0ann\0pw", Ok("ann")),
            (b"root\0ann\0pw", Err(SaslError::OtherAuthorizationId)),
            (b"\0ann\0pW", Err(SaslError::InvalidCredentials)),
            (b"\0nobody\0pw", Err(SaslError::InvalidCredentials)),
            (b"\0own\0own", Err(SaslError::InvalidCredentials)),
            (b"\0empty\0", Err(SaslError::InvalidCredentials)),
            (b"\0ann\0pw\0", Err(SaslError::Malformed)),
            (b"\0ann\0\xff", Err(SaslError::Malformed)),
        ];
        for (message, expected) in cases {
            assert_eq!(users.authenticate(message), expected.map(str::to_owned), "{message:?}");
        }
    }
}
