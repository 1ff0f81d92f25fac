use super::*;
use crate::metadata::brokers::tests::{step, with_brokers};
use crate::metadata::{Image, Request, decode_entry, encode_entry};

/// An ACL from `PERMISSION principal OPERATION TYPE name [host]`. A name that ends in `~` is a prefix.
pub(crate) fn acl(text: &str) -> Acl {
    let words: Vec<&str> = text.split(' ').collect();
    Acl {
        permission: AclPermissionType::ALL.into_iter().find(|it| it.name() == words[0]).expect(text),
        principal: words[1].to_owned(),
        operation: AclOperation::ALL.into_iter().find(|it| it.name() == words[2]).expect(text),
        resource_type: AclResourceType::ALL.into_iter().find(|it| it.name() == words[3]).expect(text),
        resource_name: words[4].trim_end_matches('~').to_owned(),
        pattern_type: if words[4].ends_with('~') { AclPatternType::Prefixed } else { AclPatternType::Literal },
        host: words.get(5).unwrap_or(&"*").to_string(),
    }
}

pub(crate) fn id(number: usize) -> AclId {
    AclId((number as u128).to_be_bytes())
}

fn any() -> AclFilter {
    AclFilter {
        resource_type: AclResourceType::Any,
        resource_name: None,
        pattern_type: AclPatternType::Any,
        principal: None,
        host: None,
        operation: AclOperation::Any,
        permission: AclPermissionType::Any,
    }
}

/// Returns the results and the number of records.
fn create(metadata: &mut Metadata, acls: Vec<Acl>) -> (Vec<Result<(), AclError>>, usize) {
    let first = metadata.image().acls().len();
    let asked = acls.into_iter().enumerate().map(|(nth, acl)| (id(first + nth), acl)).collect();
    let decision = step(metadata, Request::CreateAcls(asked));
    let (_, Reply::CreateAcls(results)) = &decision.replies[0] else { panic!("{decision:?}") };
    (results.clone(), decision.records.len())
}

/// Returns how many ACLs each filter deleted.
fn delete(metadata: &mut Metadata, filters: Vec<AclFilter>) -> Vec<Result<usize, AclError>> {
    let decision = step(metadata, Request::DeleteAcls(filters));
    let (_, Reply::DeleteAcls(results)) = &decision.replies[0] else { panic!("{decision:?}") };
    results.iter().map(|result| result.as_ref().map(Vec::len).map_err(Clone::clone)).collect()
}

#[test]
fn malformed_acls_fail_alone() {
    let good = acl("ALLOW User:a READ TOPIC t");
    let invalid = |field, value| Err(AclError::Invalid { field, value });
    let cases = [
        (acl("ANY User:a READ TOPIC t"), invalid("permission type", "ANY")),
        (acl("ALLOW User:a ANY TOPIC t"), invalid("operation", "ANY")),
        (acl("ALLOW User:a READ UNKNOWN t"), invalid("resource type", "UNKNOWN")),
        (Acl { pattern_type: AclPatternType::Match, ..good.clone() }, invalid("pattern type", "MATCH")),
        (acl("ALLOW a READ TOPIC t"), Err(AclError::Principal)),
        (acl("ALLOW User:a READ TOPIC ~"), Err(AclError::EmptyName)),
        (acl("ALLOW User:a ALTER CLUSTER other"), Err(AclError::ClusterName)),
        (Acl { host: "h".repeat(MAX_TEXT + 1), ..good.clone() }, Err(AclError::TooLong { length: MAX_TEXT + 1 })),
        (good, Ok(())),
    ];
    let (acls, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(create(&mut with_brokers(&[1]), acls), (expected, 1));
}

#[test]
fn an_acl_is_stored_once() {
    let (mut metadata, read) = (with_brokers(&[1]), acl("ALLOW User:a READ TOPIC t"));
    assert_eq!(create(&mut metadata, vec![read.clone(), read.clone()]), (vec![Ok(()); 2], 1));
    assert_eq!(create(&mut metadata, vec![read]), (vec![Ok(())], 0));
}

#[test]
fn filters_select_by_each_element() {
    let texts = [
        "ALLOW User:a READ TOPIC orders",
        "ALLOW User:b WRITE TOPIC orders",
        "DENY User:a ALL TOPIC * 10.0.0.1",
        "ALLOW User:* READ TOPIC ord~",
        "ALLOW User:a READ TOPIC orders~",
        "ALLOW User:a READ GROUP orders",
    ];
    let mut metadata = with_brokers(&[1]);
    create(&mut metadata, texts.map(acl).to_vec());
    let text = |text: &str| Some(text.to_owned());
    let topic = |pattern_type, name| AclFilter { resource_type: AclResourceType::Topic, pattern_type, resource_name: text(name), ..any() };
    let cases: [(AclFilter, &[usize]); 11] = [
        (any(), &[0, 1, 2, 3, 4, 5]),
        (topic(AclPatternType::Literal, "orders"), &[0, 1]),
        (AclFilter { principal: text("User:b"), ..topic(AclPatternType::Literal, "orders") }, &[1]),
        (topic(AclPatternType::Prefixed, "orders"), &[4]),
        (topic(AclPatternType::Any, "orders"), &[0, 1, 4]),
        (topic(AclPatternType::Match, "orders"), &[0, 1, 2, 3, 4]),
        (topic(AclPatternType::Match, "order"), &[2, 3]),
        (AclFilter { principal: text("User:*"), ..any() }, &[3]),
        (AclFilter { host: text("10.0.0.1"), ..any() }, &[2]),
        (AclFilter { operation: AclOperation::Write, ..any() }, &[1]),
        (AclFilter { permission: AclPermissionType::Deny, ..any() }, &[2]),
    ];
    for (filter, expected) in cases {
        let mut found: Vec<AclId> = metadata.image().acls().matching(&filter).into_iter().map(|(id, _)| id).collect();
        found.sort();
        assert_eq!(found, expected.iter().copied().map(id).collect::<Vec<_>>(), "{filter:?}");
    }
}

#[test]
fn deletion_leaves_nothing_in_the_index() {
    let mut metadata = with_brokers(&[1]);
    create(&mut metadata, ["ALLOW User:a READ TOPIC t~", "ALLOW User:a WRITE TOPIC t~", "DENY User:b READ GROUP g"].map(acl).to_vec());
    let unknown = AclFilter { operation: AclOperation::Unknown, ..any() };
    let writes = AclFilter { operation: AclOperation::Write, ..any() };
    let refused = Err(AclError::Invalid { field: "operation", value: "UNKNOWN" });
    assert_eq!(delete(&mut metadata, vec![unknown, writes, any()]), [refused, Ok(1), Ok(3)]);
    assert_eq!(*metadata.image().acls(), Acls::default());
}

#[test]
fn requests_are_bounded() {
    let many = |count| (0..count).map(|nth| acl(&format!("ALLOW User:a READ TOPIC t{nth}"))).collect::<Vec<_>>();
    let mut metadata = with_brokers(&[1]);
    let (results, records) = create(&mut metadata, many(MAX_ACL_CHANGES + 1));
    assert_eq!((&results[0], records), (&Err(AclError::TooManyChanges), 0));
    assert_eq!(create(&mut metadata, many(MAX_ACL_CHANGES)).1, MAX_ACL_CHANGES);
    assert_eq!(delete(&mut metadata, vec![any(); MAX_ACL_FILTERS + 1])[0], Err(AclError::TooManyFilters));
    assert_eq!(delete(&mut metadata, vec![any(), any()]), [Ok(MAX_ACL_CHANGES), Err(AclError::TooManyChanges)]);
}

#[test]
fn acls_survive_the_log_and_a_snapshot() {
    let added = |nth, text| Record::Acl { id: id(nth), acl: Some(acl(text)) };
    let records = vec![
        added(9, "ALLOW User:a READ TOPIC t~"),
        added(5, "DENY User:a WRITE TOPIC t~ ::1"),
        added(7, "ALLOW User:b ALTER CLUSTER kafka-cluster"),
        Record::Acl { id: id(7), acl: None },
    ];
    assert_eq!(decode_entry(&encode_entry(&records).unwrap()), Ok(records.clone()));
    let (mut image, mut restored) = (Image::default(), Image::default());
    records.iter().for_each(|record| image.apply(record));
    image.records().for_each(|record| restored.apply(&record));
    assert_eq!((restored.acls().len(), &restored), (2, &image));
}

#[test]
fn a_stored_acl_with_an_unknown_element_is_an_error() {
    let record = acl("DENY User:a READ TOPIC t").to_record(id(1));
    assert!(Acl::from_record(AccessControlEntryRecord { operation: 99, ..record.clone() }).is_err());
    assert!(Acl::from_record(AccessControlEntryRecord { permission_type: 0, ..record }).is_err());
}

#[test]
fn the_first_subnet_finalizes_its_level_although_a_voter_is_silent() {
    let subnet = |number: u8| vec![acl(&format!("DENY User:* ALL TOPIC t 10.{number}.0.0/16"))];
    let mut metadata = with_brokers(&[1]);
    metadata.report_voters([(crate::types::BrokerId(7), None)].into());
    assert_eq!(create(&mut metadata, vec![acl("DENY User:* ALL TOPIC t 10.0.0.0/33")]), (vec![Ok(())], 1));
    assert_eq!(metadata.image().migration_records(), []);
    assert_eq!(create(&mut metadata, subnet(1)), (vec![Ok(())], 2));
    assert_eq!(create(&mut metadata, subnet(2)), (vec![Ok(())], 1));
    assert_eq!(metadata.image().acls().without_effect(false).count(), 1);
}

#[test]
fn a_subnet_that_was_stored_without_its_level_gets_it_once() {
    let mut metadata = with_brokers(&[1]);
    metadata.replay(&Record::Acl { id: id(0), acl: Some(acl("DENY User:* ALL TOPIC t 10.0.0.0/16")) });
    let level = Record::FeatureLevel { name: milena_config::acl::SUBNET_FEATURE.to_owned(), level: 1 };
    assert_eq!(metadata.image().migration_records(), std::slice::from_ref(&level));
    metadata.replay(&level);
    assert_eq!(metadata.image().migration_records(), []);
}
