//! The rules against a log in memory, including compaction and restarts.

use std::collections::{BTreeMap, HashMap};

use milena_schema::{Definition, Format};
use serde_json::json;

use super::*;
use crate::record::SchemaValue;

#[derive(Default)]
struct Log {
    records: Vec<Record>,
    state: State,
}

impl Log {
    fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            let replayed = self.state.replay(self.records.len().try_into().unwrap(), 0, &record.key, record.value.as_deref());
            assert!(matches!(replayed, Ok(()) | Err(crate::state::ReplayError::DuplicateId(_))), "{replayed:?}");
            self.records.push(record);
        }
    }

    fn raw(&mut self, key: &str, value: Option<&str>) {
        self.append([Record { key: key.into(), value: value.map(Into::into) }]);
    }

    fn apply(&mut self, decide: impl FnOnce(&Rules<'_>) -> Result<Change>) -> Result<Value> {
        let (state, parsed) = (self.state.clone(), ParsedCache::new(crate::parsed::Purpose::Requests));
        let rules = Rules::new(&state, &parsed, Level::parse("NONE").unwrap());
        let change = decide(&rules)?;
        self.append(rules.with_repairs(change.records));
        Ok(change.response)
    }

    fn register(&mut self, subject: &str, request: Value) -> Result<Value> {
        self.apply(|rules| rules.register(subject, &serde_json::from_value(request).unwrap(), &Query::default()))
    }

    /// Keeps the last record of each key, drops the tombstones, and replays the rest.
    fn compact_and_restart(&mut self) {
        let records = std::mem::take(self).records;
        let last: HashMap<&[u8], usize> = records.iter().enumerate().map(|(index, record)| (&record.key[..], index)).collect();
        self.append(
            records.iter().enumerate().filter(|(index, it)| last[&it.key[..]] == *index && it.value.is_some()).map(|(_, it)| it.clone()),
        );
    }

    fn contents(&self) -> Vec<String> {
        self.state.subjects().flat_map(|subject| self.state.versions(subject)).map(|version| format!("{:?}", version.value())).collect()
    }
}

fn fixed(size: u32) -> String {
    format!(r#"{{"type":"fixed","name":"F","size":{size}}}"#)
}

#[test]
fn no_id_or_version_gets_a_second_schema_under_random_changes_and_compaction() {
    for seed in 0..40 {
        let (mut log, mut random, mut ids) = (Log::default(), fastrand::Rng::with_seed(seed), BTreeMap::new());
        for _ in 0..200 {
            let (subject, text, is_permanent) = (["a", "b", ":.c:a"][random.usize(..3)], fixed(random.u32(1..8)), random.bool());
            let (before, mode) = (log.state.clone(), json!({ "mode": if random.u8(..3) == 0 { "IMPORT" } else { "READWRITE" } }));
            let _ = match random.u8(..9) {
                0..3 => log.register(subject, json!({ "schema": text })),
                3 => log.register(subject, json!({ "schema": text, "id": random.i32(1..20), "version": random.i32(1..5) })),
                4 => log.apply(|rules| rules.update_mode(subject, mode.as_object().unwrap(), true)),
                5 => log.apply(|rules| rules.delete_subject(subject, is_permanent)),
                6 | 7 => log.apply(|rules| rules.delete_version(subject, Selector::Number(random.i32(1..5)), is_permanent)),
                _ => {
                    let contents = log.contents();
                    log.compact_and_restart();
                    assert_eq!(log.contents(), contents, "seed {seed}");
                    continue;
                }
            };
            for version in log.state.versions(subject) {
                let first = *ids.entry((crate::subject::context_of(subject), version.id)).or_insert(version.stored.guid);
                assert_eq!(first, version.stored.guid, "seed {seed}: ID {}", version.id);
                assert!(before.version(subject, version.number).is_none_or(|earlier| earlier.id == version.id), "seed {seed}");
            }
        }
        assert!(ids.len() > 5);
    }
}

#[test]
fn an_id_that_another_registry_erased_is_recorded_with_the_next_change() {
    let mut log = Log::default();
    let key = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
    log.raw(key, Some(r#"{"subject":"a","version":1,"id":9,"schema":"\"int\""}"#));
    log.raw(key, None);
    log.apply(|rules| rules.update_mode("", json!({ "mode": "READWRITE" }).as_object().unwrap(), false)).unwrap();
    log.compact_and_restart();
    assert_eq!(log.register("b", json!({ "schema": "\"long\"" })).unwrap()["id"], 10);
}

#[test]
fn a_version_is_erased_under_every_spelling_of_its_key() {
    let mut log = Log::default();
    let value = r#"{"subject":"a","version":1,"id":1,"schema":"\"int\"","deleted":false}"#;
    log.raw(r#"{"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"}"#, Some(value));
    log.raw(r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":1,"node":0}"#, Some(value));
    for is_permanent in [false, true] {
        log.apply(|rules| rules.delete_subject("a", is_permanent)).unwrap();
    }
    log.compact_and_restart();
    assert_eq!(log.state.subjects().count(), 0);
}

#[test]
fn a_skipped_record_keeps_its_id() {
    let mut log = Log::default();
    let lost = br#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":7,"node":0}"#;
    assert!(log.state.replay(0, 0, lost, Some(br#"{"subject":"a","version":1,"id":4,"schema":"\"int\""}"#)).is_err());
    let key = br#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
    assert!(log.state.replay(1, 0, key, Some(br#"{"subject":"a","version":1,"id":5,"schemaType":"XML","schema":""}"#)).is_err());
    assert!(log.state.replay(2, 0, b"\xff", None).is_err());
    assert_eq!(log.register("a", json!({ "schema": "\"int\"" })).unwrap()["id"], 6);
}

#[test]
fn a_stored_schema_is_found_although_it_is_invalid_or_spelled_differently() {
    let mut log = Log::default();
    let invalid = r#"{ "type": "record", "name": "R", "fields": [{"name": "a-b", "type": {"type": "int"}}] }"#;
    for (number, text) in [(1, "not a schema"), (2, invalid)] {
        log.append([SchemaValue::new("a", number, number, &Definition::new(Format::Avro, text)).record()]);
    }
    assert_eq!(log.register("a", json!({ "schema": invalid.replace(' ', "") })).unwrap()["id"], 2);
    assert_eq!(log.register("b", json!({ "schema": invalid })).unwrap_err().code, Code::InvalidSchema);
}

#[test]
fn written_records_have_confluents_bytes() {
    let mut log = Log::default();
    log.register(":.eu:orders-value", json!({ "schema": "\"string\"" })).unwrap();
    let golden: Vec<Value> =
        include_str!("../../tests/golden/takeover.jsonl").lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(log.records[0].key, golden[15]["key"].as_str().unwrap().as_bytes());
    assert_eq!(
        log.records[1],
        Record { key: golden[16]["key"].as_str().unwrap().into(), value: golden[16]["value"].as_str().map(Into::into) }
    );
}

#[test]
fn a_reused_id_keeps_its_first_schema_through_deletion_and_compaction() {
    let version = |subject: &str, size| SchemaValue::new(subject, 1, 7, &Definition::new(Format::Avro, fixed(size))).record();
    for (later_subject, is_permanent) in [("b", false), ("b", true), ("a", false)] {
        let mut log = Log::default();
        log.append([version("a", 1), version(later_subject, 2)]);
        log.apply(|rules| rules.delete_subject("a", false)).unwrap();
        if is_permanent {
            log.apply(|rules| rules.delete_subject("a", true)).unwrap();
        }
        log.compact_and_restart();
        let texts: Vec<String> = log.state.with_id("", 7).map(|it| it.stored.definition.text.clone()).collect();
        assert_eq!(texts, Vec::from_iter((!is_permanent).then(|| fixed(1))));
        assert!(log.records.iter().any(|record| record.value == version(later_subject, 2).value), "the record is kept under another key");
    }
}

#[test]
fn an_id_may_be_repeated_in_another_spelling() {
    let mut log = Log::default();
    for (subject, text) in [("a", r#"{"type":"int"}"#), ("b", r#""int""#), ("c", r#"{ "type": "int" }"#)] {
        log.append([SchemaValue::new(subject, 1, 7, &Definition::new(Format::Avro, text)).record()]);
    }
    assert_eq!(log.state.with_id("", 7).count(), 3);
}

#[test]
fn the_guid_of_an_earlier_release_stays_readable() {
    let mut log = Log::default();
    let text = r#"{"type":"record","name":"Customer","fields":[{"name":"email","type":"string"}]}"#;
    let current = log.register("a", json!({ "schema": text, "metadata": { "tags": { "Customer.email": ["PII"] } } })).unwrap();
    for guid in [current["guid"].as_str().unwrap(), "e7926022-50c4-a943-56f9-ba71980fa72e"] {
        assert_eq!(log.state.with_guid(guid.parse().unwrap()).count(), 1, "{guid}");
    }
}

fn record_of(name: &str, fields: [(&str, &str); 2]) -> String {
    json!({ "type": "record", "name": name, "fields": fields.map(|(name, kind)| json!({ "name": name, "type": kind })) }).to_string()
}

#[test]
fn schemas_with_one_hash_get_different_guids() {
    let mut log = Log::default();
    let pay = |log: &mut Log, context: &str, [first, second]: [&str; 2]| {
        log.register(&format!("{context}money"), json!({ "schema": record_of("Money", [(first, "long"), (second, "long")]) })).unwrap();
        let references = json!([{ "name": "Money", "subject": "money", "version": 1 }]);
        let request = json!({ "schema": record_of("Pay", [("a", "Money"), ("b", "int")]), "references": references });
        log.register(&format!("{context}pay"), request).unwrap()["guid"].take()
    };
    let mut guids = vec![pay(&mut log, "", ["amount", "fee"]), pay(&mut log, ":.stage:", ["fee", "amount"])];
    assert_eq!(pay(&mut log, ":.same:", ["amount", "fee"]), guids[0]);
    for subject in ["pay", "money", ":.same:pay"] {
        [false, true].into_iter().for_each(|is_permanent| _ = log.apply(|rules| rules.delete_subject(subject, is_permanent)).unwrap());
    }
    log.compact_and_restart();
    guids.push(pay(&mut log, "", ["net", "tax"]));
    for properties in [json!({ "ab": "c" }), json!({ "a": "bc" })] {
        guids.push(log.register("tagged", json!({ "schema": fixed(1), "metadata": { "properties": properties } })).unwrap()["guid"].take());
    }
    log.apply(|rules| rules.delete_subject(":.stage:pay", false)).unwrap();
    log.compact_and_restart();
    let holders = guids.iter().map(|guid| log.state.with_guid(guid.as_str().unwrap().parse().unwrap()).map(|it| &*it.subject).collect());
    assert_eq!(holders.collect::<Vec<Vec<_>>>(), [&[][..], &[":.stage:pay"], &["pay"], &["tagged"], &["tagged"]]);
}

#[test]
fn an_id_is_looked_up_in_the_context_of_its_subject() {
    let mut log = Log::default();
    for (subject, size) in [("refunds", 1), (":.eu:pay", 2), (":.us:tax", 3), (":.ca:tax", 4)] {
        assert_eq!(log.register(subject, json!({ "schema": fixed(size) })).unwrap()["id"], 1);
    }
    let parsed = ParsedCache::new(crate::parsed::Purpose::Requests);
    let found = ["refunds", "pay", "other", "tax", ":.us:tax"].map(|subject| {
        let query = Query { parameters: vec![("subject".to_owned(), subject.to_owned())], ..Query::default() };
        Rules::new(&log.state, &parsed, Level::BACKWARD).by_id(1, &query, &|_| true).ok().map(|mut entry| entry["schema"].take())
    });
    assert_eq!(found, [Some(1), Some(2), Some(1), None, Some(3)].map(|size| size.map(|size| fixed(size).into())));
}

fn referring_to(subject: &str) -> Value {
    json!({ "schema": r#"["null","F"]"#, "references": [{ "name": "F", "subject": subject, "version": 1 }] })
}

fn set_alias(log: &mut Log, subject: &str, alias: &str) -> Result<Value> {
    log.apply(|rules| rules.update_config(subject, json!({ "alias": alias }).as_object().unwrap()))
}

#[test]
fn an_alias_cannot_lead_a_reference_to_another_schema() {
    let mut log = Log::default();
    for (subject, size) in [("one", 1), ("same", 1), ("two", 2), ("hidden", 3)] {
        log.register(subject, json!({ "schema": fixed(size) })).unwrap();
    }
    log.register("user", referring_to("one")).unwrap();
    for other in ["two", "absent"] {
        assert_eq!(set_alias(&mut log, "one", other).unwrap_err().code, Code::NotPermitted);
    }
    set_alias(&mut log, "one", "same").unwrap();
    for is_permanent in [false, true] {
        log.apply(|rules| rules.delete_subject("same", is_permanent)).unwrap();
    }
    assert_eq!(log.register("same", json!({ "schema": fixed(4) })).unwrap_err().code, Code::NotPermitted);
    log.apply(|rules| rules.delete_config("one")).unwrap();
    set_alias(&mut log, "hidden", "two").unwrap();
    assert_eq!(log.register("late", referring_to("hidden")).unwrap_err().code, Code::NotPermitted);
}

#[test]
fn a_dangling_reference_does_not_get_a_new_schema() {
    let (mut log, mut imported) = (Log::default(), referring_to("gone"));
    imported["id"] = 2.into();
    log.apply(|rules| rules.update_mode("user", json!({ "mode": "IMPORT" }).as_object().unwrap(), true)).unwrap();
    log.register("user", imported).unwrap();
    log.register("other", json!({ "schema": fixed(1) })).unwrap();
    assert_eq!(set_alias(&mut log, "gone", "other").unwrap_err().code, Code::NotPermitted);
    assert_eq!(log.register("gone", json!({ "schema": fixed(2) })).unwrap()["version"], 2);
    assert!(log.state.version("gone", 1).is_none());
}
