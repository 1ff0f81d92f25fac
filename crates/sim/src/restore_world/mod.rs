//! Three clusters on one object store: production, a rehearsal beside it, and the cluster that replaces it.
//!
//! Production is frozen after a given number of store requests into an upload, a metadata backup, a topic's deletion or the replacement
//! of a compacted topic's backup. One kind of object is then made missing, stale or corrupt, and a new cluster restores. Production
//! returns with its request still in flight, and goes on writing and deleting.
//!
//! `history` knows only what clients were told, and checks what each cluster serves with ordinary fetches.

mod damage;
mod history;

use std::sync::Arc;
use std::time::Duration;

use milena_admin::storage::RestoreOptions;
use milena_admin::storage::restore::Restored;
use milena_os::entropy::Random;
use milena_testkit::cluster::ClusterBuilder;
use milena_testkit::{TestCluster, simulate, simulation};

use self::damage::{DAMAGES, Damage, Objects};
use self::history::{Completeness, History};
use crate::check::{Violation, erased_files_are_closed};
use crate::outcome::Outcome;
use crate::table::Table;

/// Each activity ends within this many requests to the store.
const STEPS: u64 = 32;
const ACTIVITIES: [Activity; 4] = [Activity::Upload, Activity::Backup, Activity::Deletion, Activity::Replacement];
/// The seeds below this number give every combination of activity, step and damage once.
pub const SEEDS: u64 = DAMAGES * STEPS * ACTIVITIES.len() as u64;

const ORDERS: &str = "orders";
const TABLE: &str = "table";
const DOOMED: &str = "doomed";
const LATE: &str = "late";
const OPTIONS: [(&str, &str); 10] = [
    ("milena.undelete.ms", "0"),
    ("remote.log.storage.system.enable", "true"),
    ("rsm.config.storage.root", "/tier"),
    ("remote.log.manager.task.interval.ms", "250"),
    ("remote.log.manager.task.retry.backoff.max.ms", "500"),
    ("milena.tier.upload.deadline.ms", "100"),
    ("log.retention.check.interval.ms", "250"),
    ("log.initial.task.delay.ms", "100"),
    ("log.segment.delete.delay.ms", "100"),
    ("log.cleaner.backoff.ms", "250"),
];
const TIERED: [(&str, &str); 3] = [("remote.storage.enable", "true"), ("local.retention.ms", "100"), ("retention.ms", "-1")];
/// Its backup is replaced soon after each compaction.
const COMPACTED: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "500")];

/// What production is doing when it is frozen.
#[derive(Debug, Clone, Copy)]
enum Activity {
    /// It may include a merge of small segments.
    Upload,
    Backup,
    Deletion,
    Replacement,
}

struct World {
    random: Random,
    replicas: usize,
    operations: u64,
    violations: Vec<Violation>,
}

/// Runs the world of `seed`.
pub(crate) fn run(seed: u64) -> Outcome {
    // The factor is coprime to the number of combinations, so that a few seeds already vary every dimension.
    let case = (seed % SEEDS) * 641 % SEEDS;
    let (damage, step) = (Damage::nth(case % DAMAGES), case / DAMAGES % STEPS);
    let activity = ACTIVITIES[(case / DAMAGES / STEPS) as usize];
    let mut random = Random::new(seed);
    simulate(random.next_u64(), async move {
        simulation::set_step(Duration::from_millis(10));
        tracing::info!(?activity, step, ?damage, "case");
        let replicas = if random.chance(200) { 2 } else { 1 };
        let mut world = World { random, replicas, operations: 0, violations: Vec::new() };
        let trace = Box::pin(world.run(activity, step, damage)).await;
        Outcome { operations: world.operations, crashes: 1, trace, violations: world.violations, table: Table::default() }
    })
}

async fn sleep(cluster: &TestCluster, milliseconds: u64) {
    cluster.os().clock.sleep(Duration::from_millis(milliseconds)).await;
}

fn objects(cluster: &TestCluster) -> Objects {
    cluster.network().store().with_objects(|all| all.clone())
}

fn is_success(restored: &Restored) -> bool {
    restored.verification.findings.problems.is_empty() && restored.verification.findings.unchecked.is_empty()
}

impl World {
    fn violation(&mut self, invariant: &'static str, what: String) {
        self.violations.push(Violation { invariant, what });
    }

    async fn start(&mut self, builder: ClusterBuilder) -> TestCluster {
        builder.with_first_id(self.random.chance(500)).combined(1).brokers(self.replicas - 1).options(&OPTIONS).start().await
    }

    async fn check(&mut self, cluster: &TestCluster, history: &History, completeness: Completeness) {
        self.operations += 1;
        self.violations.extend(history.check(cluster, completeness).await);
    }

    /// Returns the network's trace.
    async fn run(&mut self, activity: Activity, step: u64, damage: Option<Damage>) -> u64 {
        let mut old = self.start(TestCluster::builder()).await;
        let mut history = History::new("production");
        let earlier = Box::pin(self.fill(&old, &mut history)).await;
        let rehearsal = if self.random.chance(300) { Box::pin(self.rehearse(&old, &mut history)).await } else { None };
        Box::pin(self.freeze(&mut old, &mut history, activity, step)).await;
        if let Some(damage) = damage {
            old.network().store().with_objects(|all| damage.apply(all, &earlier, &mut self.random));
        }

        let mut new = self.start(TestCluster::builder().second_cluster()).await;
        let restored = Box::pin(self.restore(&new, &history, damage.is_some())).await;
        let completeness = if damage.is_none() { Completeness::Whole } else { Completeness::Partial };
        if let Some((mut continued, is_whole)) = restored {
            if is_whole {
                continued.write(&new, &[ORDERS, TABLE], 3).await;
                sleep(&new, 1500).await;
            }
            Box::pin(self.return_old(&mut old, &mut history)).await;
            self.check(&old, &history, completeness).await;
            // A restart empties its caches.
            new.kill_all(&new.ids()).await;
            new.restart_all(&new.ids()).await;
            self.check(&new, &continued, if is_whole { Completeness::Whole } else { Completeness::Partial }).await;
        }
        if let Some((cluster, history)) = rehearsal {
            self.check(&cluster, &history, completeness).await;
        }
        if let Some((name, _)) = objects(&new).iter().find(|(_, bytes)| bytes.windows(9).any(|window| window == b"rehearsal")) {
            self.violation("rehearsal_only_reads", format!("{name} has a record of the rehearsal"));
        }
        self.violations.extend(erased_files_are_closed::check_cluster(&new).await);
        new.network().trace()
    }

    /// Returns the objects as they were before the last uploads and the last backup.
    async fn fill(&mut self, old: &TestCluster, history: &mut History) -> Objects {
        history.create(old, ORDERS, self.replicas, &TIERED).await;
        history.create(old, TABLE, self.replicas, &COMPACTED).await;
        // The leader merges small segments once it has evicted sixteen.
        for _ in 0..if self.random.chance(300) { self.random.between(13, 16) } else { 1 } {
            history.write(old, &[ORDERS], 1).await;
            sleep(old, 800).await;
        }
        history.write(old, &[ORDERS, TABLE], 3).await;
        sleep(old, 1000).await;
        let earlier = objects(old);
        history.create(old, DOOMED, self.replicas, &TIERED).await;
        history.write(old, &[ORDERS, TABLE, DOOMED], 3).await;
        sleep(old, 1500).await;
        earlier
    }

    /// A restore beside production must be refused, and a rehearsal must leave production alone whatever its clients do.
    async fn rehearse(&mut self, old: &TestCluster, history: &mut History) -> Option<(TestCluster, History)> {
        let cluster = self.start(TestCluster::builder().third_cluster()).await;
        match cluster.restore(RestoreOptions::default(), true).await {
            Err(refusal) if refusal.contains("is running") => {}
            other => self.violation("live_owner_is_kept", format!("{:?}", other.map(|it| it.verification.findings))),
        }
        let options = RestoreOptions { is_rehearsal: true, ..RestoreOptions::default() };
        let restored = match cluster.restore(options, false).await {
            Ok(restored) if is_success(&restored) => restored,
            other => {
                self.violation("restore_succeeds", format!("the rehearsal: {:?}", other.map(|it| it.verification.findings)));
                return None;
            }
        };
        let mut continued = history.continued_by("rehearsal", &restored, &mut self.violations);
        history.write(old, &[ORDERS, TABLE], 2).await;
        continued.write(&cluster, &[ORDERS, TABLE], 3).await;
        continued.delete_topic(&cluster, DOOMED).await;
        sleep(old, 1000).await;
        Some((cluster, continued))
    }

    async fn freeze(&mut self, old: &mut TestCluster, history: &mut History, activity: Activity, step: u64) {
        let store = Arc::clone(old.network().store());
        // The store stands still while the clients act, so that every request of the activity is among the counted ones.
        store.set_faults(|faults| faults.hangs = true);
        match activity {
            Activity::Upload => history.write(old, &[ORDERS], 2).await,
            Activity::Backup => {
                history.create(old, LATE, self.replicas, &TIERED).await;
                history.write(old, &[LATE], 2).await;
            }
            Activity::Deletion => history.delete_topic(old, DOOMED).await,
            Activity::Replacement => history.write(old, &[TABLE], 4).await,
        }
        // Each broker checks the claim and reports in every round, which takes requests too.
        let limit = store.requests() + step * self.replicas as u64 * if matches!(activity, Activity::Replacement) { 2 } else { 1 };
        store.set_faults(|faults| (faults.hangs, faults.hangs_after) = (false, Some(limit)));
        old.wait_for("the last request", async || (store.requests() >= limit).then_some(())).await;
        sleep(old, self.random.between(0, 300)).await;
        old.ids().into_iter().for_each(|id| old.pause(id));
        store.set_faults(|faults| faults.hangs_after = None);
    }

    /// The history of the new cluster, and whether it has reported success. `None` if it has not taken the store over.
    async fn restore(&mut self, new: &TestCluster, history: &History, is_damaged: bool) -> Option<(History, bool)> {
        let before = objects(new);
        let refusal = match new.restore(RestoreOptions::default(), false).await {
            Ok(restored) => {
                let is_whole = is_success(&restored);
                if !is_whole && !is_damaged && !history.has_topic(LATE) {
                    self.violation("restore_succeeds", format!("{:?}", restored.verification.findings));
                }
                return Some((self.adopt(new, history, &restored).await, is_whole));
            }
            Err(refusal) => refusal,
        };
        if objects(new) != before {
            self.violation("refusal_changes_nothing", refusal.clone());
        }
        // A topic's first records can reach the store before any backup describes it. The restore then says so.
        if !is_damaged && !history.has_topic(LATE) {
            self.violation("restore_succeeds", refusal.clone());
        }
        let restored = new.restore(RestoreOptions::default(), true).await.ok()?;
        if is_success(&restored) {
            self.violation("success_is_true", format!("a restore succeeds that was refused with: {refusal}"));
        }
        Some((self.adopt(new, history, &restored).await, false))
    }

    async fn adopt(&mut self, new: &TestCluster, history: &History, restored: &Restored) -> History {
        let mut claims = Vec::new();
        let continued = history.continued_by("successor", restored, &mut claims);
        if is_success(restored) {
            self.violations.extend(claims);
        }
        self.check(new, &continued, if is_success(restored) { Completeness::Whole } else { Completeness::Partial }).await;
        continued
    }

    /// Production does not know that it was replaced.
    async fn return_old(&mut self, old: &mut TestCluster, history: &mut History) {
        old.ids().into_iter().for_each(|id| old.resume(id));
        if self.random.chance(300) {
            old.kill_all(&old.ids()).await;
            old.restart_all(&old.ids()).await;
        }
        history.write(old, &[ORDERS, TABLE], 3).await;
        match self.random.below(3) {
            0 => history.delete_topic(old, ORDERS).await,
            1 => history.delete_records(old, ORDERS).await,
            _ => {}
        }
        sleep(old, 2000).await;
    }
}

#[cfg(test)]
mod tests {
    use crate::world::World;

    #[test]
    fn a_sample_of_seeds_is_clean() {
        for seed in [0, 1, 20, 2431] {
            assert!(World::Restore.run(seed).operations > 0, "seed {seed}");
        }
    }
}
