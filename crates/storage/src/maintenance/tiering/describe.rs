//! Chooses a backup of the metadata, and compares it with the store's other objects and with this cluster. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use milena_config::TopicConfig;
use milena_config::broker::TIER_BACKUP_ENABLE;
use milena_engine::journal::Key;
use milena_engine::metadata::{Image, Topic, is_internal};
use milena_engine::tier::owner::{Claim, Standing, standing};
use milena_engine::tier::report::{Liveness, ReportedPartition, Reports};
use milena_engine::tier::{Mode, names};
use milena_engine::types::{BrokerId, Timestamp, TopicId};
use milena_reports::storage::{BackupPartition, BackupReport, BackupTopic, OwnerState, RestoreOptions};
use milena_support::CollectByInsert;

use super::backup;
use super::cluster::list_topics;
use super::refusal::Refused;
use crate::replica::tier::{Policy, Tier, TierError};

/// Who owns the prefix.
#[derive(Debug)]
pub(super) struct Tenancy {
    /// The number of the latest claim, even if that is corrupt.
    pub(super) number: u64,
    pub(super) claim: Option<Claim>,
    pub(super) standing: Standing,
    pub(super) state: OwnerState,
    pub(super) reports: Reports,
    corrupt_reports: Vec<String>,
}

/// A backup, as far as it is to be restored.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) tenancy: Tenancy,
    pub(super) backup: Image,
    pub(crate) report: BackupReport,
}

/// Describes the backup that `options` select.
pub async fn describe(tier: &Tier, options: &RestoreOptions) -> Result<BackupReport, Refused> {
    Ok(Plan::make(tier, options).await?.report)
}

impl Tenancy {
    pub(super) async fn read(tier: &Tier) -> Result<Self, TierError> {
        let role = tier.node.image().store_role();
        let (number, claim) = match tier.read_claim().await {
            Ok(claim) => (claim.as_ref().map_or(0, |claim| claim.epoch), claim),
            Err(TierError::Corrupt(_)) => (tier.latest_number(names::OWNER).await?, None),
            Err(error) => return Err(error),
        };
        let mut standing = standing(&tier.node.cluster.id, role, claim.as_ref());
        if standing == Standing::Owner && tier.check_owner().await == Err(TierError::Twin) {
            standing = Standing::Foreign;
        }
        let (mut reports, corrupt_reports) = tier.read_reports().await?;
        let is_stamped = claim.as_ref().map_or(number > 0, |claim| claim.stamp.is_some());
        let state = match tier.observe_owner((number, is_stamped), &reports) {
            _ if is_stamped && matches!(standing, Standing::Owner | Standing::Unconfirmed(_)) => OwnerState::This,
            Liveness::Running => OwnerState::Running,
            Liveness::Stopped => OwnerState::Stopped,
            Liveness::Undecided(left) => OwnerState::Undecided { left_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX) },
            Liveness::Unknown => OwnerState::Unknown,
        };
        // The rest of a restore depends on what the lost cluster has reported.
        if let Some(own) = role.claim.filter(|_| role.is_restore_unfinished) {
            reports.0.retain(|(epoch, _), _| *epoch < own.epoch);
        }
        Ok(Self { number, claim, standing, state, reports, corrupt_reports })
    }
}

impl Plan {
    pub(super) async fn make(tier: &Tier, options: &RestoreOptions) -> Result<Self, Refused> {
        // In this order, because a running owner reports only backups and topics that it has written.
        let tenancy = Tenancy::read(tier).await?;
        let stored_topics = list_topics(tier, names::TOPICS).await?;
        let numbers = tier.numbers(names::METADATA).await?;
        let (number, latest, mut whole) = choose(tier, &numbers, options.backup).await?;
        let (image, reported) = (tier.node.image(), tenancy.reports.partitions());

        let mut report = BackupReport::default();
        (report.number, report.now_ms, report.owner) = (number, tier.node.now().wall.get(), tenancy.state);
        report.cluster_id = tenancy.claim.as_ref().map(|claim| claim.cluster_id.clone());
        report.is_restore_unfinished = image.store_role().is_restore_unfinished;
        let current_at = tenancy.reports.backup().filter(|reported| reported.number == number).and_then(|reported| reported.current_at);
        report.complete_at_ms = current_at.max(whole.written_at()).map(Timestamp::get);
        report.numbers = numbers;
        report.owner_epoch = tenancy.claim.as_ref().map_or(0, Claim::manifest_epoch);
        report.is_owner = tenancy.standing == Standing::Owner;
        judge_age(&tenancy, options, &mut report);
        if options.topic.is_none() {
            judge_other_topics(tier, (&whole, &latest), (&stored_topics, &reported), &mut report);
        }

        let pinned = whole.pin_defaults(&backup::topic_defaults(tier), options.topic.is_none());
        let mut backup = match &options.topic {
            Some(name) => whole.with_only_topic(name).ok_or_else(|| no_such_topic(name, &report))?,
            None => whole.clone(),
        };
        let emptied = list_topics(tier, names::DELETED).await?;
        for topic in backup.backed_up_topics() {
            let mut listed = describe_topic(tier, (&whole, &image), topic, &reported);
            listed.pinned = pinned.iter().filter(|(name, _)| *name == listed.name).map(|(_, option)| option.clone()).collect();
            if listed.has_records && !stored_topics.contains(&topic.id) && (emptied.contains(&topic.id) || latest.is_deleted(topic.id)) {
                report.problems.push(format!("topic {} was deleted after this backup, and its records are gone", topic.name));
            } else if emptied.contains(&topic.id) && backup::is_being_emptied(tier, topic.id).await? {
                report.problems.push(format!("topic {} was deleted after this backup, and its records are being removed", topic.name));
            }
            let later = latest.topic_or_held(topic.id).map(|later| describe_topic(tier, (&latest, &image), later, &BTreeMap::new()));
            let has_changed = later.is_some_and(|later| later.has_records && (!listed.has_records || later.is_tiered != listed.is_tiered));
            if has_changed || (!listed.has_records && stored_topics.contains(&topic.id) && reported.keys().any(|key| key.topic == topic.id))
            {
                let why = "its options in this backup do not match its records in the store";
                report.problems.push(format!("topic {} became tiered or compacted later, so {why}", topic.name));
            }
            let beyond = reported.keys().filter(|key| key.topic == topic.id && !topic.partitions.contains_key(&key.partition));
            report.problems.extend(beyond.map(|key| format!("partition {}-{} was added after this backup", topic.name, key.partition)));
            report.topics.push(listed);
        }
        (report.acls, report.credentials) = (backup.acls().len() as u64, backup.scram_credentials().count() as u64);
        judge_cluster(tier, (&image, &backup), (&tenancy, options), &mut report);

        let epoch_in_latest = |key: Key| Some(latest.topic_or_held(key.topic)?.partitions.get(&key.partition)?.leader_epoch);
        backup.raise_leader_epochs(|key| epoch_in_latest(key).max(reported.get(&key).map(|partition| partition.leader_epoch)));
        Ok(Self { tenancy, backup, report })
    }
}

/// The number of the chosen backup, the latest intact backup, and the chosen one.
async fn choose(tier: &Tier, numbers: &[u64], wanted: Option<u64>) -> Result<(u64, Image, Image), Refused> {
    let name = |number: u64| tier.store.full_name(&names::numbered(names::METADATA, number));
    let Some(&last) = numbers.last() else {
        return Err(format!("the store has no backup in {}", tier.store.full_name(names::METADATA)).into());
    };
    let latest = backup::load_latest_intact(tier, numbers).await?;
    if latest.as_ref().is_none_or(|(intact, _)| *intact != last) {
        tier.faults.backup.store(true, Ordering::Relaxed);
    }
    let (intact, latest) = latest.ok_or_else(|| format!("every backup in {} is corrupt", tier.store.full_name(names::METADATA)))?;
    let number = wanted.unwrap_or(last);
    if !numbers.contains(&number) {
        return Err(format!("the store has no backup {number}; it has the backups {} to {last}", numbers[0]).into());
    }
    let chosen = if number == intact { Some(latest.clone()) } else { backup::load(tier, number).await? };
    let chosen =
        chosen.ok_or_else(|| format!("the backup {} is corrupt; `--backup {intact}` selects the latest intact one", name(number)))?;
    Ok((number, latest, chosen))
}

fn no_such_topic(name: &str, report: &BackupReport) -> String {
    let hint = if report.numbers.len() > 1 { "; `--backup` selects an earlier one" } else { "" };
    format!("backup {} has no user topic {name:?}{hint}", report.number)
}

fn judge_age(tenancy: &Tenancy, options: &RestoreOptions, report: &mut BackupReport) {
    let number = report.number;
    let finding = match tenancy.reports.backup() {
        Some(reported) if !reported.is_enabled => Some(format!(
            "the cluster had turned milena.tier.backup.enable off, so backup {number} and its compacted topics may be outdated"
        )),
        // The cluster itself reports that, and may be restoring the other topics one by one.
        Some(reported) if reported.is_stuck && tenancy.standing != Standing::Owner => {
            Some(format!("the cluster that owns the prefix could not replace backup {number}, which therefore does not describe it"))
        }
        Some(reported) if Some(&reported.number) > report.numbers.last() => {
            Some(format!("the cluster had written backup {}, which is missing, so backup {number} is outdated", reported.number))
        }
        _ => report.numbers.last().filter(|last| **last != number).map(|last| format!("backup {number} is older than backup {last}")),
    };
    // An operator who names a backup knows that it may be outdated.
    let findings = if options.backup.is_some() { &mut report.warnings } else { &mut report.problems };
    findings.extend(finding);

    // Only the reports show that a latest manifest is missing. The owner replaces its own, and release 0.3.0 wrote none.
    let expects_reports = tenancy.standing != Standing::Owner && tenancy.claim.as_ref().is_some_and(|claim| claim.stamp.is_some());
    let findings = if expects_reports { &mut report.unchecked } else { &mut report.warnings };
    let describe = |name: &String| format!("the report {name} is corrupt, so it is unknown how recent its broker's records are");
    findings.extend(tenancy.corrupt_reports.iter().map(describe));
    if tenancy.reports.0.is_empty() {
        let finding =
            "the store has no reports from its cluster, so it is unknown whether that cluster runs and how recent the records are";
        findings.push(finding.to_owned());
    }
}

/// Finds the topics that have objects in the store and that the backup lacks.
fn judge_other_topics(
    tier: &Tier,
    (backup, latest): (&Image, &Image),
    (stored, reported): (&BTreeSet<TopicId>, &BTreeMap<Key, ReportedPartition>),
    report: &mut BackupReport,
) {
    for &id in stored.iter().filter(|id| backup.topic_or_held(**id).is_none()) {
        let directory = tier.store.full_name(&names::topic(id));
        let was_in_use = reported.is_empty() || reported.keys().any(|key| key.topic == id);
        match latest.topic_or_held(id) {
            // It is held for an undelete.
            _ if latest.is_deleted(id) && tier.node.image().topic_or_held(id).is_some() => {}
            _ if latest.is_deleted(id) => report.warnings.push(format!("{directory} has objects of a deleted topic")),
            Some(topic) => report.problems.push(format!("topic {} was created after this backup", topic.name)),
            None if report.is_owner && tier.node.image().topic_or_held(id).is_some() => {
                report.warnings.push(format!("{directory} has the records of a topic that is newer than the latest backup"));
            }
            None if was_in_use => report.problems.push(format!("{directory} has the records of a topic that no backup describes")),
            None => report.warnings.push(format!("{directory} has objects of a topic that no backup describes")),
        }
    }
}

fn describe_topic(
    tier: &Tier,
    (backup, image): (&Image, &Image),
    topic: &Topic,
    reported: &BTreeMap<Key, ReportedPartition>,
) -> BackupTopic {
    let options = backup.backed_up_options(&topic.name);
    let policy = Policy::with_options(&tier.node, &topic.name, &options, Some(true));
    let config = TopicConfig::effective(&options, &tier.node.options.config().settings);
    let mut listed = BackupTopic::default();
    (listed.name, listed.id, listed.partitions) = (topic.name.to_string(), topic.id.0, topic.partitions.size() as u64);
    (listed.has_records, listed.is_tiered) = (policy.mode.kind().is_some(), policy.mode == Mode::Tiered);
    if config.cleanup_policy.delete && !is_internal(&topic.name) {
        (listed.retention_ms, listed.retention_bytes) = (config.retention_ms, config.retention_bytes.map(i64::unsigned_abs));
    }
    for index in topic.partitions.keys().filter(|_| listed.has_records) {
        let mut partition = BackupPartition::default();
        let own = image.topic_or_held(topic.id).and_then(|own| own.partitions.get(index));
        partition.leader = own.and_then(|own| own.leader).map(BrokerId::get);
        if let Some(reported) = reported.get(&Key { topic: topic.id, partition: *index }) {
            (partition.is_reported, partition.is_stuck) = (true, reported.is_stuck);
            (partition.manifest, partition.end) = (reported.manifest, reported.end.get());
            partition.complete_at_ms = reported.complete_at.map(Timestamp::get);
        }
        listed.reported.push(partition);
    }
    listed
}

/// Finds what would keep this cluster from completing the restore, before anything is changed.
fn judge_cluster(
    tier: &Tier,
    (image, backup): (&Image, &Image),
    (tenancy, options): (&Tenancy, &RestoreOptions),
    report: &mut BackupReport,
) {
    let has = |topic: &Topic| image.topic_or_held(topic.id).is_some();
    let missing: Vec<&Topic> = backup.backed_up_topics().filter(|topic| !has(topic) && !image.is_deleted(topic.id)).collect();
    let deleted = backup.backed_up_topics().find(|topic| image.is_deleted(topic.id));
    let has_any = backup.backed_up_topics().any(has);
    let may_read = matches!(tenancy.standing, Standing::Owner | Standing::Rehearsal);
    // The backup's options and ACLs would undo what has changed here since.
    report.is_restored = may_read && has_any && missing.is_empty() && deleted.is_none();
    if has_any && !may_read && !matches!(tenancy.standing, Standing::Unconfirmed(_)) {
        let problem = "this cluster does not own the store's prefix, so it uploads nothing, and the recovery point is not its own";
        report.problems.push(problem.to_owned());
    }
    let brokers = image.brokers().filter(|broker| image.is_live(broker.id)).count();
    let replicas = |topic: &Topic| topic.partitions.values().map(|partition| partition.replicas.len()).min().unwrap_or(1);
    let is_copied = |topic: &BackupTopic| topic.has_records && !topic.is_tiered;

    let is_first_owner = tenancy.standing == Standing::Owner && tenancy.number <= 1;
    report.obstacle = if is_first_owner && missing.is_empty() && deleted.is_none() && !options.is_rehearsal {
        let remedy = "start a new cluster with the lost one's rsm.config options, including rsm.config.key.prefix";
        Some(format!("{} has no backup of another cluster, only this cluster's own; {remedy}", tier.store.full_name(names::METADATA)))
    } else if tenancy.standing == Standing::Rehearsal && !options.is_rehearsal {
        Some("this cluster is a rehearsal, and can never write to the store; restore into a new cluster".to_owned())
    } else if options.is_rehearsal && tenancy.standing != Standing::Rehearsal && (has_any || image.store_role().claim.is_some()) {
        Some("this cluster has written to an object store; rehearse on a new cluster with the same rsm.config options".to_owned())
    } else if options.is_rehearsal && has_any && !image.store_role().is_restore_unfinished {
        Some("this cluster has finished its rehearsal, and does not follow the store; rehearse again on a new cluster".to_owned())
    } else if has_any && !may_read {
        let remedy = "to make it the owner again, run `milena cluster tier claim`";
        Some(format!("this cluster has the backup's topics already, but does not own the store's prefix; {remedy}"))
    } else if let Some(topic) = deleted {
        let remedy = "restore it into a new cluster, with --rehearse or from a copy of the store";
        Some(format!("topic {} was deleted in this cluster, which cannot use its ID again; {remedy}", topic.name))
    } else if let Some(topic) =
        missing.iter().find(|it| image.topic(&it.name).is_some() && !options.empty_topics.contains(&it.name.to_string()))
    {
        let remedy = "restore into a new cluster before any client uses it, or restore single topics with --topic";
        Some(format!("this cluster has its own topic {}; {remedy}", topic.name))
    } else if let Some(topic) = missing.iter().find(|topic| replicas(topic) > brokers) {
        Some(format!("topic {} has {} replicas, but only {brokers} brokers are live", topic.name, replicas(topic)))
    } else {
        let copied = report.topics.iter().find(|topic| is_copied(topic) && !tier.option(TIER_BACKUP_ENABLE));
        copied
            .map(|topic| format!("topic {} would be restored empty, because this cluster has milena.tier.backup.enable=false", topic.name))
    };
    if !has_any {
        let users: BTreeSet<&str> = backup.scram_credentials().map(|(user, _)| user.name.as_str()).collect_by_insert();
        let kept = users.into_iter().filter(|user| image.has_user(user));
        report.warnings.extend(kept.map(|user| format!("user {user:?} exists in this cluster, and keeps its credentials")));
    }
}
