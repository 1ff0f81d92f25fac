//! Tests of the controller's link decisions.

use milena_config::dynamic::Operation;

use super::*;
use crate::metadata::brokers::tests::{step, with_brokers};
use crate::metadata::*;
use crate::replica::link::LinkMode;
use crate::types::{PartitionIndex, ProducerId, TopicId};

const ORDERS: TopicId = TopicId([7; 16]);

fn change(metadata: &mut Metadata, generation: Option<u64>, link_step: LinkStep) -> LinkResult {
    change_of(metadata, "east", generation, link_step)
}

fn change_of(metadata: &mut Metadata, name: &str, generation: Option<u64>, link_step: LinkStep) -> LinkResult {
    let random = metadata.image().offset().get().unsigned_abs();
    let decision = step(metadata, Request::Link(LinkChange { name: name.to_owned(), generation, random, step: link_step }));
    let Reply::Link(result) = &decision.replies[0].1 else { panic!("{decision:?}") };
    result.clone()
}

fn create() -> LinkStep {
    let spec = LinkSpec { keeps_topic_ids: true, ..LinkSpec::default() };
    LinkStep::Create { spec: Box::new(spec), connection: LinkConnection("é".repeat(40_000)) }
}

fn orders(leader_epochs: &[i32], options: &[(&str, &str, bool)]) -> LinkStep {
    let option = |(name, value, is_override): &(&str, &str, bool)| SourceOption {
        name: (*name).to_owned(),
        value: (*value).to_owned(),
        is_override: *is_override,
    };
    let (leader_epochs, options) = (leader_epochs.to_vec(), Some(options.iter().map(option).collect()));
    LinkStep::CopyTopics(vec![SourceTopic { name: "orders".to_owned(), id: ORDERS.0, replication_factor: 3, leader_epochs, options }])
}

fn linked() -> Metadata {
    let mut metadata = with_brokers(&[1, 2]);
    assert_eq!(change(&mut metadata, None, create()), Ok(vec![]));
    assert_eq!(change(&mut metadata, None, orders(&[6], &[])), Ok(vec![]));
    metadata
}

fn no_transactions() -> CopiedState {
    CopiedState { max_coordinator_epoch: -1, ..CopiedState::default() }
}

fn epochs(metadata: &Metadata) -> Vec<i32> {
    metadata.image().topic("orders").unwrap().partitions.values().map(|partition| partition.leader_epoch.get()).collect()
}

#[test]
fn a_copy_follows_the_partitions_and_epochs_of_its_source() {
    let mut metadata = linked();
    assert_eq!((epochs(&metadata), metadata.image().link_mode(ORDERS)), (vec![16], LinkMode::Copying));
    change(&mut metadata, None, orders(&[15, 0], &[])).unwrap();
    assert_eq!(epochs(&metadata), [16, 10]);
    change(&mut metadata, None, orders(&[16, 0], &[])).unwrap();
    assert_eq!(epochs(&metadata), [26, 10]);

    let mut rebuilt = Image::default();
    decode_entry(&encode_entry(&metadata.image().records().collect::<Vec<_>>()).unwrap()).unwrap().iter().for_each(|it| rebuilt.apply(it));
    assert_eq!((rebuilt.links(), rebuilt.link_connection("east").0), (metadata.image().links(), "é".repeat(40_000)));
}

#[test]
fn options_are_copied_or_reported() {
    let mut metadata = linked();
    let options = [
        ("retention.ms", "-1", false),
        ("cleanup.policy", "delete", false),
        ("message.timestamp.type", "CreateTime", false),
        ("segment.bytes", "2000000", false),
        ("segment.ms", "5000", true),
        ("min.insync.replicas", "3", true),
        ("milena.leader.racks", "a", true),
        ("milena.replication.route", "store", true),
        ("confluent.placement.constraints", "x", true),
    ];
    let notices = change(&mut metadata, None, orders(&[6], &options)).unwrap();
    assert!(matches!(&notices[..], [notice] if notice.message.contains("confluent.placement.constraints")), "{notices:?}");
    let pinned = ["cleanup.policy", "message.timestamp.type", "retention.ms", "segment.bytes", "segment.ms"];
    assert_eq!(Vec::from_iter(metadata.image().topic_configs("orders").unwrap().keys()), pinned);

    let mut alter = |name: &str| {
        let resources =
            vec![(ConfigResource::topic("orders"), ConfigChange::Each(vec![(name.to_owned(), Operation::Set("2".to_owned()))]))];
        step(&mut metadata, Request::AlterConfigs(AlterConfigs { resources, validate_only: false })).records.len()
    };
    assert_eq!((alter("retention.ms"), alter("min.insync.replicas")), (0, 1));
    change(&mut metadata, None, orders(&[6], &[])).unwrap();
    assert_eq!(Vec::from_iter(metadata.image().topic_configs("orders").unwrap().keys()), ["min.insync.replicas"]);
}

#[test]
fn promotion_needs_the_current_generation_and_every_partition() {
    let mut metadata = linked();
    let copied = |ends: Vec<i64>| {
        LinkStep::Promote(CopiedState { ends: [("orders".to_owned(), ends)].into(), max_producer_id: 1 << 60, ..no_transactions() })
    };
    assert_eq!(change(&mut metadata, None, copied(vec![9])), Err(LinkError::State(LinkState::Active)));
    let before = metadata.image().link("east").unwrap().generation;
    change(&mut metadata, Some(before), LinkStep::Freeze).unwrap();
    assert_eq!(change(&mut metadata, Some(before), copied(vec![9])), Err(LinkError::Stale));
    assert_eq!(change(&mut metadata, Some(before + 1), copied(vec![])), Err(LinkError::Stale));
    change(&mut metadata, Some(before + 1), copied(vec![9])).unwrap();
    let image = metadata.image();
    assert_eq!((epochs(&metadata), image.link_mode(ORDERS)), (vec![17], LinkMode::Unlinked));
    assert_eq!(image.linked_topics("east")[0].copied_end(PartitionIndex(0)).map(|end| end.get()), Some(9));
    assert!(image.next_producer_id().get() > 1 << 60);
    assert_eq!(change(&mut metadata, None, LinkStep::Delete { with_topics: true }), Err(LinkError::State(LinkState::Promoted)));
}

#[test]
fn a_copy_is_protected_as_long_as_its_source() {
    let mut metadata = linked();
    let delete = || LinkStep::Delete { with_topics: true };
    change(&mut metadata, None, orders(&[6], &[("milena.protection.enable", "true", true)])).unwrap();
    assert_eq!(change(&mut metadata, None, delete()), Err(LinkError::Protected("orders".to_owned())));
    change(&mut metadata, None, orders(&[6], &[("milena.protection.enable", "false", false)])).unwrap();
    change(&mut metadata, None, delete()).unwrap();
}

#[test]
fn a_topic_id_is_linked_once() {
    let mut metadata = linked();
    assert_eq!(change(&mut metadata, None, LinkStep::Delete { with_topics: false }), Err(LinkError::HasTopics(1)));
    change(&mut metadata, None, LinkStep::Delete { with_topics: true }).unwrap();
    assert!(metadata.image().links().is_empty() && metadata.image().link_connection("east").0.is_empty());
    change(&mut metadata, None, create()).unwrap();
    change(&mut metadata, None, orders(&[6], &[])).unwrap();
    let copy = &metadata.image().linked_topics("east")[0];
    assert!(copy.topic.id != ORDERS && copy.source_id == ORDERS);
}

#[test]
fn a_link_removes_only_its_own_acls_and_quotas() {
    let mut metadata = linked();
    let quota = |user: &str| SourceQuota {
        entity: [("user".to_owned(), Some(user.to_owned()))].into(),
        key: "producer_byte_rate".to_owned(),
        value: 1000f64.to_bits(),
    };
    let access = |acls, quotas| LinkStep::CopyAccess(SourceAccess { acls, quotas, ..SourceAccess::default() });
    change(&mut metadata, None, LinkStep::NoteSourceFenced).unwrap();
    change(&mut metadata, None, access(Some(vec![SourceAcl::fence("orders"), SourceAcl::fence("other")]), Some(vec![quota("a")]))).unwrap();
    let copied = Acl::clone(metadata.image().acls().iter().next().unwrap().1);
    assert_eq!((metadata.image().acls().len(), copied.resource_name.as_str()), (1, "other"), "the fence stays in the source");
    metadata.replay(&Record::Acl { id: AclId([1; 16]), acl: Some(Acl { resource_name: "own".to_owned(), ..copied }) });
    let entity = [(QuotaPart::User, Some("own".to_owned()))].into();
    metadata.replay(&Record::ClientQuota { entity, key: "producer_byte_rate".to_owned(), value: Some(5.0.into()) });
    let counts = |metadata: &Metadata| (metadata.image().acls().len(), metadata.image().all_client_quotas().count());
    change(&mut metadata, None, access(None, None)).unwrap();
    assert_eq!(counts(&metadata), (2, 2), "an unreadable source removes nothing");
    change(&mut metadata, None, access(Some(vec![]), Some(vec![]))).unwrap();
    assert_eq!(counts(&metadata), (1, 1));
    assert_eq!(metadata.image().acls().iter().next().unwrap().1.resource_name, "own");
}

#[test]
fn a_later_link_knows_the_fences_and_producers_of_an_earlier_one() {
    let mut metadata = linked();
    change(&mut metadata, None, LinkStep::NoteSourceFenced).unwrap();
    change(&mut metadata, None, LinkStep::Freeze).unwrap();
    let copied = CopiedState { ends: [("orders".to_owned(), vec![9])].into(), max_producer_id: 5, ..no_transactions() };
    change(&mut metadata, None, LinkStep::Promote(copied)).unwrap();
    assert!(!metadata.image().is_ambiguous_producer(ProducerId(5)));
    change(&mut metadata, None, LinkStep::Delete { with_topics: false }).unwrap();
    change(&mut metadata, None, create()).unwrap();
    let access = SourceAccess { acls: Some(vec![SourceAcl::fence("orders")]), ..SourceAccess::default() };
    change(&mut metadata, None, LinkStep::CopyAccess(access)).unwrap();
    let image = metadata.image();
    assert_eq!(image.acls().len(), 0);
    assert!(image.link("east").unwrap().had_producers && image.is_ambiguous_producer(ProducerId(5)));
    assert!(!image.is_ambiguous_producer(image.next_producer_id()));
}

#[test]
fn notes_on_a_copy_are_stored() {
    let mut metadata = linked();
    let (topic, checkpoint) = ("orders".to_owned(), Some(CopyCheckpoint { at: 1000, end_sum: -1 }));
    let notes = vec![
        CopyNote::Diverged { topic: topic.clone(), partition: 0, cause: "lost".to_owned() },
        CopyNote::Checkpoint { topic, checkpoint },
    ];
    change(&mut metadata, None, LinkStep::NoteCopies(notes)).unwrap();
    let copy = &metadata.image().linked_topics("east")[0];
    assert_eq!((copy.divergence(PartitionIndex(0)), copy.checkpoint()), (Some("lost"), checkpoint));
}

#[test]
fn the_timestamp_difference_of_an_old_source_becomes_both_limits() {
    const UNLIMITED: &str = "9223372036854775807";
    let [after, before, difference] = ["after", "before", "difference"].map(|it| format!("message.timestamp.{it}.max.ms"));
    let cases = [
        (vec![(difference.as_str(), UNLIMITED, false)], [UNLIMITED, UNLIMITED]),
        (vec![(difference.as_str(), "5", true)], ["5", "5"]),
        (vec![(difference.as_str(), "5", false), (after.as_str(), "7", true), (before.as_str(), UNLIMITED, false)], ["7", "5"]),
    ];
    for (options, expected) in cases {
        let mut metadata = linked();
        assert_eq!(change(&mut metadata, None, orders(&[6], &options)), Ok(vec![]));
        assert_eq!(Vec::from_iter(metadata.image().topic_configs("orders").unwrap().values()), expected);
    }
}

/// Link `east` copies `clicks`, and its wave `first` has promoted `orders` with `acls`.
fn after_first_wave(acls: &[SourceAcl]) -> Metadata {
    let mut metadata = with_brokers(&[1, 2]);
    let spec = LinkSpec { source_cluster_id: "old".to_owned(), ..LinkSpec::default() };
    change(&mut metadata, None, LinkStep::Create { spec: Box::new(spec), connection: LinkConnection("secret".to_owned()) }).unwrap();
    change(&mut metadata, None, orders(&[6], &[])).unwrap();
    let clicks =
        SourceTopic { name: "clicks".to_owned(), id: [8; 16], replication_factor: 1, leader_epochs: vec![0], options: Some(vec![]) };
    change(&mut metadata, None, LinkStep::CopyTopics(vec![clicks])).unwrap();
    change(&mut metadata, None, LinkStep::HoldGroups(["billing".to_owned()].into())).unwrap();
    let wave = Wave { name: "first".to_owned(), topics: "ord.*".to_owned(), moved: vec!["orders".to_owned()] };
    change(&mut metadata, None, LinkStep::Split(wave)).unwrap();
    let image = metadata.image();
    assert_eq!((image.unfinished_link_of("orders"), image.unfinished_link_of("clicks")), (Some("first"), Some("east")));
    assert_eq!((image.link_connection("first").0.as_str(), image.held_groups("first").len()), ("secret", 1));
    assert_eq!(image.link("east").unwrap().spec.exclude, "ord.*");

    let access = SourceAccess { acls: Some(acls.to_vec()), ..SourceAccess::default() };
    assert_eq!(change_of(&mut metadata, "first", None, LinkStep::CopyAccess(access)), Ok(vec![]));
    let copied = CopiedState { ends: [("orders".to_owned(), vec![9])].into(), max_producer_id: 5, ..no_transactions() };
    for link_step in [LinkStep::Freeze, LinkStep::Promote(copied), LinkStep::Delete { with_topics: false }] {
        change_of(&mut metadata, "first", None, link_step).unwrap();
    }
    metadata
}

#[test]
fn the_waves_of_one_source_share_their_producers() {
    let metadata = after_first_wave(&[]);
    assert!(!metadata.image().link("east").unwrap().had_producers);
    assert_eq!(metadata.image().unfinished_link_of("clicks"), Some("east"));
}

#[test]
fn a_later_wave_reconciles_the_acls_of_its_copies_and_leaves_promoted_topics_alone() {
    let deny = SourceAcl::fence;
    let allow = |name: &str| SourceAcl { permission_type: 3, ..deny(name) };
    let of_group = SourceAcl { resource_type: 3, operation: 3, ..allow("billing") };
    // What the first wave has copied, what the source has now, and the expected numbers of ACLs here and of notices.
    let cases = [
        ("revoked on a copy", vec![allow("clicks")], vec![], (0, 0)),
        ("revoked on a promoted topic", vec![allow("orders")], vec![], (1, 0)),
        ("revoked on both", vec![allow("*")], vec![], (1, 1)),
        ("revoked on a group", vec![of_group], vec![], (1, 1)),
        ("added on a copy", vec![], vec![deny("clicks")], (1, 0)),
        ("added on a promoted topic", vec![], vec![deny("orders"), allow("orders")], (0, 0)),
        ("added on both", vec![], vec![deny("*")], (0, 1)),
    ];
    for (name, copied, now, expected) in cases {
        let mut metadata = after_first_wave(&copied);
        let access = SourceAccess { acls: Some(now), ..SourceAccess::default() };
        let notices = change(&mut metadata, None, LinkStep::CopyAccess(access)).unwrap();
        assert_eq!((metadata.image().acls().len(), notices.len()), expected, "{name}: {notices:?}");
    }
    let mut metadata = after_first_wave(&[]);
    metadata.replay(&Record::Acl { id: AclId([1; 16]), acl: Some(allow("clicks").parse().unwrap()) });
    let notices =
        change(&mut metadata, None, LinkStep::CopyAccess(SourceAccess { acls: Some(vec![]), ..SourceAccess::default() })).unwrap();
    assert_eq!((metadata.image().acls().len(), notices.len()), (1, 1), "an operator's own ACL on a copy");
}

#[test]
fn only_the_ends_of_a_failover_outlive_the_link() {
    let copied = CopiedState { ends: [("orders".to_owned(), vec![9])].into(), ..no_transactions() };
    let endings =
        [(vec![LinkStep::Promote(copied.clone())], None), (vec![LinkStep::BeginFailover(copied), LinkStep::CompleteFailover], Some(9))];
    for (steps, expected) in endings {
        let mut metadata = linked();
        let end = |metadata: &Metadata| metadata.image().failover_end(ORDERS, PartitionIndex(0)).map(|end| end.get());
        for link_step in [LinkStep::Freeze].into_iter().chain(steps) {
            change(&mut metadata, None, link_step).unwrap();
        }
        assert_eq!(end(&metadata), expected);
        change(&mut metadata, None, LinkStep::Delete { with_topics: false }).unwrap();
        assert_eq!(end(&metadata), expected);
    }
}

#[test]
fn an_acl_that_both_clusters_had_is_reported_once_the_source_revokes_it() {
    let mut metadata = linked();
    let alter = SourceAcl { resource_type: 4, operation: 7, permission_type: 3, ..SourceAcl::fence("kafka-cluster") };
    metadata.replay(&Record::Acl { id: AclId([1; 16]), acl: Some(alter.parse().unwrap()) });
    let mut notices = |acls| {
        let access = SourceAccess { acls: Some(acls), ..SourceAccess::default() };
        change(&mut metadata, None, LinkStep::CopyAccess(access)).unwrap().len()
    };
    assert_eq!([notices(vec![]), notices(vec![alter]), notices(vec![]), notices(vec![])], [0, 0, 1, 1]);
}

#[test]
fn a_denial_that_looks_like_an_earlier_fence_is_reported() {
    let mut metadata = linked();
    for link_step in [LinkStep::NoteSourceFenced, LinkStep::Delete { with_topics: true }, create(), orders(&[6], &[])] {
        change(&mut metadata, None, link_step).unwrap();
    }
    let access = SourceAccess { acls: Some(vec![SourceAcl::fence("orders")]), ..SourceAccess::default() };
    assert_eq!(change(&mut metadata, None, LinkStep::CopyAccess(access)).unwrap().len(), 1);
}

#[test]
fn a_new_topic_waits_for_an_acl_that_a_promoted_topic_keeps_unchanged() {
    let deny = SourceAcl { pattern_type: 4, ..SourceAcl::fence("ord") };
    let allow = SourceAcl { permission_type: 3, ..deny.clone() };
    for (now, expected) in [(vec![allow.clone()], vec![]), (vec![], vec!["ordinary"]), (vec![allow.clone(), deny], vec!["ordinary"])] {
        let mut metadata = after_first_wave(std::slice::from_ref(&allow));
        let access =
            SourceAccess { acls: Some(now), new_topics: vec!["ordinary".to_owned(), "other".to_owned()], ..SourceAccess::default() };
        let notices = change(&mut metadata, None, LinkStep::CopyAccess(access)).unwrap();
        assert_eq!(Vec::from_iter(notices.iter().map(|notice| notice.subject.as_str())), expected);
    }
}

#[test]
fn a_failover_stores_its_report_unless_it_is_too_large() {
    for (length, is_stored) in [(40_000, true), (1 << 20, false)] {
        let report = "é".repeat(length);
        let mut metadata = linked();
        change(&mut metadata, None, LinkStep::Freeze).unwrap();
        let copied = CopiedState { ends: [("orders".to_owned(), vec![9])].into(), report: report.clone(), ..no_transactions() };
        change(&mut metadata, None, LinkStep::BeginFailover(copied)).unwrap();
        change(&mut metadata, None, LinkStep::CompleteFailover).unwrap();
        assert_eq!(metadata.image().link_report("east") == report, is_stored);
        assert_eq!(metadata.image().feature_level(LINK_FEATURE), if is_stored { 3 } else { 1 });
        change(&mut metadata, None, LinkStep::Delete { with_topics: false }).unwrap();
        assert_eq!(metadata.image().link_report("east"), "");
    }
}

#[test]
fn only_a_stop_raises_the_feature_level_and_a_later_step_clears_it() {
    let mut metadata = linked();
    for (cause, level) in [(None, 1), (Some("deleted"), 3), (None, 3)] {
        let causes = cause.map(|cause| ("orders".to_owned(), cause.to_owned())).into_iter().collect();
        change(&mut metadata, None, LinkStep::NoteStops(causes)).unwrap();
        assert_eq!((metadata.image().linked_topics("east")[0].stop(), metadata.image().feature_level(LINK_FEATURE)), (cause, level));
    }
}

#[test]
fn the_end_of_a_link_pauses_the_retention_of_the_named_copies() {
    for end in [LinkStep::Promote, LinkStep::BeginFailover] {
        let mut metadata = linked();
        let retention_pauses = ["orders", "unknown"].map(|topic| (topic.to_owned(), i64::MAX)).into();
        let copied = CopiedState { ends: [("orders".to_owned(), vec![9])].into(), retention_pauses, ..no_transactions() };
        change(&mut metadata, None, LinkStep::Freeze).unwrap();
        change(&mut metadata, None, end(copied)).unwrap();
        let until = |topic| metadata.image().topic_configs(topic)?.get("milena.retention.paused.until.ms").cloned();
        assert_eq!([until("orders"), until("unknown")], [Some(i64::MAX.to_string()), None]);
    }
}
