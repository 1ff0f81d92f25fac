//! Reads the `rsm.config.` options, whose names are those of the most widely used Kafka plugin.

use crate::broker::*;
use crate::broker_config::Fault;
use crate::option::Key;
use crate::settings::Settings;
use crate::value::Secret;

/// Options of that plugin which only select or tune it. Any other unknown one could ask for encryption, so it is refused.
const HARMLESS: [&str; 9] = [
    "chunk.size",
    "fetch.",
    "metrics.",
    "storage.backend.class",
    "storage.gcs.credentials.default",
    "storage.gcs.resumable.upload.chunk.size",
    "storage.azure.upload.block.size",
    "storage.s3.multipart.upload.part.size",
    "storage.overwrite.enabled",
];

/// The object store of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreConfig {
    pub backend: Backend,
    /// Empty, or ends with a slash.
    pub prefix: String,
    /// Uploads to S3 carry a checksum.
    pub sends_checksums: bool,
    /// The file that holds the S3 key.
    pub key_file: Option<String>,
}

/// A kind of store and how to reach it. Without keys, the provider's default credentials apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Backend {
    Directory { root: String },
    S3 { bucket: String, region: Option<String>, endpoint: Option<String>, is_path_style: bool, key: Option<(Secret, Secret)> },
    Gcs { bucket: String, credentials_path: Option<String> },
    Azure { container: String, account: String, endpoint: Option<String>, key: Option<Secret> },
}

impl StoreConfig {
    /// `None` if tiered storage is off, or the node is only a controller.
    pub fn of(settings: &Settings) -> Result<Option<Self>, Fault> {
        let is_broker = settings.optional(PROCESS_ROLES).is_none_or(|roles| roles.iter().any(|role| role == "broker"));
        if !settings.get(REMOTE_LOG_STORAGE_SYSTEM_ENABLE) || !is_broker {
            return Ok(None);
        }
        checked(settings, REMOTE_LOG_STORAGE_MANAGER_IMPL_PREFIX, |prefix| prefix == "rsm.config.", "only rsm.config. is supported")?;
        let is_unknown =
            |name: &&String| name.strip_prefix("rsm.config.").is_some_and(|rest| !HARMLESS.iter().any(|it| rest.starts_with(it)));
        if let Some(name) = settings.others().keys().find(|name| is_unknown(name) && settings.others()[*name] != "false") {
            return Err(Fault::StoreOption { name: name.clone() });
        }
        let is_prefix = |prefix: &str| prefix.is_empty() || prefix.strip_suffix('/').unwrap_or(prefix).split('/').all(is_name);
        let why = "use letters, digits, `.`, `_` and `-`, with slashes between the parts";
        let prefix = checked(settings, STORE_KEY_PREFIX, is_prefix, why)?.unwrap_or_default();
        let prefix = if prefix.is_empty() || prefix.ends_with('/') { prefix } else { format!("{prefix}/") };
        let mut backends = [directory(settings)?, s3(settings)?, gcs(settings)?, azure(settings)?].into_iter().flatten();
        match (backends.next(), backends.next()) {
            (Some(backend), None) => {
                let why = "it needs an S3 bucket, and replaces rsm.config.storage.aws.access.key.id and its secret";
                let key_file = checked(settings, STORE_S3_KEY_FILE, |_| matches!(backend, Backend::S3 { key: None, .. }), why)?;
                Ok(Some(Self { backend, prefix, sends_checksums: settings.get(STORE_S3_CHECKSUM), key_file }))
            }
            _ => Err(Fault::Refused {
                option: REMOTE_LOG_STORAGE_SYSTEM_ENABLE.row.name,
                value: "true".to_owned(),
                why: "set exactly one of rsm.config.storage.root, rsm.config.storage.s3.bucket.name, rsm.config.storage.gcs.bucket.name \
                      and rsm.config.storage.azure.container.name",
            }),
        }
    }
}

fn directory(settings: &Settings) -> Result<Option<Backend>, Fault> {
    Ok(checked(settings, STORE_ROOT, |root| root.starts_with('/'), "use an absolute path")?.map(|root| Backend::Directory { root }))
}

fn s3(settings: &Settings) -> Result<Option<Backend>, Fault> {
    let Some(bucket) = name(settings, STORE_S3_BUCKET)? else { return Ok(None) };
    let (endpoint, is_path_style) = (endpoint(settings, STORE_S3_ENDPOINT)?, settings.get(STORE_S3_PATH_STYLE));
    if endpoint.is_some() && !is_path_style {
        return Err(Fault::Refused { option: STORE_S3_PATH_STYLE.row.name, value: "false".to_owned(), why: "an endpoint URL needs true" });
    }
    let is_printable = |secret: &Secret| !secret.reveal().is_empty() && secret.reveal().bytes().all(|byte| byte.is_ascii_graphic());
    let key = match (settings.optional(STORE_S3_KEY_ID), settings.optional(STORE_S3_SECRET_KEY)) {
        (None, None) => None,
        (Some(id), Some(secret)) if is_printable(&id) && is_printable(&secret) => Some((id, secret)),
        _ => {
            let why = "set both it and rsm.config.storage.aws.secret.access.key, in printable ASCII without spaces, or neither";
            return Err(Fault::Refused { option: STORE_S3_KEY_ID.row.name, value: "[hidden]".to_owned(), why });
        }
    };
    Ok(Some(Backend::S3 { bucket, region: name(settings, STORE_S3_REGION)?, endpoint, is_path_style, key }))
}

fn gcs(settings: &Settings) -> Result<Option<Backend>, Fault> {
    Ok(name(settings, STORE_GCS_BUCKET)?
        .map(|bucket| Backend::Gcs { bucket, credentials_path: settings.optional(STORE_GCS_CREDENTIALS_PATH) }))
}

fn azure(settings: &Settings) -> Result<Option<Backend>, Fault> {
    let Some(container) = name(settings, STORE_AZURE_CONTAINER)? else { return Ok(None) };
    let Some(account) = name(settings, STORE_AZURE_ACCOUNT)? else {
        return Err(Fault::Refused {
            option: STORE_AZURE_CONTAINER.row.name,
            value: container,
            why: "set rsm.config.storage.azure.account.name too",
        });
    };
    Ok(Some(Backend::Azure {
        container,
        account,
        endpoint: endpoint(settings, STORE_AZURE_ENDPOINT)?,
        key: settings.optional(STORE_AZURE_KEY),
    }))
}

fn name(settings: &Settings, key: Key<String>) -> Result<Option<String>, Fault> {
    checked(settings, key, is_name, "use letters, digits, `.`, `_` and `-`")
}

fn is_name(text: &str) -> bool {
    (1..=255).contains(&text.len())
        && !text.starts_with('.')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// The HTTP client panics on a URL that it cannot parse.
fn endpoint(settings: &Settings, key: Key<String>) -> Result<Option<String>, Fault> {
    let is_valid = |url: &str| {
        let Some(rest) = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")) else { return false };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let host = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(authority, |(host, _)| host);
        let is_ipv6 = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).is_some_and(|it| it.parse::<std::net::Ipv6Addr>().is_ok());
        (is_name(host) || is_ipv6) && (path.is_empty() || is_name(path))
    };
    checked(settings, key, is_valid, "use http://HOST:PORT or https://HOST")
}

fn checked(settings: &Settings, key: Key<String>, is_valid: impl Fn(&str) -> bool, why: &'static str) -> Result<Option<String>, Fault> {
    match settings.optional(key) {
        Some(value) if !is_valid(&value) => Err(Fault::Refused { option: key.row.name, value, why }),
        value => Ok(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties::Properties;

    fn store(text: &str) -> Result<Option<StoreConfig>, String> {
        let text = format!("remote.log.storage.system.enable=true\nrsm.config.{}", text.replace(' ', "\nrsm.config."));
        StoreConfig::of(&Settings::read(&Properties::parse(text.as_bytes()).unwrap()).0).map_err(|fault| fault.to_string())
    }

    #[test]
    fn a_plugins_configuration_is_honoured_or_refused() {
        let accepted = store("storage.root=/tier key.prefix=a/b chunk.size=4194304 storage.backend.class=a.B encryption.enabled=false");
        assert_eq!(accepted.unwrap().unwrap().prefix, "a/b/");
        let refused = [
            ("storage.root=/tier encryption.enabled=true", "rsm.config.encryption.enabled"),
            ("storage.root=/tier storage.s3.bucket.name=b", "exactly one"),
            ("storage.root=tier", "absolute"),
            ("storage.root=/tier key.prefix=../x", "key.prefix"),
            ("storage.s3.bucket.name=b storage.s3.endpoint.url=http://a:99999", "HOST:PORT"),
            ("storage.s3.bucket.name=b storage.aws.secret.access.key=secret-text", "[hidden]"),
            ("storage.azure.container.name=c", "account.name"),
        ];
        for (text, expected) in refused {
            let error = store(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret-text"), "{text}: {error}");
        }
    }
}
