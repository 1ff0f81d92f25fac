//! `reassign --execute`.

use std::time::{Duration, Instant};

use milena_client::ErrorCode;
use milena_client::admin::{Admin, ReplicationFactorChange};
use milena_operations::changes::replicas::Move;
use milena_support::CollectByInsert;

use super::plan::{self, Moves, Plan};
use super::{Arguments, throttle};
use crate::arguments::{join, plural};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::plans;

const MOVE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn run(arguments: &Arguments, admin: &Admin, plan: &Plan, context: &mut Context) -> Result<()> {
    let ongoing = admin.list_reassignments().await?;
    if !ongoing.is_empty() && !arguments.additional {
        return rejected("reassignments are already in progress; add --additional to start more, or to change the throttle");
    }
    let targets = plan.iter().map(|(partition, placement)| (partition.clone(), placement.replicas.clone())).collect_by_insert();
    let factor_change =
        if arguments.disallow_replication_factor_change { ReplicationFactorChange::Reject } else { ReplicationFactorChange::Allow };
    let approved = plans::approve(admin, Move { targets, seen: Default::default(), factor_change }, context).await?;
    let mut current = plan::current_replicas(admin, &plan::topics(plan)).await?;
    current.retain(|partition, _| plan.contains_key(partition));
    outln!(context, "Current partition replica assignment\n\n{}\n", plan::format(&plan::with_directories(admin, current.clone()).await?));
    outln!(context, "Save this to use as the --reassignment-json-file option during rollback");
    // Nothing changes unless the operator has received the way back.
    context.flush().map_err(|failure| Failure::Setup(format!("nothing was changed: {failure}")))?;

    let moves = plan::moves(plan);
    // As in Kafka, -1 means no throttle.
    let [rate, directory_rate] = [arguments.throttle, arguments.replica_alter_log_dirs_throttle].map(|rate| u64::try_from(rate?).ok());
    if rate.is_some() || directory_rate.is_some() {
        context.warn("the throttle stays in place until --verify finds the reassignment completed");
    }
    if let Some(rate) = rate {
        throttle::limit_replication(admin, &throttle::transfers(&ongoing, &current, plan), rate, context).await?;
        outln!(context, "The inter-broker throttle limit was set to {rate} B/s");
    }
    if let Some(rate) = directory_rate {
        throttle::limit_directory_moves(admin, &moves, rate, context).await?;
        outln!(context, "The replica-alter-dir throttle limit was set to {rate} B/s");
    }

    let results = approved.perform(admin).await?;
    let failed: Vec<String> =
        results.iter().filter_map(|(it, result)| Some(format!("{it}: {}", context.explain(result.as_ref().err()?)))).collect();
    if !failed.is_empty() {
        return rejected(format!("{} of {} reassignments were not started:\n{}", failed.len(), plan.len(), failed.join("\n")));
    }
    outln!(context, "Successfully started partition reassignment{} for {}", plural(plan.len()), join(plan.keys(), ","));
    plans::conclude(approved.review(), context);
    start_moves(admin, moves, arguments.timeout, context).await
}

/// A broker rejects the move of a replica until it has learned that it hosts it, so such moves are retried.
pub(super) async fn start_moves(admin: &Admin, mut moves: Moves, timeout_ms: u32, context: &mut Context) -> Result<()> {
    let deadline = Instant::now() + Duration::from_millis(timeout_ms.into());
    loop {
        for (broker, pending) in &mut moves {
            for (partition, result) in admin.try_alter_replica_log_dirs(*broker, pending).await? {
                match result {
                    Err(error) if error.code() == Some(ErrorCode::ReplicaNotAvailable) => {}
                    Err(error) => return rejected(format!("cannot move {partition} on broker {broker}: {}", context.explain(&error))),
                    Ok(()) => {
                        let Some(directory) = pending.remove(&partition) else { continue };
                        outln!(
                            context,
                            "Successfully started moving log directory to {directory} for replica {partition} with broker {broker}"
                        );
                    }
                }
            }
        }
        moves.retain(|_, pending| !pending.is_empty());
        if moves.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let late = moves.iter().map(|(broker, pending)| format!("{} on broker {broker}", join(pending.keys(), ",")));
            return rejected(format!("these moves between log directories did not start within {timeout_ms} ms: {}", join(late, "; ")));
        }
        tokio::time::sleep(MOVE_RETRY_INTERVAL).await;
    }
}
