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

#[test]
fn protobuf_options_are_compared_by_value() {
    let rules = r#"syntax = "proto2"; package v; import "google/protobuf/descriptor.proto";
        message Text { optional uint64 min = 1; optional uint64 max = 2; repeated string in = 3; }
        message Rules { optional Text text = 1; optional double above = 2; repeated Text each = 3; }
        extend google.protobuf.FieldOptions { optional Rules rules = 1071; optional float weight = 1072; }"#;
    let forms = |options: &str| {
        let fields = format!("string e = 2 [{options}]; map<string, N> m = 1; optional int32 o = 3; message N {{}}");
        let text = format!(r#"syntax = "proto3"; import "v.proto"; message A {{ {fields} }}"#);
        let schema = with(Format::Protobuf, &text, "v.proto", rules);
        let descriptor = with(Format::Protobuf, &schema.serialized().unwrap(), "v.proto", rules);
        [schema.comparable_texts(), descriptor.comparable_texts()]
    };
    let groups: [&[&str]; 8] = [
        &["(v.rules).text.min = 1", "(v.rules).text = {min: 1}", "(.v.rules) = {text {min: 0x1}}"],
        &["(v.rules).text.min = 2"],
        &["(v.rules).text.max = 9, (v.rules).text.min = 1", "(v.rules).text = {min: 1, max: 9}", "(v.rules) = {text: {max: 9 min: 1}}"],
        &["(v.rules) = {above: 0}", "(v.rules).above = 0.0"],
        &["(v.rules).text = {in: ['a', 'b']}", r#"(v.rules).text = {in: "a" in: "b"}"#],
        &["(v.rules).text = {in: ['b', 'a']}"],
        &["(v.rules) = {each: {min: 1}}", "(v.rules) = {each: [{min: 1}]}"],
        &["(v.weight) = 1, deprecated = true", "deprecated = true, (v.weight) = 1.0"],
    ];
    let mut seen = Vec::new();
    for group in groups {
        let [expected, _] = forms(group[0]);
        for options in group {
            assert_eq!(forms(options), [expected.clone(), expected.clone()], "{options}");
        }
        assert!(!seen.contains(&expected), "{group:?}");
        seen.push(expected);
    }
    let unresolvable = |value: &str| {
        let text = format!(r#"syntax = "proto3"; import "v.proto"; message A {{ string e = 1 [(v.absent) = {value}]; }}"#);
        Schema::parse_stored(Format::Protobuf, &text, &[Source { name: "v.proto", text: rules }]).unwrap().comparable_texts()
    };
    assert_ne!(unresolvable("1"), unresolvable("2"));
}
