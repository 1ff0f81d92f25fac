//! Writes whole objects to S3 or to a directory. A reader never sees part of one.

use std::io::{Read, Write};
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use futures_util::TryStreamExt;
use http::Uri;
use milena_connect_api::{Config, Error, Key, Kind, Result};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{BackoffConfig, ClientConfigKey, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};

use super::Rule;

pub(super) const OPTIONS: &[Key] = &[
    Key::optional("s3.bucket.name", Kind::String, "The bucket, which must exist."),
    Key::optional("s3.region", Kind::String, "The bucket's region."),
    Key::optional("store.url", Kind::String, "The endpoint of an S3-compatible store, or file:// and the path of a directory."),
    Key::optional(KEY_ID, Kind::String, "Without it, credentials come from the worker's environment or its role."),
    Key::optional(SECRET_KEY, Kind::Password, "The secret of that access key."),
    Key::optional("s3.ssea.name", Kind::Choice(&["AES256", "aws:kms"]), "The server-side encryption to request."),
    Key::optional("s3.sse.kms.key.id", Kind::String, "The key for aws:kms."),
    Key::with_default("s3.compression.type", Kind::Choice(&["none", "gzip"]), "none", "With gzip, names end in .json.gz."),
    Key::with_default("s3.part.retries", Kind::Integer(0, 100), "3", "Retries of a request before the task restarts."),
    Key::with_default("s3.retry.backoff.ms", Kind::Integer(1, 10_000), "200", "The delay before the first retry."),
    Key::with_default("store.conditional.writes", Kind::Boolean, "true", "Set false if the store lacks If-None-Match or hard links."),
];

const KEY_ID: &str = "aws.access.key.id";
const SECRET_KEY: &str = "aws.secret.access.key";
/// Hadoop and Spark skip names that start with an underscore.
const STAGING: &str = "_staging";
/// Both are below the default `max.poll.interval.ms`.
const REQUEST_TIMEOUT: &str = "120s";
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Covers what gzip adds to incompressible text, apart from the part that grows with its length.
const GZIP_MARGIN_BYTES: usize = 1024;

pub(super) struct Store {
    objects: Box<dyn ObjectStore>,
    /// `LocalFileSystem` keeps an unfinished file beside its destination, where batch jobs would read it after a crash.
    stages: bool,
    conditional: bool,
    gzip: bool,
}

/// The result of [`Store::create`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Creation {
    Created,
    Exists,
}

/// The S3 client panics on values that it cannot put into a URL or a header.
pub(super) fn rules(config: &Config) -> Vec<Rule> {
    let is_set = |option| config.get(option).is_some();
    if let Some(path) = directory(config) {
        let for_s3 = ["s3.bucket.name", "s3.region", KEY_ID, SECRET_KEY, "s3.ssea.name", "s3.sse.kms.key.id"];
        let unused = for_s3.map(|option| (option, !is_set(option), "no value, because store.url is a directory"));
        return [("store.url", path.starts_with('/'), "an absolute path, as in file:///data/lake")].into_iter().chain(unused).collect();
    }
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
        (KEY_ID, is_printable(KEY_ID), "printable ASCII without spaces"),
        (KEY_ID, is_set(KEY_ID) || !is_set(SECRET_KEY), "a value, because aws.secret.access.key is set"),
        (SECRET_KEY, is_set(SECRET_KEY) || !is_set(KEY_ID), "a value, because aws.access.key.id is set"),
        ("s3.sse.kms.key.id", is_printable("s3.sse.kms.key.id"), "printable ASCII without spaces"),
        ("s3.sse.kms.key.id", !is_set("s3.sse.kms.key.id") || config.is("s3.ssea.name", "aws:kms"), "no value unless s3.ssea.name=aws:kms"),
    ]
}

impl Store {
    /// Checks that the directory or bucket is there, so that a mistake shows at once and not at the first rotation.
    pub(super) async fn open(config: &Config) -> Result<Self> {
        let objects: Box<dyn ObjectStore> = match directory(config) {
            Some(path) if std::path::Path::new(path).is_dir() => Box::new(LocalFileSystem::new_with_prefix(path)?.with_fsync(true)),
            // It is not created, because it may be on a file system that is not mounted yet.
            Some(path) => return Err(Error::retriable(format_args!("store.url: {path} is not a directory; create it first"))),
            None => {
                let bucket = s3(config)?;
                let listed = bucket.list_with_delimiter(Some(&Path::from(STAGING))).await;
                listed.map_err(|error| Error::from(error).context("cannot list s3.bucket.name"))?;
                Box::new(bucket)
            }
        };
        let (conditional, gzip) = (config.flag("store.conditional.writes"), config.is("s3.compression.type", "gzip"));
        Ok(Self { objects, stages: directory(config).is_some(), conditional, gzip })
    }

    /// Durably stores `text`, unless an object of that name exists. Without conditional writes, it replaces that object.
    pub(super) async fn create(&self, name: &str, text: Bytes) -> Result<Creation> {
        let path = self.path(name)?;
        let content = if self.gzip { tokio::task::spawn_blocking(move || compress(&text)).await.map_err(Error::failed)? } else { text };
        let written = if self.stages {
            self.stage_and_rename(&path, content).await
        } else {
            let mode = if self.conditional { PutMode::Create } else { PutMode::Overwrite };
            self.objects.put_opts(&path, content.into(), mode.into()).await.map(drop)
        };
        match written {
            Ok(()) => Ok(Creation::Created),
            Err(object_store::Error::AlreadyExists { .. }) if self.conditional => Ok(Creation::Exists),
            Err(error) => Err(Error::from(error).context(format_args!("cannot write {path}"))),
        }
    }

    /// The start of an object's text: at least `length` bytes if it has them, and not many more.
    pub(super) async fn read_start(&self, name: &str, length: usize) -> Result<Vec<u8>> {
        let path = self.path(name)?;
        let failure = |error| Error::from(error).context(format_args!("cannot read {path}"));
        let (mut chunks, mut content) = (self.objects.get(&path).await.map_err(failure)?.into_stream(), Vec::new());
        while content.len() < length + length / 8 + GZIP_MARGIN_BYTES
            && let Some(chunk) = chunks.try_next().await.map_err(failure)?
        {
            content.extend_from_slice(&chunk);
        }
        if !self.gzip {
            return Ok(content);
        }
        // Text that cannot be decoded counts as not stored, and is written again.
        let mut text = Vec::new();
        let _ = GzDecoder::new(&content[..]).take(length as u64).read_to_end(&mut text);
        Ok(text)
    }

    async fn stage_and_rename(&self, path: &Path, content: Bytes) -> object_store::Result<()> {
        let staged = Path::from_iter([STAGING, &format!("{:032x}", fastrand::u128(..))]);
        self.objects.put(&staged, content.into()).await?;
        let renamed = if self.conditional {
            self.objects.rename_if_not_exists(&staged, path).await
        } else {
            self.objects.rename(&staged, path).await
        };
        if renamed.is_err() {
            let _ = self.objects.delete(&staged).await;
        }
        renamed
    }

    fn path(&self, name: &str) -> Result<Path> {
        Path::parse(format!("{name}.json{}", if self.gzip { ".gz" } else { "" })).map_err(Error::failed)
    }
}

fn directory(config: &Config) -> Option<&str> {
    config.get("store.url")?.strip_prefix("file://")
}

fn is_endpoint(url: &str) -> bool {
    let has_valid_port = |uri: &Uri| uri.port().is_some() || uri.authority().map(|authority| authority.as_str()) == uri.host();
    let is_plain = url.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:/[]".contains(&byte));
    let has_host = |uri: &Uri| uri.host().is_some_and(|host| !host.is_empty());
    is_plain
        && url.parse().is_ok_and(|uri: Uri| matches!(uri.scheme_str(), Some("http" | "https")) && has_host(&uri) && has_valid_port(&uri))
}

fn s3(config: &Config) -> Result<AmazonS3> {
    let mut builder = match config.get(KEY_ID) {
        Some(id) => AmazonS3Builder::new().with_access_key_id(id).with_secret_access_key(config.string(SECRET_KEY)?),
        None => AmazonS3Builder::from_env(),
    };
    if let Some(url) = config.get("store.url") {
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, url).with_allow_http(url.starts_with("http:"));
    }
    let encryption = ["AES256", "aws:kms"].into_iter().find(|name| config.is("s3.ssea.name", name));
    let settings =
        [("region", config.get("s3.region")), ("server_side_encryption", encryption), ("sse_kms_key_id", config.get("s3.sse.kms.key.id"))];
    for (key, value) in settings.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        builder = builder.with_config(key.parse()?, value);
    }
    let backoff = BackoffConfig { init_backoff: config.millis("s3.retry.backoff.ms")?, ..BackoffConfig::default() };
    builder
        .with_bucket_name(config.string("s3.bucket.name")?)
        .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT)
        .with_retry(RetryConfig { backoff, max_retries: config.number("s3.part.retries")?, retry_timeout: RETRY_TIMEOUT })
        .build()
        .map_err(Error::config)
}

fn compress(text: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text).and_then(|()| encoder.finish()).expect("writing to a vector cannot fail").into()
}
