//! Asks the other replicas before retention deletes records, so that one wrong option, clock, segment or file time deletes nothing.
//! `engine/log/agreement` judges their answers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_config::{tiering, topic};
use milena_engine::journal::Key;
use milena_engine::log::agreement::{self, Answer, Permit, Wait};
use milena_engine::log::reserve::Pressure;
use milena_engine::log::retain::RetentionOptions;
use milena_engine::metadata::{Image, is_held_name};
use milena_engine::types::{BrokerId, Now, Offset, Timestamp};
use milena_reports::health::RetentionWait;
use milena_support::lock;

use super::Maintenance;
use crate::replica::Replicas;
use crate::replica::partition::Partition;
use crate::replica::peers::{Action, Peers};

/// The partitions that a report names for each reason.
const EXAMPLES_MAX: usize = 5;

/// A replicated partition without an entry deletes nothing by retention.
pub(super) type Permits = BTreeMap<Key, Permit>;

/// The partitions whose retention waited in the last round, by reason.
#[derive(Debug, Default)]
pub struct Waits(Mutex<BTreeMap<Wait, RetentionWait>>);

impl Waits {
    fn last(&self) -> MutexGuard<'_, BTreeMap<Wait, RetentionWait>> {
        lock(&self.0)
    }

    pub fn report(&self) -> Vec<RetentionWait> {
        self.last().values().cloned().collect()
    }

    /// Logs each reason that is new, or that applies to another number of partitions.
    fn replace(&self, waits: BTreeMap<Wait, RetentionWait>) {
        let mut last = self.last();
        for (reason, wait) in &waits {
            if last.get(reason).is_none_or(|before| before.count != wait.count) {
                let hint = "`milena cluster status` gives the remedy";
                tracing::warn!(partitions = wait.count, reason = reason.name(), hint, "retention_waits_for_peer");
            }
        }
        *last = waits;
    }
}

/// The result of asking about all partitions.
#[derive(Debug, Default)]
pub(super) struct Opinions {
    pub(super) permits: Permits,
    /// Some partition may not delete all that it wants to, so another round is needed even if nothing is written.
    pub(super) is_incomplete: bool,
}

/// Uses one connection for each broker, and gives up on a broker after its first failure.
pub(super) async fn collect(maintenance: &Maintenance, now: Now) -> Opinions {
    let hosted = Arc::clone(&maintenance.replicas.partitions.hosted());
    let mut round = Round { maintenance, now, image: maintenance.node.image(), peers: None, has_checked_space: false };
    let mut opinions = Opinions::default();
    let mut waits: BTreeMap<Wait, RetentionWait> = BTreeMap::new();
    for partition in hosted.topics_with_held().flat_map(|topic| topic.partitions()) {
        let mut note = |reason: Wait, detail: String| {
            if is_held_name(&partition.topic) {
                return;
            }
            let wait = waits.entry(reason).or_default();
            reason.name().clone_into(&mut wait.reason);
            wait.count += 1;
            if wait.examples.len() < EXAMPLES_MAX {
                wait.examples.push(format!("{}-{}{detail}", partition.topic, partition.index.get()));
            }
        };
        if let Ok(Some(end)) = partition.look(|log, view| log.held_by_future_timestamp(now.wall, view.high_watermark)) {
            note(Wait::FutureTimestamp, format!(" before offset {end}"));
        }
        let Some(opinion) = round.consult(partition).await else { continue };
        opinions.permits.insert(partition.key(), opinion.permit);
        opinions.is_incomplete |= opinion.is_incomplete;
        if let Some(reason) = opinion.wait {
            note(reason, String::new());
        }
    }
    maintenance.housekeeping.waits.replace(waits);
    opinions
}

/// Whether the topic's options pause its retention. The pause gives way on a full disk, unless the records can move to the store.
pub(super) fn is_paused(replicas: &Replicas, partition: &Partition) -> bool {
    let image = replicas.node.image();
    let Some(options) = image.topic_configs(partition.name_in(&image)) else { return false };
    let until = options.get(topic::RETENTION_PAUSED_UNTIL_MS.row.name).and_then(|until| until.trim().parse().ok()).map(Timestamp);
    until.is_some_and(|until| replicas.node.now().wall < until) && (partition.pressure() == Pressure::None || tiering::is_enabled(options))
}

struct Opinion {
    permit: Permit,
    is_incomplete: bool,
    wait: Option<Wait>,
}

struct Round<'a> {
    maintenance: &'a Maintenance,
    now: Now,
    image: Arc<Image>,
    /// Connected at the first question.
    peers: Option<Peers>,
    has_checked_space: bool,
}

impl Round<'_> {
    /// `None` if the partition's own options and clock delete nothing.
    async fn consult(&mut self, partition: &Partition) -> Option<Opinion> {
        let replicas = &self.maintenance.replicas;
        let own_time = self.now.wall;
        let wanted = partition.due_for_retention(replicas, own_time, Permit::UNLIMITED)?;
        if is_paused(replicas, partition) {
            return Some(Opinion { permit: Permit::default(), is_incomplete: true, wait: Some(Wait::Paused) });
        }
        let is_disk_full = self.is_nearly_full(partition).await;
        let second_clock = self.maintenance.housekeeping.second_clock.at(self.now);
        let agreed_time = second_clock.retention_time(own_time, partition.is_replicated() && !is_disk_full);
        let due = |time: Timestamp, permit: Permit| partition.due_for_retention(replicas, time, permit);
        let is_granted = |time: Timestamp, permit: Permit| due(time, permit).is_some_and(|due| due.includes(wanted));
        let options = partition.look(|log, _| log.retention_options()).ok()?;

        let witnesses = self.witnesses(partition)?;
        let mut answers = Vec::new();
        let mut permit = if witnesses.is_empty() { Permit::UNLIMITED } else { agreement::permit(&[], is_disk_full) };
        for &witness in &witnesses {
            answers.extend(self.ask(partition, witness, options.at(agreed_time.unwrap_or(own_time)).cutoff).await);
            permit = agreement::permit(&answers, is_disk_full);
            if !answers.is_empty() && is_granted(own_time, permit) {
                break;
            }
        }
        let wait = if is_granted(own_time, permit) {
            match agreed_time {
                Some(time) if is_granted(time, permit) => return Some(Opinion { permit, is_incomplete: false, wait: None }),
                Some(_) => Some(Wait::ClocksDiffer),
                // Only retention by age needs the second clock, and the next round reads it again.
                None => None,
            }
        } else if agreed_time.is_some_and(|time| time != own_time) {
            Some(Wait::ClocksDiffer)
        } else {
            let lacks_records = due(own_time, Permit { aged_to: Permit::UNLIMITED.aged_to, ..permit }) != due(own_time, permit);
            agreement::wait(options, own_time, &answers, lacks_records)
        };
        if wait == Some(Wait::RecordsDiffer) {
            report_contradiction(self.maintenance, partition, permit);
        }
        Some(Opinion { permit, is_incomplete: true, wait })
    }

    /// Measures the disks once in a round, because only writes do so otherwise, and another program may have filled one.
    async fn is_nearly_full(&mut self, partition: &Partition) -> bool {
        let replicas = &self.maintenance.replicas;
        if !std::mem::replace(&mut self.has_checked_space, true) {
            let checking = Arc::clone(replicas);
            replicas.background.run(move || checking.log_directories.paths().for_each(|directory| checking.check_space(directory))).await;
        }
        replicas.is_nearly_full(partition)
    }

    /// The replicas that can confirm a deletion. One that a reassignment is adding has yet to copy the records.
    fn witnesses(&self, partition: &Partition) -> Option<Vec<BrokerId>> {
        let published = self.image.topic_or_held(partition.topic_id)?.partitions.get(&partition.index)?;
        let others = published.replicas.iter().filter(|id| **id != self.maintenance.node.id() && !published.adding.contains(id));
        Some(others.copied().collect())
    }

    /// `None` if the replica is unavailable.
    async fn ask(&mut self, partition: &Partition, witness: BrokerId, cutoff: Option<Timestamp>) -> Option<Answer> {
        let node = &self.maintenance.node;
        let brokers = self.image.brokers().map(|broker| &broker.id).filter(|id| **id != node.id());
        let peers = self.peers.get_or_insert_with(|| Peers::among(node, partition.key(), brokers));
        peers.switch_to(partition.key());
        let cutoff_ms = cutoff.map_or(i64::MIN, Timestamp::get);
        let response = peers.call(witness, Action::Expired { cutoff_ms }).await?;
        let retention = response.retention?;
        Some(Answer {
            options: RetentionOptions { ms: retention.ms, bytes: retention.bytes },
            now: Timestamp(response.now_ms),
            expired_to: Offset(response.expired_to),
            has_young_record: response.has_young_record,
        })
    }
}

/// The scrub compares the replicas and repairs the one that is outvoted. Compaction can cause such a difference without damage.
fn report_contradiction(maintenance: &Maintenance, partition: &Partition, permit: Permit) {
    let offset = permit.aged_to;
    let is_due = partition.integrity(|integrity| integrity.scrubbed_at() == Timestamp::default());
    if partition.cleaned_to().is_none() {
        let hint = "another replica has a newer record at this offset; the records are kept and the scrub compares the replicas";
        tracing::warn!(topic = %partition.topic, partition = partition.index.get(), offset = offset.get(), hint, "retention_contradicted");
        if !is_due && partition.change_integrity(&maintenance.replicas, |integrity, _| integrity.on_scrubbed(Timestamp::default())).is_ok()
        {
            maintenance.scrub.look_again();
        }
    }
}
