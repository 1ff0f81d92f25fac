//! `milena cluster maintenance`: keeps leadership off a running broker, and on request keeps it out of the ISRs. The active controller
//! and the leaders do that; this sets the options and waits.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use milena_admin::health::{ClusterView, PartitionView, poll, rejoin_obstacles};
use milena_client::TopicPartition;
use milena_client::admin::{Admin, ConfigChange, ConfigResource};
use milena_config::dynamic::{LEAVE_ISR, MAINTENANCE};
use milena_os::clock::Clock;

use super::leadership::{elect_preferred, names};
use super::{Connection, count, waiting};

const TIMEOUT: Duration = Duration::from_secs(20);
/// A leader removes the broker after three stall timeouts, which are 6 s by default.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Keep partition leadership off a running broker.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Move all leadership off a broker, and keep it off. The broker still replicates.
    Enable(Enable),
    /// End the maintenance of a broker, and elect its preferred leaders.
    Disable(Target),
    /// List the brokers that are in maintenance.
    List(Connection),
}

#[derive(Debug, clap::Args)]
struct Target {
    #[command(flatten)]
    connection: Connection,
    /// The ID of the broker.
    id: i32,
}

#[derive(Debug, clap::Args)]
struct Enable {
    #[command(flatten)]
    target: Target,
    /// Also take the broker out of the ISRs that can spare it, so that writes no longer wait for it. Those partitions have one in-sync
    /// copy fewer until the maintenance ends.
    #[arg(long)]
    leave_isr: bool,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    match &arguments.action {
        Action::Enable(arguments) => enable(&arguments.target.connection.admin(TIMEOUT)?, arguments).await,
        Action::Disable(target) => disable(&target.connection.admin(TIMEOUT)?, target.id).await,
        Action::List(connection) => list(&connection.admin(TIMEOUT)?).await,
    }
}

async fn enable(admin: &Admin, arguments: &Enable) -> anyhow::Result<()> {
    let id = arguments.target.id;
    let was_leaving = serving_view(admin, id).await?.leaving_isr().any(|leaving| leaving == id);
    let mut changes = vec![ConfigChange::set(MAINTENANCE, "true")];
    changes.extend(arguments.leave_isr.then(|| ConfigChange::set(LEAVE_ISR, "true")));
    alter(admin, id, &changes).await?;
    if !arguments.leave_isr {
        if was_leaving {
            println!("Broker {id} stays out of the ISRs until `milena cluster maintenance disable {id}`.");
        }
        return wait_for_leaders_to_move(admin, id).await;
    }
    println!(
        "Broker {id} is leaving the ISRs that can spare it. The price is one in-sync copy fewer: if another broker fails, writes wait until \
         broker {id} has caught up, and with min.insync.replicas=1 the leader acknowledges alone meanwhile. The status is degraded until you \
         run `milena cluster maintenance disable {id}`."
    );
    // A partition that only this broker can lead does not keep it in the ISRs of the others.
    let moved = wait_for_leaders_to_move(admin, id).await;
    wait_for_isrs(admin, id).await?;
    moved
}

async fn wait_for_isrs(admin: &Admin, id: i32) -> anyhow::Result<()> {
    let deadline = Clock::Real.monotonic() + LEAVE_TIMEOUT;
    loop {
        let view = poll(admin).await;
        let member_of = |can_spare: bool| -> Vec<TopicPartition> {
            let found = view.partitions().filter(|(_, it)| it.isr.contains(&id) && is_spare(&view, it, id) == can_spare);
            found.map(|(topic, partition)| TopicPartition::new(topic.name.as_str(), partition.index)).collect()
        };
        let waiting = member_of(true);
        if view.topics.is_some() && waiting.is_empty() {
            match &member_of(false)[..] {
                [] => println!("Broker {id} is in no ISR."),
                needed => println!("Broker {id} stays in the ISRs that cannot spare it, so writes still wait for it in {}.", names(needed)),
            }
            return Ok(());
        } else if Clock::Real.monotonic() >= deadline {
            waiting::complete(&view).map_err(|gaps| anyhow::anyhow!("the state of the cluster is unknown: {}", gaps.join("; ")))?;
            bail!(
                "{LEAVE_ISR} is set for broker {id}, but it is still in the ISR of {}: another replica does not keep up",
                names(&waiting)
            );
        }
        Clock::Real.sleep(waiting::POLL).await;
    }
}

/// Whether the leader will remove broker `id`, if the other replicas keep up.
fn is_spare(view: &ClusterView, partition: &PartitionView, id: i32) -> bool {
    let others =
        partition.isr.iter().filter(|other| **other != id && view.is_serving(**other) && !view.leaving_isr().any(|it| it == **other));
    let is_target = partition.is_reassigning() && !partition.removing.contains(&id);
    partition.leader != Some(id) && !is_target && others.count() >= partition.min_isr.max(2)
}

async fn wait_for_leaders_to_move(admin: &Admin, id: i32) -> anyhow::Result<()> {
    let deadline = Clock::Real.monotonic() + TIMEOUT;
    loop {
        let view = poll(admin).await;
        let (movable, stuck) = led_by(&view, id);
        if view.topics.is_some() && movable.is_empty() {
            ensure!(
                stuck.is_empty(),
                "broker {id} is in maintenance, but still leads {} that no other in-sync replica can lead; add replicas or wait for \
                 them to catch up, or run `milena cluster maintenance disable {id}`",
                names(&stuck)
            );
            println!("Broker {id} is in maintenance and leads no partition.");
            return Ok(());
        } else if Clock::Real.monotonic() >= deadline {
            bail!("{MAINTENANCE} is set for broker {id}, but {}", why_not_moved(&view, &movable));
        }
        Clock::Real.sleep(waiting::POLL).await;
    }
}

fn why_not_moved(view: &ClusterView, movable: &[TopicPartition]) -> String {
    if let Err(gaps) = waiting::complete(view) {
        return format!("the state of the cluster is unknown: {}", gaps.join("; "));
    }
    let cause = match view.active_controller().and_then(|id| view.nodes.get(&id)) {
        None => "there is no active controller".to_owned(),
        Some(_) => "`milena cluster status` may show why the other replicas cannot lead".to_owned(),
    };
    format!("it still leads {}: {cause}", names(movable))
}

async fn disable(admin: &Admin, id: i32) -> anyhow::Result<()> {
    let was_leaving = serving_view(admin, id).await?.leaving_isr().any(|leaving| leaving == id);
    let mut changes = vec![ConfigChange::delete(MAINTENANCE)];
    changes.extend(was_leaving.then(|| ConfigChange::delete(LEAVE_ISR)));
    alter(admin, id, &changes).await?;
    println!("Broker {id} is no longer in maintenance.");
    if was_leaving {
        // It can lead only where it is in sync.
        let rejoined = |view: &ClusterView| waiting::none_of(&rejoin_obstacles(view, id));
        waiting::until(admin, LEAVE_TIMEOUT, &format!("broker {id} to rejoin the ISRs"), waiting::Links::Known, rejoined).await?;
    }
    elect_preferred(admin, id).await
}

async fn list(admin: &Admin) -> anyhow::Result<()> {
    let view = waiting::complete_view(admin).await?;
    let ids: Vec<i32> = view.brokers().filter(|(_, broker)| broker.in_maintenance || broker.leaves_isr).map(|(node, _)| node.id).collect();
    if ids.is_empty() {
        println!("No broker is in maintenance.");
    }
    for id in ids {
        let led = view.partitions().filter(|(_, partition)| partition.leader == Some(id)).count();
        let leaving = if view.leaving_isr().any(|leaving| leaving == id) { " It stays out of the ISRs that can spare it." } else { "" };
        println!("Broker {id} is in maintenance and leads {}.{leaving}", count(led, "partition"));
    }
    Ok(())
}

/// A change of options goes to the broker itself, so it would wait until its timeout for one that is down.
async fn serving_view(admin: &Admin, id: i32) -> anyhow::Result<ClusterView> {
    let view = waiting::complete_view(admin).await?;
    ensure!(view.brokers().any(|(node, _)| node.id == id), "node {id} is not a registered broker");
    ensure!(view.is_serving(id), "broker {id} is down or fenced; its options can change only while it runs");
    Ok(view)
}

async fn alter(admin: &Admin, id: i32, changes: &[ConfigChange]) -> anyhow::Result<()> {
    admin.alter_configs(&ConfigResource::broker(id), changes).await.with_context(|| format!("cannot change {MAINTENANCE} of broker {id}"))
}

/// The partitions that broker `id` leads: those that another replica can take, and the others.
fn led_by(view: &ClusterView, id: i32) -> (Vec<TopicPartition>, Vec<TopicPartition>) {
    let eligible = view.brokers().filter(|(node, broker)| node.id != id && !broker.in_maintenance && view.is_serving(node.id));
    let successors: Vec<i32> = eligible.map(|(node, _)| node.id).collect();
    let (mut movable, mut stuck) = (Vec::new(), Vec::new());
    for (topic, partition) in view.partitions().filter(|(_, partition)| partition.leader == Some(id)) {
        let list = if partition.isr.iter().any(|replica| successors.contains(replica)) { &mut movable } else { &mut stuck };
        list.push(TopicPartition::new(topic.name.as_str(), partition.index));
    }
    (movable, stuck)
}
