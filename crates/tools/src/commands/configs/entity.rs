//! The options of `configs` that choose an entity. They are parsed by hand because their order pairs types with names.

use std::net::IpAddr;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};
use milena_client::admin::ConfigResourceType;

use crate::failure::{Result, usage};
use crate::probe;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Topics,
    Users,
    Clients,
    Brokers,
    BrokerLoggers,
    Ips,
    ClientMetrics,
    Groups,
}

/// Each kind with its shorthand for a name, its shorthand for the default, and a description.
const SHORTHANDS: [(Kind, &str, Option<&str>, &str); 8] = [
    (Kind::Topics, "topic", None, "The options of this topic"),
    (Kind::Brokers, "broker", Some("broker-defaults"), "The options of the broker with this id"),
    (Kind::BrokerLoggers, "broker-logger", None, "The log levels of the broker with this id"),
    (Kind::Groups, "group", None, "The options of this group"),
    (Kind::ClientMetrics, "client-metrics", None, "The options of this client metrics subscription"),
    (Kind::Users, "user", Some("user-defaults"), "The quotas of this user"),
    (Kind::Clients, "client", Some("client-defaults"), "The quotas of this client id"),
    (Kind::Ips, "ip", Some("ip-defaults"), "The connection quota of this address"),
];

impl Kind {
    /// The value of `--entity-type`.
    pub(super) fn plural(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Users => "users",
            Self::Clients => "clients",
            Self::Brokers => "brokers",
            Self::BrokerLoggers => "broker-loggers",
            Self::Ips => "ips",
            Self::ClientMetrics => "client-metrics",
            Self::Groups => "groups",
        }
    }

    pub(super) fn singular(self) -> &'static str {
        self.plural().trim_end_matches('s')
    }

    /// `None` for the kinds that have quotas.
    pub(super) fn resource_type(self) -> Option<ConfigResourceType> {
        match self {
            Self::Topics => Some(ConfigResourceType::Topic),
            Self::Brokers => Some(ConfigResourceType::Broker),
            Self::BrokerLoggers => Some(ConfigResourceType::BrokerLogger),
            Self::ClientMetrics => Some(ConfigResourceType::ClientMetrics),
            Self::Groups => Some(ConfigResourceType::Group),
            Self::Users | Self::Clients | Self::Ips => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Name {
    Exact(String),
    Default,
    Any,
}

impl Name {
    pub(super) fn text(&self) -> &str {
        if let Self::Exact(name) = self { name } else { "" }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Entity {
    pub(super) kind: Kind,
    pub(super) name: Name,
}

#[derive(Debug)]
pub(super) struct Entities {
    shorthands: Vec<Entity>,
    kinds: Vec<Kind>,
    /// In the order of the command line.
    names: Vec<Name>,
}

impl Entities {
    /// One entity, or a user and a client.
    pub(super) async fn resolve(&self, altering: bool) -> Result<Vec<Entity>> {
        if !self.shorthands.is_empty() && (!self.kinds.is_empty() || !self.names.is_empty()) {
            return usage("use either --entity-type and --entity-name or shorthands such as --topic, not both");
        }
        if self.names.len() > self.kinds.len() {
            return usage("each --entity-name and --entity-default needs an --entity-type");
        }
        let names = self.names.iter().cloned().chain(std::iter::repeat(Name::Any));
        let mut entities: Vec<Entity> = self.kinds.iter().zip(names).map(|(kind, name)| Entity { kind: *kind, name }).collect();
        entities.extend(self.shorthands.iter().cloned());
        match entities.iter().map(|entity| entity.kind).collect::<Vec<_>>()[..] {
            [] => return usage("an entity is required, such as --topic NAME or --entity-type topics"),
            [_] | [Kind::Users, Kind::Clients] | [Kind::Clients, Kind::Users] => {}
            _ => return usage("the only entities that can be combined are one user and one client"),
        }
        for entity in &entities {
            check(entity, altering).await?;
        }
        Ok(entities)
    }
}

async fn check(Entity { kind, name }: &Entity, altering: bool) -> Result<()> {
    let resolves = async |host: &str| probe::resolve(&probe::address(host, 0), Duration::from_secs(10)).await.is_ok();
    match (kind, name) {
        (_, Name::Any) if altering => usage(format!("--alter requires --entity-name or --entity-default for {}", kind.plural())),
        (Kind::BrokerLoggers, Name::Any) => usage("broker-loggers requires --entity-name"),
        (Kind::Topics | Kind::BrokerLoggers | Kind::ClientMetrics | Kind::Groups, Name::Default) => {
            usage(format!("{} have no default entity", kind.plural()))
        }
        (_, Name::Exact(name)) if name.is_empty() => usage("the entity name is empty; use --entity-default for the default"),
        (Kind::Brokers | Kind::BrokerLoggers, Name::Exact(id)) if id.parse::<i32>().is_err() => usage(format!("'{id}' is not a broker id")),
        (Kind::Ips, Name::Exact(host)) if host.parse::<IpAddr>().is_err() && !resolves(host).await => {
            usage(format!("'{host}' is neither an IP address nor a host name that resolves"))
        }
        _ => Ok(()),
    }
}

impl clap::Args for Entities {
    fn augment_args(command: Command) -> Command {
        let option = |name: &'static str| Arg::new(name).long(name).help_heading("Entities");
        let repeated = |name: &'static str| option(name).action(ArgAction::Append);
        let command = command.args([
            repeated("entity-type")
                .value_name("TYPE")
                .value_parser(SHORTHANDS.map(|(kind, ..)| kind.plural()))
                .help("The type of the entity"),
            repeated("entity-name").value_name("NAME").help("The name of the entity; without one, --describe prints all of the type"),
            repeated("entity-default").num_args(0).default_missing_value("").help("The default entity of brokers, users, clients or ips"),
        ]);
        SHORTHANDS.iter().fold(command, |command, (kind, named, default, help)| {
            let default =
                default.map(|name| option(name).action(ArgAction::SetTrue).help(format!("The defaults of all {}", kind.plural())));
            command.arg(option(named).value_name("NAME").help(help)).args(default)
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Entities {
    fn from_arg_matches(matches: &ArgMatches) -> std::result::Result<Self, clap::Error> {
        let values = |id| matches.get_many::<String>(id).into_iter().flatten();
        let positions = |id| matches.indices_of(id).into_iter().flatten();
        let mut names: Vec<(usize, Name)> = positions("entity-name").zip(values("entity-name").cloned().map(Name::Exact)).collect();
        names.extend(positions("entity-default").map(|position| (position, Name::Default)));
        names.sort_by_key(|(position, _)| *position);
        let kinds = values("entity-type").filter_map(|text| SHORTHANDS.iter().map(|(kind, ..)| *kind).find(|kind| kind.plural() == text));
        let mut shorthands = Vec::new();
        for (kind, named, default, _) in SHORTHANDS {
            shorthands.extend(values(named).map(|name| Entity { kind, name: Name::Exact(name.clone()) }));
            shorthands.extend(default.filter(|flag| matches.get_flag(flag)).map(|_| Entity { kind, name: Name::Default }));
        }
        Ok(Self { shorthands, kinds: kinds.collect(), names: names.into_iter().map(|(_, name)| name).collect() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> std::result::Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}
