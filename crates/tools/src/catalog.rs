//! The list of tools.

use std::pin::Pin;
use std::sync::OnceLock;

use clap::{ArgMatches, Command, CommandFactory, FromArgMatches};

use crate::context::Context;
use crate::failure::{Failure, Report, Result};
use crate::{commands, syntax};

/// Kafka's scripts that the binary's own `server` and `storage` commands implement.
pub(crate) const SERVER_START: &str = "kafka-server-start";
pub(crate) const STORAGE: &str = "kafka-storage";
/// Kafka's scripts that are subcommands of the binary under the same names.
pub(crate) const CONNECT: [&str; 3] = ["connect-standalone", "connect-distributed", "connect-mirror-maker"];

type Running<'a> = Pin<Box<dyn Future<Output = Result<()>> + 'a>>;

/// What `--help` does in one of Kafka's tools.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Help {
    /// It prints to standard error and exits with 1.
    Fails,
    Succeeds,
}

pub(crate) struct Tool {
    /// The subcommand of `milena`.
    pub(crate) name: &'static str,
    /// `None` for a tool that Kafka does not have.
    pub(crate) kafka_name: Option<&'static str>,
    pub(crate) help: Help,
    pub(crate) report: Report,
    pub(crate) command: fn() -> Command,
    pub(crate) run: for<'a> fn(&'a ArgMatches, &'a mut Context) -> Running<'a>,
}

macro_rules! tool {
    ($module:ident, $name:literal, $kafka_name:expr, $help:ident) => {
        tool!($module, $name, $kafka_name, $help, Report::Stderr)
    };
    ($module:ident, $name:literal, $kafka_name:expr, $help:ident, $report:expr) => {
        Tool {
            name: $name,
            kafka_name: $kafka_name,
            help: Help::$help,
            report: $report,
            command: commands::$module::Arguments::command,
            run: |matches, context| {
                Box::pin(async move {
                    let arguments =
                        commands::$module::Arguments::from_arg_matches(matches).map_err(|error| Failure::Usage(error.to_string()))?;
                    commands::$module::run(arguments, context).await
                })
            },
        }
    };
}

const fn stdout(prefix: &'static str, exit_code: u8) -> Report {
    Report::Stdout { prefix, exit_code }
}

#[rustfmt::skip]
pub(crate) const TOOLS: &[Tool] = &[
    tool!(server_stop, "server-stop", Some("kafka-server-stop"), Succeeds),
    tool!(topics, "topics", Some("kafka-topics"), Fails, stdout("Error while executing topic command : ", 1)),
    tool!(console_producer, "produce", Some("kafka-console-producer"), Fails),
    tool!(console_consumer, "consume", Some("kafka-console-consumer"), Fails),
    tool!(console_share_consumer, "share-consume", Some("kafka-console-share-consumer"), Fails),
    tool!(share_groups, "share-groups", Some("kafka-share-groups"), Fails, stdout("\nError: Executing share group command failed due to ", 0)),
    tool!(dead_letters, "dead-letters", None, Succeeds),
    tool!(deleted_topics, "deleted-topics", None, Succeeds),
    tool!(apply, "apply", None, Succeeds),
    tool!(audit, "audit", None, Succeeds),
    tool!(consumer_groups, "consumer-groups", Some("kafka-consumer-groups"), Fails, stdout("\nError: ", 0)),
    tool!(groups, "groups", Some("kafka-groups"), Fails, stdout("Error while executing groups command : ", 1)),
    tool!(streams_groups, "streams-groups", Some("kafka-streams-groups"), Fails, stdout("\nError: Executing streams group command failed due to ", 1)),
    tool!(streams_reset, "streams-reset", Some("kafka-streams-application-reset"), Fails),
    tool!(transactions, "transactions", Some("kafka-transactions"), Succeeds),
    tool!(configs, "configs", Some("kafka-configs"), Fails),
    tool!(acls, "acls", Some("kafka-acls"), Fails, stdout("Error while executing ACL command: ", 1)),
    tool!(delegation_tokens, "tokens", Some("kafka-delegation-tokens"), Fails),
    tool!(get_offsets, "offsets", Some("kafka-get-offsets"), Fails),
    tool!(delete_records, "delete-records", Some("kafka-delete-records"), Fails),
    tool!(trim_prefix, "trim-prefix", None, Succeeds),
    #[cfg(feature = "schemas")]
    tool!(schemas, "schemas", None, Succeeds),
    tool!(connectors, "connectors", None, Succeeds),
    tool!(user, "user", None, Succeeds),
    tool!(reassign, "reassign", Some("kafka-reassign-partitions"), Fails, stdout("Error: ", 1)),
    tool!(leader_election, "elect", Some("kafka-leader-election"), Fails),
    tool!(log_dirs, "log-dirs", Some("kafka-log-dirs"), Fails),
    tool!(cluster, "cluster", Some("kafka-cluster"), Succeeds),
    tool!(link, "link", None, Succeeds),
    tool!(metadata_quorum, "quorum", Some("kafka-metadata-quorum"), Succeeds),
    tool!(features, "features", Some("kafka-features"), Succeeds),
    tool!(api_versions, "api-versions", Some("kafka-broker-api-versions"), Fails),
    tool!(client_metrics, "client-metrics", Some("kafka-client-metrics"), Fails, stdout("Error while executing client metrics command : ", 1)),
    tool!(dump_log, "dump-log", Some("kafka-dump-log"), Fails),
    tool!(producer_perf, "producer-perf", Some("kafka-producer-perf-test"), Succeeds),
    tool!(consumer_perf, "consumer-perf", Some("kafka-consumer-perf-test"), Fails),
    tool!(share_consumer_perf, "share-consumer-perf", Some("kafka-share-consumer-perf-test"), Fails),
    tool!(e2e_latency, "latency", Some("kafka-e2e-latency"), Fails),
    tool!(verifiable_producer, "verifiable-producer", Some("kafka-verifiable-producer"), Succeeds),
    tool!(verifiable_consumer, "verifiable-consumer", Some("kafka-verifiable-consumer"), Succeeds),
    tool!(replica_verification, "replica-verification", Some("kafka-replica-verification"), Fails),
    tool!(clients, "clients", None, Succeeds),
    tool!(doctor, "doctor", None, Succeeds),
    tool!(profile, "profile", None, Succeeds),
    tool!(install_links, "install-links", None, Succeeds),
    tool!(completions, "completions", None, Succeeds),
];

impl Tool {
    /// Kafka's name without its prefix, if that is not the subcommand itself.
    pub(crate) fn alias(&self) -> Option<&'static str> {
        self.kafka_name?.strip_prefix("kafka-").filter(|alias| *alias != self.name)
    }

    /// The parser of this tool as a subcommand of `milena`.
    pub(crate) fn milena_parser(&self) -> Command {
        syntax::extend(self.name, self.parser(self.name))
    }

    /// The parser of the flags that this tool has under every name.
    pub(crate) fn parser(&self, name: &'static str) -> Command {
        let command = (self.command)().name(name).version(env!("CARGO_PKG_VERSION")).max_term_width(120);
        command.mut_args(|option| {
            let takes_values = option.get_action().takes_values() && option.get_num_args().is_none_or(|count| count.takes_values());
            option.allow_negative_numbers(takes_values)
        })
    }
}

/// Every name that `install-links` creates.
pub(crate) fn kafka_names() -> impl Iterator<Item = &'static str> {
    [SERVER_START, STORAGE].into_iter().chain(CONNECT).chain(TOOLS.iter().filter_map(|tool| tool.kafka_name))
}

/// The binary's own commands together with the tools, for help and completions. A tool that has the name of a command (`cluster`)
/// adds its subcommands to it.
pub(crate) fn with_tools(builtin: Command) -> Command {
    let version = version_of(&builtin);
    let root = TOOLS.iter().fold(builtin, |root, tool| {
        let parser = tool.milena_parser().version(version);
        match root.find_subcommand(tool.name) {
            Some(_) => root.mut_subcommand(tool.name, |shared| shared.subcommands(parser.get_subcommands().cloned())),
            None => root.subcommand(parser.aliases(tool.alias())),
        }
    });
    syntax::help::everyday(root)
}

/// The binary's version, which names its commit.
pub(crate) fn version_of(builtin: &Command) -> &'static str {
    static VERSION: OnceLock<String> = OnceLock::new();
    VERSION.get_or_init(|| builtin.get_version().unwrap_or(env!("CARGO_PKG_VERSION")).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_parser_is_consistent() {
        with_tools(Command::new("milena")).debug_assert();
        TOOLS.iter().for_each(|tool| tool.parser(tool.name).debug_assert());
    }
}
