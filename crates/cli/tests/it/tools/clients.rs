//! `milena clients`, and the rebalances in `milena group describe`.

use super::Broker;

/// It would move a terminal's cursor.
const ESCAPE: &str = "\u{1b}[2J";

#[test]
fn the_clients_of_a_topic_are_listed_as_text() {
    let broker = Broker::start();
    assert!(broker.tool("clients --topic t").succeeded().stdout.contains("Earlier clients are unknown"));
    broker.pipe(&format!("produce t -X client.id=writer{ESCAPE}"), b"a\n").succeeded();
    broker.tool("consume t --partition 0 --from-beginning --max-messages 1 -X client.id=reader").succeeded();
    let table = broker.tool("clients --topic t").succeeded().stdout;
    assert!(
        table.contains(r"writer\u{1b}[2J") && table.contains("reader") && table.contains("milena-client") && !table.contains(ESCAPE),
        "{table}"
    );
    let listing = broker.tool("clients --output json").succeeded().json();
    let clients = listing["clients"].as_array().unwrap();
    assert!(clients.iter().any(|it| it["client_id"] == format!("writer{ESCAPE}") && it["written"]["t"].is_i64()), "{listing}");
    assert!(listing["brokers"][0]["since_ms"].is_i64() && listing["missing_brokers"] == serde_json::json!([]), "{listing}");
    assert!(broker.tool("clients --limit 1").succeeded().stderr.contains("raise --limit"));
    broker.tool("clients --topic absent").failed(1, "the topic does not exist");
}

#[test]
fn a_group_shows_its_last_rebalances_but_not_in_kafkas_table() {
    let broker = Broker::start();
    broker.pipe("produce t", b"a\n").succeeded();
    broker.tool(&format!("consume t --group g --from-beginning --max-messages 1 -X client.id=worker{ESCAPE}")).succeeded();
    let overview = broker.tool("group describe g --wide").succeeded().stdout;
    assert!(
        overview.lines().any(|line| line.contains("member_left") && line.contains("worker")) && !overview.contains(ESCAPE),
        "{overview}"
    );
    assert_eq!(broker.tool("group describe g --output json").succeeded().json()[0]["rebalances"][0]["cause"], "member_left");
    assert!(!broker.tool("consumer-groups --describe --group g").succeeded().stdout.contains("member_left"));
}

#[test]
fn a_group_name_cannot_control_the_terminal() {
    let broker = Broker::start();
    broker.pipe("produce t", b"a\n").succeeded();
    broker.tool(&format!("consume t --group g{ESCAPE} --from-beginning --max-messages 1")).succeeded();
    for line in ["group list", "consumer-groups --list", "consumer-groups --describe --all-groups"] {
        let output = broker.tool(line).succeeded().stdout;
        assert!(output.contains(r"g\u{1b}[2J") && !output.contains(ESCAPE), "{line}: {output}");
    }
}
