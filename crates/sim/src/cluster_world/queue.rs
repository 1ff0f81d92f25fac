//! The queue workload: a producer of jobs, and two share groups whose members accept, release, reject and abandon them.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use milena_os::entropy::Random;
use milena_protocol::batch::BatchOptions;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::share_fetch_request::ShareFetchRequest;
use milena_protocol::messages::share_fetch_response::PartitionData;
use milena_protocol::{ErrorCode, Uuid};
use milena_testkit::share::{self, ACCEPT, Message, REJECT, RELEASE};
use milena_testkit::{TestCluster, requests};
use tokio::task::spawn_local;

use super::Client;
use super::history::{Acknowledgement, DEAD_LETTERS, Delivery, JOBS, Job, JobId, ORDERED_GROUP, PLAIN_GROUP, Partition};
use super::session::{Session, Shared};

const DELIVER_AT: &str = "milena.deliver.at";
/// The scheduler runs the clients and the nodes in turns, so a node's clock may be up to one step ahead.
const STEP_MAX_MS: i64 = 10;
const TIMEOUT: Duration = Duration::from_secs(3);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn prepare(cluster: &TestCluster, has_work_queues: bool) {
    cluster.create_topic(JOBS[0].0, 2, 3, &[]).await;
    cluster.create_topic(DEAD_LETTERS.0, 1, 3, &[("errors.deadletterqueue.group.enable", "true")]).await;
    let plain = [
        ("share.auto.offset.reset", "earliest"),
        ("share.delivery.count.limit", "3"),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS.0),
    ];
    let extras = [("share.ordering", "key"), ("share.delay.enable", "true"), ("share.retry.backoff.ms", "50")];
    let brokers = cluster.broker_ids();
    for (group, mut options) in [(PLAIN_GROUP, plain.to_vec()), (ORDERED_GROUP, [plain, extras].concat())] {
        options.extend(has_work_queues.then_some(("share.work.queue.enable", "true")));
        let response = cluster.client(brokers[0]).await.call(&share::configure(group, &options), 1).await.expect("no faults yet");
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }
    let offset = |id| cluster.inspect(id, |server| server.broker().node.image().offset());
    let configured = offset(brokers[0]);
    cluster.wait_for("the groups' options", async || brokers.iter().all(|id| offset(*id) >= configured).then_some(())).await;
}

pub(super) fn start(shared: &Rc<Shared>, random: &mut Random) -> Vec<Client> {
    let is_drained = Rc::new(Cell::new(false));
    let producer = produce_and_drain(Session::new(shared, random), Rc::clone(&is_drained));
    let mut clients = vec![("the queue".to_owned(), spawn_local(producer))];
    for (number, group) in [PLAIN_GROUP, PLAIN_GROUP, ORDERED_GROUP, ORDERED_GROUP, ORDERED_GROUP, ORDERED_GROUP].into_iter().enumerate() {
        let worker =
            Worker { session: Session::new(shared, random), group, member: format!("worker-{number}"), epoch: 0, assigned: Vec::new() };
        clients.push((worker.member.clone(), spawn_local(worker.run(Rc::clone(&is_drained)))));
    }
    clients
}

/// Once the faults have stopped, reads the jobs back and waits until both groups have finished them.
async fn produce_and_drain(mut session: Session, is_drained: Rc<Cell<bool>>) {
    while !session.shared.finishing.get() {
        let (partition, now) = (*super::pick(&mut session.random, &JOBS), session.shared.os.clock.now().0);
        let jobs: Vec<_> = (0..session.random.between(1, 4)).map(|_| job(&mut session.random, now)).collect();
        let mut request = requests::produce(partition.0, share::batch(BatchOptions::default(), now, &jobs));
        request.topic_data[0].partition_data[0].index = partition.1;
        let leader = session.locate(partition).await.leader_id;
        session.call(leader, &request, 9, TIMEOUT).await;
        session.idle(500).await;
    }
    let mut ends = Vec::new();
    for partition in JOBS {
        let messages = read_all(&mut session, partition).await;
        ends.push((partition.1, messages.last().map_or(0, |message| message.offset + 1)));
        let job = |message: Message| Job {
            due: message.header(DELIVER_AT).and_then(|at| at.parse().ok()),
            key: message.key,
            value: message.value,
        };
        session
            .shared
            .history
            .borrow_mut()
            .queue
            .jobs
            .extend(messages.into_iter().map(|message| ((partition.1, message.offset), job(message))));
    }
    for group in [PLAIN_GROUP, ORDERED_GROUP] {
        while has_finished(&mut session, group, &ends).await != Some(true) {
            session.idle(500).await;
        }
    }
    is_drained.set(true);
}

/// A job's value says what a member does with it.
fn job(random: &mut Random, now: i64) -> Message {
    let value = match random.below(12) {
        0 => "reject",
        1 => "poison",
        _ => "work",
    };
    let due = random.chance(250).then(|| (DELIVER_AT.to_owned(), (now + random.below(2000).cast_signed()).to_string()));
    let key = random.chance(900).then(|| format!("key-{}", random.below(6)));
    Message { offset: 0, key, value: Some(format!("{value} {}", random.next_u64())), headers: due.into_iter().collect() }
}

async fn has_finished(session: &mut Session, group: &str, ends: &[(i32, i64)]) -> Option<bool> {
    let node = coordinator(session, group).await?;
    let topic = session.call(node, &share::describe_offsets(group), 1, TIMEOUT).await?.groups.pop()?.topics.pop()?;
    let has_reached = |(index, end): &(i32, i64)| topic.partitions.iter().any(|it| it.partition_index == *index && it.start_offset >= *end);
    Some(ends.iter().all(has_reached))
}

pub(super) async fn read_dead_letters(mut session: Session) {
    let letters = read_all(&mut session, DEAD_LETTERS).await;
    let queue = &mut session.shared.history.borrow_mut().queue;
    let source = |letter: &Message| {
        let group = [PLAIN_GROUP, ORDERED_GROUP].into_iter().find(|group| letter.header("__dlq.errors.group") == Some(group))?;
        Some((group, (letter.header("__dlq.errors.partition")?.parse().ok()?, letter.header("__dlq.errors.offset")?.parse().ok()?)))
    };
    let letters = letters.into_iter().map(|letter| (source(&letter).expect("a dead letter names its source"), letter.value));
    queue.dead_letters = Some(letters.collect());
}

async fn read_all(session: &mut Session, partition: Partition) -> Vec<Message> {
    let mut all: Vec<Message> = Vec::new();
    loop {
        let from = all.last().map_or(0, |message| message.offset + 1);
        let mut request = requests::fetch(partition.0, from, 1 << 20);
        request.topics[0].partitions[0].partition = partition.1;
        let leader = session.locate(partition).await.leader_id;
        let data = session.call(leader, &request, 12, TIMEOUT).await.and_then(|mut response| response.responses.pop()?.partitions.pop());
        match data.filter(|data| data.error_code == 0) {
            Some(data) if data.high_watermark <= from => return all,
            Some(data) => all.extend(share::messages(&data.records)),
            None => session.idle(300).await,
        }
    }
}

async fn coordinator(session: &mut Session, group: &str) -> Option<i32> {
    session.find_coordinator(&FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() }).await
}

struct Worker {
    session: Session,
    group: &'static str,
    member: String,
    epoch: i32,
    assigned: Vec<(Uuid, i32)>,
}

impl Worker {
    async fn run(mut self, is_drained: Rc<Cell<bool>>) {
        // Kept until a request fails, so that the member goes on fetching from a deposed leader.
        let mut leader = None;
        while !is_drained.get() {
            self.heartbeat().await;
            if self.assigned.is_empty() {
                self.session.idle(500).await;
                continue;
            }
            let partition = *super::pick(&mut self.session.random, &self.assigned);
            let node = match leader.take() {
                Some((known, node)) if known == partition => node,
                _ => self.session.locate((JOBS[0].0, partition.1)).await.leader_id,
            };
            match self.work(node, partition).await {
                Some(()) => leader = Some((partition, node)),
                None => self.session.idle(300).await,
            }
        }
    }

    async fn heartbeat(&mut self) -> Option<()> {
        let node = coordinator(&mut self.session, self.group).await?;
        let response = self.session.call(node, &share::heartbeat(self.group, &self.member, self.epoch, JOBS[0].0), 1, TIMEOUT).await?;
        if response.error_code != 0 {
            // A deposed coordinator may not know the group.
            let expected = [ErrorCode::UnknownMemberId, ErrorCode::FencedMemberEpoch, ErrorCode::GroupIdNotFound];
            self.session.shared.expect_retriable(node, "ShareGroupHeartbeat", response.error_code, &expected);
        }
        self.epoch = response.member_epoch;
        let topics = response.assignment?.topic_partitions;
        self.assigned = topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect();
        Some(())
    }

    /// One share session, until the next heartbeat is due.
    async fn work(&mut self, node: i32, partition: (Uuid, i32)) -> Option<()> {
        let (until, mut verdicts) = (self.session.shared.now() + HEARTBEAT_INTERVAL, Vec::new());
        for epoch in 0.. {
            let is_last = self.session.shared.now() >= until;
            let request = ShareFetchRequest {
                max_wait_ms: 500,
                max_records: self.session.random.between(1, 8).try_into().expect("small"),
                share_acquire_mode: i8::from(self.session.random.chance(500)),
                ..share::fetch(self.group, &self.member, if is_last { -1 } else { epoch }, partition, &verdicts)
            };
            verdicts = self.exchange(node, &request, (partition.1, &verdicts)).await?;
            if is_last {
                break;
            }
            self.session.idle(100).await;
            if self.session.random.chance(20) {
                self.session.disconnect(node);
                break;
            }
        }
        Some(())
    }

    /// Records what the request acknowledges and delivers, and returns the verdicts for the next one.
    async fn exchange(&mut self, node: i32, request: &ShareFetchRequest, (index, verdicts): (i32, &[(i64, i8)])) -> Option<Vec<(i64, i8)>> {
        let (shared, group) = (Rc::clone(&self.session.shared), self.group);
        let sent = shared.now();
        let response = self.session.call(node, request, 2, TIMEOUT).await;
        let code = response.as_ref().map(|response| response.error_code);
        let data = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
        let acknowledge_code = data.as_ref().map(|data| data.acknowledge_error_code);
        tracing::debug!(group, node, index, ?verdicts, ?code, ?acknowledge_code, acquired = ?data.as_ref().map(|data| &data.acquired_records), "share_fetch");
        let expected = [
            ErrorCode::ShareSessionNotFound,
            ErrorCode::InvalidShareSessionEpoch,
            ErrorCode::InvalidRecordState,
            ErrorCode::UnknownTopicId,
        ];
        for code in [code, acknowledge_code, data.as_ref().map(|data| data.error_code)].into_iter().flatten().filter(|code| *code != 0) {
            shared.expect_retriable(node, "ShareFetch", code, &expected);
        }
        if acknowledge_code != Some(ErrorCode::InvalidRecordState.code()) {
            let confirmed = (acknowledge_code == Some(0)).then(|| shared.now());
            let ending = verdicts.iter().filter(|(_, kind)| *kind != RELEASE);
            let ending =
                ending.map(|(offset, kind)| Acknowledgement { group, job: (index, *offset), is_accept: *kind == ACCEPT, sent, confirmed });
            shared.history.borrow_mut().queue.acknowledgements.extend(ending);
        }
        let data = data.filter(|data| data.error_code == 0)?;
        Some(self.receive(node, sent, &data))
    }

    fn receive(&mut self, node: i32, requested: Duration, data: &PartitionData) -> Vec<(i64, i8)> {
        let (shared, messages, mut verdicts) = (Rc::clone(&self.session.shared), share::messages(&data.records), Vec::new());
        for offset in data.acquired_records.iter().flat_map(|range| range.first_offset..=range.last_offset) {
            let Some(value) = messages.iter().find(|message| message.offset == offset).and_then(|message| message.value.as_ref()) else {
                shared.invalid_response(node, format!("ShareFetch acquired offset {offset} without its record"));
                continue;
            };
            let (job, queue): (JobId, _) = ((data.partition_index, offset), &mut shared.history.borrow_mut().queue);
            let latest_clock = shared.os.clock.now().0 + STEP_MAX_MS + queue.clocks.get(&node).map_or(0, |clock| clock.most_ahead_ms);
            queue.deliveries.push(Delivery { group: self.group, job, node, requested, received: shared.now(), latest_clock });
            match self.session.random.below(20) {
                // Its lock times out.
                0 => {}
                _ if value.starts_with("reject") => verdicts.push((offset, REJECT)),
                roll if roll < 3 || value.starts_with("poison") => verdicts.push((offset, RELEASE)),
                _ => verdicts.push((offset, ACCEPT)),
            }
        }
        verdicts
    }
}
