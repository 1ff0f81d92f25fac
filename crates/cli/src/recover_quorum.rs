//! `milena storage recover-quorum`.

use std::path::PathBuf;

use milena_control::startup::format::{Recovery, recover_quorum};
use milena_os::Os;

/// Make a stopped node the only voter of a new quorum, after a majority of the voters is permanently lost.
///
/// Without --execute it prints the node's metadata and what may be lost. Run that on every remaining node, and execute it on one: the
/// controller with the highest epoch, and then the highest offset.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The node's properties file, as for `milena server`.
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// Replace the quorum. This cannot be undone.
    #[arg(long)]
    execute: bool,
}

pub(crate) fn run(os: &Os, arguments: &Arguments) -> anyhow::Result<()> {
    let config = crate::storage::load(&arguments.config)?;
    print_preview(os, &recover_quorum(os, &config, arguments.execute)?);
    if arguments.execute {
        println!("Node {} is now the only voter. Start it first, and then the other nodes.", config.node_id);
        println!("Each of them stops once when it first contacts the new quorum, and joins it after a restart.");
        println!("An old voter that cannot reach this node must be formatted again before it starts.");
    } else {
        println!("Nothing was changed. Add --execute to make node {} the only voter.", config.node_id);
    }
    Ok(())
}

fn print_preview(os: &Os, recovery: &Recovery) {
    let Recovery { epoch, offset, voters, topics, partitions, configured_resources, scram_credentials, acls, .. } = recovery;
    let age = recovery.written_at.map(|at| format!(", written {} s ago", (os.clock.now().0 - at).max(0) / 1000)).unwrap_or_default();
    println!("The metadata log ends at epoch {epoch}, offset {offset}{age}. Its voters are {voters:?}.");
    println!("Kept:");
    println!("  topics: {topics}\n  partitions: {partitions}\n  resources with options: {configured_resources}");
    println!("  SCRAM credentials: {scram_credentials}\n  ACLs: {acls}");
    println!("May be lost:");
    println!("  every metadata change after offset {offset}: new topics, options, users and ACLs disappear, and deleted ones return");
    if recovery.damaged_entries > 0 {
        println!("  {} later entries that this node had acknowledged are corrupt", recovery.damaged_entries);
    }
    for folder in &recovery.unknown_partitions {
        println!("  the topic of {} is unknown; the directory is kept as a stray", folder.display());
    }
}
