//! `group seek` with `--live` and `--skip`. The members are `milena consume`.

use std::io::{BufRead, BufReader};
use std::process::Child;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::{Broker, MILENA, signal, until, wait};

const CLASSIC: &str = "-X group.protocol=classic -X heartbeat.interval.ms=100";
const MODERN: &str = "-X group.protocol=consumer";
/// The member reads every record, and the group's offset stays where it is.
pub(super) const NO_COMMITS: &str = "-X enable.auto.commit=false";

/// A member of the group `g`, with the lines that it has printed.
pub(super) struct Member {
    process: Child,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Member {
    pub(super) fn join(broker: &Broker, flags: &str) -> Self {
        let mut process = broker.command(&format!("consume t -g g --from-beginning -X client.id=app {flags}")).spawn().unwrap();
        let (output, lines) = (BufReader::new(process.stdout.take().unwrap()), Arc::new(Mutex::new(Vec::new())));
        let printed = Arc::clone(&lines);
        std::thread::spawn(move || output.lines().map_while(Result::ok).for_each(|line| printed.lock().unwrap().push(line)));
        Self { process, lines }
    }

    #[track_caller]
    pub(super) fn expect(&self, letters: &str) {
        until(|| self.lines.lock().unwrap().concat().len() >= letters.len());
        assert_eq!(self.lines.lock().unwrap().concat(), letters);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The topic `t` has the records a to e.
fn broker_with(options: &str) -> Broker {
    let heartbeats = "--override group.consumer.min.heartbeat.interval.ms=100 --override group.consumer.heartbeat.interval.ms=100";
    let broker = Broker::start_with(tempfile::tempdir().unwrap(), MILENA.into(), &format!("server {heartbeats} {options}"));
    broker.tool("topics create t -p 1").succeeded();
    broker.pipe("produce t", b"a\nb\nc\nd\ne\n").succeeded();
    broker
}

fn group(broker: &Broker) -> Value {
    broker.tool("group describe g --output json").succeeded().json()[0].take()
}

fn moved(broker: &Broker, flags: &str) -> [Value; 2] {
    let mut row = broker.tool(&format!("group seek g --live {flags} --output json")).succeeded().json()[0].take();
    assert_eq!([&row["outcome"], &row["assigned_to"]["client_id"]], ["moved", "app"]);
    [row["previous_offset"].take(), row["offset"].take()]
}

#[test]
fn a_running_group_is_rewound_only_with_the_flag() {
    for protocol in [CLASSIC, MODERN] {
        let broker = broker_with("");
        let member = Member::join(&broker, protocol);
        member.expect("abcde");
        broker.tool("group seek g --to start").failed(1, "add --live");
        broker.tool("group seek g --skip 1 --topics t:0").failed(1, "add --live");
        let preview = broker.tool("group seek g --live --to 3 --topics t --dry-run").succeeded();
        assert_eq!(preview.stderr.contains("pauses all partitions"), protocol == CLASSIC, "{preview:?}");
        assert_eq!(moved(&broker, "--to 3 --topics t"), [5, 3]);
        member.expect("abcdede");
        assert_eq!(moved(&broker, "--to -4"), [5, 1]);
        member.expect("abcdedebcde");
        assert!(broker.tool("group describe g --wide").succeeded().stdout.contains("live_seek"));
        broker.tool("topics create other").succeeded();
        let unread = broker.tool("group seek g --live --to start --topics other").succeeded();
        assert!(unread.stderr.contains("no member of the group subscribes to that topic"), "{unread:?}");
    }
}

#[test]
fn a_skip_moves_only_a_group_that_is_at_its_record() {
    for protocol in [CLASSIC, MODERN] {
        let broker = broker_with("");
        broker.tool("group seek g --to 1 --topics t:0").succeeded();
        let member = Member::join(&broker, &format!("{protocol} {NO_COMMITS}"));
        member.expect("bcde");
        broker.tool("group seek g --live --skip 5").failed(1, "has no record at offset 5");
        assert_eq!(moved(&broker, "--skip 1"), [1, 2]);
        member.expect("bcdecde");
        broker.tool("group seek g --live --skip 3").failed(1, "it is at offset 2; to skip those records too, use --to 4");
        member.expect("bcdecdecde");
        assert_eq!(moved(&broker, "--to +1"), [2, 3]);
        member.expect("bcdecdecdede");
        broker.tool("group seek g --live --skip 1").failed(1, "has passed offset 1");
        assert!(broker.tool("group seek g --live --skip 2").succeeded().stderr.contains("had already committed that record"));
        member.expect("bcdecdecdedede");
    }
}

#[test]
fn a_skip_moves_nothing_if_the_member_commits_more_at_the_release() {
    for flags in ["--skip 1", "--to +1"] {
        let broker = broker_with("");
        broker.tool("group seek g --to 1 --topics t:0").succeeded();
        let member = Member::join(&broker, &format!("{CLASSIC} -X auto.commit.interval.ms=600000"));
        member.expect("bcde");
        let refused = broker.tool(&format!("group seek g --live {flags} --output json"));
        refused.failed(1, "the group is at offset 5 of t-0, so it has passed offset 1");
        assert_eq!([&refused.json()[0]["outcome"], &refused.json()[0]["previous_offset"]], [&json!("not_moved"), &json!(5)]);
        broker.pipe("produce t", b"f\n").succeeded();
        member.expect("bcdef");
    }
}

#[test]
fn a_skip_passes_markers_and_needs_no_flag_for_a_stopped_group() {
    let broker = Broker::start();
    for end in [2, 4] {
        broker.tool("producer-perf --topic t --payload-monotonic --num-records 1 --throughput -1 --transactional-id x").succeeded();
        until(|| broker.end_offset() == end);
    }
    let skip = |offset| broker.tool(&format!("group seek g --skip {offset} --topics t --output json"));
    skip(2).failed(1, "it has no offset there");
    assert_eq!(skip(0).succeeded().json()[0]["offset"], 1);
    assert_eq!(skip(2).succeeded().json()[0]["offset"], 3);
    assert_eq!(skip(2).succeeded().json()[0]["offset"], 3, "a repeated skip changes nothing");
    skip(0).failed(1, "has passed offset 0");
}

#[test]
fn a_member_that_does_not_respond_is_named_and_removed_only_on_request() {
    for protocol in [CLASSIC, MODERN] {
        let broker = broker_with("");
        broker.tool("group seek g --to 1 --topics t:0").succeeded();
        let member = Member::join(&broker, &format!("{protocol} {NO_COMMITS}"));
        member.expect("bcde");
        signal(member.process.id(), "STOP");
        let late = broker.tool("group seek g --live --skip 1 --live-timeout 1s");
        late.failed(1, "still waited for client \"app\" on 127.0.0.1");
        assert!(late.stdout.contains(" no ") && late.stderr.contains("--remove-late"), "{late:?}");
        let unchanged = group(&broker);
        assert_eq!((&unchanged["offsets"][0]["offset"], unchanged["members"].as_array().unwrap().len()), (&json!(1), 1));
        let removed = broker.tool("group seek g --live --skip 1 --live-timeout 1s --remove-late").succeeded();
        assert!(removed.stderr.contains("was removed"), "{removed:?}");
        assert_eq!(group(&broker)["offsets"][0]["offset"], 2);
    }
}

#[test]
fn a_cancelled_or_killed_command_gives_the_partition_back() {
    for name in ["INT", "KILL"] {
        let broker = broker_with("");
        let member = Member::join(&broker, CLASSIC);
        member.expect("abcde");
        signal(member.process.id(), "STOP");
        let seek = broker.command("group seek g --live --to start --topics t").spawn().unwrap();
        until(|| group(&broker)["state"] == "PreparingRebalance");
        broker.tool("group seek g --live --to end --topics t").failed(1, "another live seek");
        signal(seek.id(), name);
        let ended = wait(seek);
        if name == "INT" {
            ended.failed(130, "the seek was cancelled, and nothing was moved");
        }
        signal(member.process.id(), "CONT");
        broker.pipe("produce t", b"f\n").succeeded();
        member.expect("abcdef");
    }
}

#[test]
fn a_live_seek_needs_read_on_the_group_and_the_topic() {
    let authorizer = "--override authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = broker_with(&format!("{authorizer} --override allow.everyone.if.no.acl.found=true"));
    let member = Member::join(&broker, CLASSIC);
    member.expect("abcde");
    signal(member.process.id(), "STOP");
    for resource in ["--group g", "--topic t"] {
        let acl = format!("--allow-principal User:ANONYMOUS --operation Describe {resource}");
        broker.tool(&format!("acls --add {acl}")).succeeded();
        let refused = broker.tool("group seek g --live --to start --topics t");
        assert!(refused.code == Some(1) && refused.stderr.contains("READ on this"), "{refused:?}");
        broker.tool(&format!("acls --remove --force {acl}")).succeeded();
    }
    assert_eq!(group(&broker)["state"], "Stable");
}

#[test]
fn a_share_group_and_wrong_flags_are_refused() {
    let broker = broker_with("");
    let mut worker = broker.command("share-consume --topic t --group g").spawn().unwrap();
    until(|| broker.tool("share-groups describe g --state").stdout.contains("Stable"));
    broker.tool("group seek g --live --to start --topics t").failed(1, "use `milena share-groups reset-offsets`");
    worker.kill().unwrap();
    worker.wait().unwrap();
    broker.tool("group seek g --skip 1 --to 2").failed(2, "cannot be used with");
    broker.tool("group seek g --to start --remove-late").failed(2, "--live");
    broker.tool("group seek g --to start --live --live-timeout 2h").failed(2, "up to 1h");
    broker.tool("group seek --all-groups --to start --live").failed(2, "one group at a time");
    broker.tool("group describe g --live").failed(2, "cannot be used with");
}
