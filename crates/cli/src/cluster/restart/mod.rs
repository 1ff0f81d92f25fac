//! `milena cluster rolling-restart`: restarts the nodes one at a time with the operator's command.
//!
//! A node is recorded as pending before its command runs, and as done after it has rejoined, so a run can end at any point and resume.
//!
//! Reading order: this file, `progress`, `state`, `command`.

mod command;
mod progress;
mod state;

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{anyhow, bail};
use milena_admin::health::{ClusterView, NodeView, poll, rejoin_obstacles};
use milena_client::admin::{Admin, ConfigResource};
use milena_os::clock::Clock;
use milena_tools::StopSignals;

use self::progress::{has_restarted, is_down, is_seen_stopped};
use self::state::{Pending, State};
use super::obstacles::Accepted;
use super::{Connection, count, leadership, waiting};

const API_TIMEOUT: Duration = Duration::from_secs(10);
/// The only node of a cluster counts as stopped if it does not respond for this long. A longer retry could hide its restart.
const OUTAGE_MIN: Duration = Duration::from_secs(1);
/// nginx avoids a server for this long after it has refused a connection.
const GATEWAY_WAIT: Duration = Duration::from_secs(10);
const HTTP_LISTENERS: [&str; 2] = ["registry.listener", "http.proxy.listener"];

/// Restart the nodes one at a time, each only when it can stop without an outage.
///
/// Nodes that are down go first, and the active controller last. After a failure or an interruption, the same command line resumes.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The nodes to restart. Defaults to all brokers and voters.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    nodes: Vec<i32>,
    /// The limit for each wait, and for the command.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u32).range(1..))]
    timeout: u32,
    #[command(flatten)]
    accepted: Accepted,
    /// Where progress is recorded.
    #[arg(long, value_name = "FILE", default_value = "milena-rolling-restart.json")]
    state: PathBuf,
    /// Print the order and the commands, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// The command that restarts one node. It runs without a shell, with {id} and {host} replaced in each word.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

struct Restart<'a> {
    arguments: &'a Arguments,
    admin: Admin,
    state: State,
    timeout: Duration,
    has_one_node: bool,
    /// Polls while a node restarts.
    watcher: Admin,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let admin = arguments.connection.admin(API_TIMEOUT)?;
    let view = waiting::complete_view(&admin).await?;
    if let Some(id) = arguments.nodes.iter().find(|id| !view.nodes.contains_key(id)) {
        bail!("node {id} is neither a registered broker nor a voter");
    }
    if let Some(id) = view.leaving_isr().next() {
        bail!("broker {id} is kept out of the ISRs, so no other node could stop; run `milena cluster maintenance disable {id}` first");
    }
    let state = State::load(&arguments.state, &view.cluster_id, &arguments.command)?;
    state.describe_earlier_run().inspect(|notice| println!("{notice}"));
    let skipped = state.done.len();
    let timeout = Duration::from_secs(arguments.timeout.into());
    let has_one_node = view.nodes.len() == 1;
    let watcher = if has_one_node { arguments.connection.admin(OUTAGE_MIN)? } else { admin.clone() };
    let mut restart = Restart { arguments, admin, state, timeout, has_one_node, watcher };
    if arguments.dry_run {
        return restart.print_plan(&view);
    }
    let mut signals = StopSignals::listen().map_err(|error| anyhow!("cannot listen for signals: {error}"))?;
    let result = tokio::select! {
        biased;
        _ = signals.next() => Err(anyhow!("interrupted")),
        result = restart.restart_all(&view) => result,
    };
    let done = count(restart.state.done.len(), "node");
    if let Err(error) = result {
        let pending = restart.state.pending.map(|pending| format!(", and node {} is pending", pending.node)).unwrap_or_default();
        bail!("{error:#}\nThe rolling restart has finished {done}{pending}. Run the same command line again to resume.");
    }
    restart.state.remove()?;
    match skipped {
        0 => println!("Restarted {done}."),
        _ => println!("Restarted {done}, {skipped} of them in an earlier run."),
    }
    Ok(())
}

impl Restart<'_> {
    fn is_wanted(&self, id: i32) -> bool {
        (self.arguments.nodes.is_empty() || self.arguments.nodes.contains(&id)) && !self.state.done.contains(&id)
    }

    fn remaining<'v>(&self, view: &'v ClusterView) -> Vec<&'v NodeView> {
        progress::order(view, |id| self.is_wanted(id), self.state.pending.as_ref().map(|pending| pending.node))
    }

    fn command_for(&self, node: &NodeView) -> anyhow::Result<Vec<String>> {
        command::expand(&self.arguments.command, node.id, Some(node.host.as_str()).filter(|host| !host.is_empty()))
    }

    /// The pending node of an earlier run, if its command does not have to run again.
    fn resumable(&self, view: &ClusterView) -> Option<Pending> {
        let pending = self.state.pending.clone().filter(|pending| self.is_wanted(pending.node))?;
        let is_known = pending.incarnation.is_some() || pending.has_stopped;
        let is_new_process = is_known && has_restarted(&pending, view.nodes.get(&pending.node)?) == Some(true);
        // A command that succeeded may have queued a restart that is still to come.
        (pending.command_succeeded || is_new_process).then_some(pending)
    }

    fn print_plan(&self, view: &ClusterView) -> anyhow::Result<()> {
        let resumed = self.resumable(view).map(|pending| pending.node);
        for node in self.remaining(view) {
            if resumed == Some(node.id) {
                println!("Node {}: wait until it has rejoined", node.id);
                continue;
            }
            println!("Node {}: {}", node.id, self.command_for(node)?.join(" "));
            let obstacles = waiting::none_of(&self.arguments.accepted.obstacles(view, node.id)).err().unwrap_or_default();
            obstacles.iter().for_each(|obstacle| println!("  It cannot stop now: {obstacle}"));
        }
        println!("Nothing was changed.");
        Ok(())
    }

    async fn restart_all(&mut self, view: &ClusterView) -> anyhow::Result<()> {
        if let Some(pending) = self.resumable(view) {
            println!("Resuming with node {}.", pending.node);
            self.finish(pending).await?;
        }
        while let Some((node, was_down)) = self.wait_for_next().await? {
            let words = self.command_for(&node)?;
            let mut pending =
                Pending { node: node.id, was_down, has_stopped: false, incarnation: node.incarnation, command_succeeded: false };
            self.state.set_pending(&pending)?;
            println!("Restarting node {}: {}", pending.node, words.join(" "));
            let timeout = self.timeout;
            tokio::select! {
                result = command::run(&words, timeout) => result?,
                result = self.watch_for_stop(&mut pending) => match result? {},
            }
            pending.command_succeeded = true;
            self.state.set_pending(&pending)?;
            self.finish(pending).await?;
            if node.broker.is_some() && !self.remaining(view).is_empty() && self.may_serve_http(node.id).await {
                println!("Waiting {} s for gateways to use node {} again.", GATEWAY_WAIT.as_secs(), node.id);
                Clock::Real.sleep(GATEWAY_WAIT).await;
            }
        }
        Ok(())
    }

    /// Only its absence proves the restart of a node without an incarnation, and the command may not end before the node is back.
    async fn watch_for_stop(&mut self, pending: &mut Pending) -> anyhow::Result<Infallible> {
        while pending.incarnation.is_none() && !pending.has_stopped {
            pending.has_stopped = is_seen_stopped(&poll(&self.watcher).await, pending.node, self.has_one_node);
            if pending.has_stopped {
                self.state.set_pending(pending)?;
            }
            Clock::Real.sleep(waiting::POLL).await;
        }
        std::future::pending().await
    }

    /// Also true if the broker's options cannot be read.
    async fn may_serve_http(&self, id: i32) -> bool {
        let broker = ConfigResource::broker(id);
        let described = self.admin.describe_configs(std::slice::from_ref(&broker)).await;
        let Some(Ok(entries)) = described.ok().and_then(|mut described| described.remove(&broker)) else { return true };
        let mut listeners = entries.iter().filter(|entry| HTTP_LISTENERS.contains(&entry.name.as_str()));
        listeners.any(|entry| entry.value.as_ref().is_some_and(|address| !address.is_empty()))
    }

    /// The next node, once it can stop, and whether it is down. `None` if all are done.
    async fn wait_for_next(&self) -> anyhow::Result<Option<(NodeView, bool)>> {
        waiting::until(&self.admin, self.timeout, "the next node to be safe to stop", waiting::Links::Tested, |view| {
            waiting::complete(view)?;
            let Some(&node) = self.remaining(view).first() else { return Ok(None) };
            waiting::none_of(&self.arguments.accepted.obstacles(view, node.id))?;
            Ok(Some((node.clone(), view.is_down(node.id))))
        })
        .await
    }

    async fn finish(&mut self, mut pending: Pending) -> anyhow::Result<()> {
        let id = pending.node;
        let rejoined = |view: &ClusterView| {
            pending.has_stopped |= is_seen_stopped(view, id, self.has_one_node);
            let node = view.nodes.get(&id);
            match node.map(|node| (has_restarted(&pending, node), is_down(node))) {
                Some((Some(false), _)) => return Err(vec![format!("node {id} still runs the process from before the command")]),
                Some((None, false)) => return Err(vec![format!("node {id} has not been seen to stop since the command")]),
                Some((None, true)) => {
                    waiting::none_of_expected(&rejoin_obstacles(view, id))?;
                    return Err(vec![format!("node {id} does not respond")]);
                }
                // It may need the other nodes that are down in order to rejoin. `can_stop` still guards the running ones.
                Some((Some(true), _))
                    if pending.was_down && view.nodes.keys().any(|it| *it != id && self.is_wanted(*it) && view.is_down(*it)) =>
                {
                    return Ok(false);
                }
                Some((Some(true), _)) | None => {}
            }
            waiting::none_of_expected(&rejoin_obstacles(view, id))?;
            Ok(node.and_then(|node| node.broker.as_ref()).is_some_and(|broker| !broker.in_maintenance))
        };
        let goal = format!("node {id} to restart and rejoin");
        let may_lead = waiting::until(&self.watcher, self.timeout, &goal, waiting::Links::Known, rejoined).await;
        if may_lead.is_err() {
            // The next run repeats the command, unless the node has restarted by then.
            self.state.set_pending(&Pending { command_succeeded: false, ..pending })?;
        }
        if may_lead? && let Err(error) = leadership::elect_preferred(&self.admin, id).await {
            eprintln!("milena: warning: {error}");
        }
        self.state.finish_pending()?;
        println!("Node {id} has rejoined.");
        Ok(())
    }
}
