//! What the start scripts of Apache's and Confluent's images do besides copying variables: JVM flags, and stores in a secrets directory.

use std::path::Path;

use milena_support::CollectByInsert;

use super::merge::Merge;
use super::{Notice, listeners};
use crate::jvm::Flags;
use crate::listener::SecurityProtocol;

const SECRETS_DIRECTORY: &str = "/etc/kafka/secrets";
/// Each names a file in [`SECRETS_DIRECTORY`]: a store, or a file that holds a password.
const STORE_VARIABLES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

pub(super) fn is_store_variable(variable: &str) -> bool {
    STORE_VARIABLES.iter().any(|(known, _)| *known == variable)
}

pub(super) fn apply_jvm_flags(merge: &mut Merge<'_>) {
    let options = merge.properties.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect_by_insert();
    let flags = Flags::read(&merge.environment(), &options);
    flags.options.iter().for_each(|option| merge.offer(option.variable, option.name, &option.value));
    if listeners::with_metrics(&merge.properties).iter().any(|endpoint| endpoint.protocol != SecurityProtocol::Plaintext) {
        flags.unsupported.iter().for_each(|flag| merge.refuse(flag));
    } else {
        merge.notices.extend(flags.unsupported.into_iter().map(|flag| Notice::FlagIgnored { flag }));
    }
}

pub(super) fn apply_store_variables(merge: &mut Merge<'_>) {
    if !listeners::with_metrics(&merge.properties).iter().any(|endpoint| endpoint.protocol.has_tls()) {
        return;
    }
    for (variable, option) in STORE_VARIABLES {
        let Some(path) = merge.variable(variable).map(|name| Path::new(SECRETS_DIRECTORY).join(name.trim())) else { continue };
        if option.ends_with(".location") {
            merge.offer(variable, option, &path.to_string_lossy());
        } else if merge.properties.get(option).is_some() {
            merge.ignore(variable, "the password is set by a source with higher precedence");
        } else if let Some(password) = merge.read_text(variable, &path) {
            merge.offer(variable, option, &password);
        }
    }
}
