//! Which client options may apply to every command. A profile is often made from an application's file, and a command that ran
//! under the application's group or transactional ID would move its offsets or fence its producer.

use super::{CONTROLLERS, Options, SERVERS};
use crate::arguments::join;
use crate::context::Context;

const IDENTITY: [&str; 3] = ["group.id", "group.instance.id", "transactional.id"];
const CONNECTION_PREFIXES: [&str; 13] = [
    "client.dns.",
    "config.providers",
    "connections.",
    "default.api.timeout.",
    "enable.s",
    "metadata.",
    "reconnect.",
    "request.timeout.",
    "retry.backoff.",
    "sasl.",
    "security.",
    "socket.",
    "ssl.",
];

/// Whether the option identifies an application. Options for committing and resetting offsets affect only the command's own group.
pub(crate) fn is_of_application(name: &str) -> bool {
    IDENTITY.contains(&name)
}

/// Whether the option says how to reach a cluster and log in.
pub(crate) fn is_of_connection(name: &str) -> bool {
    [SERVERS, CONTROLLERS].contains(&name)
        || milena_security::ClientSecurity::PROPERTIES.contains(&name)
        || CONNECTION_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

pub(super) fn has_credentials(options: &Options) -> bool {
    ["sasl.jaas.config", "sasl.password", "sasl.oauthbearer.token.endpoint.url"].iter().any(|name| options.contains_key(*name))
}

/// Removes an application's options, with a warning that names `source`.
pub(super) fn without_application_options(options: Options, source: &str, context: &mut Context) -> Options {
    let (ignored, kept): (Options, Options) = options.into_iter().partition(|(name, _)| is_of_application(name));
    if !ignored.is_empty() {
        context.warn(format!(
            "ignoring {} in {source}; to use an application's options, give them on the command line",
            join(ignored.keys(), ", ")
        ));
    }
    kept
}
