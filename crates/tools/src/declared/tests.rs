use proptest::prelude::*;

use super::plan::may_delete_records;
use super::*;

mod access;
mod teams;

fn parse(source: &str, text: &str) -> Result<Vec<DeclaredTopic>, DeclarationError> {
    super::parse(source, text).map(|declaration| declaration.topics)
}

const TOML: &str = "[topics.\"a.b\"]\npartitions = 1_0\nreplication.factor = 3\nretention.ms = \"1s\"\n\
    \"cleanup.policy\" = [\"compact\", \"delete\"]\nmin.cleanable.dirty.ratio = 0.50\npreallocate = false\n";
const JSON: &str = r#"{"topics": {"a.b": {"partitions": "10", "replication_factor": 3.0, "retention.ms": 1000,
    "cleanup.policy": "compact, delete", "min.cleanable.dirty.ratio": 0.5, "preallocate": "FALSE"}}}"#;

#[test]
fn all_spellings_give_the_same_topic() {
    let topics = parse("f", TOML).unwrap();
    assert_eq!((topics[0].name.as_str(), topics[0].partitions, topics[0].replication_factor), ("a.b", Some(10), Some(3)));
    assert_eq!(Vec::from_iter(topics[0].options.values()), ["compact,delete", "0.5", "false", "1000"]);
    for text in [JSON, &TOML.replace('\n', "\r\n"), &TOML.replace('\n', "\r")] {
        assert_eq!(parse("f", text).unwrap(), topics);
    }
}

#[test]
fn an_error_names_its_line_and_its_cause() {
    let deep = format!("{}1{}", "{\"a\":".repeat(9999), "}".repeat(9999));
    for (text, expected) in [
        ("", "f:1: the file has no topics"),
        ("\n[topic.a]", "f:2: unknown key `topic`"),
        ("\n[[topics]]\nname = 'a'", "f:2: `topics` must be a table"),
        ("[topics]\na = 3", "f:2: `a` must be a table"),
        ("[topics.a]\n[topics.a]", "f:2: invalid TOML"),
        ("\n[topics.shop.orders]", "f:2: `orders` begins no topic option"),
        ("[topics.a]\npartitions = 0", "f:2: partitions=0"),
        ("[topics.a]\nreplicas = 3", "f:2: unknown key `replicas`; expected partitions, replication.factor"),
        ("[topics.a]\n\nretention.m = 1", "f:3: unknown option `retention.m`; did you mean `retention.ms`?"),
        ("[topics.a]\nmessage.format.version = '3.0'", "f:2: Kafka 4 has removed the option `message.format.version`"),
        ("[topics.a]\nmessage.timestamp.difference.max.ms = 1", "f:2: Kafka 4 has removed the option `message.timestamp.difference"),
        ("[topics.a]\nretention.ms = 'long'", "f:2: retention.ms=long"),
        ("[topics.a]\nretention.ms = 1\n'retention.ms' = 2", "f:3: retention.ms is set twice"),
        ("{\"topics\": {\n\"a\": {},\n\"a\": {}}}", "f:3: duplicate key `a`"),
        ("{\"topics\": {\"a\": {\n\"partitions\": null}}}", "f:2: the value of `partitions`"),
        ("{\"topics\": {\n\"a\": {},\n}}", "f:3: invalid JSON"),
        (&deep, "f:1: objects are nested"),
        (&format!("{}a = 1", "a.".repeat(9999)), "f:1: invalid TOML"),
    ] {
        let error = parse("f", text).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn an_entry_of_the_variable_takes_options() {
    let expected =
        parse("V", "[topics.a--config]\npartitions = 3\nreplication.factor = 1\ncleanup.policy = 'compact'\nsegment.ms = 60000").unwrap();
    for options in [
        ":compact --config=segment.ms=60000",
        ":compact  --config segment.ms=1m",
        " --config segment.ms=1m --config cleanup.policy=compact",
    ] {
        assert_eq!([DeclaredTopic::from_entry("V:1", &format!("a--config:3:1{options}")).unwrap()], expected[..]);
    }
    for entry in ["a:3:1:compact --config", "a:3:1 --config segment.ms", "a:3:1 --configs a=b", "a:3:1 --config unknown=1"] {
        assert!(DeclaredTopic::from_entry("V", entry).is_err(), "{entry}");
    }
}

#[test]
fn only_the_direction_that_deletes_needs_confirmation() {
    for (option, keeps, deletes) in [
        ("retention.ms", "10", "9"),
        ("retention.bytes", "-1", "9"),
        ("cleanup.policy", "compact", "compact,delete"),
        ("cleanup.policy", "", "compact"),
        ("remote.storage.enable", "true", "false"),
    ] {
        assert!(may_delete_records(option, keeps, deletes), "{option}");
        assert!(!may_delete_records(option, deletes, keeps) && !may_delete_records(option, deletes, deletes), "{option}");
    }
}

proptest! {
    #[test]
    fn a_damaged_file_is_read_or_refused_at_one_of_its_lines(
        text in prop::sample::select(&[TOML, JSON][..]),
        start in 0..140_usize,
        length in 0..9_usize,
        noise in "[\\[\\]{}\"'=:,.\\\\\né0a]{0,4}",
    ) {
        let mut text = text.to_owned();
        text.replace_range(start..start + length, &noise);
        if let Err(error) = parse("f", &text) {
            prop_assert!((1..=text.split('\n').count()).contains(&error.origin[2..].parse().unwrap()), "{error}");
        }
    }
}
