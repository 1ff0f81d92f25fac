//! Reads the registry's topic: to replace one without schemas by a copy, and to list the schemas that a failover has left behind.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::health::SCHEMAS_TOPIC;
use milena_admin::link::LinkStatus;
use milena_client::ConsumerRecord;
use milena_support::CollectByInsert;
use serde::Deserialize;

use super::reader::{Reader, read_all};
use super::report::{count, printable};
use crate::arguments::{context_of, join};
use crate::connect::Settings;
use crate::context::{Context, Mode};
use crate::failure::Result;

const SCHEMAS_LISTED_MAX: usize = 50;

#[derive(Deserialize)]
struct Key {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
}

#[derive(Deserialize)]
struct Schema {
    id: i32,
    schema: String,
    #[serde(skip)]
    offset: i64,
}

/// The last record of each subject and version number.
type Versions = BTreeMap<(String, i32), Schema>;

/// Whether every record is a setting of a registry, or the empty record with which Confluent's registry starts.
pub(super) async fn has_no_schemas(settings: &Settings) -> Result<bool> {
    let is_dispensable = |record: &ConsumerRecord| {
        key_of(record).is_some_and(|key| match key.keytype.as_str() {
            "CONFIG" | "MODE" => true,
            // With a value, it reserves IDs.
            "NOOP" => record.value().is_none(),
            _ => false,
        })
    };
    let mut has_none = true;
    read(settings, |record| has_none &= is_dispensable(record)).await?;
    Ok(has_none)
}

/// Lists the schemas that the source has registered beyond the copy of the ended link, and whose IDs this cluster lacks.
pub(super) async fn print_lost(ended: &LinkStatus, own: &Settings, source: &Settings, context: &mut Context) -> Result<()> {
    let Some(copy_end) = ended.partitions.iter().find(|row| row.topic == SCHEMAS_TOPIC).and_then(|row| row.copy_end) else {
        return Ok(());
    };
    let open = ended.losses.iter().flat_map(|losses| &losses.open_transactions).filter(|open| open.topic == SCHEMAS_TOPIC);
    let first_lost = open.map(|open| open.first_offset).fold(copy_end, i64::min);
    let ours = versions(own).await?;
    let by_id: BTreeMap<(&str, i32), &str> =
        ours.iter().map(|((subject, _), it)| ((context_of(subject), it.id), &*it.schema)).collect_by_insert();
    let mut lines = Vec::new();
    let mut restorable = BTreeSet::new();
    for ((subject, version), theirs) in versions(source).await?.iter().filter(|(_, theirs)| theirs.offset >= first_lost) {
        let remark = match by_id.get(&(context_of(subject), theirs.id)) {
            Some(text) if *text == theirs.schema => continue,
            Some(_) => "; this cluster has given that ID to another schema, so it cannot be restored",
            None => {
                restorable.insert(theirs.id);
                ""
            }
        };
        lines.push(format!("  ID {}: version {version} of {}{remark}", theirs.id, printable(subject)));
    }
    if lines.is_empty() {
        return Ok(());
    }
    outln!(context, "\nOnly the source has {}:", count(lines.len(), "schema"));
    lines.iter().take(SCHEMAS_LISTED_MAX).for_each(|line| outln!(context, "{line}"));
    if lines.len() > SCHEMAS_LISTED_MAX {
        outln!(context, "  and {} more", lines.len() - SCHEMAS_LISTED_MAX);
    }
    if !restorable.is_empty() {
        outln!(context, "Records and running producers may use these IDs. Before --execute, restore them in this cluster's registry:");
        outln!(context, "  milena schemas import --from SOURCE_REGISTRY_URL --registry REGISTRY_URL --id {}", join(restorable, ","));
    }
    Ok(())
}

async fn versions(settings: &Settings) -> Result<Versions> {
    let mut versions = Versions::new();
    let take = |record: &ConsumerRecord| {
        let Some(place) = key_of(record).filter(|key| key.keytype == "SCHEMA").and_then(|key| key.subject.zip(key.version)) else { return };
        match record.value().and_then(|value| serde_json::from_slice::<Schema>(value).ok()) {
            Some(schema) => versions.insert(place, Schema { offset: record.offset(), ..schema }),
            None => versions.remove(&place),
        };
    };
    read(settings, take).await?;
    Ok(versions)
}

async fn read(settings: &Settings, take: impl FnMut(&ConsumerRecord)) -> Result<()> {
    read_all(&settings.quiet_admin(Mode::Milena)?, &mut Reader::of(settings)?, SCHEMAS_TOPIC, take).await
}

fn key_of(record: &ConsumerRecord) -> Option<Key> {
    serde_json::from_slice(record.key()?).ok()
}
