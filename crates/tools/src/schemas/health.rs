//! Finds the schema registries of a cluster's brokers, and asks whether they are ready.

use milena_client::admin::{Admin, ConfigResource};
use milena_schema::client::{Health, RegistryClient};

use super::RegistryHealth;
use crate::probe;

/// Asks the registry that `options` name, or else those in the brokers. It has no result for a broker whose options it cannot read.
pub(super) async fn check(admin: &Admin, options: Vec<(String, String)>) -> Vec<RegistryHealth> {
    let is_named = options.iter().any(|(name, _)| name == super::URL);
    let sets = if is_named { vec![options] } else { urls(admin).await.into_iter().map(|url| vec![(super::URL.to_owned(), url)]).collect() };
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
    let describe = |(url, health)| match health {
        Health::Ready => RegistryHealth { url, is_ready: Some(true), detail: "ready".to_owned() },
        Health::Failing(reason) => RegistryHealth { url, is_ready: Some(false), detail: reason },
        Health::Unreachable(reason) if is_named => RegistryHealth { url, is_ready: Some(false), detail: reason },
        Health::Unreachable(reason) => RegistryHealth { url, is_ready: None, detail: format!("not checked: {reason}") },
    };
    states.into_iter().map(describe).collect()
}

async fn urls(admin: &Admin) -> Vec<String> {
    let brokers = admin.describe_cluster().await.map(|cluster| cluster.nodes).unwrap_or_default();
    let resources: Vec<_> = brokers.iter().map(|broker| ConfigResource::broker(broker.id)).collect();
    let Ok(configs) = admin.describe_configs(&resources).await else { return Vec::new() };
    let url = |(broker, resource): (&milena_client::admin::NodeDescription, _)| {
        let entries = configs.get(resource)?.as_ref().ok()?;
        let listener = entries.iter().find(|entry| entry.name == "registry.listener")?.value.as_deref()?;
        let port = listener.rsplit_once(':')?.1.parse::<i32>().ok().filter(|port| *port != 0)?;
        Some(format!("http://{}", probe::address(&broker.host, port)))
    };
    brokers.iter().zip(&resources).filter_map(url).collect()
}
