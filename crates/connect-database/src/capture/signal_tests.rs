//! Tests of incremental snapshots and transaction metadata, with a scripted database.

use milena_connect_api::Value;

use super::mapping::Mapping;
use super::output::{Change, Chunk};
use super::signal::{Agenda, Ordering, Request, Signal};
use super::table::{Table, TableName};
use super::tests::{Counter, drain, orders, origin, row, settings, summary, table_with};
use super::*;

/// A table with the IDs 1 to 8. The log ends at 1.
struct Rows;

#[async_trait]
impl Queries<Counter> for Rows {
    async fn execute(&mut self, _: &str) -> Result<()> {
        Ok(())
    }

    async fn tables(&mut self) -> Result<Vec<TableName>> {
        Ok(vec![orders().name])
    }

    async fn end_of_commits(&mut self) -> Result<Counter> {
        unreachable!("only capture with repairs probes the log")
    }

    async fn read_chunk(&mut self, request: &Request, limit: usize) -> Result<Option<Chunk<Counter>>> {
        let ordering = Ordering::new(&[]);
        let after: i64 = request.in_order(&ordering).cursor.as_ref().map_or(0, |cursor| cursor.parse().unwrap());
        let last = (after + limit as i64).min(8);
        let (rows, cursor) = ((after + 1..=last).map(|id| Ok(row(id, "read"))).collect(), (last < 8).then(|| last.to_string()));
        Ok(Some(Chunk { table: Arc::new(orders()), rows, cursor, ordering, end_of_log: Counter { next: 1 }, origin: origin() }))
    }
}

fn start(settings: &Arc<Settings>, last: Option<&SourceBatch>) -> (Output<Counter>, mpsc::Receiver<SourceBatch>) {
    let stored = last.map(|batch| Offset::parse(batch.offsets.get(&settings.partition).unwrap()).unwrap());
    let (sender, batches) = mpsc::channel(100);
    let mut output = Output::new(settings.clone(), sender, stored.unwrap_or(Offset::new(Counter { next: 0 }, Format::Debezium, None)));
    output.connect(Box::new(Rows));
    (output, batches)
}

async fn step(output: &mut Output<Counter>, count: usize) {
    for _ in 0..count {
        output.wait(async {}).await.unwrap();
    }
    output.flush().await.unwrap();
}

#[tokio::test]
async fn changes_supersede_the_rows_of_a_chunk_and_a_restart_continues_after_it() {
    let options = [("signal.data.collection", "shop.signals"), ("incremental.snapshot.chunk.size", "6"), ("tombstones.on.delete", "false")];
    let settings = settings(&options, true);
    let signals: Table = table_with(&settings, "signals", &["id", "type", "data"].map(|name| (name, Mapping::String, name == "id")));
    let (mut output, mut batches) = start(&settings, None);
    let signal = ["1", "execute-snapshot", r#"{"data-collections": ["shop.ord.*"]}"#].map(Value::from);
    output.change(&signals, Change::Insert(signal.into()), origin()).unwrap();
    step(&mut output, 3).await;
    let changes = [
        Change::Update(None, row(1, "new")),
        Change::Delete(row(2, "")),
        Change::Update(Some(row(3, "")), row(30, "new")),
        Change::Update(None, row(4, "__debezium_unavailable_value")),
    ];
    changes.into_iter().for_each(|change| output.change(&orders(), change, origin()).unwrap());
    output.position.next = 1;
    step(&mut output, 1).await;
    let first = drain(&mut batches);
    let (mut output, mut batches) = start(&settings, first.last());
    step(&mut output, 4).await;
    let second = drain(&mut batches);
    assert!(second.last().unwrap().offsets.get(&settings.partition).unwrap().get("signals").is_none());
    let records: Vec<_> = first.into_iter().chain(second).flat_map(|batch| batch.records).collect();
    assert!(records[6].value.value.to_string().contains("after=Struct{id=4,note=read}"));
    assert_eq!(summary(records), "s:c1 o:u1 o:d2 o:d3 o:c30 o:u4 o:r4 o:r5 o:r6 o:r7 o:r8");
}

#[tokio::test]
async fn a_truncation_follows_the_changes_of_the_first_window_and_is_sent_once_across_restarts() {
    let settings = settings(&[], true);
    let (mut output, mut batches) = start(&settings, None);
    output.request(Request { truncates: true, ..Request::new(orders().name) });
    output.commit().await.unwrap();
    let mut sent = drain(&mut batches);
    assert!(sent.last().unwrap().offsets.get(&settings.partition).unwrap()["signals"].as_str().unwrap().contains(r#""truncates":true"#));
    let (mut output, mut batches) = start(&settings, sent.last());
    step(&mut output, 2).await;
    output.change(&orders(), Change::Update(None, row(1, "new")), origin()).unwrap();
    output.position.next = 1;
    step(&mut output, 1).await;
    sent.extend(drain(&mut batches));
    let (mut output, mut batches) = start(&settings, sent.last());
    step(&mut output, 4).await;
    let records: Vec<_> = sent.into_iter().chain(drain(&mut batches)).flat_map(|batch| batch.records).collect();
    assert_eq!(summary(records), "o:u1 o:t o:r1 o:r2 o:r3 o:r4 o:r5 o:r6 o:r7 o:r8");
}

#[test]
fn a_signal_cannot_truncate() {
    let signal =
        Signal { id: "1".into(), kind: "execute-snapshot".into(), data: r#"{"data-collections": [".*"], "truncate": true}"#.into() };
    assert!(Agenda::default().apply(&signal, &[orders().name]).unwrap_err().to_string().contains("set repair.request"));
}

#[tokio::test]
async fn a_resumed_transaction_keeps_its_numbering_and_has_one_begin() {
    let (settings, mut sent) = (settings(&[("provide.transaction.metadata", "true")], true), Vec::new());
    for id in 1..=2 {
        let (mut output, mut batches) = start(&settings, sent.last());
        output.begin_transaction(|| "7".to_owned(), 0).unwrap();
        output.change(&orders(), Change::Insert(row(id, "")), origin()).unwrap();
        if id == 2 {
            output.end_transaction(0).unwrap();
        }
        output.flush().await.unwrap();
        sent.extend(drain(&mut batches));
    }
    let values: Vec<_> = sent.iter().flat_map(|batch| &batch.records).map(|record| record.value.value.to_string()).collect();
    let expected = ["status=BEGIN,id=7", "id=7,total_order=1", "id=7,total_order=2", "status=END,id=7,event_count=2"];
    assert!(values.len() == 4 && values.iter().zip(expected).all(|(value, part)| value.contains(part)), "{values:?}");
}

#[test]
fn signals_cannot_grow_the_offset_beyond_a_record() {
    let signal = |data: Json| Signal { id: "1".into(), kind: "execute-snapshot".into(), data: data.to_string() };
    let filtered = signal(serde_json::json!({ "data-collections": [".*"], "additional-condition": "x".repeat(8000) }));
    let (mut agenda, tables) = (Agenda::default(), Vec::from_iter((0..200).map(|number| TableName::new("shop", format!("t{number}")))));
    agenda.apply(&filtered, &tables[..2]).unwrap();
    assert!(agenda.apply(&filtered, &tables).is_err() && agenda.requests.len() == 2);
    let accepted = (0..64).filter(|_| agenda.receive(signal("\"".repeat(4000).into())).is_ok()).count();
    assert!((1..64).contains(&accepted) && agenda.pending.len() == accepted);
    let offset = Offset { agenda, ..Offset::new(Counter { next: 0 }, Format::Debezium, None) };
    assert!(offset.to_json().unwrap().to_string().len() < 600_000);
}

#[test]
fn a_cursor_continues_only_in_the_order_that_it_was_stored_with() {
    let [stored, swapped] = [["id", "tenant"], ["tenant", "id"]].map(|key| Ordering::new(&key.map(str::to_owned)));
    let earlier_release: Request = serde_json::from_str(r#"{"table":{"namespace":"shop","table":"orders"},"cursor":"3"}"#).unwrap();
    assert_eq!(earlier_release.in_order(&stored).cursor, None);
    let request = Request { ordering: Some(stored.clone()), ..earlier_release };
    assert_eq!(request.in_order(&stored).cursor.as_deref(), Some("3"));
    assert_eq!(request.in_order(&swapped).cursor, None);
}
