//! The converters against a registry and a broker in the test process.

use std::sync::{LazyLock, Mutex};

use milena_config::properties::Properties;
use milena_connect_api::support::{EarlierValue, properties};
use milena_connect_api::{Bytes, Config, Converter, Data, Encoded, ErrorKind, Field, Result, Role, Schema, Struct, Type, Value};
use milena_connect_schema::{Format, OPTIONS, RegistryConverter};
use milena_registry::Registry;
use milena_schema::Definition;
use milena_schema::client::{RegistryClient, SchemaCodec};
use milena_schema::wire::Part;

const FORMATS: [Format; 3] = [Format::Avro, Format::Protobuf, Format::Json];

static URL: LazyLock<String> = LazyLock::new(|| {
    let (registry, bootstrap) = (Registry::bind("127.0.0.1:0", &Properties::default()).unwrap(), milena_testkit::loopback_broker());
    let url = registry.url();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    std::thread::spawn(move || runtime.block_on(async { Box::pin(registry.serve(bootstrap).unwrap().1).await }));
    url
});

const LATEST: [(&str, &str); 2] = [("auto.register.schemas", "false"), ("use.latest.version", "true")];

/// The warnings of all tests.
static LOG: LazyLock<Mutex<Vec<u8>>> = LazyLock::new(|| {
    tracing_subscriber::fmt().with_ansi(false).with_max_level(tracing::Level::WARN).with_writer(|| LogWriter).init();
    Mutex::default()
});

struct LogWriter;

impl std::io::Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// How many log lines have all of `parts`.
fn logged(parts: &[&str]) -> usize {
    String::from_utf8_lossy(&LOG.lock().unwrap()).lines().filter(|line| parts.iter().all(|part| line.contains(part))).count()
}

fn register(topic: &str, format: Format, text: &str) {
    RegistryClient::new(&URL).unwrap().register(&format!("{topic}-value"), &Definition::new(format, text), false).unwrap();
}

/// The values of a record that another producer has written with the latest schema of `topic`.
fn read_back(format: Format, options: &[(&str, &str)], topic: &str, json: &str) -> Result<Vec<Value>> {
    let client = RegistryClient::new(&URL).unwrap();
    let codec = SchemaCodec::new(client.clone()).schema(client.version(&format!("{topic}-value"), None).unwrap().definition);
    let decoded = converter(format, options)?.decode(topic, Some(codec.encode_json(topic, Part::Value, json).unwrap().into()))?;
    Ok(members(&decoded).values().to_vec())
}

fn converter(format: Format, options: &[(&str, &str)]) -> Result<RegistryConverter> {
    LazyLock::force(&LOG);
    let options = [&[("schema.registry.url", URL.as_str())], options].concat();
    RegistryConverter::new(format, &Config::new(properties(&options), &[]).checked(OPTIONS)?)
}

fn encode(converter: &mut RegistryConverter, topic: &str, data: &Data) -> Result<Bytes> {
    let mut out = Vec::new();
    converter.encode(topic, data, &mut out).map(|_| out.into())
}

fn row(name: &str, fields: Vec<(&str, Schema, Value)>) -> Data {
    let schema = Schema::structure(fields.iter().map(|(name, schema, _)| (*name, schema.clone()))).with_name(name);
    Data::new(schema.clone(), Value::Struct(Struct::new(schema, fields.into_iter().map(|(.., value)| value).collect()).unwrap()))
}

fn members(data: &Data) -> &Struct {
    let Value::Struct(row) = &data.value else { panic!("{data:?}") };
    row
}

fn json_of(bytes: &[u8]) -> String {
    RegistryClient::new(&URL).unwrap().decode_json(bytes, None).unwrap()
}

#[test]
fn every_type_survives_a_round_trip() {
    let (of, text) = (Schema::new, || Value::String("é\"".to_owned()));
    let inner = row("shop.Inner", vec![("x", of(Type::Int32), Value::Int32(0))]);
    let optional_inner = inner.schema.clone().unwrap().optional();
    let micros = of(Type::Int64).with_name("io.debezium.time.MicroTimestamp").with_version(1).with_parameter("note", "a \"é\"\n");
    let fields = vec![
        ("flag", of(Type::Boolean), Value::Boolean(true)),
        ("tiny", of(Type::Int8), Value::Int8(-128)),
        ("small", of(Type::Int16).optional(), Value::Int16(0)),
        ("big", of(Type::Int64), Value::Int64(i64::MIN)),
        ("ratio", of(Type::Float32), Value::Float32(0.1)),
        ("exact", of(Type::Float64), Value::Float64(-1e300)),
        ("text", of(Type::String), text()),
        ("absent", of(Type::String).optional(), Value::Null),
        ("blob", of(Type::Bytes), Value::Bytes(Bytes::from_static(b"\0\xff"))),
        ("price", Schema::decimal(2), Value::Decimal("-12345678901234567890.50".parse().unwrap())),
        ("day", Schema::date(), Value::Date(-1)),
        ("time", Schema::time(), Value::Time(86_399_999)),
        ("at", Schema::timestamp(), Value::Timestamp(-1)),
        ("micros", micros.clone(), Value::Int64(7)),
        ("list", of(Type::Array(of(Type::String))), Value::Array(vec![text()])),
        ("by_name", of(Type::Map(of(Type::String), of(Type::Int32))), Value::Map(vec![(text(), Value::Int32(1))])),
        ("by_number", of(Type::Map(of(Type::Int32), of(Type::String).optional())), Value::Map(vec![(Value::Int32(1), Value::Null)])),
        ("before", optional_inner.clone(), Value::Null),
        ("after", optional_inner, inner.value),
    ];
    let data = row("shop.Row", fields);
    for format in FORMATS {
        let mut converter = converter(format, &[]).unwrap();
        let bytes = encode(&mut converter, &format!("all-{}", format.name()), &data).unwrap();
        let decoded = converter.decode("any", Some(bytes)).unwrap();
        let (read, written) = (members(&decoded), members(&data));
        assert_eq!(read.values()[..18], written.values()[..18], "{format:?}");
        assert!(
            matches!(read.get("after"), Some(Value::Struct(it)) if it.values() == [Value::Int32(0)] && it.schema().name() == Some("shop.Inner"))
        );
        assert_eq!((read.schema().name(), &read.schema().fields()[13].schema), (Some("shop.Row"), &micros), "{format:?}");
        assert_eq!(converter.encode("t", &Data::default(), &mut Vec::new()).unwrap(), Encoded::Null);
        assert_eq!(converter.decode("t", None).unwrap(), Data::default());
    }
}

#[test]
fn names_defaults_and_subjects_follow_the_options() {
    let data = row("my-db.Row", vec![("1 col", Schema::new(Type::Int32).optional().with_default(Value::Int32(5)), Value::Null)]);
    assert_eq!(encode(&mut converter(Format::Avro, &[]).unwrap(), "names", &data).unwrap_err().kind(), ErrorKind::Data);
    let mut keys = converter(Format::Avro, &[("scrub.invalid.names", "true"), ("ignore.default.for.nullables", "false")]).unwrap();
    keys.assign(Role::Key).unwrap();
    assert_eq!(json_of(&encode(&mut keys, "names", &data).unwrap()), r#"{"x1_col":5}"#);
    let strategy = ("value.subject.name.strategy", "io.confluent.kafka.serializers.subject.RecordNameStrategy");
    let mut values = converter(Format::Avro, &[("scrub.invalid.names", "true"), strategy]).unwrap();
    assert_eq!(json_of(&encode(&mut values, "names", &data).unwrap()), r#"{"x1_col":null}"#);
    let client = RegistryClient::new(&URL).unwrap();
    assert_eq!(client.version("names-key", None).unwrap().id, client.version("my_db.Row", None).unwrap().id);
    assert!(keys.assign(Role::Header).is_err());
    for option in [("use.latest.version", "true"), ("rule.executors", "encrypt"), ("basic.auth.credentials.source", "SASL_INHERIT")] {
        assert_eq!(converter(Format::Avro, &[option]).err().map(|error| error.kind()), Some(ErrorKind::Config), "{option:?}");
    }
}

#[test]
fn a_registered_schema_is_written_by_field_name_and_drops_nothing() {
    let text = r#"{"type":"record","name":"R","fields":[{"name":"d","type":"int","default":3},{"name":"e","type":{"type":"enum","name":"E","symbols":["A"]}}]}"#;
    RegistryClient::new(&URL).unwrap().register("latest-value", &Definition::new(Format::Avro, text), false).unwrap();
    let mut converter = converter(Format::Avro, &[("auto.register.schemas", "false"), ("use.latest.version", "true")]).unwrap();
    let field = |name| (name, Schema::new(Type::String), Value::String("A".to_owned()));
    assert_eq!(json_of(&encode(&mut converter, "latest", &row("Any", vec![field("e")])).unwrap()), r#"{"d":3,"e":"A"}"#);
    assert!(encode(&mut converter, "latest", &row("Any", vec![field("e"), field("f")])).unwrap_err().to_string().contains("no field f"));
}

#[test]
fn only_faults_of_the_record_can_be_skipped() {
    let data = |kind, value| row("R", vec![("a", Schema::new(kind), value)]);
    let mut avro = converter(Format::Avro, &[]).unwrap();
    let bytes = encode(&mut avro, "faults", &data(Type::Int32, Value::Int32(1))).unwrap();
    let refusal = encode(&mut avro, "faults", &data(Type::Boolean, Value::Boolean(true))).unwrap_err();
    assert!(refusal.kind() == ErrorKind::Failed && refusal.to_string().contains("milena schemas compatibility"), "{refusal}");
    for bad in [bytes.slice(..5), Bytes::from_static(b"text"), Bytes::from_static(b"\0\x7f\0\0\0")] {
        assert_eq!(avro.decode("t", Some(bad)).unwrap_err().kind(), ErrorKind::Data);
    }
    assert_eq!(logged(&["schema_id_unknown", "schema ID 2130706432", "schema.registry.url"]), 1);
    let headers = [(&b"__value_schema_id"[..], Some(&bytes[..5]))];
    assert_eq!(
        members(&avro.decode_with_headers("t", Some(bytes.slice(5..)), &mut headers.into_iter()).unwrap()).values(),
        [Value::Int32(1)]
    );
    let closed = std::net::TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).unwrap();
    let mut unreachable = converter(Format::Avro, &[("schema.registry.url", &format!("http://{closed}"))]).unwrap();
    assert_eq!(unreachable.decode("t", Some(bytes)).unwrap_err().kind(), ErrorKind::Retriable);
}

#[test]
fn schemas_of_other_producers_are_read() {
    let read = |format, topic: &str, schema: &str, json: &str| {
        let codec = SchemaCodec::new(RegistryClient::new(&URL).unwrap()).schema(Definition::new(format, schema));
        converter(format, &[]).unwrap().decode(topic, Some(codec.encode_json(topic, Part::Value, json).unwrap().into()))
    };
    let text = |text: &str| Value::String(text.to_owned());
    let union = read(Format::Avro, "union", r#"["null","int",{"type":"enum","name":"E","symbols":["A"]}]"#, r#""A""#).unwrap();
    assert_eq!((members(&union).get("int"), members(&union).get("E")), (Some(&Value::Null), Some(&text("A"))));
    let proto = r#"syntax = "proto3"; import "google/protobuf/wrappers.proto";
        message M { oneof o { string a = 1; uint32 b = 2; } map<string, E> m = 3; google.protobuf.BoolValue w = 4; enum E { Z = 0; } }"#;
    let message = read(Format::Protobuf, "oneof", proto, r#"{"b":0,"m":{"k":"Z"},"w":false}"#).unwrap();
    assert_eq!(members(&message).values(), [Value::Null, Value::Int64(0), Value::Map(vec![(text("k"), text("Z"))]), Value::Boolean(false)]);
    let json = r##"{"type":"object","properties":{"n":{"type":"integer"},"any":{},"next":{"$ref":"#"}}}"##;
    let object = read(Format::Json, "object", json, r#"{"any":[1.50],"next":{"n":1}}"#).unwrap();
    assert_eq!(members(&object).values(), [Value::Null, text("[1.50]"), text(r#"{"n":1}"#)]);
    let list = r#"{"type":"record","name":"L","fields":[{"name":"n","type":["null","L"]}]}"#;
    assert!(read(Format::Avro, "list", list, r#"{"n":null}"#).unwrap_err().to_string().contains("recursive"));
}

#[test]
fn a_time_is_converted_to_the_unit_of_a_registered_avro_schema_or_refused() {
    let cases = [
        ("Timestamp", 1_704_164_645_123, r#""long","logicalType":"timestamp-micros""#, Some(1_704_164_645_123_000_i64)),
        ("MicroTimestamp", -1_123_000, r#""long","logicalType":"local-timestamp-millis""#, Some(-1123)),
        ("MicroTimestamp", 1_123_456, r#""long","logicalType":"timestamp-millis""#, None),
        ("Timestamp", i64::MAX, r#""long","logicalType":"timestamp-micros""#, None),
        ("MicroTimestamp", 7000, r#""long","connect.name":"io.debezium.time.Timestamp""#, Some(7)),
        ("MicroTime", 7000, r#""int","logicalType":"time-millis""#, Some(7)),
        ("MicroTime", 7000, r#""long","logicalType":"timestamp-micros""#, None),
        ("MicroTimestamp", 7, r#""long""#, Some(7)),
    ];
    for (index, (name, number, target, expected)) in cases.into_iter().enumerate() {
        let topic = format!("units-{index}");
        let field = format!(r#"{{"name":"at","type":["null",{{"type":"array","items":{{"type":{target}}}}}]}}"#);
        register(&topic, Format::Avro, &format!(r#"{{"type":"record","name":"R","fields":[{field}]}}"#));
        let items = Schema::new(Type::Array(Schema::new(Type::Int64).with_name(format!("io.debezium.time.{name}"))));
        let data = row("R", vec![("at", items, Value::Array(vec![number.into()]))]);
        match encode(&mut converter(Format::Avro, &LATEST).unwrap(), &topic, &data) {
            Ok(bytes) => assert_eq!(Some(json_of(&bytes)), expected.map(|number| format!(r#"{{"at":[{number}]}}"#)), "{index}"),
            Err(error) => assert!(expected.is_none() && error.to_string().contains("time.precision.mode"), "{index}: {error}"),
        }
    }
}

#[test]
fn the_other_formats_refuse_a_registered_schema_with_another_unit() {
    let data = |name: &str| row("R", vec![("at", Schema::new(Type::Int64).with_name(format!("io.debezium.time.{name}")), 7_i64.into())]);
    for format in [Format::Protobuf, Format::Json] {
        let topic = format!("unit-{}", format.name());
        let bytes = encode(&mut converter(format, &[]).unwrap(), &topic, &data("Timestamp")).unwrap();
        let mut latest = converter(format, &LATEST).unwrap();
        assert_eq!(encode(&mut latest, &topic, &data("Timestamp")).unwrap(), bytes);
        let error = encode(&mut latest, &topic, &data("MicroTimestamp")).unwrap_err();
        assert!(error.to_string().contains("field at: the registered schema has timestamps in milliseconds"), "{error}");
    }
}

#[test]
fn a_protobuf_field_keeps_its_number_when_columns_come_and_go() {
    let write = |columns: &[&str]| {
        let inner = row("db.Value", columns.iter().map(|name| (*name, Schema::new(Type::String), name[..1].into())).collect());
        let data = row("db.Envelope", vec![("after", inner.schema.unwrap(), inner.value)]);
        let bytes = encode(&mut converter(Format::Protobuf, &[]).unwrap(), "columns", &data).unwrap();
        // After the ID, the message index and the outer field, each column has a tag, a length and a letter.
        (bytes.slice(..5), Vec::from_iter(bytes[8..].chunks(3).map(|field| (field[0] >> 3, char::from(field[2])))))
    };
    let (first_id, first) = write(&["name", "ssn", "city"]);
    assert_eq!(first, [(1, 'n'), (2, 's'), (3, 'c')]);
    assert_eq!(write(&["name", "city"]).1, [(1, 'n'), (3, 'c')]);
    assert_eq!(write(&["name"]).1, [(1, 'n')]);
    assert_eq!(write(&["zip", "name"]).1, [(1, 'n'), (4, 'z')]);
    // A restart can repeat records from before the changes.
    assert_eq!(write(&["name", "ssn", "city"]), (first_id, first));
}

#[test]
fn protobuf_refuses_a_null_that_would_become_zero_and_keeps_the_sign_of_zero() {
    register(
        "presence",
        Format::Protobuf,
        r#"syntax = "proto3"; message M { double bare = 1; optional double own = 2; repeated int32 list = 3; }"#,
    );
    let mut converter = converter(Format::Protobuf, &LATEST).unwrap();
    let mut write = |name, kind, value| encode(&mut converter, "presence", &row("M", vec![(name, Schema::new(kind).optional(), value)]));
    let error = write("bare", Type::Float64, Value::Null).unwrap_err();
    assert!(error.kind() == ErrorKind::Data && error.to_string().contains("field bare: a null would be read as zero"), "{error}");
    assert_eq!(write("own", Type::Float64, Value::Null).unwrap().len(), 6);
    assert_eq!(write("bare", Type::Float64, Value::Float64(-0.0)).unwrap()[6..], *b"\x09\0\0\0\0\0\0\0\x80");
    write("list", Type::Array(Schema::new(Type::Int32)), Value::Null).unwrap();
}

#[test]
fn a_null_becomes_its_default_only_on_request() {
    for format in FORMATS {
        let name = format!("defaults.{}", format.name());
        let data = row(&name, vec![("age", Schema::new(Type::Int32).optional().with_default(Value::Int32(18)), Value::Null)]);
        let written = |options: &[(&str, &str)]| json_of(&encode(&mut converter(format, options).unwrap(), &name, &data).unwrap());
        assert!(!written(&[]).contains("18"), "{name}");
        assert_eq!(written(&[("ignore.default.for.nullables", "false")]), r#"{"age":18}"#);
        assert_eq!(written(&[("replace.null.with.default", "true")]), r#"{"age":18}"#);
    }
}

#[test]
fn protobuf_times_keep_the_chosen_precision() {
    let proto = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/type/timeofday.proto";
        message Times { google.protobuf.Timestamp at = 1; google.type.TimeOfDay time = 2; }"#;
    register("times", Format::Protobuf, proto);
    let json = r#"{"at":"1969-12-31T23:59:59.999999Z","time":{"seconds":1,"nanos":2000}}"#;
    let read = |precision| read_back(Format::Protobuf, &[("milena.time.precision", precision)], "times", json).unwrap();
    assert_eq!(read("exact"), read("nanos"));
    assert_eq!(read("nanos"), [Value::Int64(-1000), Value::Int64(1_000_002_000)]);
    assert_eq!(read("micros"), [Value::Int64(-1), Value::Int64(1_000_002)]);
    assert_eq!(read("millis"), [Value::Timestamp(-1), Value::Time(1000)]);
    let client = RegistryClient::new(&URL).unwrap();
    let codec = SchemaCodec::new(client.clone()).schema(client.version("times-value", None).unwrap().definition);
    let marks = |is_marked| {
        let mut converter =
            converter(Format::Protobuf, &[("milena.time.precision", "micros"), ("milena.mark.instants", is_marked)]).unwrap();
        let decoded = converter.decode("times", Some(codec.encode_json("times", Part::Value, json).unwrap().into())).unwrap();
        Vec::from_iter(decoded.schema.unwrap().fields().iter().map(|field| field.schema.parameters().contains_key("milena.instant")))
    };
    assert_eq!([marks("false"), marks("true")], [[false, false], [true, false]]);
}

#[test]
fn avro_times_keep_their_unit_on_request() {
    let field = |name: &str| format!(r#"{{"name":"{}","type":{{"type":"long","logicalType":"{name}"}}}}"#, name.replace('-', "_"));
    let fields = ["time-micros", "timestamp-micros", "local-timestamp-millis"].map(field).join(",");
    let definition = Definition::new(Format::Avro, format!(r#"{{"type":"record","name":"Fine","fields":[{fields}]}}"#));
    let id = RegistryClient::new(&URL).unwrap().register("fine-value", &definition, false).unwrap();
    let record = Bytes::from([&[0][..], &id.to_be_bytes(), &[2, 2, 2]].concat());
    let types = |precision| {
        let decoded = converter(Format::Avro, &[("milena.time.precision", precision)]).unwrap().decode("fine", Some(record.clone()));
        let describe = |schema: &Schema| format!("{} {}", schema.name().unwrap_or_default(), schema.parameters().len());
        Vec::from_iter(decoded.unwrap().schema.unwrap().fields().iter().map(|field| describe(&field.schema)))
    };
    assert_eq!(types("exact"), ["io.debezium.time.MicroTime 0", "io.debezium.time.MicroTimestamp 1", "io.debezium.time.Timestamp 0"]);
    assert_eq!(types("micros"), [" 0"; 3]);
}

#[test]
fn a_json_number_is_rounded_only_on_request() {
    register("numbers", Format::Json, r#"{"title":"Numbers","properties":{"n":{"type":"number"},"i":{"type":"integer"}}}"#);
    let read = |handling, json| read_back(Format::Json, &[("milena.number.handling", handling)], "numbers", json);
    assert_eq!(read("exact", r#"{"n":19.99,"i":1.0}"#).unwrap(), [Value::Float64(19.99), Value::Int64(1)]);
    let large = r#"{"n":9007199254740993,"i":1}"#;
    let error = read_back(Format::Json, &[], "numbers", large).unwrap_err();
    assert!(error.kind() == ErrorKind::Data && error.to_string().contains("field n: a double cannot hold"), "{error}");
    assert_eq!(read("string", large).unwrap()[0], "9007199254740993".into());
    assert_eq!(read("round", large).unwrap()[0], Value::Float64(9_007_199_254_740_992.0));
    assert!(read("exact", r#"{"other":1}"#).unwrap_err().to_string().contains("adding other to inexact.fields"));
    assert_eq!(read("exact", r#"{"other":null}"#).unwrap(), vec![Value::Null; 2]);
}

#[test]
fn every_history_of_required_columns_stays_compatible_in_avro() {
    let int = Schema::new(Type::Int32);
    let states = [None, Some(int.clone()), Some(int.clone().optional()), Some(int.clone().with_default(1.into()))];
    let event = |name: &str, column: &Option<Schema>| {
        let fields = Vec::from_iter([("id", int.clone())].into_iter().chain(column.clone().map(|schema| ("n", schema))));
        let values = vec![Value::Int32(7); fields.len()];
        let row = Struct::new(Schema::structure(fields).with_name("t.Value").optional(), values).unwrap();
        let envelope = Schema::structure([("before", row.schema().clone()), ("after", row.schema().clone())]).with_name(name);
        Data::from(Struct::new(envelope, vec![Value::Null, row.into()]).unwrap())
    };
    let mut avro = converter(Format::Avro, &[]).unwrap();
    for history in 0..states.len().pow(3) {
        let topic = format!("history{history}");
        for step in 0..3 {
            let written = event("t.Envelope", &states[history / states.len().pow(step) % states.len()]);
            let bytes = encode(&mut avro, &topic, &written).unwrap_or_else(|error| panic!("{topic}, step {step}: {error}"));
            assert_eq!(avro.decode(&topic, Some(bytes)).unwrap().value.to_string(), written.value.to_string());
        }
    }

    // Another type, and a record that is no change event, are still refused.
    let text = Struct::new(Schema::structure([("after", Schema::new(Type::String))]).with_name("t.Envelope"), vec!["a".into()]);
    assert_eq!(encode(&mut avro, "history0", &text.unwrap().into()).unwrap_err().kind(), ErrorKind::Failed);
    encode(&mut avro, "uncaptured", &event("Order", &states[2])).unwrap();
    assert_eq!(encode(&mut avro, "uncaptured", &event("Order", &states[1])).unwrap_err().kind(), ErrorKind::Failed);
}

#[test]
fn the_values_of_earlier_rows_survive_each_format() {
    let int = Schema::new(Type::Int32);
    let list = Schema::new(Type::Array(int.clone())).optional();
    let stated = [("n", EarlierValue::Known(Value::Int32(4))), ("list", EarlierValue::Known(Value::Array(vec![Value::Int32(5)])))];
    let event = |fields: &[(&str, Schema)]| {
        let statement = |field: &Field| stated.iter().find(|(name, _)| *name == field.name).map(|(_, value)| value.clone());
        let schema = EarlierValue::state_in(Schema::structure(fields.to_vec()), statement).with_name("t.Value").optional();
        let values = fields.iter().map(|(_, schema)| if *schema == int { Value::Int32(1) } else { Value::Array(Vec::new()) });
        let row = Struct::new(schema.clone(), values.collect()).unwrap();
        let envelope = Schema::structure([("before", schema.clone()), ("after", schema)]).with_name("t.Envelope");
        Data::from(Struct::new(envelope, vec![Value::Null, row.into()]).unwrap())
    };
    for format in FORMATS {
        let (topic, mut converter) =
            (format!("earlier-{format:?}"), converter(format, &[("object.additional.properties", "false")]).unwrap());
        // Avro then makes the new required field optional.
        if format == Format::Avro {
            encode(&mut converter, &topic, &event(&[("id", int.clone())])).unwrap();
        }
        let bytes = encode(&mut converter, &topic, &event(&[("id", int.clone()), ("n", int.clone()), ("list", list.clone())])).unwrap();
        let decoded = converter.decode(&topic, Some(bytes)).unwrap();
        let Some(Value::Struct(after)) = members(&decoded).get("after") else { panic!("{decoded:?}") };
        for (name, value) in &stated {
            assert_eq!(EarlierValue::of(after.schema(), name, false), *value, "{format:?}");
        }
    }
}

#[test]
fn protobufs_struct_is_read_as_json() {
    let text = r#"syntax = "proto3"; import "google/protobuf/struct.proto"; message Event { google.protobuf.Struct extra = 1; }"#;
    register("free", Format::Protobuf, text);
    let read = |json| read_back(Format::Protobuf, &[], "free", json).unwrap();
    assert_eq!(read("{}"), [Value::Null]);
    let [Value::String(json)] = &read(r#"{"extra":{"a":[1.5,null,"x"],"b":{"c":true}}}"#)[..] else { panic!("expected one string") };
    assert_eq!(json, r#"{"a":[1.5,null,"x"],"b":{"c":true}}"#);
}
