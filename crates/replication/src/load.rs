//! Measures this broker's disks and the partitions that it leads, for the controller's balancer.
//!
//! Every broker of a cluster reports, because only the active controller's options say whether the balancer is enabled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_config::broker::BALANCER_INTERVAL_MS;
use milena_engine::balance::Load;
use milena_engine::journal::Key;
use milena_engine::metadata::LoadReport;
use milena_engine::types::Monotonic;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::role::Tenure;
use tokio::sync::Notify;

/// The bytes that each led partition had received and sent at one time.
#[derive(Debug, Default)]
struct Counters {
    at: Monotonic,
    partitions: BTreeMap<Key, (Tenure, u64, u64)>,
}

/// A broker that is alone sets no timer.
pub(crate) async fn report(replicas: Arc<Replicas>) {
    let (node, changed) = (&replicas.node, Arc::new(Notify::new()));
    let notify = Arc::clone(&changed);
    node.cluster.published.subscribe(Box::new(move |_, delta| {
        if !delta.brokers.is_empty() || delta.configs.iter().any(|resource| resource.name.is_empty()) {
            notify.notify_one();
        }
    }));
    let (mut counters, mut is_first) = (Counters::default(), true);
    loop {
        let interval_ms = node.options.config().settings.get(BALANCER_INTERVAL_MS);
        let due = counters.at + Duration::from_millis(interval_ms.unsigned_abs().into()) / 2;
        tokio::select! {
            biased;
            () = changed.notified() => continue,
            () = node.os.clock.sleep_until(if is_first { Duration::ZERO } else { due.0 }), if node.image().brokers().nth(1).is_some() => {}
        }
        is_first = false;
        let (measuring, before) = (Arc::clone(&replicas), std::mem::take(&mut counters));
        // A hung disk must not block the runtime.
        match replicas.background.run(move || measure(&measuring, &before)).await {
            Some((report, after)) => {
                node.cluster.report_load(report);
                counters = after;
            }
            None => counters.at = node.monotonic(),
        }
    }
}

fn measure(replicas: &Replicas, before: &Counters) -> (LoadReport, Counters) {
    let (now, disk, mut report) = (replicas.node.now(), &replicas.node.os.disk, LoadReport::default());
    for path in replicas.log_directories.paths().filter(|path| !replicas.log_directories.is_offline(path)) {
        let free = replicas.usable_bytes(path).unwrap_or(0).saturating_sub(replicas.space.reserve_bytes(path));
        report.disks.push((disk.capacity_bytes(path).unwrap_or(0), free));
    }
    let (mut after, hosted) = (Counters { at: now.monotonic, ..Counters::default() }, replicas.partitions.hosted());
    let elapsed_ms = u64::try_from((now.monotonic - before.at).as_millis()).unwrap_or(u64::MAX).max(1);
    let rate = |count: u64, earlier: u64| count.saturating_sub(earlier).saturating_mul(1000) / elapsed_ms;
    for partition in hosted.topics().flat_map(|topic| topic.partitions()) {
        let Some(tenure) = partition.tenure() else { continue };
        let (key, figures) = (Key { topic: partition.topic_id, partition: partition.index }, partition.figures(now));
        let earlier = before.partitions.get(&key).filter(|(earlier, ..)| *earlier == tenure);
        let rates = earlier.map(|(_, written, sent)| (rate(figures.appended.bytes, *written), rate(figures.sent_bytes, *sent)));
        let (write_rate, read_rate) = rates.unwrap_or_default();
        report.partitions.push((key.topic, key.partition, Load::new(figures.bytes, write_rate, read_rate), rates.is_some()));
        after.partitions.insert(key, (tenure, figures.appended.bytes, figures.sent_bytes));
    }
    (report, after)
}
