//! Tests of the PostgreSQL source's options and offsets. `tests/connect` compares its records with Debezium's.

use milena_connect_api::support::properties;
use milena_connect_api::{Connector, SourceConnector, SourceOffsets, TaskContext, json};

use super::*;
use crate::capture::CaptureConnector;
use crate::capture::tests::read_offset;

fn configured(options: &[(&str, &str)]) -> (CaptureConnector<Postgres>, Config) {
    let required = [("topic.prefix", "db"), ("database.hostname", "127.0.0.1"), ("database.user", "u"), ("database.dbname", "d")];
    let connector = CaptureConnector::<Postgres>::new();
    let config = Config::new(properties(&[&required, options].concat()), connector.options());
    (connector, config)
}

async fn refused(options: &[(&str, &str)]) -> Vec<String> {
    let (connector, config) = configured(options);
    [config.problems(connector.options()), connector.validate(&config).await].concat().into_iter().map(|problem| problem.option).collect()
}

/// `tests/connect/DebeziumOptions.java` prints the list.
#[test]
fn every_option_of_debezium_is_classified() {
    let (connector, names) = (CaptureConnector::<Postgres>::new(), include_str!("debezium-options.txt").lines());
    assert!(names.clone().count() > 100);
    assert_eq!(names.filter(|name| *name != "tasks.max" && !connector.classifies(name)).collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test]
async fn options_that_are_not_honoured_are_refused() {
    let accepted = [("max.queue.size", "1"), ("slot.drop.on.stop", "false"), ("column.mask.with.3.chars", "a"), ("database.port", "1")];
    assert_eq!(refused(&accepted).await, [""; 0]);
    let cases = [
        ("slot.drop.on.stop", "true"),
        ("post.processors", "reselect"),
        ("database.initial.statements", "SET x = 1"),
        ("database.options", "-c x=1"),
        ("driver.sslfactory", "x"),
        ("table.whitelist", "a"),
        ("column.mask.hash.MD5.with.salt.x", "a"),
        ("column.truncate.to.x.chars", "a"),
        ("message.key.columns", "id"),
        ("signal.enabled.channels", "source,jmx"),
        ("snapshot.mode", "initial_only"),
        ("snapshot.select.statement.overrides.public.t", "SELECT 1"),
        ("replica.identity.autoset.values", "public.t:FULL; DROP TABLE t"),
        ("slot.stream.params", "binary=true"),
    ];
    for (name, value) in cases {
        assert_eq!(refused(&[(name, value)]).await, [name]);
    }
    assert_eq!(refused(&[("signal.enabled.channels", "kafka")]).await, ["signal.kafka.bootstrap.servers"]);
}

#[tokio::test]
async fn a_stored_configuration_with_a_refused_option_does_not_start() {
    let (connector, config) = configured(&[("post.processors", "reselect")]);
    let mut offsets = SourceOffsets::default();
    offsets.set(json!({ "server": "db" }), json!({ "lsn": 5, "txId": 1 }));
    let error = connector.start(TaskContext::new("in", 0, config), offsets).await.err().unwrap();
    assert!(error.to_string().contains("post.processors"), "{error}");
}

#[test]
fn offsets_of_the_first_release_keep_their_position() {
    let snapshot = r#"{"table":{"namespace":"public","table":"t"},"columns":["id integer"],"key":[7]}"#;
    let stored = json!({ "lsn": 5, "changes": 2, "system": "71", "snapshot": snapshot });
    let (position, format, rewritten) = read_offset::<WalPosition>(&stored);
    assert_eq!((position.lsn, position.changes, format), (5, 2, Format::Debezium));
    assert!(rewritten["snapshot"].as_str().unwrap().contains(r#""key":[7]"#));
    let passes = |format, offset| {
        let config = milena_connect_api::Config::new(milena_connect_api::support::properties(&[("record.format", format)]), &[]);
        crate::migration::check_format::<WalPosition>(&config, offset).is_ok()
    };
    let marked = json!({ "lsn": 5, "changes": 2, "system": "71", "format": "legacy" });
    assert_eq!(read_offset::<WalPosition>(&marked).0, position);
    for legacy in [&stored, &marked] {
        assert!(!passes("auto", legacy) && passes("debezium", legacy));
    }
    let of_operator = json!({ "lsn": 5 });
    assert!(passes("auto", &rewritten) && passes("auto", &of_operator));
}

#[test]
fn debeziums_offset_resumes_after_its_last_complete_transaction() {
    let streaming = json!({ "lsn": 90, "lsn_proc": 90, "lsn_commit": 70, "txId": 9, "ts_usec": 1, "messageType": "INSERT" });
    let (position, format, rewritten) = read_offset::<WalPosition>(&streaming);
    assert_eq!((position.lsn, position.changes, position.is_upper_bound, format), (70, 0, false, Format::Debezium));
    assert_eq!((rewritten.get("snapshot"), rewritten.get("signals")), (None, None));
    for (snapshot, completed) in [(json!("INITIAL"), false), (json!(true), false), (json!("INITIAL"), true)] {
        let (position, _, rewritten) =
            read_offset::<WalPosition>(&json!({ "lsn": 9, "txId": 1, "snapshot": snapshot, "snapshot_completed": completed }));
        assert!(position.is_upper_bound && rewritten.get("snapshot").is_none() == completed, "{rewritten}");
    }
    let tables = r#"[{"incremental_snapshot_collections_id":"public.t","incremental_snapshot_collections_additional_condition":"n > 1"}]"#;
    let (.., rewritten) = read_offset::<WalPosition>(&json!({ "lsn": 9, "txId": 1, "incremental_snapshot_collections": tables }));
    assert!(rewritten["signals"].as_str().is_some_and(|text| text.contains("execute-snapshot") && text.contains("n > 1")), "{rewritten}");
}

#[test]
fn a_history_file_says_where_each_timeline_ended() {
    let history = "1\t0/30000A0\tno recovery target specified\n\n11\t1/0\tno recovery target specified\n";
    assert_eq!([1, 11, 2].map(|timeline| end_of_timeline(history, timeline)), [Some(0x300_00a0), Some(1 << 32), None]);
}

#[test]
fn a_list_of_databases_does_not_select_schemas() {
    let (_, config) = configured(&[("database.include.list", "d"), ("schema.exclude.list", "other")]);
    let settings = Settings::new(config, Postgres::NAMESPACE, false, Format::Debezium).unwrap();
    assert_eq!(["public", "other"].map(|schema| settings.captures(&TableName::new(schema, "t"))), [true, false]);
}

#[test]
fn the_end_of_the_log_is_never_within_an_empty_page() {
    let end = |next_record| super::chunks::end_of_last_record(next_record, 0x2000, 0x100_0000);
    assert_eq!([0x100_0028, 0x100_2018, 0x100_2028, 0x100_0060].map(end), [0x100_0000, 0x100_2000, 0x100_2028, 0x100_0060]);
}
