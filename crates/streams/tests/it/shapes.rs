//! Edits that would misread the state, or drop what a suppression holds.

use milena_client::ProducerRecord;
use milena_protocol::hash::partition_of_key;
use milena_streams::{
    ErrorKind, JoinWindows, KStream, Plain, SessionWindows, State, Streams, StreamsBuilder, StreamsConfig, TestDriver, Topology, Windows,
};

use crate::fixture::{Application, Output, close, ms, record, until};

#[derive(Clone, Copy)]
struct Version {
    store: &'static str,
    size: u64,
    grace: u64,
    is_suppressed: bool,
    has_key_codec: bool,
}

const FIRST: Version = Version { store: "counts", size: 1000, grace: 0, is_suppressed: true, has_key_codec: false };

fn topology(input: &str, output: &str, version: Version) -> Topology {
    let builder = StreamsBuilder::new();
    if version.has_key_codec {
        builder.internal_key_codec::<String>(Plain);
    }
    let grouped = builder.stream::<String, String>(input).repartition("keyed", None).group_by_key();
    let counts = grouped.windowed_by(Windows::tumbling(ms(version.size)).grace(ms(version.grace))).count(version.store);
    let counts = if version.is_suppressed { counts.suppress_until_window_closes("open") } else { counts };
    counts.to_stream().map(|window, count| (window.key, count.unwrap_or(0).to_string())).to(output);
    builder.build().unwrap()
}

#[tokio::test]
async fn an_edit_that_would_misread_or_drop_state_is_refused_and_its_remedy_works() {
    let edits = [
        (Version { size: 2000, ..FIRST }, "was written with windows of 1000 ms every 1000 ms", "counts-changelog"),
        (Version { is_suppressed: false, ..FIRST }, "results that a suppression has not sent", "open-changelog"),
        (Version { has_key_codec: true, ..FIRST }, "adds or removes the internal_key_codec", "keyed-repartition"),
    ];
    for (edited, problem, abandoned) in edits {
        let app = Application::new();
        let (input, output) = (app.topic("in", 1).await, app.topic("out", 1).await);
        let start = async |version, config| Streams::start(&topology(&input, &output, version), config).await;
        app.send([0, 1000].map(|time| ProducerRecord::new(&input).key("a").value("-").timestamp(time))).await;
        let streams = start(FIRST, app.config("a")).await.unwrap();
        assert_eq!(Output::new(&output, 1).texts(1).await, ["a=1"]);
        until(|| streams.metrics().records_processed == 4).await;
        close(streams).await;
        close(start(Version { grace: 500, ..FIRST }, app.config("a")).await.unwrap()).await;
        let error = start(edited, app.config("new disk")).await.unwrap_err();
        let abandoned = format!("{}-{abandoned}", app.id);
        assert!(
            error.kind() == ErrorKind::Topology && [problem, &abandoned].iter().all(|part| error.to_string().contains(part)),
            "{error}"
        );
        let store = if edited.size == FIRST.size { FIRST.store } else { "renamed" };
        close(start(Version { store, ..edited }, app.config("a").abandon_topic(abandoned)).await.unwrap()).await;
    }
}

#[tokio::test]
async fn a_longer_grace_period_reopens_no_window() {
    let app = Application::new();
    let (input, output) = (app.topic("in", 1).await, app.topic("out", 1).await);
    let mut reader = Output::new(&output, 1);
    let runs = [
        (0, vec![("first", 0), ("open", 1000)], vec!["first=1"]),
        (5000, vec![("other", 2000)], vec![]),
        (5000, vec![("first", 1), ("open", 1001), ("clock", 7000)], vec!["open=2"]),
    ];
    for (grace, records, results) in runs {
        app.send(records.iter().map(|(key, time)| ProducerRecord::new(&input).key(key).value("-").timestamp(*time))).await;
        let streams = Streams::start(&topology(&input, &output, Version { grace, ..FIRST }), app.config("a")).await.unwrap();
        assert_eq!(reader.texts(results.len()).await, results);
        until(|| streams.metrics().records_processed == 2 * records.len() as u64).await;
        close(streams).await;
    }
}

#[tokio::test]
async fn a_longer_grace_period_joins_no_record_that_was_emitted_as_unmatched() {
    let app = Application::new();
    let [orders, payments, output] = [app.topic("orders", 1).await, app.topic("payments", 1).await, app.topic("out", 1).await];
    let mut reader = Output::new(&output, 1);
    let runs =
        [(0, [(&orders, "a", 0), (&orders, "b", 1000)], "a=unpaid", 0), (5000, [(&payments, "a", 5), (&payments, "b", 1005)], "b=paid", 1)];
    for (grace, records, result, late) in runs {
        let builder = StreamsBuilder::new();
        let [left, right] = [&orders, &payments].map(|topic| builder.stream::<String, String>(topic));
        let windows = JoinWindows::within(ms(10)).grace(ms(grace));
        left.left_join(&right, windows, "paid", |_, payment| payment.unwrap_or("unpaid".to_owned())).to(&output);
        app.send(records.map(|(topic, key, time)| ProducerRecord::new(topic).key(key).value("paid").timestamp(time))).await;
        let streams = Streams::start(&builder.build().unwrap(), app.config("a")).await.unwrap();
        assert_eq!(reader.texts(1).await, [result]);
        assert_eq!(streams.metrics().records_late, late);
        close(streams).await;
    }
}

#[tokio::test]
async fn without_transactions_a_filter_deletes_a_row_that_an_earlier_run_may_have_sent() {
    let app = Application::new();
    let (input, output) = (app.topic("in", 1).await, app.topic("out", 1).await);
    let builder = StreamsBuilder::new();
    builder.table::<String, String>(&input, "rows").materialize("copy").filter(|_, value| value == "yes").to(&output);
    let topology = builder.build().unwrap();
    let mut reader = Output::new(&output, 1);
    let rows = [("changed", "yes"), ("changed", "no"), ("never", "no"), ("kept", "yes")];
    // No run precedes the first, so that one has nothing to repair.
    for results in [&["kept=yes"][..], &["changed=-", "kept=yes"]] {
        app.send(rows.map(|(key, value)| ProducerRecord::new(&input).key(key).value(value))).await;
        let streams = Streams::start(&topology, app.config("a").commit_interval(ms(600_000))).await.unwrap();
        until(|| streams.metrics().records_processed == 4).await;
        close(streams).await;
        assert_eq!(reader.texts(results.len()).await, results);
    }
    let streams = Streams::start(&topology, app.config("a").commit_interval(ms(600_000))).await.unwrap();
    until(|| streams.state() == State::Running).await;
    app.send(rows.map(|(key, value)| ProducerRecord::new(&input).key(key).value(value))).await;
    until(|| streams.metrics().records_processed == 4).await;
    close(streams).await;
    assert_eq!(reader.texts(1).await, ["kept=yes"]);
}

#[test]
fn every_kind_of_window_must_state_its_grace_period() {
    let builder = StreamsBuilder::new();
    let stream = builder.stream::<String, String>("in");
    stream.group_by_key().windowed_by(Windows::sliding(ms(1))).count("sliding");
    stream.group_by_key().sessions(SessionWindows::with_gap(ms(1))).count("sessions");
    stream.join(&stream, JoinWindows::within(ms(1)), "pairs", |left, _| left).to("out");
    let error = builder.build().unwrap_err().to_string();
    assert!(["sliding", "sessions", "pairs"].iter().all(|store| error.contains(&format!("{store} have no grace period"))), "{error}");
}

#[test]
fn without_transactions_a_row_that_is_inserted_and_deleted_in_the_cache_is_deleted_downstream() {
    let builder = StreamsBuilder::new();
    builder.table::<String, String>("in", "rows").filter(|_, _| true).to("out");
    for (config, deletions) in [(StreamsConfig::new("test", ""), 1), (StreamsConfig::new("test", "").exactly_once(), 0)] {
        let mut driver = TestDriver::with_config(&builder.build().unwrap(), config).unwrap();
        driver.pipe_all("in", [record("a", Some("v".to_owned()), 0), record("a", None, 1)]).unwrap();
        assert_eq!(driver.read::<String, Option<String>>("out").unwrap(), vec![record("a", None, 1); deletions]);
    }
}

#[tokio::test]
async fn a_table_with_another_topic_and_a_join_with_exchanged_sides_are_refused() {
    let app = Application::new();
    let [a, b, rows, others] = [app.topic("a", 1).await, app.topic("b", 1).await, app.topic("rows", 1).await, app.topic("others", 1).await];
    let topology = |[left, right, table]: [&String; 3]| {
        let builder = StreamsBuilder::new();
        let [left, right] = [left, right].map(|topic| builder.stream::<String, String>(topic));
        left.join(&right, JoinWindows::within(ms(10)).grace(ms(0)), "pairs", |left, _| left).for_each(|_, _| ());
        builder.table::<String, String>(table, "table");
        builder.build().unwrap()
    };
    app.send([&a, &b, &rows].map(|topic| ProducerRecord::new(topic).key("k").value("v"))).await;
    let streams = Streams::start(&topology([&a, &b, &rows]), app.config("a")).await.unwrap();
    until(|| streams.metrics().records_processed == 3).await;
    close(streams).await;
    for (topics, problem, store) in
        [([&b, &a, &rows], "join's right side", "pairs-this-join-store"), ([&a, &b, &others], "has the rows of", "table")]
    {
        let error = Streams::start(&topology(topics), app.config("a")).await.unwrap_err().to_string();
        let changelog = format!("{}-{store}-changelog", app.id);
        assert!(error.contains(problem) && error.contains(&changelog), "{error}");
        close(Streams::start(&topology(topics), app.config("a").abandon_topic(changelog)).await.unwrap()).await;
    }
    close(Streams::start(&topology([&a, &others, &rows]), app.config("a")).await.unwrap()).await;
}

#[tokio::test]
async fn a_misplaced_key_stops_only_the_joins_that_would_miss_it() {
    type Build = fn(&StreamsBuilder, &str, &str);
    fn stream(builder: &StreamsBuilder, topic: &str) -> KStream<String, String> {
        builder.stream(topic)
    }
    fn windows() -> JoinWindows {
        JoinWindows::within(ms(10)).grace(ms(0))
    }
    fn by_foreign_key(builder: &StreamsBuilder, left: &str, right: &str) {
        let [left, right] = [(left, "left"), (right, "right")].map(|(topic, store)| builder.table::<String, String>(topic, store));
        left.join_foreign(&right, |_, value| Some(value.clone()), "joined", |left, _| left);
    }
    let cases: [(Build, bool); 5] = [
        (
            |it, odd, other| drop(stream(it, other).select_key(|_, key| key.clone()).join(&stream(it, odd), windows(), "j", |it, _| it)),
            true,
        ),
        (
            |it, odd, other| {
                drop(
                    stream(it, other)
                        .select_key(|_, key| key.clone())
                        .join_table(&it.table::<_, String>(odd, "t").latest_rows(), |it, _| it),
                )
            },
            true,
        ),
        (|it, odd, other| by_foreign_key(it, other, odd), true),
        (by_foreign_key, false),
        (|it, odd, other| drop(stream(it, other).join(&stream(it, odd), windows(), "j", |it, _| it)), false),
    ];
    for (number, (build, stops)) in cases.into_iter().enumerate() {
        let (app, builder) = (Application::new(), StreamsBuilder::new());
        let (odd, other) = (app.topic("odd", 2).await, app.topic("other", 2).await);
        build(&builder, &odd, &other);
        let topology = builder.build().unwrap();
        app.send([ProducerRecord::new(&odd).key("k").value("v").partition(1 - partition_of_key(b"k", 2))]).await;
        if stops {
            let streams = Streams::start(&topology, app.config("a")).await.unwrap();
            until(|| streams.state() == State::Stopped).await;
            let error = streams.close().await.unwrap_err().to_string();
            assert!(error.contains("a repartition places this key"), "case {number}: {error}");
        }
        let config = if stops { app.config("a").abandon_topic(&odd) } else { app.config("a") };
        let streams = Streams::start(&topology, config).await.unwrap();
        until(|| streams.metrics().records_processed > 0).await;
        close(streams).await;
    }
}

#[test]
fn a_left_join_waits_for_partners_within_the_grace_period() {
    let builder = StreamsBuilder::new();
    let [orders, payments] = ["orders", "payments"].map(|topic| builder.stream::<String, String>(topic));
    let windows = JoinWindows::within(ms(10)).grace(ms(60));
    orders.left_join(&payments, windows, "paid", |_, payment| payment.unwrap_or("unpaid".to_owned())).to("out");
    let mut driver = TestDriver::new(&builder.build().unwrap()).unwrap();
    let input = [("payments", "clock", 100), ("orders", "a", 80), ("orders", "b", 80), ("payments", "a", 85), ("payments", "clock", 1000)];
    for (topic, key, time) in input {
        driver.pipe_all(topic, [record(key, "paid".to_owned(), time)]).unwrap();
    }
    assert_eq!(driver.read::<String, String>("out").unwrap(), [record("a", "paid".to_owned(), 85), record("b", "unpaid".to_owned(), 80)]);
}
