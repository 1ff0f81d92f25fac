//! The HTTP proxy's part of a broker's options.

use crate::broker;
use crate::properties::Properties;
use crate::settings::Settings;

/// The proxy checks the options with these prefixes itself.
const PREFIXES: [&str; 2] = ["http.proxy.client.", "http.proxy.ssl."];

/// Whether `http.proxy.listener` is set.
pub fn is_enabled(settings: &Settings) -> bool {
    !settings.get(broker::HTTP_PROXY_LISTENER).is_empty()
}

/// Every `http.proxy.*` option of a broker.
pub fn properties(settings: &Settings) -> Properties {
    let mut properties = Properties::default();
    let access = [broker::HTTP_PROXY_LISTENER, broker::HTTP_PROXY_ADVERTISED_URL, broker::HTTP_PROXY_AUTHENTICATION];
    let records = [
        broker::HTTP_PROXY_COMMIT_OFFSET,
        broker::HTTP_PROXY_JSON_KEYS,
        broker::HTTP_PROXY_WEBHOOK_HEADERS,
        broker::HTTP_PROXY_WEBHOOK_EXCLUDED_HEADERS,
    ];
    for key in access.into_iter().chain(records) {
        let name = key.row.name;
        settings.optional(key).into_iter().filter(|text| !text.is_empty()).for_each(|text| properties.set(name, text));
    }
    for key in [broker::HTTP_PROXY_CONSUMER_TIMEOUT_MS, broker::HTTP_PROXY_MAX_CONSUMERS] {
        properties.set(key.row.name, settings.get(key).to_string());
    }
    settings.others().iter().filter(|(name, _)| has_prefix(name)).for_each(|(name, value)| properties.set(name, value));
    properties
}

pub(crate) fn has_prefix(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
