//! `milena topics recover`: shows or copies the removed records of a topic.

use milena_admin::removed::recover::{Target, copy_partition};
use milena_admin::removed::{self, Holdings};
use milena_client::admin::{Admin, ConfigResource, NewTopic, OffsetSpec, TopicDescription};
use milena_client::{Producer, ProducerConfig, TopicPartition};

use super::{failure, live_topic};
use crate::connect::{Connection, setup};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::table::{Table, or_dash};
use crate::time::utc;

/// A record may have fitted its topic only because it was compressed, or before a limit was lowered.
const RECORD_BYTES_MAX: &str = "33554432";
const CAUSES: &str = "ordinary retention removed them, their period has ended, they were purged or gave way to a filling disk, \
    their broker or tier is gone, or their segment was not held";

pub(super) async fn run(
    connection: &Connection,
    admin: &Admin,
    (name, new_name): (&str, Option<&str>),
    context: &mut Context,
) -> Result<()> {
    let Some(topic) = live_topic(admin, name).await? else {
        return rejected(format!("topic '{name}' does not exist; if it was deleted, run 'milena topics undelete {name}' first"));
    };
    let replicas = topic.partitions.iter().flat_map(|partition| partition.replicas.iter().copied());
    let holdings = removed::find(admin, topic.id.0, replicas).await.map_err(|error| failure(&format!("recover {name}"), error))?;
    let mut problems: Vec<String> = holdings.unasked.iter().map(|(id, why)| format!("broker {id} may hold more records: {why}")).collect();
    if topic.partitions.iter().all(|partition| holdings.ranges(partition.index).is_empty()) {
        problems.insert(0, format!("no removed records of {name} are held; if there were any, {CAUSES}"));
        return rejected(problems.join("; "));
    }
    print(&topic, &holdings, context);
    if !covers_all_removed(admin, &topic, &holdings).await {
        context.note(format!("Only these offsets are held. If other records were removed, {CAUSES}."));
    }
    match new_name {
        Some(new_name) => problems.extend(copy(connection, admin, (&topic, &holdings), new_name, context).await?),
        None => context.note(format!("To copy these records to a new topic, run 'milena topics recover {name} --as NEW'.")),
    }
    if problems.is_empty() { Ok(()) } else { rejected(problems.join("; ")) }
}

/// Whether every offset below each partition's log start is held. `false` if a log start is unknown.
async fn covers_all_removed(admin: &Admin, topic: &TopicDescription, holdings: &Holdings) -> bool {
    let partitions: Vec<_> = topic.partitions.iter().map(|partition| TopicPartition::new(&*topic.name, partition.index)).collect();
    let Ok(starts) = admin.list_offsets(&partitions, OffsetSpec::Earliest).await else { return false };
    partitions.iter().all(|partition| {
        let held = holdings.ranges(partition.partition()).first().filter(|first| first.start == 0).map_or(0, |first| first.end);
        matches!(starts.get(partition), Some(Ok(Some(start))) if start.offset <= held)
    })
}

fn print(topic: &TopicDescription, holdings: &Holdings, context: &mut Context) {
    let mut table = Table::new(&["PARTITION", "FIRST-OFFSET", "LAST-OFFSET", "HELD-UNTIL"].map(|heading| (heading, 0)));
    for index in topic.partitions.iter().map(|partition| partition.index) {
        for offsets in holdings.ranges(index) {
            table.row(&[&index, &offsets.start, &(offsets.end - 1), &or_dash(holdings.first_expiry_ms(index).map(utc))]);
        }
    }
    table.print(context);
}

/// Returns what could not be copied.
async fn copy(
    connection: &Connection,
    admin: &Admin,
    (topic, holdings): (&TopicDescription, &Holdings),
    new_name: &str,
    context: &mut Context,
) -> Result<Vec<String>> {
    let mut settings = connection.settings(context, &[])?;
    settings.set_default("max.request.size", RECORD_BYTES_MAX);
    settings.set_default("buffer.memory", 4 << 25);
    let producer = Producer::new(settings.configure_quietly::<ProducerConfig>(context.mode)?.0).map_err(setup)?;
    // If the user may not read the options, missing offsets are reported instead of being put down to compaction.
    let options = admin.describe_configs(&[ConfigResource::topic(&topic.name)]).await?.into_values().flatten().flatten();
    let options: Vec<_> = options.collect();
    let value =
        |name: &str| options.iter().find(|option| option.name == name).and_then(|option| option.value.as_deref()).unwrap_or_default();
    let is_compacted = value("cleanup.policy").contains("compact");
    let copies = Target { name: new_name, is_tiered: value("remote.storage.enable") == "true" };
    if copies.is_tiered {
        context.note(format!(
            "{new_name} is tiered like {}. If a disk has no room, the copy waits up to ten minutes for uploads.",
            topic.name
        ));
    }
    if is_compacted {
        context.note(format!("{} is compacted. Removed records that compaction has replaced meanwhile are not recovered.", topic.name));
    }
    for created in admin.try_create_topics(&[target(topic, copies)]).await?.into_map().into_values() {
        created?;
    }
    let (mut records, mut problems) = (0, Vec::new());
    for partition in &topic.partitions {
        let index = partition.index;
        let copied = copy_partition((admin, &producer), (topic, partition), (holdings, is_compacted), copies).await;
        match copied {
            Ok(recovered) if recovered.undecided > 0 => {
                records += recovered.records;
                let count = recovered.undecided;
                problems.push(format!("partition {index}: {count} records were left out, because their transaction has no known outcome"));
            }
            Ok(recovered) => records += recovered.records,
            Err(error) => problems.push(format!("partition {index} is incomplete in {new_name}: {error}")),
        }
    }
    producer.close().await.map_err(Failure::from)?;
    if problems.is_empty() {
        outln!(context, "Copied {records} records to the new topic {new_name}, which keeps them until you delete it.");
    }
    Ok(problems)
}

/// No default of the cluster may delete, compact or restamp the recovered records.
fn target(topic: &TopicDescription, Target { name, is_tiered }: Target<'_>) -> NewTopic {
    let replicas = topic.partitions.first().map_or(1, |partition| partition.replicas.len());
    let options = [
        ("cleanup.policy", "delete"),
        ("max.message.bytes", RECORD_BYTES_MAX),
        ("message.timestamp.after.max.ms", "9223372036854775807"),
        ("message.timestamp.before.max.ms", "9223372036854775807"),
        ("message.timestamp.type", "CreateTime"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
    ];
    let new = NewTopic::new(name).partitions(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
    let new = new.replication_factor(i16::try_from(replicas).unwrap_or(i16::MAX));
    // A history in the object store normally exceeds the disks.
    let tiering = [("remote.storage.enable", "true"), ("local.retention.ms", "1000"), ("segment.bytes", "67108864")];
    options.into_iter().chain(tiering.into_iter().filter(|_| is_tiered)).fold(new, |new, (name, value)| new.config(name, value))
}
