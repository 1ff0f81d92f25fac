//! Share groups on a partition whose offsets an unclean election reuses.

use milena_protocol::Uuid;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::share_fetch_request::ShareFetchRequest;
use milena_testkit::share::{self, ACCEPT};
use milena_testkit::{TestCluster, simulate};

use super::{TOPIC, create, sleep, write};
use crate::authorization::errors;

const GROUP: &str = "workers";

/// Returns the offsets that a new session gets, after accepting those that `accepts` selects.
async fn work(cluster: &TestCluster, node: i32, topic: Uuid, accepts: impl Fn(i64) -> bool) -> Vec<i64> {
    let mut client = cluster.client(node).await;
    let request = ShareFetchRequest { max_wait_ms: 5000, ..share::fetch(GROUP, "member", 0, (topic, 0), &[]) };
    let response = client.call(&request, 2).await.unwrap();
    assert_eq!(errors(&response), []);
    let acquired = response.responses.iter().flat_map(|topic| &topic.partitions).flat_map(|partition| &partition.acquired_records);
    let offsets: Vec<i64> = acquired.flat_map(|range| range.first_offset..=range.last_offset).collect();
    let verdicts: Vec<_> = offsets.iter().filter(|offset| accepts(**offset)).map(|offset| (*offset, ACCEPT)).collect();
    let closed = client.call(&share::fetch(GROUP, "member", -1, (topic, 0), &verdicts), 2).await.unwrap();
    assert_eq!(errors(&closed), []);
    offsets
}

#[test]
fn jobs_at_offsets_that_an_unclean_election_reuses_are_delivered() {
    // The state is either a start offset beyond the reused offsets, or finished records after an unfinished one.
    for unfinished in [None, Some(1)] {
        simulate(1, async move {
            let options = [
                ("offsets.topic.num.partitions", "1"),
                ("offsets.topic.replication.factor", "1"),
                ("share.coordinator.state.topic.num.partitions", "1"),
                ("share.coordinator.state.topic.replication.factor", "3"),
                ("share.coordinator.state.topic.min.isr", "1"),
            ];
            let mut cluster = TestCluster::builder().combined(1).brokers(2).options(&options).start().await;
            create(&cluster, &[2, 3], &[("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")]).await;
            cluster.client(1).await.call(&share::configure(GROUP, &[("share.auto.offset.reset", "earliest")]), 1).await.unwrap();
            let join = async || {
                let find = FindCoordinatorRequest { key: GROUP.to_owned(), ..Default::default() };
                let node = Some(cluster.client(1).await.call(&find, 3).await.unwrap().node_id).filter(|node| *node > 0)?;
                let joined = cluster.client(node).await.call(&share::heartbeat(GROUP, "member", 0, TOPIC), 1).await.unwrap();
                joined.assignment?.topic_partitions.pop()
            };
            let topic = cluster.wait_for("an assignment", join).await.topic_id;
            write(&cluster, 0..3).await;
            cluster.stop(3).await;
            write(&cluster, 3..6).await;
            assert_eq!(work(&cluster, 2, topic, |offset| Some(offset) != unfinished).await, [0, 1, 2, 3, 4, 5]);
            cluster.stop(2).await;
            cluster.restart(3).await;
            sleep(&cluster, 30).await;
            write(&cluster, 10..15).await;
            let expected: Vec<i64> = unfinished.into_iter().chain(3..8).collect();
            assert_eq!(work(&cluster, 3, topic, |_| true).await, expected);
            cluster.stop(3).await;
            cluster.restart(3).await;
            sleep(&cluster, 30).await;
            assert_eq!(work(&cluster, 3, topic, |_| true).await, [0; 0], "the state is rewound only once");
        });
    }
}
