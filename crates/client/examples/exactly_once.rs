//! Copies a topic in upper case, exactly once: `exactly_once HOST:PORT INPUT OUTPUT TRANSACTIONAL_ID`.
//!
//! Each poll is one transaction, which holds the output records and the input offsets. Copies with different transactional IDs share
//! the work, and any of them can be killed. Read the output with `isolation.level=read_committed`.

use std::time::Duration;

use milena_client::{
    Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, OffsetReset, Producer, ProducerConfig, ProducerRecord, Result,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, input, output, id] = &arguments[..] else {
        return Err("usage: exactly_once HOST:PORT INPUT OUTPUT TRANSACTIONAL_ID".into());
    };
    let producer = Producer::new(ProducerConfig::new(bootstrap).transactional_id(id).transaction_timeout(Duration::from_secs(10)))?;
    retry(|| producer.init_transactions()).await?;

    let config = ConsumerConfig::new(bootstrap)
        .group_id(format!("{input}-to-{output}"))
        .isolation_level(IsolationLevel::ReadCommitted)
        .auto_offset_reset(OffsetReset::Earliest)
        .auto_commit(false);
    let mut consumer = Consumer::new(config)?;
    consumer.subscribe([input])?;

    loop {
        let records = match consumer.poll(Duration::from_secs(1)).await {
            Ok(records) if records.is_empty() => continue,
            Err(error) if error.is_retriable() => continue,
            records => records?,
        };
        match transform(&producer, &consumer, &records, output).await {
            Ok(()) => println!("committed {} records", records.len()),
            Err(error) if error.requires_abort() => {
                eprintln!("aborting: {error}");
                retry(|| producer.abort_transaction()).await?;
                consumer.seek_to_committed();
            }
            Err(error) => return Err(error.into()),
        }
    }
}

async fn transform(producer: &Producer, consumer: &Consumer, records: &[ConsumerRecord], output: &str) -> Result<()> {
    producer.begin_transaction()?;
    for record in records {
        let value = record.value().unwrap_or_default().to_ascii_uppercase();
        let transformed = ProducerRecord::new(output).value(&value);
        let transformed = record.key().into_iter().fold(transformed, ProducerRecord::key);
        retry(|| producer.send(transformed.clone())).await?;
    }
    let (offsets, group) = (consumer.positions(), consumer.group_metadata()?);
    retry(|| producer.send_offsets_to_transaction(offsets.clone(), &group)).await?;
    retry(|| producer.commit_transaction()).await
}

/// Repeats a call that timed out. Each attempt waits for `max.block.ms`, so no back-off is needed.
async fn retry<T, F: Future<Output = Result<T>>>(call: impl Fn() -> F) -> Result<T> {
    loop {
        match call().await {
            Err(error) if error.is_retriable() => eprintln!("retrying: {error}"),
            result => return result,
        }
    }
}
