//! Cluster links between two simulated clusters: what is copied, what stops a copy, and how clients are treated before promotion.

mod losses;
mod reports;
mod waves;

use std::path::Path;
use std::time::Duration;

use milena_admin::link::{FindingKind, LinkRequest, LinkResponse, LinkStatus};
use milena_os::disk::{Disk, OpenOptions};
use milena_protocol::ErrorCode;
use milena_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use milena_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use milena_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use milena_protocol::messages::delete_records_request::DeleteRecordsRequest;
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::offset_commit_request::OffsetCommitRequest;
use milena_protocol::messages::offset_fetch_request::OffsetFetchRequest;
use milena_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use milena_testkit::{Client, Request, TestCluster, batches, links, requests, simulate, transactions};

use crate::adopted::{files, write_all};
use crate::adopted_directory::committed;
use crate::authorization::{AUTHORIZER, one};
use crate::kept_formats::{folder, tar, tree};

const NAME: &str = "east";
const SOURCE: i32 = 1;
const TARGET: i32 = 11;

struct Pair {
    source: TestCluster,
    target: TestCluster,
}

impl Pair {
    /// The source has three records in each of `topics`.
    async fn start(topics: &[&str]) -> Self {
        let options = [("durability", "page-cache"), ("log.retention.ms", "-1"), ("offsets.topic.num.partitions", "1")];
        let source = TestCluster::builder().combined(1).options(&options).start().await;
        let pair = Self { source, target: TestCluster::builder().second_cluster().combined(1).start().await };
        for topic in topics {
            pair.source.create_topic(topic, 1, 1, &[]).await;
            assert_eq!(produce(&pair.source, topic, 3).await, 0);
        }
        pair
    }

    async fn linked(topics: &[&str]) -> Self {
        let pair = Self::start(topics).await;
        command(&pair.target, links::create(NAME, &pair.source.bootstrap())).await.unwrap();
        pair.until("the copy", |link| link.partitions.len() == topics.len() && is_caught_up(link)).await;
        pair
    }

    async fn until(&self, what: &str, holds: impl Fn(&LinkStatus) -> bool) -> LinkStatus {
        let status = LinkRequest::Status { name: Some(NAME.to_owned()) };
        self.target.wait_for(what, async || command(&self.target, status.clone()).await.ok().filter(&holds)).await
    }

    async fn set_paused(&self, is_paused: bool) {
        let name = NAME.to_owned();
        command(&self.target, if is_paused { LinkRequest::Pause { name } } else { LinkRequest::Resume { name } }).await.unwrap();
    }
}

fn is_caught_up(link: &LinkStatus) -> bool {
    link.findings.is_empty() && link.partitions.iter().all(|partition| partition.lag() == Some(0))
}

fn has_finding(link: &LinkStatus, kind: FindingKind, words: &str) -> bool {
    link.findings.iter().any(|finding| finding.kind == kind && finding.message.contains(words))
}

async fn client(cluster: &TestCluster) -> Client {
    cluster.client(cluster.broker_ids()[0]).await
}

async fn call<R: Request>(cluster: &TestCluster, request: &R, version: i16) -> R::Response {
    client(cluster).await.call(request, version).await.unwrap()
}

async fn command(cluster: &TestCluster, request: LinkRequest) -> Result<LinkStatus, String> {
    match links::decode(&call(cluster, &links::encode(&request), 4).await).unwrap() {
        LinkResponse::Links(mut links) => Ok(links.pop().unwrap_or_default()),
        refusal => Err(format!("{refusal:?}")),
    }
}

/// Returns the error code.
async fn produce(cluster: &TestCluster, topic: &str, count: usize) -> i16 {
    let request = requests::produce(topic, batches::of_values(0, &vec![b"value".as_slice(); count]));
    call(cluster, &request, 9).await.responses[0].partition_responses[0].error_code
}

/// Returns the error code and the high watermark.
async fn fetch(cluster: &TestCluster, topic: &str, offset: i64) -> (i16, i64) {
    let data = &call(cluster, &requests::fetch(topic, offset, 1 << 20), 12).await.responses[0].partitions[0];
    (data.error_code, data.high_watermark)
}

async fn delete_topic(cluster: &TestCluster, topic: &str) {
    let request = DeleteTopicsRequest { topic_names: vec![topic.to_owned()], timeout_ms: 5000, ..Default::default() };
    assert_eq!(call(cluster, &request, 5).await.responses[0].error_code, 0);
}

async fn delete_records(cluster: &TestCluster, topic: &str, offset: i64) {
    let mut request = DeleteRecordsRequest { topics: vec![Default::default()], timeout_ms: 5000, ..Default::default() };
    (request.topics[0].name, request.topics[0].partitions) = (topic.to_owned(), vec![Default::default()]);
    request.topics[0].partitions[0].offset = offset;
    assert_eq!(call(cluster, &request, 2).await.topics[0].partitions[0].error_code, 0);
}

/// Returns the error code and the member epoch.
async fn heartbeat(cluster: &TestCluster, member_epoch: i32) -> (i16, i32) {
    call(cluster, &FindCoordinatorRequest { coordinator_keys: vec!["g".to_owned()], ..Default::default() }, 4).await;
    cluster.os().clock.sleep(Duration::from_millis(200)).await;
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: "m".to_owned(),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["a".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let response = call(cluster, &request, 1).await;
    (response.error_code, response.member_epoch)
}

async fn commit(cluster: &TestCluster, member_epoch: i32, offset: i64) {
    commit_to(cluster, "a", member_epoch, offset).await;
}

async fn commit_to(cluster: &TestCluster, topic: &str, member_epoch: i32, offset: i64) {
    let mut request = OffsetCommitRequest { group_id: "g".to_owned(), topics: vec![Default::default()], ..Default::default() };
    (request.generation_id_or_member_epoch, request.member_id) = (member_epoch, if member_epoch < 0 { "" } else { "m" }.to_owned());
    (request.topics[0].name, request.topics[0].partitions) = (topic.to_owned(), vec![Default::default()]);
    (request.topics[0].partitions[0].committed_offset, request.topics[0].partitions[0].committed_metadata) = (offset, Some("x".to_owned()));
    assert_eq!(call(cluster, &request, 9).await.topics[0].partitions[0].error_code, 0);
}

async fn group_offset(cluster: &TestCluster) -> (i64, String) {
    committed(&mut client(cluster).await, "g").await.into_iter().next().unwrap().1
}

#[test]
fn later_topics_partitions_and_log_starts_are_copied_and_promotion_makes_them_writable() {
    simulate(1, async {
        let pair = Pair::linked(&["a"]).await;
        let Pair { source, target } = &pair;
        assert_eq!(produce(target, "a", 1).await, ErrorCode::NotEnoughReplicas.code());
        let topics: Vec<CreatePartitionsTopic> = one! { name: "a".to_owned(), count: 2, assignments: None };
        let grow = CreatePartitionsRequest { topics, timeout_ms: 5000, ..Default::default() };
        assert_eq!(call(target, &grow, 3).await.results[0].error_code, ErrorCode::PolicyViolation.code());
        assert_eq!(call(source, &grow, 3).await.results[0].error_code, 0);
        source.create_topic("_schemas", 1, 1, &[("cleanup.policy", "compact")]).await;
        delete_records(source, "a", 2).await;
        pair.until("the new partitions", |link| link.partitions.len() == 3 && is_caught_up(link)).await;
        target
            .wait_for("the log start", async || (fetch(target, "a", 1).await.0 == ErrorCode::OffsetOutOfRange.code()).then_some(()))
            .await;

        assert_eq!(command(target, links::promote(NAME)).await.unwrap().state, "promoted");
        assert_eq!((produce(target, "a", 1).await, fetch(target, "a", 2).await), (0, (0, 4)));
        let (theirs, ours) = (source.metadata(SOURCE, &["a"]).await.unwrap(), target.metadata(TARGET, &["a"]).await.unwrap());
        assert_eq!(theirs.topics[0].topic_id, ours.topics[0].topic_id);
        produce(source, "a", 2).await;
        let late = pair.until("the late records", |link| !link.findings.is_empty()).await.findings;
        assert!(late[0].kind == FindingKind::Writes && late[0].message.contains("offsets 3 to 4"), "{late:?}");
    });
}

#[test]
fn a_source_that_deletes_recreates_truncates_or_outruns_stops_only_that_copy() {
    simulate(2, async {
        let mut pair = Pair::linked(&["deleted", "healthy", "outrun", "recreated", "truncated"]).await;
        pair.source.stop(SOURCE).await;
        let disk = Disk::Sim(pair.source.disk(SOURCE).clone());
        let before = tree(&disk, Path::new("/data"));
        pair.source.restart(SOURCE).await;
        produce(&pair.source, "truncated", 5).await;
        pair.until("the records", is_caught_up).await;
        pair.set_paused(true).await;
        // The source is restored from a backup, and elects a leader after a crash.
        pair.source.stop(SOURCE).await;
        pair.source.remove(SOURCE, Path::new("/data"));
        write_all(&disk, &before);
        pair.source.restart(SOURCE).await;
        pair.source.kill(SOURCE).await;
        pair.source.restart(SOURCE).await;
        delete_topic(&pair.source, "deleted").await;
        delete_topic(&pair.source, "recreated").await;
        pair.source.create_topic("recreated", 1, 1, &[]).await;
        for topic in ["healthy", "outrun", "recreated", "truncated"].iter().flat_map(|topic| [topic; 10]) {
            assert_eq!(produce(&pair.source, topic, 1).await, 0);
        }
        delete_records(&pair.source, "outrun", 7).await;
        pair.set_paused(false).await;

        let is_settled = |link: &LinkStatus| link.partitions.iter().all(|it| it.is_stopped || it.lag() == Some(0));
        let link = pair.until("four stopped copies", is_settled).await;
        let expected = [("is deleted", 3), ("", 13), ("offsets 3 to 6", 3), ("created again", 3), ("at or before offset 3", 8)];
        for (partition, (cause, end)) in link.partitions.iter().zip(expected) {
            assert!(partition.problem.clone().unwrap_or_default().contains(cause) && partition.copy_end == Some(end), "{partition:?}");
        }
        assert_eq!(command(&pair.target, links::promote(NAME)).await.unwrap().state, "active");
        for topic in ["deleted", "outrun", "recreated", "truncated"] {
            delete_topic(&pair.target, topic).await;
        }
        pair.until("the new copies", |link| link.partitions.len() == 4 && is_caught_up(link)).await;
        assert_eq!(command(&pair.target, links::promote(NAME)).await.unwrap().state, "promoted");
        assert_eq!((fetch(&pair.target, "outrun", 7).await, fetch(&pair.target, "recreated", 0).await), ((0, 13), (0, 10)));
    });
}

#[test]
fn a_group_is_held_until_its_offsets_are_final_and_then_belongs_to_the_target() {
    simulate(3, async {
        let pair = Pair::linked(&["a"]).await;
        let Pair { source, target } = &pair;
        let (_, epoch) = heartbeat(source, 0).await;
        commit(source, epoch, 2).await;
        pair.until("the hold", |link| link.held_groups.contains("g")).await;
        assert_eq!(heartbeat(target, 0).await.0, ErrorCode::CoordinatorLoadInProgress.code());
        commit(source, epoch, 1).await;
        heartbeat(source, -1).await;
        pair.until("the release", |link| link.held_groups.is_empty()).await;
        assert_eq!(group_offset(target).await, (1, "x".to_owned()));
        assert_eq!(heartbeat(target, epoch).await.0, ErrorCode::UnknownMemberId.code());

        let (_, epoch) = heartbeat(target, 0).await;
        commit(target, epoch, 2).await;
        heartbeat(target, -1).await;
        commit(source, -1, 3).await;
        pair.until("the conflict", |link| link.findings.iter().any(|finding| finding.kind == FindingKind::Groups)).await;
        assert_eq!((group_offset(target).await.0, command(target, links::promote(NAME)).await.unwrap().state.as_str()), (2, "active"));
    });
}

#[test]
fn a_consumer_that_is_ahead_of_the_copy_waits_and_a_failover_reports_the_gap() {
    simulate(4, async {
        let mut pair = Pair::linked(&["a"]).await;
        pair.set_paused(true).await;
        produce(&pair.source, "a", 4).await;
        pair.until("the lag", |link| link.partitions[0].lag() == Some(4)).await;
        assert_eq!(fetch(&pair.target, "a", 7).await.0, ErrorCode::OffsetNotAvailable.code());
        let mut request = OffsetForLeaderEpochRequest { topics: vec![Default::default()], ..Default::default() };
        (request.topics[0].topic, request.topics[0].partitions) = ("a".to_owned(), vec![Default::default()]);
        assert!(call(&pair.target, &request, 4).await.topics[0].partitions[0].end_offset >= 7);

        pair.source.kill(SOURCE).await;
        let link = command(&pair.target, LinkRequest::Failover { name: NAME.to_owned(), dry_run: false }).await.unwrap();
        assert!(link.state == "failed-over" && link.findings.iter().any(|it| it.message == "a-0: offsets 3 to 6 are missing"), "{link:?}");
        assert_eq!(produce(&pair.target, "a", 1).await, 0);
        assert_eq!(call(&pair.target, &request, 4).await.topics[0].partitions[0].end_offset, 3);

        // The way back.
        pair.source.restart(SOURCE).await;
        let reverse = links::create("west", &pair.target.bootstrap());
        assert!(command(&pair.source, reverse.clone()).await.unwrap_err().contains("exist here (a)"));
        delete_topic(&pair.source, "a").await;
        command(&pair.source, reverse).await.unwrap();
        pair.source
            .wait_for("the promotion", async || command(&pair.source, links::promote("west")).await.ok().filter(|it| it.is_finished()))
            .await;
        assert_eq!(fetch(&pair.source, "a", 0).await, (0, 4));
    });
}

async fn set_option(cluster: &TestCluster, topic: &str, (name, value): (&str, &str)) {
    let mut request = milena_testkit::share::configure(topic, &[(name, value)]);
    request.resources[0].resource_type = 2;
    assert_eq!(call(cluster, &request, 1).await.responses[0].error_code, 0);
}

#[test]
fn a_copy_deletes_nothing_under_outdated_options_or_on_request() {
    simulate(20, async {
        let quick = [("log.retention.check.interval.ms", "500"), ("log.initial.task.delay.ms", "100"), ("log.cleaner.backoff.ms", "300")];
        let source = TestCluster::builder().combined(1).start().await;
        let pair = Pair { source, target: TestCluster::builder().second_cluster().combined(1).options(&quick).start().await };
        pair.source.create_topic("aged", 1, 1, &[("retention.ms", "2000")]).await;
        pair.source.create_topic("keyed", 1, 1, &[("cleanup.policy", "compact"), ("segment.ms", "100")]).await;
        command(&pair.target, links::create(NAME, &pair.source.bootstrap())).await.unwrap();
        pair.until("the copies", |link| link.partitions.len() == 2 && is_caught_up(link)).await;
        set_option(&pair.source, "aged", ("retention.ms", "-1")).await;
        set_option(&pair.source, "keyed", ("cleanup.policy", "delete")).await;
        for topic in ["aged", "keyed"].repeat(6) {
            let records = batches::of_keys(pair.source.os().clock.now().0, &[(b"key", Some(b"value"))]);
            call(&pair.source, &requests::produce(topic, records), 9).await;
            crate::pause(Duration::from_millis(500)).await;
        }
        let mut request = DeleteRecordsRequest { topics: vec![Default::default()], ..Default::default() };
        (request.topics[0].name, request.topics[0].partitions) = ("aged".to_owned(), vec![Default::default()]);
        request.topics[0].partitions[0].offset = 3;
        assert_eq!(call(&pair.target, &request, 2).await.topics[0].partitions[0].error_code, ErrorCode::PolicyViolation.code());
        for topic in ["aged", "keyed"] {
            let mut offsets = Vec::new();
            while offsets.last() != Some(&5) {
                let fetch = requests::fetch(topic, offsets.last().map_or(0, |last| last + 1), 1 << 20);
                let data = call(&pair.target, &fetch, 12).await.responses.remove(0).partitions.remove(0);
                assert_eq!(data.error_code, 0, "{topic}");
                offsets.extend(batches::read(&data.records).unwrap().iter().map(|record| record.offset));
            }
            assert_eq!(offsets, [0, 1, 2, 3, 4, 5], "{topic}");
        }
    });
}

#[test]
fn a_topic_without_a_copy_is_reported_in_every_state() {
    simulate(21, async {
        let pair = Pair::linked(&["a"]).await;
        pair.set_paused(true).await;
        pair.source.create_topic("late", 1, 1, &[]).await;
        let is_reported = |link: &LinkStatus| link.findings.iter().any(|finding| finding.message == "topic late of the source has no copy");
        pair.until("the finding", is_reported).await;
        assert!(is_reported(&command(&pair.target, LinkRequest::Failover { name: NAME.to_owned(), dry_run: false }).await.unwrap()));
        pair.until("the finding after the failover", |link| link.state != "paused" && is_reported(link)).await;
    });
}

#[test]
fn a_deleted_group_is_copied_again_at_once() {
    simulate(22, async {
        let pair = Pair::linked(&["a"]).await;
        call(&pair.source, &FindCoordinatorRequest { coordinator_keys: vec!["g".to_owned()], ..Default::default() }, 4).await;
        crate::pause(Duration::from_millis(200)).await;
        commit(&pair.source, -1, 2).await;
        pair.until("the group", |link| link.groups == 1).await;
        let request = milena_protocol::messages::delete_groups_request::DeleteGroupsRequest {
            groups_names: vec!["g".to_owned()],
            ..Default::default()
        };
        assert_eq!(call(&pair.target, &request, 2).await.results[0].error_code, 0);
        crate::pause(Duration::from_secs(2)).await;
        assert_eq!(group_offset(&pair.target).await.0, 2);
    });
}

#[test]
fn a_producer_id_from_before_a_failover_is_an_obstacle() {
    simulate(23, async {
        let pair = Pair::linked(&["earlier"]).await;
        command(&pair.target, LinkRequest::Failover { name: NAME.to_owned(), dry_run: false }).await.unwrap();
        command(&pair.target, LinkRequest::Delete { name: NAME.to_owned(), with_topics: false }).await.unwrap();
        delete_topic(&pair.source, "earlier").await;
        pair.source.create_topic("a", 1, 1, &[]).await;
        assert_eq!(produce(&pair.source, "a", 1).await, 0);
        let producer_id = 7;
        let options = milena_protocol::batch::BatchOptions { producer_id, producer_epoch: 0, base_sequence: 0, ..Default::default() };
        call(&pair.source, &requests::produce("a", batches::of_values_with(options, 0, &[b"x"])), 9).await;
        command(&pair.target, links::create(NAME, &pair.source.bootstrap())).await.unwrap();
        pair.until("the copy", |link| link.partitions.len() == 1 && is_caught_up(link)).await;
        for (accepted, state) in [(None, "active"), (Some(FindingKind::Producers), "promoted")] {
            let promote = LinkRequest::Promote {
                name: NAME.to_owned(),
                dry_run: false,
                fence_source: false,
                accepted: accepted.into_iter().collect(),
            };
            assert_eq!(command(&pair.target, promote).await.unwrap().state, state);
        }
    });
}

#[test]
fn bad_links_are_refused() {
    simulate(5, async {
        let Pair { source, target } = Pair::start(&[]).await;
        let mut bad_pattern = links::create(NAME, &source.bootstrap());
        if let LinkRequest::Create { selection, .. } = &mut bad_pattern {
            selection.topics = "a)(b".to_owned();
        }
        let cases = [
            (links::create(NAME, &target.bootstrap()), "own ID"),
            (links::create(NAME, "no port"), "not HOST:PORT"),
            (links::create(NAME, &format!("{}:1", source.address(SOURCE).ip())), "cannot connect"),
            (links::create("a/b", &source.bootstrap()), "name has"),
            (bad_pattern, "regular expression"),
            (links::promote(NAME), "no link"),
        ];
        for (request, expected) in cases {
            let refusal = command(&target, request).await.unwrap_err();
            assert!(refusal.contains(expected), "{refusal}");
        }
        command(&target, links::create(NAME, &source.bootstrap())).await.unwrap();
        let LinkRequest::Create { source: own, .. } = links::create(NAME, &target.bootstrap()) else { unreachable!() };
        let update = LinkRequest::Update { name: NAME.to_owned(), source: Some(own), bytes_per_second: None };
        assert!(command(&target, update).await.unwrap_err().contains("not to the link's source"));
    });
}

#[test]
fn only_an_administrator_changes_links() {
    simulate(6, async {
        let options = [AUTHORIZER, ("super.users", "User:ANONYMOUS")];
        let mut cluster = TestCluster::builder().combined(1).options(&options).start().await;
        let creations: Vec<AclCreation> = one! {
            resource_type: 4, resource_name: "kafka-cluster".to_owned(), resource_pattern_type: 3,
            principal: "User:ANONYMOUS".to_owned(), host: "*".to_owned(), operation: 8, permission_type: 3,
        };
        call(&cluster, &CreateAclsRequest { creations, ..Default::default() }, 3).await;
        cluster.stop(SOURCE).await;
        cluster.set_options(SOURCE, &[("super.users", "User:admin")]);
        cluster.restart(SOURCE).await;
        assert_eq!(command(&cluster, LinkRequest::Status { name: None }).await, Ok(LinkStatus::default()));
        let refused = call(&cluster, &links::encode(&links::promote(NAME)), 4).await;
        assert_eq!(refused.error_code, ErrorCode::ClusterAuthorizationFailed.code());
    });
}

#[test]
fn a_link_is_throttled_and_a_later_name_clash_is_reported() {
    simulate(7, async {
        let pair = Pair::linked(&["a"]).await;
        command(&pair.target, LinkRequest::Update { name: NAME.to_owned(), source: None, bytes_per_second: Some(100_000) }).await.unwrap();
        let began = pair.source.os().clock.monotonic();
        for _ in 0..100 {
            call(&pair.source, &requests::produce("a", batches::of_values(0, &[&[7; 20_000]])), 9).await;
        }
        pair.until("the copy", is_caught_up).await;
        let seconds = (pair.source.os().clock.monotonic() - began).as_secs();
        assert!((18..=25).contains(&seconds), "2 MB at 100 kB/s took {seconds} s");

        pair.target.create_topic("b", 1, 1, &[]).await;
        pair.source.create_topic("b", 1, 1, &[]).await;
        pair.until("the clash", |link| link.findings.iter().any(|finding| finding.kind == FindingKind::Topics)).await;
        assert_eq!(
            (produce(&pair.target, "b", 1).await, command(&pair.target, links::promote(NAME)).await.unwrap().is_finished()),
            (0, false)
        );
    });
}

/// `KEEP_LINK=NAME` writes this build's directory to `golden/formats/link`.
#[test]
fn a_kept_directory_has_its_link() {
    if let Ok(name) = std::env::var("KEEP_LINK") {
        simulate(8, async {
            let mut pair = Pair::linked(&["a"]).await;
            commit(&pair.source, heartbeat(&pair.source, 0).await.1, 2).await;
            pair.until("the hold", |link| link.held_groups.contains("g")).await;
            pair.target.stop(TARGET).await;
            keep(&pair.target, &name);
        });
    }
    ["first", "0.5.0"].into_iter().for_each(open_kept_link);
}

fn keep(target: &TestCluster, name: &str) {
    let archive = tar(&tree(&Disk::Sim(target.disk(TARGET).clone()), Path::new("/data")));
    let file = Disk::Real.open(&folder().join(format!("link/{name}.tar.zst")), OpenOptions::REPLACE).unwrap();
    file.write_all_at(0, &zstd::encode_all(archive.as_slice(), 19).unwrap()).unwrap();
}

/// The source is down.
async fn with_kept_target(name: &str) -> Pair {
    let archive = folder().join(format!("link/{name}.tar.zst"));
    let mut pair = Pair::start(&["a"]).await;
    pair.target.stop(TARGET).await;
    pair.source.kill(SOURCE).await;
    pair.target.remove(TARGET, Path::new("/data"));
    write_all(&Disk::Sim(pair.target.disk(TARGET).clone()), &files(&Disk::Real.read(&archive).unwrap()));
    pair.target.restart(TARGET).await;
    pair
}

fn open_kept_link(name: &str) {
    simulate(8, async {
        let pair = with_kept_target(name).await;
        let link = pair.until("the link", |link| link.partitions.first().is_some_and(|it| it.copy_end == Some(3))).await;
        assert_eq!((link.state.as_str(), link.source_bootstrap_servers.as_str()), ("active", "192.0.2.1:9092"));
        assert_eq!((Vec::from_iter(link.held_groups), produce(&pair.target, "a", 1).await), (vec!["g".to_owned()], 19));
    });
}

#[test]
fn a_link_does_not_connect_to_the_last_address_of_a_name_that_no_longer_resolves() {
    simulate(1, async {
        let source = TestCluster::builder().combined(1).host_names().start().await;
        let mut pair = Pair { source, target: TestCluster::builder().second_cluster().combined(1).start().await };
        pair.source.create_topic("a", 1, 1, &[]).await;
        let (source, target) = (pair.source.address(SOURCE), pair.target.address(TARGET).ip());
        command(&pair.target, links::create(NAME, &format!("node-{SOURCE}.test:{}", source.port()))).await.unwrap();
        pair.until("the copy", |link| link.partitions.len() == 1 && is_caught_up(link)).await;
        pair.target.network().fail_lookups(target);
        pair.source.kill(SOURCE).await;
        pair.source.restart(SOURCE).await;
        pair.target.os().clock.sleep(Duration::from_secs(20)).await;
        pair.until("the finding", |link| link.findings.iter().any(|finding| finding.message.contains("node-1.test"))).await;
        assert_eq!(pair.target.network().connections(target, source), []);
    });
}

#[test]
fn a_failover_leaves_no_offset_ahead_of_the_results_of_its_transaction() {
    use milena_testkit::transactions::{self, Transactor};
    simulate(30, async {
        let mut pair = Pair::start(&["a", "results"]).await;
        let begin = async || {
            call(&pair.source, &transactions::find_coordinator("id"), 4).await;
            let identity = call(&pair.source, &transactions::init("id", 60_000), 5).await;
            (identity.error_code == 0).then(|| Transactor {
                id: "id".to_owned(),
                producer_id: identity.producer_id,
                epoch: identity.producer_epoch,
            })
        };
        let producer = pair.source.wait_for("a producer ID", begin).await;
        call(&pair.source, &producer.add_partition(("results", 0)), 3).await;
        call(&pair.source, &producer.produce(("results", 0), 0, 0, b"result"), 9).await;
        call(&pair.source, &producer.end(true), 3).await;
        heartbeat(&pair.source, -1).await;
        commit(&pair.source, -1, 1).await;
        command(&pair.target, links::create(NAME, &pair.source.bootstrap())).await.unwrap();
        pair.until("the copy", |link| link.partitions.len() == 2 && is_caught_up(link)).await;
        pair.source.os().clock.sleep(Duration::from_secs(35)).await;
        commit(&pair.source, -1, 2).await;
        pair.source.os().clock.sleep(Duration::from_secs(4)).await;
        assert_eq!(group_offset(&pair.target).await.0, 2, "a copy that keeps up holds an offset back only briefly");

        let slow = LinkRequest::Update { name: NAME.to_owned(), source: None, bytes_per_second: Some(1024) };
        command(&pair.target, slow).await.unwrap();
        for _ in 0..10 {
            let request = requests::produce("results", batches::of_values(0, &[&vec![0; 500_000]]));
            call(&pair.source, &request, 9).await;
        }
        commit(&pair.source, -1, 3).await;
        pair.source.os().clock.sleep(Duration::from_secs(5)).await;
        pair.source.kill(SOURCE).await;
        command(&pair.target, LinkRequest::Failover { name: NAME.to_owned(), dry_run: false }).await.unwrap();
        assert_eq!(group_offset(&pair.target).await.0, 2);
    });
}

#[test]
fn a_copy_keeps_a_backfill_for_as_long_as_its_source_would() {
    simulate(36, async {
        let quick = [("log.retention.check.interval.ms", "500"), ("log.initial.task.delay.ms", "100")];
        let source = TestCluster::builder().combined(1).start().await;
        let pair = Pair { source, target: TestCluster::builder().second_cluster().combined(1).options(&quick).start().await };
        let Pair { source, target } = &pair;
        for (topic, age_ms) in [("backfill", 200_000), ("live", 0)] {
            source.create_topic(topic, 1, 1, &[("retention.ms", "300000")]).await;
            call(source, &requests::produce(topic, batches::of_values(source.os().clock.now().0 - age_ms, &[b"value"])), 9).await;
        }
        crate::pause(Duration::from_secs(60)).await;
        command(target, links::create(NAME, &source.bootstrap())).await.unwrap();
        pair.until("the copies", |link| link.partitions.len() == 2 && is_caught_up(link)).await;
        assert!(command(target, links::promote(NAME)).await.unwrap().is_finished());
        for (seconds, expected) in [(200, 0), (60, ErrorCode::OffsetOutOfRange.code())] {
            crate::pause(Duration::from_secs(seconds)).await;
            assert_eq!([fetch(target, "backfill", 0).await.0, fetch(target, "live", 0).await.0], [expected; 2]);
        }
    });
}
