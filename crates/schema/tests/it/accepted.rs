//! Schemas that Confluent's registry accepts although a strict parser would not, and what they mean.

use milena_schema::{Definition, Format, Policy};
use serde_json::{Value, json};

use crate::golden::parse;

#[test]
fn json_schemas_keep_their_meaning() {
    let pattern = |text: &str| json!({ "pattern": text });
    let draft_4 = "http://json-schema.org/draft-04/schema#";
    for (schema, valid, invalid) in [
        (pattern(r"^[\w-\.]+@[\w-]+\.\w+$"), json!("a-b.c@d-e.f"), json!("a,@d.f")),
        (pattern(r"^[.-\d]+$"), json!(".-1"), json!("/")),
        (pattern("(?i)^a|b$"), json!("Ax"), json!("xA")),
        (pattern(r"\A[a-z]+\Z"), json!("ab\n"), json!("1ab")),
        (pattern(r"^\Qa.b\E\p{Alnum}[\p{XDigit}_]\z"), json!("a.bzF"), json!("axbzF")),
        (json!({ "patternProperties": { r"\Aa": { "type": "null" } } }), json!({ "ba": 1 }), json!({ "ab": 1 })),
        (json!({ "type": "string", "examples": "x", "description": null }), json!("a"), json!(1)),
        (json!({ "$schema": draft_4, "type": "object", "required": [] }), json!({}), json!(1)),
        (json!({ "required": ["a", "a"], "properties": { "title": false } }), json!({ "a": 1 }), json!({ "a": 1, "title": 1 })),
        (json!({ "enum": [{ "title": "a", "required": [] }] }), json!({ "title": "a", "required": [] }), json!({})),
        (json!({ "$ref": "#/definitions/Größe 1", "definitions": { "Größe 1": { "type": "null" } } }), Value::Null, json!(1)),
    ] {
        let parsed = parse(Format::Json, &schema.to_string());
        assert_eq!(parsed.validate(valid.to_string().as_bytes(), &[]), Ok(()), "{schema}");
        assert!(parsed.validate(invalid.to_string().as_bytes(), &[]).is_err(), "{schema}");
        assert_eq!(parsed.text(), schema.to_string());
    }
}

#[test]
fn an_ignored_identifier_hides_no_change() {
    let zip = json!({ "$ref": "#/definitions/zip" });
    for draft in ["draft-04/schema#", "draft-06/schema#", "draft-07/schema#", "draft/2019-09/schema", "draft/2020-12/schema"] {
        for keyword in ["id", "$id"] {
            for address in [json!({ keyword: "address", "properties": { "zip": zip } }), json!({ keyword: "a.json", "$ref": zip["$ref"] })]
            {
                let [old, same, changed] =
                    [json!({ "type": "string" }), json!({ "type": "string", "title": "a" }), json!({ "type": "integer" })].map(|kind| {
                        let url = format!("http://json-schema.org/{draft}");
                        json!({ "$schema": url, "properties": { "address": address }, "definitions": { "zip": kind } }).to_string()
                    });
                let is_valid = milena_schema::Schema::parse(Format::Json, &old, &[]).is_ok();
                let [old, same, changed] =
                    [old, same, changed].map(|it| milena_schema::Schema::parse_stored(Format::Json, &it, &[]).unwrap());
                assert_ne!(changed.incompatibilities(&old, Policy::Strict), [], "{old:?}");
                // Where the identifier counts, the reference has no target.
                assert_eq!(same.incompatibilities(&old, Policy::Strict).is_empty(), is_valid, "{old:?}");
            }
        }
    }
}

#[test]
fn an_avro_type_may_be_used_early_and_defined_twice() {
    let address = json!({ "type": "record", "name": "Address", "fields": [{ "name": "next", "type": ["null", "Order"] }] });
    let order = |first: &Value, second: &Value| {
        let fields = json!([{ "name": "billing", "type": first }, { "name": "shipping", "type": second }]);
        parse(Format::Avro, &json!({ "type": "record", "name": "shop.Order", "fields": fields }).to_string()).text()
    };
    let usual = order(&address, &json!("Address"));
    assert_eq!(order(&json!("Address"), &address), usual);
    assert_eq!(order(&json!("shop.Address"), &address), usual);
    assert_eq!(order(&address, &address), usual);
}

#[test]
fn protobuf_schemas_of_stock_clients_round_trip() {
    for (text, value) in [
        (
            r#"syntax = "proto3"; message V { int32 c = 1 [(confluent.field_meta) = { params: [{ key: "k", value: "v" }] }]; }"#,
            r#"{"c":1}"#,
        ),
        (r#"syntax = "proto2"; message A { optional int32 user_id = 1; optional int32 userId = 2; }"#, r#"{"user_id":1,"userId":2}"#),
    ] {
        let schema = parse(Format::Protobuf, text);
        assert_eq!(schema.decode_json(&schema.encode_json(value, &[]).unwrap(), &[]).unwrap(), value);
        let lines: Vec<_> =
            schema.serialized().unwrap().into_bytes().chunks(76).map(|line| String::from_utf8(line.to_vec()).unwrap()).collect();
        assert_eq!(parse(Format::Protobuf, &lines.join("\r\n")).incompatibilities(&schema, Policy::Strict), []);
    }
}

/// Confluent 8.3.1 gave these GUIDs.
#[test]
fn guids_with_metadata_are_confluents() {
    let text = r#"{"type":"record","name":"Customer","fields":[{"name":"email","type":"string"}]}"#;
    for (metadata, guid) in [
        (json!({ "tags": { "Customer.email": ["PII"] } }), "4aaf4206-0f80-28bf-f55c-88df7c63209f"),
        (json!({ "properties": { "owner": "a", "token": "t" }, "sensitive": ["token"] }), "719b17ed-0b09-422f-c291-7404d71c65fd"),
    ] {
        let definition: Definition = serde_json::from_value(json!({ "schema": text, "metadata": metadata })).unwrap();
        assert_eq!(definition.guid().to_string(), guid);
    }
}
