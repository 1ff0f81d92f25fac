//! Sends ten records and reads them back in a group: `cargo run -p milena-client --example round_trip -- localhost:9092 TOPIC`.

use milena_client::{Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig, ProducerRecord};

const RECORDS: usize = 10;

#[tokio::main]
async fn main() -> milena_client::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or_else(|| "localhost:9092".into());
    let topic = arguments.next().unwrap_or_else(|| "greetings".into());

    let producer = Producer::new(ProducerConfig::new(&bootstrap))?;
    for number in 0..RECORDS {
        let (key, value) = (format!("key-{number}"), format!("hello {number}"));
        producer.send(ProducerRecord::new(&topic).key(&key).value(&value)).await?;
    }
    producer.close().await?;

    let mut consumer = Consumer::new(ConsumerConfig::new(&bootstrap).group_id("round-trip").auto_offset_reset(OffsetReset::Earliest))?;
    consumer.subscribe([&topic])?;
    for _ in 0..RECORDS {
        let record = consumer.recv().await?;
        let value = String::from_utf8_lossy(record.value().unwrap_or_default());
        println!("{} offset {}: {value}", record.topic_partition(), record.offset());
    }
    consumer.close().await
}
