//! Offset commits that one connection sends without waiting for their responses.

use std::time::Duration;

use milena_os::disk::sim::Faults;
use milena_os::entropy::Entropy;
use milena_protocol::ErrorCode;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use milena_testkit::{Client, TestCluster, simulate};

use crate::groups::{join, joining, sync};
use crate::replication::{ALL, TOPIC};

const WRITE: Duration = Duration::from_millis(10);
const COMMITS: usize = 400;

/// A group with one member, whose connection has no request in flight.
struct Member {
    client: Client,
    coordinator: i32,
    id: String,
    generation: i32,
}

/// The position of a commit among those that were sent is in its metadata, and its offset is arbitrary.
fn commit(member: &Member, number: usize, offset: i64) -> OffsetCommitRequest {
    let partition =
        OffsetCommitRequestPartition { committed_offset: offset, committed_metadata: Some(number.to_string()), ..Default::default() };
    OffsetCommitRequest {
        group_id: "g".to_owned(),
        generation_id_or_member_epoch: member.generation,
        member_id: member.id.clone(),
        topics: vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions: vec![partition], ..Default::default() }],
        ..Default::default()
    }
}

fn offset_fetch() -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic { name: TOPIC.to_owned(), partition_indexes: vec![0], ..Default::default() };
    OffsetFetchRequest { group_id: "g".to_owned(), topics: Some(vec![topic]), ..Default::default() }
}

/// The group's coordinator, and the number and offset of the commit that it has.
async fn stored(cluster: &TestCluster, asked: i32) -> (i32, Option<(usize, i64)>) {
    let probe = async || {
        let find = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
        let found = cluster.client(asked).await.call(&find, 3).await.ok().filter(|found| found.error_code == 0)?;
        cluster.inspect(found.node_id, |_| ())?;
        let response = cluster.client(found.node_id).await.call(&offset_fetch(), 7).await.ok().filter(|it| it.error_code == 0)?;
        let partition = &response.topics[0].partitions[0];
        let number = partition.metadata.as_ref().and_then(|number| number.parse().ok());
        Some((found.node_id, number.map(|number| (number, partition.committed_offset))))
    };
    cluster.wait_for("a coordinator", probe).await
}

async fn start(nodes: usize) -> (TestCluster, Member) {
    let options = [("group.initial.rebalance.delay.ms", "0"), ("offsets.topic.num.partitions", "1")];
    let cluster = TestCluster::builder().combined(nodes).options(&options).disk_latency(WRITE..=WRITE).start().await;
    cluster.create_topic(TOPIC, 1, 1, &[]).await;
    let (coordinator, _) = stored(&cluster, 1).await;
    let mut client = cluster.client(coordinator).await;
    let joined = join(&mut client).await;
    assert_eq!(sync(&mut client, &joined.member_id, joined.generation_id, &[]).await.error_code, 0);
    (cluster, Member { client, coordinator, id: joined.member_id, generation: joined.generation_id })
}

async fn send_all(member: &mut Member, seed: u64) -> Vec<i64> {
    let random = Entropy::seeded(seed);
    let offsets: Vec<i64> = (0..COMMITS).map(|_| i64::try_from(random.next_u64() % 1000).unwrap()).collect();
    for (number, offset) in offsets.iter().enumerate() {
        let request = commit(member, number, *offset);
        member.client.send(&request, 8).await.unwrap();
    }
    offsets
}

/// `None` if the connection has ended. The client checks that the responses come in the order of the requests.
async fn next_code(member: &mut Member) -> Option<i16> {
    Some(member.client.receive::<OffsetCommitRequest>(8).await.ok()?.topics[0].partitions[0].error_code)
}

#[test]
fn a_backlog_shares_writes_and_a_later_request_sees_the_last_commit() {
    simulate(1, async {
        let (cluster, mut member) = start(1).await;
        let began = cluster.os().clock.monotonic();
        let offsets = send_all(&mut member, 1).await;
        assert!(offsets.last() < offsets.iter().max(), "the last commit has a lower offset than an earlier one");
        member.client.send(&offset_fetch(), 7).await.unwrap();
        for number in 0..COMMITS {
            assert_eq!(next_code(&mut member).await, Some(0), "commit {number}");
        }
        let seen = member.client.receive::<OffsetFetchRequest>(7).await.unwrap();
        assert_eq!(seen.topics[0].partitions[0].committed_offset, offsets[COMMITS - 1]);
        let writes = (cluster.os().clock.monotonic() - began).div_duration_f64(WRITE);
        assert!(writes < 50.0, "{COMMITS} commits waited for {writes} writes");
    });
}

#[test]
fn a_large_commit_keeps_its_place_among_small_ones() {
    simulate(2, async {
        let (cluster, mut member) = start(1).await;
        for number in 0..6 {
            let mut request = commit(&member, number, 100 - i64::try_from(number).unwrap());
            let partitions = &mut request.topics[0].partitions;
            partitions.resize(if number % 2 == 0 { 2000 } else { 1 }, partitions[0].clone());
            member.client.send(&request, 8).await.unwrap();
        }
        for _ in 0..6 {
            assert_eq!(next_code(&mut member).await, Some(0));
        }
        assert_eq!(stored(&cluster, 1).await.1, Some((5, 95)));
    });
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    FailingWrite,
    PowerCut,
    Rebalance,
    NewCoordinator,
}

/// Returns a node that runs.
async fn inject(fault: Fault, cluster: &mut TestCluster, member: &Member) -> i32 {
    match fault {
        Fault::FailingWrite => cluster.disk(member.coordinator).set_faults(Faults { write_error: 1000, ..Faults::NONE }),
        Fault::PowerCut => {
            cluster.power_off(&ALL).await;
            cluster.restart_all(&ALL).await;
        }
        Fault::Rebalance => {
            let mut newcomer = cluster.client(member.coordinator).await;
            let assigned = newcomer.call_newest(&joining("")).await.unwrap();
            newcomer.send(&joining(&assigned.member_id), 9).await.unwrap();
            cluster.client(member.coordinator).await.send(&joining(&member.id), 9).await.unwrap();
        }
        Fault::NewCoordinator => cluster.stop(member.coordinator).await,
    }
    member.coordinator % 3 + 1
}

#[test]
fn no_fault_loses_an_acknowledged_commit_or_reorders_commits() {
    for fault in [Fault::FailingWrite, Fault::PowerCut, Fault::Rebalance, Fault::NewCoordinator] {
        for seed in 0..3 {
            simulate(seed, async move {
                let (mut cluster, mut member) = start(3).await;
                let offsets = send_all(&mut member, seed).await;
                let mut codes = Vec::new();
                for _ in 0..=seed * 30 {
                    codes.push(next_code(&mut member).await.unwrap());
                }
                let survivor = inject(fault, &mut cluster, &member).await;
                while codes.len() < COMMITS
                    && let Some(code) = next_code(&mut member).await
                {
                    codes.push(code);
                }
                let acknowledged = codes.iter().rposition(|code| *code == 0).unwrap();
                assert!(acknowledged < COMMITS - 1, "{fault:?} with seed {seed} came after the last commit");
                let (number, offset) = stored(&cluster, survivor).await.1.unwrap();
                assert!(number >= acknowledged && offset == offsets[number], "{fault:?}, seed {seed}: {number} before {acknowledged}");
                let is_refused = |code: &i16| [ErrorCode::IllegalGeneration.code(), ErrorCode::RebalanceInProgress.code()].contains(code);
                assert!(!codes.get(number).is_some_and(is_refused), "{fault:?}, seed {seed}: the refused commit {number} is stored");
            });
        }
    }
}
