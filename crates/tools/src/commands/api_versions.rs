//! `milena api-versions`, `kafka-broker-api-versions`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use milena_protocol::{ApiKey, api};
use milena_support::CollectByInsert;
use serde_json::{Value, json};

use crate::arguments::Output;
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result};

type Versions = BTreeMap<i16, RangeInclusive<i16>>;

/// Print the API versions that each broker supports.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let admin = arguments.connection.admin(context).await?;
    let (mut documents, mut failed) = (Vec::new(), 0);
    for node in admin.describe_cluster().await?.nodes {
        let heading = format!(
            "{}:{} (id: {} rack: {} isFenced: {})",
            node.host,
            node.port,
            node.id,
            node.rack.as_deref().unwrap_or("null"),
            node.fenced
        );
        match admin.api_versions(node.id).await {
            Ok(versions) if arguments.output.is_json() => {
                let apis =
                    versions.iter().map(|(key, range)| json!({"key": key, "name": name(*key), "min": range.start(), "max": range.end()}));
                documents.push(json!({"id": node.id, "host": node.host, "port": node.port, "apis": apis.collect::<Value>()}));
            }
            Ok(versions) => outln!(context, "{heading} -> (\n{}\n)", lines(&versions).join(",\n")),
            Err(error) => {
                failed += 1;
                context.problem(format!("{heading} -> ERROR: {}", context.explain(&error)));
            }
        }
    }
    if arguments.output.is_json() {
        context.json(&documents.into());
    }
    if failed == 0 { Ok(()) } else { Err(Failure::Partial(format!("{failed} of the brokers did not respond"))) }
}

fn name(key: i16) -> &'static str {
    ApiKey::from_i16(key).map_or("UNKNOWN", ApiKey::name)
}

fn usable_versions(key: ApiKey) -> (i16, i16) {
    let (lowest, highest) = api::info(key).accepts;
    (lowest, milena_client::wire::implemented_up_to(key, highest))
}

/// A line for each API that the broker reports, and for each broker API of Kafka 4.3 that it lacks.
fn lines(versions: &Versions) -> Vec<String> {
    let expected = ApiKey::ALL.into_iter().filter(|key| api::info(*key).broker).map(ApiKey::code);
    let keys: BTreeSet<i16> = expected.chain(versions.keys().copied()).collect_by_insert();
    let line = |key: i16| {
        let Some((&lowest, &highest)) = versions.get(&key).map(|range| (range.start(), range.end())) else {
            return format!("\t{}({key}): UNSUPPORTED", name(key));
        };
        let usable = match ApiKey::from_i16(key).map(usable_versions) {
            Some((_, newest)) if newest < lowest => " [unusable: node too new]".to_owned(),
            Some((oldest, _)) if oldest > highest => " [unusable: node too old]".to_owned(),
            Some((_, newest)) => format!(" [usable: {}]", newest.min(highest)),
            None => String::new(),
        };
        let range = if lowest == highest { lowest.to_string() } else { format!("{lowest} to {highest}") };
        format!("\t{}({key}): {range}{usable}", name(key))
    };
    keys.into_iter().map(line).collect()
}
