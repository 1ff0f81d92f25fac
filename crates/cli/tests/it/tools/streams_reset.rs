//! `streams-reset`: what it changes, and when it refuses.

use super::{Broker, run};

fn application() -> Broker {
    let broker = Broker::start();
    for topic in ["app-counts-changelog", "app-counts-repartition", "app-output", "other-counts-changelog"] {
        broker.tool(&format!("topics --create --topic {topic}")).succeeded();
    }
    run(&mut broker.command("produce --topic t"), b"a\nb\nc\n").succeeded();
    broker.tool("consumer-groups --reset-offsets --group app --topic t --to-latest --execute").succeeded();
    broker
}

fn state(broker: &Broker) -> (String, Vec<String>) {
    let offsets = broker.tool("consumer-groups --reset-offsets --group app --topic t --to-current --dry-run --export").succeeded().stdout;
    let topics = broker.tool("topics --list").succeeded().stdout;
    (offsets.trim().to_owned(), topics.lines().filter(|topic| topic.contains('-')).map(str::to_owned).collect())
}

#[test]
fn it_rewinds_the_input_and_deletes_only_the_internal_topics() {
    let broker = application();
    let before = state(&broker);
    let plan = broker.tool("streams-reset --application-id app --input-topics t --dry-run").succeeded().stdout;
    assert!(plan.contains("Topic: t Partition: 0 Offset: 0") && plan.contains("[app-counts-changelog, app-counts-repartition]"), "{plan}");
    broker.tool("streams-reset --application-id app --input-topics t,typo --dry-run").failed(1, "[typo] do not exist");
    broker.tool("streams-reset --application-id app --internal-topics app-output").failed(1, "not an internal topic");
    assert_eq!(state(&broker), before);

    broker.tool("streams-reset --application-id app --input-topics t --shift-by -1 --internal-topics app-counts-changelog").succeeded();
    assert_eq!((state(&broker).0.as_str(), state(&broker).1.len()), ("t,0,2", 3));
    broker.tool("streams-reset --application-id app --input-topics t").succeeded();
    assert_eq!(state(&broker), ("t,0,0".into(), vec!["app-output".into(), "other-counts-changelog".into()]));
    broker.tool("streams-reset --application-id app --intermediate-topics t").succeeded();
    assert_eq!(state(&broker).0, "t,0,3");

    broker.tool("topics --create --topic app-v2-counts-changelog").succeeded();
    broker.tool("consumer-groups --reset-offsets --group app-v2 --topic t --to-latest --execute").succeeded();
    broker.tool("streams-reset --application-id app").failed(1, "may belong to the application 'app-v2'");
}

#[test]
fn it_needs_force_while_the_group_has_members() {
    let broker = Broker::start();
    run(&mut broker.command("produce --topic t"), b"a\n").succeeded();
    let mut member = broker.command("consume --topic t --group app --from-beginning").spawn().unwrap();
    std::io::Read::read_exact(member.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    member.kill().unwrap();
    member.wait().unwrap();
    broker.tool("streams-reset --application-id app --input-topics t --to-latest").failed(1, "use --force");
    broker.tool("streams-reset --application-id app --input-topics t --to-latest --force").succeeded();
    assert_eq!(state(&broker).0, "t,0,1");
}
