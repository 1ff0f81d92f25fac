//! The options that say which cluster to talk to, and the client configuration that follows from them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use milena_client::ClientConfig;
use milena_client::admin::Admin;
use milena_config::providers::{self, Secrets};
use milena_protocol::messages::metadata_request::MetadataRequest;
use milena_security::{ClientSecurity, SystemHost, apply_jvm_flags, read_file};
use milena_support::CollectByInsert;
use tokio::task::JoinSet;

use crate::arguments::{join, pair};
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result, usage};
use crate::files;
use crate::probe::{self, Link, Problem};
use crate::profile::{self, CONTROLLERS, Origin, PROTOCOL, SERVERS};

const DEFAULT_BOOTSTRAP: &str = "localhost:9092";
/// For each step of the initial connection check, unless `request.timeout.ms` is set.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub(crate) struct Connection {
    /// Brokers to connect to, separated by commas. `milena` defaults to MILENA_BOOTSTRAP_SERVER, the selected profile or localhost:9092.
    #[arg(long, value_name = "HOST:PORT", global = true)]
    pub(crate) bootstrap_server: Option<String>,
    /// A properties file with client options.
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) command_config: Option<PathBuf>,
}

/// For tools that can also talk to the controllers directly.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct ControllerConnection {
    #[command(flatten)]
    pub(crate) brokers: Connection,
    /// Controllers to connect to instead of brokers, separated by commas.
    #[arg(long, value_name = "HOST:PORT", global = true)]
    pub(crate) bootstrap_controller: Option<String>,
}

/// Client options by Kafka's names, and the values in them that config providers supplied.
#[derive(Clone, Default)]
pub(crate) struct Settings(BTreeMap<String, String>, Secrets, Origin);

/// Why the client options could not be read.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OptionsError(String);

/// The client options for a command of the binary, from the values of its `--profile`, `--bootstrap-server` and `--command-config`,
/// the environment and the saved profiles, with the tools' precedence. Warnings go to standard error.
pub fn client_options(
    profile: Option<&str>,
    servers: Option<&str>,
    file: Option<&Path>,
) -> std::result::Result<(BTreeMap<String, String>, Secrets), OptionsError> {
    Target::new(profile, servers, file).options()
}

/// The connection flags of a command of the binary.
#[derive(Clone, Copy)]
#[must_use]
pub struct Target<'a> {
    profile: Option<&'a str>,
    servers: Option<&'a str>,
    file: Option<&'a Path>,
    pairs: &'a [String],
    is_announced: bool,
    is_quiet: bool,
}

impl std::fmt::Debug for Target<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Target").field("profile", &self.profile).field("servers", &self.servers).finish_non_exhaustive()
    }
}

impl<'a> Target<'a> {
    /// From the values of `--profile`, `--bootstrap-server` and `--command-config`.
    pub fn new(profile: Option<&'a str>, servers: Option<&'a str>, file: Option<&'a Path>) -> Self {
        Self { profile, servers, file, pairs: &[], is_announced: false, is_quiet: false }
    }

    /// Adds the `NAME=VALUE` pairs of `-X`.
    pub fn with(self, pairs: &'a [String]) -> Self {
        Self { pairs, ..self }
    }

    /// Prints the address and its source to standard error, unless `--bootstrap-server` gives it.
    pub fn announced(self) -> Self {
        Self { is_announced: true, ..self }
    }

    /// Prints no warnings, for a command that has read the same options before.
    pub fn quiet(self) -> Self {
        Self { is_quiet: true, ..self }
    }

    /// As [`client_options`].
    pub fn options(self) -> std::result::Result<(BTreeMap<String, String>, Secrets), OptionsError> {
        let mut context = Context::new(Mode::Milena, "milena".to_owned(), || clap::Command::new("milena"));
        (context.profile, context.client_options) = (self.profile.map(str::to_owned), self.pairs.to_vec());
        context.announces_target = self.is_announced;
        context.is_quiet = self.is_quiet;
        let connection = Connection { bootstrap_server: self.servers.map(str::to_owned), command_config: self.file.map(Path::to_owned) };
        let Settings(options, secrets, _) = connection.settings(&mut context, &[]).map_err(|failure| OptionsError(failure.to_string()))?;
        Ok((options, secrets))
    }
}

impl Connection {
    pub(crate) async fn admin(&self, context: &mut Context) -> Result<Admin> {
        self.settings(context, &[])?.admin(context).await
    }

    /// The options of the file, overridden by `properties` and then by `--bootstrap-server`. Under the `milena` names, the environment
    /// and a profile complete them.
    pub(crate) fn settings(&self, context: &mut Context, properties: &[(String, String)]) -> Result<Settings> {
        self.settings_for(self.bootstrap_server.as_ref().map(|servers| (SERVERS, servers)), context, properties)
    }

    /// `address` is the option that a flag sets, and its value.
    fn settings_for(&self, address: Option<(&str, &String)>, context: &mut Context, properties: &[(String, String)]) -> Result<Settings> {
        let mut settings = Settings::default();
        if let Some(path) = &self.command_config {
            settings.0 = files::properties(context, path).map_err(|failure| Failure::Setup(failure.to_string()))?;
        }
        // Not left to the parser, which would print a value that may be a secret.
        let pairs = context.client_options.iter().map(|text| pair(text).or_else(|_| usage("-X expects NAME=VALUE")));
        let pairs = pairs.collect::<Result<Vec<_>>>()?;
        let given =
            properties.iter().chain(&pairs).map(|(name, value)| (name.clone(), context.option_value(name, value))).collect_by_insert();
        if context.mode == Mode::Milena {
            let (file, given) = (profile::with_java_address(settings.0), profile::with_java_address(given));
            let typed = address.map(|(_, address)| address.as_str()).or(profile::address(&given));
            profile::warn_of_redirection(context, "--command-config", &file, typed);
            settings.0 = profile::override_with(file, given);
        } else {
            settings.0.extend(given);
        }
        if let Some((option, address)) = address {
            settings.0.retain(|name, _| name != SERVERS && name != CONTROLLERS);
            settings.set(option, Some(address));
        }
        if context.mode == Mode::Milena {
            (settings.0, settings.2) = profile::complete(context, std::mem::take(&mut settings.0))?;
        }
        settings.1 = providers::resolve_all(&mut settings.0, &SystemHost).map_err(|error| Failure::Setup(error.to_string()))?;
        apply_jvm_flags(&mut settings.0, &SystemHost).iter().for_each(|flag| context.warn(flag.to_string()));
        if std::mem::take(&mut context.announces_target) && address.is_none() {
            let source = match &settings.2 {
                Origin::CommandLine if profile::address(&settings.0).is_none() => "the default".to_owned(),
                Origin::CommandLine => "from the client options".to_owned(),
                Origin::Environment => "from the environment".to_owned(),
                Origin::Profile(name) => format!("from profile {name}"),
            };
            context.note(format!("Cluster: {} ({source})", settings.bootstrap(context.mode)?));
        }
        Ok(settings)
    }
}

impl ControllerConnection {
    pub(crate) async fn admin(&self, context: &mut Context) -> Result<Admin> {
        self.settings(context)?.admin(context).await
    }

    pub(crate) fn settings(&self, context: &mut Context) -> Result<Settings> {
        match (&self.bootstrap_controller, &self.brokers.bootstrap_server) {
            (Some(_), Some(_)) => usage("--bootstrap-server and --bootstrap-controller cannot be used together"),
            (Some(controllers), None) => self.brokers.settings_for(Some((CONTROLLERS, controllers)), context, &[]),
            (None, _) => self.brokers.settings(context, &[]),
        }
    }
}

/// Standard error may be closed, which must not end the tool.
fn warn(warning: &str) {
    let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("warning: {warning}\n").as_bytes());
}

/// The configuration type of one of the clients.
pub(crate) trait Configurable: From<ClientConfig> {
    fn with(self, name: &str, value: &str) -> milena_client::Result<Self>;
    fn warnings(&self) -> Vec<String>;
}

macro_rules! configurable {
    ($($config:ty),*) => {$(
        impl Configurable for $config {
            fn with(self, name: &str, value: &str) -> milena_client::Result<Self> {
                self.set(name, value)
            }

            fn warnings(&self) -> Vec<String> {
                <$config>::warnings(self).to_vec()
            }
        }
    )*};
}

configurable!(ClientConfig);
configurable!(milena_client::ProducerConfig);
configurable!(milena_client::ConsumerConfig);
configurable!(milena_client::ShareConsumerConfig);

impl Settings {
    /// Exactly these options, without those of the environment and the profiles.
    pub(crate) fn of(options: BTreeMap<String, String>) -> Self {
        Self(options, Secrets::default(), Origin::default())
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Overrides an option if `value` is present.
    pub(crate) fn set(&mut self, name: &str, value: Option<impl ToString>) {
        self.0.extend(value.map(|value| (name.to_owned(), value.to_string())));
    }

    pub(crate) fn set_default(&mut self, name: &str, value: impl ToString) {
        self.0.entry(name.to_owned()).or_insert_with(|| value.to_string());
    }

    /// Reads the key stores and credentials, for connections that bypass the client.
    pub(crate) fn security(&self) -> Result<ClientSecurity> {
        ClientSecurity::load(&self.0.iter().collect(), &read_file).map_err(|error| Failure::Setup(self.1.redact(&error.to_string())))
    }

    pub(crate) async fn admin(mut self, context: &mut Context) -> Result<Admin> {
        self.set_default("client.id", "milena-admin");
        Admin::new(self.configure(context).await?).map_err(setup)
    }

    /// An admin client for the lookups of a tool whose options are meant for a consumer.
    pub(crate) fn quiet_admin(&self, mode: Mode) -> Result<Admin> {
        Admin::new(self.configure_quietly(mode)?.0).map_err(setup)
    }

    /// Builds a client's configuration, warns of unknown options, and checks that a bootstrap address is usable.
    pub(crate) async fn configure<C: Configurable>(&self, context: &mut Context) -> Result<C> {
        let (config, warnings) = self.configure_quietly::<C>(context.mode)?;
        warnings.iter().for_each(|warning| context.warn(warning));
        self.check_bootstrap(context).await?;
        Ok(config)
    }

    /// The clients retry for a minute or more, which hides a mistyped address. Under Kafka's names, a broker that is merely down is
    /// still retried, because scripts use the tools to wait for one.
    pub(crate) async fn check_bootstrap(&self, context: &mut Context) -> Result<()> {
        let Some(unreachable) = self.unreachable(context.mode).await? else { return Ok(()) };
        if context.mode == Mode::Kafka && unreachable.0.iter().any(|(_, problem)| problem.may_pass()) {
            context.warn(format!("{unreachable}; retrying"));
            return Ok(());
        }
        let (servers, file) = (self.bootstrap(context.mode)?, self.get(PROTOCOL).map_or("", |_| " --command-config FILE"));
        let advice = match &self.2 {
            Origin::CommandLine => format!("Run 'milena doctor --bootstrap-server {servers}{file}' for advice."),
            Origin::Environment => "The address comes from the environment. Run 'milena doctor' for advice.".to_owned(),
            Origin::Profile(name) => format!("The address comes from profile {name}. Run 'milena doctor --profile {name}' for advice."),
        };
        Err(Failure::Setup(format!("{unreachable}\n{advice}")))
    }

    /// Tries all bootstrap addresses at once. `None` as soon as one of them responds.
    pub(crate) async fn unreachable(&self, mode: Mode) -> Result<Option<Unreachable>> {
        let configured = self.get("request.timeout.ms").and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
        let (limit, mut attempts) = (configured.unwrap_or(CHECK_TIMEOUT), JoinSet::new());
        let security = self.security()?;
        for address in probe::addresses(self.bootstrap(mode)?) {
            let security = security.clone();
            attempts.spawn(async move { try_address(&address, &security, limit).await.map_err(|problem| (address, problem)) });
        }
        if attempts.is_empty() {
            return usage("the list of bootstrap servers is empty");
        }
        let mut problems = Vec::new();
        while let Some(attempt) = attempts.join_next().await {
            match attempt.expect("the check does not panic") {
                Ok(()) => return Ok(None),
                Err(problem) => problems.push(problem),
            }
        }
        problems.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(Some(Unreachable(problems)))
    }

    /// Builds a client's configuration and returns the warnings about it.
    pub(crate) fn configure_quietly<C: Configurable>(&self, mode: Mode) -> Result<(C, Vec<String>)> {
        let mut settings = self.clone();
        // A tool has finished with a record when it polls again, so it stores offsets as a librdkafka application would.
        settings.0.remove("enable.auto.offset.store");
        settings.0.retain(|name, _| mode == Mode::Kafka || !is_service_option(name));
        if self.get(CONTROLLERS).is_none() {
            settings.set_default(SERVERS, self.bootstrap(mode)?);
        }
        let config = settings
            .0
            .iter()
            .try_fold(C::from(ClientConfig::default().for_tool(warn)), |config, (name, value)| config.with(name, value.trim()));
        let config = config.map_err(|error| Failure::Setup(self.1.redact(&error.to_string())))?;
        let warnings = config.warnings();
        Ok((config, warnings))
    }

    /// Whether the brokers are on this machine, so that the other services probably are too.
    pub(crate) fn is_local(&self, mode: Mode) -> Result<bool> {
        let is_local = |server: &str| ["localhost:", "127.", "[::1]:"].iter().any(|start| server.trim().starts_with(start));
        Ok(self.bootstrap(mode)?.split(',').all(is_local))
    }

    /// The ID that a service at a guessed address must report. `None` if the user has named no cluster, and the default one is unusable.
    pub(crate) async fn cluster_id(&self) -> Result<Option<String>> {
        match self.unreachable(Mode::Milena).await? {
            Some(_) if profile::address(&self.0).is_none() => Ok(None),
            Some(unreachable) => Err(Failure::Setup(unreachable.to_string())),
            None => Ok(Some(self.quiet_admin(Mode::Milena)?.describe_cluster().await?.id)),
        }
    }

    pub(crate) fn bootstrap(&self, mode: Mode) -> Result<&str> {
        match (self.get(CONTROLLERS).or(self.get(SERVERS)), mode) {
            (Some(addresses), _) => Ok(addresses),
            (None, Mode::Milena) => Ok(DEFAULT_BOOTSTRAP),
            (None, Mode::Kafka) => usage("--bootstrap-server is required"),
        }
    }
}

/// Whether a client option is for the schema registry or for Connect, so that the Kafka clients must not get it.
pub fn is_service_option(name: &str) -> bool {
    crate::schemas::is_option(name) || name.starts_with(crate::commands::connectors::OPTION_PREFIX)
}

pub(crate) fn setup(error: milena_client::Error) -> Failure {
    Failure::Setup(error.to_string())
}

/// Connects to `address` and, if it is a broker, requests metadata.
async fn try_address(address: &str, security: &ClientSecurity, limit: Duration) -> std::result::Result<(), Problem> {
    let mut link = Link::open(address, security, limit).await?;
    match link.call(&MetadataRequest { topics: Some(Vec::new()), ..Default::default() }, MetadataRequest::HIGHEST).await {
        Ok(_) | Err(Problem::Unsupported(_)) => Ok(()),
        Err(problem) => Err(problem),
    }
}

/// Why each of the bootstrap addresses failed.
pub(crate) struct Unreachable(Vec<(String, Problem)>);

impl std::fmt::Display for Unreachable {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let causes = join(self.0.iter().map(|(address, problem)| format!("{address}: {problem}")), "; ");
        write!(formatter, "no bootstrap server is usable ({causes})")
    }
}
