//! The requests of an upload do not grow with a partition's history, and small objects are merged.

use milena_engine::tier::{Manifest, SegmentId, SegmentWriter, names};
use milena_engine::types::{LeaderEpoch, Offset, Timestamp};

use super::*;

/// The requests for uploading and evicting one record, in a restored partition that has `segments` of one record each.
fn requests_after(segments: i64) -> u64 {
    simulate(1, async move {
        let mut lost = evicted(1, &[("retention.ms", "-1"), ("segment.ms", "1000")], 1).await;
        lost.kill(1).await;
        let manifest_name = last_named(&lost, "/manifests/");
        let (directory, number) = manifest_name.rsplit_once('/').unwrap();
        let topic = names::topic_of(directory.split('/').nth(1).unwrap()).unwrap();
        let key = milena_engine::journal::Key { topic, partition: Default::default() };
        lost.network().store().with_objects(|all| {
            let mut manifest = Manifest::parse(number.parse().unwrap(), &all[&manifest_name]).unwrap();
            for offset in 1..segments {
                let id = SegmentId { base: Offset(offset), epoch: LeaderEpoch(0), random: offset.unsigned_abs() };
                // They are too far apart in time to be merged.
                let mut batch = batches::of_values(offset * 2000, &[&value(offset)]).bytes().unwrap().to_vec();
                milena_protocol::batch::header::set_base_offset(&mut batch, offset);
                let mut writer = SegmentWriter::new(id, Default::default());
                writer.on_batch(milena_protocol::batch::batches(&batch).next().unwrap().unwrap());
                all.insert(names::batches(key, id, 0), writer.take_object().unwrap().1.into());
                let (segment, index) = writer.finish(Timestamp(offset * 2000), Vec::new(), 0).0.unwrap();
                all.insert(names::index(key, id), index.into());
                manifest.push(segment, &Default::default());
            }
            all.insert(manifest_name.clone(), manifest.to_bytes().into());
        });
        let cluster = builder().second_cluster().combined(1).options(&[("milena.tier.verify.requests.per.minute", "100000")]).start().await;
        cluster.start_restore(Default::default()).await.unwrap();
        cluster.wait_for("the background verification", async || (report(&cluster, 11).await.unverified == 0).then_some(())).await;
        assert_eq!(verify(&cluster, Depth::None).await, "");
        let store = cluster.network().store();
        let before = store.requests();
        sleep(&cluster, 6).await;
        let idle = store.requests() - before;
        write(&cluster, segments..segments + 1).await;
        sleep(&cluster, 6).await;
        assert_eq!(state(&cluster, TOPIC).await.local_start, segments + 1);
        store.requests() - before - 2 * idle
    })
}

#[test]
fn an_upload_takes_as_many_requests_after_many_segments_as_after_few() {
    let (few, many) = (requests_after(10), requests_after(5000));
    // One more or one fewer round of reports may fall into the measured time.
    assert!(few <= 24 && few.abs_diff(many) <= 5, "{few} and {many}");
}

#[test]
fn small_segments_are_merged_and_read_as_before() {
    simulate(2, async {
        let mut cluster = builder().combined(3).options(&PROMPT).start().await;
        cluster.create_topic(TOPIC, 1, 3, &[TIERED[0], ("local.retention.ms", "100")]).await;
        let mut times = Vec::new();
        for number in 0..40 {
            times.push(cluster.os().clock.now().0);
            write(&cluster, number..number + 1).await;
            wait_for_eviction(&cluster).await;
        }
        assert!(objects(&cluster).len() <= 17 && stored_bytes(&cluster) == 40 * 170, "{:?}", objects(&cluster));
        assert_eq!(verify(&cluster, Depth::All).await, "");
        cluster.kill_all(&[1, 2, 3]).await;
        cluster.restart_all(&[1, 2, 3]).await;
        assert_serves(&cluster, 0..40).await;
        assert_eq!(list_offset(&cluster, times[7]).await, Ok(7));
    });
}
