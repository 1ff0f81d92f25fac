//! Compares the transforms with Debezium's recorded results.

use std::collections::BTreeMap;

use milena_connect_api::support::json_value::Format;
use milena_connect_api::support::{Loss, properties};
use milena_connect_api::{Config, Header, Json, Record, Transform, Type};

use super::*;

const FORMAT: Format = Format { numeric_decimals: false, null_to_default: false };

#[derive(Default)]
struct Recording {
    schemas: Vec<Schema>,
    inputs: BTreeMap<String, Record>,
    cases: Vec<Json>,
}

impl Recording {
    fn load() -> Self {
        let mut recording = Self::default();
        for row in include_str!("debezium.jsonl").lines().map(|line| serde_json::from_str::<Json>(line).unwrap()) {
            match (row["input"].as_str(), row["class"].as_str()) {
                (Some(label), _) => drop(recording.inputs.insert(label.to_owned(), recording.record(&row["record"]))),
                (_, Some(_)) => recording.cases.push(row),
                _ => recording.schemas.push(schema(&row)),
            }
        }
        recording
    }

    fn record(&self, json: &Json) -> Record {
        let mut record = Record::new(json["topic"].as_str().unwrap(), self.data(&json["value"])).with_key(self.data(&json["key"]));
        (record.partition, record.timestamp) = (json["partition"].as_i64().map(|it| it as i32), json["timestamp"].as_i64());
        let header = |pair: &Json| Header { name: pair[0].as_str().unwrap().to_owned(), value: self.data(&pair[1]) };
        record.headers = json["headers"].as_array().unwrap().iter().map(header).collect();
        record
    }

    fn data(&self, json: &Json) -> Data {
        let Some(index) = json["schema"].as_u64() else { return Data::default() };
        let schema = &self.schemas[index as usize];
        Data::new(schema.clone(), FORMAT.read(schema, &json["payload"].to_string()).unwrap())
    }

    fn results(&self, class: &str, options: &[(&str, &str)], labels: &[&str]) -> Vec<Record> {
        let mut transform = build(class, options).unwrap();
        labels.iter().filter_map(|label| transform.apply(self.inputs[*label].clone()).unwrap()).collect()
    }
}

fn schema(json: &Json) -> Schema {
    let kind = match json["type"].as_str().unwrap() {
        "struct" => {
            let fields = json["fields"].as_array().unwrap().iter();
            Type::Struct(fields.map(|it| Field { name: it["field"].as_str().unwrap().to_owned(), schema: schema(it) }).collect())
        }
        "array" => Type::Array(schema(&json["items"])),
        "double" => Type::Float64,
        name => Type::primitive(name).unwrap(),
    };
    let mut schema = json["name"].as_str().into_iter().fold(Schema::new(kind).optional_if(json["optional"] == true), Schema::with_name);
    schema = json["version"].as_i64().into_iter().fold(schema, |schema, version| schema.with_version(version as i32));
    json["default"].as_str().into_iter().fold(schema, |schema, default| schema.with_default(default.into()))
}

fn build(class: &str, options: &[(&str, &str)]) -> Result<Box<dyn Transform>> {
    let config = |keys| Config::new(properties(options), &[]).checked(keys);
    Ok(match class {
        "ExtractNewRecordState" => Box::new(unwrap::ExtractNewRecordState::new(&config(unwrap::OPTIONS)?)?),
        "outbox.EventRouter" => Box::new(outbox::EventRouter::new(&config(outbox::OPTIONS)?)?),
        _ => Box::new(router::ByLogicalTableRouter::new(&config(router::OPTIONS)?)?),
    })
}

#[test]
fn results_equal_those_of_debezium() {
    let (recording, mut differences) = (Recording::load(), Vec::new());
    Loss::accept(&Config::new(properties(&[("inexact.fields", "op")]), &[]), &[]);
    for cases in recording.cases.chunk_by(|a, b| (&a["class"], &a["options"]) == (&b["class"], &b["options"])) {
        let options = Vec::from_iter(cases[0]["options"].as_object().unwrap().iter().map(|(name, it)| (&**name, it.as_str().unwrap())));
        let class = cases[0]["class"].as_str().unwrap();
        let rewrites = options.iter().any(|(_, value)| value.starts_with("rewrite"));
        let options = [&[("replace.null.with.default", "true")][..usize::from(rewrites)], &options].concat();
        let mut transform = build(class, &options).unwrap();
        for case in cases {
            let mut expected = match &case["result"] {
                Json::String(_) if case["given"] == "event t" => Ok(None),
                Json::String(_) => Err(()),
                result => Ok(result.is_object().then(|| recording.record(result))),
            };
            // Debezium's tombstone keeps the row's schema, so that `JsonConverter` writes a value, which compaction keeps.
            if let (Ok(Some(record)), "ExtractNewRecordState") = (&mut expected, class) {
                record.value.schema.take_if(|_| record.value.value == Value::Null);
            }
            let mut found = transform.apply(recording.inputs[case["given"].as_str().unwrap()].clone());
            // The fields of a rewritten row are optional.
            for record in [found.as_mut().ok(), expected.as_mut().ok()].into_iter().flatten().flatten().filter(|_| rewrites) {
                record.value = Data::schemaless(record.value.value.to_string());
            }
            if found.as_ref().map_err(drop) != expected.as_ref().map_err(drop) {
                differences.push(format!("{class} {options:?} {}\n  ours   {found:?}\n  theirs {expected:?}", case["given"]));
            }
        }
    }
    assert!(recording.cases.len() > 140 && differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn each_delete_leaves_one_tombstone_unless_the_older_option_drops_it() {
    let recording = Recording::load();
    let count = |options: &[(&str, &str)], labels: &[&str]| recording.results("ExtractNewRecordState", options, labels).len();
    for options in [&[][..], &[("drop.tombstones", "true")], &[("drop.tombstones", "false")]] {
        let histories: [&[&str]; 3] = [&["delete", "tombstone"], &["delete"], &["tombstone"]];
        assert_eq!(histories.map(|labels| count(options, labels)), [1; 3], "{options:?}");
    }
    assert_eq!(count(&[], &["delete", "insert", "tombstone"]), 3);
    let older = |mode, drops| count(&[("delete.handling.mode", mode), ("drop.tombstones", drops)], &["delete", "tombstone"]);
    assert_eq!([older("drop", "true"), older("drop", "false"), older("rewrite", "true"), older("none", "false")], [0, 1, 1, 2]);
}

#[test]
fn a_delete_does_not_swallow_the_tombstone_of_another_topic() {
    let (recording, mut transform) = (Recording::load(), build("ExtractNewRecordState", &[]).unwrap());
    let mut tombstone = recording.inputs["tombstone"].clone();
    tombstone.topic = "other".into();
    assert!([recording.inputs["delete"].clone(), tombstone].into_iter().all(|record| transform.apply(record).unwrap().is_some()));
}

#[test]
fn expansion_keeps_the_values_of_adjusted_names_and_refuses_deep_nesting() {
    let config = Config::new(properties(&[("field.name.adjustment.mode", "avro")]), outbox::OPTIONS);
    let expand = |text: &str| expansion::Expansion::new(&config).apply("payload", text).map(|data| data.value.to_string());
    assert_eq!(expand(r#"{"my-key": [1], "2b": -0.5}"#).unwrap(), "Struct{my_key=[1],_2b=-0.5}");
    assert!(expand(&format!(r#"{{"a":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000))).is_err());
}

#[test]
fn invalid_and_unsupported_options_are_refused() {
    let error = |class, options: &[(&str, &str)]| build(class, options).err().unwrap().to_string();
    assert!(error("outbox.EventRouter", &[("tracing.span.context.field", "span")]).contains("there is no tracing"));
    assert!(error("outbox.EventRouter", &[("table.fields.additional.placement", "type:footer")]).contains("type:header"));
    assert!(error("outbox.EventRouter", &[("route.topic.replacement", "${other}")]).contains("refers to a group"));
    let shards = [("topic.regex", "a"), ("topic.replacement", "b"), ("key.field.regex", "c")];
    assert!(error("ByLogicalTableRouter", &shards).contains("key.field.replacement is required"));
}
