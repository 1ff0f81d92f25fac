//! Produces or consumes a fixed number of records: `throughput produce|consume HOST:PORT TOPIC RECORDS SIZE [NAME=VALUE]...`.
//!
//! `tests/client/run speed` compares its CPU time and memory with those of the same program on librdkafka.

use std::error::Error;
use std::time::Duration;

use milena_client::{Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig, ProducerRecord, TopicPartition};

const USAGE: &str = "usage: throughput produce|consume HOST:PORT TOPIC RECORDS SIZE [NAME=VALUE]...";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [mode, bootstrap, topic, records, size, properties @ ..] = &arguments[..] else { return Err(USAGE.into()) };
    let (records, size): (usize, usize) = (records.parse()?, size.parse()?);
    let properties = properties.iter().map(|property| property.split_once('=').ok_or(USAGE)).collect::<Result<Vec<_>, _>>()?;
    match mode.as_str() {
        "produce" => {
            let config = properties.iter().try_fold(ProducerConfig::new(bootstrap), |config, (name, value)| config.set(name, value))?;
            let (producer, value) = (Producer::new(config)?, vec![b'x'; size]);
            for _ in 0..records {
                producer.send(ProducerRecord::new(topic).value(&value)).await?;
            }
            Ok(producer.close().await?)
        }
        "consume" => {
            let config = properties.iter().try_fold(ConsumerConfig::new(bootstrap), |config, (name, value)| config.set(name, value))?;
            let mut consumer = Consumer::new(config.auto_offset_reset(OffsetReset::Earliest))?;
            let partitions = consumer.partition_count(topic).await?;
            consumer.assign((0..partitions).map(|partition| TopicPartition::new(topic, partition)))?;
            let (mut count, mut bytes) = (0, 0);
            while count < records {
                let batch = consumer.poll(Duration::from_secs(30)).await?;
                if batch.is_empty() {
                    break;
                }
                count += batch.len();
                bytes += batch.iter().map(|record| record.value().map_or(0, <[u8]>::len)).sum::<usize>();
            }
            if (count, bytes) != (records, records * size) {
                return Err(format!("read {count} records with {bytes} bytes").into());
            }
            Ok(consumer.close().await?)
        }
        _ => Err(USAGE.into()),
    }
}
