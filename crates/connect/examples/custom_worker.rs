//! A worker with a connector of its own: a source that counts, and resumes its count after a restart.
//!
//! ```sh
//! cargo run -p milena-connect --example custom_worker -- localhost:9092
//! ```

use std::time::Duration;

use milena_connect::{
    Connector, Data, Error, Key, Kind, Plugins, Properties, Record, Result, Schema, Source, SourceBatch, SourceConnector, SourceOffsets,
    Struct, TaskContext, Type, Worker, async_trait, json,
};

struct CounterConnector;

struct Counter {
    topic: String,
    schema: Schema,
    next: i64,
}

impl Connector for CounterConnector {
    fn options(&self) -> &[Key] {
        const OPTIONS: &[Key] = &[Key::required("topic", Kind::String, "The topic to write to.")];
        OPTIONS
    }
}

#[async_trait]
impl SourceConnector for CounterConnector {
    async fn start(&self, task: TaskContext, offsets: SourceOffsets) -> Result<Box<dyn Source>> {
        Ok(Box::new(Counter {
            topic: task.config.string("topic")?.to_owned(),
            schema: Schema::structure([("count", Schema::new(Type::Int64))]),
            next: offsets.get(&json!({ "counter": 0 })).and_then(|offset| offset["next"].as_i64()).unwrap_or(0),
        }))
    }
}

#[async_trait]
impl Source for Counter {
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch> {
        tokio::time::sleep(timeout).await;
        let mut batch = SourceBatch::default();
        let value = Struct::new(self.schema.clone(), vec![self.next.into()])?;
        batch.records.push(Record::new(self.topic.as_str(), Data::from(value)));
        self.next += 1;
        batch.offsets.set(json!({ "counter": 0 }), json!({ "next": self.next }));
        Ok(batch)
    }

    async fn committed(&mut self, offsets: &SourceOffsets) -> Result<()> {
        offsets.iter().for_each(|(_, offset)| println!("durable up to {offset}"));
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let bootstrap = std::env::args().nth(1).unwrap_or_else(|| "localhost:9092".to_owned());
    let mut plugins = Plugins::builtin();
    plugins.add_source("example.CounterConnector", CounterConnector);

    let options = properties(&[
        ("bootstrap.servers", &bootstrap),
        ("key.converter", "StringConverter"),
        ("value.converter", "JsonConverter"),
        ("offset.storage.file.filename", "counter.offsets"),
        ("offset.flush.interval.ms", "2000"),
    ]);
    let worker = Worker::builder(options).plugins(plugins).standalone().await?;
    worker.put_connector(properties(&[("name", "counter"), ("connector.class", "Counter"), ("topic", "counts")])).await?;
    println!("counting; see {}/connectors/counter/status, and press Ctrl-C to stop", worker.url());

    tokio::signal::ctrl_c().await.map_err(Error::failed)?;
    worker.stop().await;
    Ok(())
}

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}
