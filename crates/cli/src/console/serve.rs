//! Starts the console, alone or inside a broker's process.

use std::path::Path;

use anyhow::Context;
use milena_config::properties::Properties;
use milena_config::providers::Secrets;
use milena_config::{Loaded, Warning};
use milena_console::Console;
use tokio::runtime::Builder;

use super::{Arguments, DEFAULT_LISTEN, Embedded};
use crate::configuration::{read_client_file, redacted};
use crate::embedded::with_host;
use crate::service::{DEFAULT_BOOTSTRAP, Ended, Service};

const SERVICE: Service = Service { title: "the console", thread: "console", invalid: "invalid console configuration" };

/// An embedded console that has its port and waits for its cluster.
pub(crate) struct Pending {
    console: Console,
    /// From the console's properties.
    bootstrap_servers: Option<String>,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut properties = Properties::default();
    for (name, value) in arguments.options.of_profile()? {
        match name.as_str() {
            "schema.registry.url" => properties.set("console.registry.url", value),
            "connect.url" => properties.set("console.connect.url", value),
            // A profile's logins are those of one person, and the console's users have their own.
            _ if milena_tools::is_service_option(&name) => {}
            _ => properties.set(name, value),
        }
    }
    let secrets = read_into(&mut properties, arguments.command_config.as_deref())?;
    arguments.options.pairs()?.into_iter().for_each(|(name, value)| properties.set(name, value));
    if arguments.read_only {
        properties.set("console.read.only", "true");
    }
    if let Some(url) = &arguments.connect_url {
        properties.set("console.connect.url", url);
    }
    if let Some(url) = &arguments.registry_url {
        properties.set("console.registry.url", url);
    }
    if let Some(prefix) = &arguments.path_prefix {
        properties.set("console.path.prefix", prefix);
    }
    let hosts = arguments.allow_host.iter().map(String::as_str).chain(properties.get("console.allowed.hosts"));
    properties.set("console.allowed.hosts", hosts.collect::<Vec<_>>().join(","));
    let bootstrap = arguments.bootstrap_server.as_deref().or(properties.get("bootstrap.servers")).unwrap_or(DEFAULT_BOOTSTRAP);
    let console = bind(&arguments.listen, "--listen", &properties).map_err(|error| redacted(&error, &secrets))?;
    drop(arguments.log.start()?);
    console.warnings().iter().for_each(|warning| tracing::warn!(target: "milena::console", warning, "console_warning"));
    SERVICE.run_alone(&console.url(), || spawn(console, bootstrap)).map(drop)
}

impl Embedded {
    /// The `console.*` options among those of a broker, with the broker's precedence. Removes the warnings that call them unknown.
    ///
    /// A variable counts only if it names an option, because Kubernetes defines `MILENA_CONSOLE_PORT` and others for a service of that name.
    pub(crate) fn take_options(&self, loaded: &mut Loaded, overrides: &[String]) -> anyhow::Result<Properties> {
        let mut options = Properties::default();
        if !self.is_requested() {
            return Ok(options);
        }
        let given = loaded.config.settings.others().iter().filter(|(name, _)| name.starts_with("console."));
        given.for_each(|(name, value)| options.set(name, value));
        loaded.warnings.retain(|warning| match warning {
            Warning::Unknown { name, .. } => !name.starts_with("console."),
            Warning::NoOption { variable, name } if Console::is_option(name) => {
                milena_os::process::environment().filter(|(found, _)| found == variable).for_each(|(_, value)| options.set(name, value));
                false
            }
            _ => true,
        });
        overrides.iter().filter(|pair| pair.starts_with("console.")).try_for_each(|pair| options.set_pair(pair))?;
        Ok(options)
    }

    /// Binds the console's port if a flag asks for it. The console's file overrides `defaults`.
    pub(crate) fn bind(&self, defaults: impl FnOnce() -> anyhow::Result<Properties>) -> anyhow::Result<Option<Pending>> {
        if !self.is_requested() {
            return Ok(None);
        }
        let mut properties = defaults()?;
        let secrets = read_into(&mut properties, self.console_config.as_deref())?;
        let console = bind(self.console_listen.as_deref().unwrap_or(DEFAULT_LISTEN), "--console-listen", &properties);
        let console = console.map_err(|error| redacted(&error, &secrets))?;
        Ok(Some(Pending { console, bootstrap_servers: properties.get("bootstrap.servers").map(str::to_owned) }))
    }

    /// Fails where [`Embedded::bind`] would on the console's options.
    pub(crate) fn check(&self, defaults: impl FnOnce() -> anyhow::Result<Properties>) -> anyhow::Result<()> {
        if !self.is_requested() {
            return Ok(());
        }
        let mut properties = defaults()?;
        let secrets = read_into(&mut properties, self.console_config.as_deref())?;
        let checked = Console::check(&with_host(self.console_listen.as_deref().unwrap_or(DEFAULT_LISTEN)), &properties);
        checked.context(SERVICE.invalid).map_err(|error| redacted(&error, &secrets))
    }
}

impl Pending {
    /// Serves on a thread of its own until the process ends, so that a search cannot delay a broker. Returns the URL and the warnings.
    pub(crate) fn start(self, bootstrap_servers: &str) -> anyhow::Result<(String, Vec<String>)> {
        let url = self.console.url();
        let warnings = self.console.warnings();
        spawn(self.console, self.bootstrap_servers.as_deref().unwrap_or(bootstrap_servers))?;
        Ok((url, warnings))
    }
}

fn bind(listen: &str, flag: &str, properties: &Properties) -> anyhow::Result<Console> {
    SERVICE.bind(listen, flag, |address| Console::bind(address, properties))
}

fn spawn(console: Console, bootstrap_servers: &str) -> anyhow::Result<Ended> {
    SERVICE.spawn(Builder::new_current_thread(), || Ok(Box::pin(console.serve(bootstrap_servers)?)))
}

fn read_into(properties: &mut Properties, file: Option<&Path>) -> anyhow::Result<Secrets> {
    let (read, secrets) = read_client_file(file)?;
    read.into_iter().for_each(|(name, value)| properties.set(name, value));
    Ok(secrets)
}
