//! Produces and consumes records over HTTP, with Confluent's REST API. The proxy is only a client of the cluster, and stores nothing.
//!
//! Invariants
//! - H1: a record gets an offset in a response only after all in-sync replicas have stored it (`produce`).
//! - H2: an automatic commit covers a response only after a later fetch or a DELETE has arrived (`consume/commits`).
//! - H3: with logins, every request to the cluster uses its caller's credentials (`callers`).
//!
//! Reading order: `route`, `http`, `callers`, `produce`, `consume`.

mod body;
mod callers;
mod consume;
mod failure;
mod format;
mod http;
mod json;
mod metadata;
mod metrics;
mod origin;
mod produce;
mod route;
mod schemas;
mod settings;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_config::properties::Properties;
use milena_security::ConfigError;

use self::body::Bodies;
use self::callers::Callers;
use self::consume::Instances;
use self::metrics::Metrics;
use self::settings::Settings;

/// Why the proxy cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    #[error("{option}: {reason}")]
    Option { option: String, reason: String },
    #[error(transparent)]
    Client(#[from] milena_client::Error),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: String, source: std::io::Error },
}

/// A proxy that has bound its port, but does not serve yet.
pub struct HttpProxy {
    socket: TcpListener,
    address: SocketAddr,
    settings: Settings,
}

/// What all requests share.
struct App {
    settings: Settings,
    address: SocketAddr,
    callers: Callers,
    bodies: Bodies,
    instances: Arc<Instances>,
    metrics: Arc<Metrics>,
}

impl HttpProxy {
    /// Validates `properties` and binds `listen` (`host:port`). Properties that start with `http.proxy.` configure the proxy; those
    /// that start with `http.proxy.client.`, and all others, configure its clients.
    pub fn bind(listen: &str, properties: &Properties) -> Result<Self, StartError> {
        let settings = Settings::load(properties)?;
        let failed = |source| StartError::Listen { address: listen.to_owned(), source };
        let socket = TcpListener::bind(listen).map_err(failed)?;
        socket.set_nonblocking(true).map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;
        Ok(Self { socket, address, settings })
    }

    /// Checks `properties` as [`HttpProxy::bind`] does, without binding a port.
    pub fn check(properties: &Properties) -> Result<(), StartError> {
        Settings::load(properties).map(drop)
    }

    /// The URL for clients on this machine.
    pub fn url(&self) -> String {
        let mut address = self.address;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        format!("{}://{address}", self.settings.scheme())
    }

    /// Properties that are ignored, and risks of this configuration.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.settings.client.warnings().to_vec();
        let address = self.address;
        let is_exposed = !address.ip().is_loopback();
        if is_exposed && self.settings.login.is_none() {
            warnings.push(format!("the HTTP proxy has no login: anyone who can reach {address} can read and write topics"));
        } else if is_exposed && self.settings.certificate.is_none() {
            warnings.push(format!("passwords reach {address} unencrypted; set http.proxy.ssl.keystore.location or use a TLS proxy"));
        }
        warnings
    }

    /// Returns the future that serves until `stop` completes, and then takes the consumer instances out of their groups. Call this
    /// on the runtime that will poll the future.
    pub fn serve<F>(self, bootstrap_servers: &str, stop: F) -> Result<impl Future<Output = ()> + Send + use<F>, StartError>
    where
        F: Future<Output = ()> + Send,
    {
        let Self { socket, address, settings } = self;
        let socket =
            tokio::net::TcpListener::from_std(socket).map_err(|source| StartError::Listen { address: address.to_string(), source })?;
        let metrics = Arc::<Metrics>::default();
        let callers = Callers::new(&settings, bootstrap_servers)?;
        let instances = Arc::new(Instances::new(settings.consumers, Arc::clone(&metrics)));
        let app = Arc::new(App { settings, address, callers, bodies: Bodies::default(), instances, metrics });
        Ok(async move {
            let watching = async {
                if let Some(certificate) = app.settings.certificate.clone() {
                    certificate.watch(log_reload).await;
                }
            };
            let serving = async { tokio::join!(http::serve(socket, Arc::clone(&app)), app.callers.close_unused(), watching) };
            tokio::select! {
                () = stop => {}
                _ = Box::pin(serving) => {}
            }
            app.instances.close_all().await;
        })
    }
}

fn log_reload(outcome: Result<(), ConfigError>) {
    match outcome {
        Ok(()) => tracing::info!("http_proxy_certificate_reloaded"),
        Err(error) => tracing::warn!(%error, "http_proxy_certificate_reload_failed"),
    }
}

/// The guarded values are tables whose entries are independent, so they stay usable after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
