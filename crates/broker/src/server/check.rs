//! The steps of startup that can fail on the configuration, without binding a port or writing a file.

use milena_config::BrokerConfig;
use milena_config::topic_config::Overrides;
use milena_control::controller::store::stored_image;
use milena_control::startup::lifecycle;
use milena_engine::metadata::ConfigResource;
use milena_engine::types::BrokerId;
use milena_node::runtime::security::{Security, check_stored};
use milena_os::Os;

use super::{Compiled, StartError};

/// Fails where [`start`](super::start) would on a store, provider, mechanism or listener host, or on a directory of another node.
/// To be called inside a tokio runtime.
pub async fn check(config: &BrokerConfig, os: &Os) -> Result<(), StartError> {
    boxed_check(config, os).await.map(drop)
}

/// As [`check`]. Returns the warnings about what would let the node start, but could keep it out of its cluster.
pub async fn check_with_warnings(config: &BrokerConfig, os: &Os) -> Result<Vec<String>, StartError> {
    boxed_check(config, os).await
}

#[inline(never)]
fn boxed_check<'a>(config: &'a BrokerConfig, os: &'a Os) -> Compiled<'a, Result<Vec<String>, StartError>> {
    Box::pin(check_steps(config, os))
}

async fn check_steps(config: &BrokerConfig, os: &Os) -> Result<Vec<String>, StartError> {
    let security = Security::load(os, config).await.map_err(|error| StartError::Failed(error.to_string()))?;
    let node = BrokerId(config.node_id);
    for path in config.log_dirs.iter().chain([&config.metadata_log_dir]) {
        match lifecycle::read_meta(os, path, node) {
            Err(error) if *path == config.metadata_log_dir || !error.is_of_the_disk() => return Err(error.into()),
            Ok(_) | Err(_) => {}
        }
    }
    for listener in &config.listeners {
        let no_address = |source| StartError::NoAddress { listener: listener.to_string(), source };
        os.net.place(listener.host.as_deref(), listener.port).await.map_err(no_address)?;
    }
    // A log that cannot be read here is missing, is Kafka's, or is left to the recovery at startup.
    let image = stored_image(os, &config.metadata_log_dir).unwrap_or_default();
    let options = image.configs(&ConfigResource::broker(node)).map(|options| Overrides::clone(options)).unwrap_or_default();
    let stored = check_stored(os, config, options).map_err(|error| StartError::Failed(error.to_string()))?;
    Ok(stored.unwrap_or_else(|| security.peer_refusals()).iter().map(ToString::to_string).collect())
}
