//! JSON and UTF-16 input of `produce`, and connector files that are almost JSON.

use serde_json::{Value, json};

use super::Broker;

fn records(broker: &Broker, topic: &str) -> Vec<Value> {
    let lines = broker.tool(&format!("consume {topic} -e --output json")).succeeded().stdout;
    let fields = |it: Value| json!({"key": it["key"], "value": it["value"], "headers": it["headers"], "timestamp": it["timestamp"]});
    lines.lines().map(|line| fields(serde_json::from_str(line).unwrap())).collect()
}

#[test]
fn json_output_is_read_back_without_loss() {
    let broker = Broker::start();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000;
    let headers = json!([{"name": "h", "value": null}, {"name": "h", "value": {"base64": "/w=="}}, {"name": "", "value": ""}]);
    let written = [
        json!({"key": {"base64": "//4A"}, "value": "Zoë\r\n\0", "headers": headers, "timestamp": now}),
        json!({"key": "", "value": null, "headers": [], "timestamp": now - 5}),
        json!({"key": null, "value": "{\"base64\": \"AA==\"}", "headers": [], "timestamp": now}),
        json!({"key": null, "value": "\u{1}".repeat(500_000), "headers": [], "timestamp": now}),
    ];
    broker.pipe("produce t --input json", written.iter().map(|it| format!("{it}\r\n\n")).collect::<String>().as_bytes()).succeeded();
    broker.pipe("produce copy --input json", &broker.tool("consume t -e --output json").succeeded().bytes).succeeded();
    assert!(records(&broker, "copy") == written);
}

#[test]
fn json_that_is_not_a_record_is_refused() {
    let broker = Broker::start();
    for (line, problem) in [
        (r#"{"name": "Zoë"}"#, "omit --input json"),
        (r#"{"value": "a", "kee": "k"}"#, "unknown field \"kee\""),
        (r#"{"value": {"base64": 1}}"#, "must be a string"),
        (r#"{"value": {"base64": "?"}}"#, "not valid base64"),
        (r#"{"value": "a", "timestamp": "today"}"#, "must be an integer"),
        (r#"{"value": "a", "headers": [{"key": "h", "name": "i"}]}"#, "a header must be"),
        ("{", "line 1: not valid JSON"),
    ] {
        broker.pipe("produce t --input json", line.as_bytes()).failed(1, problem);
    }
    assert_eq!(broker.end_offset(), 0);
}

#[test]
fn byte_order_marks_select_the_encoding() {
    let broker = Broker::start();
    let utf16: Vec<u8> = "\u{feff}first\r\nsecond\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(broker.pipe("produce t", &utf16).succeeded().stderr.contains("UTF-16"));
    broker.pipe("produce t", "\u{feff}third\n".as_bytes()).succeeded();
    broker.pipe("produce t --input raw", b"\xff\xfe\n").succeeded();
    assert_eq!(broker.tool("consume t -e").succeeded().bytes, b"first\nsecond\nthird\n\xff\xfe\n");
}

#[test]
#[cfg(feature = "files")]
fn text_before_a_connectors_json_is_named() {
    use super::{MILENA, command, run};

    let broker = Broker::start();
    let worker = "offset.storage.file.filename=offsets\nlisteners=http://127.0.0.1:0\n\
        key.converter=org.apache.kafka.connect.storage.StringConverter\nvalue.converter=org.apache.kafka.connect.storage.StringConverter";
    broker.write("worker.properties", format!("bootstrap.servers={}\n{worker}", broker.address));
    let connector = r#"{"name": "in", "config": {"connector.class": "FileStreamSource", "file": "in.txt", "topic": "lines"}}"#;
    for (before, problem) in [("// reads the orders", "line 1 is a comment"), ("\n```json", "line 2 is a Markdown code fence")] {
        broker.write("connector.json", format!("{before}\n{connector}\n"));
        let ended = run(command(MILENA, "connect-standalone worker.properties connector.json").current_dir(&broker.directory), b"");
        ended.failed(1, &format!("invalid JSON: {problem}"));
    }
}

#[test]
fn json_objects_are_sent_with_their_digits_and_order() {
    let broker = Broker::start();
    broker.pipe("produce t --input json", br#"{"key": 7, "value": {"z": 12345678901234567890123.10, "a": [" b "]}}"#).succeeded();
    assert_eq!(broker.tool("consume t -e -f %k=%v").succeeded().stdout, r#"7={"z":12345678901234567890123.10,"a":[" b "]}"#);
}

#[test]
fn each_file_is_one_record() {
    let broker = Broker::start();
    broker.write("binary", b"\xff\xfe\r\n\0\n");
    broker.write("empty", "");
    broker.write("large", vec![b'x'; 2 << 20]);
    broker.write("record.json", "\u{feff}{\r\n  \"value\": {\r\n    \"id\": 1\r\n  }\r\n}\r\n");
    broker.tool("produce t binary absent").failed(1, "absent: No such file");
    broker.tool("produce t large binary").failed(1, "large was not delivered");
    broker.tool("produce t binary -K :").failed(2, "one record");
    broker.tool("produce t empty --input json").failed(1, "empty: it has no JSON object");
    broker.pipe("produce t binary empty - -k k", b"a\nb").succeeded();
    broker.tool("produce record.json -t t --input json").succeeded();
    assert_eq!(broker.tool("consume t -e -f %k=%v|").succeeded().bytes, b"k=\xff\xfe\r\n\0\n|k=|k=a\nb|={\"id\":1}|");
}

#[test]
fn a_json_file_has_any_number_of_objects() {
    let broker = Broker::start();
    let lines = String::from_iter((0..3000).map(|number| format!("{number}\n")));
    broker.pipe("produce t", lines.as_bytes()).succeeded();
    let export = broker.tool("consume t -e --output json").succeeded().stdout;
    broker.write("lines.json", &export);
    broker.write("indented.json", export.replace(',', ",\r\n  ").trim());
    // Both files are larger than the limit of one record.
    broker.tool("produce copy lines.json indented.json --input json -p 0 -X max.request.size=20000").succeeded();
    assert_eq!(broker.tool("consume copy -e").succeeded().stdout, lines.repeat(2));
    broker.write("cut.json", r#"{"value": 1} {"value": 2} {"value":"#);
    broker.tool("produce t lines.json cut.json --input json").failed(1, "object 3 of cut.json: not valid JSON");
    assert_eq!(broker.end_offset(), 6002);
    broker.write("endless.json", "[\n".repeat(100_000));
    broker.tool("produce t endless.json --input json -X max.request.size=20000").failed(1, "larger than max.request.size");
}
