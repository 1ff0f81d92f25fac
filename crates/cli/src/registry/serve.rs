//! Starts the schema registry, alone or inside a broker's process.

use anyhow::{Context, bail};
use milena_broker::server::Server;
use milena_config::BrokerConfig;
use milena_config::properties::Properties;
use milena_config::registry::SchemaValidation;
use milena_protocol::batch::RecordIter;
use milena_registry::{Refusal, Registry, Validator};
use milena_requests::api::schema_validation::{SchemaRefusal, SchemaValidator};
use tokio::runtime::Builder;

use super::Arguments;
use crate::configuration::{read_client_file, redacted};
use crate::embedded::{bootstrap_for, check_listener, is_broker, service_properties_for};
use crate::service::{DEFAULT_BOOTSTRAP, Ended, Service};

const LISTENER: &str = "registry.listener";
const DEFAULT_LISTEN: &str = "127.0.0.1:8081";
const SERVICE: Service = Service { title: "the schema registry", thread: "registry", invalid: "invalid registry configuration" };

/// A broker's registry that has its port and waits for the broker.
pub(crate) struct Pending {
    registry: Registry,
    bootstrap_servers: Option<String>,
}

struct BrokerValidator(Validator);

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (read, secrets) = read_client_file(arguments.command_config.as_deref())?;
    if let Some(name) = read.keys().find(|name| name.starts_with("kafkastore.") || *name == "listeners") {
        bail!("{name} is an option of Confluent's registry; docs/manual/schemas.md lists the equivalents");
    }
    let mut properties = Properties::default();
    let saved = arguments.options.of_profile()?.into_iter().filter(|(name, _)| !milena_tools::is_service_option(name));
    saved.chain(read).for_each(|(name, value)| properties.set(name, value));
    arguments.options.pairs()?.into_iter().for_each(|(name, value)| properties.set(name, value));
    let listen = arguments.listen.as_deref().or(properties.get(LISTENER)).unwrap_or(DEFAULT_LISTEN);
    let registry = bind_to(listen, "--listen", &properties).map_err(|error| redacted(&error, &secrets))?;
    let bootstrap = arguments.bootstrap_server.as_deref().or(given_bootstrap(&properties)).unwrap_or(DEFAULT_BOOTSTRAP);
    drop(arguments.log.start()?);
    let drain = registry.drain();
    SERVICE.run_alone(&registry.url(), || spawn(registry, bootstrap, None))?;
    Builder::new_current_thread().enable_time().build()?.block_on(drain.finish());
    Ok(())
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
    Registry::check(&properties).context(SERVICE.invalid).map_err(|error| redacted(&error, config.settings.secrets()))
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

    /// Once it is awaited, the started registry answers the requests in progress, and takes no more.
    pub(crate) fn drain(&self) -> impl Future<Output = ()> + use<> {
        self.registry.drain().finish()
    }

    /// Serves on a thread of its own until the process ends, so that a slow request cannot delay the broker.
    pub(crate) fn start(self, config: &BrokerConfig, server: &Server) -> anyhow::Result<()> {
        let bootstrap = self.bootstrap_servers.or_else(|| bootstrap_for(config, server.addresses())).unwrap_or_default();
        let url = self.registry.url();
        spawn(self.registry, &bootstrap, Some(server))?;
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
    SERVICE.bind(listen, source, |address| Registry::bind(address, properties))
}

/// Also installs the registry's validator in `server`.
fn spawn(registry: Registry, bootstrap_servers: &str, server: Option<&Server>) -> anyhow::Result<Ended> {
    registry.warnings().iter().for_each(|warning| tracing::warn!(warning, "registry_warning"));
    SERVICE.spawn(Builder::new_current_thread(), || {
        let (validator, serving) = registry.serve(bootstrap_servers)?;
        if let Some(server) = server {
            let is_installed = server.broker().install_schema_validator(Box::new(BrokerValidator(validator)));
            anyhow::ensure!(is_installed, "the broker has a validator already");
        }
        Ok(Box::pin(serving))
    })
}
