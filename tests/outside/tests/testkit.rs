//! `milena-testkit` alone, with the published dependencies of openraft.

use milena_testkit::{TestCluster, batches, requests, simulate};

#[test]
fn a_record_survives_a_simulated_power_failure() {
    simulate(1, async {
        let mut cluster = TestCluster::start(1).await;
        cluster.create_topic("t", 1, 1, &[]).await;
        let produced = cluster.client(1).await.call(&requests::produce("t", batches::of_values(0, &[b"value"])), 9).await.unwrap();
        assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
        cluster.power_off(&[1]).await;
        cluster.restart(1).await;
        cluster.wait_for_isr("t", 0, &[1]).await;
        cluster.wait_for_leader("t", 0).await;
        let fetched = cluster.client(1).await.call(&requests::fetch("t", 0, 1024), 12).await.unwrap();
        let records = batches::read(&fetched.responses[0].partitions[0].records).unwrap();
        assert_eq!(records[0].value.as_deref(), Some(&b"value"[..]));
    });
}
