//! Requests to S3: the client, conditional uploads in one or several parts, and retries.

use std::time::Duration;

use bytes::Bytes;
use http::header::IF_NONE_MATCH;
use http::{HeaderMap, HeaderValue, Uri};
use milena_connect_api::{Config, Error, Key, Kind, Result};
use milena_support::Backoff;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{Attributes, ClientOptions, ObjectStore, PutMode, PutOptions, RetryConfig};
use tokio::time::{Instant, sleep};

use super::Rule;

const KEY_ID: &str = "aws.access.key.id";
const SECRET_KEY: &str = "aws.secret.access.key";
const PATH_STYLE: &str = "s3.path.style.access.enabled";
/// The options that a directory has no use for.
pub(super) const ONLY_FOR_S3: [&str; 6] = ["s3.bucket.name", "s3.region", KEY_ID, SECRET_KEY, "s3.ssea.name", "s3.sse.kms.key.id"];

pub(super) const OPTIONS: &[Key] = &[
    Key::optional("s3.bucket.name", Kind::String, "The bucket, which must exist."),
    Key::optional("s3.region", Kind::String, "The bucket's region."),
    Key::optional(KEY_ID, Kind::String, "Without it, credentials come from the worker's environment or its role."),
    Key::optional(SECRET_KEY, Kind::Password, "The secret of that access key."),
    Key::optional("s3.ssea.name", Kind::Choice(&["AES256", "aws:kms"]), "The server-side encryption to request."),
    Key::optional("s3.sse.kms.key.id", Kind::String, "The key for aws:kms."),
    Key::with_default(PATH_STYLE, Kind::Boolean, "true", "Whether requests have the bucket in their path, or in their host name."),
    Key::with_default("s3.part.size", Kind::Integer(5 << 20, i32::MAX as i64), "26214400", "A larger object is uploaded in such parts."),
    Key::with_default("s3.send.digest", Kind::Boolean, "false", "Whether uploads have a SHA-256 checksum, which Object Lock needs."),
    Key::with_default("s3.part.retries", Kind::NON_NEGATIVE, "3", "Retries of a request before the task restarts."),
    Key::with_default("s3.retry.backoff.ms", Kind::NON_NEGATIVE, "200", "The delay before the first retry. It doubles each time."),
];

/// With its retries, a request ends within five minutes.
const REQUEST_TIMEOUT: &str = "120s";
const RETRY_TIMEOUT: Duration = Duration::from_secs(150);
const MAX_BACKOFF: Duration = Duration::from_secs(15);

#[cfg_attr(not(feature = "parquet"), expect(unreachable_pub, reason = "only that feature exports it"))]
#[doc(hidden)]
pub struct Bucket {
    pub client: AmazonS3,
    /// Completes multipart uploads. The library has no conditional form of that request, so this client adds the header to all.
    completer: AmazonS3,
    conditional: bool,
    part_size: usize,
    retries: u32,
    backoff: Backoff,
}

/// The S3 client panics on values that it cannot put into a URL or a header.
pub(super) fn rules(config: &Config) -> Vec<Rule> {
    let is_set = |option| config.get(option).is_some();
    let is_name = |text: &str| {
        text.starts_with(|first: char| first.is_ascii_alphanumeric())
            && text.len() <= 255
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    let is_printable = |option| config.get(option).is_none_or(|text| text.bytes().all(|byte| byte.is_ascii_graphic()));
    vec![
        ("s3.bucket.name", config.get("s3.bucket.name").is_some_and(is_name), "the name of a bucket, unless store.url starts with file://"),
        ("s3.region", config.get("s3.region").is_none_or(is_name), "a region such as us-east-1"),
        ("store.url", config.get("store.url").is_none_or(is_endpoint), "http://host:port, https://host or file:///path"),
        (PATH_STYLE, config.flag(PATH_STYLE) || !is_set("store.url"), "true, or no store.url"),
        (KEY_ID, is_printable(KEY_ID), "printable ASCII without spaces"),
        (KEY_ID, is_set(KEY_ID) || !is_set(SECRET_KEY), "a value, because aws.secret.access.key is set"),
        (SECRET_KEY, is_set(SECRET_KEY) || !is_set(KEY_ID), "a value, because aws.access.key.id is set"),
        ("s3.sse.kms.key.id", is_printable("s3.sse.kms.key.id"), "printable ASCII without spaces"),
        ("s3.sse.kms.key.id", !is_set("s3.sse.kms.key.id") || config.is("s3.ssea.name", "aws:kms"), "no value unless s3.ssea.name=aws:kms"),
    ]
}

#[cfg_attr(not(feature = "parquet"), expect(unreachable_pub, reason = "only that feature exports it"))]
impl Bucket {
    pub(super) fn new(config: &Config) -> Result<Self> {
        Self::with_session_token(config, None)
    }

    /// `token` belongs to the access key of `config`.
    pub fn with_session_token(config: &Config, token: Option<&str>) -> Result<Self> {
        let conditional = config.flag("store.conditional.writes");
        let client =
            token.into_iter().fold(builder(config, ClientOptions::new())?, AmazonS3Builder::with_token).build().map_err(Error::config)?;
        let condition = HeaderMap::from_iter(conditional.then_some((IF_NONE_MATCH, HeaderValue::from_static("*"))));
        let completer =
            builder(config, ClientOptions::new().with_default_headers(condition))?.with_credentials(client.credentials().clone());
        Ok(Self {
            completer: completer.build().map_err(Error::config)?,
            client,
            conditional,
            part_size: config.number("s3.part.size")?,
            retries: config.number("s3.part.retries")?,
            backoff: Backoff::new(config.millis("s3.retry.backoff.ms")?, MAX_BACKOFF),
        })
    }

    /// Repeats `request` unless it lacks permission. The library would not repeat a conditional one, or one that timed out.
    pub async fn retry<T, F: Future<Output = object_store::Result<T>>>(&self, request: impl Fn() -> F) -> object_store::Result<T> {
        use object_store::Error::{AlreadyExists, PermissionDenied, Precondition, Unauthenticated};
        let deadline = Instant::now() + RETRY_TIMEOUT;
        for earlier_failures in 0..self.retries {
            match request().await {
                final_result @ (Ok(_)
                | Err(AlreadyExists { .. } | Precondition { .. } | PermissionDenied { .. } | Unauthenticated { .. })) => {
                    return final_result;
                }
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(error) => tracing::warn!(%error, "store_request_retried"),
            }
            sleep(self.backoff.nth(earlier_failures)).await;
        }
        request().await
    }

    /// With conditional writes, it fails with `AlreadyExists` or `Precondition` if the object exists or is being written.
    pub async fn upload(&self, path: &Path, content: &Bytes, attributes: &Attributes) -> object_store::Result<()> {
        if content.len() <= self.part_size {
            let mode = if self.conditional { PutMode::Create } else { PutMode::Overwrite };
            let options = PutOptions { mode, attributes: attributes.clone(), ..PutOptions::default() };
            return self.client.put_opts(path, content.clone().into(), options).await.map(drop);
        }
        let id = self.client.create_multipart_opts(path, attributes.clone().into()).await?;
        let upload = async {
            let mut parts = Vec::new();
            for (index, part) in content.chunks(self.part_size).enumerate() {
                parts.push(self.retry(|| self.client.put_part(path, &id, index, content.slice_ref(part).into())).await?);
            }
            self.retry(|| self.completer.complete_multipart(path, &id, parts.clone())).await.map(drop)
        };
        let result = upload.await;
        if result.is_err() {
            let _ = self.client.abort_multipart(path, &id).await;
        }
        result
    }
}

fn builder(config: &Config, options: ClientOptions) -> Result<AmazonS3Builder> {
    let key = config.get(KEY_ID).map(|id| config.string(SECRET_KEY).map(|secret| milena_s3::AccessKey { id, secret })).transpose()?;
    let access = milena_s3::Access {
        bucket: config.string("s3.bucket.name")?,
        region: config.get("s3.region"),
        endpoint: config.get("store.url"),
        is_path_style: config.flag(PATH_STYLE),
        key,
        sends_checksums: config.flag("s3.send.digest"),
        timeout: REQUEST_TIMEOUT,
    };
    let mut builder = access.builder(options);
    let encryption = ["AES256", "aws:kms"].into_iter().find(|name| config.is("s3.ssea.name", name));
    let settings = [("server_side_encryption", encryption), ("sse_kms_key_id", config.get("s3.sse.kms.key.id"))];
    for (key, value) in settings.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        builder = builder.with_config(key.parse()?, value);
    }
    Ok(builder.with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() }))
}

fn is_endpoint(url: &str) -> bool {
    let has_valid_port = |uri: &Uri| uri.port().is_some() || uri.authority().map(|authority| authority.as_str()) == uri.host();
    let is_plain = url.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:/[]".contains(&byte));
    let has_host = |uri: &Uri| uri.host().is_some_and(|host| !host.is_empty());
    is_plain
        && url.parse().is_ok_and(|uri: Uri| matches!(uri.scheme_str(), Some("http" | "https")) && has_host(&uri) && has_valid_port(&uri))
}
