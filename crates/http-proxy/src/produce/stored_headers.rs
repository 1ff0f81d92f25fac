//! The request headers that reach a webhook's record. `docs/manual/http-proxy.md` has the same lists.
//!
//! Senders and gateways put secrets into headers of any name, so a header is stored only if its name shows that a consumer needs it.

use axum::http::HeaderName;

/// A header is stored if one of the words in its name is among these: it describes the content, the signature, the time, the event or
/// the delivery.
const STORED_WORDS: [&str; 19] = [
    "content",
    "ce",
    "signature",
    "sig",
    "hmac",
    "digest",
    "algo",
    "cert",
    "timestamp",
    "time",
    "event",
    "topic",
    "delivery",
    "transmission",
    "message",
    "hook",
    "webhook",
    "svix",
    "idempotency",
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

/// The names that the operator has added and excluded, normalized.
pub(crate) struct StoredHeaders {
    pub(crate) added: Vec<String>,
    pub(crate) excluded: Vec<String>,
}

impl StoredHeaders {
    /// `list` has names that commas separate.
    pub(crate) fn names(list: &str) -> Result<Vec<String>, String> {
        let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        // A name may contain an asterisk, but its writer would expect a pattern.
        match names.clone().find(|name| name.parse::<HeaderName>().is_err() || name.contains('*')) {
            Some(name) => Err(format!("{name:?} is not a header's name; list whole names, and separate them with commas")),
            None => Ok(names.map(normalized).collect()),
        }
    }

    /// Whether the header is no part of a record, not even as its key.
    pub(super) fn is_secret(&self, name: &HeaderName) -> bool {
        let name = normalized(name.as_str());
        let looks_secret = CREDENTIAL_ENDINGS.iter().any(|ending| name.ends_with(ending));
        // `authorization` has the caller's password for the cluster.
        self.excluded.contains(&name) || name == "authorization" || (looks_secret && !self.added.contains(&name))
    }

    pub(super) fn contains(&self, header: &HeaderName) -> bool {
        let name = normalized(header.as_str());
        // A gateway describes the caller's certificate in headers such as `x-forwarded-client-cert`.
        let is_needed = name.split('-').any(|word| STORED_WORDS.contains(&word)) && !name.contains("client-cert");
        (is_needed || self.added.contains(&name)) && !self.is_secret(header)
    }
}

fn normalized(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_headers_that_a_consumer_needs_or_that_an_option_names_are_stored() {
        let stored =
            StoredHeaders { added: StoredHeaders::names("X_Tenant,Authorization").unwrap(), excluded: vec!["x-event-key".to_owned()] };
        let contains = |name: &str| stored.contains(&name.parse().unwrap());
        let needed = "content-type x-hub-signature-256 x-github-event x-github-delivery stripe-signature webhook-id svix-id ce-source \
            x-shopify-hmac-sha256 x-shopify-topic x-slack-request-timestamp paypal-transmission-sig paypal-cert-url x-tenant";
        let others = "authorization x-gitlab-token x-webhook-secret x-original-uri x-envoy-original-path referer x-forwarded-for \
            x-forwarded-client-cert x-session connection x-event-key";
        assert_eq!(needed.split_whitespace().find(|name| !contains(name)), None);
        assert_eq!(others.split_whitespace().find(|name| contains(name)), None);
    }

    #[test]
    fn the_reference_lists_every_name() {
        let reference = include_str!("../../../../docs/manual/http-proxy.md");
        for name in STORED_WORDS.into_iter().chain(CREDENTIAL_ENDINGS) {
            assert!(reference.contains(&format!("`{name}`")), "{name}");
        }
    }
}
