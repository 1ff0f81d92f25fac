//! Seeking and pausing in a `TransactionSession`.

use std::time::Duration;

use milena_client::{
    ConsumerConfig, ErrorKind, OffsetReset, ProducerConfig, RebalanceKind, SeekTo, TransactionOutcome, TransactionSession,
};

use crate::fixture::{Topic, admin, bootstrap, unique, within};

async fn start(topic: &Topic, id: &str) -> TransactionSession {
    let consumer = ConsumerConfig::new(bootstrap()).group_id(id).auto_offset_reset(OffsetReset::Earliest).max_poll_records(1);
    TransactionSession::start(consumer, ProducerConfig::new(bootstrap()).transactional_id(id), [&topic.name]).await.unwrap()
}

async fn next_offset(session: &mut TransactionSession) -> i64 {
    within(async {
        loop {
            if let Some(record) = session.poll(Duration::from_millis(50)).await.unwrap().pop() {
                return record.offset();
            }
        }
    })
    .await
}

async fn commit(session: &mut TransactionSession) {
    assert!(matches!(session.commit().await.unwrap(), TransactionOutcome::Committed));
}

#[tokio::test]
async fn a_seek_outlasts_aborts_until_a_commit() {
    let topic = Topic::create(1).await;
    topic.fill(0..10).await;
    let mut session = start(&topic, &unique("session")).await;
    session.on_rebalance(|rebalance| async move {
        let is_assigned = rebalance.kind() == RebalanceKind::Assigned;
        for partition in rebalance.partitions() {
            assert_eq!(rebalance.seek(partition, SeekTo::Offset(6)).is_ok(), is_assigned);
        }
        Ok(())
    });
    assert_eq!(next_offset(&mut session).await, 6);
    assert_eq!(session.seek(&topic.partitions[0], SeekTo::Beginning).unwrap_err().kind(), ErrorKind::InvalidState);
    commit(&mut session).await;

    // The committed offset is 7.
    session.seek(&topic.partitions[0], SeekTo::Beginning).unwrap();
    for _ in 0..2 {
        assert_eq!(next_offset(&mut session).await, 0);
        session.abort().await.unwrap();
    }
    assert_eq!(next_offset(&mut session).await, 0);
    commit(&mut session).await;
    assert_eq!(next_offset(&mut session).await, 1);
    session.abort().await.unwrap();
    assert_eq!(next_offset(&mut session).await, 1);
    commit(&mut session).await;
    session.close().await.unwrap();
}

#[tokio::test]
async fn a_pause_outlasts_an_abort() {
    let (topic, id) = (Topic::create(1).await, unique("session"));
    topic.fill(0..10).await;
    let mut session = start(&topic, &id).await;
    assert_eq!(next_offset(&mut session).await, 0);
    session.pause(&topic.partitions).unwrap();
    session.abort().await.unwrap();
    assert!(session.poll(Duration::from_millis(300)).await.unwrap().is_empty());
    session.resume(&topic.partitions).unwrap();
    assert_eq!(next_offset(&mut session).await, 0);
    admin().fence_producer(&id).await.unwrap();
    assert!(!matches!(session.commit().await, Ok(TransactionOutcome::Committed)));
}
