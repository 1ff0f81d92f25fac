//! Refuses an adoption that would drop or misread Kafka's dynamic security options, and protects the secrets in Kafka's files.

use std::path::Path;

use milena_config::{BrokerConfig, security};
use milena_engine::metadata::adoption::Adopted;
use milena_engine::metadata::{ConfigResource, Record};
use milena_engine::types::BrokerId;
use milena_node::runtime::security::check_stored;
use milena_os::Os;
use milena_os::disk::Disk;
use milena_support::CollectByInsert;

use super::{AdoptError, KEPT, kafka_log};
use crate::controller::store::restrict_access;

pub(super) fn check(os: &Os, config: &BrokerConfig, adopted: &Adopted) -> Result<(), AdoptError> {
    let own = ConfigResource::broker(BrokerId(config.node_id));
    let refuse = |reason| AdoptError::Damaged { path: config.metadata_log_dir.clone(), reason };
    let is_security = |name: &str| security::is_known(name) || name == "listener.security.protocol.map";
    if let Some((name, _)) = adopted.carried.left_out.iter().find(|(name, resources)| is_security(name) && resources.contains(&own)) {
        let remedy = "start Kafka again, and move it to the file or delete it";
        return Err(refuse(format!("has the dynamic option {name}, which cannot be taken over; {remedy}")));
    }
    let options = adopted.facts.iter().filter_map(|record| {
        let Record::Config { resource, name, value: Some(value) } = record else { return None };
        (*resource == own).then(|| (name.clone(), value.clone()))
    });
    check_stored(os, config, options.collect_by_insert())
        .map(drop)
        .map_err(|error| refuse(format!("has dynamic options that cannot be honoured: {error}")))
}

/// Kafka's metadata log and bootstrap checkpoint stay behind, with their credentials.
pub(super) fn restrict_leftovers(disk: &Disk, metadata: &Path) {
    [KEPT, kafka_log::BOOTSTRAP].iter().for_each(|name| restrict_access(disk, &metadata.join(name)));
}
