//! `milena cluster replace-voter`: makes a controller with a new disk a voter again.
//!
//! The command keeps no state. Each step follows from DescribeQuorum, so a second run continues after an interruption.

use std::time::Duration;

use anyhow::{Context, bail};
use milena_client::admin::{Admin, QuorumDescription, QuorumEndpoint, QuorumReplica};
use milena_config::listener::HostPort;
use milena_os::clock::Clock;
use milena_protocol::Uuid;

use super::Connection;

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(250);
/// The old voter must have been silent for this long, and the new controller must have been caught up within this time.
const RECENT_MS: i64 = 5000;

/// Make a controller of a dynamic quorum a voter again after its disk was replaced.
///
/// Format the new disk with --no-initial-controllers and start the node first. The command removes the voter with the old directory ID
/// and adds the one with the new directory ID.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The node ID of the controller.
    id: i32,
    /// The address of its controller listener. Defaults to that of the old voter.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    address: Option<(String, u16)>,
}

struct Replacement {
    /// `None` if it has been removed already.
    old: Option<Uuid>,
    new: Uuid,
    endpoint: QuorumEndpoint,
}

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (admin, id) = (arguments.connection.announced_admin(TIMEOUT)?, arguments.id);
    let Some(Replacement { old, new, endpoint }) = wait_until_replaceable(&admin, arguments).await? else {
        println!("Node {id} is a voter and responds to the active controller. Nothing was changed.");
        return Ok(());
    };
    let address = milena_config::listener::join_address(&endpoint.host, endpoint.port);
    let retry = format!("run the command again with --address {address}");
    if let Some(old) = old {
        println!("Removing voter {id} with directory {old}. If this is interrupted, {retry}.");
        // The client may have retried a request that had taken effect.
        if let Err(error) = admin.remove_voter(id, old).await
            && find(&describe(&admin).await?.voters, id).is_some()
        {
            return Err(error).with_context(|| format!("cannot remove voter {id}"));
        }
    }
    if let Err(error) = admin.add_voter(id, new, &[endpoint]).await
        && find(&describe(&admin).await?.voters, id).is_none_or(|voter| voter.directory_id != new)
    {
        bail!("cannot add node {id} as a voter: {error}; correct the cause and {retry}, or with the node's actual address");
    }
    println!("Node {id} is a voter again, with directory {new} at {address}.");
    Ok(())
}

/// Returns `None` if the voter needs no replacement.
async fn wait_until_replaceable(admin: &Admin, arguments: &Arguments) -> anyhow::Result<Option<Replacement>> {
    let (id, deadline) = (arguments.id, Clock::Real.monotonic() + TIMEOUT);
    let mut first_seen_ms = None;
    loop {
        let quorum = describe(admin).await?;
        let now_ms = find(&quorum.voters, quorum.leader).and_then(|leader| leader.last_fetch_ms).unwrap_or_else(|| Clock::Real.now().0);
        let began_ms = *first_seen_ms.get_or_insert(now_ms);
        let is_recent = |time_ms: Option<i64>| time_ms.is_some_and(|time_ms| now_ms - time_ms < RECENT_MS);
        let (voter, observer) = (find(&quorum.voters, id), find(&quorum.observers, id));
        if quorum.voters.iter().all(|voter| voter.directory_id.0 == [0; 16]) {
            bail!("the quorum is static: a controller in controller.quorum.voters replaces its old disk by itself once it has caught up");
        }
        let is_alive = voter.is_some_and(|voter| voter.last_fetch_ms > Some(began_ms));
        let obstacle = match observer.filter(|observer| is_recent(observer.last_fetch_ms)) {
            None if is_alive => return Ok(None),
            None if voter.is_none() => bail!("node {id} is neither a voter nor a running observer of the quorum"),
            None => format!("node {id} is not running with a new disk; format it with --no-initial-controllers and start it"),
            Some(_) if voter.is_some_and(|voter| is_recent(voter.last_fetch_ms)) => {
                format!("the old voter {id} still responds, so two processes have this node ID; stop one of them")
            }
            Some(observer) if !is_recent(observer.last_caught_up_ms) => format!("node {id} has not caught up with the metadata log"),
            Some(observer) => {
                let endpoint = endpoint(&quorum, arguments)?;
                return Ok(Some(Replacement { old: voter.map(|voter| voter.directory_id), new: observer.directory_id, endpoint }));
            }
        };
        if Clock::Real.monotonic() >= deadline {
            bail!("{obstacle}");
        }
        Clock::Real.sleep(POLL).await;
    }
}

fn endpoint(quorum: &QuorumDescription, arguments: &Arguments) -> anyhow::Result<QuorumEndpoint> {
    let of = |id| find(&quorum.voters, id)?.endpoints.first();
    let id = arguments.id;
    let Some((host, port)) = &arguments.address else {
        return of(id)
            .cloned()
            .with_context(|| format!("the quorum has no address for node {id}; name its controller listener with --address"));
    };
    let known = of(id).or_else(|| of(quorum.leader)).context("the active controller reports no controller listener")?;
    Ok(QuorumEndpoint::new(&known.listener, host, *port))
}

async fn describe(admin: &Admin) -> anyhow::Result<QuorumDescription> {
    admin.describe_quorum().await.context("cannot describe the quorum; replacing a voter needs an active controller")
}

fn find(replicas: &[QuorumReplica], id: i32) -> Option<&QuorumReplica> {
    replicas.iter().find(|replica| replica.id == id)
}

fn parse_address(text: &str) -> Result<(String, u16), &'static str> {
    let parsed = HostPort::parse_lenient(text).ok().map(|address| (address.host, address.port));
    parsed.filter(|(host, port)| !host.is_empty() && *port != 0).ok_or("expected HOST:PORT")
}
