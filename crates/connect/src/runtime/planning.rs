//! A connector's job: it stores the tasks that the connector plans, and fences the producers of the tasks before them.

use std::future::pending;

use tokio::sync::watch;

use super::Shared;
use super::job::JobContext;
use super::setup::Setup;
use crate::storage::configs::{Target, fencing_entry, task_config, task_entries};
use crate::storage::statuses::State;
use crate::{Error, Planner, Properties, Result, migration};

/// Runs until it fails or is cancelled.
pub(super) async fn run(context: &JobContext, setup: &Setup) -> Result<()> {
    tokio::select! {
        biased;
        result = follow_target(context, setup) => result,
        never = super::offsets::keep_sink_offsets(&context.shared, setup), if !setup.plugin.is_source() => match never {},
    }
}

async fn follow_target(context: &JobContext, setup: &Setup) -> Result<()> {
    let (shared, name) = (&*context.shared, &context.job.connector);
    let has_stale_tasks = || shared.configs.read(|state| !state.task_configs(name).is_empty() && state.current_tasks(name).is_none());
    migration::before_planning(shared, setup).await?;
    setup.config.clone().checked(&setup.keys).map_err(|error| migration::explain(setup, error))?;
    match context.spec.target {
        Target::Started => {
            for option in context.raw.keys().filter(|name| !super::ignored::is_read(setup, &shared.plugins, name)) {
                tracing::warn!(option, "connector_option_ignored");
            }
            return plan(context, setup).await;
        }
        Target::Paused if has_stale_tasks() => plan(context, setup).await?,
        Target::Paused => fence(shared, setup).await?,
        Target::Stopped => store(context, setup, &[]).await?,
    }
    context.report(if context.spec.target == Target::Paused { State::Paused } else { State::Stopped });
    pending().await
}

/// For a paused connector, it returns after the first plan.
async fn plan(context: &JobContext, setup: &Setup) -> Result<()> {
    let (sender, mut planned) = watch::channel(None::<Vec<Properties>>);
    let max_tasks = setup.config.number("tasks.max")?;
    let planner = Planner::new(max_tasks, if setup.plugin.is_source() { 1 } else { max_tasks }, sender.clone());
    let connector = async {
        setup.plugin.connector().plan(&setup.config, &planner).await?;
        sender.send_if_modified(|tasks| tasks.is_none() && tasks.replace(Vec::new()).is_none());
        pending().await
    };
    let keep_stored = async {
        // The stored tasks are watched too, because a worker that has lost its membership may overwrite them once more.
        let (mut configs, mut reported) = (context.shared.configs.subscribe(), false);
        loop {
            configs.mark_unchanged();
            let tasks = planned.borrow_and_update().clone();
            if let Some(tasks) = tasks {
                if tasks.len() > max_tasks {
                    return Err(Error::failed(format_args!("the connector planned {} tasks, but tasks.max is {max_tasks}", tasks.len())));
                }
                let tasks: Vec<_> = tasks.iter().map(|task| task_config(&context.raw, task)).collect();
                store(context, setup, &tasks).await?;
                if context.spec.target == Target::Paused {
                    return Ok(());
                }
                if !std::mem::replace(&mut reported, true) {
                    context.report(State::Running);
                }
            }
            tokio::select! {
                biased;
                _ = planned.changed() => {}
                _ = configs.changed() => {}
            }
        }
    };
    tokio::select! {
        biased;
        result = connector => result,
        result = keep_stored => result,
    }
}

async fn store(context: &JobContext, setup: &Setup, tasks: &[Properties]) -> Result<()> {
    let (configs, name) = (&context.shared.configs, &context.job.connector);
    let (is_current, differs) = configs.read(|state| {
        let version = state.connectors.get(name).map(|connector| connector.version);
        (version == Some(context.spec.version) && state.target(name) == context.spec.target, state.task_configs(name) != tasks)
    });
    // Otherwise, the supervisor is about to stop this job.
    if !is_current {
        return Ok(());
    }
    if differs {
        tracing::info!(tasks = tasks.len(), "tasks_planned");
        configs.apply(&task_entries(name, tasks)).await?;
    }
    fence(&context.shared, setup).await
}

/// Fences the producers of the previous tasks, and then lets the current ones start (KIP-618).
///
/// A new task fences its own predecessor. This covers the others, whose source partitions it may have taken over.
pub(super) async fn fence(shared: &Shared, setup: &Setup) -> Result<()> {
    let (name, settings) = (setup.name(), &shared.settings);
    let unfenced = || shared.configs.read(|state| Some((state.unfenced(name)?, state.task_configs(name).len())));
    while let Some(round @ ((_, previous), count)) = unfenced().filter(|_| settings.fences()) {
        if setup.plugin.is_source() && previous > 0 && (previous, count) != (1, 1) {
            let ids: Vec<String> = (0..previous).map(|task| settings.transactional_id(name, task)).collect();
            let clients = setup.clients(shared, |defaults| defaults)?;
            let admin = clients.admin.set("bootstrap.servers", clients.producer.get("bootstrap.servers").unwrap_or_default()).admin()?;
            admin.try_fence_producers(&ids).await?.into_values().try_for_each(|fenced| fenced)?;
        }
        shared.configs.read_to_end().await?;
        if unfenced() == Some(round) {
            shared.configs.apply(&[fencing_entry(name, count)]).await?;
        }
    }
    Ok(())
}
