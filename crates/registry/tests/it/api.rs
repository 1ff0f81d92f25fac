//! The routes of the REST API.

use std::io::{Read, Write};

use milena_client::ProducerRecord;
use milena_schema::client::SchemaCodec;
use milena_schema::wire::Part;
use milena_schema::{Definition, Format};
use milena_streams::{CodecContext, Headers, TopicCodec};
use serde_json::{Value, json};

use crate::fixture::{Cluster, Node, record};

const NONE: Value = Value::Null;

/// Runs requests in order. An expected object need only be a part of the response, and an expected number above 399 is an error code.
fn script(steps: &[(&str, Value, Value)]) {
    let cluster = Cluster::start(&[]);
    let nodes = [Node::start(&cluster.bootstrap, ""), Node::start(&cluster.bootstrap, "")];
    // The nodes take turns, so each response also shows that the other node's change is visible at once.
    for ((request, body, expected), node) in steps.iter().zip(nodes.iter().cycle()) {
        let response = node.call(request, body.clone());
        match expected {
            Value::Number(code) if code.as_i64() > Some(399) => assert_eq!(response, json!({ "error_code": code }), "{request}"),
            Value::Object(members) => members.iter().for_each(|(name, value)| assert_eq!(&response[name], value, "{request}: {response}")),
            _ => assert_eq!(&response, expected, "{request}"),
        }
    }
}

#[test]
fn confluents_topic_is_taken_over() {
    serves_recorded_topic(include_str!("../golden/takeover.jsonl"), 101);
}

#[test]
fn the_topic_of_a_release_opens_whole() {
    serves_recorded_topic(include_str!("../golden/afcace05.jsonl"), 53);
    serves_recorded_topic(include_str!("../golden/36e70bf1.jsonl"), 53);
}

fn serves_recorded_topic(recording: &str, next_id: i32) {
    let cluster = Cluster::start(&[]);
    cluster.create_topic("_schemas", &[("cleanup.policy", "compact")]);
    let lines: Vec<Value> = recording.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for line in lines.iter().filter(|line| line["key"].is_string()) {
        let record = ProducerRecord::new("_schemas").key(line["key"].as_str().unwrap());
        cluster.produce(line["value"].as_str().into_iter().fold(record, ProducerRecord::value)).unwrap();
    }
    let node = Node::start(&cluster.bootstrap, "");
    for line in lines.iter().filter(|line| line["get"].is_string()) {
        let mut response = node.get(line["get"].as_str().unwrap());
        response.as_object_mut().and_then(|members| members.remove("ts"));
        assert_eq!(response, line["answer"], "{}", line["get"]);
    }
    assert_eq!(node.call("POST /subjects/new/versions", record(&["z"]))["id"], next_id);
}

#[test]
fn versions_follow_the_compatibility_level() {
    script(&[
        ("POST /compatibility/subjects/s/versions/latest", record(&["a"]), json!({ "is_compatible": true })),
        ("POST /subjects/s/versions", record(&["a"]), json!({ "id": 1, "version": 1 })),
        ("POST /subjects/m%2Ft/versions", record(&["a"]), json!({ "id": 1 })),
        ("POST /subjects/s/versions", record(&["a", "b"]), json!(40901)),
        ("POST /subjects/s/versions", record(&["a", "b?"]), json!({ "id": 2, "version": 2 })),
        ("POST /subjects/s/versions", record(&["a"]), json!({ "id": 1, "version": 1 })),
        ("POST /compatibility/subjects/s/versions?verbose=True", record(&["a", "b"]), json!({ "is_compatible": true, "messages": [] })),
        ("PUT /config", json!({ "compatibility": "backward_transitive" }), json!({ "compatibility": "BACKWARD_TRANSITIVE" })),
        ("PUT /config/s", json!({ "normalize": true, "unknown": 1 }), json!({ "normalize": true })),
        ("GET /config/s", NONE, json!({ "compatibilityLevel": "BACKWARD_TRANSITIVE" })),
        ("POST /subjects/s/versions", record(&["a", "b"]), json!(40901)),
        ("POST /compatibility/subjects/s/versions/2", record(&["a", "b"]), json!({ "is_compatible": true })),
        ("PUT /config/s", json!({ "compatibility": "FORWARD" }), json!({})),
        ("POST /subjects/s/versions", record(&["b"]), json!(40901)),
        ("POST /subjects/s/versions", json!({ "schemaType": "JSON", "schema": "{}" }), json!(40901)),
        ("PUT /config/s", json!({ "compatibility": "SOME" }), json!(42203)),
        ("PUT /config/s", json!({ "validateFields": true }), json!(42203)),
        ("GET /config/other", NONE, json!(40408)),
        ("DELETE /config/s", NONE, json!({ "compatibilityLevel": "FORWARD" })),
        ("POST /subjects/s", record(&["a", "b?"]), json!({ "subject": "s", "version": 2 })),
        ("POST /subjects/s", record(&["x"]), json!(40403)),
        ("POST /subjects/none", record(&["x"]), json!(40401)),
        ("GET /subjects/s/versions/3", NONE, json!(40402)),
        ("GET /subjects/s/versions/0", NONE, json!(42202)),
        ("GET /subjects?offset=1&limit=-1", NONE, json!(["s"])),
        ("GET /schemas/ids/1/subjects", NONE, json!(["m/t", "s"])),
        ("PUT /config/nickname", json!({ "alias": "s" }), json!({ "alias": "s" })),
        ("GET /subjects/nickname/versions/-1", NONE, json!({ "id": 2 })),
        ("GET /associations/resources/-/t", NONE, json!([])),
        ("GET /nothing", NONE, json!(404)),
        ("DELETE /subjects", NONE, json!(405)),
    ]);
}

#[test]
fn deletion_respects_references_and_never_frees_an_id() {
    let outer = json!({ "schema": "[\"null\",\"R\"]", "references": [{ "name": "R", "subject": "r", "version": -1 }] });
    let inline = json!({ "schema": format!("[\"null\",{}]", record(&["a"])["schema"].as_str().unwrap()) });
    script(&[
        ("POST /subjects/o/versions", outer.clone(), json!(42201)),
        ("POST /subjects/r/versions", record(&["a"]), json!({ "id": 1 })),
        ("POST /subjects/o/versions", outer.clone(), json!({ "id": 2, "references": [{ "name": "R", "subject": "r", "version": 1 }] })),
        ("POST /subjects/o", inline, json!({ "id": 2 })),
        ("DELETE /subjects/r", NONE, json!(42206)),
        ("DELETE /subjects/o?permanent=true", NONE, json!(40405)),
        ("DELETE /subjects/o/versions/1?permanent=true", NONE, json!(40407)),
        ("DELETE /subjects/o", NONE, json!([1])),
        ("DELETE /subjects/o", NONE, json!(40404)),
        ("DELETE /subjects/o/versions/1", NONE, json!(40406)),
        ("GET /subjects?deletedOnly=true", NONE, json!(["o"])),
        ("GET /schemas/ids/2", NONE, json!({ "deleted": true })),
        ("POST /subjects/o/versions", outer.clone(), json!({ "id": 2, "version": 2 })),
        ("DELETE /subjects/o/versions/latest", NONE, json!(2)),
        ("DELETE /subjects/r", NONE, json!([1])),
        ("DELETE /subjects/r?permanent=true", NONE, json!(42206)),
        ("PUT /config/o", json!({ "compatibility": "NONE" }), json!({})),
        ("DELETE /subjects/o?permanent=true", NONE, json!([1, 2])),
        ("GET /config/o", NONE, json!(40408)),
        ("GET /schemas/ids/2", NONE, json!(40403)),
        ("POST /subjects/o/versions", record(&["b"]), json!({ "id": 3, "version": 1 })),
    ]);
}

#[test]
fn modes_and_contexts_guard_ids() {
    let import = |text: &str, id: i32, version: i32| json!({ "schema": text, "id": id, "version": version });
    script(&[
        ("POST /subjects/s/versions", import("\"int\"", 5, 1), json!(42205)),
        ("POST /subjects/s/versions", json!({ "schema": "\"int\"", "metadata": { "properties": { "k": "v" } } }), json!({ "id": 1 })),
        ("POST /subjects/s/versions", json!({ "schema": "\"long\"" }), json!({ "metadata": { "properties": { "k": "v" } } })),
        ("GET /subjects/s/metadata?key=k&value=v", NONE, json!({ "version": 2 })),
        ("PUT /mode", json!({ "mode": "READONLY" }), json!({ "mode": "READONLY" })),
        ("POST /subjects/s/versions", json!({ "schema": "\"long\"" }), json!({ "id": 2 })),
        ("POST /subjects/s/versions", json!({ "schema": "\"double\"" }), json!(42205)),
        ("DELETE /subjects/s", NONE, json!(42205)),
        ("POST /contexts/.eu/subjects/s/versions", json!({ "schema": "\"bytes\"" }), json!({ "id": 1 })),
        ("GET /contexts/.eu/schemas/ids/1", NONE, json!({ "subject": ":.eu:s", "schema": "\"bytes\"" })),
        ("GET /subjects?subjectPrefix=:.eu:", NONE, json!([":.eu:s"])),
        ("GET /mode/s", NONE, json!(40409)),
        ("PUT /mode", json!({ "mode": "WRITE" }), json!(42204)),
        ("PUT /mode", json!({ "mode": "IMPORT" }), json!(42205)),
        ("PUT /mode?force=true", json!({ "mode": "IMPORT" }), json!({ "mode": "IMPORT" })),
        ("POST /subjects/i/versions", json!({ "schema": "\"null\"" }), json!(42205)),
        ("POST /subjects/i/versions", import("\"null\"", 1, 1), json!(42205)),
        (
            "POST /subjects/i/versions",
            import("{\"type\": \"null\"}", 50, 7),
            json!({ "id": 50, "version": 7, "schema": "{\"type\": \"null\"}" }),
        ),
        ("POST /subjects/i/versions", import("\"float\"", 51, 7), json!(42205)),
        ("DELETE /mode", NONE, json!({ "mode": "IMPORT" })),
        ("POST /subjects/i/versions", json!({ "schema": "\"null\"" }), json!({ "id": 50 })),
        ("POST /subjects/j/versions", json!({ "schema": "\"float\"" }), json!({ "id": 51 })),
    ]);
}

#[test]
fn rules_and_metadata_are_stored_inherited_and_merged() {
    let rule = |name: &str| json!({ "name": name, "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "CEL", "disabled": false });
    let rules = |names: &[&str]| json!({ "domainRules": names.iter().map(|name| rule(name)).collect::<Value>() });
    let with = |fields: &[&str], name: &str, value: Value| json!({ "schema": record(fields)["schema"], name: value });
    let properties = |properties: Value| json!({ "properties": properties });
    let post = "POST /subjects/s/versions";
    script(&[
        (post, record(&["a"]), json!({ "id": 1 })),
        (
            post,
            with(&["a"], "ruleSet", json!({ "domainRules": [{ "name": "r", "type": "CEL" }] })),
            json!({ "id": 2, "ruleSet": rules(&["r"]) }),
        ),
        (post, with(&["a"], "ruleSet", rules(&["r"])), json!({ "id": 2 })),
        ("POST /subjects/s", with(&["a"], "ruleSet", rules(&["other"])), json!(40403)),
        (post, with(&["a"], "ruleSet", json!({})), json!({ "id": 3, "ruleSet": {} })),
        (post, with(&["a"], "ruleSet", json!({})), json!({ "id": 3 })),
        (post, json!({ "ruleSet": rules(&["r"]) }), json!({ "id": 2, "version": 4 })),
        (post, record(&["a", "b?"]), json!({ "version": 5, "ruleSet": rules(&["r"]) })),
        (post, json!({ "metadata": properties(json!({ "major": "1", "confluent:version": "6" })) }), json!({ "ruleSet": rules(&["r"]) })),
        (post, record(&["a", "c?"]), json!({ "metadata": properties(json!({ "major": "1", "confluent:version": "7" })) })),
        ("PUT /config/s", json!({ "compatibilityGroup": "major" }), json!({ "compatibilityGroup": "major" })),
        (post, record(&["z"]), json!(40901)),
        (
            "POST /compatibility/subjects/s/versions/latest",
            with(&["z"], "metadata", properties(json!({ "major": "2" }))),
            json!({ "is_compatible": true }),
        ),
        (post, with(&["z"], "metadata", properties(json!({ "major": "2" }))), json!({ "version": 8 })),
        (
            "PUT /config",
            json!({ "defaultRuleSet": rules(&["d", "r"]), "overrideMetadata": properties(json!({ "owner": "a" })) }),
            json!({}),
        ),
        (
            post,
            record(&["z"]),
            json!({ "version": 9, "ruleSet": rules(&["d", "r"]), "metadata": properties(json!({ "major": "2", "owner": "a" })) }),
        ),
        (post, record(&["z"]), json!({ "version": 9 })),
        (post, with(&["z"], "ruleSet", rules(&["r", "r"])), json!(42201)),
        (post, with(&["z"], "ruleSet", json!({ "domainRule": [rule("r")] })), json!(42201)),
        (post, with(&["z"], "ruleSet", json!({ "migrationRules": [rule("r")] })), json!(42201)),
        ("PUT /config", json!({ "overrideRuleSet": { "domainRules": [1] } }), json!(42203)),
    ]);
}

#[test]
fn an_import_keeps_what_cannot_be_parsed() {
    let broken = json!({ "schemaType": "PROTOBUF", "schema": "edition = \"2023\";", "id": 5, "metadata": {}, "ruleSet": { "future": 1 } });
    let dangling = json!({ "schema": "\"R\"", "id": 6, "references": [{ "name": "R", "subject": "gone", "version": 1 }] });
    let text = json!({ "schemaType": "PROTOBUF", "schema": broken["schema"] });
    script(&[
        ("PUT /mode", json!({ "mode": "IMPORT" }), json!({})),
        ("POST /subjects/s/versions", broken.clone(), broken),
        ("POST /subjects/t/versions", dangling.clone(), dangling),
        ("DELETE /mode", NONE, json!({})),
        ("POST /subjects/s", text.clone(), json!({ "id": 5 })),
        ("POST /subjects/s/versions", text.clone(), json!({ "id": 5 })),
        ("POST /subjects/u/versions", text, json!(42201)),
        ("GET /schemas/ids/5?fetchMaxId=true", NONE, json!({ "maxId": 6 })),
    ]);
}

#[test]
fn what_confluent_accepts_is_registered() {
    let decimal = |members: &str| json!({ "schema": format!(r#"{{"type":"bytes","logicalType":"decimal",{members}}}"#) });
    let referring = |text: &str, name: &str, subject: &str| json!({ "schema": text, "references": [{ "name": name, "subject": subject, "version": 1 }] });
    let legacy = json!({ "schema": r#"{"type":"record","name":"my-app.R","fields":[{"name":"a","type":"string","default":null}]}"# });
    let outer = r#"{"type":"record","name":"O","fields":[{"name":"r","type":"R"}]}"#;
    script(&[
        ("POST /subjects/d/versions", decimal(r#""precision":9,"scale":2"#), json!({ "id": 1 })),
        ("POST /subjects/d", decimal(r#""scale":2,"precision":9"#), json!({ "id": 1 })),
        ("POST /subjects/d/versions", decimal(r#""scale":2,"precision":9"#), json!({ "id": 1 })),
        ("POST /subjects/l/versions", legacy.clone(), json!(42201)),
        ("PUT /config/l", json!({ "validateNewSchemas": false }), json!({ "validateNewSchemas": false })),
        ("POST /subjects/l/versions", legacy, json!({ "id": 2 })),
        ("POST /subjects/:.shared:r/versions", record(&["a"]), json!({ "id": 1 })),
        ("POST /subjects/:.shared:o/versions", referring(outer, "R", "r"), json!({ "id": 2 })),
        ("POST /subjects/top/versions", referring(r#"["O"]"#, "O", ":.shared:o"), json!({ "id": 3 })),
        ("PUT /config", json!({ "maxStoredBytes": 100 }), json!({ "maxStoredBytes": 100 })),
        ("POST /subjects/full/versions", record(&["new"]), json!(42209)),
        ("POST /subjects/full/versions", decimal(r#""precision":9,"scale":2"#), json!({ "id": 1 })),
        ("POST /subjects/full/versions", json!({ "schema": "\"int\"", "other": vec![0; 20_000] }), json!(42209)),
    ]);
}

#[test]
fn bad_requests_get_confluents_codes() {
    let large = format!(r#"{{"type":"int","note":"{}"}}"#, "x".repeat(1_000_000));
    script(&[
        ("POST /subjects/s/versions", json!({}), json!(42201)),
        ("POST /subjects/s/versions", json!([]), json!(400)),
        ("POST /subjects/s/versions", json!({ "schema": "[".repeat(100_000) }), json!(42201)),
        ("POST /subjects/s/versions", json!({ "schema": large }), json!(42209)),
        ("POST /subjects/s/versions", json!({ "schema": "{}", "schemaType": "XML" }), json!(42201)),
        ("POST /subjects/s/versions", json!({ "schema": "\"int\"", "ruleSet": { "domainRules": [{ "type": "ENCRYPT" }] } }), json!(42201)),
        ("POST /subjects/a\nb/versions", record(&["a"]), json!(42208)),
        ("GET /subjects", NONE, json!([])),
        ("POST /subjects/s/versions", json!({ "schema": "\"int\"", "references": null, "ruleSet": {}, "new": 1 }), json!({ "id": 1 })),
    ]);
}

#[test]
fn forms_and_web_pages_cannot_change_anything() {
    let cluster = Cluster::start(&[]);
    let node = Node::start(&cluster.bootstrap, "");
    for (header, status) in [("Content-Type: text/plain", "415"), ("Origin: http://example.com", "403"), ("Accept: */*", "200")] {
        let (mut stream, mut response) = (std::net::TcpStream::connect(&node.url["http://".len()..]).unwrap(), String::new());
        let request = format!("PUT /mode HTTP/1.1\r\nHost: x\r\n{header}\r\nContent-Length: 19\r\n\r\n{{\"mode\":\"READONLY\"}}");
        stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut response)).unwrap();
        assert_eq!(&response[9..12], status, "{response}");
    }
}

#[test]
fn the_codec_round_trips_in_every_format() {
    let cluster = Cluster::start(&[]);
    let node = Node::start(&cluster.bootstrap, "");
    let avro = record(&["a"]);
    for (format, text) in [
        (Format::Avro, avro["schema"].as_str().unwrap()),
        (Format::Protobuf, "syntax = \"proto3\"; message M { int32 a = 1; }"),
        (Format::Json, r#"{"properties":{"a":{"type":"integer"}}}"#),
    ] {
        let (latest, value) = (SchemaCodec::new(node.client.clone()), json!({ "a": 7 }));
        let given = || SchemaCodec::new(node.client.clone()).schema(Definition::new(format, text));
        assert!(latest.encode(format.name(), Part::Value, &value).is_err());
        assert!(given().auto_register(false).encode(format.name(), Part::Value, &value).is_err());
        let bytes = given().encode(format.name(), Part::Value, &value).unwrap();
        assert_eq!(latest.encode(format.name(), Part::Value, &value).unwrap(), bytes);
        assert_eq!(latest.decode::<Value>(&bytes, None).unwrap(), value);
        assert!(latest.encode(format.name(), Part::Value, &json!({ "a": "text" })).is_err());

        let (context, mut headers) = (CodecContext::value(format.name()), Headers::default());
        headers.push("__value_schema_id", Some(&bytes[..if format == Format::Protobuf { 6 } else { 5 }]));
        let bare = &bytes[headers.get("__value_schema_id").unwrap().len()..];
        assert_eq!(TopicCodec::<Value>::decode(&latest, context, &headers, Some(bare)).unwrap(), value);
        assert_eq!(TopicCodec::encode(&latest, context, &mut headers, &value).unwrap(), Some(bytes));
        assert_eq!(headers.get("__value_schema_id"), None);
        assert_eq!(TopicCodec::encode(&latest, context, &mut headers, &NONE).unwrap(), None);
    }
}

#[test]
fn a_stream_skips_bad_records_but_not_those_that_the_registry_keeps_it_from_reading() {
    use milena_streams::{Consumed, ErrorHandler, ErrorKind, Plain, Record, StreamsBuilder, StreamsConfig, TestDriver};

    let cluster = Cluster::start(&[]);
    let node = Node::start(&cluster.bootstrap, "");
    let definition = |fields: &[&str]| Definition::new(Format::Avro, record(fields)["schema"].as_str().unwrap());
    let old = SchemaCodec::new(node.client.clone()).schema(definition(&["a"])).encode("in", Part::Value, &json!({ "a": 7 })).unwrap();
    let url = node.url.clone();
    let pipe = |bytes: &[u8], registers| {
        let codec = || SchemaCodec::new(milena_schema::client::RegistryClient::new(&url).unwrap()).schema(definition(&["a", "b?"]));
        let builder = StreamsBuilder::new();
        let values = builder.stream_from(["in"], Consumed::<(), Value>::new(Plain, codec()));
        values.map_values(|value| value.to_string()).to("texts");
        values.to_with("out", Plain, codec().auto_register(registers));
        let config = StreamsConfig::new("test", "").on_deserialization_error(ErrorHandler::Skip).on_processing_error(ErrorHandler::Skip);
        let mut driver = TestDriver::with_config(&builder.build().unwrap(), config).unwrap();
        driver.pipe("in", Record::new((), bytes.to_vec(), 0)).map_err(|error| error.kind())?;
        Ok(Vec::from_iter(driver.read::<(), String>("texts").unwrap().into_iter().map(|record| record.value)))
    };
    assert_eq!(pipe(&old, false), Err(ErrorKind::Processing));
    assert_eq!(pipe(&old, true), Ok(vec![r#"{"a":7,"b":0}"#.to_owned()]));
    assert_eq!((pipe(&old[..5], true), pipe(&[0, 0, 0, 0, 99, 2], true)), (Ok(Vec::new()), Ok(Vec::new())));
    drop(node);
    assert_eq!(pipe(&old, true), Err(ErrorKind::Unavailable));
}

#[test]
fn an_empty_context_can_be_deleted_and_reuses_no_id() {
    let cluster = Cluster::start(&[]);
    let node = Node::start(&cluster.bootstrap, "");
    node.call("POST /subjects/first/versions", record(&["first"]));
    let guid = node.call("POST /subjects/s/versions", record(&["a"]))["guid"].take();
    node.call("POST /subjects/:.eu:s/versions", record(&["a"]));
    let ids = node.get(&format!("/schemas/guids/{}/ids", guid.as_str().unwrap()));
    assert_eq!(ids, json!([{ "context": ".", "id": 2 }, { "context": ".eu", "id": 1 }]));
    assert_eq!(node.get("/schemas/guids/00000000-0000-0000-0000-000000000000/ids")["error_code"], 40403);

    let delete = |path: &str| node.call(&format!("DELETE {path}"), Value::Null);
    for erase in ["/subjects/:.eu:s", "/subjects/:.eu:s?permanent=true"] {
        assert_eq!(delete("/contexts/.eu")["error_code"], 42211);
        delete(erase);
    }
    assert_eq!(node.get("/contexts"), json!([".", ".eu"]));
    assert_eq!([delete("/contexts/.eu"), delete("/contexts/.unknown")], [Value::Null, Value::Null]);
    assert_eq!(delete("/contexts/:.:")["error_code"], 42205);
    let restarted = Node::start(&cluster.bootstrap, "");
    assert_eq!(restarted.get("/contexts"), json!(["."]));
    assert_eq!(restarted.call("POST /subjects/:.eu:s/versions", record(&["b"]))["id"], 2);
    assert_eq!(restarted.get("/contexts"), json!([".", ".eu"]));
}
