//! What the operator should know about how the sources were read. Notices never contain secret values.

use std::path::PathBuf;

use crate::broker;
use crate::jvm::Unsupported;
use crate::properties::Properties;
use crate::providers::{Host, Providers};

/// A remark about the configuration input that does not prevent startup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Notice {
    #[error("ignoring line {line}: it has no option name")]
    KeylessLine { line: usize },
    #[error("ignoring line {earlier}: line {line} sets `{name}` again")]
    DuplicateKey { name: String, earlier: usize, line: usize },
    #[error("ignoring `{name}`: `{by}` is also set and takes precedence")]
    Shadowed { name: &'static str, by: &'static str },
    #[error("the value of `{name}` is read as {value:?}: {reason}")]
    LiteralValue { name: &'static str, value: String, reason: &'static str },
    #[error("environment variable {variable} sets `{name}`")]
    VariableApplied { variable: String, name: String },
    #[error("ignoring environment variable {variable}: `{by}` is set by a source with higher precedence")]
    VariableOverridden { variable: String, by: String },
    #[error("ignoring environment variable {variable}: {reason}")]
    VariableIgnored { variable: String, reason: &'static str },
    #[error("an address is advertised, but the broker listens on 127.0.0.1 only; set `listeners` to accept remote clients")]
    LoopbackOnly,
    #[error("{} holds data that this configuration does not use; name it in log.dirs to serve it", directory.display())]
    ExistingDataUnused { directory: PathBuf },
    #[error("{variable} is not set, and the well-known default of Bitnami's image is not used; nodes of a cluster need it to log in")]
    NoDefaultPassword { variable: &'static str },
    #[error("ignoring a JVM flag, because no listener uses TLS or SASL: {flag}")]
    FlagIgnored { flag: Unsupported },
}

/// Reports values written in shell or INI syntax. As in Kafka, they are taken literally.
pub(super) fn literal_values<'a>(properties: &'a Properties, host: &dyn Host) -> impl Iterator<Item = Notice> + use<'a> {
    let providers = Providers::new(properties.iter(), host);
    properties.iter().filter(move |(_, value)| !providers.apply_to(value)).filter_map(|(name, value)| {
        let row = broker::row(name).filter(|row| !row.sensitive() && row.parse(value).is_ok())?;
        let is_path = matches!(name, "log.dirs" | "log.dir" | "metadata.log.dir");
        let value = value.trim();
        let reason = if value.starts_with(['"', '\'', '“', '‘']) {
            "quotes are part of the value"
        } else if [" #", "\t#", " ;"].iter().any(|marker| value.contains(marker)) {
            "a comment needs a line of its own"
        } else if is_path && (value.contains('$') || value.split(',').any(|path| path.trim().starts_with('~'))) {
            "`~` and variables are not expanded"
        } else if is_path && value.contains(';') {
            "only commas separate directories"
        } else if is_path && (value.contains('=') || value.contains(char::is_control)) {
            "a backslash starts an escape sequence or joins the next line"
        } else {
            return None;
        };
        Some(Notice::LiteralValue { name: row.name, value: value.to_owned(), reason })
    })
}
