use super::*;
use crate::{batches, requests, simulate};

/// Produces one record before each way of ending a node, then checks that all are there.
async fn survives_restarts(mut cluster: TestCluster) -> u64 {
    cluster.create_topic("t", 1, 1, &[]).await;
    for round in 0..3 {
        let produce = requests::produce("t", batches::of_values(0, &[b"value"]));
        let response = cluster.client(1).await.call(&produce, 9).await.unwrap();
        let appended = &response.responses[0].partition_responses[0];
        assert_eq!((appended.error_code, appended.base_offset), (0, round));
        match round {
            0 => cluster.kill(1).await,
            1 => cluster.stop(1).await,
            _ => cluster.power_off(&[1]).await,
        }
        assert_eq!(cluster.status(1), Status::Down);
        cluster.restart(1).await;
        cluster.wait_for_isr("t", 0, &[1]).await;
        cluster.wait_for_leader("t", 0).await;
    }
    let fetched = cluster.client(1).await.call(&requests::fetch("t", 0, 1024), 12).await.unwrap();
    assert_eq!(batches::read(&fetched.responses[0].partitions[0].records).unwrap().len(), 3);
    cluster.disk(1).trace()
}

#[test]
fn a_simulated_run_depends_only_on_its_seed() {
    let builder = || TestCluster::builder().combined(1).disk_latency(Duration::ZERO..=Duration::from_millis(5));
    let run = |seed| simulate(seed, async { survives_restarts(builder().start().await).await });
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[tokio::test]
async fn nodes_run_in_real_time_on_either_network() {
    survives_restarts(TestCluster::start(1).await).await;
    survives_restarts(TestCluster::builder().combined(1).loopback().start().await).await;
}

#[tokio::test]
async fn a_paused_node_responds_after_it_is_resumed() {
    let cluster = TestCluster::start(1).await;
    cluster.pause(1);
    assert!(tokio::time::timeout(Duration::from_millis(50), cluster.metadata(1, &[])).await.is_err());
    cluster.resume(1);
    assert!(cluster.metadata(1, &[]).await.is_some());
}
