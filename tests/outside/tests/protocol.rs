//! `milena-protocol` alone.

use milena_protocol::batch::{BatchBuilder, BatchOptions, Codec, batches};

#[test]
fn a_batch_reads_back_in_every_codec() {
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut builder = BatchBuilder::new(BatchOptions { codec, ..BatchOptions::default() });
        builder.append(7, Some(b"key"), Some(b"value"), &[]).unwrap();
        let (bytes, mut scratch) = (builder.build(), Vec::new());
        let batch = batches(&bytes).next().unwrap().unwrap();
        assert!(batch.checksum_matches());
        let record = batch.records(1 << 20, &mut scratch).unwrap().next().unwrap().unwrap();
        assert_eq!((record.timestamp, record.key, record.value), (7, Some(&b"key"[..]), Some(&b"value"[..])));
    }
}
