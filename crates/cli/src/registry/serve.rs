//! Starts the schema registry, alone or inside a broker's process.

use std::io::ErrorKind;

use anyhow::{Context, bail};
use milena_broker::api::produce::{SchemaRefusal, SchemaValidator};
use milena_broker::server::Server;
use milena_config::BrokerConfig;
use milena_config::properties::Properties;
use milena_config::registry::SchemaValidation;
use milena_os::process::TerminationSignals;
use milena_os::thread::spawn_named;
use milena_protocol::batch::RecordIter;
use milena_registry::{Refusal, Registry, StartError, Validator};
use tokio::runtime::Runtime;

use super::Arguments;
use crate::configuration::{read_client_file, redacted};
use crate::embedded::{bind_patiently, bootstrap_for, check_listener, is_broker, service_properties_for, with_host};

const LISTENER: &str = "registry.listener";
const DEFAULT_LISTEN: &str = "127.0.0.1:8081";
const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";
/// For the threads that parse and compare nested schemas.
const STACK_BYTES: usize = 8 << 20;

/// A broker's registry that has its port and waits for the broker.
pub(crate) struct Pending {
    registry: Registry,
    bootstrap_servers: Option<String>,
}

struct BrokerValidator(Validator);

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (read, secrets) = read_client_file(arguments.command_config.as_deref())?;
    if let Some(name) = read.keys().find(|name| name.starts_with("kafkastore.") || *name == "listeners") {
        bail!("{name} is an option of Confluent's registry; docs/reference/schemas.md lists the equivalents");
    }
    let mut properties = Properties::default();
    let saved = arguments.options.of_profile()?.into_iter().filter(|(name, _)| !milena_tools::is_service_option(name));
    saved.chain(read).for_each(|(name, value)| properties.set(name, value));
    arguments.options.pairs()?.into_iter().for_each(|(name, value)| properties.set(name, value));
    let listen = arguments.listen.as_deref().or(properties.get(LISTENER)).unwrap_or(DEFAULT_LISTEN);
    let registry = bind_to(listen, "--listen", &properties).map_err(|error| redacted(&error, &secrets))?;
    let bootstrap = arguments.bootstrap_server.as_deref().or(given_bootstrap(&properties)).unwrap_or(DEFAULT_BOOTSTRAP);
    drop(arguments.log.start()?);
    registry.warnings().iter().for_each(|warning| tracing::warn!(warning, "registry_warning"));
    let runtime = runtime()?;
    let result = runtime.block_on(async {
        let mut signals = TerminationSignals::listen().context("cannot listen for signals")?;
        let (url, (_, serving)) = (registry.url(), registry.serve(bootstrap)?);
        println!("{url}");
        tokio::select! {
            biased;
            _ = signals.next() => Ok(()),
            () = Box::pin(serving) => Ok(()),
        }
    });
    runtime.shutdown_background();
    result
}

/// The properties of a broker's registry; `None` if it has none. A node that is only a controller accepts the option and serves nothing.
fn properties(config: &BrokerConfig) -> anyhow::Result<Option<Properties>> {
    if !milena_config::registry::is_enabled(&config.settings) || !is_broker(config) {
        return Ok(None);
    }
    let mut properties = service_properties_for(config)?;
    milena_config::registry::properties(&config.settings).iter().for_each(|(name, value)| properties.set(name, value));
    Ok(Some(properties))
}

/// Fails where [`bind`] would on the registry's options.
pub(crate) fn check(config: &BrokerConfig) -> anyhow::Result<()> {
    let Some(properties) = properties(config)? else { return Ok(()) };
    check_listener(LISTENER, &properties)?;
    Registry::check(&properties).context("invalid registry configuration").map_err(|error| redacted(&error, config.settings.secrets()))
}

/// Binds the port of a broker's registry, if it has one.
pub(crate) fn bind(config: &BrokerConfig) -> anyhow::Result<Option<Pending>> {
    let Some(properties) = properties(config)? else { return Ok(None) };
    let registry = bind_to(properties.get(LISTENER).unwrap_or_default(), LISTENER, &properties);
    let registry = registry.map_err(|error| redacted(&error, config.settings.secrets()))?;
    Ok(Some(Pending { registry, bootstrap_servers: given_bootstrap(&properties).map(str::to_owned) }))
}

impl Pending {
    pub(crate) fn url(&self) -> String {
        self.registry.url()
    }

    /// Serves on a thread of its own until the process ends, so that a slow request cannot delay the broker.
    pub(crate) fn start(self, config: &BrokerConfig, server: &Server) -> anyhow::Result<()> {
        let bootstrap = self.bootstrap_servers.or_else(|| bootstrap_for(config, server.addresses())).unwrap_or_default();
        let (url, runtime) = (self.registry.url(), runtime()?);
        self.registry.warnings().iter().for_each(|warning| tracing::warn!(warning, "registry_warning"));
        let served = {
            let _context = runtime.enter();
            self.registry.serve(&bootstrap)
        };
        let (validator, serving) = match served {
            Ok(served) => served,
            Err(error) => {
                // Dropping a runtime inside the caller's would panic.
                runtime.shutdown_background();
                return Err(error.into());
            }
        };
        spawn_named("registry", move || runtime.block_on(Box::pin(serving))).context("cannot start a thread")?;
        anyhow::ensure!(
            server.broker().install_schema_validator(Box::new(BrokerValidator(validator))),
            "the broker has a validator already"
        );
        tracing::info!(%url, "registry_started");
        Ok(())
    }
}

impl SchemaValidator for BrokerValidator {
    fn validate(&self, topic: &str, validation: SchemaValidation, records: RecordIter<'_>) -> Result<(), SchemaRefusal> {
        self.0.validate(topic, validation, records).map_err(|refusal| match refusal {
            Refusal::Invalid(records) => SchemaRefusal::Invalid(records),
            Refusal::Undecided(reason) => SchemaRefusal::Undecided(reason),
        })
    }
}

fn given_bootstrap(properties: &Properties) -> Option<&str> {
    properties.get("registry.client.bootstrap.servers").or(properties.get("bootstrap.servers"))
}

fn bind_to(listen: &str, source: &str, properties: &Properties) -> anyhow::Result<Registry> {
    let is_in_use = |error: &StartError| matches!(error, StartError::Listen { source, .. } if source.kind() == ErrorKind::AddrInUse);
    bind_patiently(|| Registry::bind(&with_host(listen), properties), is_in_use).map_err(|error| match error {
        StartError::Listen { .. } => anyhow::anyhow!("the schema registry {error}; choose another HOST:PORT with {source}"),
        error => anyhow::Error::new(error).context("invalid registry configuration"),
    })
}

fn runtime() -> anyhow::Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.thread_name("registry-worker").thread_stack_size(STACK_BYTES).enable_all().build().context("cannot start the runtime")
}
