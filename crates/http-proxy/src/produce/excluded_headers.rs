//! The request headers that never reach a webhook's record. `docs/reference/http-proxy.md` has the same lists.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};

const HOP_BY_HOP: [&str; 10] = [
    "connection",
    "expect",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// A header whose name has one of these endings is taken for a credential.
const CREDENTIAL_ENDINGS: [&str; 19] = [
    "access-key",
    "api-key",
    "apikey",
    "auth",
    "auth-key",
    "authentication",
    "authorization",
    "cookie",
    "cookie2",
    "functions-key",
    "jwt-assertion",
    "oidc-data",
    "password",
    "sas-key",
    "secret",
    "secret-key",
    "subscription-key",
    "token",
    "webhook-key",
];

pub(crate) struct ExcludedHeaders {
    /// The names that the operator has added, normalized.
    added: Vec<String>,
}

impl ExcludedHeaders {
    /// `list` has names that commas separate.
    pub(crate) fn parse(list: &str) -> Result<Self, String> {
        let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        // A name may contain an asterisk, but its writer would expect a pattern.
        match names.clone().find(|name| name.parse::<HeaderName>().is_err() || name.contains('*')) {
            Some(name) => Err(format!("{name:?} is not a header's name; list whole names, and separate them with commas")),
            None => Ok(Self { added: names.map(normalized).collect() }),
        }
    }

    pub(super) fn contains(&self, name: &HeaderName) -> bool {
        let name = normalized(name.as_str());
        HOP_BY_HOP.contains(&name.as_str()) || CREDENTIAL_ENDINGS.iter().any(|ending| name.ends_with(ending)) || self.added.contains(&name)
    }

    /// The headers for the record. `Connection` can name further hop-by-hop headers.
    pub(super) fn remaining<'a>(&self, headers: &'a HeaderMap) -> Vec<(&'a HeaderName, &'a HeaderValue)> {
        let lists = headers.get_all(header::CONNECTION).into_iter().filter_map(|list| list.to_str().ok());
        let named: Vec<&str> = lists.flat_map(|list| list.split(',')).map(str::trim).collect();
        let is_named = |name: &HeaderName| named.iter().any(|it| it.eq_ignore_ascii_case(name.as_str()));
        headers.iter().filter(|(name, _)| !self.contains(name) && !is_named(name)).collect()
    }
}

fn normalized(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_lists_every_name() {
        let reference = include_str!("../../../../docs/reference/http-proxy.md");
        for name in HOP_BY_HOP.into_iter().chain(CREDENTIAL_ENDINGS) {
            assert!(reference.contains(&format!("`{name}`")), "{name}");
        }
    }
}
