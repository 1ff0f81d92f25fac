//! Finds the registry of a cluster when no flag or option names one. A registry that reports another cluster's ID is never used.

use milena_admin::health::registry_urls;
use milena_schema::ErrorKind;
use milena_schema::client::{Method, RegistryClient};

use super::{URL, failure};
use crate::connect::Settings;
use crate::context::Mode;
use crate::failure::{Failure, Result, rejected, usage};

pub(super) const DEFAULT_URL: &str = "http://127.0.0.1:8081";
const REMEDY: &str = "name the cluster's schema registry with --registry, or with the client option schema.registry.url";

pub(super) fn client_at(url: &str, options: &[(&str, &str)]) -> Result<RegistryClient> {
    RegistryClient::from_properties(options.iter().copied().chain([(URL, url)])).map_err(|error| Failure::Setup(error.to_string()))
}

/// Tries the default address if the brokers are local, and then the registries in the brokers.
pub(super) async fn find(options: &[(&str, &str)], settings: &Settings) -> Result<RegistryClient> {
    let is_local = settings.is_local(Mode::Milena)?;
    // Credentials must not cross the network without TLS to an address that the user has not named.
    if !is_local && !options.is_empty() {
        return usage(REMEDY);
    }
    let default = client_at(DEFAULT_URL, options)?;
    let Some(own) = settings.cluster_id().await.or_else(|problem| usage(format!("{problem}; {REMEDY}")))? else { return Ok(default) };
    let foreign = |url: &str, id: &str| rejected(format!("the schema registry at {url} belongs to cluster {id}, not to {own}; {REMEDY}"));
    let mut outcome = usage(REMEDY);
    if is_local {
        outcome = match cluster_of(&default).await {
            Ok(Some(id)) if id == own => return Ok(default),
            Ok(Some(id)) => foreign(DEFAULT_URL, &id),
            Ok(None) => Ok(default),
            Err(error) => Err(failure(error)),
        };
    }
    for url in registry_urls(&settings.quiet_admin(Mode::Milena)?).await {
        let client = client_at(&url, options)?;
        outcome = match cluster_of(&client).await {
            // A container may publish its registry under another port, and leave this one to another cluster.
            Ok(Some(id)) if id != own => foreign(&url, &id),
            Ok(_) => return Ok(client),
            Err(error) => rejected(format!("{error}; {REMEDY}")),
        };
    }
    outcome
}

/// The ID of the registry's cluster. `None` if it responds without one, as the registries that lack this route do.
pub(super) async fn cluster_of(client: &RegistryClient) -> milena_schema::Result<Option<String>> {
    let client = client.clone();
    let asking = tokio::task::spawn_blocking(move || client.request(Method::GET, &["v1", "metadata", "id"], &[], None));
    match asking.await.expect("the request does not panic") {
        Ok(body) => Ok(body["scope"]["clusters"]["kafka-cluster"].as_str().map(str::to_owned)),
        Err(error) if error.kind() != ErrorKind::Unavailable || error.to_string().contains("HTTP 404") => Ok(None),
        Err(error) => Err(error),
    }
}
