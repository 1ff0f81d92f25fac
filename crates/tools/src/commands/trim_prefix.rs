//! `milena topic trim-prefix`: `delete-records` without a file.

use std::io::IsTerminal;

use milena_admin::deleted;
use milena_admin::partitions::all_partitions;
use milena_support::CollectByInsert;

use super::delete_records;
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Result, rejected};

/// The offset that stands for the high watermark in DeleteRecords.
const END: i64 = -1;

/// Delete the records of a topic before an offset. `milena topics recover` finds them for as long as `milena.undelete.ms` allows.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Example:\n  milena topic trim-prefix orders --offset 1000 --partitions 0,1")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic.
    #[arg(value_name = "TOPIC")]
    name: String,
    /// The first offset that stays, or `end` to delete every record.
    #[arg(short, long, value_parser = offset)]
    offset: i64,
    /// The partitions, separated by commas [default: all].
    #[arg(short, long, value_name = "INDEXES", value_delimiter = ',')]
    partitions: Vec<i32>,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let admin = arguments.connection.admin(context).await?;
    let mut partitions = all_partitions(&admin, &arguments.name).await?;
    if let Some(absent) = arguments.partitions.iter().find(|index| partitions.iter().all(|it| it.partition() != **index)) {
        return rejected(format!("topic {} has no partition {absent}", arguments.name));
    }
    partitions.retain(|it| arguments.partitions.is_empty() || arguments.partitions.contains(&it.partition()));
    delete_records::delete(&admin, &partitions.into_iter().map(|partition| (partition, arguments.offset)).collect_by_insert(), context)
        .await?;
    // Kafka holds nothing, and does not know the request.
    if std::io::stderr().is_terminal() && deleted::list(&admin).await.is_ok_and(|held| held.period_ms > 0) {
        context.note(format!("While the cluster holds the deleted records, 'milena topics recover {}' finds them.", arguments.name));
    }
    Ok(())
}

fn offset(text: &str) -> std::result::Result<i64, &'static str> {
    if text == "end" { Ok(END) } else { text.parse().ok().filter(|offset| *offset >= 0).ok_or("expected an offset of at least 0, or end") }
}
