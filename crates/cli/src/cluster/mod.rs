//! `milena cluster`: runs a local cluster, and inspects or rebalances any cluster through its admin APIs.
//!
//! Reading order: `local`, `up`, `detach` and `down`; then `snapshot` (what the cluster looks like), `status`, `rebalance` and `moves`.
//! `status` and `can_stop` print the `findings` of `milena_admin::health`.
//! `storage`, `scrub`, `accept_loss`, `restore_stray`, `tier` and `restore` work only with Milena brokers. The last two share `store`.
//! `restart` and `maintenance` poll the health model through `waiting`, and share `leadership`.

mod accept_loss;
mod balancer;
mod can_stop;
mod detach;
mod down;
mod findings;
mod leadership;
pub(crate) mod local;
mod maintenance;
mod moves;
mod obstacles;
mod permissions;
mod rebalance;
mod registries;
mod replace_voter;
mod restart;
mod restore;
mod restore_stray;
mod scrub;
mod snapshot;
mod status;
mod storage;
mod store;
mod throttle;
mod tier;
mod up;
mod waiting;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Subcommand;
use milena_client::ClientConfig;
use milena_client::admin::Admin;
use milena_engine::balance as plan;
use milena_tools::Target;

use crate::configuration::redacted;

const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

/// Run a local cluster, or inspect, repair and rebalance a running one.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Up(up::Arguments),
    Down(down::Arguments),
    Status(status::Arguments),
    CanStop(can_stop::Arguments),
    Scrub(scrub::Arguments),
    AcceptLoss(accept_loss::Arguments),
    RestoreStray(restore_stray::Arguments),
    Tier(tier::Arguments),
    Restore(restore::Arguments),
    Balancer(balancer::Arguments),
    Rebalance(rebalance::RebalanceArguments),
    Decommission(rebalance::DecommissionArguments),
    RollingRestart(restart::Arguments),
    Maintenance(maintenance::Arguments),
    ReplaceVoter(replace_voter::Arguments),
}

#[derive(Debug, clap::Args)]
struct Connection {
    /// Brokers to connect to [default: MILENA_BOOTSTRAP_SERVER, the selected profile or 127.0.0.1:9092]
    #[arg(short, long, alias = "brokers", value_name = "HOST:PORT,...")]
    bootstrap_server: Option<String>,
    /// Connect with this saved profile.
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Properties for the admin client, such as default.api.timeout.ms.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// A client option. May be repeated.
    #[arg(short = 'X', value_name = "NAME=VALUE")]
    client_option: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    dispatch(arguments).map_err(|error| permissions::explain(error, &arguments.command))
}

fn dispatch(arguments: &Arguments) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    match &arguments.command {
        Command::Up(arguments) => runtime.block_on(up::run(arguments)),
        Command::Down(arguments) => runtime.block_on(async { down::run(arguments) }),
        Command::Status(arguments) => runtime.block_on(status::run(arguments)),
        Command::CanStop(arguments) => runtime.block_on(can_stop::run(arguments)),
        Command::Scrub(arguments) => runtime.block_on(scrub::run(arguments)),
        Command::AcceptLoss(arguments) => runtime.block_on(accept_loss::run(arguments)),
        Command::RestoreStray(arguments) => runtime.block_on(restore_stray::run(arguments)),
        Command::Tier(arguments) => runtime.block_on(tier::run(arguments)),
        Command::Restore(arguments) => runtime.block_on(restore::run(arguments)),
        Command::Balancer(arguments) => runtime.block_on(balancer::run(arguments)),
        Command::Rebalance(arguments) => runtime.block_on(rebalance::rebalance(arguments)),
        Command::Decommission(arguments) => runtime.block_on(rebalance::decommission(arguments)),
        Command::RollingRestart(arguments) => runtime.block_on(restart::run(arguments)),
        Command::Maintenance(arguments) => runtime.block_on(maintenance::run(arguments)),
        Command::ReplaceVoter(arguments) => runtime.block_on(replace_voter::run(arguments)),
    }
}

impl Connection {
    /// `timeout` limits each call, unless the command configuration sets another limit.
    fn admin(&self, timeout: Duration) -> anyhow::Result<Admin> {
        self.connect(timeout, self.target())
    }

    /// For a command that destroys something. It names the cluster, unless the command line does.
    fn announced_admin(&self, timeout: Duration) -> anyhow::Result<Admin> {
        self.connect(timeout, self.target().announced())
    }

    /// The client options that name a schema registry and its login.
    fn registry_options(&self) -> anyhow::Result<Vec<(String, String)>> {
        Ok(self.target().quiet().options()?.0.into_iter().filter(|(name, _)| milena_tools::is_registry_option(name)).collect())
    }

    fn target(&self) -> Target<'_> {
        Target::new(self.profile.as_deref(), self.bootstrap_server.as_deref(), self.command_config.as_deref()).with(&self.client_option)
    }

    fn connect(&self, timeout: Duration, target: Target<'_>) -> anyhow::Result<Admin> {
        Ok(self.connect_with_config(timeout, target)?.0)
    }

    /// Also returns the configuration, for a producer or a consumer.
    fn connect_with_config(&self, timeout: Duration, target: Target<'_>) -> anyhow::Result<(Admin, ClientConfig)> {
        let mut config = ClientConfig::new("").client_id("milena-cluster").api_timeout(timeout).request_timeout(timeout / 2);
        config = config.for_tool(|warning| eprintln!("warning: {warning}"));
        let (mut properties, secrets) = target.options()?;
        if !properties.contains_key("bootstrap.controllers") {
            properties.entry("bootstrap.servers".to_owned()).or_insert_with(|| DEFAULT_BOOTSTRAP.to_owned());
        }
        properties.retain(|name, _| !milena_tools::is_service_option(name));
        for (name, value) in properties {
            config = config.set(&name, value).map_err(|error| redacted(&error.into(), &secrets))?;
        }
        config.warnings().iter().for_each(|warning| eprintln!("milena: {warning}"));
        Ok((Admin::new(config.clone()).map_err(|error| redacted(&error.into(), &secrets))?, config))
    }
}

/// Such as "1 partition" or "2 partitions".
fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn join(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}
