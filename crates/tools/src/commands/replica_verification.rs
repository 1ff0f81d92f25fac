//! `milena replica-verification`, `kafka-replica-verification`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use milena_client::TopicPartition;
use milena_client::admin::{Admin, OffsetSpec};
use milena_protocol::ErrorCode;
use milena_protocol::batch::batches;
use milena_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use milena_protocol::messages::fetch_response::PartitionData;

use super::get_offsets::offset_spec;
use crate::arguments::topic_pattern;
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::probe::{self, Link};

/// The replica id with which a follower serves a client too.
const DEBUGGING_REPLICA: i32 = -2;
/// The last version of Fetch that identifies topics by name.
const FETCH_BY_NAME: i16 = 12;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: i32 = 50 << 20;

/// Check continuously that all replicas of each partition have the same batches.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    /// Brokers to connect to, separated by commas. `milena` defaults to MILENA_BOOTSTRAP_SERVER, the selected profile or localhost:9092.
    #[arg(long, value_name = "HOST:PORT", visible_alias = "bootstrap-server")]
    broker_list: Option<String>,
    /// A properties file with client options.
    #[arg(long, value_name = "FILE")]
    command_config: Option<std::path::PathBuf>,
    /// A regular expression for the topics.
    #[arg(long, value_name = "REGEX", default_value = ".*")]
    topics_include: String,
    /// Where to start: earliest (-2), latest (-1) or milliseconds since the epoch.
    #[arg(long, default_value = "latest", value_parser = offset_spec)]
    time: OffsetSpec,
    /// The maximum number of bytes to fetch from a partition in one request.
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20, value_parser = clap::value_parser!(i32).range(1..))]
    fetch_size: i32,
    /// How long to pause when there is nothing new to compare.
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    max_wait_ms: u32,
    /// How often to print the largest lag.
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    report_interval_ms: u32,
}

struct Position {
    replicas: Vec<i32>,
    /// The first offset that has not been compared.
    offset: i64,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let connection = Connection { bootstrap_server: arguments.broker_list.clone(), command_config: arguments.command_config.clone() };
    let settings = connection.settings(context, &[])?;
    let (security, admin) = (settings.security()?, settings.admin(context).await?);
    let mut positions = start_positions(&arguments, &admin).await?;
    let mut links = BTreeMap::new();
    for node in admin.describe_cluster().await?.nodes {
        let link = Link::open(&probe::address(&node.host, node.port), &security, RESPONSE_TIMEOUT).await;
        links.insert(node.id, link.map_err(|problem| Failure::Rejected(format!("broker {}: {problem}", node.id)))?);
    }
    if let Some(offline) = positions.values().flat_map(|position| &position.replicas).find(|id| !links.contains_key(id)) {
        return rejected(format!("broker {offline} has replicas to verify, but is offline"));
    }
    outln!(context, "{}: verification process is started", now());
    let mut reported = Instant::now();
    loop {
        context.flush()?;
        let (mut progressed, mut worst) = (false, None);
        for (partition, responses) in fetch(&mut links, &positions, arguments.fetch_size).await? {
            let Some(position) = positions.get_mut(&partition) else { continue };
            let next =
                compare(&responses, position.offset).map_err(|problem| Failure::Rejected(format!("partition {partition}: {problem}")))?;
            progressed |= next > std::mem::replace(&mut position.offset, next);
            let watermarks = || responses.iter().map(|(_, data)| data.high_watermark);
            let lag = watermarks().max().unwrap_or_default().saturating_sub(watermarks().min().unwrap_or_default());
            worst = worst.max(Some((lag, partition, next)));
        }
        if let Some((lag, partition, offset)) = worst.filter(|_| reported.elapsed().as_millis() >= arguments.report_interval_ms.into()) {
            outln!(
                context,
                "{}: max lag is {lag} for partition {partition} at offset {offset} among {} partitions",
                now(),
                positions.len()
            );
            context.flush()?;
            reported = Instant::now();
        }
        if !progressed {
            tokio::time::sleep(Duration::from_millis(arguments.max_wait_ms.into())).await;
        }
    }
}

fn now() -> impl std::fmt::Display {
    chrono::Local::now().format("%Y-%m-%d %H:%M:%S,%3f")
}

async fn start_positions(arguments: &Arguments, admin: &Admin) -> Result<BTreeMap<TopicPartition, Position>> {
    let pattern = topic_pattern(&arguments.topics_include)?;
    let names: Vec<String> = admin.list_topics().await?.into_iter().map(|topic| topic.name).filter(|name| pattern.is_match(name)).collect();
    if names.is_empty() {
        return rejected(format!("no topic matches '{}'", arguments.topics_include));
    }
    let mut positions = BTreeMap::new();
    for (name, topic) in admin.describe_topics(&names).await? {
        positions.extend(
            topic?.partitions.into_iter().map(|it| (TopicPartition::new(&name, it.index), Position { replicas: it.replicas, offset: 0 })),
        );
    }
    let partitions: Vec<TopicPartition> = positions.keys().cloned().collect();
    // A partition without a record at or after the time starts at its end.
    for spec in [OffsetSpec::Latest, arguments.time] {
        for (partition, listed) in admin.list_offsets(&partitions, spec).await? {
            if let (Some(position), Some(listed)) = (positions.get_mut(&partition), listed?) {
                position.offset = listed.offset;
            }
        }
    }
    Ok(positions)
}

/// Each partition's responses, with the broker that sent them.
async fn fetch(
    links: &mut BTreeMap<i32, Link>,
    positions: &BTreeMap<TopicPartition, Position>,
    partition_max_bytes: i32,
) -> Result<BTreeMap<TopicPartition, Vec<(i32, PartitionData)>>> {
    let mut responses: BTreeMap<TopicPartition, Vec<_>> = BTreeMap::new();
    for (broker, link) in links {
        let mut topics: BTreeMap<&str, Vec<FetchPartition>> = BTreeMap::new();
        for (it, position) in positions.iter().filter(|(_, position)| position.replicas.contains(broker)) {
            let partition =
                FetchPartition { partition: it.partition(), fetch_offset: position.offset, partition_max_bytes, ..Default::default() };
            topics.entry(it.topic()).or_default().push(partition);
        }
        let topics = topics
            .into_iter()
            .map(|(topic, partitions)| FetchTopic { topic: topic.to_owned(), partitions, ..Default::default() })
            .collect();
        let request = FetchRequest { replica_id: DEBUGGING_REPLICA, max_bytes: MAX_RESPONSE_BYTES, topics, ..Default::default() };
        let response =
            link.call(&request, FETCH_BY_NAME).await.map_err(|problem| Failure::Rejected(format!("broker {broker}: {problem}")))?;
        if response.error_code != 0 {
            return rejected(format!("broker {broker} responded with {}", error_name(response.error_code)));
        }
        for topic in response.responses {
            for data in topic.partitions {
                responses.entry(TopicPartition::new(&topic.topic, data.partition_index)).or_default().push((*broker, data));
            }
        }
    }
    Ok(responses)
}

fn error_name(code: i16) -> &'static str {
    ErrorCode::from_i16(code).unwrap_or(ErrorCode::UnknownServerError).name()
}

/// Compares the committed batches that every replica returned, and returns the offset after them.
fn compare(responses: &[(i32, PartitionData)], offset: i64) -> std::result::Result<i64, String> {
    let mut logs = Vec::new();
    for (broker, data) in responses {
        match ErrorCode::from_i16(data.error_code) {
            Some(ErrorCode::None) => {}
            // A follower that has not reached the offset yet.
            Some(ErrorCode::OffsetNotAvailable) => return Ok(offset),
            _ => return Err(format!("broker {broker} responded with {} at offset {offset}", error_name(data.error_code))),
        }
        let bytes = data.records.bytes().map_or(&[][..], |bytes| bytes);
        let log = batches(bytes).collect::<std::result::Result<Vec<_>, _>>().map_err(|error| format!("broker {broker}: {error}"))?;
        logs.push((
            broker,
            log.into_iter().filter(|batch| (offset..data.high_watermark).contains(&batch.last_offset())).collect::<Vec<_>>(),
        ));
    }
    let mut next = offset;
    for index in 0..logs.iter().map(|(_, log)| log.len()).min().unwrap_or_default() {
        let (first_broker, first) = (logs[0].0, &logs[0].1[index]);
        if let Some((broker, _)) = logs.iter().find(|(_, log)| log[index].bytes() != first.bytes()) {
            return Err(format!("brokers {first_broker} and {broker} have different batches at offset {next}"));
        }
        next = first.last_offset().saturating_add(1);
    }
    Ok(next)
}

#[cfg(test)]
mod tests {
    use milena_protocol::Records;
    use milena_protocol::batch::{EndTxnMarker, set_base_offset};

    use super::*;

    /// A replica with one single-record batch for each producer id.
    fn replica(broker: i32, producers: &[i64]) -> (i32, PartitionData) {
        let log = (0..).zip(producers).flat_map(|(offset, &producer_id)| {
            let mut batch = EndTxnMarker { committed: true, producer_id, producer_epoch: 0, coordinator_epoch: 0, timestamp: 0 }.batch();
            set_base_offset(&mut batch, offset);
            batch
        });
        (broker, PartitionData { high_watermark: producers.len() as i64, records: Records::Bytes(log.collect()), ..Default::default() })
    }

    #[test]
    fn a_lagging_replica_limits_the_comparison_and_a_different_one_fails_it() {
        assert_eq!(compare(&[replica(1, &[7, 8, 9]), replica(2, &[7, 8])], 0), Ok(2));
        assert_eq!(
            compare(&[replica(1, &[7, 8]), replica(2, &[7, 9])], 0).unwrap_err(),
            "brokers 1 and 2 have different batches at offset 1"
        );
    }
}
