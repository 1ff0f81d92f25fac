//! `milena offsets`, `kafka-get-offsets`.

use std::ops::Range;

use milena_client::TopicPartition;
use milena_client::admin::OffsetSpec;
use regex::Regex;
use serde_json::json;

use crate::arguments::{Output, integers, topic_pattern};
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};

const ALL_PARTITIONS: Range<i64> = 0..i64::MAX;

/// Print offsets of partitions as topic:partition:offset.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// A regular expression for the topics [default: all].
    #[arg(long, value_name = "REGEX")]
    topic: Option<String>,
    /// The partitions, separated by commas [default: all].
    #[arg(long, value_name = "LIST")]
    partitions: Option<String>,
    /// Rules such as a:0,b.*:1-3,c:4-,:-2. Both parts are optional, and a range excludes its end.
    #[arg(long, value_name = "RULES", conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Option<String>,
    /// Milliseconds since the epoch, or latest (-1), earliest (-2), max-timestamp (-3), earliest-local (-4), latest-tiered (-5) or
    /// earliest-pending-upload (-6).
    #[arg(long, default_value = "latest", value_parser = offset_spec)]
    time: OffsetSpec,
    /// Exclude internal topics such as __consumer_offsets.
    #[arg(long)]
    exclude_internal_topics: bool,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let rules = rules(&arguments)?;
    let admin = arguments.connection.admin(context).await?;
    let topics = admin.list_topics().await?.into_iter().filter(|topic| !(arguments.exclude_internal_topics && topic.internal));
    let names: Vec<String> = topics.map(|topic| topic.name).filter(|name| rules.iter().any(|(topics, _)| topics.is_match(name))).collect();
    let (mut partitions, mut skipped) = (Vec::new(), Vec::new());
    for (name, topic) in admin.describe_topics(&names).await? {
        let ranges: Vec<_> = rules.iter().filter(|(topics, _)| topics.is_match(&name)).map(|(_, range)| range).collect();
        for state in topic?.partitions.iter().filter(|state| ranges.iter().any(|range| range.contains(&state.index.into()))) {
            let partition = TopicPartition::new(name.as_str(), state.index);
            if state.leader.is_some() { partitions.push(partition) } else { skipped.push(format!("{partition} has no leader")) }
        }
    }
    if partitions.is_empty() && skipped.is_empty() {
        return rejected("no partition matches");
    }
    let mut documents = Vec::new();
    for (partition, listed) in admin.list_offsets(&partitions, arguments.time).await? {
        let (topic, index) = (partition.topic(), partition.partition());
        match listed {
            Ok(Some(it)) if arguments.output.is_json() => {
                documents.push(json!({"topic": topic, "partition": index, "offset": it.offset, "timestamp": it.timestamp}))
            }
            Ok(Some(it)) => outln!(context, "{topic}:{index}:{}", it.offset),
            Ok(None) => {}
            Err(error) => skipped.push(format!("{partition}: {}", context.explain(&error))),
        }
    }
    if arguments.output.is_json() {
        context.json(&documents.into());
    }
    if skipped.is_empty() { Ok(()) } else { Err(Failure::Partial(format!("some offsets are missing:\n  {}", skipped.join("\n  ")))) }
}

pub(super) fn offset_spec(text: &str) -> std::result::Result<OffsetSpec, &'static str> {
    Ok(match text {
        "-1" | "latest" => OffsetSpec::Latest,
        "-2" | "earliest" => OffsetSpec::Earliest,
        "-3" | "max-timestamp" => OffsetSpec::MaxTimestamp,
        "-4" | "earliest-local" => OffsetSpec::EarliestLocal,
        "-5" | "latest-tiered" => OffsetSpec::LatestTiered,
        "-6" | "earliest-pending-upload" => OffsetSpec::EarliestPendingUpload,
        _ => OffsetSpec::Timestamp(
            text.parse().ok().filter(|ms| *ms >= 0).ok_or("expected milliseconds since the epoch, earliest or latest")?,
        ),
    })
}

fn rules(arguments: &Arguments) -> Result<Vec<(Regex, Range<i64>)>> {
    if let Some(text) = &arguments.topic_partitions {
        return text.split(',').map(rule).collect();
    }
    let topics = topic_pattern(arguments.topic.as_deref().unwrap_or(".*"))?;
    let Some(text) = &arguments.partitions else { return Ok(vec![(topics, ALL_PARTITIONS)]) };
    Ok(integers::<i32>("--partitions", text)?.into_iter().map(|index| (topics.clone(), index.into()..i64::from(index) + 1)).collect())
}

fn rule(text: &str) -> Result<(Regex, Range<i64>)> {
    let (topics, partitions) = text.split_once(':').unwrap_or((text, ""));
    let bound = |number: &str, open: i64| match number.trim() {
        "" => Ok(open),
        number => number
            .parse::<u32>()
            .map(i64::from)
            .map_err(|_| Failure::Usage(format!("--topic-partitions: '{text}' is not a rule such as t:0 or t:1-3"))),
    };
    let range = match partitions.split_once('-') {
        Some((start, end)) => bound(start, 0)?..bound(end, i64::MAX)?,
        None if partitions.is_empty() => ALL_PARTITIONS,
        None => bound(partitions, 0).map(|index| index..index + 1)?,
    };
    Ok((topic_pattern(if topics.is_empty() { ".*" } else { topics })?, range))
}
