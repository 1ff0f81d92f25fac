//! `milena groups`, `kafka-groups`.

use milena_client::admin::GroupListing;
use serde_json::json;

use crate::arguments::Output;
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::Result;
use crate::table::Table;

/// List the groups of every type.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    /// Print the id, type and protocol of each group.
    #[arg(long, required = true)]
    list: bool,
    #[command(flatten)]
    connection: Connection,
    /// Only groups of this type.
    #[arg(long, value_name = "TYPE", value_parser = ["classic", "consumer", "share", "streams"], ignore_case = true, conflicts_with = "kind")]
    group_type: Option<String>,
    /// Only groups with this protocol type, such as consumer or connect.
    #[arg(long, conflicts_with = "kind")]
    protocol: Option<String>,
    /// Only groups of consumers, with either rebalance protocol.
    #[arg(long, group = "kind")]
    consumer: bool,
    /// Only share groups.
    #[arg(long, group = "kind")]
    share: bool,
    /// Only streams groups.
    #[arg(long, group = "kind")]
    streams: bool,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let group_type = arguments.group_type.as_deref().or(arguments.share.then_some("share")).or(arguments.streams.then_some("streams"));
    let mut groups = crate::listing::groups(&arguments.connection.admin(context).await?, context).await?;
    groups.retain(|group| {
        group_type.is_none_or(|wanted| group.group_type.eq_ignore_ascii_case(wanted))
            && arguments.protocol.as_ref().is_none_or(|wanted| group.protocol_type == *wanted)
            && (!arguments.consumer || is_consumer_group(group))
    });
    if arguments.output.is_json() {
        let document = |it: &GroupListing| json!({"group": it.id, "type": it.group_type, "protocol": it.protocol_type, "state": it.state});
        context.json(&groups.iter().map(document).collect());
        return Ok(());
    }
    let mut table = Table::new(&[("GROUP", 20), ("TYPE", 20), ("PROTOCOL", 20)]);
    groups.iter().for_each(|group| table.row(&[&group.id, &group.group_type, &group.protocol_type]));
    table.print(context);
    Ok(())
}

/// A group that only stores offsets has no protocol type.
pub(super) fn is_consumer_group(group: &GroupListing) -> bool {
    matches!(group.group_type.as_str(), "Classic" | "Consumer") && matches!(group.protocol_type.as_str(), "consumer" | "")
}
