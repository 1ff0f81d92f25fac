//! Deletes, recreates, undeletes and purges topics under crashes, lost disks and moves, and compares the result with a model.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_admin::extension::{Request, Response};
use milena_os::disk::Disk;
use milena_protocol::Uuid;
use milena_protocol::messages::alter_partition_reassignments_request::{AlterPartitionReassignmentsRequest, ReassignableTopic};
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_testkit::{Client, TestCluster, batches, requests, simulate};

use super::{OPTIONS, ask, commit, held, offsets, retry};
use crate::authorization::one;
use crate::pause;

const NAMES: [&str; 3] = ["a", "b", "c"];
/// The node that is no voter, so that its disk can be replaced.
const PLAIN_BROKER: i32 = 4;

#[derive(Debug, Default)]
struct Expected {
    /// `None` while it is held.
    name: Option<String>,
    acknowledged: BTreeMap<i64, Vec<u8>>,
    offset: Option<i64>,
}

struct World {
    cluster: TestCluster,
    topics: BTreeMap<[u8; 16], Expected>,
    purged: BTreeSet<Uuid>,
    down: Option<i32>,
}

/// The topics that have a partition directory on the node's disks, under any name.
pub(super) fn stored_topics(cluster: &TestCluster, node: i32) -> BTreeSet<Uuid> {
    let (disk, mut found) = (Disk::Sim(cluster.disk(node).clone()), BTreeSet::new());
    for directory in cluster.config(node).log_dirs.iter() {
        for name in disk.read_dir(directory).unwrap() {
            let text = disk.read(&directory.join(name).join("partition.metadata")).map(|bytes| String::from_utf8(bytes.to_vec()).unwrap());
            found.extend(text.ok().and_then(|text| text.trim().rsplit_once(' ')?.1.parse::<Uuid>().ok()));
        }
    }
    found
}

impl World {
    fn below(&self, bound: usize) -> usize {
        (self.cluster.os().entropy.next_u64() % bound as u64) as usize
    }

    async fn client(&self) -> Client {
        let up: Vec<i32> = self.cluster.ids().into_iter().filter(|id| Some(*id) != self.down).collect();
        self.cluster.client(up[self.below(up.len())]).await
    }

    fn named(&self, name: &str) -> Option<[u8; 16]> {
        self.topics.iter().find(|(_, topic)| topic.name.as_deref() == Some(name)).map(|(id, _)| *id)
    }

    /// Waits until every running node has the topic under `name`, or has no such name.
    async fn settle(&self, name: &str, id: Option<[u8; 16]>) -> Option<[u8; 16]> {
        let on = |node| self.cluster.inspect(node, |server| server.broker().node.image().topic(name).map(|topic| topic.id.0));
        let agree = async || {
            let seen: BTreeSet<_> = self.cluster.ids().into_iter().filter(|node| Some(*node) != self.down).map(on).collect();
            seen.first().copied().flatten().filter(|first| seen.len() == 1 && (id.is_none() || *first == id))
        };
        self.cluster.wait_for("the metadata", agree).await
    }

    async fn create(&mut self, name: &str) {
        let mut request = requests::create_topic(name, 1, &[("min.insync.replicas", "2")]);
        request.topics[0].replication_factor = 3;
        let created =
            async || Some(self.client().await.call(&request, 7).await.ok()?.topics[0].error_code).filter(|code| [0, 36].contains(code));
        retry(&self.cluster, "the creation", created).await;
        let id = self.cluster.wait_for("the topic", async || self.settle(name, None).await).await;
        self.topics.insert(id, Expected { name: Some(name.to_owned()), ..Expected::default() });
    }

    async fn leader(&self, name: &str) -> Option<Client> {
        let node = self.cluster.ids().into_iter().find(|id| Some(*id) != self.down)?;
        let leader = self.cluster.metadata(node, &[name]).await?.topics.first()?.partitions.first()?.leader_id;
        Client::connect(&self.cluster.os().net, self.cluster.address(Some(leader).filter(|id| *id > 0)?)).await.ok()
    }

    async fn write(&mut self, name: &str, id: [u8; 16]) {
        let value = [&id[..], &self.below(1 << 30).to_be_bytes()].concat();
        let request = requests::produce(name, batches::of_values(0, &[&value]));
        let write = async || {
            let result = self.leader(name).await?.call(&request, 11).await.ok()?.responses.remove(0).partition_responses.remove(0);
            (result.error_code == 0).then_some(result.base_offset)
        };
        let offset = retry(&self.cluster, "the write", write).await;
        commit(&self.cluster, &mut self.client().await, name, offset).await;
        let topic = self.topics.get_mut(&id).unwrap();
        topic.acknowledged.insert(offset, value);
        topic.offset = Some(offset);
    }

    async fn delete(&mut self, name: &str, id: [u8; 16]) {
        let request = DeleteTopicsRequest { topics: one! { topic_id: Uuid(id), name: None }, timeout_ms: 5000, ..Default::default() };
        let deleted =
            async || Some(self.client().await.call(&request, 6).await.ok()?.responses[0].error_code).filter(|code| [0, 100].contains(code));
        retry(&self.cluster, "the deletion", deleted).await;
        self.cluster.wait_for("the name", async || self.settle(name, None).await.is_none().then_some(())).await;
        self.topics.get_mut(&id).unwrap().name = None;
    }

    async fn undelete(&mut self, id: [u8; 16], name: &str) {
        let request = Request::Undelete { topic_id: id, name: name.to_owned() };
        let is_done = async || ask(&mut self.client().await, &request).await.filter(|it| *it == Response::Done);
        retry(&self.cluster, "the undelete", is_done).await;
        self.settle(name, Some(id)).await;
        self.topics.get_mut(&id).unwrap().name = Some(name.to_owned());
        self.check(name, id).await;
    }

    async fn purge(&mut self, id: [u8; 16]) {
        let is_gone = |response: &Response| matches!(response, Response::Done | Response::Refused { code: 100, .. });
        retry(&self.cluster, "the purge", async || ask(&mut self.client().await, &Request::Purge { topic_id: id }).await.filter(is_gone))
            .await;
        self.topics.remove(&id);
        self.purged.insert(Uuid(id));
    }

    async fn check(&self, name: &str, id: [u8; 16]) {
        let expected = &self.topics[&id];
        let read = async || {
            let data =
                self.leader(name).await?.call(&requests::fetch(name, 0, 1 << 20), 12).await.ok()?.responses.pop()?.partitions.pop()?;
            let is_complete = data.error_code == 0 && expected.acknowledged.keys().all(|offset| *offset < data.high_watermark);
            is_complete.then(|| batches::read(&data.records).unwrap())
        };
        let records = retry(&self.cluster, "the records", read).await;
        let found: BTreeMap<i64, Vec<u8>> = records.into_iter().map(|record| (record.offset, record.value.unwrap().to_vec())).collect();
        assert!(expected.acknowledged.iter().all(|(offset, value)| found.get(offset) == Some(value)), "{name} has lost a record");
        // A write that was repeated may be there twice.
        assert!(found.values().all(|value| expected.acknowledged.values().any(|it| it == value)), "{name} has a foreign record");
        let committed = offsets(&self.cluster, &mut self.client().await, Some(name)).await;
        assert_eq!(committed, [(name.to_owned(), expected.offset.unwrap_or(-1))]);
    }

    /// Moves a held topic off one of its brokers.
    async fn reassign(&self, id: [u8; 16]) {
        let node = self.cluster.ids().into_iter().find(|id| Some(*id) != self.down).unwrap();
        let name = self.cluster.inspect(node, |server| {
            server.broker().node.image().topic_or_held(milena_engine::types::TopicId(id)).unwrap().name.to_string()
        });
        let mut replicas = self.cluster.ids();
        replicas.remove(self.down.map_or(self.below(4), |down| down as usize - 1));
        let topics: Vec<ReassignableTopic> = one! { name: name.unwrap(), partitions: one! { replicas: Some(replicas) } };
        drop(self.client().await.call(&AlterPartitionReassignmentsRequest { topics, ..Default::default() }, 0).await);
    }

    async fn fault(&mut self) {
        if let Some(node) = self.down.take() {
            self.cluster.restart(node).await;
            return self.wait_until_in_sync().await;
        }
        self.wait_until_in_sync().await;
        let node = 1 + self.below(4) as i32;
        match self.below(3) {
            0 => self.cluster.stop(node).await,
            1 => self.cluster.kill(node).await,
            _ => self.cluster.power_off(&[node]).await,
        }
        if node == PLAIN_BROKER && self.below(2) == 0 {
            self.cluster.wipe(node);
        }
        self.down = Some(node);
    }

    async fn wait_until_in_sync(&self) {
        let is_in_sync = |server: &milena_broker::server::Server| {
            let image = server.broker().node.image();
            image.topics_with_held().flat_map(|topic| topic.partitions.values()).all(|it| it.isr.len() == it.replicas.len())
        };
        self.cluster
            .wait_for("full ISRs", async || {
                self.cluster.ids().into_iter().all(|id| self.cluster.inspect(id, is_in_sync) == Some(true)).then_some(())
            })
            .await;
    }

    async fn step(&mut self) {
        let name = NAMES[self.below(NAMES.len())];
        let held: Vec<[u8; 16]> = self.topics.iter().filter(|(_, topic)| topic.name.is_none()).map(|(id, _)| *id).collect();
        let held = held.get(self.below(held.len().max(1))).copied();
        match (self.below(10), self.named(name), held) {
            (0 | 1, ..) => self.fault().await,
            (2, _, Some(id)) => self.reassign(id).await,
            (3, _, Some(id)) => self.purge(id).await,
            (4..=6, None, Some(id)) => self.undelete(id, name).await,
            (_, None, _) => self.create(name).await,
            (4..=6, Some(id), _) => self.delete(name, id).await,
            (_, Some(id), _) => self.write(name, id).await,
        }
    }
}

async fn run() {
    let builder = TestCluster::builder().combined(3).brokers(1).options(&OPTIONS).options(&[("auto.create.topics.enable", "false")]);
    let mut world = World { cluster: builder.start().await, topics: BTreeMap::new(), purged: BTreeSet::new(), down: None };
    world.cluster.wait_for_brokers(&[1, 2, 3, 4]).await;
    offsets(&world.cluster, &mut world.client().await, None).await;
    for _ in 0..60 {
        world.step().await;
    }
    if world.down.is_some() {
        world.fault().await;
    }
    let remaining: Vec<_> = world.topics.iter().map(|(id, topic)| (*id, topic.name.clone())).collect();
    assert_eq!(held(&mut world.client().await).await.len(), remaining.iter().filter(|(_, name)| name.is_none()).count());
    for (number, (id, name)) in remaining.into_iter().enumerate() {
        match name {
            Some(name) => world.check(&name, id).await,
            None => world.undelete(id, &format!("back-{number}")).await,
        }
    }
    pause(Duration::from_secs(30)).await;
    for node in world.cluster.ids() {
        assert_eq!(stored_topics(&world.cluster, node).intersection(&world.purged).count(), 0, "node {node} keeps a purged topic");
    }
}

#[test]
fn undeleted_topics_have_their_records_and_offsets_and_purged_ones_leave_nothing() {
    let seeds = std::env::var("UNDELETE_SEEDS").map_or(4, |count| count.parse().unwrap());
    (0..seeds).for_each(|seed| simulate(seed, run()));
}
