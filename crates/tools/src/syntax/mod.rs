//! What the `milena` names add to Kafka's command lines: verbs, positional names, short flags and units.
//!
//! Invariant: the parsers of Kafka's names get none of it, so their abbreviations (`--boot`) stay unambiguous.
//! `extend` adds flags to a parser, `words` rewrites a command line for that parser, `foreign` explains the forms that have no
//! translation, `help` lists the commands, and `pages` has the help of each verb.

pub(crate) mod foreign;
pub(crate) mod help;
pub(crate) mod pages;
mod verbs;
pub(crate) mod words;

use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::commands::{console_consumer, console_producer, console_share_consumer, consumer_groups, groups, topics};

const PROFILE: &str = "profile";
const BOOTSTRAP_HELP: &str = "Brokers to connect to [default: the profile's, or localhost:9092]";
const CLIENT_OPTION: &str = "client_option";

/// Adds the flags that the tool `name` has only as a subcommand of `milena`.
pub(crate) fn extend(name: &str, command: Command) -> Command {
    let command = pages::with_examples(name, with_shared_flags(command));
    let command = if name == "consumer-groups" { consumer_groups::extend(command) } else { command };
    match name {
        "topics" => topics::extend(command),
        "consume" => console_consumer::extend(command),
        "produce" => console_producer::extend(command),
        "share-consume" => console_share_consumer::extend(command),
        "groups" => groups::extend(command)
            .override_usage("milena groups list [OPTIONS]\n       milena groups <describe|delete> GROUP... [OPTIONS]"),
        "consumer-groups" | "share-groups" | "streams-groups" => command.override_usage(format!(
            "milena {name} <list|describe|delete|reset-offsets|delete-offsets> [GROUP]... [OPTIONS]\n       \
             milena {name} <--list|--describe|--delete|--reset-offsets|--delete-offsets> [OPTIONS]"
        )),
        _ => command,
    }
}

fn with_shared_flags(command: Command) -> Command {
    let command = command.mut_subcommands(with_shared_flags).mut_args(|flag| match flag.get_long() {
        // In `reassign` and `log-dirs`, `--broker-list` takes broker IDs.
        Some("broker-list") if flag.get_all_aliases().is_none() => flag,
        Some("bootstrap-server" | "broker-list") => flag.short('b').alias("brokers").help(BOOTSTRAP_HELP),
        Some("topic") => flag.short('t'),
        Some("group") => flag.short('g').short_alias('G'),
        Some("command-property") => flag.short('X'),
        Some("output") => flag.alias("format"),
        _ => flag,
    });
    let connects = command.get_arguments().find(|flag| flag.get_id() == "command_config").map(Arg::is_global_set);
    let Some(is_global) = connects else { return command };
    let has_own = command.get_arguments().any(|flag| flag.get_short() == Some('X'));
    let option = Arg::new(CLIENT_OPTION).short('X').value_name("NAME=VALUE").action(ArgAction::Append).global(is_global);
    let command = command.next_help_heading(None).args((!has_own).then(|| option.help("A client option. May be repeated")));
    command.arg(Arg::new(PROFILE).long(PROFILE).value_name("NAME").global(is_global).help("Connect with this saved profile"))
}

/// The value of `--profile`, in the command or one of its subcommands.
pub(crate) fn profile(matches: &ArgMatches) -> Option<String> {
    let own = matches.try_get_one::<String>(PROFILE).ok().flatten().cloned();
    own.or_else(|| profile(matches.subcommand()?.1))
}

/// The values of `-X`, where it does not stand for `--command-property`.
pub(crate) fn client_options(matches: &ArgMatches) -> Vec<String> {
    match (matches.try_get_many::<String>(CLIENT_OPTION), matches.subcommand()) {
        (Ok(Some(values)), _) => values.cloned().collect(),
        (_, Some((_, inner))) => client_options(inner),
        (_, None) => Vec::new(),
    }
}

/// The values of the flags that take a point in time.
pub(crate) fn times(parser: &Command, matches: &ArgMatches) -> Vec<String> {
    let flags = parser.get_arguments().filter(|flag| flag.get_value_names().is_some_and(|names| names.iter().any(|name| name == "TIME")));
    let values = flags.filter_map(|flag| matches.try_get_raw(flag.get_id().as_str()).ok().flatten()).flatten();
    values.map(|value| value.to_string_lossy().into_owned()).collect()
}

/// Whether the command line of the tool `name` deletes something, or changes it in a way that cannot be undone.
pub(crate) fn destroys(name: &str, matches: &ArgMatches) -> bool {
    const FLAGS: [&str; 4] = ["delete", "delete_offsets", "remove", "execute"];
    const COMMANDS: [&str; 13] = [
        "abort",
        "delete",
        "delete-records",
        "disable",
        "downgrade",
        "elect",
        "fence",
        "forceTerminateTransaction",
        "purge",
        "remove-controller",
        "streams-reset",
        "trim-prefix",
        "unregister",
    ];
    COMMANDS.contains(&name)
        || FLAGS.iter().any(|flag| matches!(matches.try_get_one::<bool>(flag), Ok(Some(true))))
        || matches.subcommand().is_some_and(|(name, inner)| destroys(name, inner))
}
