//! An application continues from what a release has stored: its state directory, changelogs, repartition topics and offsets.
//!
//! Never regenerate a sample. Before a format changes, add one with `KEEP=NAME cargo xtask test streams --test it released_state::this`.

use std::path::{Path, PathBuf};
use std::process::Command;

use milena_client::admin::{Admin, NewTopic};
use milena_client::{ClientConfig, Producer, ProducerConfig, ProducerRecord};
use milena_os::Os;
use milena_streams::{JoinWindows, SessionWindows, Streams, StreamsBuilder, StreamsConfig, Topology, Windows};
use milena_testkit::TestBroker;

use crate::fixture::{Output, close, ms};

/// Each with the name that pins the topic before `join_table`. Release 0.1.0 numbered that topic. The broker of a sample can be a later one.
const SAMPLES: [(&str, Option<&str>); 4] =
    [("0.1.0", Some("KSTREAM-JOIN-0000000023")), ("0.5.0", None), ("0.11.0", None), ("0.12.0", None)];
const TOPICS: [&str; 5] = ["customers", "regions", "orders", "payments", "out"];

/// Has a store of each kind. An order's value is its customer, and a customer's value is its region.
fn topology(pinned: Option<&str>) -> Topology {
    let builder = StreamsBuilder::new();
    let customers = builder.table::<String, String>("customers", "customers");
    let regions = builder.table::<String, String>("regions", "regions");
    customers.join_foreign(&regions, |_, region| Some(region.clone()), "located", |_, name| format!("in {name}")).to("out");
    let orders = builder.stream::<String, String>("orders");
    let payments = builder.stream::<String, String>("payments");
    orders
        .left_join(&payments, JoinWindows::within(ms(1000)).grace(ms(0)), "paid", |_, payment| payment.unwrap_or("unpaid".to_owned()))
        .to("out");
    let rekeyed = orders.select_key(|_, customer| customer.clone());
    let rekeyed = pinned.map_or(rekeyed.clone(), |name| rekeyed.repartition(name, None));
    let by_customer = rekeyed.join_table(&customers.in_event_time(ms(1000)), |_, region| region).group_by_key();
    by_customer.count("counts").map_values(|count| format!("total {count}")).to("out");
    let windows =
        by_customer.windowed_by(Windows::tumbling(ms(1000)).grace(ms(0))).count("windows").suppress_until_window_closes("open-windows");
    windows.to_stream().map(|window, count| (window.key, format!("window {count:?}"))).to("out");
    let sessions = by_customer
        .sessions(SessionWindows::with_gap(ms(1000)).grace(ms(0)))
        .count("sessions")
        .suppress_until_window_closes("open-sessions");
    sessions.to_stream().flat_map(|window, count| count.map(|count| (window.key, format!("session {count}")))).to("out");
    builder.build().unwrap()
}

struct Site {
    broker: TestBroker,
    address: String,
    state: PathBuf,
}

impl Site {
    async fn open(directory: &Path) -> Self {
        let logs = directory.join("broker");
        // Nothing expires, however old the sample is.
        let options = [
            ("log.dirs", logs.to_str().unwrap()),
            ("log.initial.task.delay.ms", "86400000"),
            ("log.cleaner.enable", "false"),
            ("offsets.retention.minutes", "2147483647"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
            ("group.initial.rebalance.delay.ms", "0"),
        ];
        let broker = TestBroker::start_with(Os::real(), &options).await;
        Self { address: broker.address().to_string(), broker, state: directory.join("state") }
    }

    async fn start(&self, pinned: Option<&str>) -> Streams {
        Streams::start(&topology(pinned), StreamsConfig::new("sample", &self.address).exactly_once().state_dir(&self.state)).await.unwrap()
    }

    async fn send(&self, topic: &str, key: &str, value: &str, timestamp: i64) {
        let producer = Producer::new(ProducerConfig::new(&self.address)).unwrap();
        producer.send(ProducerRecord::new(topic).key(key).value(value).timestamp(timestamp)).await.unwrap().await.unwrap();
    }
}

async fn expect(output: &mut Output, expected: &[&str]) {
    let mut found = output.texts(expected.len()).await;
    found.sort();
    assert_eq!(found, expected);
}

const FIRST_RESULTS: [&str; 2] = ["ada=in North", "ada=total 1"];

async fn fill(directory: &Path) {
    let site = Site::open(directory).await;
    let topics = TOPICS.map(|name| NewTopic::new(name).partitions(1).config("retention.ms", "-1"));
    Admin::new(ClientConfig::new(&site.address)).unwrap().try_create_topics(&topics).await.unwrap().all().unwrap();
    site.send("regions", "n", "North", 1000).await;
    site.send("customers", "ada", "n", 2000).await;
    site.send("orders", "first", "ada", 10_000).await;
    let streams = site.start(None).await;
    expect(&mut Output::at(&site.address, "out", 1), &FIRST_RESULTS).await;
    close(streams).await;
    site.broker.stop().await;
}

/// Returns the number of records that were restored from changelogs.
async fn continue_in(directory: &Path, pinned: Option<&str>) -> u64 {
    let site = Site::open(directory).await;
    let mut output = Output::at(&site.address, "out", 1);
    expect(&mut output, &FIRST_RESULTS).await;
    site.send("regions", "n", "Far North", 10_100).await;
    site.send("orders", "second", "ada", 10_200).await;
    site.send("payments", "first", "card", 10_300).await;
    let streams = site.start(pinned).await;
    expect(&mut output, &["ada=in Far North", "ada=total 2", "first=card"]).await;
    site.send("orders", "third", "ada", 13_000).await;
    expect(&mut output, &["ada=session 2", "ada=total 3", "ada=window Some(2)", "second=unpaid"]).await;
    let restored = streams.metrics().records_restored;
    close(streams).await;
    site.broker.stop().await;
    restored
}

fn tar(directory: &Path, mode: &str, sample: &str) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/samples/{sample}.tar.gz"));
    let mut command = Command::new("tar");
    command.current_dir(directory).args(["--exclude=milena-reserve.*", mode]).arg(archive).args(["broker", "state"]);
    assert!(command.status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn this_build_continues_from_its_own_state() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path()).await;
    if let Ok(name) = std::env::var("KEEP") {
        tar(directory.path(), "-cSzf", &name);
    }
    assert_eq!(continue_in(directory.path(), None).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_sample_continues_from_its_state_directory_and_from_its_changelogs() {
    for (sample, pinned) in SAMPLES {
        for has_state in [true, false] {
            let directory = tempfile::tempdir().unwrap();
            tar(directory.path(), "-xzf", sample);
            if !has_state {
                std::fs::remove_dir_all(directory.path().join("state")).unwrap();
            }
            assert_eq!(continue_in(directory.path(), pinned).await == 0, has_state, "{sample}");
        }
    }
}
