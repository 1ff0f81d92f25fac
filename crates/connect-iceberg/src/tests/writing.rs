//! What records do to tables.

use milena_connect_api::{Json, json};

use super::{Group, Lake, TOLERANT, UPSERT, assert_fails, read, record, records, sorted};
use crate::format::metadata::Update;

#[tokio::test]
async fn nested_values_survive_evolution_and_compaction() {
    let lake = Lake::new(&[]);
    let rows = [
        json!({ "id": 0, "a": { "x": 1 } }),
        json!({ "id": 1, "a": { "y": [[1, null], [], null, [2]] }, "b": [0.5, 1.0] }),
        json!({ "id": 2, "a": {}, "b": [], "c": [{ "p": "é" }, null, { "q": [true] }, {}] }),
        json!({ "id": 3 }),
        json!({ "id": 4, "c": [{ "q": [] }], "with space": "", "dotted.name": false }),
    ];
    for (offset, row) in (0..).zip(&rows) {
        lake.write(&records(offset, [row.clone()])).await;
    }
    assert_eq!(lake.rows().await, sorted(rows.clone()));
    lake.maintain().await.unwrap();
    assert_eq!(lake.table().await.metadata.head().unwrap().summary["total-data-files"], "1");
    assert_eq!(lake.rows().await, sorted(rows));
}

#[tokio::test]
async fn a_bad_record_is_named_and_changes_neither_rows_nor_columns() {
    let rows =
        [json!({ "id": 0, "n": 1 }), json!({ "id": 1, "new": 1, "n": "none" }), json!({ "id": 2, "N": 1 }), json!(7), json!({ "id": 4 })];
    let lake = Lake::new(&[]);
    let mut runner = lake.start(&Group::new()).await.unwrap();
    let errors = runner.put(&records(0, rows.clone())).await.unwrap();
    assert!(errors.len() == 1 && errors[0].starts_with("table db.t: field n: a column of type long cannot hold this string"), "{errors:?}");
    runner.commit().await.unwrap();
    assert_eq!(lake.rows().await, rows[..1]);

    let lake = Lake::new(&[TOLERANT]);
    let mut runner = lake.start(&Group::new()).await.unwrap();
    let errors = runner.put(&records(0, rows.clone())).await.unwrap();
    assert!(errors.len() == 3 && errors[1].contains("field N: it differs from the column n only in case"), "{errors:?}");
    runner.commit().await.unwrap();
    assert_eq!((lake.rows().await.len(), lake.table().await.metadata.schema.fields.len()), (2, 2));
}

#[tokio::test]
async fn without_evolution_a_field_needs_a_column_that_an_operator_can_add() {
    let lake = Lake::new(&[("iceberg.tables.evolve-schema-enabled", "false")]);
    let mut runner = lake.start(&Group::new()).await.unwrap();
    let rows = [json!({ "id": 0 }), json!({ "id": 1, "n": null }), json!({ "id": 2, "n": 5 })];
    let errors = runner.put(&records(0, rows.clone())).await.unwrap();
    assert!(errors[0].contains("field n: the table has no such column"), "{errors:?}");

    // The buffered rows must follow their column's ID when it is renamed and moved.
    let mut schema = (*lake.table().await.metadata.schema).clone();
    schema.fields[0].name = "old".to_owned();
    let new = |id, name| crate::format::schema::Field::new(id, name, false, crate::format::schema::Kind::Long);
    schema.fields.splice(..0, [new(2, "n")]);
    lake.apply(Update::Schema(schema)).await;
    let renamed = json!({ "old": 2, "n": 5 });
    assert_eq!(runner.put(&records(2, [renamed.clone()])).await.unwrap(), [""; 0]);
    runner.commit().await.unwrap();
    assert_eq!(lake.rows().await, sorted([json!({ "old": 0 }), json!({ "old": 1 }), renamed]));

    // A buffered value must not go to a column that has been replaced meanwhile.
    let late = records(3, [json!({ "old": 3, "n": 6 })]);
    runner.put(&late).await.unwrap();
    let mut schema = (*lake.table().await.metadata.schema).clone();
    schema.fields[0] = new(3, "n");
    lake.apply(Update::Schema(schema)).await;
    assert_fails(runner.commit().await, "the column n was dropped or replaced");
    lake.write(&late).await;
    assert!(lake.rows().await.contains(&json!({ "old": 3, "n": 6 })));
}

#[tokio::test]
async fn change_events_are_applied_by_key() {
    let lake = Lake::new(&[UPSERT, TOLERANT, ("iceberg.tables.default-partition-by", "region")]);
    let event = |op: &str, before: Json, after: Json| json!({ "op": op, "before": before, "after": after, "source": {} });
    let row = |id: i64, region: &str, text: &str| json!({ "id": id, "region": region, "text": text });
    let unchanged = "__debezium_unavailable_value";
    let commits = [
        vec![(9, Json::Null), (1, event("r", Json::Null, row(1, "a", "x"))), (2, event("c", Json::Null, row(2, "a", "y")))],
        vec![(1, event("u", Json::Null, row(1, "b", unchanged))), (2, event("d", row(2, "", ""), Json::Null)), (2, Json::Null)],
        vec![(2, event("u", Json::Null, row(2, "b", unchanged))), (3, event("t", Json::Null, Json::Null)), (4, row(5, "a", "z"))],
    ];
    let mut runner = lake.start(&Group::new()).await.unwrap();
    let mut offsets = 0..;
    let mut errors = Vec::new();
    for commit in commits {
        let batch = commit.into_iter().zip(&mut offsets).map(|((id, value), offset)| record(0, offset, json!({ "id": id }), value));
        errors.extend(runner.put(&Vec::from_iter(batch)).await.unwrap());
        runner.commit().await.unwrap();
    }
    errors.extend(runner.put(&[record(0, 99, json!({ "id": 1, "region": "a" }), row(1, "a", "x"))]).await.unwrap());
    assert_eq!(lake.rows().await, [row(1, "b", "x")]);
    let expected =
        ["field text: the change omits", "field op: a truncation", "field id: the record's key has another", "not the ID columns"];
    assert!(errors.len() == 4 && errors.iter().zip(expected).all(|(error, part)| error.contains(part)), "{errors:#?}");
}

#[tokio::test]
async fn a_plain_key_fills_the_only_id_column() {
    let lake = Lake::new(&[("iceberg.tables.cdc-field", "_cdc.op"), ("iceberg.tables.default-id-columns", "name")]);
    let value = |op: &str| json!({ "_cdc": { "op": op } });
    let changes = [("a", value("I")), ("b", value("I")), ("c", value("U")), ("a", value("D")), ("b", Json::Null)];
    lake.write(&Vec::from_iter(changes.into_iter().zip(0..).map(|((key, value), offset)| record(0, offset, key.into(), value)))).await;
    assert_eq!(lake.rows().await, [json!({ "name": "c", "_cdc": { "op": "U" } })]);
}

#[tokio::test]
async fn each_routed_table_gets_its_records_once() {
    let routes = [("iceberg.table.db.a.route-regex", "a|both"), ("iceberg.table.db.b.route-regex", "b|both")];
    let fixed = [&[("iceberg.tables", "db.a,db.b")], &routes[..]].concat();
    let dynamic = [("iceberg.tables", ""), ("iceberg.tables.dynamic-enabled", "true")];
    for (options, routes, in_a) in [(&fixed[..], ["a", "both", "b", "ab"], 2), (&dynamic[..], ["db.A", "db.b", "db.b", "../x"], 1)] {
        let lake = Lake::new(&[options, &[TOLERANT, ("iceberg.tables.route-field", "to.table")]].concat());
        let input = records(0, routes.into_iter().zip(0..).map(|(route, id)| json!({ "id": id, "to": { "table": route } })));
        for _ in 0..2 {
            let mut runner = lake.start(&Group::new()).await.unwrap();
            let position = runner.positions[&super::partition(0)] as usize;
            let errors = runner.put(&input[position..]).await.unwrap();
            assert!(errors.len() == 1 && errors[0].starts_with("field to.table: "), "{errors:?}");
            runner.commit().await.unwrap();
        }
        assert_eq!(read(&lake.load("db.a").await.unwrap()).await.len(), in_a);
        assert_eq!(read(&lake.load("db.b").await.unwrap()).await.len(), 2);
    }
}

#[tokio::test]
async fn the_end_of_a_repair_is_not_skipped_for_lack_of_a_route_field() {
    let dynamic = [("iceberg.tables", ""), ("iceberg.tables.dynamic-enabled", "true"), TOLERANT];
    for (route, is_refused) in [(("iceberg.tables.route-field", "to"), true), (("iceberg.tables.route-by-topic", "true"), false)] {
        let lake = Lake::new(&[&dynamic[..], &[route]].concat());
        let mut input = records(0, [json!({})]);
        input[0].record = milena_connect_api::support::RepairMark::Publish.end_marker("db.a".into());
        let result = lake.start(&Group::new()).await.unwrap().put(&input).await;
        match result {
            Ok(skipped) => assert!(!is_refused && skipped.is_empty(), "{skipped:?}"),
            Err(error) => assert!(is_refused && error.to_string().contains("route-by-topic=true"), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_full_buffer_stores_appended_rows_and_commits_upserts() {
    for upserts in [false, true] {
        let lake = Lake::new(&[("iceberg.buffer.bytes", "65536"), (UPSERT.0, &upserts.to_string())]);
        let mut runner = lake.start(&Group::new()).await.unwrap();
        let mut feedback = milena_connect_api::Feedback::default();
        let input = records(0, (0..100).map(|id| json!({ "id": id, "text": format!("{id:1000}") })));
        milena_connect_api::Sink::put(&mut runner.task, &input, &mut feedback).await.unwrap();
        assert_eq!((feedback.commit, lake.path("data").exists()), (upserts, !upserts));
        runner.commit().await.unwrap();
        assert_eq!(lake.rows().await.len(), 100);
    }
}

#[tokio::test]
async fn a_missing_table_or_another_format_version_is_refused() {
    let mut lake = Lake::new(&[]);
    lake.write(&records(0, [json!({ "id": 1 })])).await;
    lake.edit(|json| json["format-version"] = 3.into());
    assert_fails(lake.start(&Group::new()).await, "format version 3");
    lake.set("iceberg.tables", "db.other");
    lake.set("iceberg.tables.auto-create-enabled", "false");
    assert_fails(lake.start(&Group::new()).await, "table db.other: it does not exist");
}

#[tokio::test]
async fn a_name_that_would_make_the_table_unreadable_is_refused() {
    let lake = Lake::new(&[TOLERANT, ("iceberg.tables.default-partition-by", "bucket(id, 2)")]);
    let good = json!({ "id": 1, "a": { "b": 2, "_pos": 3 }, "c.d": 4, "list": [1] });
    let bad =
        [json!({ "A.b": 1 }), json!({ "c": { "d": 1 } }), json!({ "list.element": 1 }), json!({ "_pos": 1 }), json!({ "id_bucket": 1 })];
    let first = [json!({ "id": 0, "_file": "x" }), json!({ "id": 0, "x.y": 1, "x": { "y": 2 } }), good.clone()];
    let mut runner = lake.start(&Group::new()).await.unwrap();
    let errors = runner.put(&records(0, first.into_iter().chain(bad))).await.unwrap();
    assert!(errors.len() == 7 && errors.iter().all(|error| error.contains("ReplaceField")), "{errors:#?}");
    runner.commit().await.unwrap();
    assert_eq!((lake.rows().await, lake.table().await.metadata.schema.fields.len()), (vec![good], 4));
}
