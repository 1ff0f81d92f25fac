//! The share tools' additions to Kafka's, and the replay of dead letters.

use serde_json::{Value, json};

use super::Broker;

const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name=dead";

/// The topics `t` and `dead`, and the group `g`, which starts at the first record.
fn queue(options: &str) -> Broker {
    let broker = Broker::start();
    broker.tool("topics --create --topic dead --partitions 1 --config errors.deadletterqueue.group.enable=true").succeeded();
    broker.tool(&format!("configs --alter --group g --add-config share.auto.offset.reset=earliest,{options}")).succeeded();
    broker
}

fn take(broker: &Broker, count: usize, flags: &str) -> Vec<Value> {
    lines(&broker.tool(&format!("share-consume --topic t --group g --max-messages {count} --output json {flags}")).succeeded().stdout)
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The broker writes dead letters after it has confirmed the rejection.
fn wait_for_dead_letters(broker: &Broker, count: usize) {
    broker.tool(&format!("consume --topic dead --partition 0 --offset earliest --max-messages {count}")).succeeded();
}

#[test]
fn records_that_are_not_printed_are_not_released() {
    // A released record would not return during this test.
    let broker = queue("share.retry.backoff.ms=300000,share.delivery.count.limit=10");
    broker.pipe("produce --topic t", b"a\nb\nc\nd\ne\nf\n").succeeded();
    for value in ["a", "b", "c"] {
        let record = &take(&broker, 1, "")[0];
        assert_eq!((&record["value"], &record["delivery_count"]), (&json!(value), &json!(1)));
    }
    let group = &broker.tool("share-groups --describe --group g --output json").succeeded().json()[0];
    assert_eq!((&group["state"], &group["offsets"][0]["lag"]), (&json!("Empty"), &json!(3)));
    broker.tool("share-consume --topic t --command-property auto.offset.reset=earliest").failed(1, "share.auto.offset.reset");
    for _ in 0..2 {
        broker.tool("share-consume --topic t --group g --value-deserializer LongDeserializer").failed(1, "cannot format offset 3 of t-0");
    }
    for value in ["d\n", "e\n", "f\n"] {
        assert_eq!(broker.tool("kafka-console-share-consumer --topic t --group g --max-messages 1").succeeded().stdout, value);
    }
}

#[test]
fn share_groups_leaves_groups_of_other_types_alone() {
    let broker = Broker::start();
    broker.tool("consumer-groups --reset-offsets --group readers --topic t --to-earliest --execute").succeeded();
    broker.tool("share-groups --delete --group readers").failed(1, "could not be deleted");
    broker.tool("share-groups --delete --group typo").failed(1, "could not be deleted");
    broker.tool("share-groups --reset-offsets --group readers --topic t --to-latest --execute").failed(1, "readers");
    assert_eq!(broker.tool("consumer-groups --list").succeeded().stdout, "readers\n");
}

#[test]
fn dead_letters_are_replayed_once_without_their_cause_and_delay() {
    for copy in [true, false] {
        let broker = queue(&format!("{DEAD_LETTERS},errors.deadletterqueue.copy.record.enable={copy}"));
        let input = b"trace:1,milena.delay.ms:5\tk1\ta\ntrace:2\tk2\tb\n";
        broker.pipe("produce --topic t --reader-property parse.key=true --reader-property parse.headers=true", input).succeeded();
        take(&broker, 2, "--reject");
        wait_for_dead_letters(&broker, 2);
        let listed = lines(&broker.tool("dead-letters --group g --list --output json").succeeded().stdout);
        assert_eq!(Vec::from_iter(listed.iter().map(|letter| &letter["cause"]["offset"])), [0, 1]);
        assert_eq!(broker.tool("dead-letters --group other --topic dead --list").succeeded().stdout, "");
        for (flags, replayed) in [("--max-messages 1", "1 dead letter "), ("", "1 dead letter "), ("", "0 dead letters")] {
            let stdout = broker.tool(&format!("dead-letters --group g --replay {flags}")).succeeded().stdout;
            assert!(stdout.starts_with(&format!("Replayed {replayed}")), "{stdout}");
        }
        let again = Vec::from_iter(take(&broker, 2, "").iter().map(|it| json!([it["key"], it["value"], it["headers"]])));
        assert_eq!(again, [json!(["k1", "a", [{"name": "trace", "value": "1"}]]), json!(["k2", "b", [{"name": "trace", "value": "2"}]])]);
        broker.tool("dead-letters --group g --replay --from-beginning --max-messages 1").succeeded();
        assert_eq!(broker.tool("dead-letters --group g --list").succeeded().stdout, "");
        assert_eq!(broker.end_offset(), 5);
    }
}

#[test]
fn a_dead_letter_that_cannot_be_replayed_stops_the_run_until_it_is_skipped() {
    let broker = queue(DEAD_LETTERS);
    broker.tool("share-groups --reset-offsets --group g --topic t --to-earliest --execute").succeeded();
    broker.tool("configs --alter --topic t --add-config max.message.bytes=200").succeeded();
    let large: String = (0..400_u32).map(|number| number.wrapping_mul(2_654_435_761).to_string()).collect();
    let cause =
        |topic, offset| format!("__dlq.errors.group:g,__dlq.errors.topic:{topic},__dlq.errors.partition:0,__dlq.errors.offset:{offset}");
    let letters = [
        ("t", "0", "a"),
        ("t", "x", "b"),
        ("gone", "0", "c"),
        ("t", "99", "NULL"),
        ("dead", "0", "d"),
        ("t", "1", large.as_str()),
        ("t", "2", "e"),
    ];
    let input: String = letters.iter().map(|(topic, offset, value)| format!("{}\t{value}\n", cause(topic, offset))).collect();
    broker
        .pipe("produce --topic dead --reader-property parse.headers=true --reader-property null.marker=NULL", input.as_bytes())
        .succeeded();
    broker.tool("dead-letters --group g --replay --to-topic typo").failed(1, "topic typo does not exist");
    for _ in 0..2 {
        broker.tool("dead-letters --group g --replay").failed(1, "offset 1 of dead-0: the header __dlq.errors.offset");
        assert_eq!(broker.end_offset(), 1);
    }
    let skipping = broker.tool("dead-letters --group g --replay --skip-message-on-error --source-topic gone");
    ["gone-0 does not exist", "offset 99 of t-0 has been deleted", "does not read its topic \"dead\"", "MESSAGE_TOO_LARGE", "skipped 5"]
        .iter()
        .for_each(|reason| skipping.failed(1, reason));
    assert_eq!(broker.end_offset(), 2);
    broker.tool("dead-letters --group unset --list").failed(1, "has no errors.deadletterqueue.topic.name");
}
