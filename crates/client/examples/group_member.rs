//! A group member with manual commits, which runs until its standard input ends: `group_member HOST:PORT TOPIC [NAME=VALUE]...`.
//!
//! It prints `own PARTITION...`, `read PARTITION OFFSET` and `commit PARTITION OFFSET`. `tests/client/run` uses it in groups that it
//! shares with Java and librdkafka members.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;

use milena_client::{CommittedOffset, Consumer, ConsumerConfig, RebalanceKind};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, topic, properties @ ..] = &arguments[..] else {
        return Err("usage: group_member HOST:PORT TOPIC [NAME=VALUE]...".into());
    };
    let mut config = ConsumerConfig::new(bootstrap).auto_commit(false);
    for property in properties {
        let (name, value) = property.split_once('=').ok_or("a property must be NAME=VALUE")?;
        config = config.set(name, value)?;
    }

    let mut consumer = Consumer::new(config)?;
    let mut owned = BTreeSet::new();
    consumer.on_rebalance(move |rebalance| {
        let changed = rebalance.partitions().iter().map(|partition| partition.partition());
        if rebalance.kind() == RebalanceKind::Assigned {
            owned.extend(changed);
            println!("own {}", owned.iter().map(i32::to_string).collect::<Vec<_>>().join(" "));
        } else {
            owned = &owned - &changed.collect();
        }
        // Every poll is followed by a commit, so there is nothing left to commit on revocation.
        async { Ok(()) }
    });
    consumer.subscribe([topic])?;

    let input = std::thread::spawn(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    while !input.is_finished() {
        let mut offsets = BTreeMap::new();
        for record in consumer.poll(Duration::from_millis(50)).await? {
            println!("read {} {}", record.partition(), record.offset());
            offsets.insert(record.topic_partition().clone(), CommittedOffset::after(&record));
        }
        match consumer.commit_offsets(offsets.clone()).await {
            Ok(()) => offsets.iter().for_each(|(partition, committed)| println!("commit {} {}", partition.partition(), committed.offset)),
            Err(error) => eprintln!("{error}"),
        }
    }
    Ok(consumer.close().await?)
}
