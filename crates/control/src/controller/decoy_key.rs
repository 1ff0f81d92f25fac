//! The cluster's secret from which nodes derive the SCRAM salts of unknown users.
//!
//! Every node must answer with the same salt, also after a restart, or comparing answers would reveal which users exist. The key is
//! therefore metadata: an option of a broker resource whose name is no node id, which clients can neither describe nor alter and which
//! earlier releases ignore. The active controller writes it with the first credential, or when it finds credentials without a key.

use milena_engine::metadata::{ConfigKind, ConfigResource, Image, Record};
use milena_os::Os;

const OPTION: &str = "milena.scram.decoy.key";

/// `None` while the cluster has never had a credential.
pub fn of(image: &Image) -> Option<&str> {
    image.configs(&resource())?.get(OPTION).map(String::as_str)
}

/// The record that creates the key, if `image` lacks it and has a credential, or gets one from `records`.
pub(super) fn record(os: &Os, image: &Image, records: &[Record]) -> Option<Record> {
    let has_credential = records.iter().any(|record| matches!(record, Record::Scram { .. })) || image.scram_credentials().next().is_some();
    (has_credential && of(image).is_none()).then(|| {
        let key = (0..4).map(|_| format!("{:016x}", os.entropy.next_u64())).collect();
        Record::Config { resource: resource(), name: OPTION.to_owned(), value: Some(key) }
    })
}

fn resource() -> ConfigResource {
    ConfigResource { kind: ConfigKind::Broker, name: "scram".to_owned() }
}
