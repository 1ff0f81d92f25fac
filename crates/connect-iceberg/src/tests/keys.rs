//! An upsert or delete applies to the right row, or its record is refused.

use milena_connect_api::support::Assignment;
use milena_connect_api::{Json, TopicPartition, Uuid, json};

use super::{Group, Lake, TOLERANT, UPSERT, assert_fails, assignment, read, record, records, sorted};

const ID_COLUMNS: &str = "iceberg.tables.default-id-columns";
const NULL: Json = Json::Null;

fn event(op: &str, before: Json, after: Json) -> Json {
    json!({ "op": op, "before": before, "after": after, "source": { "connector": "postgresql" } })
}

fn seat(id: i64, seat: i64) -> Json {
    json!({ "id": id, "seat": seat })
}

/// Commits each key and value by itself. The third part is in its error, or empty. Returns the table's rows.
async fn upsert(options: &[(&'static str, &str)], changes: Vec<(Json, Json, &str)>) -> Vec<Json> {
    let lake = Lake::new(&[&[UPSERT, TOLERANT], options].concat());
    let mut runner = lake.start(&Group::new()).await.unwrap();
    for ((key, value, expected), offset) in changes.into_iter().zip(0..) {
        let error = runner.put(&[record(0, offset, key, value)]).await.unwrap().concat();
        assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "offset {offset}: {error}");
        runner.commit().await.unwrap();
    }
    lake.rows().await
}

#[tokio::test]
async fn a_change_with_a_key_must_have_the_id_columns_as_its_key() {
    let changes = vec![
        (json!({ "seat": 0 }), event("c", NULL, seat(1, 0)), ""),
        (json!({ "id": 2 }), event("d", seat(2, 0), NULL), "the key of the change is not the ID columns"),
        (json!({ "id": 1, "seat": 0 }), event("d", seat(1, 0), NULL), "the key of the change is not the ID columns"),
        (json!({ "id": 1 }), event("u", NULL, seat(1, 5)), "the key of the change is not the ID columns"),
        (json!({ "seat": 5 }), event("u", seat(1, 0), seat(1, 5)), "changes its own key"),
        // The old row has an invented value.
        (json!(7), event("d", seat(2, 0), NULL), ""),
    ];
    for ignores_keys in ["false", "true"] {
        assert_eq!(upsert(&[(ID_COLUMNS, "seat"), ("iceberg.tables.ignore-keys", ignores_keys)], changes.clone()).await, [seat(1, 0)]);
    }
}

#[tokio::test]
async fn a_change_without_a_key_finds_its_row_by_the_old_values() {
    let changes = vec![
        (NULL, event("c", NULL, seat(1, 0)), ""),
        (NULL, event("c", NULL, seat(2, 7)), ""),
        (NULL, event("u", seat(1, 0), seat(3, 0)), ""),
        (NULL, event("u", NULL, seat(4, 0)), "needs the old value"),
        (NULL, event("d", seat(2, 7), NULL), ""),
        (NULL, NULL, ""),
    ];
    assert_eq!(upsert(&[(ID_COLUMNS, "id")], changes).await, [seat(3, 0)]);
}

#[tokio::test]
async fn a_key_of_one_value_must_be_the_id_unless_keys_are_ignored() {
    let changes = vec![
        (json!("1"), seat(1, 0), ""),
        (json!("1"), seat(10, 0), "key has another value"),
        (json!({ "id": 1, "tenant": "b" }), NULL, "is not the ID columns"),
    ];
    assert_eq!(upsert(&[(ID_COLUMNS, "id")], changes).await, [seat(1, 0)]);
    let changes = vec![(json!("10"), seat(1, 0), ""), (json!("1"), seat(10, 0), ""), (json!("1"), NULL, "keys are ignored")];
    assert_eq!(upsert(&[(ID_COLUMNS, "id"), ("iceberg.tables.ignore-keys", "true")], changes).await, [seat(1, 0), seat(10, 0)]);
}

#[tokio::test]
async fn a_value_that_only_resembles_a_change_event_keeps_its_fields() {
    let audit = json!({ "id": 1, "op": "u", "before": { "x": 1 }, "after": { "x": 2 }, "source": "web" });
    let mut extended = event("c", NULL, seat(2, 0));
    extended["added"] = 1.into();
    let changes = vec![(json!({ "id": 1 }), audit.clone(), ""), (json!({ "id": 2 }), extended, "field added: it is outside the row")];
    assert_eq!(upsert(&[], changes).await, [audit]);
}

#[tokio::test]
async fn each_form_of_the_placeholder_keeps_the_value() {
    let text = "__debezium_unavailable_value";
    let forms = [
        (json!("AQID"), json!("X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==")),
        (json!("0102"), json!("5f5f646562657a69756d5f756e617661696c61626c655f76616c7565")),
        (json!(["a", "b"]), json!([text])),
        (json!([1, 2]), json!(text.as_bytes())),
        (json!(["x"]), json!(["b68a35a7-17ad-35b3-af2a-ae46edb4545a"])),
        (json!({ "a": "b" }), json!({ text: text })),
        (json!("{}"), json!({ text: text }).to_string().into()),
    ];
    let row = |values: Vec<Json>| Json::Object(values.into_iter().zip(0..).map(|(value, index)| (format!("c{index}"), value)).collect());
    let (values, placeholders) = forms.into_iter().unzip();
    let mut expected = row(values);
    let changes = vec![(json!({ "id": 1 }), expected.clone(), ""), (json!({ "id": 1 }), row(placeholders), "")];
    expected["id"] = 1.into();
    assert_eq!(upsert(&[], changes).await, [expected]);
}

#[tokio::test]
async fn a_restart_cannot_change_what_identifies_a_row() {
    for has_identifiers in [true, false] {
        let mut lake = Lake::new(&[]);
        if !has_identifiers {
            lake.write(&records(0, [seat(1, 0)])).await;
            lake.set(UPSERT.0, "true");
            assert_fails(lake.start(&Group::new()).await, "were appended so far");
            lake.set("iceberg.offsets.scope", "second");
        }
        lake.set(UPSERT.0, "true");
        let group = lake.write(&records(1, [seat(1, 0), seat(2, 0)])).await;
        lake.set(UPSERT.0, "false");
        assert_fails(lake.start(&group).await, "appending would repeat rows");
        lake.set(UPSERT.0, "true");
        lake.set(ID_COLUMNS, "seat");
        let expected = if has_identifiers { "not the table's identifier fields" } else { "upserted by other ID columns" };
        assert_fails(lake.start(&group).await.unwrap().put(&records(3, [seat(1, 0)])).await, expected);
        assert_eq!(lake.rows().await, sorted([seat(1, 0), seat(2, 0)]));
    }
}

#[tokio::test]
async fn topics_that_differ_only_in_case_do_not_share_a_table() {
    let dynamic = [("iceberg.tables", ""), ("iceberg.tables.dynamic-enabled", "true"), ("iceberg.tables.route-by-topic", "true")];
    let lake = Lake::new(&[&dynamic[..], &[UPSERT, TOLERANT]].concat());
    let topics = ["db.orders", "db.Orders"].map(|topic| TopicPartition::new(topic, 0));
    let assigned = |index: u8| Assignment {
        partition: topics[usize::from(index)].clone(),
        topic_id: Some(Uuid([index + 1; 16])),
        ..assignment(0, &Group::new())
    };
    let mut input = records(0, [seat(1, 0), seat(1, 7)]);
    for (record, partition) in input.iter_mut().zip(&topics) {
        record.origin = partition.clone();
        record.record.topic = partition.topic().into();
    }
    for batch in [&input[..], &input[1..]] {
        let mut runner = lake.start_with(vec![assigned(0), assigned(1)]).await.unwrap();
        let errors = runner.put(batch).await.unwrap();
        assert!(errors.len() == 1 && errors[0].contains("differs only in case"), "{errors:?}");
        runner.commit().await.unwrap();
    }
    assert_eq!(read(&lake.load("db.orders").await.unwrap()).await, [seat(1, 0)]);
}
