//! Payloads, their JSON form and their framing.

use milena_schema::wire::{Framed, SchemaId};
use milena_schema::{Format, Guid};

use crate::golden::parse;

pub(crate) const AVRO: &str = r#"{"type":"record","name":"R","fields":[
    {"name":"id","type":"long"},
    {"name":"note","type":["null","string"],"default":null},
    {"name":"either","type":["null","int","long"],"default":null},
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":6,"scale":2},"default":"\u0000"},
    {"name":"tags","type":{"type":"map","values":{"type":"array","items":{"type":"enum","name":"E","symbols":["A","B"]}}},"default":{}},
    {"name":"ratio","type":"float","default":0},
    {"name":"next","type":["null","R"],"default":null}]}"#;
pub(crate) const AVRO_VALUE: &str =
    r#"{"id":-1,"note":"é","either":{"long":2},"price":"-0.05","tags":{"k":["B"]},"ratio":"NaN","next":null}"#;
pub(crate) const PROTOBUF: &str = r#"syntax = "proto3"; package p; import "google/protobuf/any.proto";
    message M { map<string, int32> m = 1; message N { string s = 1; } repeated N n = 2; google.protobuf.Any any = 3; repeated sint64 z = 4; }"#;

#[test]
fn avro_has_the_specified_bytes_and_round_trips() {
    let schema = parse(Format::Avro, AVRO);
    let payload = schema.encode_json(AVRO_VALUE, &[]).unwrap();
    assert_eq!(payload, b"\x01\x02\x04\xc3\xa9\x04\x04\x02\xfb\x02\x02k\x02\x02\x00\x00\x00\x00\xc0\x7f\x00");
    assert_eq!(schema.decode_json(&payload, &[]).unwrap(), AVRO_VALUE);
    assert_eq!(schema.encode_json(r#"{"id":1,"note":{"string":"a"}}"#, &[]), schema.encode_json(r#"{"id":1,"note":"a"}"#, &[]));
    assert_eq!(parse(Format::Avro, "\"bytes\"").encode_json("\"ab\"", &[]).unwrap(), b"ab");
}

#[test]
fn a_value_that_would_lose_data_is_refused_with_its_field() {
    let schema = parse(Format::Avro, AVRO);
    for (value, start) in [
        ("{}", "field id: it is missing"),
        (r#"{"id":1.5}"#, "field id: expected long, found 1.5"),
        (r#"{"id":9223372036854775808}"#, "field id: expected long"),
        (r#"{"id":1,"typo":1}"#, "field typo: the schema has no such field"),
        (r#"{"id":1,"price":1.234}"#, "field price: expected a decimal"),
        (r#"{"id":1,"price":"1e999999999"}"#, "field price: expected a decimal"),
        (r#"{"id":1,"ratio":1e300}"#, "field ratio: expected float"),
        (r#"{"id":1,"next":{"id":2,"tags":{"k":["C"]}}}"#, "field next.tags.k.0: expected a symbol of E"),
    ] {
        let error = schema.encode_json(value, &[]).unwrap_err().to_string();
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn an_invalid_payload_is_refused_with_its_field() {
    let json = r#"{"properties":{"a":{"items":{"type":"integer"}}},"required":["a"]}"#;
    for (format, schema, payload, start) in [
        (Format::Avro, AVRO, &b"\x01\x02\x02\xff"[..], "field note: the string is not UTF-8"),
        (Format::Avro, AVRO, b"\x01\x08", "field note: there is no union branch 4"),
        (Format::Avro, "\"int\"", b"\x01\x01", "the payload has 1 bytes more"),
        (Format::Protobuf, PROTOBUF, b"\x12\x03\x0a\x01\xff", "field n.s: the string is not UTF-8"),
        (Format::Protobuf, PROTOBUF, b"\x10\x01", "field n: expected p.M.N"),
        (Format::Protobuf, "message M { required int32 a = 1; }", b"", "field a: it is required"),
        (Format::Json, json, br#"{"a":[1,"secret"]}"#, "field a.1: value is not of type"),
        (Format::Json, json, br#"{"a":["x"],"a":[1]}"#, "invalid JSON: an object has the same member name twice"),
    ] {
        let error = parse(format, schema).validate(payload, &[]).unwrap_err().to_string();
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn message_indexes_skip_generated_map_entries() {
    let schema = parse(Format::Protobuf, PROTOBUF);
    assert_eq!(schema.message_indexes("M.N").unwrap(), [0, 0]);
    assert_eq!(schema.record_name(&[0, 0]).unwrap(), "p.M.N");
    assert_eq!(schema.decode_json(b"\x0a\x01x", &[0, 0]).unwrap(), r#"{"s":"x"}"#);
    assert!(schema.validate(b"", &[1]).is_err());
}

#[test]
fn ids_are_framed_as_confluents_serializers_do() {
    let written = |id: SchemaId, indexes: &[usize]| {
        let mut out = Vec::new();
        id.write(Format::Protobuf, indexes, &mut out);
        out
    };
    assert_eq!(written(SchemaId::Id(258), &[0]), [0, 0, 0, 1, 2, 0]);
    assert_eq!(written(SchemaId::Id(1), &[1, 0]), [0, 0, 0, 0, 1, 4, 2, 0]);
    let header = written(SchemaId::Guid(Guid([7; 16])), &[1, 0]);
    let framed = Framed::read(b"\0bare", Some(&header)).unwrap();
    assert_eq!((framed.id, framed.split(Format::Protobuf).unwrap()), (SchemaId::Guid(Guid([7; 16])), (vec![1, 0], &b"\0bare"[..])));
    assert!(Framed::read(b"\0\0\0\0", None).is_err() && Framed::read(b"text!", None).is_err());
    assert!(Framed::read(b"\0\0\0\0\x01\xfe\xff\xff\x7f", None).unwrap().split(Format::Protobuf).is_err());
}

#[test]
fn forms_that_number_their_messages_differently_stay_different() {
    let entry = "message MEntry { option map_entry = true; string key = 1; int32 value = 2; }";
    let file =
        |field: &str| parse(Format::Protobuf, &format!("syntax = \"proto3\"; message M {{ {field} message A {{}} message B {{}} }}"));
    let (text, descriptor) = (file("map<string, int32> m = 1;"), file(&format!("repeated MEntry m = 1; {entry}")));
    assert_ne!(text.resolved_text(), descriptor.resolved_text());
    let second_nested = |schema: &milena_schema::Schema| parse(Format::Protobuf, &schema.normalized_text()).record_name(&[0, 1]).unwrap();
    assert_eq!(second_nested(&text), "M.B");
    // Java's serializer sends this text, and skips the entry when it normalizes. Python's sends a descriptor, and counts it.
    assert_eq!(descriptor.normalized_text(), text.normalized_text());
    assert_eq!(second_nested(&parse(Format::Protobuf, &descriptor.serialized().unwrap())), "M.A");
    assert_eq!(descriptor.record_name(&[0, 0]).unwrap(), "M.A", "an index that leads to an entry is read without the entries");
    assert_eq!((descriptor.text_without_map_entries(), text.text_without_map_entries()), (Some(text.normalized_text()), None));
    assert_ne!(descriptor.comparable_texts().0, text.comparable_texts().0);
}

#[test]
fn an_any_of_an_unknown_type_is_printed_with_its_bytes() {
    let field = |tag: u8, bytes: &[u8]| [&[tag, u8::try_from(bytes.len()).unwrap()], bytes].concat();
    let any = |url: &str, bytes: &[u8]| field(0x1a, &[field(0x0a, url.as_bytes()), field(0x12, bytes)].concat());
    let decoded = parse(Format::Protobuf, PROTOBUF).decode_json(&any("x/p.M", &any("x/shop.Paid", b"\x08\x01")), &[]).unwrap();
    let decoded: serde_json::Value = serde_json::from_str(&decoded).unwrap();
    assert_eq!(decoded["any"]["any"], serde_json::json!({ "@type": "x/shop.Paid", "value": "CAE=" }));
}

#[test]
fn an_any_of_an_unknown_type_is_read_as_it_is_printed_wherever_it_is() {
    let text = r#"syntax = "proto3"; package p; import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
        message M { google.protobuf.Any one = 1; repeated google.protobuf.Any many = 2; map<string, google.protobuf.Any> named = 3;
        map<string, string> labels = 4; google.protobuf.Struct free = 5; }"#;
    let schema = parse(Format::Protobuf, text);
    let message = |one: &serde_json::Value| {
        let lookalike = serde_json::json!({ "@type": "x/shop.Paid", "value": "CAE=" });
        serde_json::json!({ "one": one, "many": [one, one], "named": { "k": one }, "labels": lookalike, "free": lookalike })
    };
    let unknown = serde_json::json!({ "@type": "x/shop.Paid", "value": "CAE=" });
    let mut in_known = message(&unknown);
    in_known["@type"] = "x/p.M".into();
    let in_any = serde_json::json!({ "@type": "x/google.protobuf.Any", "value": unknown });
    let empty = serde_json::json!({ "@type": "x/shop.Empty", "value": "" });
    let wrapper = serde_json::json!({ "@type": "x/google.protobuf.StringValue", "value": "CAE=" });
    for any in [unknown, in_known, in_any, empty, wrapper] {
        let sent = message(&any);
        let payload = schema.encode_json(&sent.to_string(), &[]).unwrap();
        assert!(!String::from_utf8_lossy(&payload).contains("unknown type"), "{any}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&schema.decode_json(&payload, &[]).unwrap()).unwrap(), sent);
    }
    let error = schema.encode_json(r#"{"one": {"@type": "x/shop.Paid", "cents": 1}}"#, &[]).unwrap_err();
    assert!(error.to_string().contains("does not import"), "{error}");
}

#[test]
fn dates_and_times_are_read_and_shown_as_text() {
    for (base, logical, number, text) in [
        ("int", "date", -1, "1969-12-31"),
        ("int", "time-millis", 86_399_999, "23:59:59.999"),
        ("long", "time-micros", 1, "00:00:00.000001"),
        ("long", "timestamp-millis", -1, "1969-12-31T23:59:59.999Z"),
        ("long", "timestamp-micros", 1_700_000_000_000_000, "2023-11-14T22:13:20Z"),
        ("long", "timestamp-nanos", i64::MAX, "2262-04-11T23:47:16.854775807Z"),
        ("long", "local-timestamp-millis", 1000, "1970-01-01T00:00:01"),
    ] {
        let schema = parse(Format::Avro, &format!(r#"{{"type":"{base}","logicalType":"{logical}"}}"#));
        let payload = schema.encode_json(&format!("{text:?}"), &[]).unwrap();
        assert_eq!(schema.decode_json(&payload, &[]).unwrap(), number.to_string());
        assert_eq!(schema.decode_readable_json(&payload, &[]).unwrap(), format!("{text:?}"));
    }
    let millis = r#"{"type":"long","logicalType":"timestamp-millis"}"#;
    let schema = parse(Format::Avro, millis);
    assert_eq!(schema.encode_json(r#""1970-01-01T02:00:00+02:00""#, &[]).unwrap(), [0]);
    for inexact in ["1970-01-01T00:00:00.0001Z", "1970-01-01T00:00:00", "2016-12-31T23:59:60Z", "1970-01-01T00:00:00.0000000001Z"] {
        assert!(schema.encode_json(&format!("{inexact:?}"), &[]).is_err(), "{inexact}");
    }
    let beyond = schema.encode_json(&i64::MAX.to_string(), &[]).unwrap();
    assert_eq!(schema.decode_readable_json(&beyond, &[]).unwrap(), i64::MAX.to_string());
    let either = parse(Format::Avro, &format!(r#"[{millis},"string"]"#));
    assert_eq!(either.encode_json(r#""1970-01-01T00:00:00Z""#, &[]).unwrap()[0], 2, "a string branch comes first");
}

#[test]
fn a_bare_number_takes_the_branch_that_holds_it_exactly() {
    let schema = parse(Format::Avro, r#"["float","double","long"]"#);
    for (number, decoded) in [("9007199254740993", r#"{"long":9007199254740993}"#), ("0.1234567890123", r#"{"double":0.1234567890123}"#)] {
        assert_eq!(schema.decode_json(&schema.encode_json(number, &[]).unwrap(), &[]).unwrap(), decoded);
    }
}

#[test]
fn protobuf_keeps_integers_and_the_sign_of_zero() {
    let schema = parse(
        Format::Protobuf,
        r#"syntax = "proto3"; import "google/protobuf/wrappers.proto";
        message M { int64 i = 1; double d = 2; repeated M list = 3; map<string, float> map = 4; google.protobuf.UInt64Value u = 5;
            google.protobuf.DoubleValue w = 6; M next = 7; }"#,
    );
    let encode = |json| schema.encode_json(json, &[]);
    assert_eq!(
        encode(r#"{"i":9007199254740993.0,"u":1.8446744073709551615e19}"#),
        encode(r#"{"i":9007199254740993,"u":"18446744073709551615"}"#)
    );
    let zero = b"\x11\0\0\0\0\0\0\0\x80";
    assert_eq!(encode(r#"{"d":-0.0}"#).unwrap(), zero);
    assert_eq!(encode(r#"{"i":1,"list":[{},{"next":{"d":-0.0}}]}"#).unwrap(), [b"\x08\x01\x1a\0\x1a\x0b\x3a\x09", &zero[..]].concat());
    assert_eq!(encode(r#"{"map":{"k":-0.0}}"#).unwrap(), b"\x22\x08\x0a\x01k\x15\0\0\0\x80");
    assert_eq!(encode(r#"{"d":0.0}"#).unwrap(), b"");
    assert!(schema.decode_json(zero, &[]).unwrap().contains(r#""d":-0.0"#));
    for (json, start) in [
        (r#"{"i":9007199254740993.5}"#, "field i: expected int64"),
        (r#"{"next":{"i":-9223372036854775809}}"#, "field next.i: expected int64"),
        (r#"{"u":18446744073709551616}"#, "field u: expected uint64"),
        (r#"{"w":-0.0}"#, "field w: -0.0 cannot be written"),
    ] {
        let error = encode(json).unwrap_err().to_string();
        assert!(error.starts_with(start), "{error}");
    }
}
