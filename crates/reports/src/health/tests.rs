//! Tests of the rules on constructed views.

use super::*;
use crate::storage::{DirectoryReport, ReplicaReport, StorageReport};

/// Healthy nodes that are all brokers and voters, with `__consumer_offsets` and `t` on every one of them.
fn cluster(size: i32) -> ClusterView {
    let ids: Vec<i32> = (1..=size).collect();
    let min_isr = if size >= 3 { 2 } else { 1 };
    let partition = PartitionView { leader: Some(1), replicas: ids.clone(), isr: ids.clone(), min_isr, ..PartitionView::default() };
    let topics = ["__consumer_offsets", "t"].map(|name| TopicView {
        name: name.to_owned(),
        partitions: vec![partition.clone()],
        ..TopicView::default()
    });
    let mut view = ClusterView {
        quorum: Some(QuorumView { leader: Some(1), epoch: 1, ..QuorumView::default() }),
        topics: Some(topics.into()),
        ..Default::default()
    };
    for id in ids {
        let node = view.node(id);
        node.broker = Some(BrokerView { contact: Contact::Reached, ..BrokerView::default() });
        node.voter = Some(VoterView { contact: Contact::Reached, lag: Some(0), ..VoterView::default() });
        node.set_report(NodeReport { incarnation: Some("a".to_owned()), storage: Some(StorageReport::default()), ..Default::default() });
    }
    view
}

fn refused() -> Contact {
    Contact::Unreachable { reason: "connection refused".to_owned() }
}

/// The metadata does not notice.
fn kill(view: &mut ClusterView, id: i32) {
    (broker(view, id).contact, voter(view, id).contact) = (refused(), refused());
    view.node(id).report = None;
}

fn broker(view: &mut ClusterView, id: i32) -> &mut BrokerView {
    view.node(id).broker.as_mut().unwrap()
}

fn voter(view: &mut ClusterView, id: i32) -> &mut VoterView {
    view.node(id).voter.as_mut().unwrap()
}

fn report(view: &mut ClusterView, id: i32) -> &mut NodeReport {
    view.node(id).report.as_mut().unwrap()
}

fn storage(view: &mut ClusterView, id: i32) -> &mut StorageReport {
    report(view, id).storage.as_mut().unwrap()
}

/// The partition of `t`.
fn partition(view: &mut ClusterView) -> &mut PartitionView {
    &mut view.topics.as_mut().unwrap()[1].partitions[0]
}

fn damage(view: &mut ClusterView, id: i32) {
    storage(view, id).replicas.push(ReplicaReport { topic: "t".to_owned(), is_outdated: true, ..ReplicaReport::default() });
}

fn fill(view: &mut ClusterView, id: i32) {
    storage(view, id).directories.push(DirectoryReport { is_full: true, ..DirectoryReport::default() });
}

fn set_replicas(view: &mut ClusterView, replicas: &[i32], min_isr: usize) {
    let partition = partition(view);
    (partition.replicas, partition.isr, partition.min_isr) = (replicas.into(), replicas.into(), min_isr);
}

fn codes(findings: &[Finding]) -> Vec<&'static str> {
    findings.iter().map(|finding| finding.code).collect()
}

#[track_caller]
fn check(change: impl FnOnce(&mut ClusterView), status: Status, expected: &[&str]) {
    let mut view = cluster(3);
    change(&mut view);
    let health = assess(&view);
    assert_eq!((health.status, codes(&health.findings).as_slice()), (status, expected));
}

/// Checks the obstacles to stopping node 1, without and with `allow_downtime`.
#[track_caller]
fn check_stop(size: i32, change: impl FnOnce(&mut ClusterView), strict: &[&str], with_downtime: &[&str]) {
    let mut view = cluster(size);
    change(&mut view);
    assert_eq!(codes(&can_stop(&view, 1, false)), strict);
    assert_eq!(codes(&can_stop(&view, 1, true)), with_downtime);
}

#[test]
fn voters_that_do_not_count_are_problems() {
    check(|_| {}, Status::Healthy, &[]);
    check(|view| voter(view, 2).lag = Some(3), Status::Healthy, &[]);
    check(|view| voter(view, 2).lag = Some(5000), Status::Degraded, &["voter_lagging"]);
    check(|view| voter(view, 2).is_silent = true, Status::Degraded, &["voter_lagging"]);
    check(|view| voter(view, 2).contact = refused(), Status::Degraded, &["voter_down"]);
    check(|view| voter(view, 2).contact = Contact::Replaced, Status::Degraded, &["voter_replaced"]);
    check(|view| view.quorum = Some(QuorumView::default()), Status::Unavailable, &["no_controller"]);
}

#[test]
fn stale_metadata_does_not_hide_a_lost_majority() {
    let mut view = cluster(3);
    kill(&mut view, 2);
    kill(&mut view, 3);
    let health = assess(&view);
    assert_eq!((health.status, health.findings[0].code, view.active_controller()), (Status::Unavailable, "quorum_lost", None));
    assert!(codes(&health.findings).ends_with(&["partitions_under_min_isr", "partitions_under_replicated", "coordinators_unavailable"]));
    assert!(health.findings.iter().any(|finding| finding.message.starts_with("broker 2 is down")));
    assert!(health.findings.iter().all(|finding| finding.node != Some(1)));
}

#[test]
fn a_running_broker_at_a_wrong_address_is_not_called_down() {
    let expected = ["broker_unreachable", "partitions_offline", "coordinators_unavailable"];
    check(|view| broker(view, 1).contact = refused(), Status::Unavailable, &expected);
    check(|view| broker(view, 1).contact = Contact::OtherNode { responder: "broker 2".to_owned() }, Status::Unavailable, &expected);
    check(|view| broker(view, 2).is_fenced = true, Status::Degraded, &["broker_fenced", "partitions_under_replicated"]);
}

#[test]
fn node_reports_become_findings() {
    let disk = |free| DiskReport { total_bytes: Some(100), free_bytes: Some(free), ..DiskReport::default() };
    let certificate = |seconds| [("TLS".to_owned(), seconds)].into();
    check(|view| damage(view, 2), Status::Degraded, &["replica_damaged"]);
    check(|view| fill(view, 2), Status::Degraded, &["disk_full"]);
    check(|view| report(view, 2).disks = vec![disk(10)], Status::Healthy, &[]);
    check(|view| report(view, 2).disks = vec![disk(9)], Status::Healthy, &["disk_nearly_full"]);
    check(|view| report(view, 2).disks = vec![DiskReport { is_offline: true, ..disk(50) }], Status::Degraded, &["directory_offline"]);
    check(|view| report(view, 2).certificates = certificate(15 * 86_400), Status::Healthy, &[]);
    check(|view| report(view, 2).certificates = certificate(60), Status::Healthy, &["certificate_expiring"]);
    check(|view| report(view, 2).certificates = certificate(-1), Status::Degraded, &["certificate_expired"]);
    check(|view| report(view, 2).revocation_lists = certificate(60), Status::Healthy, &["revocation_list_expiring"]);
    check(|view| report(view, 2).revocation_lists = certificate(-1), Status::Degraded, &["revocation_list_expired"]);
    check(|view| report(view, 2).failed_coordinators = vec!["p-0".to_owned()], Status::Unavailable, &["coordinators_failed"]);
    check(|view| view.node(2).set_report(NodeReport::default()), Status::Healthy, &["report_unsupported"]);
    check(|view| broker(view, 2).in_maintenance = true, Status::Healthy, &["broker_in_maintenance"]);
}

#[test]
fn risky_replication_options_are_warnings() {
    check(|view| partition(view).min_isr = 1, Status::Healthy, &["min_isr_one"]);
    check(|view| partition(view).min_isr = 3, Status::Healthy, &["min_isr_equals_replicas"]);
    check(|view| set_replicas(view, &[1], 1), Status::Healthy, &["single_replica"]);
    check(|view| view.throttled = vec!["broker 1".to_owned()], Status::Healthy, &["throttles_left"]);
    assert_eq!(assess(&cluster(1)).findings, []);
}

#[test]
fn a_reassignment_is_no_finding() {
    let reassign = |view: &mut ClusterView| {
        view.throttled = vec!["broker 1".to_owned()];
        let partition = partition(view);
        (partition.isr, partition.adding) = (vec![1, 2], vec![3]);
    };
    check(reassign, Status::Healthy, &[]);
}

#[test]
fn an_offsets_topic_that_cannot_be_created_is_a_problem() {
    let want = |factor| {
        move |view: &mut ClusterView| {
            view.topics = Some(Vec::new());
            report(view, 1).offsets_replication_factor = Some(factor);
        }
    };
    check(want(3), Status::Healthy, &[]);
    check(want(4), Status::Unavailable, &["offsets_topic_impossible"]);
}

#[test]
fn what_was_not_collected_is_unknown() {
    let deny = |view: &mut ClusterView| view.gaps.push(Gap { is_denied: true, ..Gap::default() });
    check(deny, Status::Unknown, &["not_authorized"]);
    check(|view| view.gaps.push(Gap { is_unsupported: true, ..Gap::default() }), Status::Unknown, &["not_supported"]);
    check(|view| view.topics = None, Status::Unknown, &["not_collected"]);
    check_stop(3, deny, &["not_authorized"], &["not_authorized"]);
    assert_eq!(codes(&can_stop(&ClusterView::default(), 1, true)), ["not_collected"]);
    assert_eq!(codes(&can_stop(&cluster(3), 9, true)), ["unknown_node"]);
}

#[test]
fn a_node_cannot_stop_while_another_is_impaired() {
    let (quorum, partitions, both) = (["quorum_at_risk"], ["partitions_at_risk"], ["quorum_at_risk", "partitions_at_risk"]);
    check_stop(3, |_| {}, &[], &[]);
    check_stop(5, |view| kill(view, 2), &[], &[]);
    check_stop(3, |view| kill(view, 2), &both, &both);
    check_stop(3, |view| voter(view, 2).contact = Contact::Replaced, &quorum, &quorum);
    check_stop(3, |view| voter(view, 2).is_repairing = true, &quorum, &quorum);
    check_stop(3, |view| damage(view, 2), &partitions, &partitions);
    check_stop(3, |view| fill(view, 2), &partitions, &partitions);
    check_stop(3, |view| partition(view).isr = vec![1, 2], &partitions, &partitions);
    check_stop(3, |view| view.quorum = Some(QuorumView::default()), &["no_controller"], &["no_controller"]);
}

#[test]
fn downtime_is_accepted_only_where_no_node_can_be_spared() {
    check_stop(1, |_| {}, &["quorum_too_small", "partitions_too_small"], &[]);
    check_stop(3, |view| set_replicas(view, &[1], 1), &["partitions_too_small"], &[]);
    check_stop(3, |view| set_replicas(view, &[1, 2, 3], 3), &["partitions_too_small"], &[]);
    let unrelated = |view: &mut ClusterView| {
        set_replicas(view, &[2], 1);
        damage(view, 2);
    };
    check_stop(3, unrelated, &["partitions_at_risk"], &[]);
    check_stop(2, |view| voter(view, 2).is_silent = true, &["quorum_at_risk"], &["quorum_at_risk"]);
}

#[test]
fn only_a_node_that_the_cluster_has_lost_counts_as_down() {
    check_stop(3, |view| [1, 2].into_iter().for_each(|id| kill(view, id)), &[], &[]);
    let misaddress = |view: &mut ClusterView| {
        broker(view, 1).contact = refused();
        damage(view, 2);
    };
    let miss_probe = |view: &mut ClusterView| {
        view.quorum = Some(QuorumView { leader: Some(3), epoch: 1, ..QuorumView::default() });
        (view.node(1).broker, voter(view, 1).contact, voter(view, 2).is_silent) = (None, refused(), true);
        view.topics = Some(Vec::new());
    };
    check_stop(3, miss_probe, &["quorum_at_risk"], &["quorum_at_risk"]);
    check_stop(3, misaddress, &["partitions_at_risk"], &["partitions_at_risk"]);
}

#[test]
fn a_node_has_rejoined_when_all_its_roles_have() {
    let changes: [fn(&mut ClusterView); 5] = [
        |view| kill(view, 2),
        |view| broker(view, 2).is_fenced = true,
        |view| voter(view, 2).lag = Some(5000),
        |view| partition(view).isr = vec![1, 3],
        |view| report(view, 2).loading_coordinators = vec!["p-0".to_owned()],
    ];
    for change in changes {
        let mut view = cluster(3);
        change(&mut view);
        assert_eq!((view.has_rejoined(2), view.has_rejoined(3)), (false, true));
    }
}

#[test]
fn sizes_use_binary_units() {
    assert_eq!([0, 1023, 1536, 64 << 20].map(wording::bytes), ["0 B", "1023 B", "1.50 KiB", "64.00 MiB"]);
}

fn cut(view: &mut ClusterView, from: i32, to: i32, is_controller: bool) {
    report(view, from).broken_links.push(BrokenLink { node: to, is_controller, ..BrokenLink::default() });
}

#[test]
fn a_broken_link_is_blamed_on_a_node_only_if_it_has_lost_most_links() {
    for (links, blamed) in
        [(&[(2, 1)][..], &[None][..]), (&[(2, 1), (1, 2), (3, 1)], &[Some(1); 2]), (&[(1, 2), (2, 3), (3, 1)], &[None; 3])]
    {
        let mut view = cluster(3);
        links.iter().for_each(|(from, to)| cut(&mut view, *from, *to, false));
        let health = assess(&view);
        assert_eq!((health.status, codes(&health.findings)), (Status::Degraded, vec!["link_down"; blamed.len()]));
        assert_eq!(health.findings.iter().map(|finding| finding.node).collect::<Vec<_>>(), blamed);
    }
}

#[test]
fn a_link_to_a_node_that_is_down_is_not_reported() {
    let mut view = cluster(3);
    kill(&mut view, 3);
    voter(&mut view, 3).is_silent = true;
    [false, true].into_iter().for_each(|is_controller| cut(&mut view, 1, 3, is_controller));
    assert!(!codes(&assess(&view).findings).contains(&"link_down"));
}

#[test]
fn a_node_cannot_stop_if_the_others_cannot_reach_each_other() {
    check_stop(3, |view| cut(view, 2, 3, true), &["quorum_at_risk"], &["quorum_at_risk"]);
    check_stop(3, |view| cut(view, 3, 2, false), &["partitions_at_risk"], &["partitions_at_risk"]);
    check_stop(3, |view| cut(view, 2, 1, true), &[], &[]);
}

#[test]
fn retention_that_waits_and_defaults_that_differ_are_warnings() {
    let set = |view: &mut ClusterView, id, value: &str| report(view, id).retention_defaults.insert("retention.ms".into(), value.into());
    // Broker 3 is of a release that reports no defaults.
    check(|view| (1..=2).for_each(|id| drop(set(view, id, "5"))), Status::Healthy, &[]);
    let mut view = cluster(3);
    for (id, value) in [(1, "5"), (2, "-1"), (3, "-1")] {
        set(&mut view, id, value);
    }
    let wait = RetentionWait { reason: "options_differ".to_owned(), count: 2, examples: vec!["t-0".to_owned()] };
    report(&mut view, 1).retention_waits.push(wait);
    let health = assess(&view);
    let messages: Vec<&str> = health.findings.iter().map(|finding| finding.message.as_str()).collect();
    let expected = [
        "broker 1 keeps records beyond their retention in 2 partitions (t-0, ...), because the other replicas' options keep them",
        "the brokers have different defaults for retention.ms: -1 on broker 2, 3; 5 on broker 1",
    ];
    assert_eq!((health.status, messages.as_slice()), (Status::Healthy, expected.as_slice()));
}

#[test]
fn a_cluster_link_that_needs_attention_is_a_warning() {
    let mut view = cluster(3);
    report(&mut view, 1).cluster_links.insert("old".to_owned(), "orders-0: stopped".to_owned());
    let health = assess(&view);
    assert_eq!((health.status, codes(&health.findings)), (Status::Healthy, vec!["cluster_link_failing"]));
}

/// One node for each letter, which is its rack unless it is `-`. The first three are the voters, and `t` has these replicas.
fn in_racks(racks: &str, replicas: &[i32], min_isr: usize) -> ClusterView {
    let mut view = cluster(i32::try_from(racks.len()).unwrap());
    for (id, rack) in (1..).zip(racks.chars()) {
        broker(&mut view, id).rack = (rack != '-').then(|| rack.to_string());
        view.node(id).voter.take_if(|_| id > 3);
    }
    *partition(&mut view) =
        PartitionView { leader: Some(1), replicas: replicas.to_vec(), isr: replicas.to_vec(), min_isr, ..PartitionView::default() };
    view
}

#[test]
fn a_rack_that_can_stop_the_cluster_is_only_advice() {
    let cases: [(&str, &[i32], usize, &[&str]); 8] = [
        ("abc", &[1, 2, 3], 2, &[]),
        ("---", &[1, 2, 3], 2, &[]),
        ("aaa", &[1, 2, 3], 2, &[]),
        ("abc", &[1], 1, &[]),
        ("abcabc", &[1, 4, 2], 1, &[]),
        ("abcabc", &[1, 4, 2], 2, &["rack_holds_partitions"]),
        ("aabbcc", &[1, 3, 5], 2, &["rack_holds_quorum"]),
        ("aab", &[1, 2, 3], 2, &["rack_holds_quorum", "rack_holds_partitions"]),
    ];
    for (racks, replicas, min_isr, expected) in cases {
        let health = assess(&in_racks(racks, replicas, min_isr));
        let about_racks = || health.findings.iter().filter(|finding| finding.code.starts_with("rack_"));
        assert_eq!(about_racks().map(|finding| finding.code).collect::<Vec<_>>(), expected, "{racks} {replicas:?}");
        assert!(health.status == Status::Healthy && about_racks().all(|finding| finding.message.contains("rack a ")));
    }
}

#[test]
fn a_rack_is_down_if_all_of_its_several_brokers_are() {
    let cases: [(&str, &[i32], bool); 5] =
        [("abcabc", &[2, 5], true), ("abcabc", &[2], false), ("abcabc", &[2, 6], false), ("abc", &[2], false), ("aa", &[1, 2], false)];
    for (racks, down, is_rack_down) in cases {
        let mut view = in_racks(racks, &[1, 2], 1);
        down.iter()
            .for_each(|id| *broker(&mut view, *id) = BrokerView { is_fenced: true, contact: refused(), ..broker(&mut view, *id).clone() });
        let findings = assess(&view).findings;
        let rack_down = findings.iter().position(|finding| finding.code == "rack_down");
        assert_eq!(rack_down, is_rack_down.then_some(0), "{racks} {down:?}");
        assert!(!is_rack_down || findings[0].message == "rack b is down: none of its 2 brokers (2, 5) is running and reachable");
        let of_brokers = findings.iter().filter(|finding| finding.code == "broker_down");
        assert_eq!(of_brokers.map(|finding| finding.remedy.contains("decommission")).collect::<Vec<_>>(), vec![!is_rack_down; down.len()]);
    }
}

#[test]
fn an_assessor_follows_every_change_of_a_node() {
    let changes: [fn(&mut ClusterView); 6] = [
        |_| {},
        |view| kill(view, 2),
        |view| broker(view, 2).leaves_isr = true,
        |view| broker(view, 3).rack = Some("a".to_owned()),
        |view| report(view, 1).broken_links.push(BrokenLink { node: 3, ..BrokenLink::default() }),
        |view| fill(view, 1),
    ];
    let mut view = in_racks("abc", &[1, 2, 3], 2);
    let mut assessor = Assessor::default();
    for change in changes {
        change(&mut view);
        assert_eq!(assessor.assess(&view), assess(&view));
    }
}

#[test]
fn a_failing_store_route_is_only_a_warning() {
    let mut view = in_racks("abc", &[1, 2, 3], 2);
    report(&mut view, 2).store_route_problem = Some("access denied".to_owned());
    let findings = assess(&view).findings;
    let message = "replication through the object store fails on broker 2: access denied";
    assert_eq!(findings, [Finding::warning("store_route_failing", message, findings[0].remedy.clone())]);
}

#[test]
fn a_rack_without_a_broker_is_reported() {
    let mut view = in_racks("abc", &[1, 2, 3], 2);
    view.topics.as_mut().unwrap()[1].leader_racks = vec!["a".to_owned(), "d".to_owned()];
    report(&mut view, 2).client_racks = ["b", "e"].map(str::to_owned).into();
    let messages: Vec<String> = assess(&view).findings.into_iter().map(|finding| finding.message).collect();
    assert_eq!(messages[0], "no broker is in rack d, which milena.leader.racks names for 1 topic (t)");
    assert!(messages.len() == 2 && messages[1].contains("1 rack (e)"), "{messages:?}");
}

/// Leader 1 names broker 3. `write_ms` has each broker's disk latency.
fn delayed(write_ms: [Option<u64>; 3]) -> ClusterView {
    let mut view = cluster(3);
    report(&mut view, 1).commit_delay = Some(CommitDelay { broker: 3, longest_wait_ms: 280 });
    for (id, recurring_write_ms) in (1..).zip(write_ms) {
        report(&mut view, id).disks = vec![DiskReport { path: "/data".to_owned(), recurring_write_ms, ..DiskReport::default() }];
    }
    view
}

#[test]
fn a_broker_that_delays_writes_is_a_warning_that_names_its_disk_or_its_link() {
    let cases = [
        ([Some(3), Some(3), Some(300)], Some("its disk is slow: writes to /data take up to 300 ms")),
        ([Some(80), Some(80), Some(300)], Some("its disk is slow")),
        ([Some(3), Some(3), Some(4)], Some("its disk is not slow")),
        ([None, None, None], Some("the speed of its disk is unknown")),
        ([Some(250), Some(240), Some(300)], None),
    ];
    for (write_ms, expected) in cases {
        let view = delayed(write_ms);
        let health = assess(&view);
        assert_eq!((health.status, health.findings.len()), (Status::Healthy, usize::from(expected.is_some())), "{write_ms:?}");
        assert!(can_stop(&view, 3, false).is_empty() && view.has_rejoined(3));
        for (finding, expected) in health.findings.iter().zip(expected) {
            assert_eq!((finding.code, finding.node), ("broker_delays_writes", Some(3)));
            assert!(finding.message.contains("on leader 1 wait up to 280 ms") && finding.message.contains(expected), "{}", finding.message);
        }
    }
}

#[test]
fn a_broker_that_alone_ignores_groups_is_named() {
    let mut view = cluster(3);
    let mut messages = Vec::new();
    for id in 1..=3 {
        report(&mut view, id).has_groups = true;
        messages.extend(assess(&view).findings.into_iter().map(|finding| finding.message));
    }
    assert!(messages.len() == 2 && messages[0].contains("broker 2, 3,") && messages[1].contains("broker 3,"), "{messages:?}");
}

#[test]
fn a_name_that_no_longer_resolves_bars_the_restart_of_both_nodes() {
    let mut view = cluster(3);
    report(&mut view, 1).failed_lookups = vec![FailedLookup { node: 3, host: "node3".to_owned(), reason: "no such name".to_owned() }];
    let health = assess(&view);
    assert_eq!((health.status, health.findings[0].code), (Status::Healthy, "name_unresolved"));
    let obstacles = |view: &ClusterView, id| can_stop(view, id, false).iter().filter(|it| it.code == "cannot_rejoin").count();
    assert_eq!([1, 2, 3].map(|id| obstacles(&view, id)), [1, 0, 1]);
    assert_eq!(security_obstacle(&view.nodes[&1]), None, "--allow-security-change does not accept it");
    kill(&mut view, 3);
    broker(&mut view, 3).is_fenced = true;
    voter(&mut view, 3).is_silent = true;
    assert!(obstacles(&view, 1) == 0 && assess(&view).findings.iter().all(|it| it.code != "name_unresolved"));
}

#[test]
fn only_a_refused_reload_that_prevents_rejoining_is_an_obstacle() {
    for is_obstacle in [false, true] {
        let mut view = cluster(3);
        report(&mut view, 3).refused_reloads = vec![RefusedReload { prevents_rejoining: is_obstacle, ..RefusedReload::default() }];
        let health = assess(&view);
        assert_eq!((health.status, health.findings[0].code), (Status::Healthy, "security_reload_refused"));
        assert_eq!([2, 3].map(|id| can_stop(&view, id, false).len()), [0, usize::from(is_obstacle)]);
        assert_eq!(health.findings[0].remedy.contains("or restart"), !is_obstacle);
    }
}

#[test]
fn a_broker_outside_the_isrs_still_counts_as_missing_and_the_remedies_readmit_it() {
    let mut view = cluster(3);
    broker(&mut view, 3).leaves_isr = true;
    partition(&mut view).isr = vec![1, 2];
    let health = assess(&view);
    assert_eq!(health.status, Status::Degraded);
    for findings in [health.findings, can_stop(&view, 2, false), rejoin_obstacles(&view, 3)] {
        assert!(!findings.is_empty() && findings.iter().all(|it| it.remedy.contains("maintenance disable 3")), "{findings:?}");
    }
}

#[test]
fn a_slow_broker_that_the_controller_hears_is_not_called_down() {
    for (is_silent, expected) in [(false, "broker_unreachable"), (true, "broker_down")] {
        let mut view = cluster(3);
        kill(&mut view, 3);
        broker(&mut view, 3).has_timed_out = true;
        voter(&mut view, 3).is_silent = is_silent;
        assert_eq!(assess(&view).findings[0].code, expected);
    }
}

#[test]
fn only_a_disk_with_a_far_higher_latency_than_the_others_is_named_without_a_leader_s_report() {
    for (latencies, is_named) in [([1, 0, 20], true), ([1, 1, 8], false), ([15, 18, 20], false), ([1, 20, 20], false)] {
        let mut view = delayed([None; 3]);
        report(&mut view, 1).commit_delay = None;
        for (id, ms) in (1..).zip(latencies) {
            report(&mut view, id).disks[0].shortest_write_ms = Some(ms);
        }
        let named: Vec<_> = assess(&view).findings.iter().map(|finding| finding.node).collect();
        assert_eq!(named, if is_named { vec![Some(3)] } else { vec![] }, "{latencies:?}");
    }
}
