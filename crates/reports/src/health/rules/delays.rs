//! The rule for a broker that delays the commits of others. It is advice, so it is a warning.

use std::collections::{BTreeMap, BTreeSet};

use milena_support::CollectByInsert;

use crate::health::finding::Finding;
use crate::health::report::NodeReport;
use crate::health::view::ClusterView;

/// Writes that take longer make a disk slow. It equals the shortest wait that a leader charges to a replica.
const SLOW_WRITE_MS: u64 = 50;
/// Beside other slow disks, a disk must be this many times slower to be named.
const SLOWER_FACTOR: u64 = 2;
/// A disk whose fastest write takes this long is named without a leader's report, if it takes [`LATENCY_FACTOR`] times that of all others.
const SLOW_LATENCY_MS: u64 = 10;
const LATENCY_FACTOR: u64 = 5;

/// The leaders that wait for one broker.
#[derive(Default)]
struct Waiting {
    leaders: Vec<String>,
    longest_wait_ms: u64,
}

/// One finding for each broker that a leader names.
pub(super) fn findings(view: &ClusterView) -> Vec<Finding> {
    let mut by_culprit: BTreeMap<i32, Waiting> = BTreeMap::new();
    for leader in view.nodes.values() {
        let Some(delay) = leader.report.as_ref().and_then(|report| report.commit_delay.as_ref()) else { continue };
        if view.is_serving(delay.broker) && !is_overload(view, leader.id, delay.broker) {
            let waiting = by_culprit.entry(delay.broker).or_default();
            waiting.leaders.push(leader.id.to_string());
            waiting.longest_wait_ms = waiting.longest_wait_ms.max(delay.longest_wait_ms);
        }
    }
    let unnamed = slow_disk(view).filter(|finding| finding.node.is_some_and(|id| !by_culprit.contains_key(&id)));
    by_culprit.into_iter().map(|(id, waiting)| finding(view, id, &waiting)).chain(unnamed).collect()
}

/// The one broker whose disk has a far higher latency than those of the brokers that it shares an ISR with.
fn slow_disk(view: &ClusterView) -> Option<Finding> {
    let latency = |id: i32| report(view, id)?.disks.iter().filter_map(|disk| Some((disk.shortest_write_ms?, &disk.path))).max();
    let ((ms, path), id) = view.brokers().filter_map(|(node, _)| Some((latency(node.id)?, node.id))).max()?;
    let shared = view.partitions().filter(|(_, partition)| partition.isr.contains(&id));
    let peers: BTreeSet<i32> = shared.flat_map(|(_, partition)| &partition.isr).copied().filter(|peer| *peer != id).collect_by_insert();
    let (others_ms, _) = peers.into_iter().filter_map(latency).max()?;
    let others_ms = others_ms.max(1);
    let message = format!(
        "broker {id} delays writes: its disk is slow: writes to {path} take at least {ms} ms, against {others_ms} ms on other brokers"
    );
    (ms >= SLOW_LATENCY_MS && ms >= LATENCY_FACTOR * others_ms).then(|| warning(view, id, message, "its disk"))
}

/// When all disks are at their limit, one replica can be the last for long without being at fault.
fn is_overload(view: &ClusterView, leader: i32, culprit: i32) -> bool {
    let peers = view.brokers().filter(|(node, _)| if leader == culprit { node.id != culprit } else { node.id == leader });
    let Some(fastest) =
        peers.filter_map(|(node, _)| node.report.as_ref()).filter(|it| write_ms(it).is_some()).min_by_key(|it| write_ms(it))
    else {
        return false;
    };
    let baseline_ms = write_ms(fastest).unwrap_or(0);
    let is_busy = baseline_ms > SLOW_WRITE_MS || fastest.disks.iter().any(|disk| disk.is_saturated == Some(true));
    let culprit_ms = report(view, culprit).and_then(write_ms).unwrap_or(0);
    is_busy && culprit_ms < SLOWER_FACTOR * baseline_ms.max(SLOW_WRITE_MS)
}

fn report(view: &ClusterView, id: i32) -> Option<&NodeReport> {
    view.nodes.get(&id)?.report.as_ref()
}

/// That of the node's slowest disk.
fn write_ms(report: &NodeReport) -> Option<u64> {
    report.disks.iter().filter_map(|disk| disk.recurring_write_ms).max()
}

fn finding(view: &ClusterView, id: i32, Waiting { leaders, longest_wait_ms }: &Waiting) -> Finding {
    let disks = report(view, id).into_iter().flat_map(|report| &report.disks);
    let slowest = disks.filter_map(|disk| Some((disk.recurring_write_ms?, &disk.path))).max();
    let (cause, suspect) = match slowest {
        Some((ms, path)) if ms > SLOW_WRITE_MS => (format!("its disk is slow: writes to {path} take up to {ms} ms"), "its disk"),
        Some(_) => ("its disk is not slow".to_owned(), "its CPU, and its network link to each of those leaders"),
        None => ("the speed of its disk is unknown".to_owned(), "its disk, its CPU, and its network link to each of those leaders"),
    };
    let subject = format!("{} {}", if leaders.len() == 1 { "leader" } else { "leaders" }, leaders.join(", "));
    let message = format!("broker {id} delays writes: commits on {subject} wait up to {longest_wait_ms} ms for it alone, and {cause}");
    warning(view, id, message, suspect)
}

fn warning(view: &ClusterView, id: i32, message: String, suspect: &str) -> Finding {
    let mut remedy = format!("Check {suspect}. Topics with durability=majority wait for it only while its appends block.");
    if !view.leaving_isr().any(|leaving| leaving == id) {
        remedy += &format!(" To end the delay at the cost of one in-sync copy, run `milena cluster maintenance enable {id} --leave-isr`.");
    }
    Finding::warning("broker_delays_writes", message, remedy).about(id)
}
