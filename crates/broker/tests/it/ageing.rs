//! A node whose clients come and go for two months: its memory and files depend on what is live, and never on what has expired.

use std::path::Path;
use std::time::Duration;

use milena_protocol::batch::BatchOptions;
use milena_protocol::messages::alter_partition_reassignments_request::{AlterPartitionReassignmentsRequest, ReassignableTopic};
use milena_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use milena_protocol::messages::describe_producers_request::DescribeProducersRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::join_group_request::JoinGroupRequest;
use milena_protocol::messages::leave_group_request::LeaveGroupRequest;
use milena_protocol::messages::list_groups_request::ListGroupsRequest;
use milena_protocol::messages::list_transactions_request::ListTransactionsRequest;
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestTopic};
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use milena_protocol::messages::sync_group_request::SyncGroupRequest;
use milena_testkit::cluster::{LOG_DIR, Roles};
use milena_testkit::{Client, TestCluster, batches, requests, simulate, simulation, transactions};

use crate::authorization::{errors, one};
use crate::{door, streams_groups};

const DAY_MS: i64 = 24 * 3600 * 1000;
const EVENTS: &str = "events";
const PRODUCERS_A_DAY: i64 = 150;
const NAMES_A_DAY: i64 = 4;
/// One for each protocol. They stay joined, and commit only on the first day.
const QUIET_GROUPS: [&str; 3] = ["classic", "consumer", "app"];
/// Every retention has its default, except that offsets expire before so few groups reach their limit. The checks are frequent, and the scrub is
/// slow enough to be under way at any time.
const OPTIONS: [(&str, &str); 13] = [
    ("offsets.retention.minutes", "10080"),
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "100"),
    ("log.segment.delete.delay.ms", "100"),
    ("offsets.retention.check.interval.ms", "100"),
    ("transaction.remove.expired.transaction.cleanup.interval.ms", "100"),
    ("milena.scrub.bytes.per.second", "1024"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.session.timeout.ms", "60000"),
    ("group.streams.session.timeout.ms", "60000"),
    ("milena.journal.bytes", "8388608"),
];
/// A node with this option is measured before its first periodic check.
const LATE_FIRST_CHECK: (&str, &str) = ("log.initial.task.delay.ms", "3000");

struct Site {
    cluster: TestCluster,
    day: i64,
}

#[derive(Debug, Clone, Copy)]
struct Sizes {
    producers: usize,
    groups: usize,
    transactional_ids: usize,
    snapshot_bytes: usize,
}

fn batch_of(producer_id: i64, timestamp: i64) -> ProduceRequest {
    let options = BatchOptions { producer_id, producer_epoch: 0, base_sequence: 0, ..BatchOptions::default() };
    requests::produce(EVENTS, batches::of_values_with(options, timestamp, &[b"event"]))
}

/// Returns the offset of the last one.
async fn produce_all(client: &mut Client, produces: Vec<ProduceRequest>) -> i64 {
    let mut offset = -1;
    for pipelined in produces.chunks(50) {
        for request in pipelined {
            client.send(request, 12).await.unwrap();
        }
        for _ in pipelined {
            let response = client.receive::<ProduceRequest>(12).await.unwrap().responses.remove(0).partition_responses.remove(0);
            assert_eq!(response.error_code, 0);
            offset = response.base_offset;
        }
    }
    offset
}

async fn commit(client: &mut Client, group: &str) -> bool {
    let topics: Vec<OffsetCommitRequestTopic> = one! { name: EVENTS.to_owned(), partitions: one! { committed_offset: 1 } };
    let request = OffsetCommitRequest { group_id: group.to_owned(), generation_id_or_member_epoch: -1, topics, ..Default::default() };
    errors(&client.call(&request, 8).await.unwrap()).is_empty()
}

fn consumer_heartbeat(member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest { group_id: "consumer".to_owned(), member_id: "m".to_owned(), member_epoch, ..Default::default() }
}

impl Site {
    async fn sleep(&self, millis: u64) {
        self.cluster.os().clock.sleep(Duration::from_millis(millis)).await;
    }

    fn pass_days(&mut self, days: i64) {
        self.day += days;
        self.cluster.ids().into_iter().for_each(|id| self.cluster.jump_clock(id, days * DAY_MS));
    }

    /// Returns the ID of the classic member.
    async fn join_quiet_groups(&self) -> String {
        let mut client = self.cluster.client(1).await;
        for group in QUIET_GROUPS {
            let find = FindCoordinatorRequest { key: group.to_owned(), ..Default::default() };
            let committed = async || {
                client.call(&find, 3).await.unwrap();
                commit(&mut client, group).await.then_some(())
            };
            self.cluster.wait_for("a commit", committed).await;
        }
        let join = JoinGroupRequest {
            group_id: "classic".to_owned(),
            session_timeout_ms: 600_000,
            rebalance_timeout_ms: 600_000,
            protocol_type: "consumer".to_owned(),
            protocols: one! { name: "range".to_owned() },
            ..Default::default()
        };
        let member_id = client.call(&join, 3).await.unwrap().member_id;
        let sync = SyncGroupRequest { group_id: join.group_id, generation_id: 1, member_id: member_id.clone(), ..Default::default() };
        assert_eq!(errors(&client.call(&sync, 3).await.unwrap()), []);
        let join = ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: 600_000,
            subscribed_topic_names: Some(vec![EVENTS.to_owned()]),
            topic_partitions: Some(vec![]),
            ..consumer_heartbeat(0)
        };
        assert_eq!(errors(&client.call_newest(&join).await.unwrap()), []);
        assert_eq!(errors(&client.call_newest(&streams_groups::join("m", EVENTS)).await.unwrap()), []);
        member_id
    }

    async fn leave_quiet_groups(&self, classic_member: String) {
        let mut client = self.cluster.client(1).await;
        let leave = LeaveGroupRequest { group_id: "classic".to_owned(), member_id: classic_member, ..Default::default() };
        assert_eq!(errors(&client.call(&leave, 2).await.unwrap()), []);
        assert_eq!(errors(&client.call_newest(&consumer_heartbeat(-1)).await.unwrap()), []);
        let leave =
            StreamsGroupHeartbeatRequest { group_id: "app".to_owned(), member_id: "m".to_owned(), member_epoch: -1, ..Default::default() };
        assert_eq!(errors(&client.call_newest(&leave).await.unwrap()), []);
    }

    /// The committed offset of each quiet group, once the checks have run.
    async fn quiet_offsets(&self) -> Vec<i64> {
        self.sleep(400).await;
        let mut client = self.cluster.client(1).await;
        let mut offsets = Vec::new();
        for group in QUIET_GROUPS {
            let topics: Option<Vec<OffsetFetchRequestTopic>> = Some(one! { name: EVENTS.to_owned(), partition_indexes: vec![0] });
            let response = client.call(&OffsetFetchRequest { group_id: group.to_owned(), topics, ..Default::default() }, 7).await.unwrap();
            assert_eq!(errors(&response), []);
            offsets.push(response.topics[0].partitions[0].committed_offset);
        }
        offsets
    }

    /// New producers, groups and transactional IDs, and a topic that lives for a day.
    async fn live_a_day(&mut self) {
        self.pass_days(1);
        let day = self.day;
        let mut client = self.cluster.client(1).await;
        let now = self.cluster.os().clock.now().0 + day * DAY_MS;
        produce_all(&mut client, (0..PRODUCERS_A_DAY).map(|number| batch_of(1_000_000 * day + number, now)).collect()).await;
        for name in (0..NAMES_A_DAY).map(|number| format!("job-{day}-{number}")) {
            assert!(commit(&mut client, &name).await);
            let initialized = async || {
                client.call(&transactions::find_coordinator(&name), 4).await.unwrap();
                errors(&client.call(&transactions::init(&name, 60_000), 5).await.unwrap()).is_empty().then_some(())
            };
            self.cluster.wait_for("a transactional ID", initialized).await;
        }
        door::create(&mut client, &format!("scratch-{day}"), 1, &[]).await;
        door::produce(&mut client, &format!("scratch-{day}"), batches::of_values(now, &[b"scratch"])).await;
        if day > 1 {
            door::delete_topic(&mut client, &format!("scratch-{}", day - 1)).await;
        }
        self.sleep(250).await;
    }

    /// The producers and snapshots are those of the replica on `node`.
    async fn sizes(&self, node: i32) -> Sizes {
        let mut client = self.cluster.client(node).await;
        let describe =
            DescribeProducersRequest { topics: one! { name: EVENTS.to_owned(), partition_indexes: vec![0] }, ..Default::default() };
        let described = client.call_newest(&describe).await.unwrap();
        assert_eq!(errors(&described), []);
        let mut client = self.cluster.client(1).await;
        let listed = async || {
            let groups = client.call_newest(&ListGroupsRequest::default()).await.unwrap();
            let all = ListTransactionsRequest { duration_filter: -1, ..Default::default() };
            let transactions = client.call_newest(&all).await.unwrap();
            (groups.error_code == 0 && transactions.error_code == 0).then_some((groups.groups.len(), transactions.transaction_states.len()))
        };
        let (groups, transactional_ids) = self.cluster.wait_for("the coordinators", listed).await;
        let disk = self.cluster.disk(node);
        let folder = Path::new(LOG_DIR).join("events-0");
        let snapshots = disk.peek_names(&folder).into_iter().filter(|name| name.ends_with(".snapshot"));
        let snapshot_bytes = snapshots.map(|name| disk.peek(&folder.join(name)).unwrap().len()).max().unwrap_or(0);
        Sizes { producers: described.topics[0].partitions[0].active_producers.len(), groups, transactional_ids, snapshot_bytes }
    }

    async fn move_events_to_a_new_broker(&mut self) -> i32 {
        let node = self.cluster.add_node(Roles::Broker, &[LATE_FIRST_CHECK]);
        self.cluster.jump_clock(node, self.day * DAY_MS);
        self.cluster.restart(node).await;
        let topics: Vec<ReassignableTopic> = one! { name: EVENTS.to_owned(), partitions: one! { replicas: Some(vec![node]) } };
        let request = AlterPartitionReassignmentsRequest { timeout_ms: 10_000, topics, ..Default::default() };
        assert_eq!(errors(&self.cluster.client(1).await.call(&request, 0).await.unwrap()), []);
        self.cluster.wait_for_isr(EVENTS, 0, &[node]).await;
        node
    }
}

impl Sizes {
    fn assert_within_twice(self, young: Self, when: &str) {
        let all = |sizes: Self| [sizes.producers, sizes.groups, sizes.transactional_ids, sizes.snapshot_bytes];
        let is_within = all(self).into_iter().zip(all(young)).all(|(old, young)| (1..=2 * young).contains(&old));
        assert!(is_within, "{when}: {self:?}, against {young:?} on day 15");
    }
}

#[test]
fn a_node_costs_on_day_sixty_what_it_cost_on_day_fifteen() {
    simulate(1, async {
        simulation::set_step(Duration::from_millis(5));
        let mut site = Site { cluster: TestCluster::builder().combined(1).options(&OPTIONS).start().await, day: 0 };
        site.cluster.create_topic(EVENTS, 1, 1, &[]).await;
        let classic_member = site.join_quiet_groups().await;
        while site.day < 15 {
            site.live_a_day().await;
        }
        let young = site.sizes(1).await;
        while site.day < 60 {
            site.live_a_day().await;
        }
        site.sizes(1).await.assert_within_twice(young, "on day 60");
        site.leave_quiet_groups(classic_member).await;
        assert_eq!(site.quiet_offsets().await, [1; 3], "after a short stop");

        site.cluster.kill(1).await;
        site.cluster.set_options(1, &[LATE_FIRST_CHECK]);
        site.cluster.restart(1).await;
        site.sizes(1).await.assert_within_twice(young, "after a crash");
        assert_eq!(site.quiet_offsets().await, [1; 3], "after the coordinator's restart");

        // The scrub has begun by then, and its queue holds every partition.
        site.sleep(3000).await;
        let node = site.move_events_to_a_new_broker().await;
        site.sizes(node).await.assert_within_twice(young, "on a new replica");
        let is_erased =
            async || site.cluster.disk(1).peek_names(Path::new(LOG_DIR)).iter().all(|name| !name.starts_with(EVENTS)).then_some(());
        site.cluster.wait_for("the deletion of the moved replica", is_erased).await;
        assert_eq!(site.cluster.disk(1).nameless_open_files(), 0);

        // Restarts do not renew the retention of an abandoned group.
        for day in 1..=7 {
            site.pass_days(1);
            site.cluster.kill(1).await;
            site.cluster.restart(1).await;
            assert_eq!(site.quiet_offsets().await, [if day < 7 { 1 } else { -1 }; 3], "{day} days after the members left");
        }
    });
}

#[test]
fn a_backfill_is_deduplicated_across_a_failover_beside_current_producers() {
    simulate(2, async {
        let mut cluster = TestCluster::start(3).await;
        cluster.create_topic(EVENTS, 1, 3, &[]).await;
        let leader = cluster.wait_for_leader(EVENTS, 0).await;
        let mut client = cluster.client(leader).await;
        let now = cluster.os().clock.now().0;
        let current = |ids: std::ops::Range<i64>| Vec::from_iter(ids.map(|id| batch_of(id, now)));
        let backfill = batch_of(1, now - 365 * DAY_MS);
        produce_all(&mut client, current(100..110)).await;
        let stored_at = produce_all(&mut client, vec![backfill.clone()]).await;
        produce_all(&mut client, current(200..500)).await;

        cluster.kill(leader).await;
        let survivor = 1 + leader % 3;
        let retried = async || {
            let next = cluster.metadata(survivor, &[EVENTS]).await?.topics[0].partitions[0].leader_id;
            let mut client = cluster.client(Some(next).filter(|next| *next > 0 && *next != leader)?).await;
            let response = client.call(&backfill, 12).await.unwrap();
            errors(&response).is_empty().then_some(response.responses[0].partition_responses[0].base_offset)
        };
        assert_eq!(cluster.wait_for("the retry", retried).await, stored_at);
    });
}
