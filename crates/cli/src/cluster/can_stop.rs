//! `milena cluster can-stop`: whether the cluster stays writable without one node.

use milena_admin::health::{self, NodeState};
use serde_json::json;

use super::Connection;
use super::findings::{self, Format, TIMEOUT};
use super::obstacles::Accepted;

/// Check whether a node can be stopped without an outage.
///
/// Exits with code 0 if the metadata quorum and every partition stay writable without the node, or if it is already down. Exits with
/// code 1 if they do not, or if that cannot be determined.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The node.id of a broker or controller.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
    #[command(flatten)]
    accepted: Accepted,
    /// The format of the result.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (view, id) = (health::collect(&arguments.connection.admin(TIMEOUT)?).await, arguments.id);
    let obstacles = arguments.accepted.obstacles(&view, id);
    if arguments.output == Format::Json {
        println!("{:#}", json!({"node": id, "can_stop": obstacles.is_empty(), "obstacles": obstacles}));
    } else if !obstacles.is_empty() {
        println!("Node {id} cannot be stopped safely.");
        findings::print(&obstacles);
    } else if view.nodes.get(&id).is_some_and(|node| node.state() != NodeState::Up) {
        println!("Node {id} can be stopped. It is already fenced or unreachable.");
    } else if arguments.accepted.without_downtime().obstacles(&view, id).is_empty() {
        println!("Node {id} can be stopped.");
    } else {
        println!("Node {id} can be stopped, with an outage until it is back.");
    }
    if obstacles.is_empty() { Ok(()) } else { Err(crate::Told.into()) }
}
