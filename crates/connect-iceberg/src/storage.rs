//! The files of tables, in a directory or in S3, by the URIs that the table format uses. Requests to S3 are those of the S3 sink.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::TryStreamExt;
use milena_connect_api::{Config, Error, Properties, Result};
use milena_connect_s3::shared::{self, Bucket};
use milena_support::{ByInsert, lock};
use object_store::Error::{AlreadyExists, NotFound, Precondition};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Attributes, ObjectStore, ObjectStoreExt, PutMode};

/// The limit on a metadata file, a manifest and a catalog's response.
pub(crate) const MAX_METADATA_BYTES: usize = 256 << 20;

/// The properties of Iceberg's `S3FileIO`, each with the option of the S3 sink that it sets.
const S3_OPTIONS: [(&str, &str); 7] = [
    ("s3.endpoint", "store.url"),
    ("s3.region", "s3.region"),
    ("client.region", "s3.region"),
    ("s3.access-key-id", "aws.access.key.id"),
    ("s3.secret-access-key", "aws.secret.access.key"),
    ("s3.path-style-access", "s3.path.style.access.enabled"),
    ("s3.checksum-enabled", "s3.send.digest"),
];

pub(crate) struct Storage {
    /// As in `S3FileIO`.
    pub(crate) properties: Properties,
    buckets: Mutex<BTreeMap<String, Arc<Bucket>>>,
}

enum Backend {
    Directory(LocalFileSystem),
    Bucket(Arc<Bucket>),
}

/// The result of [`Storage::create`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Creation {
    Created,
    Exists,
}

/// A file in a directory.
pub(crate) struct Listed {
    pub(crate) name: String,
    pub(crate) modified_ms: i64,
}

/// The bucket of a URI, if it is in S3, and the path.
pub(crate) fn split(uri: &str) -> Result<(Option<&str>, &str)> {
    if let Some(rest) = ["s3://", "s3a://", "s3n://"].iter().find_map(|scheme| uri.strip_prefix(scheme)) {
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        return Ok((Some(bucket), path));
    }
    let path = uri.strip_prefix("file://").or(uri.strip_prefix("file:")).unwrap_or(uri).strip_prefix('/');
    let unsupported = || Error::config(format_args!("the location {uri:?} is neither s3://bucket/path nor an absolute path"));
    path.map(|path| (None, path)).ok_or_else(unsupported)
}

/// The options of the S3 sink for `bucket`.
pub(crate) fn bucket_config(properties: &Properties, bucket: &str) -> Result<Config> {
    let mut options = Properties::by_insert([("s3.bucket.name".to_owned(), bucket.to_owned())]);
    for (theirs, ours) in S3_OPTIONS {
        options.extend(properties.get(theirs).map(|value| (ours.to_owned(), value.clone())));
    }
    if let Some(endpoint) = options.get_mut("store.url") {
        endpoint.truncate(endpoint.trim_end_matches('/').len());
        // The bucket is then always in the path, whatever a catalog sends.
        options.remove("s3.path.style.access.enabled");
    }
    // With keys in the options, the client reads no variable.
    if let Ok(region) = std::env::var("AWS_REGION") {
        options.entry("s3.region".to_owned()).or_insert(region);
    }
    if let Some(region) = properties.get("rest.signing-region") {
        options.entry("s3.region".to_owned()).or_insert_with(|| region.clone());
    }
    let encryption = match properties.get("s3.sse.type").map(|kind| kind.to_lowercase()).as_deref() {
        None | Some("none") => None,
        Some("s3") => Some("AES256"),
        Some("kms") => Some("aws:kms"),
        Some(_) => return Err(Error::config("s3.sse.type can only be none, s3 or kms")),
    };
    options.extend(encryption.map(|name| ("s3.ssea.name".to_owned(), name.to_owned())));
    options.extend(properties.get("s3.sse.key").map(|key| ("s3.sse.kms.key.id".to_owned(), key.clone())));
    if properties.get("s3.session-token").is_some_and(|token| !token.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err(Error::config("s3.session-token must be printable ASCII without spaces"));
    }
    shared::bucket_config(options).map_err(|error| {
        let renamed = S3_OPTIONS.iter().fold(error.to_string(), |message, (theirs, ours)| message.replace(ours, theirs));
        Error::config(renamed.replace("s3.sse.kms.key.id", "s3.sse.key").replace("s3.ssea.name=aws:kms", "s3.sse.type=kms"))
    })
}

impl Storage {
    pub(crate) fn new(properties: Properties) -> Self {
        Self { properties, buckets: Mutex::default() }
    }

    pub(crate) async fn read(&self, uri: &str) -> Result<Bytes> {
        // Another writer may have expired it, and then the next attempt reads newer metadata.
        self.read_if_exists(uri).await?.ok_or_else(|| Error::retriable(format_args!("the file {uri} of the table is missing")))
    }

    pub(crate) async fn read_if_exists(&self, uri: &str) -> Result<Option<Bytes>> {
        let (backend, path) = self.locate(uri)?;
        let read = || async {
            match backend.objects().get(&path).await {
                Ok(object) if object.meta.size > MAX_METADATA_BYTES as u64 => {
                    Ok(Err(Error::failed(format_args!("{uri} exceeds the limit of {MAX_METADATA_BYTES} bytes"))))
                }
                Ok(object) => object.bytes().await.map(|content| Ok(Some(content))),
                Err(NotFound { .. }) => Ok(Ok(None)),
                Err(error) => Err(error),
            }
        };
        backend.retry(read).await.map_err(cannot("read", uri))?
    }

    pub(crate) async fn read_range(&self, uri: &str, range: Range<u64>) -> Result<Bytes> {
        let (backend, path) = self.locate(uri)?;
        backend.retry(|| backend.objects().get_range(&path, range.clone())).await.map_err(cannot("read", uri))
    }

    /// Durably stores a file, which replaces one of that name.
    pub(crate) async fn write(&self, uri: &str, content: Bytes) -> Result<()> {
        let (backend, path) = self.locate(uri)?;
        let attributes = Attributes::new();
        let written = match &backend {
            Backend::Directory(files) => files.put(&path, content.into()).await.map(drop),
            Backend::Bucket(bucket) => bucket.retry(|| bucket.upload(&path, &content, &attributes)).await,
        };
        written.map_err(cannot("write", uri))
    }

    /// Durably stores a file unless one of that name exists. It sends one request, so after an error the file may be there or not.
    pub(crate) async fn create(&self, uri: &str, content: Bytes) -> Result<Creation> {
        let (backend, path) = self.locate(uri)?;
        match backend.objects().put_opts(&path, content.into(), PutMode::Create.into()).await {
            Ok(_) => Ok(Creation::Created),
            Err(AlreadyExists { .. } | Precondition { .. }) => Ok(Creation::Exists),
            Err(error) => Err(cannot("create", uri)(error)),
        }
    }

    pub(crate) async fn delete(&self, uri: &str) -> Result<()> {
        let (backend, path) = self.locate(uri)?;
        let delete = || async {
            match backend.objects().delete(&path).await {
                Err(NotFound { .. }) => Ok(()),
                deleted => deleted,
            }
        };
        backend.retry(delete).await.map_err(cannot("delete", uri))
    }

    /// The files directly in `directory` whose names sort after `after`.
    pub(crate) async fn list(&self, directory: &str, after: &str) -> Result<Vec<Listed>> {
        let (backend, path) = self.locate(directory)?;
        let offset = path.clone().join(after);
        let list = || backend.objects().list_with_offset(Some(&path), &offset).try_collect::<Vec<_>>();
        let objects = backend.retry(list).await.map_err(cannot("list", directory))?;
        let direct = objects.into_iter().filter(|object| object.location.parts().count() == path.parts().count() + 1);
        let listed = |object: object_store::ObjectMeta| {
            Some(Listed { name: object.location.filename()?.to_owned(), modified_ms: object.last_modified.timestamp_millis() })
        };
        Ok(direct.filter_map(listed).collect())
    }

    fn locate(&self, uri: &str) -> Result<(Backend, Path)> {
        let (bucket, path) = split(uri)?;
        let path = Path::parse(path).map_err(Error::failed)?;
        let Some(name) = bucket else { return Ok((Backend::Directory(LocalFileSystem::new().with_fsync(true)), path)) };
        let mut buckets = lock(&self.buckets);
        if !buckets.contains_key(name) {
            let token = self.properties.get("s3.session-token").map(String::as_str);
            buckets.insert(name.to_owned(), Arc::new(Bucket::with_session_token(&bucket_config(&self.properties, name)?, token)?));
        }
        Ok((Backend::Bucket(buckets[name].clone()), path))
    }
}

impl Backend {
    fn objects(&self) -> &dyn ObjectStore {
        match self {
            Self::Directory(files) => files,
            Self::Bucket(bucket) => &bucket.client,
        }
    }

    async fn retry<T, F: Future<Output = object_store::Result<T>>>(&self, request: impl Fn() -> F) -> object_store::Result<T> {
        match self {
            Self::Directory(_) => request().await,
            Self::Bucket(bucket) => bucket.retry(request).await,
        }
    }
}

fn cannot(verb: &'static str, uri: &str) -> impl Fn(object_store::Error) -> Error {
    move |error| Error::from(error).context(format_args!("cannot {verb} {uri}"))
}
