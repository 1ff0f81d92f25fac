//! A custom worker on `milena-connect` without its default features.

use std::sync::Mutex;
use std::time::Duration;

use milena_connect::{
    Connector, Data, Feedback, FlushReason, Key, Plugins, Properties, Record, Result, Sink, SinkConnector, SinkOffsets, SinkRecord, Source,
    SourceBatch, SourceConnector, SourceOffsets, TaskContext, Value, Worker, async_trait,
};

/// serde_json's default parser would change the last digit.
const NUMBER: f64 = 907.303_832_202_868_9;

static RECEIVED: Mutex<Vec<Value>> = Mutex::new(Vec::new());

/// Both connectors and their tasks.
struct Numbers;

impl Connector for Numbers {
    fn options(&self) -> &[Key] {
        &[]
    }
}

#[async_trait]
impl SourceConnector for Numbers {
    async fn start(&self, _: TaskContext, _: SourceOffsets) -> Result<Box<dyn Source>> {
        Ok(Box::new(Self))
    }
}

#[async_trait]
impl Source for Numbers {
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch> {
        tokio::time::sleep(timeout).await;
        let mut batch = SourceBatch::default();
        batch.records.push(Record::new("numbers", Data::schemaless(Value::Float64(NUMBER))));
        Ok(batch)
    }
}

#[async_trait]
impl SinkConnector for Numbers {
    async fn start(&self, _: TaskContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(Self))
    }
}

#[async_trait]
impl Sink for Numbers {
    async fn put(&mut self, records: &[SinkRecord], _: &mut Feedback) -> Result<()> {
        RECEIVED.lock().unwrap().extend(records.iter().map(|record| record.record.value.value.clone()));
        Ok(())
    }

    async fn flush(&mut self, consumed: &SinkOffsets, _: FlushReason) -> Result<SinkOffsets> {
        Ok(consumed.clone())
    }
}

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[tokio::test]
async fn a_custom_source_feeds_a_custom_sink_and_omitted_connectors_name_their_feature() {
    let mut plugins = Plugins::builtin();
    plugins.add_source("example.NumberSource", Numbers);
    plugins.add_sink("example.NumberSink", Numbers);
    let options = properties(&[
        ("bootstrap.servers", &std::env::var("BOOTSTRAP_SERVERS").unwrap()),
        ("listeners", "http://127.0.0.1:0"),
        ("key.converter", "StringConverter"),
        ("value.converter", "JsonConverter"),
        ("value.converter.schemas.enable", "false"),
        ("offset.storage.file.filename", &format!("{}/offsets", std::env::var("SCRATCH_DIRECTORY").unwrap())),
        ("consumer.metadata.max.age.ms", "200"),
    ]);
    let worker = Worker::builder(options).plugins(plugins).standalone().await.unwrap();
    worker.put_connector(properties(&[("name", "in"), ("connector.class", "NumberSource")])).await.unwrap();
    worker.put_connector(properties(&[("name", "out"), ("connector.class", "NumberSink"), ("topics", "numbers")])).await.unwrap();
    let arrival = async {
        while RECEIVED.lock().unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), arrival).await.unwrap();
    assert_eq!(RECEIVED.lock().unwrap()[0], Value::Float64(NUMBER));

    for (class, feature) in [("io.debezium.connector.mysql.MySqlConnector", "mysql"), ("S3Sink", "s3"), ("FileStreamSource", "files")] {
        let error = worker.put_connector(properties(&[("name", "omitted"), ("connector.class", class)])).await.unwrap_err();
        assert!(error.to_string().contains(&format!("needs the Cargo feature {feature},")), "{error}");
    }
    worker.stop().await;
}
