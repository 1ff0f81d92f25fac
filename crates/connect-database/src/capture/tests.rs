//! Tests of the records, batches and offsets of change capture, and fixtures for the other modules of `database`.

use milena_connect_api::support::properties;
use milena_connect_api::{Record, Value};
use serde::Deserialize;

use super::mapping::Mapping;
use super::output::{Change, MAX_BATCH_BYTES, Origin};
use super::table::{Column, Row, Table, TableName};
use super::*;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Counter {
    pub(super) next: u64,
}

impl Position for Counter {
    const CONNECTOR: &str = "test";
    const SOURCE_FIELDS: &[(&str, Type)] = &[];
    const LEGACY_MEMBER: &str = "legacy";

    fn has_reached(&self, other: &Self) -> bool {
        self.next >= other.next
    }
}

pub(super) fn settings(options: &[(&str, &str)], exactly_once: bool) -> Arc<Settings> {
    let options = [&[("topic.prefix", "db"), ("skipped.operations", "none"), ("extended.headers.enabled", "false")], options].concat();
    let config = Config::new(properties(&options), &[options::OPTIONS, &[crate::PLACEHOLDER]].concat());
    Arc::new(Settings::new(config.clone(), "schema", exactly_once, Format::choose(&config, None)).unwrap())
}

/// Each column has a name, a type, and whether it is in the key.
pub(crate) fn table(name: &str, columns: &[(&str, Mapping, bool)]) -> Table {
    table_with(&settings(&[], true), name, columns)
}

pub(super) fn table_with(settings: &Settings, name: &str, columns: &[(&str, Mapping, bool)]) -> Table {
    let table = TableName::new("shop", name);
    let columns = columns.iter().map(|(name, mapping, in_key)| {
        let mut column = Column::new(settings, &table, (*name).into(), *in_key);
        column.mapping = mapping.clone();
        column
    });
    Table::new::<Counter>(settings, table.clone(), columns.collect()).unwrap()
}

/// The position and the format of a stored offset, and the offset as it is stored again.
pub(crate) fn read_offset<P: Position>(stored: &Json) -> (P, Format, Json) {
    let offset = Offset::<P>::parse(stored).unwrap();
    (offset.position.clone(), offset.format, offset.to_json().unwrap())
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
    (Output::new(settings, sender, Offset::new(Counter { next: 0 }, Format::Debezium, progress)), batches)
}

pub(super) fn origin() -> Origin {
    Origin { database: "shop".into(), micros: 0, details: Vec::new() }
}

pub(super) fn drain(batches: &mut mpsc::Receiver<SourceBatch>) -> Vec<SourceBatch> {
    std::iter::from_fn(|| batches.try_recv().ok()).collect()
}

/// Each record as its table's initial, its operation and its ID. A tombstone is `-`.
pub(super) fn summary(records: impl IntoIterator<Item = Record>) -> String {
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
    Offset::<Counter>::parse(batch.offsets.iter().next().unwrap().1).unwrap().snapshot
}

#[test]
fn a_key_change_is_a_delete_a_tombstone_and_an_insert() {
    let changes = vec![Change::Update(None, row(1, "a")), Change::Update(Some(row(1, "a")), row(2, "a")), Change::Delete(row(2, "a"))];
    let records = records(&orders(), changes);
    let headers: Vec<_> = records.iter().flat_map(|record| &record.headers).map(|it| format!("{}={}", it.name, it.value.value)).collect();
    assert_eq!(headers, ["__debezium.newkey=Struct{id=2}", "__debezium.newkey=Struct{id=2}", "__debezium.oldkey=Struct{id=1}"]);
    assert_eq!(records[0].value.schema.as_ref().unwrap().name(), Some("db.shop.orders.Envelope"));
    assert_eq!(summary(records), "o:u1 o:d1 o:-1 o:c2 o:d2 o:-2");
}

#[tokio::test]
async fn a_table_whose_rows_come_out_of_order_is_copied_from_its_start_again() {
    let settings = settings(&[], true);
    let (mut first, mut batches) = output(settings.clone(), Some(Progress::default()));
    assert!(first.begin_table(&orders(), &origin()).await.unwrap());
    first.copy_row(&orders(), row(2, ""), &origin()).await.unwrap();
    assert!(first.copy_row(&orders(), row(1, ""), &origin()).await.is_err());
    let last = drain(&mut batches).pop().unwrap();
    assert!(last.commit);
    let (mut second, mut batches) = output(settings, progress(&last));
    second.change(&orders(), Change::Delete(row(2, "")), origin()).unwrap();
    assert!(second.begin_table(&orders(), &origin()).await.unwrap());
    second.copy_row(&orders(), row(1, ""), &origin()).await.unwrap();
    second.flush().await.unwrap();
    assert_eq!(summary(drain(&mut batches).into_iter().flat_map(|batch| batch.records)), "o:d2 o:-2 o:r1");
}

#[tokio::test]
async fn an_interrupted_snapshot_replays_changes_only_for_the_rows_that_it_copied() {
    for (exactly_once, expected) in [(true, "a:u9 o:u2 o:d1 o:c0 o:t o:r3 o:r4"), (false, "a:u9 o:u2 o:d1 o:d5 o:c0 o:t z:t o:r3 o:r4")] {
        let settings = settings(&[("max.batch.size", "2"), ("tombstones.on.delete", "false")], exactly_once);
        let (mut first, mut batches) = output(settings.clone(), Some(Progress::default()));
        assert!(first.begin_table(&orders(), &origin()).await.unwrap());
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
        assert!(!second.begin_table(&named("a"), &origin()).await.unwrap() && second.begin_table(&orders(), &origin()).await.unwrap());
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
    output.begin_table(&log, &origin()).await.unwrap();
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
    let key = |text| [Mapping::Decimal(1).number(text).unwrap()];
    for text in ["-7000", "-12.9", "-12.8", "-0.1", "0", "12.7", "12.8", "99999999999999999999999"] {
        assert!(
            progress.advance(&table, &key(text)).unwrap().is_gt() && progress.advance(&table, &key("-7000")).unwrap().is_le(),
            "{text}"
        );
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
    let options = [("topic.prefix", "a b"), ("column.mask.with.x.chars", "x"), ("table.include.list", "a"), ("table.exclude.list", "b")];
    let problems = settings::validate(&Config::new(properties(&options), options::OPTIONS));
    assert_eq!(
        problems.iter().map(|it| &it.option).collect::<Vec<_>>(),
        ["column.mask.with.x.chars", "topic.prefix", "table.exclude.list"]
    );
}

#[test]
fn a_null_in_a_required_field_stays_null_and_a_key_is_never_invented() {
    let (settings, name) = (settings(&[("message.key.columns", "shop.orders:note")], true), orders().name);
    let column = |column: &str| {
        let mut column = Column::new(&settings, &name, column.into(), column == "id");
        (column.mapping, column.required, column.default) = (Mapping::String, true, Some("default".into()));
        column
    };
    let table = Table::new::<Counter>(&settings, name.clone(), ["id", "note", "later"].map(column).into()).unwrap();
    let [insert] = &records(&table, vec![Change::Insert(vec!["1".into(), "a".into(), Value::Null])])[..] else { panic!("one record") };
    let later = &insert.value.schema.as_ref().unwrap().fields()[1].schema.fields()[2].schema;
    assert!(later.is_optional() && later.default_value().is_none());
    assert_eq!(insert.key.value.to_string(), "Struct{note=a}");
    let refused = output(settings, None).0.change(&table, Change::Delete(vec!["1".into(), Value::Null, Value::Null]), origin());
    assert!(refused.unwrap_err().to_string().contains("the log lacks the record key"));
}

#[tokio::test]
async fn the_end_of_a_table_without_a_key_ends_its_transaction_whatever_the_log_level() {
    let (mut output, mut batches) = output(settings(&[], true), Some(Progress::default()));
    let log = table("log", &[("line", Mapping::String, false)]);
    output.begin_table(&log, &origin()).await.unwrap();
    output.copy_row(&log, vec!["x".into()], &origin()).await.unwrap();
    tracing::dispatcher::with_default(&tracing::Dispatch::none(), || output.end_table(&log));
    output.begin_table(&orders(), &origin()).await.unwrap();
    assert!(!batches.try_recv().unwrap().incomplete);
}

#[test]
fn the_placeholder_of_a_binary_column_is_not_encoded() {
    let columns = [("id", Mapping::Int64, true), ("kept", Mapping::Bytes, false), ("set", Mapping::Bytes, false)];
    let table = table_with(&settings(&[("binary.handling.mode", "hex")], true), "t", &columns);
    let row = vec![1i64.into(), Value::Bytes("__debezium_unavailable_value".into()), Value::Bytes("a".into())];
    let value = records(&table, vec![Change::Update(None, row)])[0].value.value.to_string();
    assert!(value.contains("after=Struct{id=1,kept=__debezium_unavailable_value,set=61}"), "{value}");
}

#[tokio::test]
async fn updates_without_a_change_are_skipped_on_request() {
    for (skips, expected) in [("false", "o:u1"), ("true", "")] {
        let settings = settings(&[("skip.messages.without.change", skips)], true);
        let table = table_with(&settings, "orders", &[("id", Mapping::Int64, true), ("note", Mapping::String, false)]);
        let (mut output, mut batches) = output(settings, None);
        output.change(&table, Change::Update(Some(row(1, "a")), row(1, "a")), origin()).unwrap();
        output.flush().await.unwrap();
        assert_eq!(summary(drain(&mut batches).into_iter().flat_map(|batch| batch.records)), expected);
    }
}

#[tokio::test]
async fn an_interrupted_snapshot_deletes_a_copied_row_that_moved_under_its_record_key() {
    let settings = settings(&[("message.key.columns", "shop.orders:note"), ("tombstones.on.delete", "false")], true);
    let table = table_with(&settings, "orders", &[("id", Mapping::Int64, true), ("note", Mapping::String, false)]);
    let mut progress = Progress::default();
    progress.enter(&table).unwrap();
    progress.advance(&table, &row(1, "a")).unwrap();
    let (mut output, mut batches) = output(settings, Some(progress));
    for change in [Change::Update(Some(row(1, "a")), row(9, "a")), Change::Delete(row(9, "a"))] {
        output.change(&table, change, origin()).unwrap();
    }
    output.flush().await.unwrap();
    assert_eq!(summary(batches.try_recv().unwrap().records), "o:d");
}

/// Its log continues at no offset, and its connection breaks as the copy begins.
struct Purged;

#[async_trait]
impl Database for Purged {
    type Position = Counter;
    type Snapshot = ();
    const NAMESPACE: &str = "schema";
    const OPTIONS: &[Key] = &[];

    fn validate(_: &Config) -> Vec<Problem> {
        Vec::new()
    }

    async fn open(_: Arc<Settings>, resume: Option<&mut Counter>, _: Durable<Counter>) -> Result<Result<Self, Gap>> {
        Ok(resume.map_or(Ok(Self), |_| Err(Gap("purged".into()))))
    }

    async fn columns(&mut self) -> Result<super::selection::TableColumns> {
        Ok(super::selection::TableColumns::new())
    }

    async fn first_position(&mut self) -> Result<Counter> {
        Ok(Counter { next: 5 })
    }

    async fn begin_snapshot(&mut self) -> Result<((), Counter)> {
        Ok(((), self.first_position().await?))
    }

    async fn copy(&mut self, (): (), _: &mut Output<Counter>) -> Result<()> {
        Err(Error::retriable("closed"))
    }

    async fn stream(&mut self, _: &mut Output<Counter>, _: Option<&Counter>) -> Result<()> {
        Err(Error::retriable("closed"))
    }
}

#[tokio::test]
async fn an_interrupted_snapshot_after_a_gap_deletes_the_rows_from_before_the_gap() {
    let settings = settings(&[("snapshot.mode", "when_needed"), ("tombstones.on.delete", "false")], true);
    for (stored, expected) in [(Some(serde_json::json!({ "next": 1 })), "o:d7"), (None, "")] {
        let (sender, mut batches) = mpsc::channel(100);
        read::<Purged>(settings.clone(), stored, watch::Sender::new(None), sender).await.unwrap_err();
        let (mut output, mut batches) = output(settings.clone(), progress(&batches.try_recv().unwrap()));
        output.change(&orders(), Change::Delete(row(7, "")), origin()).unwrap();
        output.flush().await.unwrap();
        assert_eq!(summary(drain(&mut batches).into_iter().flat_map(|batch| batch.records)), expected);
    }
}

#[test]
fn the_lag_is_the_age_of_the_last_change() {
    let settings = settings(&[], true);
    let (mut output, _batches) = output(settings.clone(), None);
    let micros = (milena_connect_api::support::wall_clock_ms() - 3_600_000) * 1000;
    output.change(&orders(), Change::Insert(row(1, "")), Origin { micros, ..origin() }).unwrap();
    assert!((3_600_000..4_000_000).contains(&settings.metrics.lag_millis.get()));
}
