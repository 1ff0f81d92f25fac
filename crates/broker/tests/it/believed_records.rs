//! `milena.compressed.records.check`: who looks into compressed batches, and what a broken one that was believed may harm.

use std::time::Duration;

use milena_os::Os;
use milena_protocol::batch::header::renew_crc;
use milena_protocol::batch::{BatchBuilder, BatchHeader, BatchOptions, Codec, HEADER_SIZE, compression, set_max_timestamp};
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_protocol::{ErrorCode, Records};
use milena_testkit::{Client, batches, requests};

use crate::door::{broker, create, produce};

const BELIEVING: (&str, &str) = ("milena.compressed.records.check", "none");
const SAMPLED: (&str, &str) = ("milena.compressed.records.check", "sampled");

/// A batch of one record: header and frame are sound, and there is none.
fn hollow(now: i64) -> Records {
    let made = batches::of_values(now, &[b"value"]);
    let mut batch = made.bytes().expect("a batch")[..HEADER_SIZE].to_vec();
    compression::compress(Codec::Lz4, None, &[0xff; 100], &mut batch);
    let batch_length = i32::try_from(batch.len()).expect("short") - 12;
    let header = BatchHeader { batch_length, attributes: Codec::Lz4.bits(), ..BatchHeader::parse(&batch).expect("a header") };
    batch[..HEADER_SIZE].copy_from_slice(&header.to_bytes());
    renew_crc(&mut batch);
    Records::Bytes(batch.into())
}

async fn offset_at(client: &mut Client, timestamp: i64) -> i64 {
    let partition = ListOffsetsPartition { partition_index: 0, timestamp, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: "one".to_owned(), partitions: vec![partition], ..ListOffsetsTopic::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() };
    client.call(&request, 6).await.expect("answered").topics[0].partitions[0].offset
}

async fn compact(client: &mut Client) {
    let config = AlterableConfig { name: "cleanup.policy".to_owned(), value: Some("compact".to_owned()), ..AlterableConfig::default() };
    let topic = AlterConfigsResource {
        resource_type: 2,
        resource_name: "one".to_owned(),
        configs: vec![config],
        ..AlterConfigsResource::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![topic], ..IncrementalAlterConfigsRequest::default() };
    assert_eq!(client.call(&request, 1).await.expect("answered").responses[0].error_code, 0);
}

#[tokio::test(start_paused = true)]
async fn broken_records_are_refused_unless_producers_are_believed() {
    for (options, taken) in [(&[][..], false), (&[BELIEVING][..], true)] {
        let os = Os::simulated(4);
        let (server, mut client) = broker(&os, options).await;
        create(&mut client, "one", 1, &[]).await;
        assert_eq!(takes_hollow(&mut client, &os).await, taken);
        server.shutdown(Duration::from_secs(10)).await;
    }
}

async fn takes_hollow(client: &mut Client, os: &Os) -> bool {
    let answer = client.call(&requests::produce("one", hollow(os.clock.now().0)), 9).await.expect("answered");
    answer.responses[0].partition_responses[0].error_code == 0
}

#[tokio::test(start_paused = true)]
async fn sampling_is_opt_in_and_ends_at_the_first_refusal() {
    // Request 112 is the first sample after the initial hundred.
    for (options, valid, expected) in [(&[][..], 100, 0..0), (&[SAMPLED], 100, 100..112), (&[SAMPLED], 0, 0..0)] {
        let os = Os::simulated(6);
        let (server, mut client) = broker(&os, options).await;
        create(&mut client, "one", 1, &[]).await;
        for _ in 0..valid {
            produce(&mut client, "one", batches::of_values(os.clock.now().0, &[b"value"])).await;
        }
        for number in valid..130 {
            assert_eq!(takes_hollow(&mut client, &os).await, expected.contains(&number), "request {number}, {options:?}");
        }
        server.shutdown(Duration::from_secs(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_frame_that_java_cannot_read_is_refused_in_every_mode() {
    for options in [&[][..], &[SAMPLED], &[BELIEVING]] {
        let os = Os::simulated(9);
        let (server, mut client) = broker(&os, options).await;
        create(&mut client, "one", 1, &[]).await;
        let plain = batches::of_values(os.clock.now().0, &[b"value"]);
        let (header, records) = plain.bytes().expect("a batch").split_at(HEADER_SIZE);
        for (window_log, expected) in [(27, ErrorCode::None), (28, ErrorCode::UnknownServerError)] {
            let last_raw_block = u8::try_from(records.len() << 3 | 1).expect("short");
            let frame = [0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3, last_raw_block, 0, 0];
            let mut header = BatchHeader::parse(header).expect("a header");
            header.attributes = Codec::Zstd.bits();
            header.batch_length += i32::try_from(frame.len()).expect("short");
            let mut batch = [&header.to_bytes()[..], &frame, records].concat();
            renew_crc(&mut batch);
            let response = client.call(&requests::produce("one", Records::Bytes(batch.into())), 9).await.expect("answered");
            assert_eq!(response.responses[0].partition_responses[0].error_code, expected.code(), "{options:?}");
        }
        server.shutdown(Duration::from_secs(10)).await;
    }
}

/// A sound checksum over a header that has the time of the last record as the largest, as some clients write it. Kafka puts that right without a word, so
/// nobody would ever mend such a client.
#[tokio::test(start_paused = true)]
async fn who_was_put_right_once_is_looked_into_from_then_on() {
    const LATER: i64 = 500;
    let os = Os::simulated(7);
    let (server, mut client) = broker(&os, &[SAMPLED]).await;
    create(&mut client, "one", 1, &[]).await;
    let now = os.clock.now().0;
    let lz4 = BatchOptions { codec: Codec::Lz4, ..BatchOptions::default() };
    let mut wrong = BatchBuilder::new(lz4);
    for time in [now, now + LATER, now + 1] {
        wrong.append(time, None, Some(b"value"), &[]).expect("small");
    }
    let mut wrong = wrong.build();
    set_max_timestamp(&mut wrong, now + 1, false);
    for number in 0..110 {
        let base = produce(&mut client, "one", Records::Bytes(wrong.clone().into())).await;
        if number == 109 {
            assert_eq!(offset_at(&mut client, now + LATER).await, 1);
            let answer = client.call(&requests::fetch("one", base, 1000), 12).await.expect("answered");
            let stored = answer.responses[0].partitions[0].records.bytes().expect("a batch").to_vec();
            assert_eq!(BatchHeader::parse(&stored).expect("a header").max_timestamp, now + LATER);
        }
    }
    server.shutdown(Duration::from_secs(10)).await;
}

/// A request of some bytes asked for an answer of gigabytes.
#[tokio::test(start_paused = true)]
async fn a_request_that_repeats_a_bad_batch_is_told_of_a_thousand_records() {
    let os = Os::simulated(8);
    let (server, mut client) = broker(&os, &[]).await;
    create(&mut client, "one", 1, &[]).await;
    let late = os.clock.now().0 + 10 * 3_600_000;
    let mut request = requests::produce("one", batches::of_values(late, &vec![&b"x"[..]; 700]));
    let bad = request.topic_data[0].partition_data[0].clone();
    request.topic_data[0].partition_data = vec![bad; 50];
    let answer = client.call(&request, 9).await.expect("answered");
    let told = answer.responses[0].partition_responses.iter().map(|partition| (partition.error_code, partition.record_errors.len()));
    let told: Vec<_> = told.collect();
    assert!(told.iter().all(|(error, _)| *error == ErrorCode::InvalidTimestamp.code()), "{told:?}");
    assert_eq!(told.iter().map(|(_, records)| records).sum::<usize>(), 1000);
    server.shutdown(Duration::from_secs(10)).await;
}

/// Neither a search by time, nor compaction, nor a start falls over it.
#[tokio::test(start_paused = true)]
async fn a_broken_batch_harms_nobody_else() {
    let os = Os::simulated(5);
    let options = [BELIEVING, ("log.cleaner.backoff.ms", "100"), ("log.cleaner.min.cleanable.ratio", "0.01")];
    let (server, mut client) = broker(&os, &options).await;
    create(&mut client, "one", 1, &[("segment.ms", "1000")]).await;
    let now = os.clock.now().0;
    produce(&mut client, "one", hollow(now)).await;
    assert_eq!(produce(&mut client, "one", batches::of_keys(now, &[(b"a", Some(b"1"))])).await, 1);
    assert_eq!(offset_at(&mut client, now).await, 1, "the first that can be read");
    compact(&mut client).await;
    os.clock.sleep(Duration::from_secs(2)).await;
    produce(&mut client, "one", batches::of_keys(os.clock.now().0, &[(b"a", Some(b"2"))])).await;
    os.clock.sleep(Duration::from_secs(1)).await;
    assert_eq!(server.broker().maintenance.cleaner.left_alone(), 1);
    server.shutdown(Duration::from_secs(10)).await;

    let (server, mut client) = broker(&os, &options).await;
    assert_eq!(produce(&mut client, "one", batches::of_keys(now, &[(b"a", Some(b"3"))])).await, 3);
    assert_eq!(server.broker().node.metrics.disk_errors.get(), 0);
    server.shutdown(Duration::from_secs(10)).await;
}
