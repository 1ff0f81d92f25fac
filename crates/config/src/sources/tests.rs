use super::*;

const HOUR_MS: i64 = 3_600_000;

/// `words`: upper-case pairs are environment variables, the others are overrides. `formatted`: directories with data of node 1.
fn load(file: Option<&[u8]>, words: &str, formatted: &[&str]) -> (BrokerConfig, Vec<String>) {
    try_load(file, words, formatted).unwrap()
}

fn try_load(file: Option<&[u8]>, words: &str, formatted: &[&str]) -> Result<(BrokerConfig, Vec<String>), SourceError> {
    let (variables, overrides): (Vec<_>, Vec<_>) =
        words.split_whitespace().map(str::to_owned).partition(|word| word.starts_with(char::is_uppercase));
    let environment: Vec<_> =
        variables.iter().map(|pair| pair.split_once('=').unwrap()).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let read_meta = |path: &Path| {
        let name = formatted.iter().find(|name| path.ends_with(name))?;
        Some([("node.id", "1"), ("directory.id", name)].into_iter().collect())
    };
    let mut notices = Vec::new();
    let loaded = Sources { file, environment: &environment, overrides: &overrides }.load(read_meta, &mut notices)?;
    Ok((loaded.config, notices.iter().map(ToString::to_string).collect()))
}

fn identity(config: &BrokerConfig) -> (i32, &str) {
    (config.node_id, config.log_dirs[0].to_str().unwrap())
}

#[test]
fn every_encoding_gives_the_same_configuration() {
    let text = "log.retention.hours=720\r\nlog.dirs=données\r\n";
    let files: [Vec<u8>; 4] = [
        [text.as_bytes(), b"# dur\xe9e"].concat(),
        [b"\xef\xbb\xbf", text.as_bytes(), b"# dur\xe9e"].concat(),
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.replace('=', "\u{a0}=\u{a0}").into_bytes(),
    ];
    for file in files {
        let (config, notices) = load(Some(&file), "", &[]);
        assert_eq!((identity(&config), config.topic_defaults().retention_ms, notices), ((1, "données"), Some(720 * HOUR_MS), vec![]));
    }
}

#[test]
fn ignored_and_suspicious_lines_are_reported() {
    let cases = [
        ("=====\nlog.dirs=a", "a", "ignoring line 1: it has no option name"),
        ("log.dirs=a\n: note", "a", "ignoring line 2: it has no option name"),
        ("log.dirs=a\n\nlog.dirs=b", "b", "ignoring line 1: line 3 sets `log.dirs` again"),
        ("log.dirs=a\nlog.dir=b", "a", "ignoring `log.dir`"),
        ("log.dirs='a'\nssl.key.password='secret'", "'a'", "quotes"),
        ("log.dirs=a # data", "a # data", "comment"),
        ("log.dirs=~/a", "~/a", "not expanded"),
        ("log.dirs=a;b", "a;b", "commas"),
        ("log.dirs=a\\\nnode.id=2", "anode.id=2", "joins the next line"),
    ];
    for (file, directory, expected) in cases {
        let (config, notices) = load(Some(file.as_bytes()), "", &[]);
        assert_eq!(identity(&config), (1, directory));
        assert!(matches!(&notices[..], [notice] if notice.contains(expected)), "{file}: {notices:?}");
    }
}

#[test]
fn synonyms_beat_defaults_and_lower_sources() {
    let cases = [
        ("", (1, "milena-data")),
        ("log.dir=a broker.id=0", (0, "a")),
        ("MILENA_LOG_DIR=a MILENA_BROKER_ID=0", (0, "a")),
        ("KAFKA_LOG_DIR=a KAFKA_BROKER_ID=4", (4, "a")),
        ("KAFKA_LOG_DIR=b KAFKA_LOG_DIRS=a KAFKA_NODE_ID=4", (4, "a")),
        ("KAFKA_LOG_DIRS=b KAFKA_CFG_LOG_DIR=a", (1, "a")),
        ("KAFKA_CFG_LOG_DIRS=b MILENA_LOG_DIR=a KAFKA_NODE_ID=4 broker.id=2", (2, "a")),
    ];
    for (words, expected) in cases {
        assert_eq!(identity(&load(None, words, &[]).0), expected, "{words}");
    }
}

#[test]
fn every_kafka_variable_is_reported_without_its_value() {
    let words =
        "KAFKA_LOG_RETENTION_MS=1 KAFKA_PORT=tcp://kafka:9092 KAFKA_LOG_LEVEL=FINE KAFKA_NODE_ID= KAFKA_CFG_SSL_KEY_PASSWORD=x PATH=/";
    let (config, notices) = load(Some(b"log.retention.hours=2"), words, &[]);
    assert_eq!(config.topic_defaults().retention_ms, Some(2 * HOUR_MS));
    let expected = [
        "environment variable KAFKA_CFG_SSL_KEY_PASSWORD sets `ssl.key.password`",
        "ignoring environment variable KAFKA_LOG_LEVEL: it is not a Kafka broker option",
        "ignoring environment variable KAFKA_LOG_RETENTION_MS: `log.retention.hours` is set by a source with higher precedence",
        "ignoring environment variable KAFKA_NODE_ID: it is empty",
        "ignoring environment variable KAFKA_PORT: it is not a Kafka broker option",
    ];
    assert_eq!(notices, expected);
}

#[test]
fn legacy_address_options_are_completed_from_the_listener() {
    let cases = [
        ("port=1", "PLAINTEXT://127.0.0.1:1", "127.0.0.1:1"),
        ("host.name=::1", "PLAINTEXT://[::1]:9092", "[::1]:9092"),
        ("host.name=a advertised.port=2", "PLAINTEXT://a:9092", "a:2"),
        ("host.name=0.0.0.0 advertised.port=2", "PLAINTEXT://:9092", ":2"),
        ("listeners=PLAINTEXT://a:1 advertised.host.name=b", "PLAINTEXT://a:1", "b:1"),
        ("listeners=PLAINTEXT://a:1 port=2 KAFKA_ADVERTISED_HOST_NAME=b", "PLAINTEXT://a:1", "b:1"),
        (
            "listeners=IN://a:1 listener.security.protocol.map=IN:PLAINTEXT inter.broker.listener.name=IN advertised.port=2",
            "IN://a:1",
            "a:1",
        ),
    ];
    for (words, bound, advertised) in cases {
        let listener = load(None, words, &[]).0.listeners.remove(0);
        assert_eq!([listener.to_string(), listener.advertised.unwrap().to_string()], [bound, advertised], "{words}");
    }
    assert_eq!(load(None, "advertised.host.name=b", &[]).1, [Notice::LoopbackOnly.to_string()]);
}

#[test]
fn a_node_with_data_in_its_first_directory_is_not_started_empty() {
    let cases: [(Option<&[u8]>, &str, &str); 7] = [
        (None, "log.dir=new", "milena-data"),
        (None, "KAFKA_NODE_ID=4", "milena-data"),
        (None, "KAFKA_LOG_DIRS=new KAFKA_NODE_ID=4 KAFKA_CONTROLLER_QUORUM_VOTERS=4@a:1", "milena-data"),
        (None, "KAFKA_LOG_DIRS=new metadata.log.dir=meta", "milena-data"),
        (Some(b"log.dirs=old"), "KAFKA_METADATA_LOG_DIR=new", "old"),
        (Some(b"log.dirs=\xc3\xa9\n#\xe9"), "", "Ã©"),
        (Some(b"\xef\xbb\xbflog.dirs=new\n#\xe9"), "", "/tmp/kafka-logs"),
    ];
    for (file, words, existing) in cases {
        let refusal = try_load(file, words, &[existing, "meta"]).unwrap_err().to_string();
        assert!(refusal.contains(&format!("{existing} holds the data of node 1")), "{words}: {refusal}");
        let remedy = refusal.split('`').find(|part| part.starts_with("--override")).unwrap().replace("--override", "");
        let (config, _) = load(file, &format!("{words} {remedy}"), &[existing, "meta"]);
        assert_eq!(identity(&config), (1, existing), "{words}");
    }
}

#[test]
fn a_deliberate_change_of_directory_is_obeyed() {
    let unused = Notice::ExistingDataUnused { directory: "milena-data".into() }.to_string();
    let cases =
        [("log.dirs=new", "new", vec![]), ("log.dir=/srv/milena-data", "/srv/milena-data", vec![]), ("log.dir=copy", "copy", vec![unused])];
    for (words, directory, expected) in cases {
        let (config, notices) = load(None, words, &["milena-data", "copy"]);
        assert_eq!((identity(&config), notices), ((1, directory), expected));
    }
}

#[test]
fn a_file_moves_no_data_and_opens_no_port_by_leaving_an_option_out() {
    let loaded = |file: &str, formatted: &[&str]| {
        let config = load(Some(file.as_bytes()), "", formatted).0;
        (identity(&config).1.to_owned(), config.listeners[0].host.clone().unwrap_or_default())
    };
    for file in ["num.partitions=3", "port=9000"] {
        assert_eq!(loaded(file, &["milena-data"]), ("milena-data".to_owned(), "127.0.0.1".to_owned()), "{file}");
    }
    assert_eq!(loaded("num.partitions=3", &["kafka-logs"]).0, "/tmp/kafka-logs");
    for file in ["broker.id=1", "node.id=1", "advertised.listeners=PLAINTEXT://broker:9092"] {
        assert_eq!(loaded(file, &[]).1, "", "{file}");
    }
    assert!(try_load(Some(b"num.partitions=3"), "", &["milena-data", "kafka-logs"]).is_err());
    assert_eq!(loaded("log.dirs=milena-data", &["milena-data", "kafka-logs"]).0, "milena-data");
}
