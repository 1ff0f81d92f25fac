//! The report of losses: it stays true without the source, after a restart, and in a repeated failover.

use milena_admin::link::losses::{Currency, Losses, Missing};
use milena_engine::metadata::links::LINK_FEATURE;

use super::*;

fn losses(link: &LinkStatus) -> &Losses {
    link.losses.as_ref().unwrap()
}

fn failover(dry_run: bool) -> LinkRequest {
    LinkRequest::Failover { name: NAME.to_owned(), dry_run }
}

fn has_no_source(link: &LinkStatus) -> bool {
    has_finding(link, FindingKind::Pending, "the source:")
}

fn feature_level(pair: &Pair) -> i16 {
    pair.target.inspect(TARGET, |server| server.broker().node.image().feature_level(LINK_FEATURE)).unwrap()
}

/// The source has four records in `a` that the paused link lacks, and has created `recreated` again.
async fn behind_and_stopped() -> Pair {
    let pair = Pair::linked(&["a", "recreated"]).await;
    pair.set_paused(true).await;
    produce(&pair.source, "a", 4).await;
    delete_topic(&pair.source, "recreated").await;
    pair.source.create_topic("recreated", 1, 1, &[]).await;
    pair.until("the stop", |link| link.partitions[0].lag() == Some(4) && has_finding(link, FindingKind::Stopped, "created again")).await;
    pair
}

#[test]
fn a_healthy_link_lacks_nothing_and_stores_nothing_new() {
    simulate(60, async {
        let pair = Pair::linked(&["_schemas", "a"]).await;
        let link = pair.until("the first full round", |link| losses(link).users != Currency::Unknown).await;
        let report = losses(&link);
        assert_eq!((report.offsets, report.behind_ms, report.details()), (Missing::Exactly(0), Some(0), vec![]));
        assert!([report.groups, report.acls, report.users, report.schemas].iter().all(|it| matches!(it, Currency::Current { .. })));
        assert_eq!(command(&pair.target, links::promote(NAME)).await.unwrap().losses, None);
        assert_eq!(feature_level(&pair), 1);
    });
}

#[test]
fn the_report_keeps_its_offsets_stops_and_findings_without_the_source_and_its_seconds_grow() {
    simulate(61, async {
        let mut pair = behind_and_stopped().await;
        crate::pause(Duration::from_secs(30)).await;
        pair.source.kill(SOURCE).await;
        crate::pause(Duration::from_secs(8)).await;
        let link = pair.until("the loss", has_no_source).await;
        let report = losses(&link);
        assert_eq!((report.offsets, report.stopped.len()), (Missing::AtLeast(4), 1), "{link:?}");
        assert!(report.behind_ms.is_some_and(|ms| (38_000..50_000).contains(&ms)), "{link:?}");
        assert!(matches!(report.groups, Currency::Current { age_ms: 38_000.. }) && link.partitions[1].is_stopped, "{link:?}");

        pair.source.restart(SOURCE).await;
        pair.source.create_topic("late", 1, 1, &[]).await;
        let uncopied = "topic late of the source has no copy";
        pair.until("the new topic", |link| has_finding(link, FindingKind::Topics, uncopied)).await;
        pair.source.kill(SOURCE).await;
        let link = pair.until("the second loss", has_no_source).await;
        assert!(has_finding(&link, FindingKind::Topics, uncopied) && losses(&link).behind_ms.is_none(), "{link:?}");
        let link = command(&pair.target, failover(false)).await.unwrap();
        for words in [uncopied, "a-0: offsets 3 to 6 are missing", "recreated-0: the copy had stopped: the topic was deleted and created"] {
            assert!(has_finding(&link, FindingKind::Note, words), "{words}: {link:?}");
        }
    });
}

#[test]
fn after_a_restart_without_the_source_the_stops_remain_and_the_rest_is_unknown() {
    simulate(62, async {
        let mut pair = behind_and_stopped().await;
        pair.source.kill(SOURCE).await;
        pair.target.kill(TARGET).await;
        pair.target.restart(TARGET).await;
        let link = pair.until("the first round", |link| has_no_source(link) && link.partitions[0].copy_end.is_some()).await;
        let report = losses(&link);
        assert_eq!((report.offsets, report.behind_ms, report.groups), (Missing::Unknown, None, Currency::Unknown));
        assert!(has_finding(&command(&pair.target, failover(true)).await.unwrap(), FindingKind::Note, "recreated-0: the copy had stopped"));
    });
}

#[test]
fn a_stop_ends_when_the_copy_is_deleted() {
    simulate(63, async {
        let mut pair = behind_and_stopped().await;
        pair.set_paused(false).await;
        delete_topic(&pair.target, "recreated").await;
        pair.until("the new copy", |link| link.partitions.len() == 2 && is_caught_up(link)).await;
        pair.source.kill(SOURCE).await;
        let link = pair.until("the loss", has_no_source).await;
        assert_eq!((losses(&link).offsets, losses(&link).details()), (Missing::Unknown, vec![]));
    });
}

#[test]
fn every_response_to_a_failover_of_three_nodes_has_its_report_even_from_another_driver() {
    for seed in 64..68 {
        simulate(seed, async {
            let source = TestCluster::builder().combined(1).start().await;
            let options = [("default.replication.factor", "3")];
            let mut pair = Pair { source, target: TestCluster::builder().second_cluster().combined(3).options(&options).start().await };
            pair.source.create_topic("a", 3, 1, &[]).await;
            command(&pair.target, links::create(NAME, &pair.source.bootstrap())).await.unwrap();
            pair.until("the copy", |link| link.partitions.len() == 3 && is_caught_up(link)).await;
            pair.set_paused(true).await;
            produce(&pair.source, "a", 4).await;
            pair.until("the lag", |link| link.partitions[0].lag() == Some(4)).await;
            pair.source.kill(SOURCE).await;
            let finished = async || command(&pair.target, failover(false)).await.ok().filter(LinkStatus::is_finished);
            let first = pair.target.wait_for("the failover", finished).await;
            assert!(has_finding(&first, FindingKind::Note, "a-0: offsets 0 to 3 are missing"), "{first:?}");
            assert_eq!(command(&pair.target, failover(false)).await.unwrap().findings, first.findings);

            pair.target.kill(TARGET).await;
            let request = links::encode(&failover(false));
            let repeated = async || match links::decode(&pair.target.client(TARGET + 1).await.call(&request, 4).await.ok()?)? {
                LinkResponse::Links(mut links) => links.pop(),
                _ => None,
            };
            assert_eq!(pair.target.wait_for("another driver", repeated).await.losses, first.losses);
        });
    }
}

#[test]
fn a_source_that_is_written_after_a_failover_needs_attention_while_it_grows() {
    simulate(68, async {
        let mut pair = behind_and_stopped().await;
        pair.source.kill(SOURCE).await;
        command(&pair.target, failover(false)).await.unwrap();
        pair.source.restart(SOURCE).await;
        let is_quiet = |link: &LinkStatus| link.findings.iter().all(|finding| finding.kind == FindingKind::Note);
        let link = pair.until("the source", |link| has_finding(link, FindingKind::Note, "a-0: the source has offsets 3 to 6")).await;
        assert!(is_quiet(&link), "{link:?}");
        produce(&pair.source, "a", 1).await;
        pair.until("the write", |link| has_finding(link, FindingKind::Writes, "a-0: the source was written")).await;
        crate::pause(Duration::from_secs(61)).await;
        pair.until("the end of the writes", is_quiet).await;
    });
}

/// `KEEP_LINK_REPORTS=NAME` writes this build's directories to `golden/formats/link`.
#[test]
fn kept_directories_have_their_stop_and_their_report() {
    if let Ok(name) = std::env::var("KEEP_LINK_REPORTS") {
        simulate(69, async {
            let mut pair = behind_and_stopped().await;
            pair.target.stop(TARGET).await;
            keep(&pair.target, &format!("{name}-stopped"));
            pair.target.restart(TARGET).await;
            pair.until("the lag", |link| link.partitions.first().is_some_and(|it| it.lag() == Some(4))).await;
            pair.source.kill(SOURCE).await;
            command(&pair.target, failover(false)).await.unwrap();
            pair.target.stop(TARGET).await;
            keep(&pair.target, &format!("{name}-failed-over"));
        });
    }
    let stop = "recreated-0: the copy had stopped: the topic was deleted and created again in the source";
    simulate(69, async {
        let pair = with_kept_target("reports-stopped").await;
        pair.until("the stop", |link| link.state == "paused" && losses(link).details() == [stop]).await;
    });
    simulate(69, async {
        let link = with_kept_target("reports-failed-over").await.until("the report", |link| link.losses.is_some()).await;
        assert_eq!(losses(&link).details(), ["a-0: offsets 3 to 6 are missing", stop]);
        assert!(losses(&link).offsets == Missing::AtLeast(4) && losses(&link).failed_over_at_ms.is_some(), "{link:?}");
    });
}
