//! Replaced rows are deleted by position, and columns follow their records.

use milena_connect_api::{Data, Json, Record, Schema, SinkRecord, Struct, Type, Value, json};

use super::{Group, Lake, UPSERT, assert_fails, assignment, partition, record, records, sorted};
use crate::deletes::Replaced;
use crate::format::cell::{Cell, Row};
use crate::format::manifest::Content;
use crate::offsets::Offsets;
use crate::parquet::WriteOptions;
use crate::scan::Contents;
use crate::snapshot::{self, Draft};

async fn types(lake: &Lake) -> String {
    let table = lake.table().await;
    Vec::from_iter(table.metadata.schema.fields.iter().map(|field| format!("{} {}", field.name, field.kind))).join(", ")
}

/// A change event whose row has the `id` and the `columns`.
fn event(offset: i64, operation: &str, id: i32, columns: &[(&str, Schema, Value)]) -> SinkRecord {
    let structure = |members: Vec<(&str, Schema, Value)>| {
        let schema = Schema::structure(members.iter().map(|(name, schema, _)| (*name, schema.clone())));
        Struct::new(schema.with_name("t.Envelope"), members.into_iter().map(|(.., value)| value).collect()).unwrap()
    };
    let key = ("id", Schema::new(Type::Int32), Value::Int32(id));
    let row = structure([key.clone()].into_iter().chain(columns.iter().cloned()).collect());
    let value = structure(vec![("op", Schema::new(Type::String), operation.into()), ("after", row.schema().clone(), row.into())]);
    let data = |row: Struct| Data::new(row.schema().clone(), row);
    let key = if operation == "t" { Data::default() } else { data(structure(vec![key])) };
    SinkRecord::new(Record::new("in", data(value)).with_key(key), partition(0), offset)
}

/// The writer commits while compaction runs, so its deletes name files that are being rewritten, and the other way round.
#[tokio::test]
async fn upserts_beside_compaction_publish_no_equality_delete() {
    let seed = std::env::var("SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    let mut random = fastrand::Rng::with_seed(seed);
    let lake = Lake::new(&[UPSERT, ("iceberg.tables.default-partition-by", "side")]);
    let (mut runner, mut expected) = (lake.start(&Group::new()).await.unwrap(), std::collections::BTreeMap::new());
    for round in 0..30 {
        for offset in round * 8..round * 8 + 8 {
            let id = random.i64(-20..20);
            let row = if offset > 0 && random.u8(..4) == 0 { Json::Null } else { json!({ "id": id, "n": offset, "side": random.bool() }) };
            runner.put(&[record(0, offset, json!({ "id": id }), row.clone())]).await.unwrap();
            expected.insert(id, row);
        }
        let delay = std::time::Duration::from_millis(random.u64(..12));
        let maintain = async { if round % 2 == 1 { lake.maintain().await } else { Ok(()) } };
        let (committed, maintained) = tokio::join!(
            async {
                tokio::time::sleep(delay).await;
                runner.commit().await
            },
            maintain
        );
        committed.and(maintained).unwrap();
        assert_eq!(lake.rows().await, sorted(expected.values().filter(|row| !row.is_null()).cloned()), "SEED={seed}");
    }
    assert!(lake.table().await.metadata.snapshots.iter().all(|snapshot| snapshot.summary["total-equality-deletes"] == "0"));
}

#[tokio::test]
async fn the_equality_deletes_of_0_4_0_hold_until_they_are_converted() {
    for migrates in [false, true] {
        let lake = Lake::new(&[UPSERT]);
        lake.write(&records(0, (1..=3).map(|id| json!({ "id": id, "n": 1 })))).await;
        let (table, mut replaced, row) = (lake.table().await, Replaced::new(&[1]), Row::new(vec![(1, Cell::Integer(2))]));
        replaced.insert(row.key(&[1]), &row);
        let data = Contents::read(&table).await.unwrap().of(Content::Data)[0].file.clone();
        let options = WriteOptions::new(&table.metadata.properties, &Default::default()).unwrap();
        let files = replaced.equality_deletes(&table, options, &data).await.unwrap();
        let draft = Draft::write(&table, "delete", files.into_iter().map(|file| snapshot::added(file, None)).collect()).await.unwrap();
        let kept = snapshot::manifests(&table, table.metadata.head()).await.unwrap();
        assert!(draft.attempt(&*lake.catalog(), &table, kept, Offsets::carried(&table.metadata, false).unwrap()).await.unwrap());

        lake.write(&records(3, [json!({ "id": 3, "n": if migrates { json!(0.5) } else { json!(2) } })])).await;
        if !migrates {
            lake.maintain().await.unwrap();
        }
        assert_eq!(Vec::from_iter(lake.rows().await.iter().map(|row| row["id"].clone())), [1, 3]);
        assert_eq!(lake.table().await.metadata.head().unwrap().summary["total-equality-deletes"], "0");
    }
}

#[tokio::test]
async fn a_fraction_replaces_an_integer_column_in_the_files_and_in_the_buffer() {
    for options in [&[][..], &[UPSERT]] {
        let lake = Lake::new(options);
        let row = |id: i64, price: Json| json!({ "id": id, "items": [{ "price": price }], "price": price });
        lake.write(&records(0, [row(0, json!(20))])).await;
        lake.write(&records(1, [row(1, json!(21)), row(2, json!(19.99)), row(3, json!(22))])).await;
        assert_eq!(lake.rows().await, sorted([20.0, 21.0, 19.99, 22.0].into_iter().zip(0..).map(|(price, id)| row(id, json!(price)))));
        assert_eq!(types(&lake).await, "id long, items list, price double");
    }
}

#[tokio::test]
async fn a_column_is_not_replaced_for_a_mistake_or_at_a_loss() {
    let lake = Lake::new(&[super::TOLERANT]);
    lake.write(&records(0, [json!({ "id": 0, "big": (1_i64 << 53) + 1, "n": 1 })])).await;
    let mut runner = lake.start(&Group::new()).await.unwrap();
    let errors = runner.put(&records(1, [json!({ "big": 0.5 }), json!({ "n": "none" }), json!({ "id": 3 })])).await.unwrap();
    assert!(errors[0].contains("field big: the value needs the type double") && errors[1].contains("field n"), "{errors:?}");
    runner.commit().await.unwrap();
    assert_eq!((types(&lake).await.as_str(), lake.rows().await.len()), ("big long, id long, n long", 2));
}

#[tokio::test]
async fn the_first_batch_stated_types_and_time_partitions_decide_a_new_table() {
    let stated = [("iceberg.tables.column.items.price", "decimal(6, 2)"), ("iceberg.tables.column.extra", "string")];
    let mut lake = Lake::new(&[stated[0], stated[1], ("iceberg.tables.default-partition-by", "day(at)")]);
    lake.set("iceberg.tables.time-unit", "milliseconds");
    let first = json!({ "at": "1970-01-01T00:00:00.654321987Z", "extra": { "a": 1 }, "items": [{ "price": 20 }], "n": 1 });
    lake.write(&records(0, [first, json!({ "at": 1000, "n": 1.5, "tags": [{ "w": 1 }, { "w": 0.5 }] })])).await;
    assert_eq!(types(&lake).await, "at timestamptz, extra string, items list, n double, tags list");
    let first = json!({ "at": 654_321, "extra": r#"{"a":1}"#, "items": [{ "price": "unscaled 2000" }], "n": 1.0 });
    assert_eq!(lake.rows().await, sorted([first, json!({ "at": 1_000_000, "n": 1.5, "tags": [{ "w": 1.0 }, { "w": 0.5 }] })]));
    assert_eq!(lake.table().await.metadata.schema.id, 0);
    lake.set("iceberg.tables.column.n", "long");
    assert_fails(lake.start(&Group::new()).await, "field n: the value needs the type long");
}

#[tokio::test]
async fn a_copy_follows_defaults_types_and_a_truncation() {
    let lake = Lake::new(&[UPSERT]);
    let mut runner = lake.start_with(vec![assignment(0, &Group::new())]).await.unwrap();
    let decimal = |scale, text: &str| ("price", Schema::decimal(scale), Value::Decimal(text.parse().unwrap()));
    let before = [decimal(2, "1.50"), ("zip", Schema::new(Type::Int32), Value::Int32(8000)), ("due", Schema::date(), Value::Date(1))];
    runner.put(&[event(0, "c", 1, &before)]).await.unwrap();
    runner.commit().await.unwrap();
    let archived = ("archived", Schema::new(Type::Boolean).with_default(Value::Boolean(false)), Value::Boolean(true));
    let after = [
        decimal(4, "0.0001"),
        ("zip", Schema::new(Type::String), "01234".into()),
        ("due", Schema::timestamp(), Value::Timestamp(1)),
        archived,
    ];
    // The last event is from before the migration, as a repeated one is.
    assert_eq!(runner.put(&[event(1, "c", 2, &before), event(2, "c", 3, &after), event(3, "c", 0, &before)]).await.unwrap(), [""; 0]);
    runner.commit().await.unwrap();
    let earlier = |id| json!({ "id": id, "price": "unscaled 15000", "zip": "8000", "due": 86_400_000_000_i64, "archived": false });
    let later = |id| json!({ "id": id, "price": "unscaled 1", "zip": "01234", "due": 1000, "archived": true });
    assert_eq!(lake.rows().await, sorted([earlier(0), earlier(1), earlier(2), later(3)]));

    assert_eq!(runner.put(&[event(4, "c", 4, &after), event(5, "t", 0, &[]), event(6, "c", 5, &after)]).await.unwrap(), [""; 0]);
    runner.commit().await.unwrap();
    assert_eq!(lake.rows().await, [later(5)]);
    let errors = runner.put(&[event(7, "c", 6, &[("archived", Schema::new(Type::Float64), Value::Float64(0.5))])]).await.unwrap();
    assert!(errors[0].contains("if the source has changed its type, write to a new table with"), "{errors:?}");
    let errors = lake.start(&Group::new()).await.unwrap().put(&[event(7, "t", 0, &[])]).await.unwrap();
    assert!(errors[0].contains("a truncation has no order"), "{errors:?}");
}

#[tokio::test]
async fn a_union_gives_its_branch_and_an_empty_message_its_presence() {
    let (lake, text) = (Lake::new(&[UPSERT]), Schema::new(Type::String));
    let union = Schema::structure([("string", text.clone().optional()), ("long", Schema::new(Type::Int64).optional())]);
    let union = Struct::new(union.with_name("io.confluent.connect.avro.Union"), vec!["A-17".into(), Value::Null]).unwrap();
    let empty = Struct::new(Schema::new(Type::Struct(Vec::new())).optional(), Vec::new()).unwrap();
    let later = [("code", union.schema().clone(), union.into()), ("shipped", empty.schema().clone(), empty.into())];
    lake.write(&[event(0, "c", 1, &[("code", text, "A-16".into())]), event(1, "c", 2, &later)]).await;
    assert_eq!(lake.rows().await, sorted([json!({ "id": 1, "code": "A-16" }), json!({ "id": 2, "code": "A-17", "shipped": true })]));
}
