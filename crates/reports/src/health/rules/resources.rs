//! The rules for what a node reports about itself: disks, replicas, certificates, coordinators and options.

use crate::health::finding::Finding;
use crate::health::report::{DiskReport, NodeReport, RefusedReload};
use crate::health::view::{Contact, NodeView};
use crate::health::wording::{bytes, count, summary};
use crate::storage::{StorageReport, offsets};

/// Damaged replicas that are named for one broker.
const REPLICAS_NAMED: usize = 20;
const DISK_WARNING_PERCENT: u128 = 90;
const DAY_SECONDS: i64 = 86_400;
const CERTIFICATE_WARNING_DAYS: i64 = 14;
const FREE_SPACE: &str = "If another disk has room, move partitions there with `milena reassign`, whose plan can name `log_dirs`. \
    Otherwise enlarge the disk, or lower local.retention.ms of a tiered topic, which deletes nothing. For another topic, \
    lower retention.bytes or retention.ms with `milena configs --alter`, which deletes records and does not shrink a compacted topic. Change a \
    link's copy at its source. Delete a topic only if no application keeps its state in it.";

pub(super) fn findings(node: &NodeView) -> Vec<Finding> {
    let (id, Some(report)) = (node.id, &node.report) else { return Vec::new() };
    let mut findings: Vec<Finding> = offline_directories(id, report).into_iter().collect();
    match &report.storage {
        Some(storage) => findings.extend(damage(id, storage).into_iter().chain(directories(id, storage)).chain(overridden(id, storage))),
        None if node.broker.as_ref().is_some_and(|broker| broker.contact == Contact::Reached) && report.incarnation.is_none() => {
            let message = format!("broker {id} does not report damaged replicas or full disks");
            findings.push(Finding::warning("report_unsupported", message, "It is Kafka. These checks need Milena."));
        }
        None => {}
    }
    let is_full = |disk: &DiskReport| report.storage.iter().flat_map(|it| &it.directories).any(|it| it.is_full && it.path == disk.path);
    findings.extend(report.disks.iter().filter(|disk| !is_full(disk)).filter_map(|disk| space(id, disk).or_else(|| inodes(id, disk))));
    findings.extend(report.disks.iter().filter(|disk| disk.is_saturated == Some(true)).map(|disk| saturated(id, disk)));
    findings.extend(report.certificates.iter().filter_map(|(listener, seconds)| certificate(id, listener, *seconds)));
    findings.extend(report.revocation_lists.iter().map(|(listener, seconds)| revocation_list(id, listener, *seconds)));
    findings.extend(report.refused_reloads.iter().map(|reload| refused_reload(id, reload)));
    findings.extend(summary("partition", &report.slow_partitions, String::clone).map(|slow| {
        let message = format!("broker {id} has given up leading {slow}, because its disk was slower than its followers'");
        Finding::warning("disk_slow", message, "Check the disk's latency and health. The broker leads again after five minutes.")
    }));
    findings.extend(coordinators(id, report));
    // Not about the broker, which must stay ready: no other broker could serve those records either.
    let loss = report.storage.as_ref().and_then(|storage| storage.tier.as_ref()?.loss.as_ref()).map(|loss| {
        let remedy =
            "Do as the message says. Restore a lost object from a copy of the bucket, or give its records up with `milena delete-records`, which also deletes all earlier ones.";
        Finding::problem("tier_damaged", format!("broker {id} found damage in the object store; {loss}"), remedy)
    });
    findings.into_iter().map(|finding| finding.about(id)).chain(loss).collect()
}

fn offline_directories(id: i32, report: &NodeReport) -> Option<Finding> {
    let paths: Vec<&str> = report.disks.iter().filter(|disk| disk.is_offline).map(|disk| disk.path.as_str()).collect();
    let remedy = format!("Repair or replace the disk, then restart broker {id} once `milena cluster can-stop {id}` allows it.");
    (!paths.is_empty())
        .then(|| Finding::problem("directory_offline", format!("broker {id} has offline log directories: {}", paths.join(",")), remedy))
}

fn damage(id: i32, storage: &StorageReport) -> Vec<Finding> {
    let damaged: Vec<_> = storage.replicas.iter().map(|replica| (replica, replica.problems())).filter(|(_, it)| !it.is_empty()).collect();
    let named = damaged.iter().take(REPLICAS_NAMED);
    let lines = named.map(|(replica, problems)| format!("{}-{} on broker {id}: {}", replica.topic, replica.partition, problems.join("; ")));
    let others = damaged.len().saturating_sub(REPLICAS_NAMED);
    let lines = lines.chain((others > 0).then(|| format!("broker {id} has {}", count(others, "more damaged replica"))));
    let remedy = "Start any replica that is down and wait for the repair. If no copy is left, see `milena cluster accept-loss --help`.";
    let starts = storage.unconfirmed_starts.iter().take(REPLICAS_NAMED).map(|it| {
        let message = format!("{}-{} on broker {id} lacks {}, which another replica keeps", it.topic, it.partition, offsets(&it.offsets));
        let remedy = "If another replica is in sync, stop the broker, remove the partition's directory and start it again. If the records should be gone, run `milena delete-records`.";
        Finding::warning("log_start_unconfirmed", message, remedy)
    });
    lines.map(|line| Finding::problem("replica_damaged", line, remedy)).chain(starts).chain(tier(id, storage)).collect()
}

/// Warnings, because the broker still serves its local records and must stay ready.
fn tier(id: i32, storage: &StorageReport) -> Vec<Finding> {
    /// Longer than an upload takes at the lowest rate that the store's timeout allows.
    const UPLOAD_DELAY_MAX_MS: u64 = 15 * 60 * 1000;
    let Some(tier) = &storage.tier else { return Vec::new() };
    let remedy = "Check the object store and the broker's rsm.config options. Records stay on the disks until they are uploaded.";
    let failing = tier.problems.iter().find(|problem| Some(*problem) != tier.loss.as_ref()).map(|first| {
        let message = format!("broker {id} has {} with the object store; {first}", count(tier.problem_count as usize, "problem"));
        Finding::warning("tier_failing", message, remedy)
    });
    let delayed = (tier.upload_delay_ms > UPLOAD_DELAY_MAX_MS).then(|| {
        Finding::warning(
            "tier_upload_delayed",
            format!("an upload of broker {id} has been pending for {} min", tier.upload_delay_ms / 60_000),
            remedy,
        )
    });
    let overdue = tier.eviction_delay_ms.filter(|delay| *delay > UPLOAD_DELAY_MAX_MS).map(|delay| {
        let message = format!("a segment has stayed on broker {id} for {} min beyond its local retention", delay / 60_000);
        let remedy = "Run `milena cluster tier` for the cause. A segment leaves the disk once it is uploaded and read back. Do not lower retention.ms.";
        Finding::warning("tier_eviction_overdue", message, remedy)
    });
    let restoring = (tier.restoring > 0).then(|| {
        let message =
            format!("broker {id} does not serve {} until it has read the object store", count(tier.restoring as usize, "partition"));
        Finding::warning("tier_restoring", message, "Wait, and watch `milena cluster tier`.")
    });
    let unfinished = tier.is_restore_unfinished.then(|| {
        let message = "the restore is unfinished, so groups, schema IDs and connectors may not match the restored records".to_owned();
        Finding::warning("restore_unfinished", message, "Keep clients away, and run the same `milena cluster restore` again.")
    });
    [failing, delayed, overdue, restoring, unfinished].into_iter().flatten().collect()
}

fn directories(id: i32, storage: &StorageReport) -> Vec<Finding> {
    let mut findings = Vec::new();
    for directory in &storage.directories {
        let path = &directory.path;
        if directory.is_full {
            let cause = match directory.shortage.as_deref() {
                Some("inodes") => "has run out of inodes".to_owned(),
                Some(_) => "has exceeded a disk quota".to_owned(),
                None => format!("has reached its reserve of {}", bytes(directory.reserve_bytes)),
            };
            let message = format!("broker {id} refuses writes to {path}, which {cause}");
            findings.push(Finding::problem("disk_full", message, FREE_SPACE));
        }
        findings.extend(directory.strays.iter().map(|(name, size)| {
            let message = format!("broker {id} has a stray directory of {}: {path}/{name}", bytes(*size));
            let remedy =
                "It belongs to no replica. Restore it with `milena cluster restore-stray`, or delete it if you do not need its records.";
            Finding::warning("stray_directory", message, remedy)
        }));
    }
    findings
}

fn overridden(id: i32, storage: &StorageReport) -> impl Iterator<Item = Finding> {
    storage.overridden.iter().map(move |option| {
        let message =
            format!("broker {id} uses the stored value {}={}, and not {} from its file", option.name, option.in_effect, option.in_file);
        Finding::warning("option_overridden", message, "Correct the file, or change the stored value with `milena configs --alter`.")
    })
}

fn space(id: i32, disk: &DiskReport) -> Option<Finding> {
    let (total, free) = (disk.total_bytes.filter(|total| *total > 0)?, disk.free_bytes?);
    let (used, total) = (u128::from(total.saturating_sub(free)) * 100, u128::from(total));
    let message = format!("the disk of {} on node {id} is {}% full, with {} free", disk.path, used / total, bytes(free));
    let remedy = if disk.is_metadata_only { "Enlarge the disk, or remove other files from it." } else { FREE_SPACE };
    if free == 0 {
        return Some(Finding::problem("disk_full", message, remedy));
    }
    (used > DISK_WARNING_PERCENT * total).then(|| Finding::warning("disk_nearly_full", message, remedy))
}

fn saturated(id: i32, disk: &DiskReport) -> Finding {
    let message = format!("the disk of {} on broker {id} is at its limit, and producers wait for it", disk.path);
    let remedy = "Set compression.type=lz4 or batch.size=262144 in the busiest producers, or give the volume more throughput.";
    Finding::warning("disk_saturated", message, remedy)
}

fn inodes(id: i32, disk: &DiskReport) -> Option<Finding> {
    let (total, free) = (disk.total_inodes.filter(|total| *total > 0)?, disk.free_inodes?);
    let (used, total) = (u128::from(total.saturating_sub(free)) * 100, u128::from(total));
    let message = format!("the disk of {} on node {id} has used {}% of its inodes, with {free} free", disk.path, used / total);
    let remedy = "Enlarge the file system, or raise segment.ms or segment.bytes. Lower local.retention.ms of a tiered topic, and the retention only of others.";
    (used > DISK_WARNING_PERCENT * total).then(|| Finding::warning("disk_nearly_full", message, remedy))
}

fn certificate(id: i32, listener: &str, seconds: i64) -> Option<Finding> {
    let subject = format!("the certificate of listener {listener} on node {id}");
    let remedy = "Replace the key store file. The node reloads it without a restart.";
    match usize::try_from(seconds / DAY_SECONDS).unwrap_or(0) {
        _ if seconds < 0 => Some(Finding::problem("certificate_expired", format!("{subject} has expired"), remedy)),
        _ if seconds > CERTIFICATE_WARNING_DAYS * DAY_SECONDS => None,
        days => Some(Finding::warning("certificate_expiring", format!("{subject} expires within {}", count(days + 1, "day")), remedy)),
    }
}

fn refused_reload(id: i32, reload @ RefusedReload { listener, reason, .. }: &RefusedReload) -> Finding {
    let message =
        format!("node {id} keeps the previous security settings of listener {listener}, because it refused the new ones: {reason}");
    let remedy = if reload.prevents_rejoining {
        format!(
            "Correct the files before node {id} restarts. With them, it may not start, or other nodes and clients may refuse it. It \
             reloads them within seconds."
        )
    } else {
        format!("Correct the files, or restart node {id} to use them as they are.")
    };
    Finding::warning("security_reload_refused", message, remedy)
}

fn revocation_list(id: i32, listener: &str, seconds: i64) -> Finding {
    let subject = format!("a revocation list of listener {listener} on node {id}");
    let remedy = "Replace the file that milena.ssl.crl.location names. While a list is expired, its CA's certificates are refused.";
    match usize::try_from(seconds).map(|seconds| seconds / 3600) {
        Ok(hours) => Finding::warning("revocation_list_expiring", format!("{subject} expires within {}", count(hours + 1, "hour")), remedy),
        Err(_) => Finding::problem("revocation_list_expired", format!("{subject} has expired"), remedy),
    }
}

/// Reports the coordinators of broker `id` that failed to load or are still loading.
pub(in crate::health) fn coordinators(id: i32, report: &NodeReport) -> impl Iterator<Item = Finding> {
    let failed = summary("partition", &report.failed_coordinators, String::clone).map(|partitions| {
        let remedy = format!("The log of broker {id} has the cause. Run `milena cluster scrub` to find and repair corrupt records.");
        Finding::problem("coordinators_failed", format!("broker {id} failed to load the coordinators of {partitions}"), remedy)
    });
    let loading = summary("partition", &report.loading_coordinators, String::clone).map(|partitions| {
        Finding::warning("coordinators_loading", format!("broker {id} is loading the coordinators of {partitions}"), "Wait; clients retry.")
    });
    failed.into_iter().chain(loading).map(move |finding| finding.about(id))
}
