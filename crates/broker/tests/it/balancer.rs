//! The balancer in a simulated cluster: its throttle, and a controller failover during its moves.

use std::time::Duration;

use milena_engine::metadata::ConfigKind;
use milena_engine::types::BrokerId;
use milena_testkit::{TestCluster, batches, requests, simulate};

const OPTIONS: [(&str, &str); 3] =
    [("milena.balancer.enable", "true"), ("milena.balancer.interval.ms", "500"), ("milena.balancer.bytes.per.second", "100000")];

#[test]
fn repair_is_throttled_survives_a_failover_and_leaves_no_throttle() {
    simulate(1, async {
        let options = [("milena.balancer.broker.timeout.ms", "3000")];
        let mut cluster = TestCluster::builder().controllers(3).brokers(3).options(&OPTIONS).options(&options).start().await;
        cluster.create_topic("t", 1, 3, &[]).await;
        let mut client = cluster.client(cluster.wait_for_leader("t", 0).await).await;
        for _ in 0..100 {
            let response = client.call(&requests::produce("t", batches::of_values(0, &[&[7; 50_000]])), 12).await.unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
        let added = cluster.add_broker(&[]).await;
        cluster.kill(4).await;
        let image = |cluster: &TestCluster| cluster.inspect(5, |server| server.broker().node.image()).unwrap();
        cluster.wait_for("the repair", async || image(&cluster).balancer_moves().pop()).await;
        let began = cluster.os().clock.monotonic();
        for controller in 1..=3 {
            cluster.kill(controller).await;
            cluster.restart(controller).await;
            cluster.os().clock.sleep(Duration::from_secs(3)).await;
        }
        assert_eq!(image(&cluster).balancer_moves().len(), 1);
        cluster.wait_for("the end of the move", async || image(&cluster).balancer_moves().is_empty().then_some(())).await;
        let seconds = (cluster.os().clock.monotonic() - began).as_secs();
        // The last fetch is not waited for, and the recent writes raise the limit.
        assert!((25..=60).contains(&seconds), "5 MB at 100 kB/s took {seconds} s");
        cluster.wait_for_isr("t", 0, &[5, 6, added]).await;
        let image = image(&cluster);
        assert!(!image.topic("t").unwrap().partitions.values().any(|partition| partition.replicas.contains(&BrokerId(4))));
        let stored = image.all_configs().filter(|(resource, _)| matches!(resource.kind, ConfigKind::Broker | ConfigKind::Topic));
        assert_eq!(stored.flat_map(|(_, options)| options.keys()).find(|name| name.contains("throttled")), None);
    });
}
