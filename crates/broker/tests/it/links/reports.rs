//! States in which a link must not report that all is well.

use milena_protocol::batch::BatchOptions;

use super::*;

async fn fail_over(pair: &Pair) {
    assert!(command(&pair.target, LinkRequest::Failover { name: NAME.to_owned(), dry_run: false }).await.unwrap().is_finished());
}

/// Returns the error code.
async fn produce_as(cluster: &TestCluster, producer_id: i64, base_sequence: i32) -> i16 {
    let options = BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..Default::default() };
    let response = call(cluster, &requests::produce("a", batches::of_values_with(options, 0, &[b"x"])), 9).await;
    response.responses[0].partition_responses[0].error_code
}

#[test]
fn a_failover_lists_stopped_and_unreadable_partitions() {
    simulate(40, async {
        let pair = Pair::linked(&["gone", "outrun"]).await;
        pair.set_paused(true).await;
        produce(&pair.source, "outrun", 10).await;
        delete_records(&pair.source, "outrun", 7).await;
        pair.set_paused(false).await;
        pair.until("the stop", |link| link.partitions[1].is_stopped).await;
        fail_over(&pair).await;
        delete_topic(&pair.source, "gone").await;
        let link = pair.until("the status", |link| link.findings.iter().any(|it| it.message.starts_with("gone-0"))).await;
        assert!(has_finding(&link, FindingKind::Note, "gone-0: unchecked"), "{link:?}");
        assert!(has_finding(&link, FindingKind::Note, "outrun-0: the source has offsets 3 to 12"), "{link:?}");
    });
}

#[test]
fn a_failover_lists_the_transaction_that_it_has_aborted() {
    simulate(41, async {
        let pair = Pair::linked(&["a"]).await;
        let source = &pair.source;
        call(source, &transactions::find_coordinator("t"), 4).await;
        let init = async || Some(call(source, &transactions::init("t", 60_000), 5).await).filter(|it| it.error_code == 0);
        let init = source.wait_for("a producer", init).await;
        let producer = transactions::Transactor { id: "t".to_owned(), producer_id: init.producer_id, epoch: init.producer_epoch };
        let written = call(source, &producer.produce(("a", 0), 0, source.os().clock.now().0, b"x"), 12).await;
        assert_eq!(written.responses[0].partition_responses[0].error_code, 0);
        pair.until("the record", |link| link.partitions[0].copy_end == Some(4)).await;
        fail_over(&pair).await;
        assert_eq!(call(source, &producer.end(true), 5).await.error_code, 0);
        pair.until("the transaction", |link| has_finding(link, FindingKind::Note, "a-0: the source has offsets 3 to 4")).await;
    });
}

#[test]
fn an_idempotent_producer_continues_after_a_lossy_failover() {
    // A source that was once a link's target may have IDs above those of this cluster.
    for id in [7, 1 << 60] {
        simulate(42, async move {
            let pair = Pair::linked(&["a"]).await;
            let Pair { source, target } = &pair;
            assert_eq!(produce_as(source, id, 0).await, 0);
            pair.until("the record", |link| link.partitions[0].copy_end == Some(4)).await;
            pair.set_paused(true).await;
            assert_eq!((produce_as(source, id, 1).await, produce_as(source, id, 2).await), (0, 0));
            fail_over(&pair).await;
            command(target, LinkRequest::Delete { name: NAME.to_owned(), with_topics: false }).await.unwrap();
            assert_eq!((produce_as(target, id, 0).await, fetch(target, "a", 0).await), (0, (0, 4)), "a duplicate");
            assert_eq!((produce_as(target, id, 3).await, produce_as(target, id, 3).await, fetch(target, "a", 0).await), (0, 0, (0, 5)));
            assert_eq!(produce_as(target, id, 5).await, ErrorCode::OutOfOrderSequenceNumber.code(), "only the first batch may skip");
        });
    }
}

#[test]
fn a_cancelled_or_slow_promotion_has_no_later_effect() {
    simulate(43, async {
        let pair = Pair::linked(&["a"]).await;
        let cancel = async {
            crate::pause(Duration::from_millis(300)).await;
            command(&pair.target, LinkRequest::Update { name: NAME.to_owned(), source: None, bytes_per_second: None }).await.unwrap();
        };
        let (running, queued, ()) =
            tokio::join!(command(&pair.target, links::promote(NAME)), command(&pair.target, links::promote(NAME)), cancel);
        assert!(!running.as_ref().is_ok_and(LinkStatus::is_finished) && queued.is_err(), "{running:?} {queued:?}");

        // The source responds for a moment every ten seconds, which is too often for any single request to time out.
        let stall = async {
            for _ in 0..12 {
                pair.source.pause(SOURCE);
                crate::pause(Duration::from_secs(10)).await;
                pair.source.resume(SOURCE);
                crate::pause(Duration::from_millis(2)).await;
            }
        };
        let (slow, ()) = tokio::join!(command(&pair.target, links::promote(NAME)), stall);
        assert!(slow.unwrap_err().contains("did not finish within 25 s"));
        crate::pause(Duration::from_secs(60)).await;
        assert_eq!(pair.until("the copy", is_caught_up).await.state, "active");
    });
}

#[test]
fn the_dry_run_finds_a_source_that_cannot_be_fenced() {
    simulate(44, async {
        let pair = Pair::linked(&["a"]).await;
        for dry_run in [true, false] {
            let promote = LinkRequest::Promote { name: NAME.to_owned(), dry_run, fence_source: true, accepted: Default::default() };
            let link = command(&pair.target, promote).await.unwrap();
            assert!(has_finding(&link, FindingKind::Stopped, "cannot fence") && !link.may_have_fenced_source, "{link:?}");
        }
    });
}

#[test]
fn a_source_below_its_minimum_isr_is_an_obstacle_and_shows_in_the_health() {
    simulate(45, async {
        let source = TestCluster::builder().combined(3).start().await;
        let mut pair = Pair { source, target: TestCluster::builder().second_cluster().combined(1).start().await };
        pair.source.create_topic("a", 1, 3, &[("min.insync.replicas", "3")]).await;
        command(&pair.target, links::create(NAME, &pair.source.bootstrap())).await.unwrap();
        pair.until("the copy", |link| link.partitions.len() == 1 && is_caught_up(link)).await;
        let troubled = async |target: &TestCluster| target.health(TARGET, false).await.unwrap().node.cluster_links.remove(NAME);
        assert_eq!(troubled(&pair.target).await, None);

        pair.source.stop(3).await;
        pair.until("the obstacle", |link| has_finding(link, FindingKind::Pending, "2 of the 3 in-sync replicas")).await;
        assert_eq!(command(&pair.target, links::promote(NAME)).await.unwrap().state, "active");
        pair.target.wait_for("the health", async || troubled(&pair.target).await).await;
        pair.source.restart(3).await;
        pair.until("the recovery", is_caught_up).await;
        assert_eq!(troubled(&pair.target).await, None);
    });
}

#[test]
fn a_first_copy_that_retention_overtakes_begins_again() {
    simulate(46, async {
        let source = TestCluster::builder().combined(1).start().await;
        let options = [("default.replication.factor", "3")];
        let pair = Pair { source, target: TestCluster::builder().second_cluster().combined(3).options(&options).start().await };
        pair.source.create_topic("a", 1, 1, &[("retention.ms", "-1")]).await;
        for _ in 0..100 {
            call(&pair.source, &requests::produce("a", batches::of_values(0, &[&[7; 10_000]])), 9).await;
        }
        let LinkRequest::Create { name, source, selection, .. } = links::create(NAME, &pair.source.bootstrap()) else { unreachable!() };
        command(&pair.target, LinkRequest::Create { name, source, selection, bytes_per_second: 20_000 }).await.unwrap();
        pair.until("the first records", |link| link.partitions.first().is_some_and(|it| it.copy_end > Some(0))).await;
        delete_records(&pair.source, "a", 90).await;
        let link = pair.until("the copy", |link| link.partitions[0].lag() == Some(0)).await;
        assert!(has_finding(&link, FindingKind::Note, "began again at offset 90"), "{link:?}");
        pair.target.wait_for_isr("a", 0, &pair.target.broker_ids()).await;
        assert_eq!(command(&pair.target, links::promote(NAME)).await.unwrap().state, "promoted");
    });
}

#[test]
fn compaction_that_began_during_a_pause_is_reported() {
    simulate(47, async {
        let pair = Pair::linked(&["keyed", "plain"]).await;
        pair.set_paused(true).await;
        for topic in ["keyed", "plain"] {
            produce(&pair.source, topic, 1).await;
            set_option(&pair.source, topic, ("delete.retention.ms", "1000")).await;
        }
        set_option(&pair.source, "keyed", ("cleanup.policy", "compact")).await;
        crate::pause(Duration::from_secs(70)).await;
        pair.set_paused(false).await;
        let link = pair.until("the copies", |link| link.partitions.iter().all(|it| it.lag() == Some(0))).await;
        assert!(link.findings.len() == 1 && has_finding(&link, FindingKind::Compaction, "topic keyed"), "{link:?}");
    });
}

#[test]
fn the_options_of_a_group_that_has_not_run_are_copied() {
    simulate(48, async {
        let pair = Pair::start(&["a"]).await;
        let configure = milena_testkit::share::configure("later", &[("share.auto.offset.reset", "earliest")]);
        assert_eq!(call(&pair.source, &configure, 1).await.responses[0].error_code, 0);
        command(&pair.target, links::create(NAME, &pair.source.bootstrap())).await.unwrap();
        let group = milena_engine::metadata::ConfigResource::group("later");
        let has_options = || pair.target.inspect(TARGET, |server| server.broker().node.image().configs(&group).is_some()).unwrap();
        pair.target.wait_for("the options", async || has_options().then_some(())).await;
    });
}

#[test]
fn many_groups_do_not_prolong_a_promotion() {
    simulate(49, async {
        let pair = Pair::linked(&["a"]).await;
        heartbeat(&pair.source, -1).await;
        let mut connection = client(&pair.source).await;
        for number in 0..200 {
            let mut request =
                OffsetCommitRequest { group_id: format!("idle{number}"), topics: vec![Default::default()], ..Default::default() };
            (request.topics[0].name, request.topics[0].partitions) = ("a".to_owned(), vec![Default::default()]);
            assert_eq!(connection.call(&request, 9).await.unwrap().topics[0].partitions[0].error_code, 0);
        }
        pair.until("the groups", |link| link.groups == 200).await;
        let delay = Duration::from_millis(30);
        pair.source.network().set_link_delay(pair.target.address(TARGET).ip(), pair.source.address(SOURCE).ip(), delay..=delay);
        let began = pair.source.os().clock.monotonic();
        assert!(command(&pair.target, links::promote(NAME)).await.unwrap().is_finished());
        let pause = pair.source.os().clock.monotonic() - began;
        assert!(pause < Duration::from_secs(3), "{pause:?}");
    });
}

#[test]
fn a_source_that_is_restored_and_written_again_in_the_same_epoch_stops_the_copy() {
    simulate(50, async {
        let mut pair = Pair::linked(&["a"]).await;
        let write = async |source: &TestCluster, count: usize| {
            for _ in 0..count {
                call(source, &requests::produce("a", batches::of_values(source.os().clock.now().0, &[b"x"])), 9).await;
            }
        };
        pair.source.stop(SOURCE).await;
        let disk = Disk::Sim(pair.source.disk(SOURCE).clone());
        let snapshot = tree(&disk, Path::new("/data"));
        pair.source.restart(SOURCE).await;
        write(&pair.source, 5).await;
        pair.until("the records", |link| link.partitions[0].copy_end == Some(8)).await;
        pair.set_paused(true).await;
        pair.source.stop(SOURCE).await;
        pair.source.remove(SOURCE, Path::new("/data"));
        write_all(&disk, &snapshot);
        pair.source.restart(SOURCE).await;
        write(&pair.source, 9).await;
        pair.set_paused(false).await;
        let link = pair.until("the stop", |link| link.partitions[0].is_stopped || link.partitions[0].lag() == Some(0)).await;
        assert!(has_finding(&link, FindingKind::Stopped, "it was restored") && link.partitions[0].copy_end == Some(8), "{link:?}");
    });
}

#[test]
fn a_new_copy_has_its_acls_at_once_and_an_open_one_is_reported() {
    simulate(51, async {
        let secured = [AUTHORIZER, ("super.users", "User:ANONYMOUS")];
        let source = TestCluster::builder().combined(1).options(&secured).start().await;
        let target = TestCluster::builder().second_cluster().combined(1).options(&secured);
        let pair = Pair { source, target: target.options(&[("allow.everyone.if.no.acl.found", "true")]).start().await };
        pair.source.create_topic("open", 1, 1, &[]).await;
        command(&pair.target, links::create(NAME, &pair.source.bootstrap())).await.unwrap();
        pair.until("the open copy", |link| has_finding(link, FindingKind::Acls, "topic open has no ACL")).await;

        let creations: Vec<AclCreation> = one! {
            resource_type: 2, resource_name: "closed".to_owned(), resource_pattern_type: 3,
            principal: "User:bob".to_owned(), host: "*".to_owned(), operation: 3, permission_type: 2,
        };
        call(&pair.source, &CreateAclsRequest { creations, ..Default::default() }, 3).await;
        pair.source.create_topic("closed", 1, 1, &[]).await;
        let image = || pair.target.inspect(TARGET, |server| server.broker().node.image()).unwrap();
        let acls = pair.target.wait_for("the copy", async || Some(image()).filter(|it| it.topic("closed").is_some())).await.acls().len();
        assert_eq!(acls, 1);
    });
}
