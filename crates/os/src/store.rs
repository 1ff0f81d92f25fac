//! An object store: S3, Google Cloud Storage, Azure, a directory, or a simulated one.
//!
//! Names are relative to the configured prefix. A *directory* is the part of names up to a slash. A request that fails may still take
//! effect, even later.
//!
//! A failed request is repeated a few times, and more often while other requests succeed: such a store is throttling, not down.

mod sim;

use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use milena_config::tiering::StoreConfig;

pub use self::sim::{SimStore, StoreFaults};
use crate::Os;
use crate::clock::Clock;
use crate::net::Net;

/// The names that S3 returns for one request.
pub const PAGE_NAMES: usize = 1000;

const ATTEMPTS: u32 = 3;
/// With 30 % of the requests refused, one in a million then fails.
const ATTEMPTS_WHILE_THROTTLED: u32 = 12;
/// The pause before the first repetition, which doubles up to [`BACKOFF_MAX`].
const BACKOFF: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// No attempt begins later than this after the first.
const ATTEMPTS_TIME: Duration = Duration::from_secs(10);
/// A store counts as throttling for this long after a response.
const RESPONSE_COUNTS_FOR: Duration = Duration::from_secs(2);

static OPEN_REAL: OnceLock<OpenReal> = OnceLock::new();

/// Creates the client of a real store, without sending a request.
pub type OpenReal = fn(&StoreConfig) -> Result<Box<dyn RealStore>, StoreError>;

/// One attempt of a request.
pub type Attempt<'a> = Pin<Box<dyn Future<Output = Result<Response, StoreError>> + Send + 'a>>;

/// The client of a store that is not simulated. Its libraries are large, so another crate implements it.
pub trait RealStore: std::fmt::Debug + Send + Sync {
    /// Sends the request once. `name` includes the configured prefix.
    fn call(&self, name: String, request: Request) -> Attempt<'_>;
}

/// Lets [`Store::open`] open real stores in this process. Only the first call has an effect.
pub fn install(open: OpenReal) {
    OPEN_REAL.get_or_init(|| open);
}

/// A handle to the store.
#[derive(Debug)]
pub struct Store {
    prefix: String,
    backend: Backend,
    is_read_only: AtomicBool,
    clock: Clock,
    /// In monotonic milliseconds.
    responsive_until: AtomicU64,
}

#[derive(Debug)]
enum Backend {
    Real(Box<dyn RealStore>),
    Sim(Arc<SimStore>),
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    #[error("object {0} is missing")]
    NotFound(String),
    #[error("object {0} exists")]
    Exists(String),
    /// The credentials are wrong or lack a permission, so a repetition would not help.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Failed(String),
}

/// What to do with a named object or directory.
#[derive(Debug, Clone)]
pub enum Request {
    Put(Bytes),
    Create(Bytes),
    Get(Option<Range<u64>>),
    List,
    /// At most `limit` objects whose relative names sort after `after`.
    ListPage {
        after: String,
        limit: usize,
    },
    Delete,
    /// The full names of objects below the directory.
    DeleteBatch(Vec<String>),
    DeleteDirectory,
}

/// Requests leave empty what they do not return.
#[derive(Debug, Default)]
pub struct Response {
    pub content: Bytes,
    pub names: Vec<String>,
    pub sizes: Vec<u64>,
}

impl Store {
    /// Sends no request. A host on a memory network gets that network's store.
    pub fn open(os: &Os, config: &StoreConfig) -> Result<Self, StoreError> {
        let backend = match &os.net {
            Net::Memory(net) => Backend::Sim(Arc::clone(net.store())),
            Net::Tcp => {
                let open = OPEN_REAL.get().ok_or_else(|| StoreError::Failed("this build lacks the Cargo feature `tiering`".to_owned()))?;
                Backend::Real(open(config)?)
            }
        };
        Ok(Self {
            prefix: config.prefix.clone(),
            backend,
            is_read_only: AtomicBool::new(false),
            clock: os.clock.clone(),
            responsive_until: AtomicU64::new(0),
        })
    }

    /// Makes every later write and deletion fail. It cannot be undone.
    pub fn forbid_writes(&self) {
        self.is_read_only.store(true, Ordering::Release);
    }

    /// Durably stores an object, replacing any of that name.
    pub async fn put(&self, name: &str, content: Bytes) -> Result<(), StoreError> {
        self.call(name, Request::Put(content)).await.map(drop)
    }

    /// Durably stores an object unless one of that name exists. After an internal retry, the existing one may be the caller's.
    pub async fn create(&self, name: &str, content: Bytes) -> Result<(), StoreError> {
        self.call(name, Request::Create(content)).await.map(drop)
    }

    /// Reads an object or a range of it. The result is shorter if the object is.
    pub async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        Ok(self.call(name, Request::Get(range)).await?.content)
    }

    /// The sorted names of the objects and directories directly in `directory`.
    pub async fn list(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let mut names = self.call(directory, Request::List).await?.names;
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// The size of every object below `directory`, with its name relative to that, in any order.
    pub async fn list_all(&self, directory: &str) -> Result<Vec<(String, u64)>, StoreError> {
        let mut all: Vec<(String, u64)> = Vec::new();
        loop {
            let page = self.list_page(directory, all.last().map_or("", |(name, _)| name), PAGE_NAMES).await?;
            let is_last = page.len() < PAGE_NAMES;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// As [`Store::list_all`], for the first `limit` names that sort after `after`, in order.
    pub async fn list_page(&self, directory: &str, after: &str, limit: usize) -> Result<Vec<(String, u64)>, StoreError> {
        let listed = self.call(directory, Request::ListPage { after: after.to_owned(), limit }).await?;
        Ok(listed.names.into_iter().zip(listed.sizes).collect())
    }

    /// Succeeds if the object is missing.
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.call(name, Request::Delete).await.map(drop)
    }

    /// Deletes the objects `names`, which are below `directory`, with one request for [`PAGE_NAMES`] of them on S3. Missing ones are no failure.
    pub async fn delete_batch(&self, directory: &str, names: &[String]) -> Result<(), StoreError> {
        self.call(directory, Request::DeleteBatch(names.iter().map(|name| self.full_name(name)).collect())).await.map(drop)
    }

    /// Deletes every object below `directory`.
    pub async fn delete_directory(&self, directory: &str) -> Result<(), StoreError> {
        self.call(directory, Request::DeleteDirectory).await.map(drop)
    }

    /// Whether a request costs money. Only a simulated store can be free.
    pub fn bills_requests(&self) -> bool {
        !matches!(&self.backend, Backend::Sim(store) if store.is_free())
    }

    /// The name that the store's own tools show.
    pub fn full_name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    async fn call(&self, name: &str, request: Request) -> Result<Response, StoreError> {
        let is_read = matches!(request, Request::Get(_) | Request::List | Request::ListPage { .. });
        if !is_read && self.is_read_only.load(Ordering::Acquire) {
            return Err(StoreError::Failed(format!("{}: this cluster may only read the store", self.full_name(name))));
        }
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let began = self.clock.monotonic();
        let mut attempts = 0;
        loop {
            let result = self.attempt(name, request.clone()).await;
            let now = self.clock.monotonic();
            if let Err(StoreError::Denied(reason)) = result {
                return Err(StoreError::Failed(reason));
            } else if !matches!(result, Err(StoreError::Failed(_))) {
                self.responsive_until.store(millis(now + RESPONSE_COUNTS_FOR), Ordering::Relaxed);
                return result;
            }
            attempts += 1;
            let is_throttling = millis(began) < self.responsive_until.load(Ordering::Relaxed);
            if attempts >= if is_throttling { ATTEMPTS_WHILE_THROTTLED } else { ATTEMPTS } || now >= began + ATTEMPTS_TIME {
                return result;
            }
            self.clock.sleep(BACKOFF_MAX.min(BACKOFF * (1 << (attempts - 1)))).await;
        }
    }

    async fn attempt(&self, name: &str, request: Request) -> Result<Response, StoreError> {
        match &self.backend {
            Backend::Real(store) => store.call(self.full_name(name), request).await,
            Backend::Sim(store) => store.call(&self.clock, self.full_name(name), request).await,
        }
    }
}
