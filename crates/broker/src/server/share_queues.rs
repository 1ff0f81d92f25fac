//! The background tasks of share groups: one for each loaded share partition and each member that has timed out, one that has the
//! partitions watched, and one that prunes `__share_group_state`.

use std::sync::Arc;

use milena_requests::api::context::Broker;
use tokio::task::JoinSet;

/// Runs until the broker stops. A change that is not written by then has not been confirmed to any client.
pub(super) async fn run(broker: Arc<Broker>) {
    let mut tasks = JoinSet::new();
    let watcher = Arc::clone(&broker);
    tasks.spawn(async move { watcher.coordinator.watch_queues(&watcher.replicas).await });
    let mut stopping = std::pin::pin!(broker.node.stopping.begun());
    loop {
        tokio::select! {
            biased;
            _ = &mut stopping => break,
            Some(_) = tasks.join_next() => {}
            members = broker.coordinator.next_timed_out() => {
                for (group, member) in members {
                    let broker = Arc::clone(&broker);
                    tasks.spawn(async move { broker.coordinator.end_sessions_of(&broker.replicas, &group, &member).await });
                }
            }
            queues = broker.coordinator.queues.next_created() => {
                for queue in queues {
                    let broker = Arc::clone(&broker);
                    tasks.spawn(async move { broker.coordinator.drive(&broker.replicas, &queue).await });
                }
            }
        }
    }
    tasks.shutdown().await;
}

pub(super) async fn prune_state(broker: Arc<Broker>) {
    tokio::select! {
        biased;
        _ = broker.node.stopping.begun() => {}
        () = broker.coordinator.prune_share_state(&broker.maintenance) => {}
    }
}
