//! `group describe` says why a partition does not advance.

use super::live_seek::{Member, NO_COMMITS};
use super::{Broker, until};

#[test]
fn a_group_is_stuck_only_if_an_old_record_waits_and_its_commit_stays() {
    let broker = Broker::start();
    let hour_ago = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() - 3_600_000;
    for record in [format!(r#"{{"value":"a","timestamp":{hour_ago}}}"#), r#"{"value":"b"}"#.to_owned()] {
        broker.pipe("produce t --input json", record.as_bytes()).succeeded();
    }
    broker.tool("group seek g --to start --topics t").succeeded();
    let describe = || broker.tool("group describe g --wide").succeeded().stdout;
    assert!(describe().contains("No members: Records are waiting"));

    let member = Member::join(&broker, NO_COMMITS);
    member.expect("ab");
    let stuck = describe();
    assert!(stuck.contains("Not committing: The group's offset in t-0 did not move in "), "{stuck}");
    let (_, command) = stuck.lines().find_map(|line| line.split_once("To see the next record: milena ")).unwrap();
    assert!(broker.tool(command).succeeded().stdout.ends_with("\ta\n"));
    let causes = || broker.tool("group describe g --lag-seconds --output json").succeeded().json()[0]["causes"].take();
    assert_eq!(causes()[0]["title"], "Not committing");

    broker.tool("group seek g --topics t:0 --skip 0 --live").succeeded();
    assert_eq!(causes().as_array().unwrap().len(), 0, "the next record is young");
}

#[test]
fn an_open_transaction_is_named_and_its_record_is_not_skipped() {
    let broker = Broker::start();
    broker.pipe("produce t", b"a\n").succeeded();
    let perf = "producer-perf --topic t --payload-monotonic --num-records 2 --throughput 0.001 --transactional-id slow";
    let mut producer = broker.command(perf).spawn().unwrap();
    until(|| broker.end_offset() == 2);
    producer.kill().unwrap();
    producer.wait().unwrap();
    let member = Member::join(&broker, "--isolation-level read_committed");
    member.expect("a");
    let cause = "Open transaction: A transaction of transactional ID slow is open in t-0 from offset 1";
    until(|| broker.tool("group describe g --wide").succeeded().stdout.contains(cause));
    broker.tool("group seek g --topics t:0 --skip 1 --live").failed(1, "a transaction is open in t-0 from offset 1");
}
