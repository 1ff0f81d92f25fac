//! Reading single records.

use std::time::Duration;

use milena_admin::reader::{ReadError, RecordReader};
use milena_client::ConsumerConfig;
use milena_testkit::loopback_broker;

use crate::fixture::{delete_before, reader, topic};

#[tokio::test]
async fn only_the_requested_offset_is_returned() {
    let [full, empty] = topic("read-any-order", 6).await;
    delete_before(&full, 2).await;
    let mut reader = reader();
    for (offset, exists) in [(3, true), (5, true), (2, true), (2, true), (1, false), (2, true), (6, false), (-1, false), (i64::MAX, false)]
    {
        let value = reader.read(&full, offset).await.unwrap().map(|record| record.value().unwrap().to_vec());
        assert_eq!(value, exists.then(|| offset.to_string().into_bytes()), "offset {offset}");
    }
    assert!(reader.read(&empty, 0).await.unwrap().is_none());
}

#[tokio::test]
async fn a_fetch_that_does_not_return_is_a_timeout() {
    let [full, _] = topic("read-late", 1).await;
    let config =
        ConsumerConfig::new(loopback_broker()).set("fetch.min.bytes", "100000").unwrap().set("fetch.max.wait.ms", "20000").unwrap();
    let result = RecordReader::new(config, Duration::from_millis(100)).unwrap().read(&full, 0).await;
    assert!(matches!(result, Err(ReadError::Timeout { offset: 0, .. })), "{result:?}");
}
