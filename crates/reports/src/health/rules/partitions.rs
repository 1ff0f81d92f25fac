//! The rules for partitions, the internal topics and the replication options.

use crate::health::finding::Finding;
use crate::health::view::{ClusterView, PartitionView};
use crate::health::wording::{count, partitions, summary};

const RESTORE_REPLICAS: &str = "Start the brokers that hold the missing replicas, or wait for them to catch up.";
const REPAIR_LINKS: &str = "Repair the broken links between the nodes. The replicas then catch up by themselves.";

pub(super) fn findings(view: &ClusterView, has_broken_links: bool) -> impl Iterator<Item = Finding> {
    let restore = if has_broken_links { REPAIR_LINKS } else { RESTORE_REPLICAS };
    availability(view, restore).into_iter().chain([offsets_topic(view)]).chain(redundancy(view)).chain([throttles(view)]).flatten()
}

fn availability(view: &ClusterView, restore: &str) -> [Option<Finding>; 4] {
    let is_under_min_isr = |partition: &PartitionView| view.live_isr(partition).count() < partition.min_isr;
    let is_missing =
        |partition: &PartitionView, id: &i32| !partition.adding.contains(id) && !view.live_isr(partition).any(|live| live == *id);
    let offline = partitions(view, |_, it| !view.has_leader(it));
    let under_min_isr = partitions(view, |_, it| view.has_leader(it) && is_under_min_isr(it));
    let under_replicated = partitions(view, |_, it| view.has_leader(it) && it.replicas.iter().any(|id| is_missing(it, id)));
    let readmit = view.leaving_isr().find(|id| view.is_serving(*id)).map(super::brokers::readmit);
    let is_missing_by_accident =
        |it: &PartitionView| it.replicas.iter().any(|id| is_missing(it, id) && !view.leaving_isr().any(|leaving| leaving == *id));
    let replicate = match readmit {
        Some(readmit) if view.partitions().any(|(_, it)| is_missing_by_accident(it)) => format!("{restore} {readmit}"),
        Some(readmit) => readmit,
        None => restore.to_owned(),
    };
    let coordinators = partitions(view, |topic, it| topic.is_internal() && (!view.has_leader(it) || is_under_min_isr(it)));
    let elect = "Start a broker that holds a replica. If all in-sync replicas are lost, `milena elect --election-type unclean` elects \
                 another one and may lose records.";
    let problem = |code, description: &str, found: Option<String>, remedy: &str| {
        found.map(|found| Finding::problem(code, format!("{description}: {found}"), remedy))
    };
    [
        problem("partitions_offline", "offline", offline, elect),
        problem("partitions_under_min_isr", "below min.insync.replicas, so acks=all writes fail", under_min_isr, restore),
        problem("partitions_under_replicated", "under-replicated", under_replicated, &replicate),
        problem("coordinators_unavailable", "coordinators cannot serve their groups or transactions", coordinators, restore),
    ]
}

fn offsets_topic(view: &ClusterView) -> Option<Finding> {
    if view.topics.as_ref()?.iter().any(|topic| topic.name == "__consumer_offsets") {
        return None;
    }
    let wanted = view.brokers().filter_map(|(node, _)| node.report.as_ref()?.offsets_replication_factor).max()?;
    let live = view.brokers().filter(|(_, broker)| !broker.is_fenced).count();
    let message = format!(
        "consumer groups cannot work: __consumer_offsets cannot be created with offsets.topic.replication.factor={wanted} on {}",
        count(live, "live broker")
    );
    let remedy = "Start more brokers, or lower offsets.topic.replication.factor and restart the brokers.";
    (wanted > live).then(|| Finding::problem("offsets_topic_impossible", message, remedy))
}

fn redundancy(view: &ClusterView) -> [Option<Finding>; 4] {
    let has_peers = view.brokers().nth(1).is_some();
    let topics = |applies: &dyn Fn(bool, usize, usize) -> bool| {
        let found = view.topics.iter().flatten().filter(|topic| {
            topic.partitions.iter().any(|it| !it.is_reassigning() && applies(topic.is_internal(), it.replicas.len(), it.min_isr))
        });
        summary("topic", found, |topic| topic.name.clone())
    };
    let unset_min_isr = "`milena configs --alter --entity-type brokers --entity-default --delete-config min.insync.replicas`";
    let replicate = "`milena cluster rebalance --replication-factor 3`";
    [
        partitions(view, |topic, it| has_peers && topic.is_internal() && it.replicas.len() == 1).map(|found| {
            let message = format!("internal topics have no second replica; run `milena cluster rebalance`: {found}");
            Finding::problem("internal_topics_unreplicated", message, "Run `milena cluster rebalance`.")
        }),
        topics(&|_, replicas, min_isr| replicas >= 3 && min_isr == 1).map(|found| {
            let message = format!("min.insync.replicas is 1, so one replica alone can acknowledge acks=all writes: {found}");
            Finding::warning(
                "min_isr_one",
                message,
                format!(
                    "To get the default of 2, remove the value from the topic, the controllers' files and the cluster: {unset_min_isr}."
                ),
            )
        }),
        topics(&|_, replicas, min_isr| replicas >= 2 && min_isr == replicas).map(|found| {
            let message = format!("min.insync.replicas equals the replica count, so acks=all writes fail when one replica stops: {found}");
            Finding::warning("min_isr_equals_replicas", message, format!("Add replicas with {replicate}, or lower min.insync.replicas."))
        }),
        topics(&|is_internal, replicas, _| has_peers && !is_internal && replicas == 1)
            .map(|found| Finding::warning("single_replica", format!("topics with a single replica: {found}"), format!("Run {replicate}."))),
    ]
}

fn throttles(view: &ClusterView) -> Option<Finding> {
    let found = summary("resource", &view.throttled, String::clone).filter(|_| !view.partitions().any(|(_, it)| it.is_reassigning()))?;
    let remedy = "Remove the *.replication.throttled.* options with `milena configs --alter --delete-config`.";
    Some(Finding::warning("throttles_left", format!("replication is throttled, but no reassignment is in progress: {found}"), remedy))
}
