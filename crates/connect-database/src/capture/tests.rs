//! Tests of the records, batches and offsets of change capture, and fixtures for the other modules of `database`.

use milena_connect_api::support::properties;
use milena_connect_api::{Record, Value};

use super::mapping::Mapping;
use super::output::{Change, MAX_BATCH_BYTES, Origin};
use super::table::{Column, Row, Table, TableName};
use super::*;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Counter {
    next: u64,
}

impl Position for Counter {
    const CONNECTOR: &str = "test";
    const SOURCE_FIELDS: &[(&str, Type)] = &[];
}

fn settings(options: &[(&str, &str)], exactly_once: bool) -> Arc<Settings> {
    let options = [&[("topic.prefix", "db"), ("skipped.operations", "none")], options].concat();
    Arc::new(Settings::new(Config::new(properties(&options), settings::OPTIONS), exactly_once).unwrap())
}

/// Each column has a name, a type, and whether it is in the key.
pub(crate) fn table(name: &str, columns: &[(&str, Mapping, bool)]) -> Table {
    let columns = columns.iter().map(|(name, mapping, in_key)| Column {
        name: (*name).into(),
        mapping: mapping.clone(),
        in_key: *in_key,
        in_value: true,
    });
    Table::new::<Counter>(&settings(&[], true), TableName::new("shop", name), columns.collect()).unwrap()
}

fn named(name: &str) -> Table {
    table(name, &[("id", Mapping::Int64, true), ("note", Mapping::String, false)])
}

pub(crate) fn orders() -> Table {
    named("orders")
}

pub(crate) fn row(id: i64, note: &str) -> Row {
    vec![id.into(), note.into()]
}

/// The records of `changes`.
pub(crate) fn records(table: &Table, changes: Vec<Change>) -> Vec<Record> {
    let (mut output, mut batches) = output(settings(&[], true), None);
    changes.into_iter().for_each(|change| output.change(table, change, origin()).unwrap());
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(output.flush()).unwrap();
    batches.try_recv().unwrap().records
}

/// Replaces, inserts or removes a few bytes.
pub(crate) fn mutate(random: &mut fastrand::Rng, bytes: &[u8]) -> Vec<u8> {
    const ALPHABET: &[u8] = b"0199-+.:,\"`\\{}[]/*! PTMS\xff";
    let mut bytes = bytes.to_vec();
    for _ in 0..random.usize(1..4) {
        let start = random.usize(..=bytes.len());
        let end = (start + random.usize(..3)).min(bytes.len());
        bytes.splice(start..end, std::iter::repeat_n(ALPHABET[random.usize(..ALPHABET.len())], random.usize(..3)));
    }
    bytes
}

fn output(settings: Arc<Settings>, progress: Option<Progress>) -> (Output<Counter>, mpsc::Receiver<SourceBatch>) {
    let (sender, batches) = mpsc::channel(100);
    (Output::new(settings, sender, Counter { next: 0 }, progress), batches)
}

fn origin() -> Origin {
    Origin { database: "shop".into(), micros: 0, details: Vec::new() }
}

fn drain(batches: &mut mpsc::Receiver<SourceBatch>) -> Vec<SourceBatch> {
    std::iter::from_fn(|| batches.try_recv().ok()).collect()
}

/// Each record as its table's initial, its operation and its ID. A tombstone is `-`.
fn summary(records: impl IntoIterator<Item = Record>) -> String {
    let describe = |record: Record| {
        let member = |value: &Value, name| if let Value::Struct(value) = value { value.get(name).map(Value::to_string) } else { None };
        let initial = &record.topic["db.shop.".len()..][..1];
        format!(
            "{initial}:{}{}",
            member(&record.value.value, "op").unwrap_or("-".into()),
            member(&record.key.value, "id").unwrap_or_default()
        )
    };
    records.into_iter().map(describe).collect::<Vec<_>>().join(" ")
}

fn progress(batch: &SourceBatch) -> Option<Progress> {
    Offset::<Counter>::parse(batch.offsets.iter().next().unwrap().1).unwrap().1
}

#[test]
fn a_key_change_is_a_delete_a_tombstone_and_an_insert() {
    let changes = vec![Change::Update(None, row(1, "a")), Change::Update(Some(row(1, "a")), row(2, "a")), Change::Delete(row(2, "a"))];
    let records = records(&orders(), changes);
    let headers: Vec<_> = records.iter().flat_map(|record| &record.headers).map(|it| format!("{}={}", it.name, it.value.value)).collect();
    assert_eq!(headers, ["__debezium.newkey=Struct{id=2}", "__debezium.oldkey=Struct{id=1}"]);
    assert_eq!(records[0].value.schema.as_ref().unwrap().name(), Some("db.shop.orders.Envelope"));
    assert_eq!(summary(records), "o:u1 o:d1 o:-1 o:c2 o:d2 o:-2");
}

#[tokio::test]
async fn an_interrupted_snapshot_replays_changes_only_for_the_rows_that_it_copied() {
    for (exactly_once, expected) in [(true, "a:u9 o:u2 o:d1 o:c0 o:t o:r3 o:r4"), (false, "a:u9 o:u2 o:d1 o:d5 o:c0 o:t z:t o:r3 o:r4")] {
        let settings = settings(&[("max.batch.size", "2"), ("tombstones.on.delete", "false")], exactly_once);
        let (mut first, mut batches) = output(settings.clone(), Some(Progress::default()));
        assert!(first.begin_table(&orders()).await.unwrap());
        for id in 1..=3 {
            first.copy_row(&orders(), row(id, ""), &origin()).await.unwrap();
        }
        let (mut second, mut batches) = output(settings, progress(&batches.try_recv().unwrap()));
        for (table, id) in [(named("a"), 9), (orders(), 2), (orders(), 3), (named("z"), 0)] {
            second.change(&table, Change::Update(None, row(id, "")), origin()).unwrap();
        }
        for (old, new) in [(1, 4), (5, 0)] {
            second.change(&orders(), Change::Update(Some(row(old, "")), row(new, "")), origin()).unwrap();
        }
        [orders(), named("z")].iter().for_each(|table| second.change(table, Change::Truncate, origin()).unwrap());
        assert!(!second.begin_table(&named("a")).await.unwrap() && second.begin_table(&orders()).await.unwrap());
        assert_eq!(second.lower_bound(), Some(2));
        for id in 2..=4 {
            second.copy_row(&orders(), row(id, ""), &origin()).await.unwrap();
        }
        assert!(second.copy_row(&orders(), row(4, ""), &origin()).await.is_err());
        second.end_table(&orders());
        second.end_snapshot().await.unwrap();
        let batches = drain(&mut batches);
        assert_eq!(progress(batches.last().unwrap()), None);
        assert_eq!(summary(batches.into_iter().flat_map(|batch| batch.records)), expected);
    }
}

#[tokio::test]
async fn a_table_without_a_key_is_one_transaction_of_bounded_batches() {
    let (mut output, mut batches) = output(settings(&[], true), Some(Progress::default()));
    let log = table("log", &[("line", Mapping::String, false)]);
    output.begin_table(&log).await.unwrap();
    for _ in 0..5 {
        output.copy_row(&log, vec!["x".repeat(MAX_BATCH_BYTES / 2).into()], &origin()).await.unwrap();
    }
    output.end_table(&log);
    output.end_snapshot().await.unwrap();
    let batches = drain(&mut batches);
    assert_eq!(batches.iter().map(|batch| (batch.records.len(), batch.incomplete)).collect::<Vec<_>>(), [(2, true), (2, true), (1, false)]);
    assert!(batches[2].records[0].value.value.to_string().contains("snapshot=last"));
}

#[tokio::test]
async fn kafka_transactions_can_follow_those_of_the_database() {
    let (mut output, mut batches) = output(settings(&[("max.batch.size", "1"), ("transaction.boundary", "connector")], true), None);
    output.set_in_transaction(true);
    for id in 0..2 {
        output.change(&orders(), Change::Insert(row(id, "")), origin()).unwrap();
        output.wait(async {}).await.unwrap();
    }
    output.set_in_transaction(false);
    output.wait(async {}).await.unwrap();
    assert_eq!(drain(&mut batches).iter().map(|batch| batch.commit).collect::<Vec<_>>(), [false, false, true]);
}

#[test]
fn decimal_keys_advance_in_numeric_order() {
    let (table, mut progress) = (table("t", &[("id", Mapping::Decimal(1), true)]), Progress::default());
    progress.enter(&table).unwrap();
    let key = |text| table.key(&[Mapping::Decimal(1).number(text).unwrap()]).unwrap().value;
    for text in ["-7000", "-12.9", "-12.8", "-0.1", "0", "12.7", "12.8", "99999999999999999999999"] {
        assert!(progress.advance(&table, &key(text)).unwrap() && !progress.advance(&table, &key("-7000")).unwrap(), "{text}");
    }
}

#[test]
fn tables_that_share_a_topic_are_refused() {
    let (mut output, _batches) = output(settings(&[], true), None);
    output.change(&named("größe"), Change::Truncate, origin()).unwrap();
    let error = output.change(&named("grüße"), Change::Truncate, origin()).unwrap_err();
    assert!(error.to_string().contains("both map to the topic db.shop.gr__e"), "{error}");
}

#[test]
fn lists_match_whole_names_and_options_that_hide_data_are_not_ignored() {
    let settings = settings(&[("table.include.list", r"SHOP\.order."), ("column.exclude.list", ".*secret")], true);
    assert_eq!(["orders", "orders2"].map(|name| settings.captures(&TableName::new("shop", name))), [true, false]);
    assert_eq!(["id", "secret"].map(|name| settings.captures_column(&orders().name, name)), [true, false]);
    let options = [("topic.prefix", "a b"), ("column.mask.with.3.chars", "x"), ("table.include.list", "a"), ("table.exclude.list", "b")];
    let problems = settings::validate(&Config::new(properties(&options), settings::OPTIONS));
    assert_eq!(
        problems.iter().map(|it| &it.option).collect::<Vec<_>>(),
        ["column.mask.with.3.chars", "topic.prefix", "table.exclude.list"]
    );
}
