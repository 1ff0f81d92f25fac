//! The listener's TLS configuration, which follows changes of its files.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use milena_http::server::Tls;
use milena_security::tls::{ServerTls, UnmappedSubject};
use milena_security::{ConfigError, Options, read_file};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Certificate {
    options: Options,
    current: Arc<ArcSwap<ServerTls>>,
    files: Files,
}

/// What the last attempt to load has read; `None` for a file that it could not read.
type Files = Vec<(PathBuf, Option<Vec<u8>>)>;

impl Certificate {
    pub fn load(options: Options) -> Result<Self, ConfigError> {
        let (loaded, files) = load(&options);
        Ok(Self { options, current: Arc::new(ArcSwap::from_pointee(loaded?)), files })
    }

    pub fn config(&self) -> Tls {
        self.current.load().config()
    }

    /// Applies `ssl.principal.mapping.rules` to a client's verified certificate.
    pub fn user_of(&self, certificate: &[u8]) -> Result<String, UnmappedSubject> {
        self.current.load().user_of_certificate(certificate)
    }

    /// In seconds since 1970.
    pub fn expires_at(&self) -> i64 {
        self.current.load().expires_at()
    }

    /// Never returns. While the files are invalid, the previous configuration stays. `report` gets the outcome of each reload.
    pub async fn watch(mut self, report: fn(Result<(), ConfigError>)) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let checked = self.clone();
            self.files = tokio::task::spawn_blocking(move || checked.reload(report)).await.unwrap_or(self.files);
        }
    }

    fn reload(self, report: fn(Result<(), ConfigError>)) -> Files {
        if self.files.iter().all(|(path, bytes)| read_file(path).ok() == *bytes) {
            return self.files;
        }
        let (loaded, files) = load(&self.options);
        report(loaded.map(|loaded| self.current.store(Arc::new(loaded))));
        files
    }
}

fn load(options: &Options) -> (Result<ServerTls, ConfigError>, Files) {
    let files = RefCell::new(Files::new());
    let loaded = ServerTls::load(options, &|path: &Path| {
        let bytes = read_file(path);
        files.borrow_mut().push((path.to_owned(), bytes.as_ref().ok().cloned()));
        bytes
    });
    (loaded, files.into_inner())
}
