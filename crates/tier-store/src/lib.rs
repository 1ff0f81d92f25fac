//! The real stores of tiered storage, on the `object_store` crate. The binary passes [`open`] to `milena_os::store::install`.
//!
//! Requests run on their own thread, because signing an upload hashes all of it. Each is sent once: `milena_os::store` repeats it.

mod key_file;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use milena_config::tiering::{Backend, StoreConfig};
use milena_os::store::{Attempt, RealStore, Request, Response, StoreError};
use milena_support::lock;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ClientOptions, Error, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use tokio::runtime::Runtime;

use crate::key_file::Key;

/// For one attempt. It allows an upload at 280 KiB/s.
const ATTEMPT_TIMEOUT: &str = "60s";
/// For a request with several pages, and for a file system that hangs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const BLOCKING_THREADS_MAX: usize = 16;

/// Creates the client of the configured store, without sending a request.
pub fn open(config: &StoreConfig) -> Result<Box<dyn RealStore>, StoreError> {
    Ok(Box::new(Connection::open(config)?))
}

#[derive(Debug)]
struct Connection {
    client: Arc<Client>,
    /// The store lists objects in the order of their names. A directory and S3's directory buckets do not.
    is_ordered: bool,
    /// Taken when it is dropped.
    runtime: Option<Runtime>,
}

/// The library's client, which is replaced when the key file changes.
struct Client {
    config: StoreConfig,
    current: Mutex<(Option<Key>, Arc<dyn ObjectStore>)>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.config.fmt(f)
    }
}

impl Client {
    fn new(config: &StoreConfig) -> Result<Self, StoreError> {
        let key = read_key(config)?;
        let objects = connect(config, key.as_ref())?;
        Ok(Self { config: config.clone(), current: Mutex::new((key, objects)) })
    }

    /// Reads the key file, which costs little beside a request.
    fn objects(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let key = read_key(&self.config)?;
        let mut current = lock(&self.current);
        if key != current.0 {
            let objects = connect(&self.config, key.as_ref())?;
            *current = (key, objects);
        }
        Ok(Arc::clone(&current.1))
    }
}

fn read_key(config: &StoreConfig) -> Result<Option<Key>, StoreError> {
    config.key_file.as_deref().map(key_file::read).transpose().map_err(StoreError::Failed)
}

fn connect(config: &StoreConfig, key: Option<&Key>) -> Result<Arc<dyn ObjectStore>, StoreError> {
    client(&config.backend, config.sends_checksums, key).map_err(|error| StoreError::Failed(describe(&error)))
}

impl RealStore for Connection {
    fn call(&self, name: String, request: Request) -> Attempt<'_> {
        Box::pin(self.send(name, request))
    }
}

impl Connection {
    fn open(config: &StoreConfig) -> Result<Self, StoreError> {
        let is_ordered = match &config.backend {
            Backend::Directory { .. } => false,
            Backend::S3 { bucket, .. } => !bucket.ends_with("--x-s3"),
            Backend::Gcs { .. } | Backend::Azure { .. } => true,
        };
        let client = Arc::new(Client::new(config)?);
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(1).max_blocking_threads(BLOCKING_THREADS_MAX).thread_name("object-store").enable_all();
        Ok(Self { client, is_ordered, runtime: Some(builder.build().map_err(|error| StoreError::Failed(error.to_string()))?) })
    }

    async fn send(&self, name: String, request: Request) -> Result<Response, StoreError> {
        let (client, is_ordered) = (Arc::clone(&self.client), self.is_ordered);
        let is_create = matches!(request, Request::Create(_));
        let is_transfer = matches!(request, Request::Put(_) | Request::Get(_));
        let task = self.runtime.as_ref().expect("the store is not being dropped").spawn(async move {
            let objects = client.objects()?;
            match tokio::time::timeout(REQUEST_TIMEOUT, perform(&*objects, &Path::from(name.as_str()), request, is_ordered)).await {
                Ok(Ok(response)) => Ok(response),
                Ok(Err(Error::NotFound { source, .. })) if !source.to_string().contains("NoSuchBucket") => Err(StoreError::NotFound(name)),
                Ok(Err(Error::AlreadyExists { .. } | Error::Precondition { .. })) if is_create => Err(StoreError::Exists(name)),
                Ok(Err(error @ (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }))) => {
                    Err(StoreError::Denied(format!("{} (object {name})", describe(&error))))
                }
                Ok(Err(error)) => Err(StoreError::Failed(format!("{} (object {name})", describe(&error)))),
                Err(_) => Err(StoreError::Failed(format!("no response within {} s (object {name})", REQUEST_TIMEOUT.as_secs()))),
            }
        });
        let _abort = is_transfer.then(|| AbortOnDrop(task.abort_handle()));
        task.await.unwrap_or_else(|error| Err(StoreError::Failed(error.to_string())))
    }
}

/// Ends a transfer whose caller has stopped waiting, so that a store that hangs does not keep its memory and its connection.
struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Drop for Connection {
    /// Shutdown does not wait for requests in flight.
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

fn client(backend: &Backend, sends_checksums: bool, from_file: Option<&Key>) -> object_store::Result<Arc<dyn ObjectStore>> {
    // `Store` repeats a request, and the library would log each repetition.
    let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    Ok(match backend {
        // It is not created, because it may be on a file system that is not mounted yet.
        Backend::Directory { root } => Arc::new(LocalFileSystem::new_with_prefix(root)?.with_fsync(true).with_automatic_cleanup(true)),
        Backend::S3 { bucket, region, endpoint, is_path_style, key } => {
            let configured = key.as_ref().map(|(id, secret)| milena_s3::AccessKey { id: id.reveal(), secret: secret.reveal() });
            let access = milena_s3::Access {
                bucket,
                region: region.as_deref(),
                endpoint: endpoint.as_deref(),
                is_path_style: *is_path_style,
                key: from_file.map(|key| milena_s3::AccessKey { id: &key.id, secret: &key.secret }).or(configured),
                sends_checksums,
                timeout: ATTEMPT_TIMEOUT,
            };
            let mut builder = access.builder(ClientOptions::new());
            if let Some(token) = from_file.and_then(|key| key.token.as_deref()) {
                builder = builder.with_token(token);
            }
            // The option also overrides the environment if it asks for the path style.
            Arc::new(builder.with_virtual_hosted_style_request(!is_path_style).with_retry(retry).build()?)
        }
        Backend::Gcs { bucket, credentials_path } => {
            let with_file = |path| GoogleCloudStorageBuilder::new().with_service_account_path(path);
            let builder = credentials_path.as_ref().map_or_else(GoogleCloudStorageBuilder::from_env, with_file);
            Arc::new(builder.with_config("timeout".parse()?, ATTEMPT_TIMEOUT).with_bucket_name(bucket).with_retry(retry).build()?)
        }
        Backend::Azure { container, account, endpoint, key } => {
            let mut builder =
                key.as_ref().map_or_else(MicrosoftAzureBuilder::from_env, |key| MicrosoftAzureBuilder::new().with_access_key(key.reveal()));
            if let Some(url) = endpoint {
                builder = builder.with_endpoint(url.clone()).with_allow_http(url.starts_with("http:"));
            }
            builder = builder.with_config("timeout".parse()?, ATTEMPT_TIMEOUT);
            Arc::new(builder.with_account(account).with_container_name(container).with_retry(retry).build()?)
        }
    })
}

async fn perform(objects: &dyn ObjectStore, path: &Path, request: Request, is_ordered: bool) -> object_store::Result<Response> {
    let mut response = Response::default();
    let unless_missing = |result| if matches!(result, Err(Error::NotFound { .. })) { Ok(()) } else { result };
    match request {
        Request::Put(content) => drop(objects.put(path, content.into()).await?),
        Request::Create(content) => drop(objects.put_opts(path, content.into(), PutMode::Create.into()).await?),
        Request::Get(Some(range)) => response.content = objects.get_range(path, range).await?,
        Request::Get(None) => response.content = objects.get(path).await?.bytes().await?,
        Request::List => {
            let listed = objects.list_with_delimiter(Some(path)).await?;
            let paths = listed.common_prefixes.iter().chain(listed.objects.iter().map(|object| &object.location));
            response.names = paths.filter(|listed| *listed != path).filter_map(Path::filename).map(str::to_owned).collect();
        }
        Request::ListPage { after, limit } => {
            (response.names, response.sizes) = list_page(objects, path, (&after, limit), is_ordered).await?.into_iter().unzip();
        }
        Request::Delete => unless_missing(objects.delete(path).await)?,
        Request::DeleteBatch(names) => {
            let paths = futures_util::stream::iter(names).map(|name| Ok(Path::from(name)));
            let results: Vec<_> = objects.delete_stream(paths.boxed()).collect().await;
            results.into_iter().try_for_each(|result| unless_missing(result.map(drop)))?;
        }
        Request::DeleteDirectory => {
            let mut deleted = objects.delete_stream(objects.list(Some(path)).map_ok(|object| object.location).boxed());
            while let Some(result) = deleted.next().await {
                unless_missing(result.map(drop))?;
            }
        }
    }
    Ok(response)
}

async fn list_page(
    objects: &dyn ObjectStore,
    path: &Path,
    (after, limit): (&str, usize),
    is_ordered: bool,
) -> object_store::Result<Vec<(String, u64)>> {
    let directory = format!("{path}/");
    // Some servers ignore where a listing is to start, so every name is compared here too.
    let wanted = |object: ObjectMeta| {
        let name = object.location.as_ref().strip_prefix(&directory).filter(|name| *name > after)?;
        Some((name.to_owned(), object.size))
    };
    let mut page = Vec::new();
    if is_ordered {
        let start = Path::from(format!("{directory}{after}"));
        let mut listed = if after.is_empty() { objects.list(Some(path)) } else { objects.list_with_offset(Some(path), &start) };
        while page.len() < limit {
            let Some(object) = listed.try_next().await? else { break };
            page.extend(wanted(object));
        }
        return Ok(page);
    }
    let top = objects.list_with_delimiter(Some(path)).await?;
    let mut folders: Vec<(String, Path)> =
        top.common_prefixes.into_iter().filter_map(|folder| Some((format!("{}/", folder.filename()?), folder))).collect();
    folders.retain(|(name, _)| name.as_str() > after || after.starts_with(name));
    folders.sort();
    for (_, folder) in &folders {
        if page.len() >= limit {
            break;
        }
        page.extend(objects.list(Some(folder)).try_collect::<Vec<_>>().await?.into_iter().filter_map(wanted));
    }
    page.extend(top.objects.into_iter().filter_map(wanted));
    page.sort();
    page.truncate(limit);
    Ok(page)
}

/// One line with the root cause. The library's own message ends with that cause, or leaves it out.
fn describe(error: &Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |it| it.source());
    let root = causes.last().map(ToString::to_string).unwrap_or_default();
    // For a listing, the library has the status only in its text.
    let is_refused = matches!(error, Error::PermissionDenied { .. } | Error::Unauthenticated { .. }) || root.contains("403 Forbidden");
    let text = if is_refused { format!("the store refuses the key, or the key lacks a permission: {root}") } else { root };
    text.chars().map(|it| if it.is_control() { ' ' } else { it }).take(300).collect()
}
