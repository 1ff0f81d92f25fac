//! While a log directory is full: runs retention without its usual delays, and notices when space returns.

use std::sync::Arc;
use std::time::Duration;

use super::second_opinion::{self, Permits};
use super::{Maintenance, retention};
use crate::replica::Replicas;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Reading another broker's clock and trimming segments cost more than a check.
const CHECKS_PER_SLOW_STEP: u64 = 10;

/// Runs until it is dropped.
pub async fn run(maintenance: Arc<Maintenance>) {
    let replicas = &maintenance.replicas;
    loop {
        for check in (0_u64..).take_while(|_| replicas.full_directories().next().is_some()) {
            let is_slow_step = check.is_multiple_of(CHECKS_PER_SLOW_STEP);
            if is_slow_step {
                Box::pin(maintenance.housekeeping.second_clock.refresh(&maintenance.node)).await;
            }
            let permits = Box::pin(second_opinion::collect(&maintenance, maintenance.node.now())).await.permits;
            if is_slow_step {
                queue_trims(replicas, &permits);
            }
            let working = Arc::clone(&maintenance);
            let free_space = move || {
                retention::free_space_now(&working, &permits);
                let replicas = &working.replicas;
                replicas.full_directories().for_each(|directory| replicas.check_space(directory));
            };
            replicas.background.run(free_space).await;
            maintenance.node.os.clock.sleep(CHECK_INTERVAL).await;
        }
        replicas.space.filled.notified().await;
    }
}

/// Retention deletes only whole segments, which frees nothing while one segment holds most of a partition.
fn queue_trims(replicas: &Replicas, permits: &Permits) {
    let partitions = replicas.full_directories().flat_map(|directory| replicas.partitions_in(directory));
    for partition in partitions.filter(|partition| partition.may_trim(replicas, retention::permit_of(replicas, partition, permits))) {
        replicas.replication.to_trim.push(partition);
    }
}
