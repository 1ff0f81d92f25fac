//! Finds what would stop a reversal after it has begun to delete the source's topics.

use std::collections::BTreeMap;

use milena_admin::link::LinkStatus;
use milena_client::admin::AclOperation::{self, Alter, AlterConfigs, Delete};
use milena_client::admin::{Admin, ConfigEntry, ConfigResource};
use milena_config::broker::DELETE_TOPIC_ENABLE;
use milena_config::topic::PROTECTION;

use super::local_options::LocalOptions;
use crate::arguments::join;
use crate::context::Context;
use crate::failure::{Result, rejected};

/// The options of the source's topics, by topic.
pub(super) type Described = BTreeMap<String, Vec<ConfigEntry>>;

pub(super) async fn describe_options(source: &Admin, topics: &[String]) -> Result<Described> {
    let mut described = Described::new();
    if topics.is_empty() {
        return Ok(described);
    }
    for (resource, entries) in source.describe_configs(&Vec::from_iter(topics.iter().map(ConfigResource::topic))).await? {
        match entries {
            Ok(entries) => described.insert(resource.name, entries),
            Err(error) => {
                return rejected(format!("nothing was changed, because the source hides the options of {}: {error}", resource.name));
            }
        };
    }
    Ok(described)
}

/// Fails with every obstacle at once.
pub(super) async fn check(
    source: &Admin,
    own: &Admin,
    ended: &LinkStatus,
    topics: &Described,
    options: &LocalOptions,
    context: &mut Context,
) -> Result<()> {
    let mut obstacles = Vec::new();
    let protection = PROTECTION.row.name;
    let protected = join(topics.iter().filter(|(_, entries)| has_value(entries, protection, "true")).map(|(name, _)| name), ", ");
    if !protected.is_empty() {
        obstacles.push(format!(
            "the source protects {protected} from deletion. Either remove the protection there with `milena configs --alter --topic TOPIC \
             --delete-config {protection}`, or use --append, which deletes nothing"
        ));
    }
    match forbids_deletion(source).await {
        Ok(true) if !topics.is_empty() => obstacles.push(format!("the source has {}=false; use --append", DELETE_TOPIC_ENABLE.row.name)),
        Ok(_) => {}
        Err(error) => context.warn(format_args!("cannot check that the source allows the deletion of topics: {error}")),
    }
    let missing = join(missing_permissions(source, own, topics, options).await?, ", ");
    if !missing.is_empty() {
        obstacles.push(format!("this user lacks {missing}"));
    }
    match join(obstacles, "; and ") {
        obstacles if obstacles.is_empty() => Ok(()),
        obstacles => rejected(format!("link {} was not reversed and nothing was changed, because {obstacles}", ended.name)),
    }
}

fn has_value(entries: &[ConfigEntry], name: &str, value: &str) -> bool {
    entries.iter().any(|entry| entry.name == name && entry.value.as_deref().is_some_and(|it| it.trim().eq_ignore_ascii_case(value)))
}

async fn forbids_deletion(source: &Admin) -> milena_client::Result<bool> {
    let brokers = Vec::from_iter(source.describe_cluster().await?.nodes.iter().map(|node| ConfigResource::broker(node.id)));
    let described: Vec<_> = source.describe_configs(&brokers).await?.into_values().collect::<milena_client::Result<_>>()?;
    Ok(described.iter().any(|entries| has_value(entries, DELETE_TOPIC_ENABLE.row.name, "false")))
}

async fn missing_permissions(source: &Admin, own: &Admin, topics: &Described, options: &LocalOptions) -> Result<Vec<String>> {
    let mut missing = Vec::new();
    let mut require = |operation: AclOperation, allowed: &[AclOperation], resource: &str| {
        missing.extend((!allowed.contains(&operation)).then(|| format!("{operation:?} on {resource}")));
    };
    let on_own = own.cluster_operations().await?;
    let on_source = source.cluster_operations().await?;
    for operation in [Alter, AlterConfigs] {
        require(operation, &on_own, "this cluster");
        require(operation, &on_source, "the source cluster");
    }
    let names = Vec::from_iter(topics.keys().cloned());
    let on_topics = if names.is_empty() { BTreeMap::new() } else { source.topic_operations(&names).await? };
    for name in &names {
        let allowed = on_topics.get(name).map_or(&[][..], Vec::as_slice);
        let resource = format!("the source's topic {name}");
        if !on_source.contains(&Delete) {
            require(Delete, allowed, &resource);
        }
        if options.has(name) {
            require(AlterConfigs, allowed, &resource);
        }
    }
    Ok(missing)
}
