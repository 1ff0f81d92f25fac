//! `milena configs`, `kafka-configs`.

mod entity;
mod quotas;
mod scram;

use std::collections::BTreeMap;
use std::path::PathBuf;

use milena_client::admin::{Admin, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource};
use milena_config::secret::is_secret;
use milena_operations::changes::options::Alter;
use milena_support::CollectByInsert;
use serde_json::{Value, json};

use self::entity::{Entities, Entity, Kind, Name};
use crate::arguments::{ActionTable, Actions, Output, join};
use crate::connect::ControllerConnection;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected, usage};
use crate::files;
use crate::plans;

const ACTIONS: ActionTable = &[("describe", &["all", "output"]), ("alter", &["add_config", "add_config_file", "delete_config"])];

/// The new value of each option; `None` deletes it.
type Changes = BTreeMap<String, Option<String>>;

/// Describe or change the dynamic options of topics, brokers and groups, client quotas and SCRAM credentials.
#[derive(Debug, clap::Parser)]
#[command(actions(ACTIONS))]
pub(crate) struct Arguments {
    /// Print the options that are set for the entity.
    #[arg(long)]
    describe: bool,
    /// Set or delete options of the entity.
    #[arg(long)]
    alter: bool,
    #[command(flatten)]
    connection: ControllerConnection,
    /// Also print inherited and default values.
    #[arg(long)]
    all: bool,
    /// Options to set. Enclose a value with commas in brackets: retention.ms=1000,cleanup.policy=[compact,delete].
    #[arg(long, value_name = "NAME=VALUE,...", conflicts_with = "add_config_file")]
    add_config: Vec<String>,
    /// A properties file with options to set.
    #[arg(long, value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Options to delete.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    delete_config: Vec<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    entities: Entities,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let entities = arguments.entities.resolve(arguments.alter).await?;
    let changes = if arguments.alter { changes(&arguments, context)? } else { Changes::new() };
    let admin = arguments.connection.admin(context).await?;
    let entity = &entities[0];
    if arguments.describe {
        return match entity.kind.resource_type() {
            Some(kind) => describe(&arguments, &admin, entity, kind, context).await,
            None => quotas::describe(&admin, &entities, &arguments.output, context).await,
        };
    }
    match entity.kind.resource_type() {
        Some(kind) => {
            let resource = ConfigResource::new(kind, entity.name.text());
            plans::run(&admin, Alter { resource, values: changes, seen: Changes::new() }, context).await?;
        }
        None if changes.keys().any(|name| scram::is_credential(name)) => scram::alter(&admin, &entities, &changes).await?,
        None => quotas::alter(&admin, &entities, &changes, context).await?,
    }
    match &entity.name {
        Name::Exact(name) => outln!(context, "Completed updating config for {} {name}.", entity.kind.singular()),
        Name::Default | Name::Any => outln!(context, "Completed updating default config for {} in the cluster.", entity.kind.plural()),
    }
    Ok(())
}

fn changes(arguments: &Arguments, context: &mut Context) -> Result<Changes> {
    let mut added = arguments.add_config_file.as_deref().map(|path| files::properties(context, path)).transpose()?.unwrap_or_default();
    for text in &arguments.add_config {
        added.extend(assignments(text)?);
    }
    let mut changes: Changes =
        added.iter().map(|(name, value)| (name.clone(), Some(context.option_value(name, value.trim())))).collect_by_insert();
    for name in arguments.delete_config.iter().map(|name| name.trim()) {
        if changes.insert(name.to_owned(), None).flatten().is_some() {
            return usage(format!("{name} is both added and deleted"));
        }
    }
    if changes.is_empty() {
        return usage("--alter requires at least one option in --add-config, --add-config-file or --delete-config");
    }
    Ok(changes)
}

/// Parses `a=1,b=[2,3]`. Commas and equals signs inside brackets belong to the value.
fn assignments(text: &str) -> Result<Vec<(String, String)>> {
    // A malformed item has no name and value to tell apart.
    let shown = if text.split([',', '=', '[']).any(|part| is_secret(part.trim(), text)) { "[hidden]" } else { text };
    let malformed = || Failure::Usage(format!("--add-config: expected NAME=VALUE or NAME=[VALUE,VALUE] items, found '{shown}'"));
    let items = split_outside_brackets(text, ',').ok_or_else(malformed)?;
    let assignment = |item: &str| match split_outside_brackets(item, '=').as_deref() {
        Some([name, value]) if !name.trim().is_empty() => {
            let value = value.trim();
            Ok((name.trim().to_owned(), value.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(value).to_owned()))
        }
        _ => Err(malformed()),
    };
    items.into_iter().filter(|item| !item.trim().is_empty()).map(assignment).collect()
}

/// `None` if the brackets are unbalanced.
fn split_outside_brackets(text: &str, separator: char) -> Option<Vec<&str>> {
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    for (index, character) in text.char_indices() {
        match character {
            '[' => depth += 1,
            ']' => depth = depth.checked_sub(1)?,
            _ if character == separator && depth == 0 => {
                parts.push(&text[start..index]);
                start = index + separator.len_utf8();
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    (depth == 0).then_some(parts)
}

async fn describe(arguments: &Arguments, admin: &Admin, entity: &Entity, kind: ConfigResourceType, context: &mut Context) -> Result<()> {
    let names = match &entity.name {
        Name::Default => vec![String::new()],
        Name::Any => existing_names(admin, entity.kind).await?,
        Name::Exact(name) if existing_names(admin, entity.kind).await?.contains(name) => vec![name.clone()],
        Name::Exact(name) if arguments.output.is_json() => return rejected(format!("{} '{name}' does not exist", entity.kind.singular())),
        Name::Exact(name) => {
            context.problem(format!("The {} '{name}' doesn't exist and doesn't have dynamic config.", entity.kind.singular()));
            return Err(Failure::Partial("nothing to describe".to_owned()));
        }
    };
    let resources: Vec<ConfigResource> = names.iter().map(|name| ConfigResource::new(kind, name)).collect();
    let mut described = admin.describe_configs(&resources).await?;
    let mut documents = Vec::new();
    for resource in &resources {
        let mut entries = described.remove(resource).transpose()?.unwrap_or_default();
        entries.retain(|entry| arguments.all || is_set_on(resource, entry.source));
        if arguments.output.is_json() {
            documents.push(document(entity.kind, &resource.name, &entries));
            continue;
        }
        match (resource.name.as_str(), if arguments.all { "All" } else { "Dynamic" }) {
            ("", _) => outln!(context, "Default configs for {} in the cluster are:", entity.kind.plural()),
            (name, scope) => outln!(context, "{scope} configs for {} {name} are:", entity.kind.singular()),
        }
        entries.iter().for_each(|entry| print(entry, context));
    }
    if arguments.output.is_json() {
        context.json(&documents.into());
    }
    Ok(())
}

/// The empty name stands for the defaults of all brokers.
async fn existing_names(admin: &Admin, kind: Kind) -> Result<Vec<String>> {
    Ok(match kind {
        Kind::Topics => admin.list_topics().await?.into_iter().map(|topic| topic.name).collect(),
        Kind::Brokers | Kind::BrokerLoggers => {
            let ids = admin.describe_cluster().await?.nodes.into_iter().map(|node| node.id.to_string());
            ids.chain((kind == Kind::Brokers).then(String::new)).collect()
        }
        Kind::ClientMetrics => admin.list_config_resources(ConfigResourceType::ClientMetrics).await?,
        Kind::Groups => {
            let mut names = admin.list_config_resources(ConfigResourceType::Group).await?;
            names.extend(admin.list_groups().await?.into_iter().map(|group| group.id));
            names.sort();
            names.dedup();
            names
        }
        Kind::Users | Kind::Clients | Kind::Ips => unreachable!("quotas are not config resources"),
    })
}

fn is_set_on(resource: &ConfigResource, source: ConfigSource) -> bool {
    match resource.kind {
        ConfigResourceType::Topic => source == ConfigSource::Topic,
        ConfigResourceType::Broker if resource.name.is_empty() => source == ConfigSource::DynamicDefaultBroker,
        ConfigResourceType::Broker => source == ConfigSource::DynamicBroker,
        ConfigResourceType::ClientMetrics => source == ConfigSource::ClientMetrics,
        ConfigResourceType::Group => source == ConfigSource::Group,
        ConfigResourceType::BrokerLogger | ConfigResourceType::Unknown => true,
    }
}

fn print(entry: &ConfigEntry, context: &mut Context) {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let synonyms = join(entry.synonyms.iter().map(|it| format!("{}:{}={}", source_name(it.source), it.name, text(&it.value))), ", ");
    outln!(context, "  {}={} sensitive={} synonyms={{{synonyms}}}", entry.name, text(&entry.value), entry.sensitive);
}

fn document(kind: Kind, name: &str, entries: &[ConfigEntry]) -> Value {
    let entries = entries.iter().map(|entry| {
        let fields =
            json!({"value": entry.value, "source": source_name(entry.source), "sensitive": entry.sensitive, "read_only": entry.read_only});
        (entry.name.clone(), fields)
    });
    json!({"type": kind.plural(), "name": (!name.is_empty()).then_some(name), "configs": entries.collect::<Value>()})
}

fn source_name(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Unknown => "UNKNOWN",
        ConfigSource::Topic => "DYNAMIC_TOPIC_CONFIG",
        ConfigSource::DynamicBroker => "DYNAMIC_BROKER_CONFIG",
        ConfigSource::DynamicDefaultBroker => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        ConfigSource::StaticBroker => "STATIC_BROKER_CONFIG",
        ConfigSource::Default => "DEFAULT_CONFIG",
        ConfigSource::DynamicBrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
        ConfigSource::ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
        ConfigSource::Group => "DYNAMIC_GROUP_CONFIG",
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn malformed_assignments_are_rejected() {
        for text in ["a", "=1", "a=b=c", "a=[1,2", "a=1],b=2", "a=1,2"] {
            assert!(assignments(text).is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn bracketed_values_round_trip(pairs in proptest::collection::vec(("[a-z.]{1,5}", "([a-zé=,]|\\[[a,]*\\]){0,6}"), 1..4)) {
            let text = join(pairs.iter().map(|(name, value)| format!("{name}=[{value}]")), ",");
            prop_assert_eq!(assignments(&text).unwrap(), pairs);
        }
    }
}
