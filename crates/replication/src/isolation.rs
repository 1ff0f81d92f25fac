//! Sends clients elsewhere while this broker has no controller and may have been replaced as a leader (`replica/partition/doubt`).

use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::PEER_STALL_TIMEOUT_MS;
use milena_control::controller::stall_timeout;
use milena_storage::replica::Replicas;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Sets no timer while there is an active controller.
pub(crate) async fn run(replicas: Arc<Replicas>) {
    let node = &replicas.node;
    let Some(stall) = stall_timeout(node.config.settings.get(PEER_STALL_TIMEOUT_MS)) else { return };
    // A healthy follower waits this long between two fetches.
    let silence = stall.max(2 * node.config.replication().fetch_wait_max);
    let mut active = node.cluster.controller.active();
    while active.wait_for(Option::is_none).await.is_ok() {
        tokio::select! {
            biased;
            _ = async { active.wait_for(Option::is_some).await.is_ok() } => {}
            () = Box::pin(watch(&replicas, stall, silence)) => {}
        }
        if replicas.replication.doubted_since().is_some() {
            // The entries that tell it whether it still leads come with the first contact.
            node.os.clock.sleep(CHECK_INTERVAL).await;
            check(&replicas, None);
        }
    }
}

async fn watch(replicas: &Replicas, stall: Duration, silence: Duration) {
    // An election takes less.
    replicas.node.os.clock.sleep(stall).await;
    tracing::warn!(hint = "check the controllers and this node's network", "controller_lost");
    // Fetches of quiet partitions are recorded only while there is no controller.
    replicas.node.os.clock.sleep(silence - stall).await;
    loop {
        check(replicas, Some(silence));
        replicas.node.os.clock.sleep(CHECK_INTERVAL).await;
    }
}

/// Without `silence`, it ends every doubt.
fn check(replicas: &Replicas, silence: Option<Duration>) {
    let (hosted, image, now) = (replicas.partitions.hosted(), replicas.node.image(), replicas.node.monotonic());
    let (mut woken, mut doubted) = (Vec::new(), 0);
    for partition in hosted.topics_with_held().flat_map(|topic| topic.partitions()).filter(|it| it.is_replicated() || it.is_in_doubt()) {
        let published = image.topic_or_held(partition.topic_id).and_then(|topic| topic.partitions.get(&partition.index));
        let is_in_doubt = silence.zip(published).is_some_and(|(silence, published)| partition.may_be_replaced(now, silence, published));
        partition.set_doubt(is_in_doubt, &mut woken);
        doubted += usize::from(is_in_doubt);
    }
    replicas.waiters.wake(&woken);
    match (replicas.replication.doubted_since(), doubted) {
        (None, 1..) => {
            let hint = "this broker reaches neither a controller nor their other replicas; it refuses writes and sends clients elsewhere";
            tracing::error!(partitions = doubted, hint, "broker_isolated");
            replicas.replication.set_doubted_since(Some(now));
        }
        (Some(_), 0) => {
            tracing::info!("broker_isolation_ended");
            replicas.replication.set_doubted_since(None);
        }
        _ => {}
    }
}
