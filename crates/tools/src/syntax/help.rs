//! The top-level help, which lists the everyday commands, or with `--help-all` all of them by subject.

use clap::Command;

#[rustfmt::skip]
const GROUPS: &[(&str, &[(&str, &str)])] = &[
    ("Run", &[
        ("server", "Start a broker"),
        ("dev", "Run a disposable broker for development and tests"),
        ("server-stop", "Stop the brokers on this machine"),
        ("cluster", "Start or stop a local cluster; inspect, rebalance or restart any cluster"),
        ("console", "Serve the web console"),
        ("registry", "Serve a schema registry"),
        ("http-proxy", "Serve an API that produces and consumes over HTTP"),
        ("healthcheck", "Check whether the node in this container is serving"),
        ("storage", "Format and inspect data directories"),
    ]),
    ("Topics and records", &[
        ("topics", "List, describe, create, alter and delete topics"),
        ("apply", "Make topics, users, ACLs, quotas and schemas match files"),
        ("deleted-topics", "List, undelete and purge deleted topics"),
        ("produce", "Send lines of standard input as records"),
        ("consume", "Print the records of a topic"),
        ("share-consume", "Print and acknowledge records as a member of a share group"),
        #[cfg(feature = "schemas")]
        ("schemas", "Register, inspect, delete and import schemas"),
        ("offsets", "Look up offsets by position or time"),
        ("delete-records", "Delete the records before an offset"),
        ("trim-prefix", "Delete the first records of a topic"),
        ("transactions", "Inspect transactions, and end those that block readers"),
    ]),
    ("Groups", &[
        ("groups", "List groups, show their lag, and move their offsets"),
        ("consumer-groups", "Show the lag of consumer groups; reset or delete their offsets"),
        ("share-groups", "Show the lag of share groups; reset or delete their offsets"),
        ("dead-letters", "List and replay dead letters"),
        ("streams-groups", "Show the lag and tasks of streams groups; reset or delete them"),
        ("streams-reset", "Reset a streams application"),
    ]),
    ("Configuration and security", &[
        ("configs", "Describe and change dynamic options, quotas and SCRAM credentials"),
        ("user", "Create, list and delete SCRAM users"),
        ("acls", "Add, remove and list ACLs"),
        ("tokens", "Manage delegation tokens"),
        ("audit", "Search the audit log"),
        ("features", "Describe and change feature levels"),
        ("client-metrics", "Manage client metrics subscriptions"),
    ]),
    ("Replicas and diagnosis", &[
        ("doctor", "Find out why clients cannot connect, or what is wrong with the cluster"),
        ("clients", "List who uses the cluster or a topic, the busiest first"),
        ("quorum", "Describe the metadata quorum, or change its voters"),
        ("reassign", "Move replicas between brokers and log directories"),
        ("elect", "Elect partition leaders"),
        ("log-dirs", "Print partition sizes by log directory"),
        ("api-versions", "Print the API versions of each broker"),
        ("dump-log", "Print and check segments, indexes and snapshots"),
        ("replica-verification", "Compare the replicas of partitions"),
    ]),
    ("Migration, Connect and mirroring", &[
        ("link", "Copy a running cluster with the same offsets, and take over from it"),
        ("connectors", "List, create, inspect, pause, restart and delete connectors"),
        ("connect-standalone", "Run connectors in one process"),
        ("connect-distributed", "Run a worker of a Connect cluster"),
        ("connect-mirror-maker", "Mirror topics and group offsets between clusters"),
        ("table", "Keep an Iceberg table current with a topic"),
        ("copy", "Keep a copy of a PostgreSQL or MySQL database current"),
    ]),
    ("Benchmarks and tests", &[
        ("producer-perf", "Measure producer throughput and latency"),
        ("consumer-perf", "Measure consumer throughput"),
        ("share-consumer-perf", "Measure the throughput of a share group"),
        ("latency", "Measure end-to-end latency"),
        ("verifiable-producer", "Produce, and print JSON events for system tests"),
        ("verifiable-consumer", "Consume, and print JSON events for system tests"),
    ]),
    ("Command line", &[
        ("profile", "Save the addresses and credentials of clusters"),
        ("completions", "Print a shell completion script"),
        ("install-links", "Create kafka-topics.sh and Kafka's other script names"),
    ]),
];

/// The commands of `milena --help`, which must fit on one screen.
#[rustfmt::skip]
const EVERYDAY: [(&str, &[&str]); 4] = [
    ("Run a cluster", &["server", "dev", "cluster", "console"]),
    ("Work with topics and records", &["topics", "apply", "produce", "consume", "groups", "schemas"]),
    ("Move data between systems", &["connectors", "table", "copy", "link"]),
    ("Configure and diagnose", &["configs", "user", "acls", "doctor", "profile", "completions"]),
];
const EXAMPLES: &str = "Examples:\n  milena server\n  milena topics create orders -p 3\n  echo hello | milena produce orders\n  \
    milena consume orders --to-end\n\nRun 'milena COMMAND --help' for the options of a command";

/// Replaces the list of commands in the help of `root` with the everyday ones.
pub(crate) fn everyday(root: Command) -> Command {
    let summary = |wanted: &str| GROUPS.iter().flat_map(|(_, commands)| *commands).find(|(name, _)| *name == wanted);
    let mut rows = String::new();
    for (heading, names) in EVERYDAY {
        rows += &format!("{heading}:\n");
        rows.extend(names.iter().copied().filter_map(summary).map(|(name, summary)| format!("  {name:13}{summary}\n")));
    }
    let more = "and 'milena --help-all' for all commands";
    root.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{rows}\nOptions:\n{{options}}\n\n{EXAMPLES}, {more}.\n"))
}

/// Replaces the flat list of commands in the help of `root`. A command without a group is listed last.
pub(crate) fn grouped(root: Command) -> Command {
    let row = |name: &str, summary: &str| format!("  {name:22}{summary}\n");
    let mut text = String::new();
    for (heading, commands) in GROUPS {
        text += &format!("{heading}:\n{}\n", commands.iter().map(|(name, summary)| row(name, summary)).collect::<String>());
    }
    let is_listed = |name: &str| GROUPS.iter().flat_map(|(_, commands)| *commands).any(|(listed, _)| *listed == name);
    let others = root.get_subcommands().filter(|command| !is_listed(command.get_name()) && !command.is_hide_set());
    let others: String = others.map(|it| row(it.get_name(), &it.get_about().map(ToString::to_string).unwrap_or_default())).collect();
    if !others.is_empty() {
        text += &format!("Other commands:\n{others}\n");
    }
    root.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{text}Options:\n{{options}}\n\n{EXAMPLES}.\n"))
}
