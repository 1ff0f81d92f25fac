//! `milena log-dirs`, `kafka-log-dirs`.

use milena_client::admin::LogDir;
use serde_json::{Value, json};

use crate::arguments::{Output, integers, join};
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Result, exception, rejected};

/// Print the log directories of brokers and the sizes of their partitions.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    /// Print two lines of text and one of JSON. With --output json, print only the JSON.
    #[arg(long, required = true)]
    describe: bool,
    #[command(flatten)]
    connection: Connection,
    /// Broker ids, separated by commas [default: all].
    #[arg(long, value_name = "IDS", default_value = "", hide_default_value = true)]
    broker_list: String,
    /// Topics, separated by commas [default: all].
    #[arg(long, value_name = "TOPICS", default_value = "", hide_default_value = true)]
    topic_list: String,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let wanted: Option<Vec<i32>> =
        (!arguments.broker_list.is_empty()).then(|| integers("--broker-list", &arguments.broker_list)).transpose()?;
    let topics: Vec<&str> = arguments.topic_list.split(',').map(str::trim).filter(|topic| !topic.is_empty()).collect();
    let admin = arguments.connection.admin(context).await?;
    let mut ids: Vec<i32> = admin.describe_cluster().await?.nodes.iter().map(|node| node.id).collect();
    if let Some(unknown) = wanted.iter().flatten().find(|id| !ids.contains(id)) {
        return rejected(format!("broker {unknown} is unknown or offline; the live brokers are {}", join(ids, ", ")));
    }
    ids.retain(|id| wanted.as_ref().is_none_or(|wanted| wanted.contains(id)));
    let mut brokers = Vec::new();
    for id in &ids {
        let directories = admin.describe_log_dirs(*id).await?;
        brokers.push(format!(r#"{{"broker":{id},"logDirs":[{}]}}"#, join(directories.iter().map(|it| directory(it, &topics)), ",")));
    }
    if !arguments.output.is_json() {
        outln!(context, "Querying brokers for log directories information");
        outln!(context, "Received log directory information from brokers {}", join(&ids, ","));
    }
    outln!(context, r#"{{"brokers":[{}],"version":1}}"#, brokers.join(","));
    Ok(())
}

/// Formatted by hand to keep Kafka's order of keys, on which `grep` pipelines depend.
fn directory(directory: &LogDir, topics: &[&str]) -> String {
    let replicas = directory.replicas.iter().filter(|replica| topics.is_empty() || topics.contains(&replica.partition.topic()));
    let replicas = replicas.map(|it| {
        format!(
            r#"{{"partition":{},"size":{},"offsetLag":{},"isFuture":{}}}"#,
            json!(it.partition.to_string()),
            it.size,
            it.offset_lag,
            it.future
        )
    });
    let error: Value = directory.error.as_ref().and_then(exception).map(|name| format!("org.apache.kafka.common.errors.{name}")).into();
    format!(r#"{{"partitions":[{}],"error":{error},"logDir":{}}}"#, join(replicas, ","), json!(directory.path))
}
