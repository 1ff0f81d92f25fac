//! Finds the schema registries that run in a cluster's brokers.

use milena_client::admin::{Admin, ConfigResource, NodeDescription};
use milena_config::listener::{HostPort, join_address};

/// The URLs of the registries in the brokers. It has none for a broker whose options it cannot read.
pub async fn registry_urls(admin: &Admin) -> Vec<String> {
    let brokers = admin.describe_cluster().await.map(|cluster| cluster.nodes).unwrap_or_default();
    let resources: Vec<_> = brokers.iter().map(|broker| ConfigResource::broker(broker.id)).collect();
    let Ok(configs) = admin.describe_configs(&resources).await else { return Vec::new() };
    let url = |(broker, resource): (&NodeDescription, _)| {
        let entries = configs.get(resource)?.as_ref().ok()?;
        let listener = entries.iter().find(|entry| entry.name == "registry.listener")?.value.as_deref()?;
        let port = HostPort::parse_lenient(listener).ok().map(|it| it.port).filter(|port| *port != 0)?;
        Some(format!("http://{}", join_address(&broker.host, port)))
    };
    brokers.iter().zip(&resources).filter_map(url).collect()
}
