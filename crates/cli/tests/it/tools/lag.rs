//! A group's partitions are all partitions of its topics, with or without a commit.

use serde_json::json;

use super::{Broker, run, signal, until, wait};

/// The topic `mails` has ten records in each of three partitions. The group `g` has finished the first, and has no other commit.
fn broker_with_a_group() -> Broker {
    let broker = Broker::start();
    broker.tool("topics create mails -p 3").succeeded();
    for partition in 0..3 {
        broker.pipe(&format!("produce mails -p {partition}"), "mail\n".repeat(10).as_bytes()).succeeded();
    }
    broker.tool("group reset-offsets g --topic mails:0 --to-latest --execute").succeeded();
    broker
}

#[test]
fn describe_counts_partitions_without_a_commit_and_missed_records() {
    let broker = broker_with_a_group();
    let plain = broker.tool("group describe g").succeeded();
    assert_eq!(plain.stdout.trim().lines().count(), 2, "Kafka's table has only the commit: {}", plain.stdout);
    assert!(plain.stderr.contains("no offset in 2 of the 3 partitions of 'mails', so LAG omits their 20 records"), "{}", plain.stderr);

    broker.tool("group reset-offsets g --topic mails:1 --to-offset 2 --execute").succeeded();
    broker.tool("trim-prefix mails -p 1 -o 6").succeeded();
    let wide = broker.tool("group describe g --wide").succeeded().stdout;
    assert!(wide.contains("Lag: 14 records, the oldest ") && wide.contains("; 4 missed"), "{wide}");
    let topics = &broker.tool("group describe g --output json").succeeded().json()[0]["topics"];
    assert_eq!(*topics, json!([{ "topic": "mails", "lag": 14, "missed": 4, "uncommitted_partitions": 1 }]));
}

#[test]
fn seek_moves_every_partition_and_kafkas_flag_says_what_it_omits() {
    let broker = broker_with_a_group();
    let reset = broker.tool("consumer-groups --reset-offsets --group g --all-topics --to-latest --execute --output json").succeeded();
    assert_eq!(reset.json().as_array().unwrap().len(), 1);
    assert!(reset.stderr.contains("no offset in 2 of its 3 partitions, which are not reset; --topic mails"), "{}", reset.stderr);

    let moved = |partition, offset, previous: Option<i64>| json!({ "group": "g", "topic": "mails", "partition": partition, "offset": offset, "previous_offset": previous });
    let seek = broker.tool("group seek g --to end --output json").succeeded();
    assert_eq!(seek.json(), json!([moved(0, 10, Some(10)), moved(1, 10, None), moved(2, 10, None)]));
    let seek = broker.tool("group seek g --to 1h --output json").succeeded();
    assert_eq!(seek.json(), json!([moved(0, 0, Some(10)), moved(1, 0, Some(10)), moved(2, 0, Some(10))]));
}

#[test]
fn the_wide_lists_have_totals() {
    let broker = broker_with_a_group();
    broker.tool("trim-prefix mails -p 1 -o 6").succeeded();
    let list = broker.tool("topics list --wide").succeeded().stdout;
    assert!(list.contains("2 topics, 4 partitions, 24 records, ") && list.contains("--internal lists 1 more"), "{list}");
    assert!(broker.tool("topics list --wide --internal").succeeded().stdout.contains("__consumer_offsets"));
    let described = broker.tool("topics describe mails --wide").succeeded().stdout;
    let rows = Vec::from_iter(described.lines().map(|line| Vec::from_iter(line.split_whitespace())));
    assert!(rows.iter().any(|row| row.first() == Some(&"1") && row[4..7] == ["6", "10", "4"]), "{described}");
}

#[test]
fn a_time_without_an_offset_is_refused_unless_the_local_zone_is_utc() {
    let broker = Broker::start();
    let consume = |zone: &str, time: &str| run(broker.command(&format!("consume t -e --since {time}")).env("TZ", zone), b"");
    consume("CET-1", "2026-01-01T12:00").failed(2, "write '2026-01-01T12:00+01:00' for your local time");
    consume("CET-1", "2026-01-01T12:00+01:00").succeeded();
    consume("UTC0", "2026-01-01T12:00").succeeded();
}

#[test]
fn seek_takes_offsets_and_shifts_for_named_partitions() {
    let broker = broker_with_a_group();
    let seek = |flags: &str| {
        let moves = broker.tool(&format!("group seek g {flags} --output json")).succeeded().json();
        Vec::from_iter(moves.as_array().unwrap().iter().map(|it| it["offset"].as_i64().unwrap()))
    };
    assert_eq!(seek("--to -2"), [8]);
    broker.tool("group seek g --to +1 --topics mails:1").failed(1, "give the new offset");
    assert_eq!(seek("--to 3 --topics mails:0,1,t"), [3, 3, 0]);
    broker.tool("group seek g --to +1").failed(2, "--topics mails:0");
    assert!(broker.tool("group seek g --to +1 --all-topics --dry-run").succeeded().stderr.contains("dry run"));
    assert_eq!(seek("--to +1 --topics mails:1"), [4]);
    broker.tool("group seek g --to 20261231 --topics mails").failed(2, "beyond the end, which is 10");
    assert_eq!(seek("--to-offset 99 --topics mails:0"), [10]);
    assert_eq!(seek("--to 10 --topics mails:0"), [10]);
    let refused = broker.tool("group seek g --to +1");
    refused.failed(2, "--topics mails:1");
    assert!(!refused.stderr.contains("is outside"), "{refused:?}");
}

#[test]
fn the_list_ranks_known_lag_before_an_upper_bound() {
    let broker = broker_with_a_group();
    broker.tool("group seek a-done --to end --topics mails").succeeded();
    broker.tool("share-groups reset-offsets queue --topic t --to-earliest --execute").succeeded();
    let member = broker.command("consume mails -g b-new -X enable.auto.commit=false").spawn().unwrap();
    until(|| broker.tool("group describe b-new --wide").stdout.contains("Lag: up to 30 records\n\n"));
    let list = broker.on_terminal("group list", "").succeeded().stdout;
    signal(member.id(), "TERM");
    wait(member);
    let rows = Vec::from_iter(list.lines().skip(1).map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
    let expected =
        ["g Classic Empty 0 20 ", "b-new Classic Stable 1 up to 30 up to ", "a-done Classic Empty 0 0 0s", "queue Share Empty 0 0"];
    assert!(rows.len() == 4 && rows.iter().zip(expected).all(|(row, start)| row.starts_with(start)), "{list}");
    let piped = broker.tool("group list --topic t").succeeded().stdout;
    assert_eq!(Vec::from_iter(piped.split_whitespace()), ["GROUP", "TYPE", "PROTOCOL", "queue", "Share", "share"]);
    assert!(broker.tool("group describe queue --wide").succeeded().stdout.contains("Share group queue: Empty"));
}

#[test]
fn many_groups_have_the_lag_that_each_has_alone() {
    let broker = broker_with_a_group();
    for offset in 0..9 {
        broker.tool(&format!("group reset-offsets g{offset} --topic mails:1 --to-offset {offset} --execute")).succeeded();
    }
    let all = broker.tool("consumer-groups --describe --all-groups --output json").succeeded().json();
    assert_eq!(all.as_array().unwrap().len(), 10);
    for group in all.as_array().unwrap() {
        let alone = broker.tool(&format!("consumer-groups --describe --group {} --output json", group["group"].as_str().unwrap()));
        assert_eq!(*group, alone.succeeded().json()[0]);
    }
    let listed = broker.tool("group list --wide").succeeded().stdout;
    assert!(listed.lines().any(|line| line.starts_with("g8 ") && line.contains(" 22 ")), "{listed}");
}
