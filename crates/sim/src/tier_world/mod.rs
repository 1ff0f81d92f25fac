//! A tiered topic on three brokers, under faults of the nodes and of the object store.
//!
//! One client writes plain and transactional records between the faults, and reads at random offsets. The run ends in one of two ways:
//! every replica must serve every record and deleting the topic must empty the store, or all nodes are lost and a restored cluster must
//! serve a prefix without aborted or undecided records.
//!
//! Not modelled: unclean elections, damaged objects and compacted topics, which have integration tests.

mod client;

use std::time::Duration;

use milena_admin::storage::{StorageRequest, TierPartition};
use milena_os::entropy::Random;
use milena_os::store::StoreFaults;
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_testkit::{TestCluster, simulate, simulation};

use self::client::{Model, TOPIC};
use crate::check::erased_files_are_closed;
use crate::outcome::Outcome;
use crate::table::Table;

const BROKERS: [i32; 3] = [2, 3, 4];
const STEPS: u64 = 8;
const OPTIONS: [(&str, &str); 16] = [
    ("milena.undelete.ms", "2000"),
    ("remote.log.storage.system.enable", "true"),
    ("rsm.config.storage.root", "/tier"),
    ("remote.log.manager.task.interval.ms", "250"),
    ("remote.log.manager.task.retry.backoff.ms", "100"),
    ("remote.log.manager.task.retry.backoff.max.ms", "400"),
    ("milena.tier.upload.deadline.ms", "500"),
    ("log.retention.check.interval.ms", "500"),
    ("log.initial.task.delay.ms", "100"),
    ("log.segment.delete.delay.ms", "200"),
    ("min.insync.replicas", "2"),
    ("broker.heartbeat.interval.ms", "300"),
    ("broker.session.timeout.ms", "1000"),
    ("replica.lag.time.max.ms", "1000"),
    ("replica.fetch.backoff.ms", "200"),
    ("transaction.state.log.num.partitions", "1"),
];

/// Runs the world of `seed`.
pub(crate) fn run(seed: u64) -> Outcome {
    let mut random = Random::new(seed);
    simulate(random.next_u64(), async { Box::pin(run_world(random)).await })
}

async fn run_world(mut random: Random) -> Outcome {
    simulation::set_step(Duration::from_millis(10));
    let skips = ("follower.fetch.last.tiered.offset.enable", if random.chance(500) { "true" } else { "false" });
    let mut cluster = TestCluster::builder().controllers(1).brokers(3).options(&OPTIONS).options(&[skips]).start().await;
    let local = if random.chance(500) { ("local.retention.ms", "300") } else { ("local.retention.bytes", "400") };
    cluster
        .create_topic(
            TOPIC,
            1,
            3,
            &[("remote.storage.enable", "true"), ("segment.index.bytes", "48"), ("index.interval.bytes", "1"), local],
        )
        .await;
    let (mut model, mut crashes) = (Model::default(), 0);
    for _ in 0..STEPS {
        let faults = store_faults(&mut random);
        tracing::info!(?faults, "store");
        cluster.network().store().set_faults(|current| *current = faults);
        model.write(&cluster, &mut random).await;
        crashes += inject_fault(&mut cluster, &mut model, &mut random).await;
        model.probe(&cluster, &mut random).await;
    }
    cluster.network().store().set_faults(|faults| *faults = StoreFaults::default());
    if random.chance(400) {
        Box::pin(lose_everything(&mut cluster, &mut model)).await;
    } else {
        Box::pin(check_and_delete(&cluster, &mut model)).await;
    }
    model.violations.extend(erased_files_are_closed::check_cluster(&cluster).await);
    Outcome {
        operations: model.operations,
        crashes,
        trace: cluster.network().trace(),
        violations: model.violations,
        table: Table::default(),
    }
}

fn store_faults(random: &mut Random) -> StoreFaults {
    let mut faults = StoreFaults::default();
    faults.latency = Duration::from_millis(random.between(0, 80));
    match random.below(8) {
        0 => faults.failures = 1000,
        1 => faults.hangs = true,
        2..=4 => (faults.failures, faults.lost_responses, faults.late_effects) = (40, 60, 60),
        5 | 6 => faults.failures = 300,
        _ => {}
    }
    faults
}

/// Injects one fault, writes meanwhile if two brokers are left, and repairs it. Returns the number of crashes.
async fn inject_fault(cluster: &mut TestCluster, model: &mut Model, random: &mut Random) -> u64 {
    let leader = cluster.wait_for_leader(TOPIC, 0).await;
    let (kind, id) = (random.below(7), if random.chance(600) { leader } else { BROKERS[random.below(3) as usize] });
    tracing::info!(id, kind, "fault");
    let crashed = if kind == 0 { BROKERS.to_vec() } else { vec![id] };
    match kind {
        0 | 1 => cluster.power_off(&crashed).await,
        2 | 3 => cluster.kill(id).await,
        4 => cluster.pause(id),
        5 => cluster.partition(&[id]),
        _ => model.delete_records(cluster, random).await,
    }
    if kind != 0 {
        model.write(cluster, random).await;
    }
    cluster.os().clock.sleep(Duration::from_millis(random.between(50, 900))).await;
    if kind == 3 {
        cluster.wipe(id);
    }
    match kind {
        0..=3 => cluster.restart_all(&crashed).await,
        4 => cluster.resume(id),
        _ => cluster.heal(),
    }
    // A replica that is behind the leader's local records needs the store to rejoin.
    cluster.network().store().set_faults(|faults| (faults.hangs, faults.failures) = (false, faults.failures.min(300)));
    cluster.wait_for_isr(TOPIC, 0, &BROKERS).await;
    if kind <= 3 { crashed.len() as u64 } else { 0 }
}

async fn leader_state(cluster: &TestCluster) -> Option<TierPartition> {
    let report = cluster.storage(cluster.wait_for_leader(TOPIC, 0).await, &StorageRequest::DescribeTier).await?.tier?;
    report.partitions.into_iter().find(|partition| partition.topic == TOPIC && !partition.is_restoring)
}

async fn check_and_delete(cluster: &TestCluster, model: &mut Model) {
    model.end_transaction(cluster, false).await;
    let is_settled = |state: &TierPartition| state.stored_end.unwrap_or(state.log_start) == state.log_end && state.local_bytes <= 1500;
    let end = cluster.wait_for("the uploads and evictions", async || leader_state(cluster).await.filter(is_settled)).await.log_end;
    for broker in BROKERS {
        model.check(cluster, broker, end).await;
    }
    let request = DeleteTopicsRequest { topic_names: vec![TOPIC.to_owned()], timeout_ms: 5000, ..Default::default() };
    let _ = cluster.client(BROKERS[0]).await.call(&request, 4).await;
    let is_empty = async || cluster.network().store().with_objects(|all| all.keys().all(|name| !name.starts_with("topics/"))).then_some(());
    cluster.wait_for("an empty store", is_empty).await;
}

async fn lose_everything(cluster: &mut TestCluster, model: &mut Model) {
    let has_backup =
        async || cluster.network().store().with_objects(|all| all.keys().any(|name| name.starts_with("metadata/"))).then_some(());
    cluster.wait_for("a backup", has_backup).await;
    cluster.os().clock.sleep(Duration::from_secs(1)).await;
    let stored_end = cluster.wait_for("a report", async || leader_state(cluster).await).await.stored_end;
    cluster.power_off(&cluster.ids()).await;
    let restored = TestCluster::builder().second_cluster().controllers(1).brokers(3).options(&OPTIONS).start().await;
    if let Err(refusal) = restored.start_restore(Default::default()).await {
        return model.violation("restore_succeeds", refusal);
    }
    let end = restored.wait_for("the restore", async || leader_state(&restored).await).await.log_end;
    if Some(end) < stored_end {
        model.violation("restore_succeeds", format!("the log ends at {end}, but the store had it up to {stored_end:?}"));
    }
    model.on_restored(end);
    for broker in restored.broker_ids() {
        model.check(&restored, broker, end).await;
    }
}

#[cfg(test)]
mod tests {
    use crate::world::World;

    #[test]
    fn a_sample_of_seeds_is_clean() {
        for seed in 0..4 {
            assert!(World::Tier.run(seed).operations > 0, "seed {seed}");
        }
    }
}
