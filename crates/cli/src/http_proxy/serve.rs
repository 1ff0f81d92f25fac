//! Starts the HTTP proxy, alone or inside the process of another command.

use std::thread::available_parallelism;

use anyhow::{Context, bail};
use milena_config::BrokerConfig;
use milena_config::properties::Properties;
use milena_http_proxy::HttpProxy;
use milena_os::process::raise_open_files_limit;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use super::{Arguments, DEFAULT_PORT};
use crate::configuration::{read_client_file, redacted};
use crate::embedded::{check_listener, is_broker, service_properties_for};
use crate::service::{DEFAULT_BOOTSTRAP, Ended, Service};

const LISTENER: &str = "http.proxy.listener";
const REGISTRY_URL: &str = "schema.registry.url";
const SERVICE: Service = Service { title: "the HTTP proxy", thread: "http-proxy", invalid: "invalid configuration of the HTTP proxy" };
/// The starts of the options in a file for Confluent's proxy that a client would ignore.
const CONFLUENT_OPTIONS: [&str; 7] =
    ["listeners", "advertised.listeners", "host.name", "consumer.", "producer.", "client.s", "kafka.rest."];
const MAX_WORKERS: usize = 4;
/// The threads that wait for the schema registry, and encode and decode with schemas.
const MAX_BLOCKING_THREADS: usize = 32;

/// A proxy that has its port and waits for the cluster.
pub(crate) struct Pending {
    proxy: HttpProxy,
    bootstrap_servers: Option<String>,
}

/// A proxy on threads of its own, so that a slow request cannot delay a broker. Dropping the value stops the proxy.
pub(crate) struct Running {
    url: String,
    stop: oneshot::Sender<()>,
    stopped: Ended,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (read, secrets) = read_client_file(arguments.command_config.as_deref())?;
    if let Some(name) = read.keys().find(|name| CONFLUENT_OPTIONS.iter().any(|start| name.starts_with(start))) {
        bail!("{name} is an option of Confluent's proxy; docs/manual/http-proxy.md lists the equivalents");
    }
    let mut properties = Properties::default();

    let saved = arguments
        .options
        .of_profile()?
        .into_iter()
        .filter(|(name, _)| !milena_tools::is_service_option(name) || milena_tools::is_registry_option(name));
    saved.chain(read).for_each(|(name, value)| properties.set(name, value));
    arguments.options.pairs()?.into_iter().for_each(|(name, value)| properties.set(name, value));
    arguments.registry_url.iter().for_each(|url| properties.set(format!("http.proxy.client.{REGISTRY_URL}"), url));
    let default_listen = format!("127.0.0.1:{DEFAULT_PORT}");
    let listen = arguments.listen.as_deref().or(properties.get(LISTENER)).unwrap_or(&default_listen);
    let mut pending = bind_to(listen, "--listen", &properties).map_err(|error| redacted(&error, &secrets))?;
    pending.bootstrap_servers = arguments.bootstrap_server.clone().or(pending.bootstrap_servers);
    drop(arguments.log.start()?);
    // Each consumer instance has connections of its own.
    if let Err(error) = raise_open_files_limit() {
        tracing::warn!(%error, hint = "raise `ulimit -n`", "open_files_limit_not_raised");
    }
    let (stop, stop_requested) = oneshot::channel();
    let stopped = SERVICE.run_alone(&pending.proxy.url(), || pending.spawn(DEFAULT_BOOTSTRAP, stop_requested))?;
    drop(stop);
    stopped.blocking_recv().context("the HTTP proxy did not stop in order")
}

/// The properties of a broker's proxy; `None` if it has none. A node that is only a controller accepts the option and serves nothing.
fn properties(config: &BrokerConfig) -> anyhow::Result<Option<Properties>> {
    if !milena_config::http_proxy::is_enabled(&config.settings) || !is_broker(config) {
        return Ok(None);
    }
    let mut properties = service_properties_for(config)?;
    milena_config::http_proxy::properties(&config.settings).iter().for_each(|(name, value)| properties.set(name, value));
    Ok(Some(properties))
}

/// Fails where [`bind`] would on the proxy's options.
pub(crate) fn check(config: &BrokerConfig) -> anyhow::Result<()> {
    let Some(properties) = properties(config)? else { return Ok(()) };
    check_listener(LISTENER, &properties)?;
    HttpProxy::check(&properties).context(SERVICE.invalid).map_err(|error| redacted(&error, config.settings.secrets()))
}

/// Binds the port of a broker's proxy, if it has one. The proxy uses the broker's own registry unless its options name another.
pub(crate) fn bind(config: &BrokerConfig, registry_url: Option<String>) -> anyhow::Result<Option<Pending>> {
    let Some(mut properties) = properties(config)? else { return Ok(None) };
    registry_url.into_iter().for_each(|url| properties.set(REGISTRY_URL, url));
    let pending = bind_to(properties.get(LISTENER).unwrap_or_default(), LISTENER, &properties);
    pending.map(Some).map_err(|error| redacted(&error, config.settings.secrets()))
}

/// Binds a loopback port for the proxy of a local cluster. The proxy takes its options from the nodes' `overrides`.
pub(crate) fn bind_beside_nodes(port: u16, registry_urls: Option<&str>, overrides: &[String]) -> anyhow::Result<Pending> {
    let mut properties = Properties::default();
    registry_urls.into_iter().for_each(|urls| properties.set(REGISTRY_URL, urls));
    let pairs = overrides.iter().filter_map(|pair| pair.split_once('='));
    pairs.filter(|(name, _)| name.starts_with("http.")).for_each(|(name, value)| properties.set(name, value));
    bind_to(&format!("127.0.0.1:{port}"), "--http-proxy-port", &properties)
}

impl Pending {
    /// As [`Self::start`], with the check of [`HttpProxy::healthy_while`].
    pub(crate) fn start_in_node(self, servers: &str, is_healthy: impl Fn() -> bool + Send + Sync + 'static) -> anyhow::Result<Running> {
        Self { proxy: self.proxy.healthy_while(is_healthy), ..self }.start(servers)
    }

    /// Connects to `bootstrap_servers` unless the proxy's options name other brokers.
    pub(crate) fn start(self, bootstrap_servers: &str) -> anyhow::Result<Running> {
        let url = self.proxy.url();
        let (stop, stop_requested) = oneshot::channel();
        let stopped = self.spawn(bootstrap_servers, stop_requested)?;
        Ok(Running { url, stop, stopped })
    }

    fn spawn(self, bootstrap_servers: &str, stop_requested: oneshot::Receiver<()>) -> anyhow::Result<Ended> {
        let url = self.proxy.url();
        self.proxy.warnings().iter().for_each(|warning| tracing::warn!(warning, "http_proxy_warning"));
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(available_parallelism().map_or(1, usize::from).min(MAX_WORKERS)).max_blocking_threads(MAX_BLOCKING_THREADS);
        let bootstrap_servers = self.bootstrap_servers.as_deref().unwrap_or(bootstrap_servers);
        let stop_requested = async { stop_requested.await.unwrap_or_default() };
        let stopped = SERVICE.spawn(builder, || Ok(Box::pin(self.proxy.serve(bootstrap_servers, stop_requested)?)))?;
        tracing::info!(%url, "http_proxy_started");
        Ok(stopped)
    }
}

impl Running {
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Returns when the requests in progress are answered and the consumer instances have left their groups, or after 15 seconds.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        let _ = self.stopped.await;
    }
}

fn bind_to(listen: &str, source: &str, properties: &Properties) -> anyhow::Result<Pending> {
    let proxy = SERVICE.bind(listen, source, |address| HttpProxy::bind(address, properties))?;
    let bootstrap_servers = properties.get("http.proxy.client.bootstrap.servers").or(properties.get("bootstrap.servers"));
    Ok(Pending { proxy, bootstrap_servers: bootstrap_servers.map(str::to_owned) })
}
