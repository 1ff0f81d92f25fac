//! Asks the schema registries of a cluster whether they are ready.

use milena_admin::health::registry_urls;
use milena_client::admin::Admin;
use milena_schema::client::{Health, RegistryClient};

use super::RegistryHealth;

/// Asks the registry that `options` name, or else those in the brokers.
pub(super) async fn check(admin: &Admin, options: Vec<(String, String)>) -> Vec<RegistryHealth> {
    let is_named = options.iter().any(|(name, _)| name == super::URL);
    let only_url = |url| vec![(super::URL.to_owned(), url)];
    let sets = if is_named { vec![options] } else { registry_urls(admin).await.into_iter().map(only_url).collect() };
    let asking: Vec<_> = sets.into_iter().map(|options| tokio::task::spawn_blocking(move || ask(&options, is_named))).collect();
    let mut found = Vec::new();
    for asked in asking {
        found.extend(asked.await.unwrap_or_default());
    }
    found
}

/// A URL that the user has named must work from here.
fn ask(options: &[(String, String)], is_named: bool) -> Vec<RegistryHealth> {
    let states = match RegistryClient::from_properties(options.iter().map(|(name, value)| (&**name, &**value))) {
        Ok(client) => client.health(is_named),
        Err(error) => vec![(super::URL.to_owned(), Health::Unreachable(error.to_string()))],
    };
    let describe = |(url, health): (String, Health)| {
        let (is_ready, detail) = health.verdict(is_named);
        RegistryHealth::new(url, is_ready, detail)
    };
    states.into_iter().map(describe).collect()
}
