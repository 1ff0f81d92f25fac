//! `consume` with a filter, a choice of fields, and a `.proto` file.

use super::Broker;

#[test]
fn a_filter_counts_matches_and_reports_what_is_not_json() {
    let broker = Broker::start();
    broker.pipe("produce t", b"{\"n\":1}\n{\"n\":\n{\"n\":2}\n{\"n\":0}\n{\"n\":3}\n").succeeded();
    broker.pipe("produce u", b"{\"n\":4}\n").succeeded();
    let all = broker.tool("consume t u t -e --where value.n>1").succeeded();
    assert_eq!(all.stdout.lines().count(), 3);
    assert!(all.stderr.contains("offset 1 of t-0 is not JSON") && all.stderr.contains("6 messages: 3 matched, 1 not JSON"), "{all:?}");
    let next = || broker.tool("consume t -e -g g -n 1 --where value.n>1 --fields offset").succeeded().stdout;
    assert_eq!([next(), next(), next()], ["2\n", "4\n", ""]);
    broker.tool("consume t --where n>1").failed(2, "starts with `key`, `value` or `headers`");
    broker.tool("consume t absent -e").failed(1, "absent does not exist");
}

#[test]
fn fields_stay_in_their_columns() {
    let broker = Broker::start();
    broker.tool("topics alter t -c retention.ms=-1").succeeded();
    broker.pipe("produce t --input json", br#"{"key": "k", "timestamp": 1500, "value": {"a": "x\ty", "n": 1.10}}"#).succeeded();
    let fields = "consume t -e --fields time,key,value.a,value.no,value.n";
    assert_eq!(broker.tool(fields).succeeded().stdout, "1970-01-01T00:00:01.500Z\tk\t\"x\\ty\"\t\t1.10\n");
    let expected = r#"{"time":"1970-01-01T00:00:01.500Z","key":"k","value.a":"x\ty","value.no":null,"value.n":1.10}"#;
    assert_eq!(broker.tool(&format!("{fields} --output json")).succeeded().stdout.trim(), expected);
}

#[test]
#[cfg(feature = "registry")]
fn a_proto_file_decodes_records_with_and_without_a_schema_id() {
    let broker = Broker::start();
    broker
        .write("bill.proto", r#"syntax = "proto3"; import "money.proto"; message Id { int32 id = 1; } message Bill { Money total = 2; }"#);
    let consume = "consume t -e --proto bill.proto";
    broker.tool(consume).failed(1, "cannot find the import money.proto");
    broker.write("money.proto", r#"import "bill.proto";"#);
    broker.tool(consume).failed(1, "cycle");
    broker.write("money.proto", "\u{feff}syntax = \"proto3\";\r\nmessage Money { int64 cents = 1; }");
    broker.tool(consume).failed(2, "--value-message");
    broker.pipe("produce t -K :", b"\x08\x01:\x12\x02\x08\x05\n\x08\x02:\0\0\0\0\x01\x02\x02\x12\x02\x08\x07\n:\x12\x09\n").succeeded();
    let read =
        broker.tool(&format!("{consume} --value-message Bill --key-message Id --where value.total.cents>1 --fields key.id,value.total"));
    assert_eq!(read.stdout, "1\t{\"cents\":5}\n2\t{\"cents\":7}\n");
    assert!(!read.stderr.contains("lacks"), "{}", read.stderr);
    read.failed(1, "cannot format offset 2 of t-0: value");
    broker.write("money.proto", r#"syntax = "proto3"; message Money {}"#);
    let outdated = broker.tool(&format!("{consume} --value-message Bill -n 2")).succeeded();
    assert_eq!(outdated.stderr.matches("has field 1 of Money").count(), 1, "{}", outdated.stderr);
}

#[test]
fn whole_keys_and_values_survive_a_copy() {
    let broker = Broker::start();
    let records = b"\"q\"=\xff\x00\n{\"id\": 1}=null\n17={\"base64\": \"YQ==\"}\n\xfe=\n";
    broker.pipe("produce t -K =", records).succeeded();
    let export = broker.tool("consume t -e --fields key,value --output json").succeeded();
    broker.pipe("produce copy -p 0 --input json", &export.bytes).succeeded();
    assert_eq!(broker.tool("consume copy -e -f %k=%v\\n").succeeded().bytes, records);
}

#[test]
#[cfg(feature = "registry")]
fn plain_protobuf_is_resent_with_its_proto_file() {
    let broker = Broker::start();
    broker.write("bill.proto", r#"syntax = "proto3"; message Id { int32 id = 1; } message Bill { int32 cents = 2; }"#);
    broker.pipe("produce t -K :", b"\x08\x01:\x10\x05").succeeded();
    for keys in ["", " --key-message Id"] {
        let flags = format!("--proto bill.proto --value-message Bill{keys}");
        let export = broker.tool(&format!("consume t -e -n 1 --output json {flags}")).succeeded();
        broker.pipe(&format!("produce t --input json {flags}"), &export.bytes).succeeded();
    }
    broker.tool("produce t --proto bill.proto").failed(2, "--value-message");
    broker.tool("produce t --proto bill.proto --value-schema latest").failed(2, "cannot be used with");
    broker.tool("produce t --value-message Id").failed(2, "--value-schema");
    broker.pipe("produce t --proto bill.proto --value-message Id", br#"{"cents": 5}"#).failed(1, "line 1: value");
    assert_eq!(broker.tool("consume t -e -f %k:%v").succeeded().bytes, b"\x08\x01:\x10\x05".repeat(3));
}
