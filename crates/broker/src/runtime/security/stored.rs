//! Tries out the dynamic security options that a metadata log holds, without starting the node.

use std::sync::Arc;

use milena_config::topic_config::Overrides;
use milena_config::{BrokerConfig, Levels, security};
use milena_os::Os;

use super::SecurityError;
use super::load::{Loaded, uses};

/// Checks that the listeners would load with `options` as this node's dynamic options. Blocks.
pub(crate) fn check_stored(os: &Os, config: &BrokerConfig, options: Overrides) -> Result<(), SecurityError> {
    if !options.keys().any(|name| security::is_known(name)) {
        return Ok(());
    }
    let levels = Levels { broker: Arc::new(options), ..Levels::of_file(Arc::clone(&config.settings)) };
    uses(config).into_iter().try_for_each(|usage| {
        let loaded = Loaded::load(os, &usage, &levels, None);
        loaded.map(drop).map_err(|source| SecurityError::Listener { listener: usage.name, source })
    })
}
