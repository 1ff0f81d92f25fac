//! Tries out the dynamic security options that a metadata log holds, without starting the node.

use std::sync::Arc;

use milena_config::topic_config::Overrides;
use milena_config::{BrokerConfig, Levels, security};
use milena_os::Os;

use super::SecurityError;
use super::load::{Loaded, uses};

/// Checks that the listeners would load with `options` as this node's dynamic options. Blocks.
///
/// Returns what `Security::peer_refusals` would, or `None` if no option is about security.
pub fn check_stored(os: &Os, config: &BrokerConfig, options: Overrides) -> Result<Option<Vec<SecurityError>>, SecurityError> {
    if !options.keys().any(|name| security::is_known(name)) {
        return Ok(None);
    }
    let levels = Levels { broker: Arc::new(options), ..Levels::of_file(Arc::clone(&config.settings)) };
    let mut refusals = Vec::new();
    for usage in uses(config) {
        let of_listener = |source| SecurityError::Listener { listener: usage.name.clone(), source };
        let loaded = Loaded::load(os, &usage, &levels, None).map_err(of_listener)?;
        refusals.extend(loaded.peer_refusal().map(of_listener));
    }
    Ok(Some(refusals))
}
