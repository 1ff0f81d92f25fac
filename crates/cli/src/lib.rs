//! The commands of the one binary: `milena server`, and Kafka's tools (`milena_tools`) by subcommand or by program name.
//!
//! Each command has a module that parses its arguments, calls the crate that does the work, and prints the result.
//! Exit codes: 0 success, 1 failure (the reason is on standard error), 2 a wrong command line. `systemd` adds 78.
//!
//! They are a library so that Cargo compiles them beside the broker, and so that a program can add its own connectors.

use std::ops::ControlFlow;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

#[macro_use]
mod output;

mod add_scram;
mod cluster;
mod configuration;
mod connect;
mod console;
mod deployment;
mod dev;
mod embedded;
mod http_proxy;
mod journal;
mod log_queue;
mod logging;
mod recover_quorum;
mod registry;
mod server;
#[cfg(any(feature = "console", feature = "http-proxy", feature = "registry"))]
mod service;
mod service_options;
mod startup_topics;
mod storage;
mod systemd;

const _: () = assert!(!milena_engine::planted::COMPILED_IN, "build milena without the feature `planted`: it is for the simulator alone");

/// Such as `0.5.0 (64df2ad4c0de)`. See build.rs.
const VERSION: &str = env!("VERSION_AND_COMMIT");

/// A distributed streaming platform that speaks the Apache Kafka protocol.
#[derive(Debug, Parser)]
#[command(name = "milena", version = VERSION, propagate_version = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Server(server::Arguments),
    Dev(dev::Arguments),
    Storage(storage::Arguments),
    Cluster(cluster::Arguments),
    Console(console::Arguments),
    Registry(registry::Arguments),
    HttpProxy(http_proxy::Arguments),
    ConnectStandalone(connect::Standalone),
    ConnectDistributed(connect::Distributed),
    ConnectMirrorMaker(connect::Mirror),
    Table(connect::table::Arguments),
    Copy(connect::copy::Arguments),
    /// Check whether the node in this container is serving.
    Healthcheck,
}

/// Runs the command that the process's arguments name, and returns the process's exit code. Call it first in `main`.
pub fn run() -> ExitCode {
    run_command(connect::Workers::default())
}

/// As [`run`], but `connect-standalone` and `connect-distributed` have `plugins` instead of the built-in ones.
#[cfg(feature = "connect")]
pub fn run_with(plugins: milena_connect::Plugins) -> ExitCode {
    run_command(connect::Workers { plugins: Some(plugins) })
}

fn run_command(workers: connect::Workers) -> ExitCode {
    // First, before the heap grows. A failure only costs memory.
    let _ = milena_os::process::disable_transparent_huge_pages();
    #[cfg(feature = "tiering")]
    milena_os::store::install(milena_tier_store::open);
    let builtin = match milena_tools::dispatch(std::env::args_os().collect(), Arguments::command) {
        ControlFlow::Break(code) => return code,
        ControlFlow::Continue(builtin) => builtin,
    };
    let done = match Arguments::parse_from(&builtin.words).command {
        Command::Server(arguments) => server::run(&arguments),
        Command::Dev(arguments) => dev::run(&arguments),
        Command::Storage(arguments) => storage::run(&arguments),
        Command::Cluster(arguments) => cluster::run(&arguments),
        Command::Console(arguments) => console::run(&arguments),
        Command::Registry(arguments) => registry::run(&arguments),
        Command::HttpProxy(arguments) => http_proxy::run(&arguments),
        Command::ConnectStandalone(arguments) => workers.standalone(&arguments),
        Command::ConnectDistributed(arguments) => workers.distributed(&arguments),
        Command::ConnectMirrorMaker(arguments) => connect::mirror(&arguments),
        Command::Table(arguments) => connect::table::run(&arguments),
        Command::Copy(arguments) => connect::copy::run(&arguments),
        Command::Healthcheck => deployment::healthcheck::run(),
    };
    match done {
        Ok(()) => {
            log_queue::QUEUE.settle();
            output::error().map_or(ExitCode::SUCCESS, |error| builtin.report_output_error(error))
        }
        Err(error) if error.is::<Told>() => ExitCode::FAILURE,
        Err(error) if error.is::<Unchecked>() => ExitCode::from(3),
        Err(error) => {
            log_queue::QUEUE.tell_end(&told(&error));
            systemd::exit_code(&error)
        }
    }
}

/// The error of a command or flag that this build omits.
#[cfg(not(all(feature = "console", feature = "http-proxy", feature = "iceberg", feature = "mirror", feature = "registry")))]
fn missing_feature(feature: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "this build lacks the Cargo feature `{feature}`; build milena with `--features {feature}`, or with its default features"
    )
}

/// A failure of which standard output has told already.
#[derive(Debug, thiserror::Error)]
#[error("")]
struct Told;

/// Nothing is known to be wrong, but standard output lists something that the command could not check.
#[derive(Debug, thiserror::Error)]
#[error("")]
struct Unchecked;

/// The chain of reasons, each once: many an error already tells its own cause.
fn told(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for reason in error.chain().map(ToString::to_string) {
        if !text.contains(&reason) {
            text.push_str(if text.is_empty() { "" } else { ": " });
            text.push_str(&reason);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn a_reason_is_told_once() {
        let cause = anyhow::anyhow!("port taken").context("listening: port taken").context("cannot start");
        assert_eq!(told(&cause), "cannot start: listening: port taken");
    }
}
