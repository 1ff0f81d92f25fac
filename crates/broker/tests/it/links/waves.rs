//! Links whose selection changes, and migrations in several waves.

use milena_engine::log::marks;
use milena_protocol::messages::offset_delete_request::OffsetDeleteRequest;

use super::*;

fn select(topics: Option<&str>, exclude: Option<&str>) -> LinkRequest {
    LinkRequest::Select { name: NAME.to_owned(), topics: topics.map(str::to_owned), exclude: exclude.map(str::to_owned), groups: None }
}

fn topics(link: &LinkStatus) -> Vec<&str> {
    link.partitions.iter().map(|partition| partition.topic.as_str()).collect()
}

#[test]
fn topics_are_excluded_and_added_while_the_link_runs() {
    simulate(30, async {
        let pair = Pair::start(&["__amazon_msk_canary", "a", "canary"]).await;
        command(&pair.target, links::create(NAME, &pair.source.bootstrap())).await.unwrap();
        pair.until("the copies", |link| topics(link) == ["a", "canary"] && is_caught_up(link)).await;

        let link = command(&pair.target, select(None, Some("can.*"))).await.unwrap();
        assert!(has_finding(&link, FindingKind::Topics, "canary is no longer selected"), "{link:?}");
        delete_topic(&pair.target, "canary").await;
        crate::pause(Duration::from_secs(40)).await;
        pair.until("the exclusion", |link| topics(link) == ["a"] && is_caught_up(link)).await;

        command(&pair.target, select(Some("a|__amazon_msk_canary"), Some(""))).await.unwrap();
        pair.until("the added topic", |link| topics(link) == ["__amazon_msk_canary", "a"] && is_caught_up(link)).await;
        assert!(command(&pair.target, select(Some("(?!a).*"), None)).await.unwrap_err().contains("--exclude"));
    });
}

#[test]
fn a_wave_is_promoted_while_the_rest_goes_on() {
    simulate(31, async {
        let pair = Pair::linked(&["a", "b"]).await;
        let Pair { source, target } = &pair;
        let split = |topics: &str| LinkRequest::Split { name: NAME.to_owned(), wave: "first".to_owned(), topics: topics.to_owned() };
        assert!(command(target, split("c")).await.unwrap_err().contains("no topic"));
        assert_eq!(topics(&command(target, split("a")).await.unwrap()), ["a"]);
        assert!(command(target, split("b")).await.unwrap_err().contains("exists"));
        target.wait_for("the wave", async || command(target, links::promote("first")).await.ok().filter(LinkStatus::is_finished)).await;
        command(target, LinkRequest::Delete { name: "first".to_owned(), with_topics: false }).await.unwrap();

        assert_eq!((produce(target, "a", 1).await, produce(target, "b", 1).await), (0, ErrorCode::NotEnoughReplicas.code()));
        produce(source, "b", 2).await;
        pair.until("the second wave", |link| topics(link) == ["b"] && is_caught_up(link)).await;
        let link = command(target, links::promote(NAME)).await.unwrap();
        assert!(link.is_finished() && link.findings.is_empty(), "{link:?}");
        assert_eq!((fetch(target, "a", 0).await, fetch(target, "b", 0).await), ((0, 4), (0, 5)));
    });
}

/// The error code and the offset of group `g` in `topic`, as a consumer asks for it.
async fn offset_in(cluster: &TestCluster, topic: &str) -> (i16, i64) {
    let mut request = OffsetFetchRequest { group_id: "g".to_owned(), topics: Some(vec![Default::default()]), ..Default::default() };
    let asked = &mut request.topics.as_mut().unwrap()[0];
    (asked.name, asked.partition_indexes) = (topic.to_owned(), vec![0]);
    let response = call(cluster, &request, 7).await;
    (response.error_code, response.topics.first().map_or(-1, |topic| topic.partitions[0].committed_offset))
}

#[test]
fn a_group_that_has_moved_gets_the_offsets_of_a_later_wave() {
    simulate(32, async {
        let pair = Pair::start(&["a", "b"]).await;
        let Pair { source, target } = &pair;
        let (_, epoch) = heartbeat(source, 0).await;
        commit_to(source, "a", epoch, 3).await;
        commit_to(source, "b", epoch, 2).await;
        heartbeat(source, -1).await;
        let mut create = links::create(NAME, &source.bootstrap());
        if let LinkRequest::Create { selection, .. } = &mut create {
            selection.topics = "a".to_owned();
        }
        command(target, create).await.unwrap();
        pair.until("the first wave", |link| link.groups == 1 && link.held_groups.is_empty() && is_caught_up(link)).await;
        let (code, epoch) = heartbeat(target, 0).await;
        assert_eq!(code, 0);

        // Its member must never find the new copy without an offset, since it would then skip to the end.
        let watch = async {
            while offset_in(target, "b").await != (0, 2) {
                let exists = target.inspect(TARGET, |server| server.broker().node.image().topic("b").is_some()).unwrap();
                assert!(!exists || offset_in(target, "b").await != (0, -1));
                crate::pause(Duration::from_millis(2)).await;
            }
        };
        tokio::join!(watch, command(target, select(Some("a|b"), None))).1.unwrap();
        commit_to(source, "b", -1, 3).await;
        target.wait_for("the later offset", async || (offset_in(target, "b").await == (0, 3)).then_some(())).await;

        commit_to(target, "b", heartbeat(target, epoch).await.1, 1).await;
        let link = pair.until("the conflict", |link| has_finding(link, FindingKind::Groups, "--delete-offsets")).await;
        assert_eq!((offset_in(target, "a").await, offset_in(target, "b").await), ((0, 3), (0, 1)), "{link:?}");
    });
}

#[test]
fn a_group_that_was_rehearsed_here_and_goes_on_in_the_source_is_an_obstacle() {
    simulate(33, async {
        let pair = Pair::linked(&["a"]).await;
        let Pair { source, target } = &pair;
        heartbeat(source, -1).await;
        commit(source, -1, 0).await;
        pair.until("the group", |link| link.groups == 1).await;
        commit(target, heartbeat(target, 0).await.1, 3).await;
        heartbeat(target, -1).await;
        let link = pair.until("an early move", |link| has_finding(link, FindingKind::Note, "further here than in the source: \"g\"")).await;
        assert_eq!(link.findings.len(), 1, "{link:?}");

        commit(source, -1, 1).await;
        crate::pause(Duration::from_secs(40)).await;
        let link = command(target, links::promote(NAME)).await.unwrap();
        assert!(!link.is_finished() && has_finding(&link, FindingKind::Groups, "has gone on in the source"), "{link:?}");
    });
}

#[test]
fn a_kept_directory_has_its_conflict_and_the_arrival_of_its_copy() {
    simulate(35, async {
        let image = with_kept_target("conflict").await.target.inspect(TARGET, |server| server.broker().node.image()).unwrap();
        assert_eq!(Vec::from_iter(image.linked_topics(NAME)[0].conflicts()), ["g"]);
        assert!(image.gates_in_use().any(|gate| gate.title == "stored conflicts of links"));
        let kept = files(&Disk::Real.read(&folder().join("link/conflict.tar.zst")).unwrap());
        let disk = milena_os::Os::in_memory().disk;
        write_all(&disk, &kept);
        assert_eq!(marks::parse_arrivals(&disk.read(&Path::new("/data").join(marks::ARRIVALS)).unwrap()).unwrap().len(), 2);
    });
}

/// `KEEP_LINK_CONFLICT=NAME` writes this build's directory to `golden/formats/link`.
#[test]
fn the_conflict_of_a_rehearsed_group_outlasts_a_restart_and_a_split() {
    simulate(35, async {
        let mut pair = Pair::linked(&["a", "b"]).await;
        heartbeat(&pair.source, -1).await;
        commit(&pair.source, -1, 0).await;
        pair.until("the group", |link| link.groups == 1).await;
        commit(&pair.target, heartbeat(&pair.target, 0).await.1, 3).await;
        heartbeat(&pair.target, -1).await;
        commit(&pair.source, -1, 1).await;
        let has_conflict = |link: &LinkStatus| has_finding(link, FindingKind::Groups, "has gone on in the source");
        pair.until("the conflict", has_conflict).await;

        pair.target.stop(TARGET).await;
        if let Ok(name) = std::env::var("KEEP_LINK_CONFLICT") {
            keep(&pair.target, &name);
        }
        pair.target.restart(TARGET).await;
        pair.until("the conflict after the restart", has_conflict).await;
        let target = &pair.target;
        command(target, LinkRequest::Split { name: NAME.to_owned(), wave: "first".to_owned(), topics: "a".to_owned() }).await.unwrap();
        crate::pause(Duration::from_secs(40)).await;
        let link = command(target, links::promote("first")).await.unwrap();
        assert!(!link.is_finished() && has_conflict(&link), "{link:?}");

        let mut remedy = OffsetDeleteRequest { group_id: "g".to_owned(), topics: vec![Default::default()] };
        remedy.topics[0].name = "a".to_owned();
        remedy.topics[0].partitions = vec![Default::default()];
        assert_eq!(call(target, &remedy, 0).await.error_code, 0);
        target.wait_for("the source's offset", async || (offset_in(target, "a").await == (0, 1)).then_some(())).await;
        target.wait_for("the wave", async || command(target, links::promote("first")).await.ok().filter(LinkStatus::is_finished)).await;
    });
}

#[test]
fn a_group_that_starts_here_before_the_link_has_seen_it_is_an_obstacle() {
    simulate(34, async {
        let pair = Pair::linked(&["a"]).await;
        let Pair { source, target } = &pair;
        pair.set_paused(true).await;
        heartbeat(source, -1).await;
        commit(source, -1, 1).await;
        let (_, epoch) = heartbeat(target, 0).await;
        pair.set_paused(false).await;
        pair.until("the conflict", |link| has_finding(link, FindingKind::Groups, "has gone on in the source")).await;
        commit(target, heartbeat(target, epoch).await.1, 3).await;
        heartbeat(target, -1).await;
        assert!(!command(target, links::promote(NAME)).await.unwrap().is_finished());
    });
}

#[test]
fn the_audit_event_of_a_deleted_link_names_the_copies_that_went_with_it() {
    use crate::authorization::audit::{events, set_option};
    simulate(32, async {
        let pair = Pair::linked(&["a", "b"]).await;
        pair.target.client(TARGET).await.call(&set_option(4, "", "milena.audit.enable", "true"), 1).await.unwrap();
        crate::pause(Duration::from_secs(2)).await;
        command(&pair.target, LinkRequest::Delete { name: NAME.to_owned(), with_topics: true }).await.unwrap();
        let events = events(&pair.target).await;
        let deletion = events.iter().find(|event| event["api"]["operation"] == "link.delete" && event["status"] == "Success").unwrap();
        let names: Vec<_> = deletion["resources"].as_array().unwrap().iter().map(|resource| &resource["name"]).collect();
        assert_eq!(names, [NAME, "a", "b"]);
    });
}
