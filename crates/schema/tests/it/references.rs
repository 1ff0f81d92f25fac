//! Schemas that refer to others.

use milena_schema::{Format, Policy, Schema, Source};

use crate::golden::parse;

fn with(format: Format, text: &str, name: &str, referenced: &str) -> Schema {
    Schema::parse(format, text, &[Source { name, text: referenced }]).unwrap()
}

#[test]
fn referenced_schemas_are_used_and_compared() {
    let avro = r#"{"type":"record","name":"O","fields":[{"name":"x","type":"n.R"}]}"#;
    let protobuf = r#"syntax = "proto3"; import "r.proto"; message O { R x = 1; }"#;
    let json = r#"{"$id":"https://example.com/o.json","properties":{"x":{"$ref":"r.json#/definitions/r"}}}"#;
    for (format, outer, name, inner, types) in [
        (Format::Avro, avro, "n.R", r#"{"type":"record","name":"n.R","fields":[{"name":"a","type":"T"}]}"#, ["int", "string"]),
        (Format::Protobuf, protobuf, "r.proto", r#"syntax = "proto3"; message R { T a = 1; }"#, ["int32", "string"]),
        (Format::Json, json, "r.json", r#"{"definitions":{"r":{"properties":{"a":{"type":"T"}}}}}"#, ["integer", "string"]),
    ] {
        assert!(Schema::parse(format, outer, &[]).is_err(), "{outer}");
        let [number, text] = types.map(|kind| with(format, outer, name, &inner.replace('T', kind)));
        let value = r#"{"x":{"a":5}}"#;
        assert_eq!(number.decode_json(&number.encode_json(value, &[]).unwrap(), &[]).unwrap(), value);
        assert!(text.encode_json(value, &[]).is_err());
        assert_eq!(number.incompatibilities(&number, Policy::Strict), []);
        assert!(text.incompatibilities(&number, Policy::Strict)[0].path.ends_with('a'));
    }
}

#[test]
fn inline_avro_resolves_like_the_form_with_references() {
    let inner = r#"{"type":"enum","name":"E","symbols":["A"]}"#;
    let outer = |kind: &str| format!(r#"{{"type":"record","name":"O","fields":[{{"name":"x","type":{kind}}}]}}"#);
    let referring = with(Format::Avro, &outer("\"E\""), "E", inner);
    assert_eq!(referring.text(), outer("\"E\""));
    assert_eq!(referring.resolved_text(), parse(Format::Avro, &outer(inner)).resolved_text());
}

#[test]
fn recursive_json_schemas_are_compared() {
    let tree = |kind: &str| parse(Format::Json, &format!(r##"{{"properties":{{"next":{{"$ref":"#"}},"value":{{"type":"{kind}"}}}}}}"##));
    assert_eq!(tree("number").incompatibilities(&tree("integer"), Policy::Strict), []);
    assert_eq!(tree("integer").incompatibilities(&tree("number"), Policy::Strict)[0].path, "#/properties/value");
}
