//! Finds the metadata that SCRAM logins are checked against.
//!
//! A controller learns what is committed only from the quorum, and other controllers must log in before a quorum can form. So until its
//! image has caught up with the log that it started with, it uses that log, including entries that may be uncommitted.

use std::path::Path;
use std::sync::{Arc, Mutex};

use milena_config::BrokerConfig;
use milena_engine::metadata::Image;
use milena_node::runtime::image::Published;
use milena_node::runtime::security::{Security, Verifier};
use milena_os::Os;
use milena_support::lock;

use crate::controller::store::{StoreError, stored_image};

#[derive(Debug)]
pub struct Credentials {
    published: Arc<Published>,
    at_startup: Mutex<Option<Arc<Image>>>,
}

impl Credentials {
    /// Reads the log in `directory`, which must not be open yet, if a controller listener offers SCRAM.
    pub(super) fn load(
        os: &Os,
        config: &BrokerConfig,
        security: &Security,
        directory: &Path,
        published: &Arc<Published>,
    ) -> Result<Self, StoreError> {
        let is_controller = |name: &str| config.listeners.iter().any(|listener| listener.controller && listener.name == name);
        let mut offered = security.listeners().filter(|(name, _)| is_controller(name));
        let has_scram = offered.any(|(_, loaded)| loaded.mechanisms.iter().any(|offer| matches!(offer.verifier, Verifier::Scram(_))));
        // Opening the log reports or repairs its damage.
        let is_damage = |source: &std::io::Error| matches!(source.kind(), std::io::ErrorKind::InvalidData | std::io::ErrorKind::NotFound);
        let at_startup = match has_scram.then(|| stored_image(os, directory).map(Arc::new)).transpose() {
            Err(StoreError::Io { source, .. }) if is_damage(&source) => None,
            Err(StoreError::QuorumState { .. }) => None,
            result => result?,
        };
        Ok(Self { published: Arc::clone(published), at_startup: Mutex::new(at_startup) })
    }

    pub fn image(&self) -> Arc<Image> {
        let image = self.published.image();
        let mut at_startup = lock(&self.at_startup);
        // Entries at the end of the stored log may have been replaced by fewer of a later epoch.
        at_startup.take_if(|stored| {
            image.features().next().is_some() && (image.offset() >= stored.offset() || image.leader_epoch() > stored.leader_epoch())
        });
        at_startup.clone().unwrap_or(image)
    }
}
