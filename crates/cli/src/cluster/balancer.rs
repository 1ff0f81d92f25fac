//! `milena cluster balancer`: what the controller's balancer is doing, and why.

use std::time::Duration;

use anyhow::{Context, ensure};
use indicatif::HumanBytes;
use milena_client::admin::ConfigResource;
use milena_config::dynamic::{BALANCER_MOVES, BALANCER_STATE};
use milena_engine::metadata::OwnedMove;

use super::{Connection, join};

const TIMEOUT: Duration = Duration::from_secs(6);

/// Show the balancer's state, and each move in progress with its reason.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (admin, defaults) = (arguments.connection.admin(TIMEOUT)?, ConfigResource::broker_defaults());
    let described = admin.describe_configs(std::slice::from_ref(&defaults)).await?.remove(&defaults);
    let entries = described.context("the cluster did not describe its options")?.context("cannot read the cluster's options")?;
    let value = |name: &str| entries.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.as_deref());
    let is_masked = entries.iter().any(|entry| entry.name == BALANCER_STATE && entry.value.is_none());
    ensure!(!is_masked, "the balancer's state is unknown, because the broker that responded hides it");
    // The state is stored in the metadata, so it outlasts the controller that wrote it.
    admin.describe_quorum().await.context("the balancer is not running, because no active controller responds")?;
    println!("Balancer: {}", value(BALANCER_STATE).unwrap_or("disabled; it needs milena.balancer.enable=true and two or more brokers"));
    for OwnedMove { change, limit, .. } in OwnedMove::parse_all(value(BALANCER_MOVES).unwrap_or_default()) {
        let (from, to, reason) = (join(&change.from), join(&change.to), change.reason.explanation());
        println!("{}-{}: {from} -> {to} {reason} (at most {}/s for each broker)", change.topic, change.index, HumanBytes(limit));
    }
    Ok(())
}
