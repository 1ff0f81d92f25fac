//! Invalid, huge, deep and cyclic schemas and payloads, and seeded mutations of valid ones.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_schema::{ErrorKind, Format, MAX_SCHEMA_BYTES, Policy, Schema, cost};

use crate::golden::{lines, parse};
use crate::payloads::{AVRO, AVRO_VALUE, PROTOBUF};

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    [&open.repeat(depth), inner, &close.repeat(depth)].concat()
}

fn definitions(count: usize, body: impl Fn(String) -> String) -> String {
    let all: Vec<String> =
        (0..count).map(|at| format!(r#""d{at}":{}"#, body(format!(r##"{{"$ref":"#/definitions/d{}"}}"##, at + 1)))).collect();
    format!(r##"{{"$ref":"#/definitions/d0","definitions":{{{},"d{count}":{{}}}}}}"##, all.join(","))
}

/// Each record uses the next one before its definition.
fn forward_chain(count: usize) -> String {
    let record = |at: usize| format!(r#"{{"type":"record","name":"R{at}","fields":[{{"name":"a","type":"R{}"}}]}}"#, (at + 1) % count);
    format!("[{}]", (0..count).map(record).collect::<Vec<_>>().join(","))
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    let field = |field: &str| format!(r#"{{"type":"record","name":"R","fields":[{field}]}}"#);
    for (format, text, reason) in [
        (Format::Avro, nested("[", "", "]", 100_000), "128 levels"),
        (Format::Avro, field(r#"{"name":"a","type":"int","default":"x"}"#), "invalid default"),
        (Format::Avro, field(r#"{"name":"a","type":"R","default":{}}"#), "too deeply nested"),
        (Format::Avro, field(r#"{"name":"a-b","type":"int"}"#), "not a valid name"),
        (Format::Avro, field(r#"{"name":"a","type":"Missing"}"#), "field a: unknown type"),
        (
            Format::Avro,
            format!("[{}]", [1, 2].map(|size| format!(r#"{{"type":"fixed","name":"F","size":{size}}}"#)).join(",")),
            "different",
        ),
        (Format::Avro, forward_chain(2000), "levels deep"),
        (Format::Json, r#"{"pattern":"("}"#.to_owned(), "pattern"),
        (Format::Avro, r#"["int","int"]"#.to_owned(), "twice"),
        (Format::Avro, "{\n\"type\": }".to_owned(), "line 2 column 9"),
        (Format::Protobuf, nested("message M {", "", "}", 50_000), "recursion limit"),
        (Format::Protobuf, format!("option (a) = {};", nested("{a:", "1", "}", 50_000)), "levels deep"),
        (Format::Protobuf, "message M { optional int32 a = 1; optional int32 b = 1; }".to_owned(), "already used"),
        (Format::Protobuf, "import \"/etc/passwd\";".to_owned(), "must be relative"),
        (Format::Protobuf, "import \"default\";".to_owned(), "not built in"),
        (Format::Protobuf, "edition = \"2023\";".to_owned(), "editions"),
        (Format::Json, r##"{"$ref":"#"}"##.to_owned(), "cycle"),
        (Format::Json, r#"{"$ref":"file:///etc/passwd"}"#.to_owned(), "never fetched"),
        (Format::Json, r#"{"type":"text"}"#.to_owned(), "#/type"),
        (Format::Json, definitions(5000, |next| next), "chain"),
        (Format::Json, definitions(15, |next| format!(r#"{{"allOf":[{next},{next},{next}]}}"#)), "subschemas"),
    ] {
        let error = Schema::parse(format, &text, &[]).unwrap_err();
        assert!(error.kind() == ErrorKind::Schema && error.to_string().contains(reason), "{reason}: {error}");
    }
    assert_eq!(Schema::parse(Format::Avro, &" ".repeat(MAX_SCHEMA_BYTES + 1), &[]).unwrap_err().kind(), ErrorKind::TooLarge);
}

#[test]
fn a_ref_does_not_reach_the_network() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}/schema.json", listener.local_addr().unwrap());
    assert!(Schema::parse(Format::Json, &format!(r#"{{"$ref":"{url}"}}"#), &[]).is_err());
    parse(Format::Json, &format!(r#"{{"$schema":"{url}"}}"#));
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[test]
fn stored_schemas_may_be_invalid() {
    for (format, text) in [
        (Format::Avro, r#"{"type":"record","name":"a-b.R","fields":[{"name":"1","type":"int","default":"x"}]}"#),
        (Format::Protobuf, r#"syntax = "proto3"; import "gone.proto"; message M { int32 a = 1 [(unknown) = 1]; }"#),
        (Format::Json, r#"{"required":true}"#),
    ] {
        assert!(Schema::parse(format, text, &[]).is_err());
        let stored = Schema::parse_stored(format, text, &[]).unwrap();
        assert_eq!(stored.incompatibilities(&stored, Policy::Strict), []);
    }
}

#[test]
fn the_deepest_allowed_schemas_fit_the_stack() {
    let chain = |kind: &str| definitions(2000, |next| format!(r#"{{"type":"{kind}","properties":{{"a":{next}}}}}"#));
    assert_eq!(
        parse(Format::Json, &chain("object"))
            .incompatibilities(&parse(Format::Json, &chain("object").replace("d2000\":{}", "d2000\":false")), Policy::Strict)[0]
            .rule,
        "TOO_COMPLEX"
    );
    let arrays = parse(Format::Json, &nested(r#"{"items":"#, "{}", "}", 126));
    arrays.validate(nested("[", "", "]", 126).as_bytes(), &[]).unwrap();
    let arrays = parse(Format::Avro, &nested(r#"{"type":"array","items":"#, "\"int\"", "}", 127));
    assert_eq!(arrays.incompatibilities(&arrays, Policy::Strict), []);
    let value = nested("[", "1", "]", 127);
    assert_eq!(arrays.decode_json(&arrays.encode_json(&value, &[]).unwrap(), &[]).unwrap(), value);
}

#[test]
fn costly_schemas_are_recognized_before_the_work() {
    let is_too_large = |error: milena_schema::Error| error.kind() == ErrorKind::TooLarge;
    let patterns = |count: usize| {
        let all: Vec<String> = (0..count).map(|at| format!(r#""p{at}":{{"pattern":"^[\\p{{L}} ]{{1,100}}({at})?$"}}"#)).collect();
        parse(Format::Json, &format!(r#"{{"properties":{{{}}}}}"#, all.join(",")))
    };
    assert!(cost::of_validator(&patterns(600)).is_err_and(is_too_large));
    assert!(cost::of_validator(&patterns(2)).is_ok());
    let fields: String = (1..18_999).chain(20_000..40_000).map(|number| format!("int32 f{number}={number};")).collect();
    assert!(cost::of_parsing(Format::Protobuf, &format!("message M {{{fields}}}"), &[]).is_err_and(is_too_large));
    assert!(cost::of_parsing(Format::Json, &definitions(5000, |next| next), &[]).is_err_and(is_too_large));
    let branches: Vec<String> = (0..5000).map(|at| format!(r#"{{"minimum":{}}}"#, 5000 - at)).collect();
    let wide = parse(Format::Json, &format!(r#"{{"items":{{"anyOf":[{}]}}}}"#, branches.join(",")));
    let ones = |count: usize| format!("[{}1]", "1,".repeat(count)).into_bytes();
    assert!(cost::validate(&wide, &ones(100_000), &[]).is_err_and(is_too_large));
    assert_eq!(cost::validate(&wide, &ones(5000), &[]), Ok(()));
}

#[test]
fn a_short_payload_cannot_cause_much_work() {
    let nulls = parse(Format::Avro, r#"{"type":"array","items":"null"}"#);
    assert!(nulls.validate(b"\xfe\xff\xff\xff\xff\xff\xff\x7f\0", &[]).unwrap_err().to_string().contains("too many values"));
    let list = parse(Format::Avro, r#"{"type":"record","name":"L","fields":[{"name":"n","type":["null","L"]}]}"#);
    assert!(list.decode_json(&[2; 100_000], &[]).unwrap_err().to_string().contains("levels deep"));
    let field = |tag: u8, bytes: &[u8]| {
        let mut out = vec![tag];
        prost::encoding::encode_varint(bytes.len() as u64, &mut out);
        [&out, bytes].concat()
    };
    let packed = (0..2000).fold(Vec::new(), |inner, _| field(0x1a, &[field(0x0a, b"x/p.M"), field(0x12, &inner)].concat()));
    assert!(parse(Format::Protobuf, PROTOBUF).decode_json(&packed, &[]).unwrap_err().to_string().contains("levels deep"));
}

fn mutated(bytes: &[u8], random: &mut fastrand::Rng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.usize(1..3) {
        let (at, from) = (random.usize(..bytes.len()), random.usize(..bytes.len()));
        match random.u8(..4) {
            0 => bytes[at] = random.u8(..),
            1 => bytes[at] = bytes[from],
            2 if bytes.len() > 9 => drop(bytes.drain(at..bytes.len().min(at + random.usize(..8)))),
            _ => drop(bytes.splice(at..at, bytes[from..bytes.len().min(from + random.usize(..24))].to_vec())),
        }
    }
    bytes
}

/// `MILENA_TEST_SEED` selects other mutations.
fn random() -> fastrand::Rng {
    fastrand::Rng::with_seed(std::env::var("MILENA_TEST_SEED").map_or(1, |seed| seed.parse().unwrap()))
}

#[test]
fn a_mutated_schema_is_refused_or_has_a_stable_text() {
    let (mut random, mut accepted) = (random(), 0);
    for case in lines(include_str!("../golden/texts.jsonl")) {
        let (format, sent) = (case["type"].as_str().unwrap().parse().unwrap(), case["sent"].as_str().unwrap());
        let original = parse(format, sent);
        for _ in 0..600 {
            let text = match BASE64_STANDARD.decode(sent) {
                Ok(descriptor) => BASE64_STANDARD.encode(mutated(&descriptor, &mut random)),
                Err(_) => String::from_utf8_lossy(&mutated(sent.as_bytes(), &mut random)).into_owned(),
            };
            let Ok(schema) = Schema::parse(format, &text, &[]) else { continue };
            let reparsed = parse(format, &schema.text());
            assert_eq!(reparsed.text(), schema.text(), "{text}");
            assert_eq!(reparsed.incompatibilities(&schema, Policy::Strict), [], "{text}");
            drop((schema.normalized_text(), schema.incompatibilities(&original, Policy::Strict)));
            accepted += 1;
        }
    }
    assert!(accepted > 300);
}

#[test]
fn a_mutated_payload_decodes_if_it_is_valid() {
    let mut random = random();
    for (format, text, value) in
        [(Format::Avro, AVRO, AVRO_VALUE), (Format::Protobuf, PROTOBUF, r#"{"m":{"a":1},"n":[{"s":"xy"}],"z":[1,-300]}"#)]
    {
        let (schema, mut valid) = (parse(format, text), 0);
        let payload = schema.encode_json(value, &[]).unwrap();
        for _ in 0..5000 {
            let payload = mutated(&payload, &mut random);
            let (checked, decoded) = (schema.validate(&payload, &[]), schema.decode_json(&payload, &[]));
            assert!(checked.is_ok() == decoded.is_ok(), "{payload:?}: {checked:?} {decoded:?}");
            valid += usize::from(checked.is_ok());
        }
        assert!(valid > 100);
    }
}

#[test]
fn backtracking_is_bounded_for_each_string_and_payload() {
    let schema = |text: &str| parse(Format::Json, text);
    let strings = |text: &str, count: usize| serde_json::to_vec(&vec![text; count]).unwrap();
    // The first branch tries every way to split the letters, and then the second one matches.
    let slow = schema(r#"{"items": {"pattern": "^(?:(a|a)*\\1b|a+)$"}}"#);
    let long = strings(&"a".repeat(15), 1);
    assert_eq!(slow.validate(&long, &[]), Ok(()));
    assert!(cost::validate(&slow, &long, &[]).is_err_and(|error| error.to_string().contains("backtrack")));
    assert_eq!(cost::validate(&slow, &strings("aa", 1000), &[]), Ok(()));
    assert!(cost::validate(&slow, &strings("aa", 100_000), &[]).is_err_and(|error| error.kind() == ErrorKind::TooLarge));
    let linear = schema(r#"{"items": {"pattern": "^(a|b)*\\d{0,3}.?$"}}"#);
    assert_eq!(cost::validate(&linear, &strings("aa", 100_000), &[]), Ok(()));
    // A match that was given up must not count as a mismatch.
    let negated = schema(r#"{"items": {"not": {"pattern": "^(?:(a|a)*\\1b|a+)$"}}}"#);
    assert!(cost::validate(&negated, &long, &[]).is_err());
}
