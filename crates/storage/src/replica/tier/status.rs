//! What has gone wrong with the object store, how long uploads have been pending, and how recent the stored records are.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use milena_config::tiering;
use milena_control::cluster::NodeContext;
use milena_engine::journal::Key;
use milena_engine::tier::report::{Report, ReportedBackup, ReportedPartition};
use milena_engine::tier::{Mode, names};
use milena_engine::types::{Monotonic, Offset, Timestamp};
use milena_reports::storage::{TierPartition, TierReport};
use milena_support::CollectByInsert;

use super::{Policy, Tier, TierError, lock};
use crate::replica::Replicas;

/// How long a failed read is reported if no download follows.
const READ_PROBLEM_LASTS: Duration = Duration::from_secs(300);
/// A problem that lasts is logged again after this long.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const PROBLEMS_NAMED: usize = 10;
/// An outage is one problem, which names this many of its subjects.
const OUTAGE_NAMES: usize = 4;

/// What a problem concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// The claim, the metadata backup and deleted topics.
    Cluster,
    Upkeep(Key),
    Reads(Key),
    /// A read that found an object missing or corrupt.
    Loss(Key),
}

#[derive(Debug, Default)]
pub(crate) struct Status {
    problems: Mutex<BTreeMap<Subject, Problem>>,
    /// Since when an upload has been due.
    pending: Mutex<BTreeMap<Key, Monotonic>>,
    /// The local start that has been due for longest, and since when.
    evictable: Mutex<BTreeMap<Key, (Offset, Monotonic)>>,
    /// The partitions that this broker leads and uploads.
    points: Mutex<BTreeMap<Key, Point>>,
    /// The metadata backup, if this broker maintains it.
    backup: Mutex<Option<ReportedBackup>>,
}

/// A partition's recovery point.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Point {
    pub(crate) reported: ReportedPartition,
    /// This leader has checked all objects of the partition.
    pub(crate) is_surveyed: bool,
}

#[derive(Debug)]
struct Problem {
    error: TierError,
    last_seen: Monotonic,
    last_logged: Monotonic,
}

impl Status {
    pub(crate) fn on_failure(&self, node: &NodeContext, subject: Subject, error: &TierError) {
        if *error == TierError::Changed {
            return;
        }
        node.metrics.tier_errors.increment();
        let subject = match subject {
            Subject::Reads(key) if error.is_loss() => Subject::Loss(key),
            subject => subject,
        };
        let (now, mut problems) = (node.monotonic(), lock(&self.problems));
        let alike = problems.iter().filter(|(other, known)| **other == subject || (is_outage(error) && is_outage(&known.error)));
        let (logged, partitions) = (alike.clone().map(|(_, known)| known.last_logged).max(), alike.count().max(1));
        let logged = logged.filter(|at| now < *at + LOG_INTERVAL);
        problems.insert(subject, Problem { error: error.clone(), last_seen: now, last_logged: logged.unwrap_or(now) });
        drop(problems);
        if logged.is_none() {
            tracing::warn!(subject = %describe(node, subject), partitions, %error, "tier_operation_failed");
        }
    }

    pub(crate) fn on_success(&self, subject: Subject) {
        lock(&self.problems).remove(&subject);
    }

    /// The object `name` is intact.
    pub(super) fn on_downloaded(&self, key: Key, name: &str) {
        let mut problems = lock(&self.problems);
        problems.remove(&Subject::Reads(key));
        if problems.get(&Subject::Loss(key)).is_some_and(|problem| problem.error.object().is_some_and(|lost| lost.ends_with(name))) {
            problems.remove(&Subject::Loss(key));
        }
    }

    /// An upload is due from `since` on, or none is.
    pub(crate) fn set_pending(&self, key: Key, since: Option<Monotonic>) {
        let mut pending = lock(&self.pending);
        match since {
            Some(since) => drop(pending.entry(key).or_insert(since)),
            None => drop(pending.remove(&key)),
        }
    }

    /// The local retention calls for a local start of `due_to`, if any.
    pub(crate) fn note_evictable(&self, key: Key, now: Monotonic, local_start: Offset, due_to: Option<Offset>) {
        let mut evictable = lock(&self.evictable);
        let earlier = evictable.remove(&key).filter(|(offset, _)| *offset > local_start);
        evictable.extend(due_to.map(|offset| (key, earlier.unwrap_or((offset, now)))));
    }

    /// `None` if this broker no longer leads and uploads the partition.
    pub(crate) fn set_point(&self, key: Key, point: Option<Point>) {
        match point {
            Some(point) => lock(&self.points).insert(key, point),
            None => lock(&self.points).remove(&key),
        };
    }

    pub(crate) fn set_backup(&self, backup: Option<ReportedBackup>) {
        *lock(&self.backup) = backup;
    }

    /// The recovery point of `key`, if a restore could rely on it.
    fn verified_point(&self, key: Key) -> Option<Timestamp> {
        let point = lock(&self.points).get(&key).copied().filter(|point| point.is_surveyed)?;
        let problems = lock(&self.problems);
        let is_lost =
            |subject: Subject| problems.get(&subject).is_some_and(|problem| problem.error.is_loss() || problem.error.is_disagreement());
        let is_in_doubt = problems.contains_key(&Subject::Cluster) || is_lost(Subject::Upkeep(key)) || is_lost(Subject::Loss(key));
        point.reported.complete_at.filter(|_| !is_in_doubt)
    }

    pub(super) fn retain(&self, is_hosted: impl Fn(Key) -> bool) {
        lock(&self.points).retain(|key, _| is_hosted(*key));
        lock(&self.pending).retain(|key, _| is_hosted(*key));
        lock(&self.evictable).retain(|key, _| is_hosted(*key));
        lock(&self.problems).retain(|subject, _| match subject {
            Subject::Cluster => true,
            Subject::Upkeep(key) | Subject::Reads(key) | Subject::Loss(key) => is_hosted(*key),
        });
    }
}

/// Whether the store as a whole is failing, so that every partition has this problem.
fn is_outage(error: &TierError) -> bool {
    matches!(error, TierError::Store(milena_os::store::StoreError::Failed(_)))
}

fn describe(node: &NodeContext, subject: Subject) -> String {
    let name =
        |key: Key| format!("{}-{}", node.image().topic_or_held(key.topic).map_or("a deleted topic", |topic| &topic.name), key.partition);
    match subject {
        Subject::Cluster => "the cluster".to_owned(),
        Subject::Upkeep(key) => name(key),
        Subject::Reads(key) | Subject::Loss(key) => format!("reading {}", name(key)),
    }
}

impl Tier {
    /// The backup and the partitions for this broker's next report.
    pub(super) fn status_report(&self) -> Report {
        let mut report = Report { backup: *lock(&self.status.backup), ..Report::default() };
        report.partitions = lock(&self.status.points).iter().map(|(key, point)| (*key, point.reported)).collect_by_insert();
        let image = self.node.image();
        for (subject, problem) in lock(&self.status.problems).iter() {
            match (subject, &problem.error) {
                (Subject::Cluster, TierError::Backup(_)) => {
                    report.backup = Some(ReportedBackup { is_enabled: true, is_stuck: true, ..ReportedBackup::default() });
                }
                (Subject::Upkeep(key), error) if error.is_disagreement() => {
                    let published = image.topic_or_held(key.topic).and_then(|topic| topic.partitions.get(&key.partition));
                    let Some(led) = published.filter(|it| it.leader == Some(self.node.id())) else { continue };
                    let manifest = self.known_manifest(*key).map_or(0, |manifest| manifest.number);
                    let stuck =
                        ReportedPartition { leader_epoch: led.leader_epoch, is_stuck: true, manifest, ..ReportedPartition::default() };
                    report.partitions.insert(*key, stuck);
                }
                _ => {}
            }
        }
        report
    }

    /// The loss of a segment's object lasts until the manifest drops that segment.
    fn is_current(&self, now: Monotonic, subject: Subject, problem: &Problem) -> bool {
        let object = problem.error.object().unwrap_or_default();
        match subject {
            Subject::Cluster | Subject::Upkeep(_) => true,
            Subject::Loss(key) if object.contains(&names::segments(key)) => self
                .known_manifest(key)
                .is_some_and(|manifest| manifest.segments().iter().any(|segment| object.contains(&names::segment(key, segment.id)))),
            Subject::Reads(_) | Subject::Loss(_) => now < problem.last_seen + READ_PROBLEM_LASTS,
        }
    }
}

impl Replicas {
    /// The state of tiered storage on this broker, with the partitions that it leads if `lists_partitions`. `None` if it plays no part.
    pub fn tier_report(&self, lists_partitions: bool) -> Option<TierReport> {
        let (node, hosted, mut report) = (&self.node, self.partitions.hosted(), TierReport::default());
        let (now, image) = (node.monotonic(), node.image());
        let Some(tier) = &self.tier else {
            let is_tiered = |name: &str| image.topic_configs(name).is_some_and(|overrides| tiering::is_enabled(overrides));
            let topic = hosted.topics().find(|topic| is_tiered(&topic.name) && topic.partitions().next().is_some())?;
            report.problems.push(format!("topic {} is tiered, but this broker lacks remote.log.storage.system.enable=true", topic.name));
            report.problem_count = 1;
            return Some(report);
        };
        let mut problems = lock(&tier.status.problems);
        problems.retain(|subject, problem| tier.is_current(now, *subject, problem));
        let loss = problems.iter().find(|(_, it)| it.error.is_loss() || matches!(it.error, TierError::Twin | TierError::Unexplained(_)));
        report.loss = loss.map(|(subject, it)| format!("{}: {}", describe(node, *subject), it.error));
        let (outage, others): (Vec<_>, Vec<_>) = problems.iter().partition(|(_, it)| is_outage(&it.error));
        let names: Vec<String> = outage.iter().take(OUTAGE_NAMES).map(|(subject, _)| describe(node, **subject)).collect();
        let more = if outage.len() > names.len() { format!(" and {} more partitions", outage.len() - names.len()) } else { String::new() };
        let first = outage.first().map(|(_, it)| format!("{}; this affects {}{more}", it.error, names.join(", ")));
        report.problem_count = (others.len() + usize::from(first.is_some())) as u64;
        let others = others.into_iter().map(|(subject, it)| format!("{}: {}", describe(node, *subject), it.error));
        report.problems = first.into_iter().chain(others).take(PROBLEMS_NAMED).collect();
        drop(problems);
        let pending = lock(&tier.status.pending).clone();
        let delay_ms = |since: &Monotonic| u64::try_from(now.0.saturating_sub(since.0).as_millis()).unwrap_or(u64::MAX);
        report.upload_delay_ms = pending.values().map(delay_ms).max().unwrap_or(0);
        report.eviction_delay_ms = Some(lock(&tier.status.evictable).values().map(|(_, since)| delay_ms(since)).max().unwrap_or(0));
        let role = image.store_role();
        (report.is_rehearsal, report.is_restore_unfinished) = (role.is_rehearsal, role.is_restore_unfinished);
        report.lacks_owner_epochs = tier.ownership.is_unstamped();
        let mut oldest_point = lock(&tier.status.backup).and_then(|backup| backup.current_at);
        for topic in hosted.topics() {
            let policy = Policy::of(node, &image, &topic.name);
            let is_uploaded = (policy.mode.kind().is_some() || policy.tiering.is_enabled) && !role.is_rehearsal;
            for partition in topic.partitions().filter(|partition| partition.is_leader()) {
                if is_uploaded && !policy.tiering.is_copy_disabled {
                    let point = tier.status.verified_point(partition.key());
                    // While the point is in doubt, the last known one keeps ageing.
                    let last = lock(&tier.status.points).get(&partition.key()).filter(|it| it.is_surveyed).copied();
                    oldest_point = oldest_point.into_iter().chain(last.and_then(|last| last.reported.complete_at)).min();
                    report.unverified += u64::from(point.is_none());
                } else if &*topic.name != "__transaction_state" {
                    // That topic is never uploaded, and a restore does not need it.
                    report.excluded += 1;
                }
                let manifest = tier.known_manifest(partition.key());
                let bytes = manifest.as_ref().map(|manifest| manifest.bytes());
                report.unread += u64::from(is_uploaded && bytes.is_none());
                let is_restoring = partition.awaits_store();
                // A log that is being restarted in the tier is out of service, and its ends are unknown.
                let Ok(ends) = partition.look(|log, _| (log.end().get(), log.size())) else { continue };
                (report.bytes, report.restoring) = (report.bytes + bytes.unwrap_or(0), report.restoring + u64::from(is_restoring));
                let Some(mode) = lists_partitions.then_some(policy.mode) else { continue };
                let mut listed = TierPartition::default();
                (listed.topic, listed.partition) = (topic.name.to_string(), partition.index.get());
                (listed.is_tiered, listed.is_backed_up, listed.is_restoring) = (mode == Mode::Tiered, mode == Mode::Backup, is_restoring);
                (listed.log_start, listed.local_start) = (partition.log_start().get(), partition.local_start().get());
                (listed.log_end, listed.local_bytes) = ends;
                listed.stored_end = manifest.filter(|it| !it.segments().is_empty()).map(|it| it.end().get());
                (listed.stored_bytes, listed.upload_delay_ms) = (bytes, pending.get(&partition.key()).map_or(0, delay_ms));
                listed.topic_id = Some(partition.topic_id.0);
                report.partitions.push(listed);
            }
        }
        report.recovery_point_age_ms = oldest_point.map(|point| node.now().wall.get().saturating_sub(point.get()).max(0).unsigned_abs());
        Some(report)
    }
}
