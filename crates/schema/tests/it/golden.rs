//! The recorded answers of Confluent's registry and of Apache Avro.

use milena_schema::{Definition, Format, Policy, Schema};
use serde_json::Value;

/// Confluent's faults: a text in the new schema, and the correct verdicts for BACKWARD and FORWARD.
const CORRECTED: [(&str, bool, bool); 16] = [
    ("message M { int64 a = 1; }", true, false),
    ("message M { sint64 a = 1; }", true, false),
    ("message M { sfixed32 a = 1; }", false, false),
    ("message M { map<string,int64> a = 1; }", true, false),
    ("message M { repeated int32 a = 1; }", true, false),
    ("message M { repeated string a = 1; }", true, false),
    ("message M { repeated M a = 1; }", true, false),
    (r#""scale":3"#, false, false),
    ("message M { oneof o { string a = 1; } }", false, false),
    (r#"{"type":"object","patternProperties":{"^a":{"type":"integer"}}}"#, false, false),
    ("message M { required string a = 1; }", false, true),
    ("propertyNames", false, true),
    ("contains", false, true),
    (r#""then""#, false, true),
    (r#""exclusiveMaximum":5"#, false, true),
    (r#""multipleOf":0.25"#, true, false),
];

pub(crate) fn lines(text: &str) -> impl Iterator<Item = Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap())
}

pub(crate) fn parse(format: Format, text: &str) -> Schema {
    Schema::parse(format, text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn reads(reader: &Schema, writer: &Schema) -> bool {
    reader.incompatibilities(writer, Policy::Strict).is_empty()
}

#[test]
fn stored_texts_and_guids_are_confluents() {
    for case in lines(include_str!("../golden/texts.jsonl")) {
        let [format, sent, stored, guid, normalized] =
            ["type", "sent", "stored", "guid", "normalized"].map(|name| case[name].as_str().unwrap());
        let format = format.parse().unwrap();
        let schema = parse(format, sent);
        assert_eq!(schema.text(), stored);
        assert_eq!(schema.normalized_text(), normalized);
        assert_eq!(Definition::new(format, stored).guid().to_string(), guid);
        assert_eq!(parse(format, stored).text(), stored);
        assert_eq!(parse(format, normalized).normalized_text(), normalized);
        if let Some(descriptor) = schema.serialized() {
            assert!(reads(&parse(format, &descriptor), &schema));
        }
    }
}

#[test]
fn a_protobuf_text_and_its_descriptor_resolve_alike() {
    let cases: Vec<Value> = lines(include_str!("../golden/texts.jsonl")).collect();
    let [text, descriptor] = [5, 8].map(|index| parse(Format::Protobuf, cases[index]["sent"].as_str().unwrap()));
    assert_eq!(text.resolved_text(), descriptor.resolved_text());
    assert_eq!(parse(Format::Protobuf, &text.serialized().unwrap()).resolved_text(), text.resolved_text());
}

#[test]
fn verdicts_are_confluents_except_for_its_faults() {
    let mut wrong = Vec::new();
    for case in lines(include_str!("../golden/verdicts.jsonl")) {
        let [format, old, new] = ["type", "old", "new"].map(|name| case[name].as_str().unwrap());
        let corrected = CORRECTED.iter().find(|(text, ..)| new.contains(text)).map(|(_, backward, forward)| (*backward, *forward));
        let corrected = corrected.filter(|_| case["backward"] != false || case["forward"] != false);
        let expected = corrected.unwrap_or_else(|| (case["backward"].as_bool().unwrap(), case["forward"].as_bool().unwrap()));
        let [old, new] = [old, new].map(|text| parse(format.parse().unwrap(), text));
        if (reads(&new, &old), reads(&old, &new)) != expected {
            wrong.push(format!(
                "{case}: {:?} {:?}",
                new.incompatibilities(&old, Policy::Strict),
                old.incompatibilities(&new, Policy::Strict)
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn avro_verdicts_are_apache_avros() {
    let mut compatible = 0;
    for case in lines(include_str!("../golden/avro_pairs.jsonl")) {
        let [old, new] = [0, 1].map(|index| parse(Format::Avro, &case[index].to_string()));
        assert_eq!((reads(&new, &old), reads(&old, &new)), (case[2] == true, case[3] == true), "{case}");
        compatible += usize::from(case[2] == true);
    }
    assert!((250..750).contains(&compatible));
}

#[test]
fn a_finding_names_the_path_and_the_rule() {
    let record = |fields: &str| parse(Format::Avro, &format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#));
    let nested = |fields: &str| record(&format!(r#"{{"name":"a","type":["null",{{"type":"record","name":"I","fields":[{fields}]}}]}}"#));
    let findings = nested(r#"{"name":"b","type":"int"}"#).incompatibilities(&nested(""), Policy::Strict);
    let expected = "at R.a.b: the writer has no field b, so the reader's field needs a default (READER_FIELD_MISSING_DEFAULT_VALUE)";
    assert_eq!(findings.iter().map(ToString::to_string).collect::<Vec<_>>(), [expected]);
}

#[test]
fn the_lenient_policy_allows_optional_properties_only() {
    let object = |rest: &str| parse(Format::Json, &format!(r#"{{"type":"object"{rest}}}"#));
    let (open, optional) = (object(""), object(r#","properties":{"a":{"type":"string"}}"#));
    assert_eq!(optional.incompatibilities(&open, Policy::Strict)[0].path, "#/properties/a");
    assert_eq!(optional.incompatibilities(&open, Policy::Lenient), []);
    assert_ne!(object(r#","properties":{"a":{"type":"string"}},"required":["a"]"#).incompatibilities(&open, Policy::Lenient), []);
}

#[test]
fn narrowings_that_confluent_misses_are_refused() {
    let latest = |keywords: &str| format!(r#"{{"$schema":"https://json-schema.org/draft/2020-12/schema",{keywords}}}"#);
    let closed = r#""additionalProperties":false,"properties":{"ab":{"type":"string"}}"#;
    for (old, new) in [
        (latest(closed), latest(&format!(r#"{closed},"patternProperties":{{"^a":{{"type":"integer"}}}}"#))),
        (latest(r#""contains":{"type":"integer"},"minContains":0"#), latest(r#""contains":{"type":"integer"}"#)),
        (latest(r#""contains":{"type":"integer"},"maxContains":1"#), latest(r#""contains":{"type":"number"},"maxContains":1"#)),
        (latest(r#""maximum":9007199254740993"#), latest(r#""maximum":9007199254740992"#)),
        (r#"{"dependentRequired":{"a":["b"]}}"#.to_owned(), latest(r#""dependentRequired":{"a":["b"]}"#)),
    ] {
        assert!(!reads(&parse(Format::Json, &new), &parse(Format::Json, &old)), "{new}");
    }
}

#[test]
fn another_branch_does_not_excuse_a_changed_scale() {
    let decimal = |scale: u8| format!(r#"{{"type":"bytes","logicalType":"decimal","precision":9,"scale":{scale}}}"#);
    let old = parse(Format::Avro, &decimal(2));
    for (scale, expected) in [(2, true), (3, false)] {
        for union in [format!(r#"["null",{},"string"]"#, decimal(scale)), format!(r#"["string",{}]"#, decimal(scale))] {
            assert_eq!(reads(&parse(Format::Avro, &union), &old), expected, "{union}");
        }
    }
}

#[test]
fn a_field_that_may_be_absent_cannot_become_required() {
    let message = |syntax: u8, field: &str| parse(Format::Protobuf, &format!(r#"syntax = "proto{syntax}"; message M {{ {field} }}"#));
    for kind in ["int32", "string"] {
        let (field, required) = (format!("{kind} a = 1;"), message(2, &format!("required {kind} a = 1;")));
        assert!(reads(&required, &required));
        for old in [message(3, &field), message(2, &format!("optional {field}")), message(2, &format!("oneof o {{ {field} }}"))] {
            assert!(!reads(&required, &old), "{}", old.text());
        }
    }
    assert!(!reads(&message(3, "oneof o { int32 a = 1; }"), &message(3, "repeated int32 a = 1;")));
}

#[test]
fn an_avro_change_that_alters_a_value_is_refused() {
    let decimal = |precision: u8| format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":2}}"#);
    let long = |logical: &str| format!(r#"{{"type":"long","logicalType":"{logical}"}}"#);
    let record = |name: &str, fields: &str| format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#);
    let [a, b, aliased] = [r#"{"name":"a","type":"int"}"#, r#"{"name":"b","type":"int"}"#, r#"{"name":"a","aliases":["b"],"type":"int"}"#];
    let plain = |name: &str| format!(r#""{name}""#);
    for (old, new, rule) in [
        (decimal(9), decimal(8), Some("DECIMAL_PRECISION_NARROWED")),
        (decimal(8), decimal(9), None),
        (decimal(9), plain("string"), Some("LOGICAL_TYPE_CHANGED")),
        (plain("string"), decimal(9), Some("LOGICAL_TYPE_CHANGED")),
        (decimal(9), plain("bytes"), None),
        (long("timestamp-millis"), long("local-timestamp-millis"), Some("LOGICAL_TYPE_CHANGED")),
        (plain("long"), long("timestamp-millis"), None),
        (record("x.R", a), format!("[{},{}]", record("y.R", a), record("x.R", b)), Some("READER_FIELD_MISSING_DEFAULT_VALUE")),
        (record("x.R", a), format!("[{},{}]", record("y.R", b), record("x.R", a)), None),
        (record("R", &format!("{a},{b}")), record("R", aliased), Some("AMBIGUOUS_ALIAS")),
        (record("R", b), record("R", aliased), None),
    ] {
        let findings = parse(Format::Avro, &new).incompatibilities(&parse(Format::Avro, &old), Policy::Strict);
        assert_eq!(findings.first().map(|finding| finding.rule), rule, "{old} to {new}");
    }
}

#[test]
fn a_protobuf_change_that_loses_a_value_is_refused() {
    let field = |field: &str| parse(Format::Protobuf, &format!(r#"syntax = "proto3"; enum E {{ A = 0; }} message M {{ {field} a = 1; }}"#));
    let extension = |field: &str| {
        parse(Format::Protobuf, &format!(r#"syntax = "proto2"; message M {{ extensions 1 to 9; }} extend M {{ {field} a = 1; }}"#))
    };
    for (narrow, wide) in [
        (field("int32"), field("int64")),
        (field("uint32"), field("int64")),
        (field("sint32"), field("sint64")),
        (field("bool"), field("E")),
        (field("int32"), field("repeated int32")),
        (field("string"), field("repeated string")),
        (extension("optional int32"), extension("optional int64")),
        (extension("optional string"), extension("repeated string")),
    ] {
        assert!(reads(&wide, &narrow) && !reads(&narrow, &wide), "{}", wide.text());
    }
    assert!(reads(&field("E"), &field("int32")) && reads(&field("int32"), &field("E")));
    assert!(!reads(&field("uint64"), &field("int32")));
}
