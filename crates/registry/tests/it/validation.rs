//! Schema validation in the broker.

use milena_client::{ErrorCode, ProducerRecord};
use milena_config::registry::SchemaValidation;
use milena_protocol::batch::RecordIter;
use milena_registry::{Refusal, Validator};
use milena_requests::api::schema_validation::{SchemaRefusal, SchemaValidator};
use serde_json::{Value, json};

use crate::fixture::{Cluster, Node, record};

struct Adapter(Validator);

impl SchemaValidator for Adapter {
    fn validate(&self, topic: &str, validation: SchemaValidation, records: RecordIter<'_>) -> Result<(), SchemaRefusal> {
        self.0.validate(topic, validation, records).map_err(|refusal| match refusal {
            Refusal::Invalid(records) => SchemaRefusal::Invalid(records),
            Refusal::Undecided(reason) => SchemaRefusal::Undecided(reason),
        })
    }
}

#[test]
fn the_broker_refuses_unknown_ids_and_invalid_payloads() {
    let cluster = Cluster::start(&[("registry.listener", "127.0.0.1:0")]);
    let (mut local, other) = (Node::start(&cluster.bootstrap, ""), Node::start(&cluster.bootstrap, ""));
    assert!(cluster.broker.server().broker().install_schema_validator(Box::new(Adapter(local.validator.take().unwrap()))));
    cluster.create_topic("plain", &[]);
    cluster.create_topic("ids", &[("confluent.value.schema.validation", "true"), ("confluent.key.schema.validation", "true")]);
    cluster.create_topic("payloads", &[("milena.value.payload.validation", "true")]);
    cluster.create_topic(
        "names",
        &[("confluent.value.schema.validation", "true"), ("confluent.value.subject.name.strategy", "RecordNameStrategy")],
    );
    let refusal = |record: ProducerRecord<'_>| {
        let error = cluster.produce(record).unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::InvalidRecord), "{error}");
        error.to_string()
    };
    let value = |topic, value: &'static [u8]| ProducerRecord::new(topic).value(value);
    let guid =
        other.call("POST /subjects/ids-value/versions", record(&["a"]))["guid"].as_str().unwrap().parse::<milena_schema::Guid>().unwrap();

    cluster.produce(value("ids", b"\0\0\0\0\x01not checked")).unwrap();
    cluster.produce(value("ids", b"bare").with_header("__value_schema_id", &[&[1][..], &guid.0].concat())).unwrap();
    cluster.produce(ProducerRecord::new("ids")).unwrap();
    cluster.produce(value("plain", b"anything")).unwrap();
    let two_ids = value("ids", b"bare").with_header("__value_schema_id", b"\0\0\0\0\x09").with_header("__value_schema_id", b"\0\0\0\0\x01");
    assert!(refusal(two_ids).contains("several different __value_schema_id headers"));
    assert!(refusal(value("ids", b"text")).contains("value: there is no schema ID"));
    assert!(refusal(value("ids", b"\0\0\0\0\x09")).contains("schema ID 9 is not registered"));
    assert!(refusal(ProducerRecord::new("ids").key(b"\0\0\0\0\x01")).contains("not a version of the subject \"ids-key\""));

    other.call("POST /subjects/payloads-value/versions", record(&["a"]));
    cluster.produce(value("payloads", b"\0\0\0\0\x01\x02")).unwrap();
    let text = refusal(value("payloads", b"\0\0\0\0\x01"));
    assert!(text.contains("value does not match schema ID 1: field a: the payload ends"), "{text}");
    assert_eq!(local.call("DELETE /subjects/payloads-value", Value::Null), json!([1]));
    refusal(value("payloads", b"\0\0\0\0\x01\x02"));

    other.call("POST /subjects/p.A/versions", json!({ "schemaType": "PROTOBUF", "schema": "package p; message A {} message B {}" }));
    cluster.produce(value("names", b"\0\0\0\0\x02\0")).unwrap();
    assert!(refusal(value("names", b"\0\0\0\0\x02\x02\x02")).contains("\"p.B\""));
}
